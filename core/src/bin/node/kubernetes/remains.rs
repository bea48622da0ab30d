//! Removes what pods have left on a machine whose node has stopped. Each step may be repeated.

use std::fs;
use std::io;
use std::net::TcpStream;
use std::os::unix::fs::MetadataExt as _;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};

use quorate::kubernetes::host::MachineChange;
use quorate::kubernetes::{HEALTH_PORT, RUNTIME_SOCKET};

use super::programs::Programs;
use super::{changes, machine, survivors};
use crate::exit::{Context, Exit, Failure};
use crate::machine::mounts::{entries, remove_tree};

/// The directories outside the data directory that hold only files of pods.
pub(crate) const FOLDERS: [&str; 5] = [
    "/var/lib/quorate-volumes",
    "/var/lib/kubelet",
    "/var/log/pods",
    "/var/log/containers",
    "/run/quorate-containerd",
];
/// Directories that other runtimes use too. Each is removed only if it holds no file.
const SHARED_FOLDERS: [&str; 4] = [
    "/run/containerd",
    "/opt/containerd",
    "/var/lib/cni",
    "/usr/libexec/kubernetes",
];
const TASKS: &str = "/run/quorate-containerd/state/io.containerd.runtime.v2.task";

/// Whether the node with this `directory` has ever run pods.
pub(crate) fn has_run_pods(directory: &Path) -> bool {
    ["containerd", "logs/containerd.log"]
        .iter()
        .any(|name| directory.join(name).exists())
}

/// Ends all pods and their DNS, and removes their cgroups, network, mounts and files.
///
/// # Errors
/// At the first step that fails, and while another kubelet runs.
pub(crate) fn remove(directory: &Path) -> Result<(), Failure> {
    if UnixStream::connect(RUNTIME_SOCKET).is_ok()
        || TcpStream::connect(("127.0.0.1", HEALTH_PORT)).is_ok()
    {
        let message =
            "another node or another kubelet runs the pods of this machine: stop it first";
        return Err(Failure::new(Exit::InUse, message));
    }
    let programs = Programs::new(None, directory)?;
    end_pods(&programs).context(Exit::Failed, "ending the pods")?;
    remove_namespaces(&programs).context(Exit::Failed, "removing the networks of pods")?;
    remove_rules(&programs).context(Exit::Failed, "removing the rules of pods")?;
    changes::perform(&programs, &MachineChange::RemoveNetwork)
        .context(Exit::Failed, "removing the network")?;
    for folder in FOLDERS {
        remove_tree(Path::new(folder)).context(Exit::Failed, folder)?;
    }
    let shared = SHARED_FOLDERS.iter().map(Path::new);
    shared.filter(|it| !has_files(it)).for_each(remove_empty);
    Ok(())
}

fn end_pods(programs: &Programs) -> io::Result<()> {
    for namespace in entries(TASKS) {
        let root = format!("/run/containerd/runc/{}", name(&namespace));
        for task in entries(&namespace) {
            run(
                programs,
                "runc",
                &["--root", &root, "delete", "--force", name(&task)],
            )?;
        }
    }
    survivors::kill_shims();
    survivors::kill_dns(None);
    let cgroups = entries("/sys/fs/cgroup").chain(["/sys/fs/cgroup".into()]);
    if machine::has_systemd() {
        run(programs, "systemctl", &["stop", "kubepods.slice"])?;
    }
    for cgroup in cgroups.flat_map(|it| [it.join("kubepods"), it.join("kubepods.slice")]) {
        remove_empty(&cgroup);
        if cgroup.exists() {
            return Err(io::Error::other(format!(
                "{} still has processes",
                cgroup.display()
            )));
        }
    }
    Ok(())
}

/// Removes the network namespaces that no process uses, and the records of ended sandboxes.
fn remove_namespaces(programs: &Programs) -> io::Result<()> {
    let inode = |path: &PathBuf| fs::metadata(path).ok().map(|it| it.ino());
    let used = Vec::from_iter(survivors::processes().map(|(_, it)| inode(&it.join("ns/net"))));
    for file in entries("/run/netns") {
        if name(&file).starts_with("cni-") && !used.contains(&inode(&file)) {
            run(programs, "ip", &["netns", "delete", name(&file)])?;
        }
    }
    let is_ours = |it: &PathBuf| fs::read_to_string(it).is_ok_and(|it| it.contains("K8S_POD_UID"));
    let is_stale = |it: &PathBuf| {
        UnixStream::connect(it).is_err_and(|it| it.kind() == io::ErrorKind::ConnectionRefused)
    };
    let results = entries("/var/lib/cni/results").filter(is_ours);
    results
        .chain(entries("/run/containerd/s").filter(is_stale))
        .try_for_each(fs::remove_file)
}

/// Removes the rules for `hostPort` and for network policies. A machine may lack each tool.
fn remove_rules(programs: &Programs) -> io::Result<()> {
    let undoing = undo_rules(&run(programs, "iptables-save", &[]).unwrap_or_default());
    if undoing.contains("\n-") {
        let file = format!("{RUNTIME_SOCKET}.rules");
        fs::create_dir_all(Path::new(&file).with_file_name(""))?;
        fs::write(&file, undoing)?;
        run(programs, "iptables-restore", &["--noflush", &file])?;
    }
    let _ = run(programs, "nft", &["delete table ip cni_hostport"]);
    let sets = run(programs, "ipset", &["list", "-name"]).unwrap_or_default();
    let mut ours = sets
        .lines()
        .filter(|set| set.to_lowercase().starts_with("kube-"));
    ours.try_for_each(|set| run(programs, "ipset", &["destroy", set]).map(drop))
}

/// The input for `iptables-restore --noflush` that removes our part of the `saved` rules.
fn undo_rules(saved: &str) -> String {
    let ports = saved.lines().filter(|line| line.contains("dnat name: "));
    let (ours, foreign): (Vec<_>, Vec<_>) = ports.partition(|it| it.contains(r#"name: \"pods\""#));
    let mut marks = vec![
        "KUBE-",
        "traffic that comply to network policies",
        "traffic that complies with network policies",
    ];
    marks.extend(ours.iter().filter_map(|line| line.rsplit(' ').next()));
    marks.extend(foreign.is_empty().then_some("CNI-HOSTPORT-"));
    let (mut script, mut chains) = (String::new(), String::new());
    for line in saved.lines() {
        let is_ours = marks.iter().any(|mark| line.contains(mark));
        match line.split_once(' ') {
            Some(("-A", rule)) if is_ours => script.extend(["-D ", rule, "\n"]),
            Some((chain, _)) if is_ours => chains.extend(["-X ", &chain[1..], "\n"]),
            Some(_) => {}
            // A table begins or ends.
            None => script.extend([&std::mem::take(&mut chains), line, "\n"]),
        }
    }
    script
}

fn has_files(path: &Path) -> bool {
    path.is_symlink() || !path.is_dir() || entries(path).any(|inner| has_files(&inner))
}

fn remove_empty(folder: &Path) {
    if !folder.is_symlink() {
        entries(folder).for_each(|inner| remove_empty(&inner));
        let _may_have_files = fs::remove_dir(folder);
    }
}

fn name(path: &Path) -> &str {
    path.file_name()
        .and_then(|it| it.to_str())
        .unwrap_or_default()
}

fn run(programs: &Programs, tool: &str, arguments: &[&str]) -> io::Result<String> {
    let output = programs.command(tool)?.args(arguments).output()?;
    match output.status.success() {
        true => Ok(String::from_utf8_lossy(&output.stdout).into_owned()),
        false => Err(io::Error::other(format!(
            "{tool}: {}",
            String::from_utf8_lossy(&output.stderr).trim()
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_ports_of_another_runtime_stay() {
        let rule = |name| {
            format!(r#"CNI-HOSTPORT-DNAT --comment "dnat name: \"{name}\"" -j CNI-DN-{name}"#)
        };
        let (ours, theirs) = (rule("pods"), rule("podman"));
        let saved =
            format!("*nat\n:CNI-HOSTPORT-DNAT -\n:CNI-DN-pods -\n-A {ours}\n-A {theirs}\nCOMMIT");
        assert_eq!(
            undo_rules(&saved),
            format!("*nat\n-D {ours}\n-X CNI-DN-pods\nCOMMIT\n")
        );
    }
}
