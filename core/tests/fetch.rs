//! `quorate kubernetes fetch` against a local server that is laid out like the makers' releases.

use std::collections::BTreeMap;
use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

use sha2::{Digest as _, Sha256};
use tempfile::TempDir;

use crate::ports::free_ports;
use crate::running::{Process, eventually, quorate};

const INSTALLED: &str = "cni/bridge cni/host-local cni/loopback cni/portmap containerd \
    containerd-shim-runc-v2 coredns ctr kube-apiserver kube-controller-manager kube-proxy \
    kube-scheduler kubectl kubelet runc";

/// How the server treats `coredns`, which is the last download.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Fault {
    None,
    /// The file does not have the published sum.
    Damaged,
    /// The file is another one, and the published sum fits it.
    Replaced,
    Missing,
}

/// Creates the files of the releases on demand. Each program's content ends in its name.
struct Releases {
    fault: Fault,
    files: BTreeMap<String, Vec<u8>>,
}

impl Releases {
    /// Starts a server that lives as long as the process, and returns its URL.
    fn serve(fault: Fault) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let files = BTreeMap::new();
        let mut releases = Self { fault, files };
        std::thread::spawn(move || {
            for stream in listener.incoming() {
                let mut stream = stream.unwrap();
                let lines = BufReader::new(&stream).lines().map(Result::unwrap);
                let head: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
                let (status, body) = match releases.get(head[0].split(' ').nth(1).unwrap()) {
                    Some(body) => ("200 OK", body),
                    None => ("404 Not Found", Vec::new()),
                };
                let length = body.len();
                let head = format!("HTTP/1.0 {status}\r\nContent-Length: {length}\r\n\r\n");
                stream
                    .write_all(&[head.into_bytes(), body].concat())
                    .unwrap();
            }
        });
        url
    }

    fn get(&mut self, path: &str) -> Option<Vec<u8>> {
        let name = path.rsplit('/').next()?;
        let sums = match name.split_once(".sha256") {
            Some((file, "")) if path.starts_with("/dl.k8s.io/") => self.sum(file),
            Some(("runc", "sum")) => {
                let line = |file| format!("{}  {file}\n", self.sum(file));
                let lines = ["runc.arm64", "runc.amd64"].map(line).concat();
                format!("-----BEGIN PGP SIGNED MESSAGE-----\nHash: SHA256\n\n{lines}")
            }
            Some((file, _)) => format!("{}  {file}\n", self.sum(file)),
            None => {
                return match (name.starts_with("coredns"), self.fault) {
                    (true, Fault::Missing) => None,
                    (true, Fault::Damaged) => Some(b"damaged".to_vec()),
                    _ => Some(self.file(name)),
                };
            }
        };
        Some(sums.into_bytes())
    }

    fn sum(&mut self, name: &str) -> String {
        let sum = Sha256::digest(self.file(name));
        let digits: Vec<_> = sum.iter().map(|byte| format!("{byte:02x}")).collect();
        digits.concat()
    }

    fn file(&mut self, name: &str) -> Vec<u8> {
        let fault = self.fault;
        let create = || match name.split(['-', '_', '.']).next() {
            Some("containerd") => archive("bin/containerd bin/containerd-shim-runc-v2 bin/ctr"),
            Some("cni") => archive("./bridge ./host-local ./loopback ./portmap ./vlan"),
            Some("coredns") if fault == Fault::Replaced => archive("coredns backdoor"),
            Some("coredns") => archive("coredns"),
            Some("runc") => format!("{name} runc").into_bytes(),
            _ => format!("# {name}").into_bytes(),
        };
        let file = self.files.entry(name.to_owned()).or_insert_with(create);
        file.clone()
    }
}

/// A compressed archive that is the same whenever it is made.
fn archive(members: &str) -> Vec<u8> {
    let directory = tempfile::tempdir().unwrap();
    fs::create_dir(directory.path().join("bin")).unwrap();
    for member in members.split(' ') {
        fs::write(directory.path().join(member), member).unwrap();
    }
    let mut tar = Command::new("tar");
    tar.args(["--mtime=@0", "-I", "gzip -n", "-cf", "-"])
        .args(members.split(' '));
    let done = tar.current_dir(directory.path()).output().unwrap();
    assert!(done.status.success(), "{done:?}");
    done.stdout
}

/// A working directory.
struct Machine(TempDir);

impl Machine {
    fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    fn programs(&self) -> PathBuf {
        self.0.path().join("quorate-data/kubernetes/bin")
    }

    fn quorate(&self, arguments: &[&str]) -> Command {
        let mut command = quorate(arguments);
        command.current_dir(self.0.path()).env("no_proxy", "*");
        command
    }

    fn fetch(&self, fault: Fault, arguments: &[&str]) -> Output {
        let mirror = Releases::serve(fault);
        let mut command = self.quorate(&["kubernetes", "fetch", "--mirror", &mirror]);
        command
            .arg("--trust-server")
            .args(arguments)
            .output()
            .unwrap()
    }
}

/// The sorted paths of all files below a directory.
fn files(directory: &Path) -> Vec<String> {
    let mut found = Vec::new();
    for entry in fs::read_dir(directory).unwrap().map(Result::unwrap) {
        let name = entry.file_name().into_string().unwrap();
        if entry.path().is_dir() {
            let inner = files(&entry.path()).into_iter();
            found.extend(inner.map(|file| format!("{name}/{file}")));
        } else {
            found.push(name);
        }
    }
    found.sort();
    found
}

#[track_caller]
fn assert_refused(done: &Output, code: i32, words: &str) {
    let said = String::from_utf8_lossy(&done.stderr);
    assert_eq!(done.status.code(), Some(code), "{said}");
    let (_, error) = said.split_once("quorate: ").unwrap();
    assert!(error.contains(words), "{said}");
}

#[test]
fn the_programs_are_installed_and_a_new_node_starts_beside_them() {
    let machine = Machine::new();
    let done = machine.fetch(Fault::None, &[]);
    assert!(done.status.success(), "{done:?}");
    assert_eq!(files(&machine.programs()).join(" "), INSTALLED);
    for program in INSTALLED.split(' ') {
        let path = machine.programs().join(program);
        let name = program.trim_start_matches("cni/");
        assert!(fs::read_to_string(&path).unwrap().ends_with(name), "{name}");
        let mode = fs::metadata(&path).unwrap().permissions().mode();
        assert_eq!(mode & 0o7777, 0o755, "{name}");
    }

    let [client, peer] = free_ports().map(|port| format!("127.0.0.1:{port}"));
    let mut start = machine.quorate(&["start", "--name", "one"]);
    start.args(["--listen-client", &client, "--listen-peer", &peer]);
    let _node = Process::start(start.stdout(Stdio::null()).stderr(Stdio::null()));
    eventually("the node serves", || {
        let status = machine.quorate(&["status"]).output().unwrap();
        status.status.success()
    });
    assert_eq!(files(&machine.programs()).join(" "), INSTALLED);
}

#[test]
fn one_bad_download_leaves_the_old_programs_as_they_are() {
    for (fault, code, words) in [
        (Fault::Damaged, 1, "has the sum"),
        (Fault::Missing, 4, "404"),
    ] {
        let machine = Machine::new();
        fs::create_dir_all(machine.programs()).unwrap();
        let kubelet = machine.programs().join("kubelet");
        fs::write(&kubelet, "old").unwrap();
        assert_refused(&machine.fetch(fault, &[]), code, words);
        assert_eq!(files(&machine.programs()), ["kubelet"]);
        assert_eq!(fs::read_to_string(&kubelet).unwrap(), "old");
    }
}

#[test]
fn the_sums_of_one_machine_protect_another_from_a_server_that_lies() {
    let sums = Machine::new().fetch(Fault::None, &[]).stdout;
    let machine = Machine::new();
    let (file, programs) = (machine.0.path().join("sums"), machine.0.path().join("bin"));
    let arguments = ["--sums", "sums", "--kubernetes-dir", "bin"];

    fs::write(&file, "").unwrap();
    let done = machine.fetch(Fault::None, &arguments);
    assert_refused(&done, 2, "has no sum for kube-proxy");
    assert!(!programs.exists());

    fs::write(&file, sums).unwrap();
    let done = machine.fetch(Fault::Replaced, &arguments);
    assert_refused(&done, 1, "coredns");
    assert!(files(&programs).is_empty());

    let done = machine.fetch(Fault::None, &arguments);
    assert!(done.status.success(), "{done:?}");
    assert_eq!(files(&programs).join(" "), INSTALLED);
}

#[test]
fn sums_never_come_over_the_network_in_plain_text() {
    let arguments = ["kubernetes", "fetch", "--mirror", "http://203.0.113.1:80"];
    let done = Machine::new().quorate(&arguments).output().unwrap();
    assert_refused(&done, 2, "--sums");
}

#[test]
fn a_mirror_cannot_replace_a_file_whose_sum_is_carried() {
    let (machine, mirror) = (Machine::new(), Releases::serve(Fault::None));
    let done = machine
        .quorate(&["kubernetes", "fetch", "--mirror", &mirror])
        .output();
    assert_refused(&done.unwrap(), 1, "has the sum");
    assert!(files(&machine.programs()).is_empty());
}

#[test]
fn start_fetches_only_with_consent_and_only_what_is_missing() {
    let (machine, mirror) = (Machine::new(), Releases::serve(Fault::None));
    fs::create_dir_all(machine.programs()).unwrap();
    let tools = machine.0.path();
    // The real `PATH` may have the programs of Kubernetes.
    for name in ["curl", "kubectl"] {
        std::os::unix::fs::symlink("/usr/bin/curl", tools.join(name)).unwrap();
    }
    let mut start = machine.quorate(&["start", "--kubernetes", "--pods", "no"]);
    start
        .env("PATH", tools)
        .env("QUORATE_FETCH_MIRROR", mirror)
        .env("QUORATE_FETCH_TRUST_SERVER", "true");
    assert_refused(&start.output().unwrap(), 2, "Add --fetch");
    assert!(files(&machine.programs()).is_empty());
    // The server's files are no programs, so the start ends after the download.
    assert_refused(
        &start.arg("--fetch").output().unwrap(),
        2,
        "bin/kube-apiserver",
    );
    assert_eq!(
        files(&machine.programs()),
        [
            "kube-apiserver",
            "kube-controller-manager",
            "kube-scheduler"
        ]
    );
}
