//! `quorate start --kubernetes` as a process, with shell scripts in place of the programs.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::{Child, Command, Output, Stdio};
use std::time::{Duration, Instant};

/// A node, which is killed at the end of the test.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Writes the programs of a control plane, which end at once.
fn install(folder: &Path, version: &str) {
    fs::create_dir_all(folder).unwrap();
    for name in [
        "kube-apiserver",
        "kube-controller-manager",
        "kube-scheduler",
        "kubectl",
    ] {
        let script = format!(
            "#!/bin/sh\n[ \"$1\" = --version ] && echo Kubernetes v{version} && exit\necho no luck\nexit 3\n"
        );
        fs::write(folder.join(name), script).unwrap();
        fs::set_permissions(folder.join(name), fs::Permissions::from_mode(0o755)).unwrap();
    }
}

fn quorate(home: &Path, line: &str) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_quorate"));
    command.args(line.split(' ')).current_dir(home);
    command.env_clear().env("PATH", home).stdin(Stdio::null());
    command
}

fn text(output: &Output) -> String {
    String::from_utf8_lossy(&[&output.stdout[..], &output.stderr[..]].concat()).into_owned()
}

/// Flags for a peer port, an API port and the balancer's port after it, which were free just now.
fn free_ports() -> String {
    let any = || TcpListener::bind("127.0.0.1:0").unwrap();
    loop {
        let (peer, api) = (any(), any());
        let (peer, port) = (peer.local_addr().unwrap(), api.local_addr().unwrap().port());
        if port < u16::MAX && TcpListener::bind(("127.0.0.1", port + 1)).is_ok() {
            return format!("--listen-peer {peer} --api-port {port}");
        }
    }
}

/// Repeats a command until its output has `wanted`, and returns that output.
fn until(home: &Path, line: &str, wanted: &str) -> String {
    let deadline = Instant::now() + Duration::from_secs(60);
    loop {
        let said = text(&quorate(home, line).output().unwrap());
        if said.contains(wanted) {
            return said;
        }
        assert!(Instant::now() < deadline, "no {wanted:?} in: {said}");
        std::thread::sleep(Duration::from_millis(100));
    }
}

#[test]
fn all_bad_input_is_named_at_once_and_nothing_is_changed() {
    let home = tempfile::tempdir().unwrap();
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = taken.local_addr().unwrap().port();
    let line = format!(
        "start --kubernetes --pods no --name Not_a_node --service-range 10.244.8.0/24 --api-port {port}"
    );
    let output = quorate(home.path(), &line).output().unwrap();
    let said = text(&output);
    for part in [
        "kube-apiserver, kube-controller-manager, kube-scheduler: in the package",
        "kubectl: in the package",
        "--name \"Not_a_node\"",
        "overlap",
        "is in use",
    ] {
        assert!(said.contains(part), "no {part:?} in: {said}");
    }
    assert_eq!(output.status.code(), Some(2));
    assert!(!home.path().join("quorate-data").exists());
}

#[test]
fn joiner_gets_the_keys_and_failing_programs_do_not_end_the_store() {
    let home = tempfile::tempdir().unwrap();
    let home = home.path();
    install(&home.join("quorate-data/kubernetes/bin"), "1.34.3");
    install(&home.join("near"), "1.35.0");
    install(&home.join("far"), "1.36.0");
    let run = |line: String| Running(quorate(home, &line).spawn().unwrap());
    let _first = run(format!(
        "start --kubernetes --pods no --name m1 {}",
        free_ports()
    ));
    let invitation = until(home, "add-node", "quorate join ");
    let join = invitation
        .lines()
        .find_map(|it| it.strip_prefix("quorate "));
    let join = format!("{} --name m2 --data-dir m2 {}", join.unwrap(), free_ports());

    let refused = quorate(home, &format!("{join} --kubernetes-dir far")).output();
    assert!(text(&refused.unwrap()).contains("1.36 is too far from the cluster's 1.34"));
    assert!(!home.join("m2").exists());

    let _second = run(format!("{join} --kubernetes-dir near"));
    let status = until(home, "status", "m2: kube-apiserver: has ended");
    assert!(status.contains("kubernetes: 1.34.3 and 1.35.0, 0 of 2 API servers ready"));
    assert!(status.contains("ends with: no luck"), "{status}");
    assert!(quorate(home, "status").output().unwrap().status.success());
    let key = |node: &str| fs::read(home.join(node).join("kubernetes/etc/accounts.key")).unwrap();
    assert_eq!(key("quorate-data"), key("m2"));
    let saved = quorate(home, "kubernetes secrets-key").output().unwrap();
    assert!(saved.status.success());
    until(home, "kubernetes secrets-key --data-dir m2", &text(&saved));
    let refused = quorate(home, "kubernetes set --arg kube-apiserver:--x")
        .output()
        .unwrap();
    assert!(!refused.status.success() && text(&refused).contains("no luck"));
    assert!(!until(home, "kubernetes set", "was undone").contains("--x"));
    until(home, "kubeconfig", "\"name\": \"m2\"");
}

#[test]
fn port_without_a_credential_closes_when_the_cluster_gets_kubernetes() {
    let home = tempfile::tempdir().unwrap();
    let home = home.path();
    install(&home.join("bin"), "1.34.3");
    let run = |line: String| Running(quorate(home, &line).spawn().unwrap());
    let [client, peer, other] = crate::ports::free_ports().map(|port| format!("127.0.0.1:{port}"));
    let _plain = run(format!(
        "start --name m1 --listen-client {client} --listen-peer {peer}"
    ));
    let invitation = until(home, "add-node", "quorate join ");
    let join = invitation
        .lines()
        .find_map(|it| it.strip_prefix("quorate "));
    let (second, ports) = ("--name m2 --data-dir m2", free_ports());
    let (peer_flag, _) = ports.split_once(" --api-port").unwrap();
    let join = format!(
        "{} --prepare {second} {peer_flag} --listen-client {other}",
        join.unwrap()
    );
    assert!(quorate(home, &join).status().unwrap().success());
    let post = |path: &str, body: &str| {
        let mut stream = TcpStream::connect(&client).unwrap();
        stream
            .set_read_timeout(Some(Duration::from_secs(60)))
            .unwrap();
        let head = format!("Host: localhost\r\nContent-Length: {}", body.len());
        write!(stream, "POST /v3/{path} HTTP/1.1\r\n{head}\r\n\r\n{body}").unwrap();
        let mut status = [0; 12];
        stream.read_exact(&mut status).unwrap();
        (String::from_utf8_lossy(&status[9..]).into_owned(), stream)
    };
    let early = until(home, "add-node", "quorate join ");
    let (status, mut watch) = post("watch", r#"{"create_request":{"key":"YQ=="}}"#);
    assert_eq!(status, "200");

    let _second = run(format!(
        "start --kubernetes --pods no --kubernetes-dir bin {second} {ports}"
    ));
    until(
        home,
        "status --data-dir m2",
        "client port refuses all calls",
    );
    assert_eq!(post("kv/put", r#"{"key":"YQ=="}"#).0, "403");
    watch.read_to_end(&mut Vec::new()).expect("the watch ends");

    let join = early
        .lines()
        .find_map(|it| it.strip_prefix("quorate "))
        .unwrap();
    let join = format!("{join} --prepare --name m3 --data-dir m3 --listen-peer {other}");
    let said = text(&quorate(home, &join).output().unwrap());
    assert!(said.contains("run: quorate start --kubernetes"), "{said}");
}

#[test]
fn reset_deletes_only_a_stopped_node_and_only_with_consent() {
    let home = tempfile::tempdir().unwrap();
    let (home, data) = (home.path(), home.path().join("quorate-data"));
    let code = |line| quorate(home, line).output().unwrap().status.code().unwrap();
    install(&data.join("kubernetes/bin"), "1.34.3");
    install(&home.join("kubernetes/bin"), "1.34.3");
    let start = format!("start --kubernetes --pods no --name m1 {}", free_ports());
    let node = Running(quorate(home, &start).spawn().unwrap());
    until(home, "status", "kube-apiserver: has ended");
    assert_eq!(code("reset --yes"), 5);
    drop(node);
    assert_eq!([code("reset"), code("reset --yes --data-dir .")], [0, 3]);
    assert!(data.join("state.db").exists() && home.join("kubernetes").exists());
    fs::write(data.join("backup.db"), "").unwrap();
    until(home, "reset --yes", "backup.db is kept");
    assert_eq!(fs::read_dir(&data).unwrap().count(), 1);
}
