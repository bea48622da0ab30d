//! Finds the programs of Kubernetes. Nothing here downloads.
//!
//! [`Programs::file`] is the only source of a file to run, and checks it at each call.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use super::trust;
use crate::exit::{Context, Exit, Failure};

/// A package, and the programs that it has.
type Package = (&'static str, &'static [&'static str]);

const CONTROL_PLANE: [Package; 2] = [
    (
        "kubernetes-server (conda-forge)",
        &[
            "kube-apiserver",
            "kube-controller-manager",
            "kube-scheduler",
        ],
    ),
    ("kubernetes-client (conda-forge)", &["kubectl"]),
];
const PODS: [Package; 6] = [
    ("kubernetes-node (conda-forge)", &["kubelet", "kube-proxy"]),
    ("coredns (conda-forge)", &["coredns"]),
    (
        "containerd (Debian)",
        &["containerd", "containerd-shim-runc-v2", "ctr"],
    ),
    ("runc (Debian)", &["runc"]),
    ("nftables (Debian)", &["nft"]),
    ("iproute2 (Debian)", &["ip"]),
];
const PLUGINS: [&str; 4] = ["bridge", "host-local", "loopback", "portmap"];
/// Where packages install the CNI plugins.
const PLUGIN_FOLDERS: [&str; 3] = ["/opt/cni/bin", "/usr/lib/cni", "/usr/libexec/cni"];
/// What containerd, the kubelet, kube-proxy and the CNI plugins look for in `PATH`.
const HELPERS: &str = "containerd-shim-runc-v2 runc nft iptables ip6tables conntrack modprobe \
    mount umount losetup systemd-run apparmor_parser unpigz igzip getsubids";
const DEFAULT_PAUSE_IMAGE: &str = "registry.k8s.io/pause:3.10";

/// The link to the folder that `--kubernetes-dir` last named, in the node's directory.
const CHOSEN_LINK: &str = "chosen";
/// The link to kubectl in the node's directory. A command may have another `PATH` than the node.
pub(super) const KUBECTL_LINK: &str = "kubectl";

/// The programs that were found, and where.
#[derive(Clone, Debug, Default)]
pub(super) struct Programs {
    chosen: Option<PathBuf>,
    /// The folders that exist and are searched before `PATH`.
    own: Vec<PathBuf>,
    /// The same folders for the operator, with those that do not exist.
    shown: String,
    /// The folders of `PATH` that no other user can change, and the rest.
    path: Vec<PathBuf>,
    untrusted_path: Vec<PathBuf>,
    plugins: Option<PathBuf>,
    found: BTreeMap<&'static str, PathBuf>,
    /// Each package with its missing programs.
    missing: Vec<(&'static str, Vec<String>)>,
    /// A line for each file that another user can change.
    refused: Vec<String>,
}

impl Programs {
    /// Searches in `chosen` or else the folder that was chosen before, then in `bin` of the node's
    /// `directory`, then in `PATH`.
    ///
    /// # Errors
    /// When root would run programs from a folder that another user can change.
    pub(super) fn new(chosen: Option<&Path>, directory: &Path) -> Result<Self, Failure> {
        trust::check(directory)?;
        let chosen = chosen.map(Path::to_owned);
        let chosen = chosen.or_else(|| std::fs::read_link(directory.join(CHOSEN_LINK)).ok());
        let chosen = chosen.and_then(|it| std::path::absolute(it).ok());
        let fetched = std::path::absolute(directory.join("bin")).ok();
        let (mut own, mut shown) = (Vec::new(), Vec::new());
        for folder in chosen.iter().cloned().chain(fetched) {
            shown.push(folder.display().to_string());
            if trust::check(&folder)? {
                own.push(folder);
            }
        }
        Ok(Self {
            chosen,
            own,
            shown: shown.join(" or "),
            ..Self::of_path()
        })
    }

    /// Searches only in `PATH`.
    pub(super) fn of_path() -> Self {
        let path = std::env::var_os("PATH").unwrap_or_default();
        let path = std::env::split_paths(&path).filter(|folder| folder.is_absolute());
        let path = path.chain(["/usr/sbin", "/sbin"].map(PathBuf::from));
        let (path, untrusted_path) = path.partition(|it| matches!(trust::check(it), Ok(true)));
        Self {
            path,
            untrusted_path,
            ..Self::default()
        }
    }

    /// Leaves links in the node's `directory`, so that later commands need no `--kubernetes-dir`.
    pub(super) fn remember(&self, directory: &Path) -> io::Result<()> {
        let (chosen, kubectl) = (self.chosen.as_deref(), self.found("kubectl"));
        for (name, target) in [(CHOSEN_LINK, chosen), (KUBECTL_LINK, kubectl)] {
            let link = directory.join(name);
            if let Some(target) = target
                && !std::fs::read_link(&link).is_ok_and(|old| old == target)
            {
                std::fs::create_dir_all(directory)?;
                let _may_not_exist = std::fs::remove_file(&link);
                std::os::unix::fs::symlink(target, link)?;
            }
        }
        Ok(())
    }

    /// The file that was required under this name, or else the first executable one.
    ///
    /// # Errors
    /// `NotFound` without such a file, and `PermissionDenied` if another user can change it.
    pub(super) fn file(&self, name: &str) -> io::Result<PathBuf> {
        let folders = self
            .own
            .iter()
            .chain(&self.path)
            .chain(&self.untrusted_path);
        let files = self.found.get(name).cloned().into_iter();
        let mut files = files.chain(folders.map(|it| it.join(name)));
        let missing = || io::Error::new(io::ErrorKind::NotFound, format!("{name} is missing"));
        trusted(files.find(|it| is_executable(it)).ok_or_else(missing)?)
    }

    /// A command that runs this program without input.
    ///
    /// # Errors
    /// As [`Self::file`].
    pub(super) fn command(&self, name: &str) -> io::Result<Command> {
        let mut command = Command::new(self.file(name)?);
        command.env("PATH", self.search_path()).stdin(Stdio::null());
        Ok(command)
    }

    /// Checks the files that the programs of pods run or import by themselves.
    ///
    /// # Errors
    /// With the first one that another user can change.
    pub(super) fn check_helpers(&self) -> io::Result<()> {
        let listed = self
            .own
            .iter()
            .chain(&self.plugins)
            .flat_map(std::fs::read_dir);
        let listed = listed.flatten().flatten().map(|entry| entry.path());
        let named = self
            .path
            .iter()
            .flat_map(|it| HELPERS.split(' ').map(|name| it.join(name)));
        let files = listed.chain(named).filter(|file| is_executable(file));
        files
            .chain(self.pause_archive())
            .try_for_each(|file| trusted(file).map(drop))
    }

    /// The folders that may have a folder `images`.
    pub(super) fn folders(&self) -> impl Iterator<Item = &Path> {
        let beside = self.found("kubelet").and_then(Path::parent);
        self.own.iter().map(PathBuf::as_path).chain(beside)
    }

    /// A program that was required and found.
    pub(super) fn found(&self, name: &str) -> Option<&Path> {
        self.found.get(name).map(PathBuf::as_path)
    }

    pub(super) fn require_control_plane(&mut self) {
        self.require(&CONTROL_PLANE);
    }

    pub(super) fn require_pods(&mut self) {
        self.require(&PODS);
    }

    fn require(&mut self, packages: &[Package]) {
        for &(package, names) in packages {
            let mut missing = Vec::new();
            for &name in names {
                match self.file(name) {
                    Ok(file) => drop(self.found.insert(name, file)),
                    Err(error) if error.kind() == io::ErrorKind::NotFound => {
                        missing.push(name.to_owned());
                    }
                    Err(error) => self.refused.push(error.to_string()),
                }
            }
            if !missing.is_empty() {
                self.missing.push((package, missing));
            }
        }
    }

    /// The first folder that has all CNI plugins.
    pub(super) fn require_plugins(&mut self) -> Option<PathBuf> {
        let own = self.own.iter().map(|folder| folder.join("cni"));
        let has_all = |it: &PathBuf| PLUGINS.iter().all(|name| is_executable(&it.join(name)));
        let folder = own.chain(PLUGIN_FOLDERS.map(PathBuf::from)).find(has_all);
        if folder.is_none() {
            let names = PLUGINS.map(|name| format!("cni/{name}"));
            self.missing
                .push(("containernetworking-plugins (Debian)", names.into()));
        }
        self.plugins.clone_from(&folder);
        if self.refused.is_empty()
            && let Err(error) = self.check_helpers()
        {
            self.refused.push(error.to_string());
        }
        folder
    }

    /// The required programs that were not found.
    pub(super) fn missing(&self) -> impl Iterator<Item = &String> {
        self.missing.iter().flat_map(|(_, names)| names)
    }

    /// A message for each refused file, and one with all that is missing.
    pub(super) fn complaint(&self) -> Vec<String> {
        let line = |(package, names): &(_, Vec<_>)| {
            format!("{}: in the package {package}", names.join(", "))
        };
        let missing = (!self.missing.is_empty()).then(|| {
            format!(
                "these programs are neither in {} nor in PATH:\n         {}\n       \
                 Add --fetch to download them (all but nft and ip), install them, or name their folder with --kubernetes-dir",
                self.shown,
                Vec::from_iter(self.missing.iter().map(line)).join("\n         ")
            )
        });
        self.refused.iter().cloned().chain(missing).collect()
    }

    /// The `PATH` of the programs. They call runc, the shim and nft by name.
    pub(super) fn search_path(&self) -> OsString {
        std::env::join_paths(self.own.iter().chain(&self.path)).unwrap_or_default()
    }

    /// The archive with the pause image.
    pub(super) fn pause_archive(&self) -> Option<PathBuf> {
        let mut files = self.folders().map(|folder| folder.join("pause.tar"));
        files.find(|file| file.is_file())
    }

    /// The name of the pause image in the archive, or else in the public registry.
    pub(super) fn pause_image(&self) -> String {
        let archive = self.pause_archive().and_then(|it| std::fs::read(it).ok());
        let name = archive.and_then(|bytes| pause_name(&String::from_utf8_lossy(&bytes)));
        name.unwrap_or_else(|| DEFAULT_PAUSE_IMAGE.to_owned())
    }

    /// The version that these programs share, and its minor number. `None` if one is missing.
    ///
    /// # Errors
    /// When a program does not run, or their minor versions differ.
    pub(super) fn version(&self, names: &[&str]) -> Result<Option<(String, u32)>, Failure> {
        let mut first: Option<(String, u32)> = None;
        for name in names {
            let Some(file) = self.found(name) else {
                return Ok(None);
            };
            let shown = file.display();
            let output = self
                .command(name)
                .and_then(|mut it| it.arg("--version").output());
            let output = output.context(Exit::Usage, format!("{shown} does not run"))?;
            let version = parse_version(&String::from_utf8_lossy(&output.stdout));
            let version = version.ok_or("no version 1.x: use a released build");
            let (text, minor) = version.context(Exit::Usage, format!("`{shown} --version`"))?;
            let (other, expected) = first.get_or_insert_with(|| (text.clone(), minor));
            if minor != *expected {
                let leader = names[0];
                let message = format!(
                    "{shown} is {text}, and {leader} is {other}: install both from one release"
                );
                return Err(Failure::new(Exit::Usage, message));
            }
        }
        Ok(first)
    }
}

fn trusted(file: PathBuf) -> io::Result<PathBuf> {
    match trust::check(&file) {
        Ok(true) => Ok(file),
        Ok(false) => Err(io::ErrorKind::NotFound.into()),
        Err(refusal) => Err(io::Error::new(
            io::ErrorKind::PermissionDenied,
            refusal.to_string(),
        )),
    }
}

fn is_executable(file: &Path) -> bool {
    let found = std::fs::metadata(file);
    found.is_ok_and(|found| found.is_file() && found.permissions().mode() & 0o111 != 0)
}

/// Reads `Kubernetes v1.34.3`.
fn parse_version(output: &str) -> Option<(String, u32)> {
    let version = output.split_whitespace().last()?.trim_start_matches('v');
    let minor = version.strip_prefix("1.")?.split('.').next()?.parse().ok();
    Some((version.to_owned(), minor.filter(|minor| *minor != 0)?))
}

/// Finds the name in the manifest of an archive, which is not compressed.
fn pause_name(archive: &str) -> Option<String> {
    let keys = ["\"RepoTags\"", "\"io.containerd.image.name\""];
    let values = keys.into_iter().flat_map(|key| archive.split(key).skip(1));
    let mut names = values.filter_map(|rest| rest.split('"').nth(1));
    names.find(|name| name.contains("pause")).map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_and_image_names_are_read() {
        assert_eq!(
            parse_version("Kubernetes v1.34.3\n"),
            Some(("1.34.3".to_owned(), 34))
        );
        assert_eq!(parse_version("Kubernetes v0.0.0-master"), None);
        let manifest = r#"[{"RepoTags": ["a/box:1"]}, {"RepoTags":["a/pause:1"]}]"#;
        assert_eq!(pause_name(manifest).as_deref(), Some("a/pause:1"));
    }
}
