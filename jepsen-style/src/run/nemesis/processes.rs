//! A nemesis for real processes on this machine. It kills, pauses and starts them, and cuts the
//! links between them.

use std::fmt;
use std::io;
use std::process::{Command, ExitStatus};
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};

use super::group::Group;
use super::{Fault, Links, Target};
use crate::history::Value;
use crate::history::faults::{ENDED_BY_ITSELF, INSPECT};
use crate::random::Random;
use crate::run::client::{Client, Response};
use crate::run::generator::Ask;
use crate::run::threads::Blocking;

/// Processes that run until this is dropped. A node is a process group, so a fault strikes all that
/// its command has started. The command has to stay in the foreground: the nemesis reports its end.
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
    /// The first node that has ended by itself since the last response of the nemesis.
    ended: Option<(usize, ExitStatus)>,
}

impl fmt::Debug for Shared {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_list().entries(&self.nodes).finish()
    }
}

#[derive(Debug)]
struct Node {
    command: Command,
    process: Option<Group>,
}

impl Processes {
    /// Starts a process for each command. The same command starts it again after a kill.
    ///
    /// # Errors
    /// When a program cannot be started. Those before it are killed.
    pub fn start(commands: impl IntoIterator<Item = Command>) -> io::Result<Self> {
        Self::starting(commands, None)
    }

    /// Starts a process for each command, whose links can be cut.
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
                ended: None,
                random: Random::new(1),
            })),
        };
        processes.inject(&Fault::Start)?;
        Ok(processes)
    }

    /// The number of nodes.
    #[must_use]
    pub fn nodes(&self) -> usize {
        self.lock().nodes.len()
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
        let mut shared = self.lock();
        shared.reap();
        shared.inject(fault)
    }

    fn lock(&self) -> MutexGuard<'_, Shared> {
        self.shared.lock()
    }

    /// The client that injects the faults which a generator asks for.
    #[must_use]
    pub fn nemesis(&self) -> Box<dyn Client> {
        let shared = Arc::clone(&self.shared);
        Box::new(Blocking(move |ask: &Ask| {
            let mut shared = shared.lock();
            shared.reap();
            let mut response = shared.respond(ask);
            if let Some((number, status)) = shared.ended.take() {
                response.error = format!("{ENDED_BY_ITSELF} with {status}").into();
                response.node = format!("n{number}").into();
            }
            response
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
    /// Notes the nodes that have ended by themselves.
    fn reap(&mut self) {
        for (number, node) in (1..).zip(&mut self.nodes) {
            if let Some(status) = node.process.as_mut().and_then(Group::ended) {
                self.ended.get_or_insert((number, status));
                node.process = None;
            }
        }
    }

    fn respond(&mut self, ask: &Ask) -> Response {
        let fault = match Fault::of(ask) {
            Some(fault) => fault,
            None if ask.function == INSPECT => return Response::ok(Value::Nil),
            None => return Response::failed("this is no fault"),
        };
        match (self.inject(&fault), &self.links) {
            (Ok(_), Some(links)) if matches!(fault, Fault::Partition(..)) => {
                Response::ok(links.in_words())
            }
            (Ok(nodes), _) => Response::ok(Value::list(
                nodes.iter().map(|number| format!("n{number}").into()),
            )),
            (Err(error), _) => Response::failed(error.to_string()),
        }
    }

    fn inject(&mut self, fault: &Fault) -> io::Result<Vec<i64>> {
        let nodes: Vec<usize> = match fault {
            Fault::Partition(_, target) => self.chosen(target)?,
            Fault::Kill(target) | Fault::Pause(target) => {
                let chosen = self.chosen(target)?.into_iter();
                chosen
                    .filter(|number| self.nodes[*number].process.is_some())
                    .collect()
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
            match (fault, &node.process) {
                (Fault::Kill(_), _) => node.process = None,
                (Fault::Pause(_), Some(group)) => group.signal("STOP")?,
                (Fault::Resume, Some(group)) => group.signal("CONT")?,
                (Fault::Start, _) => node.start(*number, self.links.as_ref())?,
                _ => {}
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
        if self.process.is_none() {
            let mut spawn = || {
                let process = Group::start(&mut self.command)?;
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
