//! The CPU time of a simulation. A simulation runs in one thread, so that other load on the machine
//! hardly changes the figure.

use std::time::Duration;

/// The CPU time of this thread as the kernel counts it, or zero if the kernel does not say.
#[must_use]
pub fn thread_cpu_time() -> Duration {
    #[expect(
        clippy::disallowed_methods,
        reason = "the kernel reports this figure in a file"
    )]
    let told = std::fs::read_to_string("/proc/thread-self/schedstat").ok();
    let nanos = told.and_then(|text| text.split(' ').next()?.parse().ok());
    nanos.map_or(Duration::ZERO, Duration::from_nanos)
}
