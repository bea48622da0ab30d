//! Tells systemd that the node is ready, alive or stopping (`sd_notify(3)`).
//!
//! The node is ready when it listens. It does not wait for a quorum, or the boot of one machine
//! would wait for the others. The watchdog shows only that the node's tasks still run: a restart
//! would mend neither a lost quorum nor a stalled disk.

use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::sync::Arc;
use std::time::Duration;
use std::{env, io, process};

/// The socket of the service manager that has started this process.
pub(crate) struct Systemd {
    /// Not connected, because systemd binds its address anew when it is upgraded.
    socket: UnixDatagram,
    address: SocketAddr,
}

impl Systemd {
    /// Reports that the node is ready, and starts a task that feeds the watchdog. `None` if no
    /// service manager listens.
    pub(crate) fn ready() -> Option<Arc<Self>> {
        let address = env::var("NOTIFY_SOCKET").ok()?;
        let systemd = Self::open(&address).inspect_err(|error| {
            tracing::warn!(%error, address, "NOTIFY_SOCKET cannot be used");
        });
        let systemd = Arc::new(systemd.ok()?);
        systemd.send("READY=1");
        let [micros, pid] = ["WATCHDOG_USEC", "WATCHDOG_PID"].map(|name| env::var(name).ok());
        if let Some(interval) = watchdog_interval(micros.as_deref(), pid.as_deref()) {
            let systemd = Arc::clone(&systemd);
            tokio::spawn(async move {
                loop {
                    tokio::time::sleep(interval).await;
                    systemd.send("WATCHDOG=1");
                }
            });
        }
        Some(systemd)
    }

    /// Reports that the node has begun to stop.
    pub(crate) fn stopping(&self) {
        self.send("STOPPING=1");
    }

    fn open(address: &str) -> io::Result<Self> {
        let address = match address.strip_prefix('@') {
            Some(name) => SocketAddr::from_abstract_name(name)?,
            None => SocketAddr::from_pathname(address)?,
        };
        let socket = UnixDatagram::unbound()?;
        // A service manager that does not read must not block the node.
        socket.set_nonblocking(true)?;
        Ok(Self { socket, address })
    }

    fn send(&self, state: &str) {
        if let Err(error) = self.socket.send_to_addr(state.as_bytes(), &self.address) {
            tracing::warn!(%error, state, "systemd could not be notified");
        }
    }
}

/// A quarter of the watchdog's timeout. `None` if the watchdog is off or meant for another process.
fn watchdog_interval(micros: Option<&str>, pid: Option<&str>) -> Option<Duration> {
    let timeout = Duration::from_micros(micros?.parse().ok()?);
    let is_ours = pid.is_none_or(|pid| pid.parse() == Ok(process::id()));
    (is_ours && !timeout.is_zero()).then_some(timeout / 4)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_watchdog_of_this_process_is_fed() {
        let (own, minute) = (process::id().to_string(), Some("60000000"));
        let quarter = Some(Duration::from_secs(15));
        assert_eq!(watchdog_interval(minute, None), quarter);
        assert_eq!(watchdog_interval(minute, Some(&own)), quarter);
        assert_eq!(watchdog_interval(minute, Some("0")), None);
        assert_eq!(watchdog_interval(Some("0"), None), None);
        assert_eq!(watchdog_interval(None, None), None);
    }
}
