//! The users of the programs that need no root, and the files that these programs get.
//!
//! Only root can enter the data directory. So each such program starts in a directory with copies
//! of the files that its arguments name, and reaches them through `/proc/self/cwd`. The program can
//! neither change the copies nor leave that directory.

use std::collections::BTreeSet;
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{PermissionsExt as _, chown};
use std::path::{Path, PathBuf};

use quorate::kubernetes::host::Program;
use rustix::process::{Gid, Uid};
use rustix::thread::{self, CapabilitySet, CapabilitySets};

/// The user and the group of DNS. Neither distributions nor systemd give out 65520 to 65533.
pub(super) const DNS_USER: u32 = 65521;
/// The folder in the node's directory that has a directory for each program.
pub(super) const COPIES: &str = "run";
/// Stands before the path of a file to name its copy.
const PREFIX: &str = "/proc/self/cwd";

/// The user and the group of a program. `None` if it runs as the node does.
pub(super) fn user(program: Program) -> Option<u32> {
    let user = match program {
        Program::Dns => DNS_USER,
        Program::Scheduler => 65522,
        Program::ControllerManager => 65523,
        Program::ApiServer | Program::Containerd | Program::Kubelet | Program::Proxy => {
            return None;
        }
    };
    (rustix::process::geteuid().is_root() && is_mapped(user)).then_some(user)
}

/// Whether this user namespace has the user. That of `unshare -r` has only root.
fn is_mapped(user: u32) -> bool {
    let has_it = |line: &str| {
        let numbers = Vec::from_iter(line.split_whitespace().flat_map(str::parse::<u32>));
        matches!(numbers[..], [first, _, count] if user >= first && user - first < count)
    };
    fs::read_to_string("/proc/self/uid_map").map_or(true, |map| map.lines().any(has_it))
}

/// Makes the calling thread this user's. The caller must execute a program next.
pub(super) fn become_user(user: u32) -> io::Result<()> {
    let mut kept = CapabilitySet::empty();
    kept.set(CapabilitySet::NET_BIND_SERVICE, user == DNS_USER);
    thread::set_no_new_privs(true)?;
    thread::set_keep_capabilities(true)?;
    thread::set_thread_groups(&[])?;
    thread::set_thread_gid(Gid::from_raw(user))?;
    thread::set_thread_uid(Uid::from_raw(user))?;
    // The program's file may be in a private directory. `execve` drops this capability, because it
    // is not ambient.
    let held = kept | CapabilitySet::DAC_OVERRIDE;
    thread::set_capabilities(
        None,
        CapabilitySets {
            effective: held,
            permitted: held,
            inheritable: kept,
        },
    )?;
    if !kept.is_empty() {
        thread::configure_capability_in_ambient_set(kept, true)?;
    }
    Ok(())
}

/// The copies of one program.
pub(super) struct Copies {
    /// The working directory of the program.
    pub(super) home: PathBuf,
    /// The node's directory, with a slash at its end.
    private: String,
    group: u32,
    named: Vec<String>,
}

impl Copies {
    /// Copies the files that `arguments` name, and lets the arguments name the copies.
    pub(super) fn create(
        directory: &Path,
        program: Program,
        group: u32,
        arguments: &mut [String],
    ) -> io::Result<Self> {
        let mut copies = Self {
            home: directory.join(COPIES).join(program.name()),
            private: directory.join("").display().to_string(),
            group,
            named: Vec::new(),
        };
        for argument in arguments {
            let start = argument.find('=').map_or(0, |at| at + 1);
            let value = &argument[start..];
            if value.starts_with(&copies.private)
                || value.starts_with('/') && Path::new(value).is_file()
            {
                copies.named.push(value.to_owned());
                argument.insert_str(start, PREFIX);
            }
        }
        // An earlier DNS server may still use its copies.
        if program != Program::Dns {
            copies.remove();
        }
        fs::create_dir_all(&copies.home)?;
        copies.share(&copies.home, 0o750)?;
        copies.refresh()?;
        Ok(copies)
    }

    /// Replaces each copy that differs from its file. A file may name further ones of the node.
    pub(super) fn refresh(&self) -> io::Result<()> {
        let (mut rest, mut done) = (self.named.clone(), BTreeSet::new());
        while let Some(name) = rest.pop() {
            let file = Path::new(&name);
            if !done.insert(name.clone()) {
                continue;
            }
            if !file.is_file() {
                // The program would create a directory, and has no right to.
                if file.extension().is_none() {
                    self.create_folder(file)?;
                }
                continue;
            }
            let mut content = fs::read(file)?;
            if let Ok(text) = std::str::from_utf8(&content) {
                let is_end = |it: char| it.is_whitespace() || "\"',}".contains(it);
                let names = text
                    .split(&self.private)
                    .skip(1)
                    .filter_map(|it| it.split(is_end).next());
                rest.extend(names.map(|name| format!("{}{name}", self.private)));
                content = text
                    .replace(&self.private, &format!("{PREFIX}{}", self.private))
                    .into();
            }
            let folder = self.create_folder(&file.with_file_name(""))?;
            let (copy, new) = (
                folder.join(file.file_name().unwrap_or_default()),
                folder.join(".new"),
            );
            if !fs::read(&copy).is_ok_and(|old| old == content) {
                fs::write(&new, content)?;
                self.share(&new, 0o640)?;
                fs::rename(new, copy)?;
            }
        }
        Ok(())
    }

    pub(super) fn remove(&self) {
        let _may_not_exist = fs::remove_dir_all(&self.home);
    }

    /// Creates the counterpart of an absolute path, and returns it.
    fn create_folder(&self, original: &Path) -> io::Result<PathBuf> {
        let mut folder = self.home.clone();
        for part in original.iter().skip(1) {
            if part != ".." {
                folder.push(part);
            } else if folder != self.home {
                folder.pop();
            }
            if !folder.exists() {
                fs::create_dir(&folder)?;
                self.share(&folder, 0o750)?;
            }
        }
        Ok(folder)
    }

    fn share(&self, path: &Path, mode: u32) -> io::Result<()> {
        chown(path, None, Some(self.group))?;
        fs::set_permissions(path, Permissions::from_mode(mode))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_program_gets_only_the_files_that_it_is_told_of() {
        let home = tempfile::tempdir().unwrap();
        let at = |name| format!("{}/{name}", home.path().display());
        fs::write(at("settings"), format!("key \"{}\"", at("own.key"))).unwrap();
        fs::write(at("own.key"), "old").unwrap();
        fs::write(at("other.key"), "").unwrap();
        let mut arguments = [format!("-conf={}", at("settings"))];
        let group = rustix::process::getegid().as_raw();
        let copies = Copies::create(home.path(), Program::Dns, group, &mut arguments).unwrap();
        let read = |path: &str| fs::read_to_string(copies.home.join(&path[PREFIX.len() + 1..]));
        let settings = read(&arguments[0]["-conf=".len()..]).unwrap();
        let key = settings.split('"').nth(1).unwrap();
        assert_eq!(read(key).unwrap(), "old");
        assert!(read(&key.replace("own.key", "other.key")).is_err());
        fs::write(at("own.key"), "new").unwrap();
        copies.refresh().unwrap();
        assert_eq!(read(key).unwrap(), "new");
    }
}
