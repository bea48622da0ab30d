//! What Kubernetes needs of a machine beyond the runtime. The binary has the real implementation,
//! and the simulators have fake programs.

use std::fmt;
use std::io;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use http::Method;

pub use super::credential::Credential;
use super::error::Error;
use crate::runtime::BoxFuture;
use crate::state::Cidr;

/// The name by which clients verify an API server. No worker can get a certificate for a name.
pub const API_NAME: &str = "kubernetes.default.svc";

/// The port at which the probe pod of each machine listens.
pub const PROBE_PORT: u16 = 10251;
/// The port of the API address, whatever port the API servers have.
pub const API_ADDRESS_PORT: u16 = 6443;
/// The kernel removes the API address this long after its last renewal.
pub const ADDRESS_LIFETIME: Duration = Duration::from_secs(3);

/// A supervised program.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Program {
    /// The API server.
    ApiServer,
    /// The controllers.
    ControllerManager,
    /// The scheduler.
    Scheduler,
    /// The container runtime.
    Containerd,
    /// The agent that runs pods.
    Kubelet,
    /// The rules for Services.
    Proxy,
    /// The DNS server of this machine's pods.
    Dns,
}

impl Program {
    /// All programs.
    pub const ALL: [Self; 7] = [
        Self::ApiServer,
        Self::ControllerManager,
        Self::Scheduler,
        Self::Containerd,
        Self::Kubelet,
        Self::Proxy,
        Self::Dns,
    ];

    /// The name of its executable file.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::ApiServer => "kube-apiserver",
            Self::ControllerManager => "kube-controller-manager",
            Self::Scheduler => "kube-scheduler",
            Self::Containerd => "containerd",
            Self::Kubelet => "kubelet",
            Self::Proxy => "kube-proxy",
            Self::Dns => "coredns",
        }
    }
}

impl fmt::Display for Program {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// A started program. It is killed when this value is dropped, and when the node's process ends.
pub trait Process: Send + Sync {
    /// Asks the program to end (SIGTERM).
    fn terminate(&mut self);
    /// Ends the program (SIGKILL).
    fn kill(&mut self);
    /// Lets DNS outlive this value and the node, if the machine can. Its next start replaces it.
    fn detach(&mut self) {}
    /// How the program has ended, with its last line of log. `None` while it runs.
    fn ended(&mut self) -> Option<String>;
    /// The CPU time that the program has used, in any unit. 0 if it is unknown.
    fn cpu_time(&self) -> u64;
}

/// An HTTP request to a program.
#[derive(Clone, Debug)]
pub struct Request {
    /// The server.
    pub address: SocketAddrV4,
    /// The CA (DER) that must have certified the server as [`API_NAME`]. `None` for plain HTTP.
    pub authority: Option<Bytes>,
    /// The client's certificate. `None` for an anonymous request.
    pub credential: Option<Credential>,
    /// The method. The body of `PATCH` is a JSON merge patch.
    pub method: Method,
    /// The path with its query.
    pub path: String,
    /// JSON, or empty.
    pub body: String,
}

impl Request {
    /// An anonymous `GET`.
    #[must_use]
    pub fn get(address: SocketAddrV4, authority: Option<Bytes>, path: &str) -> Self {
        Self {
            address,
            authority,
            credential: None,
            method: Method::GET,
            path: path.to_owned(),
            body: String::new(),
        }
    }
}

/// The network that a machine's pods need.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Network {
    /// The addresses of all pods. Their packets to other addresses are masqueraded.
    pub pod_range: Cidr,
    /// The addresses of Services. A machine without a default route needs a route for them.
    pub service_range: Cidr,
    /// The address of this machine.
    pub address: Ipv4Addr,
    /// The subnet of this machine. `None` if the operator's plugin routes and masquerades.
    pub own: Option<Cidr>,
    /// The subnet and the address of each other machine.
    pub routes: Vec<(Cidr, Ipv4Addr)>,
}

/// A change of the machine. Each one may be repeated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MachineChange {
    /// Sets forwarding, the DNS address, the rules, the probe pod, and exactly these routes.
    SetNetwork(Network),
    /// Sets exactly these routes on a machine without pods. Does nothing without root.
    SetRoutes(Vec<(Cidr, Ipv4Addr)>),
    /// Deletes the table of kube-proxy. Fails if there is none.
    RemoveServiceRules,
    /// Adds the lost rules for the `hostPort`s of running pods, with the CNI plugins of a folder.
    RestoreHostPorts(PathBuf),
    /// Checks that the machine can hold the API address, and directs it to this API server.
    PrepareAddress(Ipv4Addr, SocketAddrV4),
    /// Holds the API address for [`ADDRESS_LIFETIME`].
    HoldAddress(Ipv4Addr),
    /// Sends a gratuitous ARP request for the API address.
    AnnounceAddress(Ipv4Addr),
    /// Removes the API address.
    ReleaseAddress(Ipv4Addr),
    /// Removes the rules that direct the API address.
    RemoveAddressRules,
    /// Checks that containerd responds, and imports the pause image if the machine has it.
    PrepareRuntime,
    /// Checks that containerd has the pause image.
    FindImage {
        /// The name of the image.
        name: String,
        /// Whether to pull it if it is missing.
        pulls: bool,
    },
    /// Kills all containers.
    RemovePods,
    /// Removes routes, bridge, rules and the DNS address.
    RemoveNetwork,
}

/// Where a probe starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Origin {
    /// The machine's own network namespace.
    Machine,
    /// The probe pod: a network namespace on the pods' bridge, at the last address of the subnet.
    Pod,
}

/// A measurement that changes nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Probe {
    /// Opens a TCP connection.
    Connect(Origin, SocketAddrV4),
    /// Asks a DNS server for the address of the Service `kubernetes`.
    Resolve(Origin, SocketAddrV4),
    /// Looks for kube-proxy's rules. The error is `NotFound` if the kernel lacks them.
    ServiceRules,
}

/// A machine that runs programs.
pub trait Host: Send + Sync {
    /// Starts a program.
    ///
    /// # Errors
    /// When its file cannot be executed.
    fn start(&self, program: Program, arguments: &[String]) -> io::Result<Box<dyn Process>>;

    /// The status code and the body of the response. The caller sets the timeout.
    fn request(&self, request: Request) -> BoxFuture<'_, io::Result<(u16, Vec<u8>)>>;

    /// Runs kubectl with all rights on a manifest, within a bounded time. `line` has its arguments,
    /// separated by spaces. Returns its output, or fails with its message. A drop kills kubectl.
    fn kubectl<'a>(
        &'a self,
        line: &'a str,
        manifest: Vec<u8>,
    ) -> BoxFuture<'a, Result<Vec<u8>, Error>>;

    /// Whether containerd has the images of the machine's archives. Returns at once.
    ///
    /// # Errors
    /// During an import, and for an archive that cannot be imported.
    fn images(&self) -> Result<(), Error> {
        Ok(())
    }

    /// Whether a probe succeeds. The caller sets the timeout.
    fn probe(&self, probe: Probe) -> BoxFuture<'_, io::Result<()>>;

    /// Changes the machine within a bounded time.
    fn perform(&self, change: MachineChange) -> BoxFuture<'_, Result<(), Error>>;
}
