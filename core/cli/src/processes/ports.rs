//! Loopback ports for nodes that are started, stopped and started again.
//!
//! A port that the kernel has chosen does not survive a restart safely. While the node is down, the
//! kernel may give it to another socket. So these ports lie below the ephemeral range, and each has
//! a lock.

use std::io;
use std::net::{Ipv4Addr, TcpStream, UdpSocket};
use std::ops::Range;

/// Linux's ephemeral ports begin at 32768, and those of other systems later.
const PORTS: Range<u16> = 20_000..32_768;

/// A TCP port that was free when it was taken. Until it is dropped, no other process can take it
/// through this module.
#[derive(Debug)]
pub struct Port {
    /// The number of the port.
    pub number: u16,
    /// The UDP port of the same number.
    _lock: UdpSocket,
}

impl Port {
    /// Takes the first free port.
    ///
    /// # Errors
    /// When no port is free.
    pub fn take() -> io::Result<Self> {
        let port = PORTS.into_iter().find_map(|number| {
            let address = (Ipv4Addr::LOCALHOST, number);
            let _lock = UdpSocket::bind(address).ok()?;
            // Binding a test listener is not safe: it would live on for a moment in any child that
            // another thread is starting, and the node could not bind the port. So this tests the
            // port by connecting to it.
            let is_unused = TcpStream::connect(address).is_err();
            is_unused.then_some(Self { number, _lock })
        });
        port.ok_or_else(|| io::ErrorKind::AddrInUse.into())
    }
}
