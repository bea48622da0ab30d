//! The probe pod: a network namespace on the pods' bridge, in which the node opens sockets.
//!
//! Its packets pass the same chains and routes as those of a pod. It needs no image and no process.

use std::fs::File;
use std::io;
use std::net::{Ipv4Addr, SocketAddrV4, TcpListener, UdpSocket};
use std::path::Path;
use std::time::Duration;

use nix::sched::{CloneFlags, setns};
use parking_lot::Mutex;
use quorate::kubernetes::Error::{self, NeedsOperator};
use quorate::kubernetes::host::{Origin, PROBE_PORT};
use quorate::state::Cidr;
use rustix::net::sockopt::{set_socket_linger, set_tcp_quickack};
use tokio::net::TcpSocket;

use super::changes::Tools;
use super::network::{LEASES, addresses};

/// The name of the namespace, and of its link on the bridge.
const NAME: &str = "quorate-probe";
/// A query for one A record (RFC 1035, section 4.1).
const QUERY: &[u8] =
    b"qr\x01\0\0\x01\0\0\0\0\0\0\x0akubernetes\x07default\x03svc\x07cluster\x05local\0\0\x01\0\x01";
const BACKLOG: usize = 4096;

/// The target of the other members' probes. A machine has one probe pod.
static LISTENER: Mutex<Option<TcpListener>> = Mutex::new(None);

/// Creates the probe pod unless it exists, and the bridge if no pod has run yet. Blocks.
pub(super) fn create(tools: &Tools<'_>, subnet: Cidr) -> Result<(), Error> {
    let (gateway, address, bits) = (subnet.first(), subnet.last(), subnet.bits());
    if Path::new(LEASES).join(address.to_string()).exists() {
        return Err(NeedsOperator(format!(
            "probes need the address {address}: delete the pod that has it"
        )));
    }
    // No later port changes a hardware address that was set, so the pods' ARP caches stay right.
    let hardware = |ip: Ipv4Addr| {
        format!(
            "02:71:{}",
            ip.octets().map(|it| format!("{it:02x}")).join(":")
        )
    };
    if !addresses().any(|it| it.address == gateway && it.interface == "cni0") {
        let _may_exist = tools.ip(&format!(
            "link add cni0 address {} type bridge",
            hardware(gateway)
        ));
        // The plugin refuses a bridge that has the address of an earlier subnet.
        tools.ip("-4 address flush dev cni0")?;
        tools.ip(&format!("address replace {gateway}/{bits} brd + dev cni0"))?;
    }
    let is_plugged = || {
        tools
            .ip("link show master cni0 up")
            .is_ok_and(|it| it.contains(NAME))
    };
    if let Some(listener) = &*LISTENER.lock()
        && listener.local_addr().is_ok_and(|it| it.ip() == address)
        && namespace().is_ok()
        && is_plugged()
    {
        listener
            .incoming()
            .take(BACKLOG)
            .map_while(Result::ok)
            .for_each(drop);
        return Ok(());
    }
    remove(tools);
    for line in [
        format!("netns add {NAME}"),
        format!(
            "link add {NAME} type veth peer name eth0 address {} netns {NAME}",
            hardware(address)
        ),
        format!("link set {NAME} master cni0 up"),
        "link set cni0 up".to_owned(),
    ] {
        tools.ip(&line)?;
    }
    // `ip -n` would mount sysfs, which a container may forbid.
    let listener = inside(|| {
        for line in [
            &format!("address add {address}/{bits} dev eth0"),
            "link set eth0 up",
            &format!("route add default via {gateway}"),
        ] {
            tools.ip(line).map_err(io::Error::other)?;
        }
        let listener = TcpListener::bind((address, PROBE_PORT))?;
        listener.set_nonblocking(true).map(|()| listener)
    });
    *LISTENER.lock() = Some(listener.map_err(|it| NeedsOperator(format!("no probe pod: {it}")))?);
    Ok(())
}

/// Removes the probe pod if it exists. Blocks.
pub(super) fn remove(tools: &Tools<'_>) {
    *LISTENER.lock() = None;
    for kind in ["link", "netns"] {
        let _ = tools.ip(&format!("{kind} delete {NAME}"));
    }
}

fn namespace() -> io::Result<File> {
    File::open(Path::new("/run/netns").join(NAME))
}

/// Runs `work` in the probe pod. Its thread ends there, so no other socket can get there. Blocks.
fn inside<T: Send>(work: impl FnOnce() -> io::Result<T> + Send) -> io::Result<T> {
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().spawn_scoped(scope, || {
            setns(namespace()?, CloneFlags::CLONE_NEWNET)?;
            work()
        });
        thread?.join().map_err(|_| io::ErrorKind::Other)?
    })
}

async fn open<T: Send + 'static>(origin: Origin, socket: fn() -> io::Result<T>) -> io::Result<T> {
    /// A round of probes must not start dozens of threads.
    static TURN: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());
    if origin == Origin::Machine {
        return socket();
    }
    let _turn = TURN.lock().await;
    tokio::task::spawn_blocking(move || inside(socket)).await?
}

/// Succeeds if a TCP server responds.
pub(super) async fn connect(origin: Origin, server: SocketAddrV4) -> io::Result<()> {
    let socket = open(origin, TcpSocket::new_v4).await?;
    // A reset replaces the last packet of the handshake. So the server's program sees no
    // connection, and logs no failed TLS handshake.
    set_tcp_quickack(&socket, false)?;
    set_socket_linger(&socket, Some(Duration::ZERO))?;
    socket.connect(server.into()).await.map(drop)
}

/// Succeeds if a DNS server knows the Service `kubernetes`.
pub(super) async fn resolve(origin: Origin, server: SocketAddrV4) -> io::Result<()> {
    let socket = open(origin, || UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))).await?;
    socket.set_nonblocking(true)?;
    socket.connect(server)?;
    let socket = tokio::net::UdpSocket::from_std(socket)?;
    socket.send(QUERY).await?;
    let mut header = [0; 12];
    socket.recv(&mut header).await?;
    let has_record = header[..2] == QUERY[..2] && header[6..8] != [0, 0];
    has_record
        .then_some(())
        .ok_or_else(|| io::ErrorKind::NotFound.into())
}
