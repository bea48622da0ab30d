//! A supervised process, and its log file.
//!
//! A program must end with the node, or the next start would run it twice. Only the child can ask
//! the kernel for that. So the node starts `quorate supervised`, which asks, and then becomes the
//! program. Only DNS stays, as `survivors` explains.

use std::ffi::OsString;
use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use clap::Args;
use quorate::kubernetes::host::{Process, Program};
use rustix::fs::Mode;
use rustix::process::{Pid, Signal, kill_process, set_parent_process_death_signal, umask};

use super::account::{self, Copies, DNS_USER};
use super::programs::Programs;
use super::survivors;
use crate::exit::{Context, Exit, Failure};

/// A log file of this size is moved to `NAME.log.1`.
const LOG_BYTES: u64 = 8 << 20;
const LOG_INTERVAL: Duration = Duration::from_secs(30);
/// The last line is looked for in this many bytes.
const TAIL_BYTES: u64 = 1024;

/// `quorate supervised`
#[derive(Debug, Args)]
pub(crate) struct Arguments {
    /// The process id of the node.
    parent: u32,
    /// The user and the group of the program.
    #[arg(long)]
    user: Option<u32>,
    /// The program's file.
    program: PathBuf,
    /// Its arguments.
    #[arg(last = true)]
    arguments: Vec<OsString>,
}

/// Becomes the program. Returns only with an error.
pub(crate) fn become_program(arguments: &Arguments) -> Result<(), Failure> {
    // The service's higher priority is meant for the store, and pods would inherit it.
    if rustix::process::getpriority_process(None).is_ok_and(|nice| nice < 0) {
        let _ = rustix::process::setpriority_process(None, 0);
    }
    // A change of the user clears the signal, so it comes first.
    if let Some(user) = arguments.user {
        account::become_user(user).context(Exit::Failed, format!("becoming the user {user}"))?;
    }
    let signal = (arguments.user != Some(DNS_USER)).then_some(Signal::KILL);
    let asked = set_parent_process_death_signal(signal);
    asked.context(Exit::Failed, "asking to end with the node")?;
    if std::os::unix::process::parent_id() != arguments.parent {
        return Err(Failure::new(Exit::Failed, "the node has ended"));
    }
    // The node creates only private files, but the files of pods must be readable in them.
    umask(Mode::WGRP | Mode::WOTH);
    let error = Command::new(&arguments.program)
        .args(&arguments.arguments)
        .exec();
    Err(error).context(Exit::Failed, arguments.program.display())
}

/// A running program.
pub(super) struct Child {
    /// `None` once the program is detached, and while this value is dropped.
    child: Option<std::process::Child>,
    log: PathBuf,
    log_checked: Instant,
    /// The files of a program without root.
    copies: Option<Copies>,
    /// Whether this is a DNS server that has not ended the earlier ones yet.
    takes_over: bool,
}

impl Child {
    /// The kernel kills the program when the calling thread ends, so only a thread of the runtime
    /// may call this, and no blocking job.
    pub(super) fn start(
        programs: &Programs,
        program: Program,
        arguments: &[String],
        logs: &Path,
    ) -> io::Result<Self> {
        let file = programs.file(program.name())?;
        if matches!(
            program,
            Program::Containerd | Program::Kubelet | Program::Proxy
        ) {
            programs.check_helpers()?;
        }
        fs::create_dir_all(logs)?;
        let log = logs.join(format!("{program}.log"));
        rotate_log(&log);
        let output = OpenOptions::new().create(true).append(true).open(&log)?;
        let mut command = Command::new("/proc/self/exe");
        command.args(["supervised", &std::process::id().to_string()]);
        let (mut arguments, mut copies) = (arguments.to_vec(), None);
        if let Some(user) = account::user(program) {
            let created = Copies::create(&logs.with_file_name(""), program, user, &mut arguments)?;
            command
                .arg(format!("--user={user}"))
                .current_dir(&created.home)
                .env_remove("HOME");
            copies = Some(created);
        }
        command
            .arg(file)
            .arg("--")
            .args(arguments)
            .env("PATH", programs.search_path())
            .stdin(Stdio::null())
            .stdout(output.try_clone()?)
            .stderr(output)
            // Ctrl-C then reaches only the node, which stops its programs.
            .process_group(0);
        for (name, _) in std::env::vars_os() {
            let upper = name.to_string_lossy().to_uppercase();
            // Only containerd calls the internet.
            let is_proxy = upper.ends_with("_PROXY") && program != Program::Containerd;
            // The variables of systemd are meant for the node, and runc would act on them.
            let is_systemd = upper == "NOTIFY_SOCKET" || upper.starts_with("WATCHDOG_");
            if is_proxy || is_systemd || upper.starts_with("QUORATE_") {
                command.env_remove(name);
            }
        }
        Ok(Self {
            child: Some(command.spawn()?),
            log,
            log_checked: Instant::now(),
            copies,
            takes_over: program == Program::Dns,
        })
    }

    fn signal(&mut self, signal: Signal) {
        // The id of a process that was waited for may be another's by now.
        if let Some(child) = &mut self.child
            && matches!(child.try_wait(), Ok(None))
        {
            let _ = kill_process(Pid::from_child(child), signal);
        }
    }
}

impl Process for Child {
    fn terminate(&mut self) {
        self.signal(Signal::TERM);
    }

    fn kill(&mut self) {
        self.signal(Signal::KILL);
    }

    fn detach(&mut self) {
        (self.child, self.copies) = (None, None);
    }

    fn cpu_time(&self) -> u64 {
        self.child
            .as_ref()
            .map_or(0, |it| super::machine::cpu_time(it.id()))
    }

    fn ended(&mut self) -> Option<String> {
        if self.takes_over && survivors::serves_dns(self.child.as_ref()?.id()) {
            self.takes_over = false;
            survivors::kill_dns(self.child.as_ref().map(Pid::from_child));
        }
        let Some(status) = self.child.as_mut()?.try_wait().ok()? else {
            if self.log_checked.elapsed() >= LOG_INTERVAL {
                self.log_checked = Instant::now();
                if let Some(Err(error)) = self.copies.as_ref().map(Copies::refresh) {
                    tracing::warn!(%error, "a program without root lacks a changed file");
                }
                let log = self.log.clone();
                drop(tokio::task::spawn_blocking(move || rotate_log(&log)));
            }
            return None;
        };
        let line = last_line(&self.log).unwrap_or_default();
        Some(format!(
            "{status}; {} ends with: {line}",
            self.log.display()
        ))
    }
}

impl Drop for Child {
    fn drop(&mut self) {
        self.kill();
        if let Some(copies) = &self.copies {
            copies.remove();
        }
        // A process may take long to end, and the runtime's thread must not wait for that.
        if let Some(mut child) = self.child.take()
            && matches!(child.try_wait(), Ok(None))
        {
            drop(std::thread::Builder::new().spawn(move || child.wait()));
        }
    }
}

/// Copies and truncates a large log, because its program keeps the file open.
fn rotate_log(log: &Path) {
    if fs::metadata(log).is_ok_and(|found| found.len() >= LOG_BYTES) {
        // On a full disk the copy fails, and the truncation matters more.
        let _ = fs::copy(log, log.with_extension("log.1"));
        let _ = File::create(log);
    }
}

fn last_line(log: &Path) -> Option<String> {
    let file = File::open(log).ok()?;
    let from = file.metadata().ok()?.len().saturating_sub(TAIL_BYTES);
    let mut tail = [0; TAIL_BYTES as usize];
    let length = file.read_at(&mut tail, from).ok()?;
    let text = String::from_utf8_lossy(&tail[..length]);
    // CoreDNS prints its usage after the error.
    let mut lines = text.trim_end().lines();
    let is_usage = |line: &&str| line.starts_with("  ") || line.starts_with("Usage of ");
    lines
        .clone()
        .rfind(|line| !is_usage(line))
        .or(lines.next_back())
        .map(str::to_owned)
}
