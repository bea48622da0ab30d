//! The operations of clients as columns.
//!
//! The values of a column are similar, so that they compress to a few bytes an operation.

use std::collections::BTreeMap;

use quorate_jepsen_style::check::linear::Linearization;
use quorate_jepsen_style::history::{History, Moment, Outcome, Process};
use serde::{Deserialize, Serialize};

use super::deltas;
use super::words::{self, plain};

/// The most operations that a document holds. A longer history is cut to the operations around the
/// failure.
pub const MOST: usize = 200_000;

/// The longest text of an operation, in characters.
const LONGEST: usize = 240;

/// The length of an event in units of time, if the recording has no clock.
const EVENT: u64 = 1000;

/// The operations of a history that a document holds.
#[derive(Debug, Clone)]
pub struct Window {
    /// Their indexes in the history, in order.
    kept: Vec<usize>,
    /// The number of other operations.
    left_out: u64,
    /// Whether the recording has a clock.
    has_clock: bool,
}

impl Window {
    /// All operations of clients, or as many as a document holds around the one at `middle`.
    #[must_use]
    pub fn around(history: &History, middle: Option<usize>) -> Self {
        let operations = history.operations().iter().enumerate();
        let clients = operations.filter(|(_, operation)| operation.process != Process::Nemesis);
        let mut kept: Vec<usize> = clients.map(|(place, _)| place).collect();
        let all = kept.len();
        if all > MOST {
            let middle = middle.map_or(all, |place| kept.partition_point(|kept| *kept < place));
            let first = middle.saturating_sub(MOST / 2).min(all - MOST);
            kept = kept[first..first + MOST].to_vec();
        }
        let mut invoked = history.operations().iter().map(|one| one.invoked);
        Self {
            left_out: (all - kept.len()) as u64,
            kept,
            has_clock: invoked.any(|moment| moment.nanoseconds > 0),
        }
    }

    /// Whether the recording has a clock. Without one the n-th event has the time n × 1000.
    pub(super) const fn has_clock(&self) -> bool {
        self.has_clock
    }

    /// The time of a moment in a document.
    pub(super) fn time(&self, moment: Moment) -> u64 {
        match self.has_clock {
            true => moment.nanoseconds / 1000,
            false => u64::from(moment.order) * EVENT,
        }
    }

    /// The number in the columns of the operation that has this place in the history.
    #[must_use]
    pub fn number(&self, place: usize) -> Option<u32> {
        let number = self.kept.binary_search(&place).ok()?;
        u32::try_from(number).ok()
    }
}

/// The requests of clients and their responses, by the time of the call.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Operations {
    /// The number of operations that are not in the document because there were too many.
    pub left_out: u64,
    /// The processes of each row of the timeline. A process that never learned an outcome is
    /// followed by another one in the same row.
    pub rows: Vec<Vec<u32>>,
    /// Names of the nodes that were asked.
    pub nodes: Vec<String>,
    /// Names of the functions.
    pub functions: Vec<String>,
    /// The process that called.
    pub process: Vec<u32>,
    /// The node that was asked, as an index into `nodes`. An index behind the last node means that
    /// the node is unknown.
    pub node: Vec<u32>,
    /// The function, as an index into `functions`.
    pub function: Vec<u32>,
    /// The time of the call. JSON holds the difference to the call before.
    #[serde(with = "deltas")]
    pub called: Vec<u64>,
    /// How long the client waited. `null` means that the client still waited at the end.
    pub took: Vec<Option<u64>>,
    /// The outcome: 0 took effect, 1 did not take effect, 2 is unknown.
    pub outcome: Vec<u8>,
    /// The arguments in words.
    pub asked: Vec<String>,
    /// The response in words, or the reason why there is none.
    pub answered: Vec<String>,
}

impl Operations {
    /// The operations of `history` that `window` keeps.
    #[must_use]
    pub fn of(history: &History, window: &Window) -> Self {
        let all = history.operations();
        let kept = || window.kept.iter().map(|place| &all[*place]);
        let time = |moment: Moment| window.time(moment);
        let mut columns = Self {
            left_out: window.left_out,
            ..Self::default()
        };
        let (mut nodes, mut functions) = (Names::default(), Names::default());
        let mut rows = Rows::default();
        let mut last = 0;
        for operation in kept() {
            let Process::Client(process) = operation.process else {
                continue;
            };
            // A real clock may go back; the order of events does not.
            last = last.max(time(operation.invoked));
            let took = operation
                .ended
                .map(|ended| time(ended).saturating_sub(last));
            rows.put(
                process,
                last,
                took.map(|took| last + took),
                operation.outcome,
            );
            let node = operation
                .details
                .as_ref()
                .map(|details| plain(&details.node));
            columns.process.push(process);
            columns
                .node
                .push(match node.filter(|node| !node.is_empty()) {
                    Some(node) => nodes.number(&node),
                    None => u32::MAX,
                });
            let function = functions.number(operation.function.as_str());
            columns.function.push(function);
            columns.called.push(last);
            columns.took.push(took);
            columns.outcome.push(match operation.outcome {
                Outcome::Ok => 0,
                Outcome::Failed => 1,
                Outcome::Unknown => 2,
            });
            columns.asked.push(clip(words::asked(operation)));
            columns.answered.push(clip(words::answered(operation)));
        }
        columns.rows = rows.processes;
        columns.nodes = nodes.names;
        columns.functions = functions.names;
        let unnamed = columns.nodes.len() as u32;
        for node in &mut columns.node {
            *node = unnamed.min(*node);
        }
        columns
    }

    /// The number of operations.
    #[must_use]
    pub fn len(&self) -> usize {
        self.called.len()
    }

    /// Whether there is no operation.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.called.is_empty()
    }

    /// When an operation was answered. An operation without a response has the time of its call.
    #[must_use]
    pub fn returned(&self, number: usize) -> u64 {
        self.called[number].saturating_add(self.took[number].unwrap_or(0))
    }

    /// When the last client stopped waiting.
    #[must_use]
    pub fn end(&self) -> u64 {
        let ends = (0..self.len()).map(|number| self.returned(number));
        ends.max().unwrap_or(0)
    }

    /// The node that an operation has asked, if it is known.
    #[must_use]
    pub fn node_of(&self, number: usize) -> Option<&str> {
        self.nodes
            .get(self.node[number] as usize)
            .map(String::as_str)
    }

    /// The client of an operation, with its node.
    #[must_use]
    pub fn who(&self, number: usize) -> String {
        let node = self.node_of(number).map(|node| format!(" on {node}"));
        format!(
            "client {}{}",
            self.process[number],
            node.unwrap_or_default()
        )
    }

    /// The operation in one line.
    #[must_use]
    pub fn say(&self, number: usize) -> String {
        let function = &self.functions[self.function[number] as usize];
        let (asked, answered) = (&self.asked[number], &self.answered[number]);
        let answered = match (self.outcome[number], answered.as_str()) {
            (0, "") => String::new(),
            (0, answered) => format!(" → {answered}"),
            (1, "") => " → failed".to_owned(),
            (1, error) => format!(" → failed: {error}"),
            _ => " → unknown".to_owned(),
        };
        match asked.is_empty() {
            true => format!("{function}{answered}"),
            false => format!("{function} {asked}{answered}"),
        }
    }

    /// Whether all columns are equally long and name what is there.
    pub(super) fn check(&self) -> Result<(), String> {
        let count = self.len();
        let lengths = [
            self.process.len(),
            self.node.len(),
            self.function.len(),
            self.took.len(),
            self.outcome.len(),
            self.asked.len(),
            self.answered.len(),
        ];
        if lengths.iter().any(|length| *length != count) {
            return Err(format!(
                "columns of operations differ in length: {count} and {lengths:?}"
            ));
        }
        let too_large = |column: &[u32], most: usize| column.iter().any(|n| *n as usize >= most);
        if too_large(&self.function, self.functions.len())
            || too_large(&self.node, self.nodes.len() + 1)
            || self.outcome.iter().any(|outcome| *outcome > 2)
        {
            return Err("a column of operations names what is not there".to_owned());
        }
        let known: std::collections::BTreeSet<&u32> = self.rows.iter().flatten().collect();
        match self.process.iter().find(|process| !known.contains(process)) {
            Some(process) => Err(format!("process {process} has no row")),
            None => Ok(()),
        }
    }
}

/// Cuts a text to [`LONGEST`] characters.
pub(super) fn clip(mut text: String) -> String {
    if let Some((end, _)) = text.char_indices().nth(LONGEST) {
        text.truncate(end);
        text.push('…');
    }
    text
}

/// Names, each once.
#[derive(Default)]
struct Names {
    names: Vec<String>,
    numbers: BTreeMap<String, u32>,
}

impl Names {
    fn number(&mut self, name: &str) -> u32 {
        if let Some(number) = self.numbers.get(name) {
            return *number;
        }
        let number = self.names.len() as u32;
        self.names.push(words::clean(name));
        self.numbers.insert(name.to_owned(), number);
        number
    }
}

/// The rows of the picture.
#[derive(Default)]
struct Rows {
    processes: Vec<Vec<u32>>,
    row_of: BTreeMap<u32, usize>,
    /// For each row the end of its last operation, and whether the process of that operation is
    /// gone.
    ends: Vec<(u64, bool)>,
}

impl Rows {
    /// Puts an operation into a row. A new process takes the row of a process that never learned an
    /// outcome. Usually its number is that of the old process plus the number of clients.
    fn put(&mut self, process: u32, called: u64, ended: Option<u64>, outcome: Outcome) {
        let row = self.row_of.get(&process).copied().unwrap_or_else(|| {
            let free = |row: &usize| self.ends[*row].1 && self.ends[*row].0 <= called;
            let count = self.processes.len();
            let habit = Some(process as usize % count.max(1)).filter(|row| *row < count);
            let row = habit.filter(free).or_else(|| (0..count).find(free));
            let row = row.unwrap_or_else(|| {
                self.processes.push(Vec::new());
                self.ends.push((0, false));
                count
            });
            self.processes[row].push(process);
            self.row_of.insert(process, row);
            row
        });
        let is_gone = outcome == Outcome::Unknown && ended.is_some();
        self.ends[row] = (ended.unwrap_or(u64::MAX), is_gone);
    }
}

/// Orders of operations that explain their responses, one for each object.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Order {
    /// Numbers of operations, first to last, object after object. Operations that need not have
    /// happened are not in it.
    pub sequence: Vec<u32>,
    /// The places in `sequence` where the order of the next object begins.
    pub starts: Vec<u32>,
    /// The state of the model before each operation, by its place in `states`; empty if that is the
    /// state after the operation before it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub before: Vec<u32>,
    /// The state of the model after each operation, by its place in `states`; empty where it was
    /// not recorded.
    pub state: Vec<u32>,
    /// States in words, each once.
    pub states: Vec<String>,
}

impl Order {
    /// The orders that a checker found, without the operations that `window` leaves out.
    #[must_use]
    pub fn of(found: &Linearization, window: &Window) -> Self {
        let mut order = Self::default();
        let mut numbers: BTreeMap<usize, u32> = BTreeMap::new();
        let mut state = |place: usize| {
            *numbers.entry(place).or_insert_with(|| {
                order.states.push(words::clean(&found.states[place]));
                order.states.len() as u32 - 1
            })
        };
        // A model that describes only a part of its state tells another part each time.
        let mut is_told_after = true;
        for object in &found.objects {
            order.starts.push(order.sequence.len() as u32);
            let mut last = None;
            for placed in &object.order {
                let Some(number) = window.number(placed.operation) else {
                    continue;
                };
                is_told_after &= last.is_none_or(|last| last == placed.before);
                last = Some(placed.state);
                order.sequence.push(number);
                order.before.push(state(placed.before));
                order.state.push(state(placed.state));
            }
        }
        if is_told_after {
            order.before.clear();
        }
        order
    }

    pub(super) fn check(&self) -> Result<(), String> {
        let count = self.sequence.len();
        let lengths = [self.before.len(), self.state.len()];
        if let Some(states) = lengths.iter().find(|length| ![0, count].contains(length)) {
            return Err(format!("{states} states for an order of {count}"));
        }
        let known = self.states.len();
        let mut named = self.before.iter().chain(&self.state);
        match named.find(|state| **state as usize >= known) {
            Some(state) => Err(format!("there is no state {state}, only {known}")),
            None => Ok(()),
        }
    }
}
