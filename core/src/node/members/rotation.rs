//! Rotates the cluster's CAs: the operator's request on any node, and the steps on the leader.
//!
//! `membership/rotation.rs` decides each step. Nothing here has to survive a crash, except the new
//! keys, which are on the leader's disk before the cluster hears of them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tonic::Status;

use super::admission::{change_keys, refusal, wait_for_first_command};
use super::member_clocks::MemberClocks;
use super::signing_key::SigningKey;
use super::status_board::StatusBoard;
use crate::ids::NodeId;
use crate::join::bootstrap;
use crate::membership::MemberView;
use crate::membership::rotation::{KeyStatus, RotationStep, plan_rotation};
use crate::membership::status::ReceivedStatus;
use crate::node::context::NodeContext;
use crate::node::lasting_failure::LastingFailure;
use crate::proto::admin::{Done, RotateCaRequest};
use crate::proto::peer::KeyReport;
use crate::proto::store::key_change::Change;
use crate::proto::store::{AuthoritiesAdd, RotationAdvance, RotationRequest};
use crate::runtime::{self, WallTime, fault_point};
use crate::tls::{Authority, TlsError};

/// How long clients of the old CA are served, unless the operator says otherwise.
const DEFAULT_GRACE: Duration = Duration::from_hours(24);
/// The longest such time. A client's certificate is valid for a year by default.
const LONGEST_GRACE: Duration = Duration::from_hours(365 * 24);
/// How long the operator's call waits for the members.
const MEMBERS_TIMEOUT: Duration = Duration::from_secs(40);
/// How long it waits for a lost member, which may just have been started again.
const ABSENT_TIMEOUT: Duration = Duration::from_secs(2);
/// Interval between two rounds while a rotation waits for members.
const ROUND: Duration = Duration::from_millis(250);
/// The longest interval between two rounds while a rotation waits for clients.
const CLIENTS_ROUND: Duration = Duration::from_secs(60);

/// Begins rotations, and drives them while this node leads.
pub(crate) struct Rotator {
    pub(crate) node: Arc<NodeContext>,
    pub(crate) signing_key: Arc<SigningKey>,
    pub(crate) status: Arc<StatusBoard>,
    pub(crate) clocks: Arc<MemberClocks>,
}

impl Rotator {
    /// Begins a rotation or changes the one in progress. Returns when the members use the new CAs
    /// and, without a grace period, when the old ones are gone.
    ///
    /// # Errors
    /// When the cluster does not take the request, or the rotation waits for members. The rotation
    /// continues in the second case.
    pub(crate) async fn rotate(&self, asked: RotateCaRequest) -> Result<Done, Status> {
        self.node.refuse_as_spare()?;
        let grace = asked.grace_ms.map_or(DEFAULT_GRACE, Duration::from_millis);
        if grace > LONGEST_GRACE {
            return Err(Status::invalid_argument(
                "the grace period is 365 days at most",
            ));
        }
        let request = RotationRequest {
            grace_ms: u64::try_from(grace.as_millis()).unwrap_or(u64::MAX),
            keeps_grace: asked.grace_ms.is_none(),
        };
        wait_for_first_command(&self.node).await;
        let requested = change_keys(&self.node, Change::Request(request), runtime::wall()).await;
        requested.map_err(refusal)?;
        self.node.catch_up().await?;
        self.wait_for_members().await
    }

    async fn wait_for_members(&self) -> Result<Done, Status> {
        let began = runtime::now();
        loop {
            let view = self.node.members.newest_view();
            let is_last = view.keys.rotation.as_ref().is_none_or(|it| it.grace_ms > 0);
            if view.keys.admits_nodes() && is_last {
                return Ok(done(&view));
            }
            let status = self.status.status().await.unwrap_or_default();
            let keys = ReceivedStatus::parse(&status.json).keys;
            // The leader's status may be older than the removal of a member.
            let is_member = |name: &&str| view.members.values().any(|row| row.name == *name);
            let [late, absent] = [&keys.waits_for, &keys.absent]
                .map(|names| Vec::from_iter(names.iter().map(String::as_str).filter(is_member)));
            let waited = runtime::now() - began;
            if !absent.is_empty() && waited >= ABSENT_TIMEOUT {
                return Err(Status::unavailable(format!(
                    "the rotation waits for absent members, and the old CA stays valid until they return: {}. To go on \
                     without them, repeat the command with --skip {}. That removes them, so they need a new join line",
                    absent.join(", "),
                    absent.join(" --skip "),
                )));
            }
            if waited >= MEMBERS_TIMEOUT {
                let late = if late.is_empty() {
                    vec!["a leader"]
                } else {
                    late
                };
                return Err(Status::unavailable(format!(
                    "the rotation goes on, and waits for: {}. `quorate status` shows where it is",
                    late.join(", ")
                )));
            }
            runtime::sleep(ROUND).await;
        }
    }

    /// Carries out the steps of every rotation while this node leads.
    pub(crate) async fn run(&self) {
        let mut views = self.node.replica.peers().shared_view().subscribe();
        let (mut reports, mut failure) = (BTreeMap::new(), LastingFailure::default());
        while views
            .wait_for(|view| view.keys.rotation.is_some())
            .await
            .is_ok()
        {
            let mut pause = ROUND;
            if self.node.replica.leads() {
                match self.round(&mut reports).await {
                    Ok(wait) => {
                        failure.ends();
                        pause = wait;
                    }
                    Err(error) if failure.begins(&error) => {
                        tracing::warn!(error, "a step of the CA rotation failed; it is retried");
                    }
                    Err(_) => {}
                }
            }
            let rotation = views.borrow().keys.rotation.clone();
            let changed = views.wait_for(|view| view.keys.rotation != rotation);
            let _ = runtime::timeout(pause, changed).await;
        }
    }

    /// Takes one step. Returns the time until the next round.
    async fn round(&self, reports: &mut BTreeMap<NodeId, KeyReport>) -> Result<Duration, String> {
        // A new leader may not have applied the last step of the old one.
        let caught_up = self.node.catch_up().await;
        caught_up.map_err(|status| status.message().to_owned())?;
        let me = self.node.identity().node;
        let signing_time = self
            .clocks
            .signing_time()
            .await
            .map_err(|error| error.to_string())?;
        let now = self.clocks.now().await;
        self.ask(reports).await;
        let view = self.node.members.newest_view();
        reports.insert(me, self.status.key_report());
        let step = plan_rotation(&view, me, reports, now);
        self.status.set_late(match &step {
            Some(RotationStep::WaitFor(late)) => late.clone(),
            Some(RotationStep::HandOver(voter)) => vec![*voter],
            _ => Vec::new(),
        });
        let change = match step {
            None | Some(RotationStep::WaitFor(_)) => return Ok(ROUND),
            Some(RotationStep::WaitUntil(end)) => {
                let left = Duration::from_millis(end.millis() - now.millis());
                return Ok(left.min(CLIENTS_ROUND));
            }
            Some(RotationStep::HandOver(voter)) => {
                self.signing_key.hand_over_next(voter).await?;
                return Ok(Duration::ZERO);
            }
            Some(RotationStep::Create) => self.create(&view, signing_time)?,
            Some(RotationStep::Advance) => Change::Advance(RotationAdvance {
                phase: view.keys.phase().into(),
                generation: view.keys.newest().map_or(0, |cas| cas.generation),
            }),
        };
        fault_point!("buggify/rotation.decided");
        let changed = change_keys(&self.node, change, now).await;
        changed.map_err(|error| error.to_string())?;
        fault_point!("buggify/rotation.advanced");
        let view = self.node.members.newest_view();
        let phase = KeyStatus::of(&view, &[], &[]).rotation.unwrap_or("done");
        tracing::info!(phase, "the CA rotation has taken a step");
        Ok(Duration::ZERO)
    }

    /// Asks the other members for their reports, while the rotation depends on them. A member that
    /// does not respond keeps its last report, which describes its disk.
    async fn ask(&self, reports: &mut BTreeMap<NodeId, KeyReport>) {
        let (peers, view) = (self.node.replica.peers(), self.node.members.newest_view());
        reports.retain(|node, _| view.members.contains_key(node));
        if view.keys.admits_nodes() {
            return;
        }
        // Spare-only members are asked too, because each phase waits for every member.
        let me = peers.identity().node;
        let others = view.members.keys().copied().filter(|node| *node != me);
        let others: Vec<NodeId> = others.collect();
        let asked = others.into_iter().map(|node| async move {
            let timeout = peers.pace().timing_to(node).request_timeout();
            let report = peers.report(node, timeout).await?;
            Some((node, report.keys?))
        });
        reports.extend(join_all(asked).await.into_iter().flatten());
    }

    /// Creates the next CAs and keeps their keys. Returns the command that announces them.
    fn create(&self, view: &MemberView, now: WallTime) -> Result<Change, String> {
        let text = |error: TlsError| error.to_string();
        let next = Authority::create(view.cluster, bootstrap::key(), bootstrap::serial(), now);
        let next = next.map_err(text)?;
        let cross = self.signing_key.get().map(|old| {
            let (old, next) = (old.clients(), next.clients());
            old.cross_sign(next, bootstrap::serial(), now)
        });
        let cross = cross.transpose().map_err(text)?;
        let add = AuthoritiesAdd {
            next: Some(next.certificates()),
            cross_certificate: cross.map_or_else(Vec::new, |der| der.to_vec()).into(),
            holder: self.node.identity().node.0,
        };
        let kept = self.signing_key.keep(next);
        kept.map_err(|error| format!("the new key cannot be kept: {error}"))?;
        Ok(Change::Add(add))
    }
}

/// What the operator has to know when the members use the new CAs.
fn done(view: &MemberView) -> Done {
    let clients = match KeyStatus::of(view, &[], &[]).clients_until_ms {
        Some(until) => format!(
            "Give every client new files from `quorate client-cert`, ca.crt included, by {}. Until then the old CA \
             still opens the client port; `quorate rotate-ca --now` ends that at once",
            WallTime::from_millis(until)
        ),
        None => "The old CA opens nothing any more. Give every client new files from `quorate client-cert`, \
                 ca.crt included"
            .to_owned(),
    };
    let again = match view.keys.rotation.as_ref().is_some_and(|it| it.repeat) {
        true => ". A removed node has held the new key too, so another rotation follows then",
        false => "",
    };
    Done {
        text: format!(
            "The members use a new CA, and all open join lines have ended. {clients}{again}"
        ),
    }
}
