//! A process group: a node with all processes that it has started.

use std::io;
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command, ExitStatus, Stdio};

/// A process group that runs until this is dropped.
#[derive(Debug)]
pub(super) struct Group {
    leader: Child,
    /// A shell that kills the group when its input closes. Ctrl-C does not reach another group, so
    /// the group would otherwise outlive an interrupted test.
    guard: Child,
}

impl Group {
    pub(super) fn start(command: &mut Command) -> io::Result<Self> {
        let leader = command.process_group(0).spawn()?;
        let mut guard = shell(&format!("read line; kill -KILL -{}", leader.id()));
        let guard = guard.process_group(0).stdin(Stdio::piped()).spawn()?;
        Ok(Self { leader, guard })
    }

    pub(super) fn id(&self) -> u32 {
        self.leader.id()
    }

    /// The exit status of the first process, if it has ended.
    pub(super) fn ended(&mut self) -> Option<ExitStatus> {
        self.leader.try_wait().ok()?
    }

    /// The standard library sends no signal to a group. Every shell does.
    pub(super) fn signal(&self, name: &str) -> io::Result<()> {
        let line = format!("kill -{name} -{}", self.id());
        match shell(&line).status()?.success() {
            true => Ok(()),
            false => Err(io::Error::other(format!("{line} failed"))),
        }
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        // Waiting closes the guard's input. An error means that the process is gone.
        let _ = (self.guard.wait(), self.leader.kill(), self.leader.wait());
        // The next start needs the ports and files of all members. It waits up to five seconds.
        for _ in (0..500).take_while(|_| members(self.id()).next().is_some()) {
            std::thread::park_timeout(std::time::Duration::from_millis(10));
        }
    }
}

fn shell(line: &str) -> Command {
    let mut shell = Command::new("sh");
    shell
        .args(["-c", line])
        .stdout(Stdio::null())
        .stderr(Stdio::null());
    shell
}

/// The processes of a group that still have a live thread. Only Linux tells them.
#[expect(clippy::disallowed_methods, reason = "the system responds in files")]
pub(super) fn members(group: u32) -> impl Iterator<Item = u32> {
    let entries = std::fs::read_dir("/proc").into_iter().flatten().flatten();
    entries.filter_map(move |entry| {
        let process = entry.file_name().to_str()?.parse().ok()?;
        let stat = std::fs::read_to_string(entry.path().join("stat")).ok()?;
        let fields = Vec::from_iter(stat.rsplit_once(") ")?.1.split(' '));
        let (state, its_group, threads) = (fields[0], fields.get(2)?, *fields.get(17)?);
        (its_group.parse() == Ok(group) && (state != "Z" || threads != "1")).then_some(process)
    })
}
