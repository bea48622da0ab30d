//! Faults that the nemesis of a history tells about.

use quorate_jepsen_style::history::{History, Operation, Value};

use super::lanes::Fault;
use super::operations::{Window, clip};
use super::words::plain;

/// The faults of a history by the time of their beginning. `None` if it has no nemesis.
pub(super) fn faults(history: &History, window: &Window) -> Option<Vec<Fault>> {
    history.nemesis().next()?;
    let faults = history.faults().into_iter().map(|(fault, ended)| Fault {
        from: window.time(fault.invoked),
        to: ended.map(|moment| window.time(moment)),
        what: clip(told(fault)),
    });
    Some(faults.collect())
}

/// The fault with what the nemesis chose, which is in its response.
fn told(operation: &Operation) -> String {
    let function = operation.function.as_str();
    let words = |value: &Value| match value {
        Value::List(items) => items.iter().map(plain).collect::<Vec<_>>().join(" "),
        value => plain(value),
    };
    let chosen = [&operation.output, &operation.input].map(words);
    match chosen.iter().find(|said| !said.is_empty()) {
        Some(said) => format!("{function} {said}"),
        None => function.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use quorate_jepsen_style::history::read::read;

    use super::*;

    #[test]
    fn faults_last_until_the_operation_that_ends_them() {
        let log = [
            (":kill", ":n1", 1),
            (":start-partition", ":majority", 2),
            (":start", "nil", 3),
            (":stop-partition", "nil", 4),
            (":start", ":minority", 5),
            (":stop", "nil", 6),
            (":move-leader", "nil", 7),
            (":pause", ":n2", 8),
        ];
        let line = |(function, value, time): &(&str, &str, u64)| {
            let time = time * 1_000_000;
            format!("{{:process :nemesis :type :info :f {function} :value {value} :time {time}}}\n")
        };
        let client = "{:process 0 :type :invoke :f :read :time 1}\n";
        let log = log.iter().map(line).collect::<String>() + client;
        let history = read(log.as_bytes(), None).unwrap();
        let window = Window::around(&history, None);
        let faults = faults(&history, &window).unwrap();
        let faults: Vec<(&str, u64, Option<u64>)> = faults
            .iter()
            .map(|fault| (fault.what.as_str(), fault.from, fault.to))
            .collect();
        assert_eq!(
            faults,
            [
                ("kill n1", 1000, Some(3000)),
                ("start-partition majority", 2000, Some(4000)),
                ("start minority", 5000, Some(6000)),
                ("move-leader", 7000, Some(7000)),
                ("pause n2", 8000, None),
            ]
        );
    }
}
