//! The supervisor of Kubernetes on one machine, and what happens behind its back.

use std::path::PathBuf;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{Either, select};
use parking_lot::Mutex;
use quorate::event::Event;
use quorate::kubernetes::{Ending, Kubernetes, Local, Options, Pods};
use quorate::node::NodeHandle;
use quorate::proto::store::KubernetesSettings;
use quorate::runtime;
use quorate::storage::data_dir::KUBERNETES;

use super::fake::{Fakes, HostState, Machine, Versions};
use super::fake_network::API_ADDRESS;
use super::service::SharedOperator;
use crate::host::HostId;

/// The time between two chances of a mishap.
const MISHAP_EVERY: Duration = Duration::from_secs(2);

/// A running supervisor.
pub(super) struct Supervised {
    /// `None` after the member was removed.
    kubernetes: Option<Kubernetes>,
    node: Arc<NodeHandle>,
    host: HostId,
    fakes: Arc<Mutex<Fakes>>,
}

impl Supervised {
    /// Starts Kubernetes beside a node.
    pub(super) fn start(node: Arc<NodeHandle>, host: HostId, operator: &SharedOperator) -> Self {
        let fakes = Arc::clone(&operator.lock().fakes);
        let is_worker = operator.lock().worker == Some(host);
        let versions = fakes.lock().installed.get(&host).copied();
        let versions = versions.unwrap_or(Versions::FIRST);
        let local = Local {
            directory: node.config().data_dir.join(KUBERNETES),
            store: "unix:///pretended".to_owned(),
            enable: Some(KubernetesSettings {
                pod_range: "172.16.0.0/16".to_owned(),
                service_range: "172.17.0.0/16".to_owned(),
                api_address: API_ADDRESS.to_string(),
                ..KubernetesSettings::default()
            }),
            options: Options {
                keeps_secrets_plain: node.identity().cluster.0.is_multiple_of(2),
                ..Options::default()
            },
            node_ip: None,
            machine_ip: None,
            api_port: 6443,
            has_health_ports: true,
            api_minor: versions.api,
            version: format!("1.{}.0", versions.api),
            pods: Some(Pods {
                minor: versions.kubelet,
                ..Pods::default()
            }),
        };
        let machine = Machine {
            node: Arc::clone(&node),
            host,
            directory: local.directory.clone(),
            is_worker,
            versions,
            fakes: Arc::clone(&fakes),
            running: Arc::default(),
        };
        // The machine may have booted.
        let member = node.identity().node.0;
        fakes.lock().hosts.insert(
            host,
            HostState {
                member,
                ..HostState::default()
            },
        );
        let kubernetes = Some(Kubernetes::start(
            Arc::clone(&node),
            Arc::new(machine),
            local,
            None,
        ));
        fakes.lock().host(host).reporter = kubernetes.as_ref().map(Kubernetes::reporter);
        Self {
            kubernetes,
            node,
            host,
            fakes,
        }
    }

    /// Causes mishaps until `end` completes. The supervisor of a removed member cleans its machine.
    pub(super) async fn until<T>(&mut self, end: impl Future<Output = T>) -> T {
        let mut end = pin!(end);
        let is_removed = async {
            while runtime::timeout(MISHAP_EVERY, self.node.wait_gone())
                .await
                .is_err()
            {
                if let Some(path) = self.mishap().await {
                    runtime::observe(|| Event::Recovered { path });
                }
            }
        };
        if let Either::Left((ended, _)) = select(&mut end, pin!(is_removed)).await {
            return ended;
        }
        self.fakes.lock().host(self.host).is_cleaning = true;
        self.stop(Ending::Removed).await;
        let file = self.files().pop().map(|path| path.display().to_string());
        let state = std::mem::take(self.fakes.lock().host(self.host));
        let pods = state.has_pods.then(|| "pods".to_owned());
        let left = state.network.map(|_| "routes".to_owned()).or(pods).or(file);
        self.fakes
            .lock()
            .leftovers
            .extend(left.map(|left| (self.host, left)));
        runtime::observe(|| Event::Recovered {
            path: "kubernetes-cleaned",
        });
        end.await
    }

    pub(super) async fn stop(&mut self, ending: Ending) {
        if let Some(kubernetes) = self.kubernetes.take() {
            kubernetes.stop(ending).await;
        }
    }

    /// Takes something away before the heal, and returns the name of its count.
    async fn mishap(&self) -> Option<&'static str> {
        if self.fakes.lock().is_healed {
            return None;
        }
        match runtime::random() % 64 {
            48.. => {
                let request = super::fake_objects::command(runtime::random());
                let changed = self.kubernetes.as_ref()?.change_addon(request).await;
                changed.ok().map(|()| "kubernetes-addon-changed")
            }
            0..4 => {
                let lost = self.fakes.lock().host(self.host).network.take();
                lost.map(|_| "kubernetes-network-lost")
            }
            4..8 => {
                let files = self.files();
                let file = &files[(runtime::random() as usize).checked_rem(files.len())?];
                self.fakes.lock().reasons_for_keys +=
                    usize::from(file.to_string_lossy().contains("secrets"));
                runtime::disk()
                    .remove(file)
                    .ok()
                    .map(|()| "kubernetes-file-lost")
            }
            8 => {
                let existed = self.fakes.lock().nodes.remove(&self.host.to_string());
                existed.then_some("kubernetes-node-lost")
            }
            9..13 => {
                self.fakes.lock().reasons_for_keys += 1;
                let rotated = self.kubernetes.as_ref()?.rotate_keys().await;
                rotated.ok().map(|()| "kubernetes-keys-rotated")
            }
            44..48 => {
                let had = std::mem::take(&mut self.fakes.lock().host(self.host).has_service_rules);
                had.then_some("kubernetes-rules-lost")
            }
            32..44 => super::fake_settings::change(self.kubernetes.as_ref()?).await,
            _ => None,
        }
    }

    /// All files that the supervisor has written.
    fn files(&self) -> Vec<PathBuf> {
        let mut files = Vec::new();
        for folder in ["etc", "net.d", "pki"] {
            let folder = self.node.config().data_dir.join(KUBERNETES).join(folder);
            let names = runtime::disk().list(&folder).unwrap_or_default();
            files.extend(names.iter().map(|name| folder.join(name)));
        }
        files
    }
}
