//! The child processes of a soak. Each is this program with the command line of one run.
//!
//! Runs in processes share nothing, so a run in a soak is the run that its command repeats. A run
//! that aborts or hangs costs only its own result.

use std::collections::{BTreeMap, VecDeque};
use std::io::{self, Read};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread;
use std::time::{Duration, Instant};

use crate::progress::now;

/// The running children, each with the job that it does.
pub(crate) struct Workers<Job> {
    running: BTreeMap<u64, Worker<Job>>,
    /// The program of the children, if it is not this program.
    program: Option<PathBuf>,
    started: u64,
    /// Jobs whose process could not be started.
    unstarted: VecDeque<Ended<Job>>,
    sender: Sender<(u64, String)>,
    outputs: Receiver<(u64, String)>,
}

struct Worker<Job> {
    job: Job,
    process: Child,
    deadline: Instant,
}

/// A job whose process has ended.
pub(crate) struct Ended<Job> {
    pub(crate) job: Job,
    /// The last line of the standard output.
    pub(crate) last_line: String,
    /// How the process ended, in words.
    pub(crate) status: String,
}

impl<Job> Workers<Job> {
    pub(crate) fn new() -> Self {
        let (sender, outputs) = channel();
        Self {
            running: BTreeMap::new(),
            program: None,
            started: 0,
            unstarted: VecDeque::new(),
            sender,
            outputs,
        }
    }

    /// Children that are another build of this program.
    pub(crate) fn of(program: &Path) -> Self {
        Self {
            program: Some(program.to_owned()),
            ..Self::new()
        }
    }

    /// The number of jobs that [`wait`](Self::wait) has not returned yet.
    pub(crate) fn busy(&self) -> usize {
        self.running.len() + self.unstarted.len()
    }

    /// Starts this program with `arguments`. The process is killed after `timeout`.
    pub(crate) fn start(&mut self, job: Job, arguments: &[String], timeout: Duration) {
        self.started += 1;
        match self.spawn(arguments) {
            Ok(process) => {
                let deadline = now() + timeout;
                let worker = Worker {
                    job,
                    process,
                    deadline,
                };
                self.running.insert(self.started, worker);
            }
            Err(error) => self.unstarted.push_back(Ended {
                job,
                last_line: String::new(),
                status: format!("it could not be started: {error}"),
            }),
        }
    }

    fn spawn(&self, arguments: &[String]) -> io::Result<Child> {
        let program = self
            .program
            .clone()
            .map_or_else(std::env::current_exe, Ok)?;
        // Ctrl-C reaches a whole process group. A child that died of it would count as a failure of
        // the harness, so each child has a group of its own.
        let mut process = Command::new(program)
            .args(arguments)
            .process_group(0)
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .spawn()?;
        let mut pipe = process.stdout.take().expect("the output is piped");
        let (number, sender) = (self.started, self.sender.clone());
        #[expect(
            clippy::disallowed_methods,
            reason = "a real process writes to the pipe"
        )]
        thread::spawn(move || {
            let mut output = Vec::new();
            // An output that is cut off holds no report, and the caller sees that.
            let _ = pipe.read_to_end(&mut output);
            let output = String::from_utf8_lossy(&output);
            let _ = sender.send((number, output.lines().last().unwrap_or_default().to_owned()));
        });
        Ok(process)
    }

    /// Waits at most `timeout` for a job to end, and kills the processes that are overdue.
    pub(crate) fn wait(&mut self, timeout: Duration) -> Option<Ended<Job>> {
        if let Some(ended) = self.unstarted.pop_front() {
            return Some(ended);
        }
        for worker in self.running.values_mut() {
            if worker.deadline <= now() {
                let _ = worker.process.kill();
            }
        }
        let (number, last_line) = self.outputs.recv_timeout(timeout).ok()?;
        let mut worker = self.running.remove(&number)?;
        let status = match worker.process.wait() {
            _ if worker.deadline <= now() => "it was killed after its timeout".to_owned(),
            Ok(status) => status.to_string(),
            Err(error) => error.to_string(),
        };
        let job = worker.job;
        Some(Ended {
            job,
            last_line,
            status,
        })
    }

    /// Kills the processes of the jobs that are no longer wanted, and forgets these jobs.
    pub(crate) fn cancel(&mut self, is_unwanted: impl Fn(&Job) -> bool) {
        let unwanted = self
            .running
            .extract_if(.., |_, worker| is_unwanted(&worker.job));
        for (_, mut worker) in unwanted {
            // A process that has ended already cannot be killed.
            let _ = worker.process.kill();
            let _ = worker.process.wait();
        }
    }
}
