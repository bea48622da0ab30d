//! Runs a generator against clients and records the history.
//!
//! This is the only file of the crate that waits. It needs three functions of a [`Runtime`]: the
//! time, a sleep and a task. So the same run works in a simulator and against real processes. Each
//! operation is a task that owns its client until it completes. Completions return through one
//! queue, in the order in which they happened.
//!
//! Each event goes to the recorder at once, before the history is judged. So a recording survives a
//! crash of the test and can be judged again.

use std::collections::{BTreeMap, VecDeque};
use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Poll, Waker};
use std::time::Duration;

use parking_lot::Mutex;

use crate::history::{
    Details, Event, EventKind, History, Moment, Operation, Outcome, PairError, Pairing, Process,
    Value,
};
use crate::random::Random;
use crate::run::client::{Client, Clients, Pending, Response};
use crate::run::generator::{Ask, Context, Generator, Next};

/// The environment of a run.
pub trait Runtime: Send + Sync {
    /// The time since a fixed moment. It never goes back.
    fn now(&self) -> Duration;
    /// A future that completes after `time`.
    fn sleep(&self, time: Duration) -> Pending<'static, ()>;
    /// Runs a task concurrently.
    fn spawn(&self, task: Pending<'static, ()>);
}

/// The settings of a run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settings {
    /// Number of client processes at a time.
    pub clients: u32,
    /// Seed for the choices of generators.
    pub seed: u64,
    /// How long to wait for open operations after the generator is done. Operations that are open
    /// after that have an unknown outcome.
    pub timeout: Duration,
}

impl Settings {
    /// A run of `clients` processes with the seed 1 and a timeout of ten seconds.
    #[must_use]
    pub const fn of(clients: u32) -> Self {
        Self {
            clients,
            seed: 1,
            timeout: Duration::from_secs(10),
        }
    }
}

/// A completed operation.
struct Completion {
    thread: usize,
    client: Box<dyn Client>,
    ask: Ask,
    response: Response,
}

/// The queue of completions, in the order in which they happened.
#[derive(Default)]
struct Queue {
    completions: VecDeque<Completion>,
    waiting: Option<Waker>,
}

impl Queue {
    fn push(&mut self, completion: Completion) {
        self.completions.push_back(completion);
        if let Some(waker) = self.waiting.take() {
            waker.wake();
        }
    }

    fn poll(&mut self, waker: &Waker) -> Poll<Completion> {
        match self.completions.pop_front() {
            Some(completion) => Poll::Ready(completion),
            None => {
                self.waiting = Some(waker.clone());
                Poll::Pending
            }
        }
    }
}

/// A thread of the run. It acts as one process after another and has one open operation at a time.
struct Thread {
    process: Process,
    /// `None` while an operation is open.
    client: Option<Box<dyn Client>>,
}

/// A run.
struct Run<'a, R> {
    runtime: &'a R,
    clients: &'a mut dyn Clients,
    recorder: &'a mut (dyn FnMut(&Event) + Send),
    settings: &'a Settings,
    started: Duration,
    threads: Vec<Thread>,
    completions: Arc<Mutex<Queue>>,
    pairing: Pairing,
    /// The open operations. The generator receives each as a whole when it completes.
    open: BTreeMap<Process, Operation>,
}

/// Runs `generator` against the clients of `clients`, and passes every event to `recorder` at once.
/// The run ends when the generator is done and all operations have completed, or when
/// [`Settings::timeout`] is over.
pub async fn run<R: Runtime>(
    runtime: &R,
    settings: &Settings,
    clients: &mut dyn Clients,
    generator: &mut dyn Generator,
    recorder: &mut (dyn FnMut(&Event) + Send),
) -> Result<History, PairError> {
    let processes = (0..settings.clients)
        .map(Process::Client)
        .chain([Process::Nemesis]);
    let threads = processes
        .map(|process| Thread {
            process,
            client: Some(clients.open(process)),
        })
        .collect();
    let mut run = Run {
        runtime,
        clients,
        recorder,
        settings,
        started: runtime.now(),
        threads,
        completions: Arc::default(),
        pairing: Pairing::default(),
        open: BTreeMap::new(),
    };
    run.drive(generator).await?;
    run.wait_for_open(generator).await?;
    Ok(run.pairing.finish())
}

impl<R: Runtime> Run<'_, R> {
    /// Follows the generator until it is done.
    async fn drive(&mut self, generator: &mut dyn Generator) -> Result<(), PairError> {
        let mut random = Random::new(self.settings.seed);
        loop {
            let mut free: Vec<Process> = self
                .threads
                .iter()
                .filter(|thread| thread.client.is_some())
                .map(|thread| thread.process)
                .collect();
            // The order must not depend on threads: a process that replaces another has a larger
            // number.
            free.sort_unstable();
            let mut context = Context {
                now: self.now(),
                free: &free,
                open: self.open.len(),
                clients: self.settings.clients,
                random: &mut random,
            };
            let until = match generator.next(&mut context) {
                Next::Ask(process, ask) => {
                    self.begin(process, ask)?;
                    continue;
                }
                Next::Wait(until) => Some(until),
                Next::Blocked if self.open.is_empty() => return Ok(()),
                Next::Blocked => None,
                Next::Done => return Ok(()),
            };
            if let Some(completion) = self.completion(until).await {
                self.end(completion, generator)?;
            }
        }
    }

    /// Waits for open operations.
    async fn wait_for_open(&mut self, generator: &mut dyn Generator) -> Result<(), PairError> {
        let until = self.now() + self.settings.timeout;
        while !self.open.is_empty() {
            match self.completion(Some(until)).await {
                Some(completion) => self.end(completion, generator)?,
                None if self.now() >= until => break,
                None => {}
            }
        }
        Ok(())
    }

    fn now(&self) -> Duration {
        self.runtime.now().saturating_sub(self.started)
    }

    fn begin(&mut self, process: Process, ask: Ask) -> Result<(), PairError> {
        let found = self
            .threads
            .iter_mut()
            .enumerate()
            .find(|(_, thread)| thread.process == process);
        let Some((number, client)) =
            found.and_then(|(number, thread)| Some((number, thread.client.take()?)))
        else {
            return Err(PairError::TwoOpen {
                process,
                function: ask.function.to_string(),
                open: "another operation".to_owned(),
            });
        };
        let event = self.event(process, EventKind::Invoke, &ask, ask.input.clone(), None);
        let invoked = Moment {
            order: 0,
            nanoseconds: event.nanoseconds,
        };
        self.open
            .insert(process, Operation::open(event.clone(), invoked));
        self.record(event)?;
        let completions = Arc::clone(&self.completions);
        self.runtime.spawn(Box::pin(async move {
            let mut client = client;
            let response = client.invoke(&ask).await;
            completions.lock().push(Completion {
                thread: number,
                client,
                ask,
                response,
            });
        }));
        Ok(())
    }

    fn end(
        &mut self,
        completion: Completion,
        generator: &mut dyn Generator,
    ) -> Result<(), PairError> {
        let Completion {
            thread,
            client,
            ask,
            response,
        } = completion;
        let process = self.threads[thread].process;
        let Response {
            outcome,
            output,
            error,
            node,
        } = response;
        let kind = match outcome {
            Outcome::Ok => EventKind::Ok,
            Outcome::Failed => EventKind::Fail,
            Outcome::Unknown => EventKind::Info,
        };
        let details = (!error.is_nil() || !node.is_nil()).then(|| {
            Box::new(Details {
                error,
                node,
                others: Vec::new(),
            })
        });
        let event = self.event(process, kind, &ask, output, details);
        if let Some(mut operation) = self.open.remove(&process) {
            operation.outcome = outcome;
            operation.output = event.value.clone();
            operation.details.clone_from(&event.details);
            generator.completed(&operation);
        }
        self.record(event)?;
        self.threads[thread].client = Some(client);
        if let (Outcome::Unknown, Process::Client(number)) = (outcome, process) {
            // The operation may still take effect, so this process can never invoke another one.
            let next = Process::Client(number + self.settings.clients);
            self.threads[thread] = Thread {
                process: next,
                client: Some(self.clients.open(next)),
            };
        }
        Ok(())
    }

    fn event(
        &self,
        process: Process,
        kind: EventKind,
        ask: &Ask,
        value: Value,
        details: Option<Box<Details>>,
    ) -> Event {
        let nanoseconds = u64::try_from(self.now().as_nanos()).unwrap_or(u64::MAX);
        Event {
            process,
            kind,
            function: ask.function.clone(),
            key: ask.key.clone(),
            value,
            nanoseconds,
            details,
        }
    }

    fn record(&mut self, event: Event) -> Result<(), PairError> {
        (self.recorder)(&event);
        self.pairing.push(event)
    }

    /// Returns the next completion, or `None` if there is none before `until`. It takes `&mut
    /// self`, because a shared borrow across an await would require `Sync` of every client.
    async fn completion(&mut self, until: Option<Duration>) -> Option<Completion> {
        let mut timer: Option<Pending<'static, ()>> =
            until.map(|until| self.runtime.sleep(until.saturating_sub(self.now())));
        poll_fn(|context| {
            if let Poll::Ready(completion) = self.completions.lock().poll(context.waker()) {
                return Poll::Ready(Some(completion));
            }
            match timer.as_mut().map(|timer| Pin::new(timer).poll(context)) {
                Some(Poll::Ready(())) => Poll::Ready(None),
                _ => Poll::Pending,
            }
        })
        .await
    }
}
