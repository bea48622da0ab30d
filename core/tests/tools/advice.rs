//! Types each command that `status` advises, in the state that has printed it, and checks that the
//! finding ends. The machines are those of the guide's test.

use std::io::{self, Write as _};
use std::net::TcpStream;
use std::path::Path;

use serde_json::Value;

use super::guide::Site;
use super::running::eventually;

/// The files that word advice.
const SOURCES: [&str; 2] = [
    include_str!("../../src/membership/advice.rs"),
    include_str!("../../src/membership/findings.rs"),
];

/// An operator on the machine `a`.
struct Operator {
    site: Site,
    /// The advised commands that have worked.
    typed: Vec<String>,
}

pub(crate) fn works(etcdctl: &Path) {
    let mut operator = Operator {
        site: Site::new(etcdctl),
        typed: Vec::new(),
    };
    operator.run("quoratectl start");
    operator.run("quoratectl status --wait-ready");
    operator
        .site
        .shell("a", "quoratectl start")
        .refused(3, "systemctl start quorate");
    operator.with_one_machine();
    operator.with_lost_members();
    operator.with_damage_and_no_quorum();
    operator.without_a_quorum();

    let code = SOURCES.iter().flat_map(|source| source.lines());
    let code = code.filter(|line| !line.contains("//") && !line.contains(".replace("));
    let advised = code
        .flat_map(commands)
        .filter(|it| it.starts_with("quorate ") || it.starts_with("etcdctl "));
    let advised: Vec<_> = advised
        .map(|it| it.replace("quorate ", "quoratectl "))
        .collect();
    assert!(advised.len() >= 10, "{advised:?}");
    for command in advised {
        let fits = |typed: &String| match command.split_once('{') {
            Some((before_name, _)) => typed.starts_with(before_name),
            None => *typed == command,
        };
        assert!(
            operator.typed.iter().any(fits),
            "no test has typed `{command}`"
        );
    }
}

impl Operator {
    fn with_one_machine(&mut self) {
        for alarm in ["NOSPACE", "CORRUPT"] {
            let body = format!(r#"{{"action":"ACTIVATE","memberID":1,"alarm":"{alarm}"}}"#);
            self.http(&format!(
                "POST /v3/maintenance/alarm HTTP/1.0\r\nContent-Length: {}\r\n\r\n{body}",
                body.len()
            ));
            let metrics = self.http("GET /metrics HTTP/1.0\r\n\r\n");
            assert!(metrics.contains(&format!("quorate_alarm{{alarm=\"{alarm}\"}} 1")));
            assert!(metrics.contains("quorate_takes_writes 0"));
            self.follow("alarm", "disarm");
            self.ends("alarm");
        }

        self.run("quoratectl client-cert ann --ttl 2d --out old");
        self.follow("certificate", "list");
        let page = || self.http("GET /status.json HTTP/1.0\r\n\r\n");
        eventually("the page advises the same", || {
            page().contains("`quoratectl client-cert list`")
        });
        self.run("quoratectl client-cert ann --out new");
        self.ends("certificate");

        self.run("systemctl stop quorate");
        self.run("rm /var/lib/quorate/ca.key; ! quorate start --existing --listen-peer nowhere");
        self.site
            .shell("a", "quoratectl status")
            .refused(4, "nowhere");
        self.run("systemctl start quorate");
        self.follow("no_signing_key", "rotate-ca");
        self.ends("no_signing_key");
    }

    fn with_lost_members(&mut self) {
        self.run("quoratectl add-node");
        self.site.type_in("b", "quoratectl join LINE");
        self.add_third("c");

        self.site.kill("c");
        self.follow("lost_member", "--replace");
        self.site
            .type_in("c", "rm -r /var/lib/quorate; quoratectl join LINE");
        self.run("quoratectl status # prints: high-availability: yes");

        self.site.kill("c");
        self.follow("lost_member", "remove-node");
        self.ends("lost_member");
        self.follow("exposed_key", "rotate-ca --now");
        self.ends("exposed_key");
        self.add_third("d");

        self.site.kill("d");
        self.run("quoratectl status # prints: (lost)");
        self.run("! quoratectl rotate-ca");
        self.follow("rotation", "--skip");
        self.ends("rotation");
        self.add_third("e");
    }

    /// A voter has lost its log, and cannot be mended until the others return.
    fn with_damage_and_no_quorum(&mut self) {
        for machine in ["b", "e"] {
            self.site.kill(machine);
        }
        self.run("systemctl stop quorate");
        self.run("rm /var/lib/quorate/log.*.wal; systemctl start quorate");
        let command = self.advised("damaged", "recover");
        self.run("systemctl stop quorate");
        // The command asks for the positions of the others, and prints that of its own machine.
        let mut flags = String::new();
        for machine in ["a", "b", "e"] {
            let said = self.site.shell(machine, &command);
            said.refused(6, "repeat the command here with the --other");
            flags += said
                .out
                .split("this copy is")
                .nth(1)
                .unwrap()
                .lines()
                .next()
                .unwrap();
        }
        let line = format!("{command}{flags}");
        assert!(
            ["a", "b", "e"]
                .into_iter()
                .any(|it| self.site.shell(it, &line).code == Some(0))
        );
        self.typed.push(command);
        for machine in ["a", "b", "e"] {
            self.site.type_in(machine, "systemctl start quorate");
        }
        self.run("quoratectl status # prints: high-availability: yes");
        self.ends("damaged");
    }

    fn without_a_quorum(&mut self) {
        self.site.kill("b");
        self.site.kill("e");
        let command = self.advised("no_quorum", "recover");
        let text = self.site.shell("a", "quoratectl status").out;
        assert!(commands(&text).all(|it| it.contains(" recover ")), "{text}");
        self.run("systemctl stop quorate");
        self.run(&format!("{command} && {command} --yes"));
        self.typed.push(command);
        self.run("systemctl start quorate");
        self.ends("no_quorum");
    }

    fn add_third(&mut self, machine: &str) {
        self.follow("two_members", "add-node");
        self.site.type_in(machine, "quoratectl join LINE");
        self.run("quoratectl status # prints: high-availability: yes");
    }

    fn run(&mut self, line: &str) {
        self.site.type_in("a", line);
    }

    /// The advice for the finding of this kind, if there is such a finding.
    fn advice(&mut self, kind: &str) -> Option<String> {
        let said = self.site.shell("a", "quoratectl status -o json");
        let status: Value = serde_json::from_str(&said.out).unwrap();
        let mut findings = status["findings"].as_array().unwrap().iter();
        let found = findings.find(|found| found["kind"] == kind)?;
        Some(found["advice"].as_str().unwrap().to_owned())
    }

    /// Waits until a finding advises a command with these words.
    fn advised(&mut self, kind: &str, words: &str) -> String {
        let mut command = None;
        eventually(&format!("{kind} advises {words}"), || {
            let advice = self.advice(kind).unwrap_or_default();
            command = commands(&advice)
                .find(|it| it.contains(words))
                .map(str::to_owned);
            command.is_some()
        });
        command.unwrap()
    }

    fn follow(&mut self, kind: &str, words: &str) {
        let command = self.advised(kind, words);
        self.run(&command);
        self.typed.push(command);
    }

    fn ends(&mut self, kind: &str) {
        self.run("quoratectl status --wait-ready");
        eventually(&format!("{kind} ends"), || self.advice(kind).is_none());
    }

    fn http(&self, request: &str) -> String {
        let mut stream =
            TcpStream::connect(("127.0.0.1", self.site.world.client_port("a"))).unwrap();
        stream.write_all(request.as_bytes()).unwrap();
        io::read_to_string(stream).unwrap()
    }
}

/// The parts of `text` between backticks.
fn commands(text: &str) -> impl Iterator<Item = &str> {
    text.split('`').skip(1).step_by(2)
}
