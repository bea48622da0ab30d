//! The process as Linux describes it, under the names that every Prometheus client uses.
//!
//! The figures are files, so they come through the [`Disk`]. A simulated disk does not have them,
//! and the metrics are left out.

use std::path::Path;

use crate::metrics::Exposition;
use crate::runtime::Disk;

/// Linux counts CPU time in hundredths of a second, whatever the kernel's own tick is.
const TICKS_PER_SECOND: f64 = 100.0;

/// Adds the metrics of this process.
pub(crate) fn write_process(disk: &dyn Disk, page: &mut Exposition) {
    let read = |path: &str| {
        let content = disk.read(Path::new(path)).ok().flatten()?;
        Some(String::from_utf8_lossy(&content).into_owned())
    };
    if let Some(stat) = read("/proc/self/stat") {
        let fields = Stat::parse(&stat);
        if let Some(seconds) = fields.as_ref().and_then(Stat::cpu_seconds) {
            let name = "process_cpu_seconds_total";
            let help = "CPU time of the process, in user and system mode.";
            page.metric(name, crate::metrics::Kind::Counter, help)
                .add(&[], seconds);
        }
        let booted = read("/proc/stat").and_then(|stat| number_behind(&stat, "btime "));
        let started = fields.as_ref().and_then(Stat::started_after_boot);
        if let (Some(booted), Some(started)) = (booted, started) {
            let name = "process_start_time_seconds";
            let help = "When the process was started, as Unix time.";
            page.gauge(name, help, booted as f64 + started);
        }
    }
    if let Some(status) = read("/proc/self/status") {
        let mut memory = |name, help, field| {
            if let Some(kib) = number_behind(&status, field) {
                page.gauge(name, help, kib * 1024);
            }
        };
        let name = "process_resident_memory_bytes";
        memory(name, "Memory that the process has in RAM.", "VmRSS:");
        let name = "process_virtual_memory_bytes";
        memory(name, "Address space of the process.", "VmSize:");
    }
    if let Ok(open) = disk.list(Path::new("/proc/self/fd")) {
        let name = "process_open_fds";
        page.gauge(name, "Open file descriptors.", open.len());
    }
    if let Some(limits) = read("/proc/self/limits")
        && let Some(most) = number_behind(&limits, "Max open files")
    {
        let name = "process_max_fds";
        page.gauge(name, "The most file descriptors that may be open.", most);
    }
}

/// The number that follows a name at the beginning of a line.
fn number_behind(text: &str, name: &str) -> Option<u64> {
    let rest = text.lines().find_map(|line| line.strip_prefix(name))?;
    rest.split_whitespace().next()?.parse().ok()
}

/// The fields of `/proc/self/stat` after the name of the program.
struct Stat<'a>(Vec<&'a str>);

impl<'a> Stat<'a> {
    /// The program's name is in parentheses and may itself have spaces and parentheses.
    fn parse(text: &'a str) -> Option<Self> {
        let (_name, fields) = text.rsplit_once(')')?;
        Some(Self(fields.split_whitespace().collect()))
    }

    /// A time in field `number`, which the manual counts from 1, in seconds.
    fn seconds(&self, number: usize) -> Option<f64> {
        let ticks: u64 = self.0.get(number - 3)?.parse().ok()?;
        Some(ticks as f64 / TICKS_PER_SECOND)
    }

    fn cpu_seconds(&self) -> Option<f64> {
        Some(self.seconds(14)? + self.seconds(15)?)
    }

    fn started_after_boot(&self) -> Option<f64> {
        self.seconds(22)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime;

    #[test]
    fn fields_are_counted_behind_the_last_parenthesis() {
        let text = "7 (a) b) S 1 7 7 0 -1 4194304 1 0 0 0 250 150 0 0 20 0 4 0 12345 1 2 3";
        let stat = Stat::parse(text).unwrap();
        assert_eq!(stat.cpu_seconds(), Some(4.0));
        assert_eq!(stat.started_after_boot(), Some(123.45));
        assert!(Stat::parse("nothing").is_none());
    }

    #[test]
    fn every_figure_is_there_on_linux() {
        let mut page = Exposition::default();
        write_process(&*runtime::disk(), &mut page);
        let text = page.into_text();
        for name in [
            "process_cpu_seconds_total",
            "process_max_fds",
            "process_open_fds",
            "process_resident_memory_bytes",
            "process_start_time_seconds",
            "process_virtual_memory_bytes",
        ] {
            let mut values = text.lines().filter_map(|line| line.strip_prefix(name));
            let value = values.next().unwrap_or_else(|| panic!("{name}: {text}"));
            assert!(value.trim().parse::<f64>().unwrap() >= 0.0, "{name}{value}");
        }
    }
}
