//! A whole test of real processes.
//!
//! 1. The run waits until every node serves a read.
//! 2. Clients work without faults, so that the first fault finds data that it can destroy.
//! 3. Clients work while faults strike.
//! 4. All faults end, and the run waits until every node serves again.
//! 5. Clients work once more, and read from every node.
//! 6. The nemesis looks whether all nodes still run.
//!
//! The workload's checker judges the responses, and [`Stats`] judges the run.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use super::client::{Client, Response};
use super::generator::{
    Ask, Context, Generator, Next, any, each, everywhere, limit, phases, stagger, time_limit,
};
use super::interpreter::Settings;
use super::nemesis::{Package, Processes, packages};
use super::threads::{self, Blocking};
use super::workload::Workload;
use crate::check::simple::stats::Stats;
use crate::check::{Report, guarded};
use crate::history::faults::INSPECT;
use crate::history::{History, Operation, PairError, Process};

/// The number of operations in each phase without faults.
const FAULT_FREE: u64 = 60;

/// What a test does.
pub struct Plan {
    /// The operations and their checker.
    pub workload: Workload,
    /// The faults. The verdict is unknown if none takes effect.
    pub faults: Vec<Package>,
    /// How long faults strike.
    pub time: Duration,
    /// The mean time between two operations while faults strike.
    pub pause: Duration,
    /// How long the nodes may take to serve, at their start and after the heal.
    pub timeout: Duration,
    /// The seed for operations, clients and kinds of faults.
    pub seed: u64,
}

impl Plan {
    /// A test with 12 seconds of faults, 25 operations a second, and a timeout of 30 seconds.
    pub fn new(workload: Workload, faults: Vec<Package>) -> Self {
        Self {
            workload,
            faults,
            time: Duration::from_secs(12),
            pause: Duration::from_millis(40),
            timeout: Duration::from_secs(30),
            seed: 1,
        }
    }

    /// Runs the test with three clients for each node, and judges it. `call` sends one request to
    /// the node with this index. It may block, and needs a timeout.
    ///
    /// # Errors
    /// When the workload invokes an operation of a process that has one open.
    pub fn run<F>(self, store: &Processes, call: F) -> Result<(History, Report), PairError>
    where
        F: Fn(usize, &Ask) -> Response + Clone + Send + 'static,
    {
        let Workload {
            name,
            generator,
            read,
            checker,
        } = self.workload;
        let load = Shared(Arc::new(Mutex::new(generator)));
        let serve = || Box::new(time_limit(self.timeout, everywhere(read.clone())));
        let fault_free = || Box::new(time_limit(self.timeout, limit(FAULT_FREE, load.clone())));
        let (faults, heal) = packages(&self.faults);
        let busy = any(vec![faults, Box::new(stagger(self.pause, load.clone()))]);
        let inspect = each([Ask::new(INSPECT)]).by_nemesis();
        let mut phases = phases(vec![
            serve(),
            fault_free(),
            Box::new(time_limit(self.time, busy)),
            heal,
            serve(),
            fault_free(),
            serve(),
            Box::new(inspect),
        ]);
        let nodes = store.nodes();
        let mut clients = move |process| -> Box<dyn Client> {
            let Process::Client(number) = process else {
                return store.nemesis();
            };
            let (node, call) = (number as usize % nodes, call.clone());
            Box::new(Blocking(move |ask: &Ask| {
                call(node, ask).from_node(format!("n{}", node + 1))
            }))
        };
        let settings = Settings {
            seed: self.seed,
            ..Settings::of(3 * nodes as u32)
        };
        let history = threads::run(&settings, &mut clients, &mut phases, &mut |_| ())?;
        let parts = [(name, checker.as_ref()), ("stats", &Stats)];
        let parts = parts.map(|(name, checker)| (name.to_owned(), guarded(checker, &history)));
        Ok((history, Report::over(parts.into())))
    }
}

/// A generator that several phases continue.
#[derive(Clone)]
struct Shared(Arc<Mutex<Box<dyn Generator>>>);

impl Generator for Shared {
    fn next(&mut self, context: &mut Context<'_>) -> Next {
        self.0.lock().next(context)
    }

    fn completed(&mut self, operation: &Operation) {
        self.0.lock().completed(operation);
    }
}
