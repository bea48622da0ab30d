//! An operator rotates the cluster's CAs, and a thief tries the old signing key afterwards.

use std::sync::Arc;
use std::time::Duration;

use quorate::join::identity_files::IdentityFiles;
use quorate::membership::MemberView;
use quorate::node::NodeHandle;
use quorate::proto::admin::RotateCaRequest;
use quorate::proto::store::RotationPhase;
use quorate::tls::Authority;

use super::Cluster;
use crate::engine::Engine;
use crate::host::HostId;
use crate::intruders::{INTRUDERS, try_stolen_key};
use crate::liveness::NotYet;
use crate::trace::Place;
use crate::world::{Outcome, Pending, SimulatedTime as _, World as _};

/// The time for clients. Simulated clients have no certificates.
const GRACE_MS: u64 = 500;
/// How long the operator waits for a rotation to show before asking again.
const REPEAT_AFTER: Duration = Duration::from_secs(5);
/// How long the thief stays.
const VISIT: Duration = Duration::from_secs(2);

/// A rotation that was asked for and is not done.
pub(super) struct RotationRequest {
    /// The node that was asked first.
    host: HostId,
    /// The generation of the CAs that have to go.
    generation: u64,
    /// A copy of their keys, from the disk of that node.
    stolen: Pending<Option<Authority>>,
    /// When the request is repeated.
    again: Duration,
}

impl<E: Engine> Cluster<'_, E> {
    /// Begins a rotation. It is done later, while the cluster runs.
    pub(super) fn rotate(&mut self) -> Outcome {
        if self.rotation.is_some() {
            return Outcome::Skipped("a rotation is in progress");
        }
        let Some((host, inner)) = self.leading_node() else {
            return Outcome::Skipped("there is no leader");
        };
        let (view, files) = (inner.view().get(), IdentityFiles::of(inner.directory()));
        let generation = view.keys.generation();
        let stolen = self.world.spawn(host, async move {
            let current = view.keys.current.as_ref()?;
            let mut signers = files.parts().ok()?.signers(&view).into_iter();
            signers.find(|signer| signer.is(current))
        });
        self.rotation = Some(RotationRequest {
            host,
            generation,
            stolen,
            again: self.world.now(),
        });
        self.drive_rotation();
        Outcome::Installed
    }

    /// Repeats the request until a node shows the rotation. Lets the thief in when it is done.
    pub(super) fn drive_rotation(&mut self) {
        let Some(mut request) = self.rotation.take() else {
            return;
        };
        let up = self.nodes.iter();
        let up: Vec<_> = up
            .filter_map(|host| Some((*host, self.inner(*host)?)))
            .collect();
        let views = up.iter().map(|(_, inner)| inner.view().get());
        let views: Vec<Arc<MemberView>> = views.collect();
        let is_new = |view: &Arc<MemberView>| view.keys.generation() > request.generation;
        let is_done = |view: &Arc<MemberView>| is_new(view) && view.keys.rotation.is_none();
        if let Some(view) = views.iter().find(|view| is_done(view)) {
            let place = Place::Host(request.host);
            self.world.count(place, "ca-rotated", String::new());
            let done = up.iter().zip(&views).filter(|(_, view)| is_done(view));
            let targets = done.map(|((_, inner), _)| inner.identity().node).collect();
            if let Some(stolen) = request.stolen.take().flatten() {
                let thief = try_stolen_key(self.visit(VISIT), stolen, Arc::clone(view), targets);
                let _not_awaited = self.world.spawn(INTRUDERS, thief);
            }
            return;
        }
        let has_begun = views
            .iter()
            .any(|view| is_new(view) || view.keys.rotation.is_some());
        let asked = self.leading_node();
        // The time for clients ends by the members' clocks, which may differ by minutes. The
        // operator does not wait for those, and repeats the command with `--now`.
        let waits_for_clients = views
            .iter()
            .any(|view| view.keys.phase() == RotationPhase::Clients);
        if has_begun && !waits_for_clients {
            request.again = self.world.now() + REPEAT_AFTER;
        }
        if let Some((host, inner)) = asked.filter(|_| self.world.now() >= request.again) {
            let grace_ms = if has_begun { 0 } else { GRACE_MS };
            let _not_awaited = self.world.spawn(host, ask(inner, grace_ms));
            request.again = self.world.now() + REPEAT_AFTER;
        }
        self.rotation = Some(request);
    }

    /// Checks that no rotation is pending.
    pub(super) fn rotation_done(&self) -> Result<(), NotYet> {
        let pending = self.rotation.as_ref();
        pending.map_or(Ok(()), |it| {
            Err(NotYet::Unchanged(it.host, "rotated the CAs"))
        })
    }
}

async fn ask(inner: Arc<NodeHandle>, grace_ms: u64) -> bool {
    let grace_ms = Some(grace_ms);
    inner.rotate_ca(RotateCaRequest { grace_ms }).await.is_ok()
}
