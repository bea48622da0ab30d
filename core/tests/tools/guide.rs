//! Types the commands of the operator's guide, and lets `promtool` read its alerts.
//!
//! Each machine is a data directory and a settings file. The commands run in a shell, with the real
//! `quoratectl`. A stand-in for `systemctl` writes its arguments down, and the test then does what
//! the unit would do.
//!
//! | in the guide | here |
//! |---|---|
//! | `a$ COMMAND` | runs on the machine `a`, and must succeed |
//! | `# prints: TEXT` | the command is repeated until it succeeds and prints the text |
//! | `LINE` | the last join line that a command has printed |
//! | a comment `Here a dies.` | the node is killed |

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

use super::running::{eventually, quorate};
use super::world::{Said, World};

const GUIDE: &str = include_str!("../../docs/operations.md");
const CORE: &str = env!("CARGO_MANIFEST_DIR");

/// Far longer than any step takes on an idle machine.
const BOUND: Duration = Duration::from_secs(120);

pub(crate) fn alerts_are_accepted(promtool: &Path) {
    let mut check = Command::new(promtool);
    check.args(["check", "rules"]);
    check.arg(Path::new(CORE).join("docs/alerts.yml"));
    Said::of(&check.output().unwrap()).done();
}

pub(crate) fn commands_work(etcdctl: &Path) {
    let mut site = Site::new(etcdctl);
    let (mut is_typed, mut typed, mut deaths) = (false, 0, 0);
    for line in GUIDE.lines() {
        let comment = line.strip_prefix("<!-- Here ");
        if let Some(machine) = comment.and_then(|rest| rest.strip_suffix(" dies. -->")) {
            site.kill(machine);
            deaths += 1;
        } else if line.starts_with("```") {
            is_typed = line == "```console";
        } else if is_typed {
            let (machine, command) = line.split_once("$ ").expect(line);
            site.type_in(machine, command);
            typed += 1;
        }
    }
    assert!(
        typed > 30 && deaths > 0,
        "{typed} commands, {deaths} deaths"
    );
    assert_eq!(typed, GUIDE.matches("$ ").count(), "a prompt was not typed");
}

/// The machines of the guide.
pub(crate) struct Site {
    pub(crate) world: World,
    /// The machines whose service runs.
    running: BTreeSet<String>,
    join_line: String,
}

impl Site {
    pub(crate) fn new(etcdctl: &Path) -> Self {
        let world = World::new();
        let programs = world.path("bin");
        fs::create_dir(&programs).unwrap();
        let packaging = Path::new(CORE).join("packaging");
        for (name, program) in [
            ("quorate", PathBuf::from(env!("CARGO_BIN_EXE_quorate"))),
            ("quoratectl", packaging.join("quoratectl")),
            ("systemctl", Path::new(CORE).join("tests/tools/systemctl")),
            ("etcdctl", std::path::absolute(etcdctl).unwrap()),
        ] {
            symlink(program, programs.join(name)).unwrap();
        }
        Self {
            world,
            running: BTreeSet::new(),
            join_line: String::new(),
        }
    }

    /// The settings file of a machine, with its own name and ports.
    fn settings(&mut self, machine: &str) -> PathBuf {
        // A node gets its ports with its first command line.
        drop(self.world.command(machine, &[]));
        let (client, peer) = (
            self.world.client_port(machine),
            self.world.peer_port(machine),
        );
        let file = self.world.path(machine).with_extension("toml");
        let addresses =
            format!("listen-client = '127.0.0.1:{client}'\nlisten-peer = '127.0.0.1:{peer}'");
        fs::write(&file, format!("name = '{machine}'\n{addresses}\n")).unwrap();
        file
    }

    pub(crate) fn kill(&mut self, machine: &str) {
        self.running.remove(machine);
        self.world.kill(machine);
    }

    pub(crate) fn type_in(&mut self, machine: &str, line: &str) {
        let promise = line.split_once("# prints: ").map(|(_, text)| text);
        let start = Instant::now();
        let said = loop {
            let said = self.shell(machine, line);
            if said.code == Some(0) && said.out.contains(promise.unwrap_or_default()) {
                break said;
            }
            let may_repeat = promise.is_some() && start.elapsed() < BOUND;
            assert!(may_repeat, "{machine}$ {line}\n{said:?}");
            sleep(Duration::from_millis(200));
        };
        let mut printed = said.out.lines();
        if let Some(join_line) = printed.find_map(|line| line.strip_prefix("quoratectl join ")) {
            join_line.clone_into(&mut self.join_line);
        }
        let calls = self.world.path("systemctl-calls");
        if let Ok(text) = fs::read_to_string(&calls) {
            fs::remove_file(calls).unwrap();
            text.lines().for_each(|call| self.systemctl(machine, call));
        }
    }

    pub(crate) fn shell(&mut self, machine: &str, line: &str) -> Said {
        let (settings, data_dir) = (self.settings(machine), self.world.path(machine));
        let line = line.replace("/var/lib/quorate", data_dir.to_str().unwrap());
        let line = line.replace("LINE", &format!("'{}'", self.join_line.replace(' ', "' '")));
        let path = std::env::var("PATH").unwrap_or_default();
        let endpoint = format!("127.0.0.1:{}", self.world.client_port(machine));
        let output = Command::new("sh")
            .args(["-c", &line])
            .current_dir(self.world.path(""))
            .stdin(Stdio::null())
            .env_clear()
            .env(
                "PATH",
                format!("{}:{path}", self.world.path("bin").display()),
            )
            .env("QUORATE_CONFIG", settings)
            .env("QUORATE_DATA_DIR", data_dir)
            .env("QUORATE_UNIT_DIR", self.world.path("units"))
            .env("ETCDCTL_API", "3")
            .env("ETCDCTL_ENDPOINTS", endpoint)
            .output();
        Said::of(&output.unwrap())
    }

    fn systemctl(&mut self, machine: &str, call: &str) {
        let (stops, starts) = match call {
            "stop quorate" => (true, false),
            "restart quorate" => (true, true),
            "start quorate" | "enable --now quorate" => (false, true),
            _ => panic!("the stand-in does not know systemctl {call}"),
        };
        if stops && self.running.remove(machine) {
            assert_eq!(self.world.stop(machine), Some(0));
        }
        if starts && self.running.insert(machine.to_owned()) {
            let unit = include_str!("../../packaging/quorate.service");
            let mut lines = unit.lines();
            let words = lines.find_map(|line| line.strip_prefix("ExecStart=quorate "));
            let mut command = quorate(&words.unwrap().split(' ').collect::<Vec<_>>());
            let settings = unit
                .lines()
                .filter_map(|line| line.strip_prefix("Environment="));
            command.envs(settings.filter_map(|setting| setting.split_once('=')));
            command.env("QUORATE_CONFIG", self.settings(machine));
            command.env("QUORATE_DATA_DIR", self.world.path(machine));
            self.world.spawn(machine, command);
            eventually("the service is ready", || {
                self.world.ask(machine, &["status"]).code != Some(4)
            });
        }
    }
}
