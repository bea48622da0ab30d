//! The text in which Prometheus reads metrics, version 0.0.4.

use std::fmt::{Display, Write as _};

use super::Histogram;

/// The type of a metric.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A number that only grows.
    Counter,
    /// A number that goes up and down.
    Gauge,
    /// Durations in buckets.
    Histogram,
}

/// The metrics of a node as text.
#[derive(Debug, Default)]
pub struct Exposition(String);

impl Exposition {
    /// The value of the header `content-type`.
    pub const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

    /// Begins a metric. Its samples have to follow before the next metric begins.
    pub fn metric(&mut self, name: &'static str, kind: Kind, help: &str) -> Samples<'_> {
        let kind = match kind {
            Kind::Counter => "counter",
            Kind::Gauge => "gauge",
            Kind::Histogram => "histogram",
        };
        self.line(format_args!("# HELP {name} {help}"));
        self.line(format_args!("# TYPE {name} {kind}"));
        Samples { page: self, name }
    }

    /// A counter with one value.
    pub fn counter(&mut self, name: &'static str, help: &str, value: u64) {
        self.metric(name, Kind::Counter, help).add(&[], value);
    }

    /// A gauge with one value.
    pub fn gauge(&mut self, name: &'static str, help: &str, value: impl Display) {
        self.metric(name, Kind::Gauge, help).add(&[], value);
    }

    /// Adds these metrics to another page.
    pub fn append_to(self, page: &mut Self) {
        page.0.push_str(&self.0);
    }

    /// The text.
    #[must_use]
    pub fn into_text(self) -> String {
        self.0
    }

    fn line(&mut self, line: std::fmt::Arguments<'_>) {
        writeln!(self.0, "{line}").expect("a string takes everything");
    }
}

/// Adds the values of one metric.
#[derive(Debug)]
pub struct Samples<'a> {
    page: &'a mut Exposition,
    name: &'static str,
}

impl Samples<'_> {
    /// Adds a value. The labels distinguish it from the other values.
    pub fn add(&mut self, labels: &[(&str, &str)], value: impl Display) {
        let (name, labels) = (self.name, braced(labels, None));
        self.page.line(format_args!("{name}{labels} {value}"));
    }

    /// Adds a histogram. Its unit is the second.
    pub fn add_histogram(&mut self, labels: &[(&str, &str)], histogram: &Histogram) {
        let name = self.name;
        let mut all = 0;
        for (bound, count) in histogram.cumulative() {
            let bound = bound.map_or_else(
                || "+Inf".to_owned(),
                |bound| bound.as_secs_f64().to_string(),
            );
            let labels = braced(labels, Some(&bound));
            self.page
                .line(format_args!("{name}_bucket{labels} {count}"));
            all = count;
        }
        let (labels, sum) = (braced(labels, None), histogram.sum().as_secs_f64());
        self.page.line(format_args!("{name}_sum{labels} {sum}"));
        self.page.line(format_args!("{name}_count{labels} {all}"));
    }
}

/// Formats labels as they follow a metric's name, with the bound of a bucket at the end.
fn braced(labels: &[(&str, &str)], bound: Option<&str>) -> String {
    let bound = bound.map(|bound| ("le", bound));
    let pairs: Vec<String> = labels
        .iter()
        .copied()
        .chain(bound)
        .map(|(name, value)| format!("{name}=\"{}\"", escaped(value)))
        .collect();
    if pairs.is_empty() {
        return String::new();
    }
    format!("{{{}}}", pairs.join(","))
}

fn escaped(value: &str) -> String {
    value
        .replace('\\', r"\\")
        .replace('"', "\\\"")
        .replace('\n', r"\n")
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::metrics::CALL_SECONDS;

    #[test]
    fn text_is_what_prometheus_reads() {
        let mut page = Exposition::default();
        page.counter("writes_total", "All writes.", 3);
        let mut names = page.metric("node_info", Kind::Gauge, "The node.");
        names.add(&[("name", "a \"b\"\\\n"), ("role", "voter")], 1);
        page.gauge("load", "The load.", 0.5);
        let text = "# HELP writes_total All writes.\n\
                    # TYPE writes_total counter\n\
                    writes_total 3\n\
                    # HELP node_info The node.\n\
                    # TYPE node_info gauge\n\
                    node_info{name=\"a \\\"b\\\"\\\\\\n\",role=\"voter\"} 1\n\
                    # HELP load The load.\n\
                    # TYPE load gauge\n\
                    load 0.5\n";
        assert_eq!(page.into_text(), text);
    }

    #[test]
    fn histogram_ends_with_all_its_durations() {
        let histogram = Histogram::new(CALL_SECONDS);
        histogram.observe(Duration::from_millis(20));
        histogram.observe(Duration::from_secs(20));
        let mut page = Exposition::default();
        let mut samples = page.metric("took_seconds", Kind::Histogram, "Time.");
        samples.add_histogram(&[("call", "Put")], &histogram);
        let text = page.into_text();
        for line in [
            "took_seconds_bucket{call=\"Put\",le=\"0.005\"} 0\n",
            "took_seconds_bucket{call=\"Put\",le=\"0.025\"} 1\n",
            "took_seconds_bucket{call=\"Put\",le=\"10\"} 1\n",
            "took_seconds_bucket{call=\"Put\",le=\"+Inf\"} 2\n",
            "took_seconds_sum{call=\"Put\"} 20.02\n",
            "took_seconds_count{call=\"Put\"} 2\n",
        ] {
            assert!(text.contains(line), "{line} is not in\n{text}");
        }
    }
}
