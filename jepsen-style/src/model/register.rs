//! A register holds one value: `read` (response: the value), `write` (argument: the value), `cas`
//! (argument: `[expected new]`). A `cas` that is answered `false` did not find the expected value.
//! The response `true`, nil or the argument means that it did.
//!
//! If all written values differ, a read tells which write it saw, and sorting decides the history
//! ([`Model::decide`]). The algorithm is that of Gibbons and Korach (*Testing Shared Memories*,
//! 1997, section 4). A write and its reads form a cluster. No operation of another cluster may come
//! between them in the order.
//!
//! If the first return in a cluster comes before its last invocation, the register certainly held
//! the value between the two: a *forward* zone. Otherwise the whole cluster fits into any one
//! moment between the two: a *backward* zone. An order exists exactly if no two forward zones
//! overlap and no backward zone lies within a forward one.

use rustc_hash::FxHashMap;

use super::{Decision, Model, OPEN, Timed};
use crate::history::{Operation, Outcome, Value};

/// A register with `read`, `write` and `cas`.
#[derive(Debug, Clone, Default)]
pub struct CasRegister {
    initial: Value,
}

/// A register with `read` and `write` only.
#[derive(Debug, Clone, Default)]
pub struct Register(CasRegister);

/// A call of a register.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Call {
    /// Reads this value.
    Read(Value),
    /// Writes this value.
    Write(Value),
    /// Writes `new` if the register holds `expected`.
    Cas {
        /// The expected value.
        expected: Value,
        /// The new value.
        new: Value,
        /// Whether the register held the expected value. `None` means that the outcome is unknown.
        held: Option<bool>,
    },
}

impl CasRegister {
    /// A register that holds `initial` at first; the default holds nothing.
    pub fn starting(initial: impl Into<Value>) -> Self {
        Self {
            initial: initial.into(),
        }
    }
}

impl Register {
    /// A register that holds `initial` at first; the default holds nothing.
    pub fn starting(initial: impl Into<Value>) -> Self {
        Self(CasRegister::starting(initial))
    }
}

impl Model for CasRegister {
    type State = Value;
    type Call = Call;

    fn init(&self) -> Value {
        self.initial.clone()
    }

    fn call(&self, operation: &Operation) -> Result<Option<Call>, String> {
        super::check_shapes(operation)?;
        match operation.function.as_str() {
            "read" | "get" => Ok(operation
                .is_ok()
                .then(|| Call::Read(operation.output.clone()))),
            "write" | "put" => Ok(Some(Call::Write(operation.input.clone()))),
            "cas" => match operation.input.as_list() {
                Some([expected, new]) => {
                    let held = (operation.outcome == Outcome::Ok)
                        .then_some(operation.output != Value::Bool(false));
                    Ok(Some(Call::Cas {
                        expected: expected.clone(),
                        new: new.clone(),
                        held,
                    }))
                }
                _ => Err("the argument of cas must be [expected new]".to_owned()),
            },
            other => Err(format!(
                "a register has the functions read, write and cas, not {other}"
            )),
        }
    }

    fn step(&self, state: &Value, call: &Call) -> Option<Value> {
        match call {
            Call::Read(seen) => (seen == state).then(|| state.clone()),
            Call::Write(value) => Some(value.clone()),
            Call::Cas {
                expected,
                new,
                held,
            } => match (expected == state, held) {
                (true, Some(true) | None) => Some(new.clone()),
                (false, Some(false) | None) => Some(state.clone()),
                (true, Some(false)) | (false, Some(true)) => None,
            },
        }
    }

    fn object<'a>(&self, operation: &'a Operation) -> Option<&'a Value> {
        Some(&operation.key)
    }

    fn can_be_wrong(&self, call: &Call) -> bool {
        !matches!(call, Call::Write(_))
    }

    fn is_read_only(&self, call: &Call) -> bool {
        matches!(
            call,
            Call::Read(_)
                | Call::Cas {
                    held: Some(false),
                    ..
                }
        )
    }

    fn decide(&self, calls: &[Timed<Call>]) -> Option<Decision> {
        decide(&self.initial, calls)
    }

    fn describe(&self, state: &Value) -> String {
        state.to_string()
    }
}

impl Model for Register {
    type State = Value;
    type Call = Call;

    fn init(&self) -> Value {
        self.0.init()
    }

    fn call(&self, operation: &Operation) -> Result<Option<Call>, String> {
        match operation.function.as_str() {
            "cas" => Err(
                "a register has the functions read and write; for cas use the model cas-register"
                    .to_owned(),
            ),
            _ => self.0.call(operation),
        }
    }

    fn step(&self, state: &Value, call: &Call) -> Option<Value> {
        self.0.step(state, call)
    }

    fn object<'a>(&self, operation: &'a Operation) -> Option<&'a Value> {
        self.0.object(operation)
    }

    fn can_be_wrong(&self, call: &Call) -> bool {
        !matches!(call, Call::Write(_))
    }

    fn is_read_only(&self, call: &Call) -> bool {
        self.0.is_read_only(call)
    }

    fn decide(&self, calls: &[Timed<Call>]) -> Option<Decision> {
        self.0.decide(calls)
    }

    fn describe(&self, state: &Value) -> String {
        self.0.describe(state)
    }
}

/// A write with its reads. All times are increased by one, so that the initial value can be written
/// at time 0.
struct Cluster {
    written: u32,
    first_return: u32,
    last_invocation: u32,
    /// Whether the write certainly took effect. False if its outcome is unknown and no read
    /// returned it.
    certain: bool,
}

/// Decides a history in which all written values differ and no `cas` occurs. Returns `None` for
/// others.
fn decide(initial: &Value, calls: &[Timed<Call>]) -> Option<Decision> {
    if calls
        .iter()
        .any(|timed| matches!(timed.call, Call::Cas { .. }))
    {
        return None;
    }
    let mut clusters = vec![Cluster {
        written: 0,
        first_return: 0,
        last_invocation: 0,
        certain: true,
    }];
    let mut of_value: FxHashMap<&Value, u32> = FxHashMap::default();
    of_value.insert(initial, 0);
    for timed in calls {
        match &timed.call {
            Call::Write(value) => {
                if of_value.insert(value, clusters.len() as u32).is_some() {
                    return None;
                }
                clusters.push(Cluster {
                    written: timed.invoked + 1,
                    first_return: if timed.is_open() {
                        OPEN
                    } else {
                        timed.returned + 1
                    },
                    last_invocation: timed.invoked + 1,
                    certain: !timed.is_open(),
                });
            }
            Call::Read(_) | Call::Cas { .. } => {}
        }
    }
    for timed in calls {
        let Call::Read(value) = &timed.call else {
            continue;
        };
        let Some(cluster) = of_value.get(value) else {
            return Some(Decision::Illegal(format!(
                "{value} was read but never written"
            )));
        };
        let cluster = &mut clusters[*cluster as usize];
        if timed.returned + 1 < cluster.written {
            return Some(Decision::Illegal(format!(
                "{value} was read before it was written"
            )));
        }
        cluster.first_return = cluster.first_return.min(timed.returned + 1);
        cluster.last_invocation = cluster.last_invocation.max(timed.invoked + 1);
        cluster.certain = true;
    }
    Some(judge_zones(&clusters, |cluster| {
        let value = of_value
            .iter()
            .find(|(_, number)| **number as usize == cluster);
        value.map_or_else(String::new, |(value, _)| value.to_string())
    }))
}

fn judge_zones(clusters: &[Cluster], name: impl Fn(usize) -> String) -> Decision {
    let is_forward = |cluster: &Cluster| cluster.first_return < cluster.last_invocation;
    let certain = || {
        clusters
            .iter()
            .enumerate()
            .filter(|(_, cluster)| cluster.certain)
    };
    let mut forward: Vec<(u32, u32, usize)> = certain()
        .filter(|(_, cluster)| is_forward(cluster))
        .map(|(number, cluster)| (cluster.first_return, cluster.last_invocation, number))
        .collect();
    forward.sort_unstable();
    for pair in forward.windows(2) {
        if pair[1].0 < pair[0].1 {
            let (one, other) = (name(pair[0].2), name(pair[1].2));
            return Decision::Illegal(format!(
                "the register must have held {one} and {other} at the same time"
            ));
        }
    }
    for (number, cluster) in certain().filter(|(_, cluster)| !is_forward(cluster)) {
        let before = forward.partition_point(|zone| zone.0 < cluster.last_invocation);
        let Some(zone) = before.checked_sub(1).map(|zone| forward[zone]) else {
            continue;
        };
        if cluster.first_return < zone.1 {
            let (inner, outer) = (name(number), name(zone.2));
            return Decision::Illegal(format!(
                "{inner} can only have been there while the register must have held {outer}"
            ));
        }
    }
    Decision::Linearizable
}
