//! What Kubernetes needs of a machine beyond the runtime. The binary has the real implementation,
//! and the simulators have fake programs.

use std::fmt;
use std::io;
use std::net::{Ipv4Addr, SocketAddrV4};

use bytes::Bytes;
use http::Method;

pub use super::credential::Credential;
use super::error::Error;
use crate::runtime::BoxFuture;
use crate::state::Cidr;

/// The name by which clients verify an API server. No worker can get a certificate for a name.
pub const API_NAME: &str = "kubernetes.default.svc";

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
    /// The subnet of this machine. `None` if the operator's plugin routes and masquerades.
    pub own: Option<Cidr>,
    /// The subnet and the address of each other machine.
    pub routes: Vec<(Cidr, Ipv4Addr)>,
}

/// A change of the machine. Each one may be repeated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MachineChange {
    /// Sets forwarding, the DNS address, the masquerading rule, and exactly these routes.
    SetNetwork(Network),
    /// Checks that containerd responds, and imports the pause image if the machine has it.
    PrepareRuntime,
    /// Kills all containers.
    RemovePods,
    /// Removes routes, bridge, rules and the DNS address.
    RemoveNetwork,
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

    /// Changes the machine within a bounded time.
    fn perform(&self, change: MachineChange) -> BoxFuture<'_, Result<(), Error>>;
}
