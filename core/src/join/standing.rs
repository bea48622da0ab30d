//! Asks whether a node still belongs to its cluster.
//!
//! Members refuse the certificate of a removed node and of an older epoch, so the node asks as a
//! stranger. It stops on what it hears, so it believes little:
//!
//! * A newer epoch counts only if it stands in a certificate that the cluster's CA has signed.
//! * A removal counts only from a voter that proves its admitted key, and only if no other voter
//!   denies it. A voter that lies could do worse as a leader.
//!
//! Spares are not asked, and a stranger at a member's address has no such certificate.

use std::collections::BTreeMap;

use futures_util::future::join_all;

use super::driver::{CONNECT, client};
use super::line::JoinLine;
use crate::ids::{ClusterId, Epoch, NodeId};
use crate::membership::MemberView;
use crate::proto::join::HelloRequest;
use crate::runtime;
use crate::tls::handshake::connect_as_stranger;
use crate::tls::name::public_key;
use crate::tls::peer::judge;
use crate::tls::{KeyHash, PeerIdentity};

/// Why a node does not belong to its cluster any more.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Expulsion {
    /// The node was removed.
    Removed,
    /// The cluster was recovered without the node. Holds the new epoch.
    Recovered(Epoch),
}

/// What runs at the address of a member.
#[derive(Clone, Debug)]
pub enum Greeting {
    /// A node of the cluster.
    Node {
        /// The content of its certificate.
        identity: PeerIdentity,
        /// Whether it says that the asking node was removed. `None` if it did not say.
        removed: Option<bool>,
    },
    /// A server whose certificate is not trusted, such as a member after a rotation of the CAs.
    Untrusted,
}

/// Asks the other members with data about `node`. Silent ones are left out.
pub async fn greet_holders(view: &MemberView, node: NodeId) -> BTreeMap<NodeId, Greeting> {
    let keys = view.trusted.iter().filter_map(|ca| public_key(ca).ok());
    let pins = &keys.map(|key| key.hash()).collect::<Vec<_>>();
    let asked = view.holders(node).into_iter().map(|member| async move {
        let addresses = &view.members[&member].peer_addresses;
        Some((member, greet(addresses, view.cluster, pins, node).await?))
    });
    join_all(asked).await.into_iter().flatten().collect()
}

/// The expulsion that `greetings` prove to a node with this `view`, if any.
#[must_use]
pub fn expulsion(view: &MemberView, greetings: &BTreeMap<NodeId, Greeting>) -> Option<Expulsion> {
    let (voters, mut said) = (view.voters(), Vec::new());
    for greeting in greetings.values() {
        let Greeting::Node { identity, removed } = greeting else {
            continue;
        };
        if identity.epoch > view.epoch {
            return Some(Expulsion::Recovered(identity.epoch));
        }
        if voters.contains(&identity.node) && judge(view, identity).is_ok() {
            said.extend(*removed);
        }
    }
    (said.contains(&true) && !said.contains(&false)).then_some(Expulsion::Removed)
}

/// Whether the members named in a join line report that a node no longer belongs to them: the node
/// was removed, or the cluster has a newer epoch. `false` when no member responds.
pub async fn is_given_up(line: &JoinLine, own: &PeerIdentity) -> bool {
    let addresses: Vec<_> = line.addresses.iter().map(ToString::to_string).collect();
    match greet(&addresses, line.cluster, &line.pins, own.node).await {
        Some(Greeting::Node { identity, removed }) => {
            removed == Some(true) || identity.epoch > own.epoch
        }
        Some(Greeting::Untrusted) | None => false,
    }
}

/// Says hello as a stranger at each address, until a node of the cluster responds.
async fn greet(
    addresses: &[String],
    cluster: ClusterId,
    pins: &[KeyHash],
    node: NodeId,
) -> Option<Greeting> {
    let mut found = None;
    for address in addresses {
        let dialled = connect_as_stranger(address, cluster, pins.to_vec());
        let stream = match runtime::timeout(CONNECT, dialled).await {
            Ok(Ok((stream, _))) => stream,
            Ok(Err(error)) => {
                let cause = error.get_ref().and_then(|cause| cause.downcast_ref());
                if matches!(cause, Some(rustls::Error::InvalidCertificate(_))) {
                    found.get_or_insert(Greeting::Untrusted);
                }
                continue;
            }
            Err(_elapsed) => continue,
        };
        let certificate = stream.get_ref().1.peer_certificates()?.first()?;
        let identity = PeerIdentity::from_certificate(certificate).ok()?;
        let mut request = tonic::Request::new(HelloRequest {
            cluster: cluster.0,
            node: node.0,
            wall_ms: runtime::wall().millis(),
        });
        request.set_timeout(CONNECT);
        let hello = client(stream).hello(request).await;
        let removed = hello.ok().map(|hello| hello.get_ref().removed);
        found = Some(Greeting::Node { identity, removed });
        if removed.is_some() {
            break;
        }
    }
    found
}
