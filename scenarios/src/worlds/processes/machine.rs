//! The process and the disk of a node. The disk is a tmpfs, whose size a fault can change.

use std::collections::BTreeMap;
use std::io::{self, BufRead as _, BufReader, PipeReader};
use std::os::unix::process::ExitStatusExt as _;
use std::process::Child;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;

use quorate_sim::disk::ImpairmentId;
use quorate_sim::host::HostId;
use quorate_sim::trace::Place;
use quorate_sim::world::PauseId;
use rustix::process::{Pid, Signal, kill_process};

use super::Program;
use super::network::namespace;
use super::sandbox::{ROOT, command, tool};
use super::tracer::Tracer;

/// The size of a disk. Only what is stored takes memory.
const DISK_BYTES: u64 = 1 << 30;
/// Words in a log line that show that a node has met a full disk.
const OUT_OF_SPACE: [&str; 3] = ["no space left", "disk is full", "disk is nearly full"];

pub(super) struct Machine {
    host: HostId,
    tracer: Tracer,
    process: Option<Process>,
    /// The present limits of the disk, in bytes.
    limits: BTreeMap<ImpairmentId, u64>,
    /// Whether a fault of the disk may end the present process.
    has_bad_disk: Arc<AtomicBool>,
    is_rolled_back: bool,
}

struct Process {
    child: Child,
    /// The thread that copies the output into the tracer.
    reader: JoinHandle<()>,
    pause: Option<PauseId>,
    is_stopping: bool,
}

/// How a process has ended without being killed.
pub(super) enum End {
    /// The process stopped in order after SIGTERM.
    Stopped,
    /// A fault of its disk may be the reason.
    Excused,
    /// Nothing explains the end. Holds the exit status and the last log line.
    Unexplained(String),
}

fn disk(host: HostId) -> String {
    format!("{ROOT}/{host}")
}

/// The data directory of a node.
pub(super) fn data_directory(host: HostId) -> String {
    format!("{}/data", disk(host))
}

impl Machine {
    /// Mounts the disk of a machine that is down.
    pub(super) fn new(host: HostId, tracer: &Tracer) -> Result<Self, String> {
        let (disk, size) = (disk(host), format!("size={DISK_BYTES},mode=700"));
        std::fs::create_dir_all(&disk).map_err(|error| format!("{disk}: {error}"))?;
        tool("mount", ["-t", "tmpfs", "-o", &size, "disk", &disk])?;
        Ok(Self {
            host,
            tracer: tracer.clone(),
            process: None,
            limits: BTreeMap::new(),
            has_bad_disk: Arc::default(),
            is_rolled_back: false,
        })
    }

    pub(super) const fn is_running(&self) -> bool {
        self.process.is_some()
    }

    /// Starts the program in the node's network namespace.
    pub(super) fn start(&mut self, program: &Program, arguments: &[String]) -> io::Result<()> {
        let is_bad = self.is_rolled_back || !self.limits.is_empty();
        self.has_bad_disk.store(is_bad, Ordering::SeqCst);
        let (output, input) = io::pipe()?;
        // `nsenter` replaces itself by the program, so signals reach the node.
        let child = command("nsenter")
            .arg(format!("--net={}", namespace(self.host)))
            .arg(program.path())
            .args(arguments)
            .stdout(input.try_clone()?)
            .stderr(input)
            .spawn()?;
        let (host, tracer) = (self.host, self.tracer.clone());
        let has_bad_disk = Arc::clone(&self.has_bad_disk);
        self.process = Some(Process {
            child,
            reader: std::thread::spawn(move || read_log(output, host, &tracer, &has_bad_disk)),
            pause: None,
            is_stopping: false,
        });
        Ok(())
    }

    /// Kills the process with SIGKILL. Returns whether there was one.
    pub(super) fn kill(&mut self) -> bool {
        let Some(mut process) = self.process.take() else {
            return false;
        };
        // The process may have ended already.
        let _ = process.child.kill();
        let _ = process.child.wait();
        true
    }

    /// Sends SIGTERM. Returns whether a process was there to act on it.
    pub(super) fn stop(&mut self) -> bool {
        let Some(process) = self.awake().filter(|process| !process.is_stopping) else {
            return false;
        };
        process.is_stopping = true;
        process.signal(Signal::TERM)
    }

    /// Sends SIGSTOP. Returns whether a process was there that was not paused.
    pub(super) fn pause(&mut self, pause: PauseId) -> bool {
        self.awake().is_some_and(|process| {
            process.pause = Some(pause);
            process.signal(Signal::STOP)
        })
    }

    /// Ends the present pause with SIGCONT, if it passes the test. Returns whether it did.
    pub(super) fn resume(&mut self, is_over: impl Fn(PauseId) -> bool) -> bool {
        self.process.as_mut().is_some_and(|process| {
            process.pause.take_if(|pause| is_over(*pause)).is_some() && process.signal(Signal::CONT)
        })
    }

    fn awake(&mut self) -> Option<&mut Process> {
        let process = self.process.as_mut();
        process.filter(|process| process.pause.is_none())
    }

    /// Returns once that the process has ended by itself.
    pub(super) fn ended(&mut self) -> Option<End> {
        let status = self.process.as_mut()?.child.try_wait().ok()??;
        let process = self.process.take()?;
        let _ = process.reader.join();
        // A process that has just begun has no handler for the signal yet.
        let is_orderly = status.success() || status.signal() == Some(Signal::TERM.as_raw());
        Some(if process.is_stopping && is_orderly {
            End::Stopped
        } else if self.has_bad_disk.load(Ordering::SeqCst) {
            End::Excused
        } else {
            End::Unexplained(format!("{status}: {}", self.tracer.last_line(self.host)))
        })
    }

    /// The bytes that the disk stores.
    pub(super) fn stored(&self) -> Option<u64> {
        let disk = rustix::fs::statvfs(disk(self.host)).ok()?;
        Some((disk.f_blocks - disk.f_bfree) * disk.f_frsize)
    }

    /// Limits the size of the disk. That fails if the disk stores more by now.
    pub(super) fn limit(&mut self, number: ImpairmentId, bytes: u64) -> Result<(), String> {
        self.has_bad_disk.store(true, Ordering::SeqCst);
        let least = self.limits.values().copied().fold(bytes, u64::min);
        self.resize(least)?;
        self.limits.insert(number, bytes);
        Ok(())
    }

    /// Removes the limits whose numbers pass the test.
    pub(super) fn relieve(&mut self, is_over: impl Fn(ImpairmentId) -> bool) -> Result<(), String> {
        let ended = self.limits.extract_if(.., |number, _| is_over(*number));
        match ended.count() {
            0 => Ok(()),
            _ => self.resize(self.limits.values().copied().fold(DISK_BYTES, u64::min)),
        }
    }

    fn resize(&self, bytes: u64) -> Result<(), String> {
        // A tmpfs of size 0 has no limit.
        let options = format!("remount,size={}", bytes.max(1));
        // The present options name users outside of a user namespace, which the kernel refuses.
        let ignore = "--options-mode=ignore";
        tool("mount", [ignore, "-o", &options, &disk(self.host)]).map(drop)
    }

    /// Copies the data directory to `image`, while the process is stopped.
    pub(super) fn save(&mut self, image: &str) -> Result<(), String> {
        let own = PauseId::new(0);
        self.pause(own);
        let copied = tool(
            "cp",
            ["-a", "--sparse=always", &data_directory(self.host), image],
        );
        self.resume(|pause| pause == own);
        copied.map(drop)
    }

    /// Replaces the data directory of a machine that is down by `image`.
    pub(super) fn restore(&mut self, image: &str) -> Result<(), String> {
        self.is_rolled_back = true;
        let data = data_directory(self.host);
        std::fs::remove_dir_all(&data).map_err(|error| format!("{data}: {error}"))?;
        tool("mv", [image, &data]).map(drop)
    }
}

impl Process {
    fn signal(&self, signal: Signal) -> bool {
        kill_process(Pid::from_child(&self.child), signal).is_ok()
    }
}

/// Copies the output of a process into the tracer, and notes panics and a full disk.
fn read_log(output: PipeReader, host: HostId, tracer: &Tracer, has_bad_disk: &AtomicBool) {
    for line in BufReader::new(output).split(b'\n').map_while(Result::ok) {
        let line = String::from_utf8_lossy(&line);
        // The tracer has its own clock, so the date that begins a line is dropped.
        let is_date = |word: &str| word.starts_with("20") && word.ends_with('Z');
        let dated = line.split_once(' ').filter(|(first, _)| is_date(first));
        let line = dated.map_or(&*line, |(_, rest)| rest.trim_start());
        tracer.add_line(host, line);
        if line.starts_with("thread ") && line.contains(" panicked at ") {
            tracer.breach(host, format!("{host} panicked: {line}"));
        }
        let is_full = |words: &&str| line.to_lowercase().contains(*words);
        if has_bad_disk.load(Ordering::SeqCst) && OUT_OF_SPACE.iter().any(is_full) {
            tracer.count(Place::Host(host), "disk-out-of-space", String::new());
        }
    }
}
