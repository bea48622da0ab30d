//! The files and command lines of one node, as a pure function of its settings, the member view
//! and its keys.

use std::collections::BTreeMap;
use std::net::SocketAddrV4;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use super::context::{Held, Seated};
use super::credential::Credential;
use super::decide::Fact;
use super::host::{API_NAME, Network, Program, Request};
use super::local::Local;
use super::purpose::Purpose;
use super::{arguments, control_plane, pods};
use crate::tls::pem::certificate_to_pem;

/// The kubeconfig of `quorate kubectl`, below [`Local::directory`]. It names the balancer.
pub const ADMIN_CONFIG: &str = "etc/admin.conf";
/// The kubeconfig of `quorate kubeconfig`. It has a context for each API server.
pub const REMOTE_CONFIG: &str = "etc/remote.conf";
/// The subdirectories that hold only files of the plan.
pub(super) const FOLDERS: [&str; 3] = ["etc", "etc-kubelet", "net.d"];

/// How a program runs.
#[derive(Clone, Debug)]
pub(super) struct Launch {
    pub(super) arguments: Vec<String>,
    /// The hash of all that the program reads only at its start. Another hash means a restart.
    pub(super) fingerprint: [u8; 32],
    /// The facts that its start waits for.
    pub(super) needs: &'static [Fact],
    /// A request that succeeds unless the program hangs.
    pub(super) liveness: Option<Request>,
    /// A higher number means a restart in turn. See [`api_epoch`](super::progress::api_epoch).
    pub(super) epoch: u64,
}

/// What should be on a machine.
#[derive(Clone, Default)]
pub(super) struct Plan {
    /// The content of each file, by its path below [`Local::directory`].
    pub(super) files: BTreeMap<String, String>,
    pub(super) launches: BTreeMap<Program, Launch>,
    pub(super) network: Option<Network>,
    /// The generation of the keys that its programs trust.
    pub(super) generation: u64,
    /// The step of the rollout whose settings it has.
    pub(super) rollout_step: u64,
}

impl Plan {
    /// `None` while a key or a certificate is missing.
    pub(super) fn of(local: &Local, me: Seated<'_>, held: &Held) -> Option<Self> {
        let mut draft = Draft {
            local,
            me,
            held,
            plan: Self::default(),
            read: Sha256::new(),
        };
        if me.seat.api_minor != 0 {
            control_plane::add(&mut draft)?;
        }
        if let Some(machine) = &local.pods {
            pods::add(&mut draft, machine)?;
        }
        draft.plan.generation = me.keys.generation;
        let rollout = me.view.kubernetes.as_ref()?.rollout.as_ref();
        draft.plan.rollout_step = rollout.map_or(0, |it| it.step);
        Some(draft.plan)
    }

    /// What stays in force while there is no new plan. No program may go on with replaced keys.
    pub(super) fn fallback(&self, generation: u64) -> Self {
        let mut plan = self.clone();
        if generation != self.generation {
            plan.launches.retain(|it, _| *it == Program::Containerd);
            // Programs that do not run have accepted no settings.
            plan.rollout_step = 0;
        }
        plan
    }
}

/// A plan in the making. Files count for the fingerprint of the next program that is launched.
pub(super) struct Draft<'a> {
    pub(super) local: &'a Local,
    pub(super) me: Seated<'a>,
    pub(super) held: &'a Held,
    pub(super) plan: Plan,
    read: Sha256,
}

impl<'a> Draft<'a> {
    /// The absolute form of a path below the directory.
    pub(super) fn path(&self, name: &str) -> String {
        self.local.directory.join(name).display().to_string()
    }

    /// Adds a file that its program reads only at its start. Returns its path.
    pub(super) fn file(&mut self, name: &str, content: String) -> String {
        self.read.update(&content);
        self.reloaded_file(name, content)
    }

    /// Adds a file whose change needs no restart. Returns its path.
    pub(super) fn reloaded_file(&mut self, name: &str, content: String) -> String {
        self.plan.files.insert(name.to_owned(), content);
        self.path(name)
    }

    /// Adds the certificate of the cluster's CA. Returns its path.
    pub(super) fn authority(&mut self) -> String {
        let pem = certificate_to_pem(&self.me.keys.cluster_ca[..].into());
        self.file("etc/ca.crt", pem)
    }

    /// The credential for `purpose`, if it fits the member view.
    pub(super) fn credential(&self, purpose: Purpose) -> Option<&'a Credential> {
        let (subject, authority) = (purpose.subject(&self.me)?, purpose.authority(self.me.keys));
        let credential = self.held.credentials.get(&purpose);
        credential.filter(|credential| credential.fits(&subject, authority))
    }

    /// The path of a credential that its program reloads by itself.
    pub(super) fn reloaded_credential(&self, purpose: Purpose) -> Option<String> {
        self.credential(purpose).map(|_| self.path(&purpose.file()))
    }

    /// A kubeconfig with a context for each of the named servers. The first one is current.
    pub(super) fn kubeconfig(
        &self,
        purpose: Purpose,
        servers: &[(&str, SocketAddrV4)],
    ) -> Option<String> {
        let credential = self.credential(purpose)?;
        let user = &credential.subject.name;
        let authority = certificate_to_pem(&self.me.keys.cluster_ca[..].into());
        let cluster = |(name, address): &(&str, SocketAddrV4)| {
            json!({"name": name, "cluster": {
                "server": format!("https://{address}"),
                "tls-server-name": API_NAME,
                "certificate-authority-data": BASE64.encode(&authority),
            }})
        };
        let context = |(name, _): &(&str, SocketAddrV4)| json!({"name": name, "context": {"cluster": name, "user": user}});
        let clusters: Value = servers.iter().map(cluster).collect();
        let contexts: Value = servers.iter().map(context).collect();
        let current = servers.first()?.0;
        let config = json!({
            "apiVersion": "v1",
            "kind": "Config",
            "current-context": current,
            "clusters": clusters,
            "contexts": contexts,
            "users": [{"name": user, "user": {
                "client-certificate-data": BASE64.encode(credential.certificate_pem()),
                "client-key-data": BASE64.encode(credential.key_pem()),
            }}],
        });
        Some(format!("{config:#}\n"))
    }

    /// Adds a program's kubeconfig, whose context is `local`. Returns its path.
    pub(super) fn login(&mut self, purpose: Purpose, server: SocketAddrV4) -> Option<String> {
        let config = self.kubeconfig(purpose, &[("local", server)])?;
        Some(self.file(&format!("etc/{}.conf", purpose.name()), config))
    }

    pub(super) fn launch(
        &mut self,
        program: Program,
        mut arguments: Vec<String>,
        needs: &'static [Fact],
        liveness: Option<Request>,
    ) -> &mut Launch {
        for further in [&self.me.settings.arguments, &self.local.options.arguments] {
            arguments.extend(arguments::of(further, program).map(str::to_owned));
        }
        let mut read = std::mem::take(&mut self.read);
        read.update(arguments.join("\0"));
        let launch = Launch {
            arguments,
            fingerprint: read.finalize().into(),
            needs,
            liveness,
            epoch: 0,
        };
        self.plan.launches.entry(program).or_insert(launch)
    }
}
