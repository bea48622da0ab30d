//! A nemesis for real processes on this machine. It kills, pauses and starts them, and cuts the
//! links between them.

use std::fmt;
use std::io;
use std::process::{Child, Command};
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};

use super::{Fault, Links, Target};
use crate::history::Value;
use crate::random::Random;
use crate::run::client::{Client, Response};
use crate::run::generator::Ask;
use crate::run::threads::Blocking;

/// Processes that run until this is dropped.
///
/// [`Processes::nemesis`] is the client for
/// [`Process::Nemesis`](crate::history::Process::Nemesis). It injects [`Fault::Kill`] and
/// [`Fault::Pause`], and ends them by [`Fault::Start`] and [`Fault::Resume`]. With
/// [`linked`](Self::linked) it also injects [`Fault::Partition`]. It strikes the leader if
/// [`led_by`](Self::led_by) tells it who leads. Its responses call the processes `n1`, `n2` and so
/// on.
///
/// ```
/// use std::process::Command;
/// use quorate_jepsen_style::run::generator::Ask;
/// use quorate_jepsen_style::run::nemesis::{Fault, Target, processes::Processes};
///
/// let node = || {
///     let mut command = Command::new("sleep");
///     command.arg("60");
///     command
/// };
/// let nodes = Processes::start([node(), node(), node()]).unwrap();
/// assert_eq!(nodes.running(), 3);
/// nodes.inject(&Fault::Kill(Target::Minority)).unwrap();
/// assert_eq!(nodes.running(), 2);
/// nodes.inject(&Fault::Start).unwrap();
/// assert_eq!(nodes.running(), 3);
/// ```
#[derive(Debug)]
pub struct Processes {
    shared: Arc<Mutex<Shared>>,
}

/// Asks the system for its leader.
type FindLeader = Box<dyn FnMut() -> Option<i64> + Send>;

struct Shared {
    nodes: Vec<Node>,
    links: Option<Links>,
    leader: Option<FindLeader>,
    random: Random,
}

impl fmt::Debug for Shared {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_list().entries(&self.nodes).finish()
    }
}

#[derive(Debug)]
struct Node {
    command: Command,
    process: Option<Child>,
}

impl Processes {
    /// Starts a process for each command. The same command starts it again after a kill.
    ///
    /// # Errors
    /// When a program cannot be started. Those before it are killed.
    pub fn start(commands: impl IntoIterator<Item = Command>) -> io::Result<Self> {
        Self::starting(commands, None)
    }

    /// Starts a process for each command, whose links can be cut. Each process has to be the node
    /// itself. A shell that starts the node has to replace itself by `exec`.
    ///
    /// # Errors
    /// When a program cannot be started. Those before it are killed.
    pub fn linked(commands: impl IntoIterator<Item = Command>, links: Links) -> io::Result<Self> {
        Self::starting(commands, Some(links))
    }

    /// Sets how the leader is found. `find` returns the number of its process, which counts from 1,
    /// or `None` if nobody leads.
    #[must_use]
    pub fn led_by(self, find: impl FnMut() -> Option<i64> + Send + 'static) -> Self {
        self.lock().leader = Some(Box::new(find));
        self
    }

    fn starting(
        commands: impl IntoIterator<Item = Command>,
        links: Option<Links>,
    ) -> io::Result<Self> {
        let nodes = commands.into_iter().map(|command| Node {
            command,
            process: None,
        });
        let processes = Self {
            shared: Arc::new(Mutex::new(Shared {
                nodes: nodes.collect(),
                links,
                leader: None,
                random: Random::new(1),
            })),
        };
        processes.inject(&Fault::Start)?;
        Ok(processes)
    }

    /// The number of processes that run or are paused.
    #[must_use]
    pub fn running(&self) -> usize {
        let shared = self.lock();
        let running = shared.nodes.iter().filter(|node| node.process.is_some());
        running.count()
    }

    /// Injects a fault, or ends one. Returns the numbers of the processes, which count from 1.
    ///
    /// # Errors
    /// When the operating system refuses, when nobody leads, or with
    /// [`io::ErrorKind::Unsupported`] for a fault that these processes cannot have.
    pub fn inject(&self, fault: &Fault) -> io::Result<Vec<i64>> {
        self.lock().inject(fault)
    }

    fn lock(&self) -> MutexGuard<'_, Shared> {
        self.shared.lock()
    }

    /// The client that injects the faults which a generator asks for.
    #[must_use]
    pub fn nemesis(&self) -> Box<dyn Client> {
        let shared = Arc::clone(&self.shared);
        Box::new(Blocking(move |ask: &Ask| {
            let Some(fault) = Fault::of(ask) else {
                return Response::failed("this is no fault");
            };
            let mut shared = shared.lock();
            match shared.inject(&fault) {
                Ok(_) if matches!(fault, Fault::Partition(..)) => Response::ok(
                    shared
                        .links
                        .as_ref()
                        .map_or_else(String::new, Links::in_words),
                ),
                Ok(nodes) => {
                    let names = nodes.into_iter().map(|number| format!("n{number}").into());
                    Response::ok(Value::list(names))
                }
                Err(error) => Response::failed(error.to_string()),
            }
        }))
    }
}

impl Drop for Processes {
    fn drop(&mut self) {
        // The processes may have ended already.
        let _ = self.inject(&Fault::Kill(Target::All));
    }
}

impl Shared {
    fn inject(&mut self, fault: &Fault) -> io::Result<Vec<i64>> {
        let nodes: Vec<usize> = match fault {
            Fault::Kill(target) | Fault::Pause(target) | Fault::Partition(_, target) => {
                self.chosen(target)?
            }
            Fault::Start | Fault::Resume | Fault::HealNetwork => (0..self.nodes.len()).collect(),
            other => {
                return Err(unsupported(&format!(
                    "no process can have {}",
                    other.name()
                )));
            }
        };
        match (fault, &self.links) {
            (Fault::Partition(..) | Fault::HealNetwork, None) => {
                return Err(unsupported("the processes were started without links"));
            }
            (Fault::Partition(shape, _), Some(links)) => links.cut(*shape, &nodes),
            (Fault::HealNetwork, Some(links)) => links.heal(),
            _ => self.strike(fault, &nodes)?,
        }
        Ok(nodes.into_iter().map(|number| number as i64 + 1).collect())
    }

    /// Kills, pauses, resumes or starts processes.
    fn strike(&mut self, fault: &Fault, nodes: &[usize]) -> io::Result<()> {
        for number in nodes {
            let node = &mut self.nodes[*number];
            match fault {
                Fault::Kill(_) => node.kill()?,
                Fault::Pause(_) => node.signal("STOP")?,
                Fault::Resume => node.signal("CONT")?,
                _ => node.start(*number, self.links.as_ref())?,
            }
        }
        Ok(())
    }

    fn chosen(&mut self, target: &Target) -> io::Result<Vec<usize>> {
        let all = self.nodes.len();
        let count = match target {
            Target::One => 1,
            // Fewer than half, but at least one: otherwise a single node would never fail.
            Target::Minority => all.saturating_sub(1) / 2,
            Target::Majority => all / 2 + 1,
            Target::All => all,
            Target::Nodes(nodes) => {
                let numbers = nodes
                    .iter()
                    .filter_map(|node| usize::try_from(*node - 1).ok());
                return Ok(numbers.filter(|number| *number < all).collect());
            }
            Target::Leader => {
                let find = self.leader.as_mut();
                let find = find.ok_or_else(|| unsupported("nobody tells which process leads"))?;
                let leader = find().and_then(|number| usize::try_from(number - 1).ok());
                let leader = leader.filter(|number| *number < all);
                return match leader {
                    Some(number) => Ok(vec![number]),
                    None => Err(io::Error::other("no process leads now")),
                };
            }
        };
        let mut left: Vec<usize> = (0..all).collect();
        while left.len() > count.max(1) {
            let drawn = self.random.below(left.len() as u64) as usize;
            left.remove(drawn);
        }
        Ok(left)
    }
}

fn unsupported(problem: &str) -> io::Error {
    io::Error::new(io::ErrorKind::Unsupported, problem)
}

impl Node {
    /// Starts the process with this number unless it runs.
    fn start(&mut self, number: usize, links: Option<&Links>) -> io::Result<()> {
        let has_ended = match &mut self.process {
            Some(process) => process.try_wait()?.is_some(),
            None => true,
        };
        if has_ended {
            let mut spawn = || {
                let process = self.command.spawn()?;
                let id = process.id();
                Ok((process, id))
            };
            self.process = Some(match links {
                Some(links) => links.starting(number, spawn)?,
                None => spawn()?.0,
            });
        }
        Ok(())
    }

    /// Kills the process and waits until it has ended.
    fn kill(&mut self) -> io::Result<()> {
        if let Some(mut process) = self.process.take() {
            process.kill()?;
            process.wait()?;
        }
        Ok(())
    }

    /// The standard library sends no other signal than the one that kills. Every shell does.
    fn signal(&self, name: &str) -> io::Result<()> {
        let Some(process) = &self.process else {
            return Ok(());
        };
        let line = format!("kill -{name} {}", process.id());
        let ended = Command::new("sh").args(["-c", &line]).status()?;
        match ended.success() {
            true => Ok(()),
            false => Err(io::Error::other(format!("{line} failed"))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sleeping(count: usize) -> Processes {
        let command = |_| {
            let mut command = Command::new("sleep");
            command.arg("600");
            command
        };
        Processes::start((0..count).map(command)).unwrap()
    }

    /// The letter by which the system tells what a process does: `S` sleeps, `T` is stopped.
    fn state(processes: &Processes, number: usize) -> String {
        let shared = processes.shared.lock();
        let process = shared.nodes[number].process.as_ref().unwrap().id();
        let process = process.to_string();
        let told = Command::new("ps")
            .args(["-o", "stat=", "-p", &process])
            .output();
        String::from_utf8(told.unwrap().stdout).unwrap()
    }

    #[test]
    fn a_paused_process_stalls_until_it_is_resumed() {
        let processes = sleeping(1);
        assert_eq!(processes.inject(&Fault::Pause(Target::One)).unwrap(), [1]);
        assert!(state(&processes, 0).starts_with('T'));
        processes.inject(&Fault::Resume).unwrap();
        assert!(!state(&processes, 0).starts_with('T'));
    }

    #[test]
    fn targets_are_as_many_as_their_name_says() {
        let processes = sleeping(5);
        let table = [
            (Target::Minority, 2),
            (Target::Majority, 3),
            (Target::Nodes(vec![2, 9]), 1),
            (Target::All, 5),
        ];
        for (target, count) in table {
            let killed = processes.inject(&Fault::Kill(target.clone())).unwrap();
            assert_eq!(
                (killed.len(), processes.running()),
                (count, 5 - count),
                "{target:?}"
            );
            processes.inject(&Fault::Start).unwrap();
        }
        for fault in [Fault::Kill(Target::Leader), Fault::HealNetwork] {
            let error = processes.inject(&fault).unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::Unsupported);
        }
    }

    #[test]
    fn the_leader_is_asked_for_at_each_fault() {
        let mut leaders = vec![None, Some(3), Some(2)];
        let processes = sleeping(3).led_by(move || leaders.pop().flatten());
        let kill = Fault::Kill(Target::Leader);
        assert_eq!(processes.inject(&kill).unwrap(), [2]);
        assert_eq!(processes.inject(&kill).unwrap(), [3]);
        let nobody = processes.inject(&kill).unwrap_err();
        assert_eq!(nobody.to_string(), "no process leads now");
        assert_eq!(processes.running(), 1);
    }
}
