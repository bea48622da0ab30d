//! Compares the search and the special algorithms with a slow reference that tries every order.

#![allow(
    clippy::unwrap_used,
    reason = "a test may panic on an impossible state"
)]
#![allow(
    clippy::needless_pass_by_value,
    reason = "tables read better without references"
)]

use std::collections::BTreeMap;

use proptest::prelude::*;
use proptest::test_runner::{Config, RngSeed};
use quorate_jepsen_style::check::linear::explain::{Explanation, Span};
use quorate_jepsen_style::check::linear::{Judgement, Linearizability, Partition};
use quorate_jepsen_style::history::{
    History, Moment, Name, Operation, Outcome, Process, Value, read,
};
use quorate_jepsen_style::model::lock::{Ends, Lock};
use quorate_jepsen_style::model::{Model, kv, map, register};

/// A function that a test calls, with the responses that it may get, in EDN.
struct Question {
    function: &'static str,
    key: &'static str,
    input: &'static str,
    outputs: &'static [&'static str],
}

const fn ask(
    function: &'static str,
    input: &'static str,
    outputs: &'static [&'static str],
) -> Question {
    Question {
        function,
        key: "nil",
        input,
        outputs,
    }
}

const fn of(key: &'static str, question: Question) -> Question {
    Question { key, ..question }
}

fn edn(text: &str) -> Value {
    read::edn_value(text).unwrap()
}

/// One random draw: the process that acts next, and for an invocation its question and outcome.
type Draw = (u8, u8, u8, u8);

fn draws(length: impl Into<proptest::collection::SizeRange>) -> impl Strategy<Value = Vec<Draw>> {
    proptest::collection::vec(any::<Draw>(), length)
}

/// Builds a history from draws.
struct Maker<'a> {
    questions: &'a [Question],
    processes: u8,
    operations: Vec<Operation>,
    open: BTreeMap<u8, (usize, u8)>,
    order: u32,
}

impl<'a> Maker<'a> {
    fn new(questions: &'a [Question], processes: u8) -> Self {
        Self {
            questions,
            processes,
            operations: Vec::new(),
            open: BTreeMap::new(),
            order: 0,
        }
    }

    fn tick(&mut self) -> Moment {
        self.order += 1;
        Moment::at(self.order)
    }

    fn invoke(&mut self, process: u8, question: u8, outcome: u8) -> usize {
        let question = question as usize % self.questions.len();
        let invoked = self.tick();
        let Question {
            function,
            key,
            input,
            ..
        } = &self.questions[question];
        self.operations.push(Operation {
            process: Process::Client(u32::from(process)),
            function: Name::from(*function),
            key: edn(key),
            input: edn(input),
            output: Value::Nil,
            outcome: match outcome {
                0..=20 => Outcome::Failed,
                21..=40 => Outcome::Unknown,
                _ => Outcome::Ok,
            },
            invoked,
            ended: None,
            details: None,
        });
        self.open
            .insert(process, (self.operations.len() - 1, question as u8));
        self.operations.len() - 1
    }

    fn complete(&mut self, process: u8, output: Value) {
        let ended = self.tick();
        let (number, _) = self.open.remove(&process).unwrap();
        let operation = &mut self.operations[number];
        operation.ended = Some(ended);
        if operation.outcome == Outcome::Ok {
            operation.output = output;
        }
    }

    fn finish(mut self) -> History {
        for (number, _) in std::mem::take(&mut self.open).into_values() {
            self.operations[number].outcome = Outcome::Unknown;
        }
        History::new(self.operations)
    }
}

/// A history with random responses.
fn any_history(questions: &[Question], draws: &[Draw]) -> History {
    let mut maker = Maker::new(questions, 3);
    for &(process, question, output, outcome) in draws {
        let process = process % maker.processes;
        match maker.open.get(&process) {
            Some(&(_, question)) => {
                let outputs = questions[question as usize].outputs;
                maker.complete(process, edn(outputs[output as usize % outputs.len()]));
            }
            None => {
                maker.invoke(process, question, outcome);
            }
        }
    }
    maker.finish()
}

/// A history with the responses of the model. Each operation takes effect between its invocation
/// and its return.
fn true_history<M: Model>(model: &M, questions: &[Question], draws: &[Draw]) -> History {
    let mut maker = Maker::new(questions, 5);
    let mut states: BTreeMap<Value, M::State> = BTreeMap::new();
    let mut effect: BTreeMap<u8, Option<Value>> = BTreeMap::new();
    for &(process, question, choice, outcome) in draws {
        let process = process % maker.processes;
        match (
            maker.open.get(&process).copied(),
            effect.get(&process).cloned(),
        ) {
            (None, _) => {
                maker.invoke(process, question, outcome);
            }
            // The operation takes effect now and is answered later.
            (Some((number, question)), None) => {
                let outputs = questions[question as usize].outputs;
                let mut operation = maker.operations[number].clone();
                let skipped = operation.outcome == Outcome::Failed
                    || operation.outcome == Outcome::Unknown && choice % 2 == 0;
                let object = model.object(&operation).cloned().unwrap_or_default();
                let state = states.entry(object).or_insert_with(|| model.init());
                let mut response = None;
                for shift in 0..outputs.len() {
                    let output = edn(outputs[(choice as usize + shift) % outputs.len()]);
                    operation.output.clone_from(&output);
                    operation.outcome = Outcome::Ok;
                    let after = model
                        .call(&operation)
                        .unwrap()
                        .map(|call| model.step(state, &call));
                    match after {
                        _ if skipped => {}
                        Some(Some(after)) => *state = after,
                        Some(None) => continue,
                        None => {}
                    }
                    response = Some(output);
                    break;
                }
                if response.is_none() {
                    maker.operations[number].outcome = Outcome::Failed;
                }
                effect.insert(process, response);
            }
            (Some(_), Some(response)) => {
                maker.complete(process, response.unwrap_or_default());
                effect.remove(&process);
            }
        }
    }
    // An operation that took effect without a response stays open, like one whose response was
    // lost.
    maker.finish()
}

/// Tries every order of all operations, with and without those of unknown outcome.
fn any_order_explains<M: Model>(model: &M, history: &History) -> bool {
    let calls: Vec<(&Operation, M::Call)> = history
        .operations()
        .iter()
        .filter(|operation| operation.outcome != Outcome::Failed)
        .filter_map(|operation| Some((operation, model.call(operation).unwrap()?)))
        .collect();
    let mut states = BTreeMap::new();
    try_all(model, &calls, &mut vec![false; calls.len()], &mut states)
}

fn try_all<M: Model>(
    model: &M,
    calls: &[(&Operation, M::Call)],
    placed: &mut [bool],
    states: &mut BTreeMap<Value, M::State>,
) -> bool {
    if (0..calls.len()).all(|number| placed[number] || calls[number].0.outcome == Outcome::Unknown)
    {
        return true;
    }
    for number in 0..calls.len() {
        let may_be_next = !placed[number]
            && (0..calls.len())
                .all(|other| placed[other] || !calls[other].0.precedes(calls[number].0));
        if !may_be_next {
            continue;
        }
        let object = model.object(calls[number].0).cloned().unwrap_or_default();
        let before = states.get(&object).cloned();
        let Some(after) = model.step(
            &before.clone().unwrap_or_else(|| model.init()),
            &calls[number].1,
        ) else {
            continue;
        };
        states.insert(object.clone(), after);
        placed[number] = true;
        if try_all(model, calls, placed, states) {
            return true;
        }
        placed[number] = false;
        match before {
            Some(before) => states.insert(object, before),
            None => states.remove(&object),
        };
    }
    false
}

/// Whether `order` respects real time, is complete and explains every response.
fn is_order<M: Model>(model: &M, history: &History, order: &[usize]) -> bool {
    let operations = history.operations();
    let mut states: BTreeMap<Value, M::State> = BTreeMap::new();
    for (place, &number) in order.iter().enumerate() {
        let operation = &operations[number];
        if order[place..]
            .iter()
            .any(|later| operations[*later].precedes(operation))
        {
            return false;
        }
        let Some(call) = model.call(operation).unwrap() else {
            return false;
        };
        let state = states
            .entry(model.object(operation).cloned().unwrap_or_default())
            .or_insert_with(|| model.init());
        match model.step(state, &call) {
            Some(after) => *state = after,
            None => return false,
        }
    }
    (0..operations.len()).all(|number| !operations[number].is_ok() || order.contains(&number))
}

/// The history of `object`, or of all objects if it is nil, up to and including the return at
/// `end`.
fn prefix<M: Model>(model: &M, history: &History, object: &Value, end: u32) -> History {
    let is_in = |operation: &&Operation| {
        operation.invoked.order < end
            && (object.is_nil() || model.object(operation).unwrap_or(&Value::Nil) == object)
    };
    let cut = |operation: &Operation| {
        let mut operation = operation.clone();
        // A failed operation stays failed, because it never happened.
        if operation.is_ok() && operation.ended.is_some_and(|ended| ended.order > end) {
            operation.outcome = Outcome::Unknown;
            operation.output = Value::Nil;
        }
        operation
    };
    history.operations().iter().filter(is_in).map(cut).collect()
}

/// Checks that the prefix of an explanation is the shortest that fails, and that everything in the
/// explanation happened before its end.
fn is_right<M: Model>(
    model: &M,
    history: &History,
    object: &Value,
    explanation: &Explanation,
) -> Result<(), String> {
    let Some(culprit) = &explanation.culprit else {
        return Err("no culprit".to_owned());
    };
    let end = culprit.returned.ok_or("the culprit did not return")?;
    if any_order_explains(model, &prefix(model, history, object, end)) {
        return Err("the prefix does not fail".into());
    }
    let returns = history.operations().iter().filter_map(Operation::returned);
    if let Some(before) = returns
        .map(|moment| moment.order)
        .filter(|order| *order < end)
        .max()
        && !any_order_explains(model, &prefix(model, history, object, before))
    {
        return Err("there is a shorter prefix that fails".into());
    }
    let shown = || explanation.order.iter().chain(&explanation.open);
    if shown().any(|span| span.invoked > end) {
        return Err("an operation that is shown began after the end".into());
    }
    let is_placed = |span: &Span| explanation.order.contains(span);
    if explanation
        .open
        .iter()
        .any(|span| is_placed(span) || span == culprit)
    {
        return Err("an open operation is placed or is the culprit".into());
    }
    if explanation
        .open
        .iter()
        .any(|span| span.returned.is_some_and(|order| order < end))
    {
        return Err("an operation had returned and is not placed".into());
    }
    if explanation.order.len() > 12 {
        return Err("the order is long".into());
    }
    if explanation.prefix > shown().count() + 1 {
        return Err("an operation of the prefix is not shown".into());
    }
    // If the culprit is in the order, it stands there without its response.
    let mut before = prefix(model, history, object, end).into_operations();
    for operation in before
        .iter_mut()
        .filter(|one| one.invoked.order == culprit.invoked)
    {
        operation.outcome = Outcome::Unknown;
        operation.output = Value::Nil;
    }
    let mut states = BTreeMap::new();
    for (place, span) in explanation.order.iter().enumerate() {
        let placed = before.iter().find(|one| one.invoked.order == span.invoked);
        let operation = placed.ok_or("an operation that is placed began after the end")?;
        let later = &explanation.order[place..];
        if later
            .iter()
            .any(|later| later.returned.is_some_and(|order| order < span.invoked))
        {
            return Err("the order contradicts real time".into());
        }
        let key = model.object(operation).cloned().unwrap_or_default();
        let state = states.entry(key).or_insert_with(|| model.init());
        let call = model
            .call(operation)?
            .ok_or("an operation without a call is placed")?;
        *state = model
            .step(state, &call)
            .ok_or("the order does not explain a response")?;
    }
    Ok(())
}

fn agrees<M: Model + Clone>(model: M, history: &History) -> Result<(), TestCaseError> {
    let expected = any_order_explains(&model, history);
    for partition in [Partition::ByObject, Partition::Off] {
        let checker = Linearizability::of(model.clone()).partitioned(partition);
        let judged = checker.judge(history);
        let story: Vec<String> = history
            .operations()
            .iter()
            .map(|operation| {
                format!(
                    "{:?} {:?} {operation}",
                    operation.invoked.order,
                    operation.returned()
                )
            })
            .collect();
        prop_assert_eq!(
            judged == Judgement::Linearizable,
            expected,
            "{:?}: {:?} {:#?}",
            partition,
            judged,
            story
        );
        match checker.order(history) {
            Some(order) => prop_assert!(
                expected && is_order(&model, history, &order),
                "{order:?} {story:#?}"
            ),
            None => prop_assert!(!expected, "no order {story:#?}"),
        }
        if let Judgement::Illegal { object, .. } = judged {
            let explanation = checker.explain(history, &object);
            if let Err(wrong) = is_right(&model, history, &object, &explanation) {
                return Err(TestCaseError::fail(format!(
                    "{wrong}: {partition:?} {explanation:#?} {story:#?}"
                )));
            }
        }
    }
    Ok(())
}

fn config(cases: u32) -> Config {
    // QUORATE_TWIN_CASES sets the number of histories and draws new seeds each time.
    match std::env::var("QUORATE_TWIN_CASES")
        .ok()
        .and_then(|cases| cases.parse().ok())
    {
        Some(cases) => Config {
            cases,
            failure_persistence: None,
            ..Config::default()
        },
        None => Config {
            cases,
            rng_seed: RngSeed::Fixed(7),
            failure_persistence: None,
            ..Config::default()
        },
    }
}

macro_rules! compare_with_reference {
    ($($name:ident: $model:expr, $questions:expr;)*) => { $(
        mod $name {
            use super::*;

            const QUESTIONS: &[Question] = $questions;

            proptest! {
                #![proptest_config(config(1500))]

                #[test]
                fn short_histories_are_judged_as_the_reference_judges(draws in draws(0..16)) {
                    agrees($model, &any_history(QUESTIONS, &draws))?;
                }

                #[test]
                fn one_corruption_is_judged_as_the_reference_judges(draws in draws(0..21), place: u8, output: u8) {
                    let history = true_history(&$model, QUESTIONS, &draws);
                    let mut operations = history.into_operations();
                    operations.truncate(8);
                    if !operations.is_empty() {
                        let place = place as usize % operations.len();
                        let operation = &mut operations[place];
                        let question = QUESTIONS.iter().find(|question| {
                            operation.function == question.function
                                && operation.input == edn(question.input)
                                && operation.key == edn(question.key)
                        });
                        let outputs = question.unwrap().outputs;
                        operation.output = edn(outputs[output as usize % outputs.len()]);
                    }
                    agrees($model, &History::new(operations))?;
                }
            }

            proptest! {
                #![proptest_config(config(100))]

                #[test]
                fn what_the_model_did_itself_is_never_wrong(draws in draws(0..80)) {
                    let history = true_history(&$model, QUESTIONS, &draws);
                    for partition in [Partition::ByObject, Partition::Off] {
                        let judged = Linearizability::of($model).partitioned(partition).judge(&history);
                        prop_assert_eq!(judged, Judgement::Linearizable);
                    }
                }
            }
        }
    )* };
}

/// A model as a user writes it: a list of numbers that serves as a set, a queue or a counter. It
/// has no special algorithm, so every history is searched.
#[derive(Clone)]
struct Numbers;

impl Model for Numbers {
    type State = Vec<i64>;
    /// The function, its argument, and its response unless the outcome is unknown.
    type Call = (Name, i64, Option<Value>);

    fn init(&self) -> Vec<i64> {
        Vec::new()
    }

    fn call(&self, operation: &Operation) -> Result<Option<Self::Call>, String> {
        let argument = operation.input.as_integer().unwrap_or_default();
        let response = operation.is_ok().then(|| operation.output.clone());
        let call = (operation.function.clone(), argument, response);
        Ok((operation.is_ok() || !self.is_read_only(&call)).then_some(call))
    }

    fn step(&self, state: &Vec<i64>, call: &Self::Call) -> Option<Vec<i64>> {
        let (function, number, response) = call;
        let (mut after, mut expected) = (state.clone(), Value::Nil);
        match function.as_str() {
            "add" if state.contains(number) => {}
            "add" => after.insert(state.partition_point(|one| one < number), *number),
            "remove" => after.retain(|one| one != number),
            "contains" => expected = state.contains(number).into(),
            "read" => expected = Value::list(state.iter().copied().map(Value::from)),
            "enqueue" => after.push(*number),
            "dequeue" => expected = (!after.is_empty()).then(|| after.remove(0)).into(),
            "increase" => after = vec![state.iter().sum::<i64>() + number],
            "sum" => expected = state.iter().sum::<i64>().into(),
            other => panic!("no question has the function {other}"),
        }
        let is_right = response.as_ref().is_none_or(|got| *got == expected);
        is_right.then_some(after)
    }

    fn is_read_only(&self, (function, ..): &Self::Call) -> bool {
        matches!(function.as_str(), "contains" | "read" | "sum")
    }
}

compare_with_reference! {
    cas_register: register::CasRegister::default(), &[
        ask("read", "nil", &["nil", "1", "2", "3"]),
        ask("read", "nil", &["1", "2", "nil"]),
        ask("write", "1", &["1"]),
        ask("write", "2", &["2"]),
        ask("cas", "[1 2]", &["true", "false"]),
        ask("cas", "[2 3]", &["false", "true"]),
    ];
    register_of_unique_writes: register::Register::default(), &[
        ask("read", "nil", &["nil", "1", "2", "3", "4"]),
        ask("read", "nil", &["1", "2", "3", "4", "nil", "5"]),
        ask("read", "nil", &["4", "3", "2", "1"]),
        ask("write", "1", &["1"]),
        ask("write", "2", &["2"]),
        ask("write", "3", &["3"]),
        ask("write", "4", &["4"]),
    ];
    two_registers: register::CasRegister::default(), &[
        of(":x", ask("read", "nil", &["nil", "1", "2"])),
        of(":x", ask("write", "1", &["1"])),
        of(":y", ask("read", "nil", &["nil", "1", "2"])),
        of(":y", ask("write", "2", &["2"])),
        of(":y", ask("cas", "[2 1]", &["true", "false"])),
    ];
    key_value: kv::KeyValue, &[
        of("1", ask("get", "nil", &[r#""""#, r#""a""#, r#""b""#, r#""ab""#, r#""ba""#, r#""cb""#])),
        of("1", ask("put", r#""c""#, &["nil"])),
        of("1", ask("append", r#""a""#, &["nil"])),
        of("1", ask("append", r#""b""#, &["nil"])),
        of("2", ask("get", "nil", &[r#""""#, r#""a""#, r#""b""#, r#""ab""#, r#""ba""#])),
        of("2", ask("append", r#""a""#, &["nil"])),
        of("2", ask("append", r#""b""#, &["nil"])),
        of("2", ask("put", r#""""#, &["nil"])),
    ];
    multi_key_map: map::MultiKeyMap, &[
        ask("txn", "[[:r :x nil] [:r :y nil]]", &["[[:r :x 1] [:r :y 1]]", "[[:r :x nil] [:r :y nil]]", "[[:r :x 1] [:r :y 2]]"]),
        ask("txn", "[[:w :x 1] [:w :y 1]]", &["[[:w :x 1] [:w :y 1]]"]),
        ask("txn", "[[:r :x nil] [:w :y 2]]", &["[[:r :x 1] [:w :y 2]]", "[[:r :x nil] [:w :y 2]]"]),
    ];
    set_of_unique_adds: Numbers, &[
        ask("add", "1", &["nil"]),
        ask("add", "2", &["nil"]),
        ask("add", "3", &["nil"]),
        ask("read", "nil", &["[]", "[1]", "[2]", "[1 2]", "[1 2 3]", "[3]"]),
        ask("read", "nil", &["[1 2 3]", "[1 3]", "[2 3]", "[1]", "[]"]),
    ];
    plain_set: Numbers, &[
        ask("add", "1", &["nil"]),
        ask("remove", "1", &["nil"]),
        ask("contains", "1", &["true", "false"]),
        ask("add", "2", &["nil"]),
        ask("read", "nil", &["[]", "[1]", "[2]", "[1 2]"]),
    ];
    fifo_queue: Numbers, &[
        ask("enqueue", "1", &["nil"]),
        ask("enqueue", "2", &["nil"]),
        ask("enqueue", "3", &["nil"]),
        ask("enqueue", "4", &["nil"]),
        ask("dequeue", "nil", &["1", "2", "3", "4", "nil"]),
        ask("dequeue", "nil", &["nil", "1", "2", "3"]),
        ask("dequeue", "nil", &["2", "3", "1", "nil"]),
    ];
    counter_of_ones: Numbers, &[
        ask("increase", "1", &["nil"]),
        ask("sum", "nil", &["0", "1", "2", "3", "4", "5", "6", "7", "8", "9", "10", "11", "12"]),
        ask("sum", "nil", &["1", "2", "0", "3", "4", "5", "6"]),
    ];
    any_counter: Numbers, &[
        ask("increase", "2", &["nil"]),
        ask("increase", "-1", &["nil"]),
        ask("sum", "nil", &["0", "1", "2", "3", "-1", "4", "-2"]),
    ];
    held_lock: Lock::ending(Ends::ByRelease), &[
        ask("acquire", "nil", &["1", "2", "3"]),
        ask("release", "nil", &["nil"]),
        ask("use", "1", &["true", "false"]),
        ask("use", "2", &["true", "false"]),
    ];
    lock_that_expires: Lock::ending(Ends::ByExpiry), &[
        ask("acquire", "nil", &["1", "2", "3", "4"]),
        ask("release", "nil", &["nil"]),
        ask("use", "1", &["true", "false"]),
        ask("use", "2", &["true", "false"]),
    ];
}
