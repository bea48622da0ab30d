//! Ports for the nodes of tests, taken as `quorate demo` takes them.

use quorate_cli::processes::Port;

/// Ports on which nobody listens, and that no other test gets while this process runs.
pub(crate) fn free_ports<const N: usize>() -> [u16; N] {
    std::array::from_fn(|_| {
        let port = Port::take().expect("a free port");
        std::mem::ManuallyDrop::new(port).number
    })
}
