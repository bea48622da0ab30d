//! Ports for nodes that a test starts, stops and starts again.
//!
//! A port that the kernel has chosen is not safe for that. While the node is down, the kernel may
//! give it to another test. So these ports lie below the ephemeral range, and each has a lock that
//! lasts as long as the process of the test.

use std::net::{Ipv4Addr, TcpStream, UdpSocket};
use std::ops::Range;
use std::sync::Mutex;

/// Linux's ephemeral ports begin at 32768, and those of other systems later.
const PORTS: Range<u16> = 20_000..32_768;

/// The lock of a TCP port is the UDP port of the same number.
static LOCKS: Mutex<Vec<UdpSocket>> = Mutex::new(Vec::new());

/// Ports on which nobody listens, and that no other test gets.
pub(crate) fn free_ports<const N: usize>() -> [u16; N] {
    let mut locks = LOCKS.lock().expect("no test has panicked here");
    let mut ports = PORTS;
    std::array::from_fn(|_| {
        let found = ports.find_map(|port| {
            let lock = UdpSocket::bind((Ipv4Addr::LOCALHOST, port)).ok()?;
            is_unused(port).then_some((port, lock))
        });
        let (port, lock) = found.expect("a free port");
        locks.push(lock);
        port
    })
}

/// Asks by a connection. A listener would live on for a moment in every child process that another
/// thread is starting, and the node could not bind the port.
fn is_unused(port: u16) -> bool {
    TcpStream::connect((Ipv4Addr::LOCALHOST, port)).is_err()
}
