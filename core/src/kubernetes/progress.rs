//! How far a member's programs have followed the state, and whose API server restarts next.
//!
//! Two changes need a restart of all API servers, and cannot be undone: the removal of a member,
//! whose watches stay open until then, and a step of the encryption of Secrets. Their order needs
//! no leader and no write. Each control plane waits until those before it are ready again.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;

use super::context::{Context, Seated, api_server};
use super::decide::{Run, Seen};
use super::host::{Program, Request};
use super::plan::Plan;
use super::rollout;
use crate::ids::NodeId;
use crate::membership::MemberView;
use crate::proto::join::{ProgressRequest, ProgressResponse};
use crate::proto::store::Seat;
use crate::raft::rpc::peers::with_timeout;
use crate::runtime;
use crate::state::kubernetes::ROLLOUT_LEVEL;

const INTERVAL: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_secs(3);
const LARGEST_RESPONSE: usize = 16 << 10;
/// How long a restart waits for each other API server. One that never becomes ready must not keep
/// the watches of a removed member open.
const TURN_TIMEOUT: Duration = Duration::from_secs(45);
/// A program has accepted its settings when it has run for this long. An API server has accepted
/// them when it is ready.
const TRIAL: Duration = Duration::from_secs(10);
/// A program has refused its settings when it has ended this often. One end is normal for a program
/// whose API server restarts.
const ENDS: u32 = 3;

/// The responses of the members that have sent one.
pub(super) type Responses = BTreeMap<NodeId, ProgressResponse>;

/// What the supervisor knew at its last step.
#[derive(Clone, Default)]
pub(super) struct Running {
    pub(super) plan: Arc<Plan>,
    pub(super) seen: BTreeMap<Program, Seen>,
}

impl Running {
    /// The process of a program, if it has the plan's settings and has passed a probe.
    pub(super) fn current(&self, program: Program) -> Option<Run> {
        let (launch, run) = (
            self.plan.launches.get(&program)?,
            self.seen.get(&program)?.run?,
        );
        let is_alive = run.alive.is_some() || launch.liveness.is_none();
        let is_current = run.fingerprint == launch.fingerprint && run.terminated.is_none();
        (is_alive && is_current).then_some(run)
    }
}

/// A number that grows whenever all API servers have to restart.
pub(super) fn api_epoch(view: &MemberView) -> u64 {
    let removals = view.tombstones.values().map(|it| it.removed_index);
    let key = view
        .kubernetes
        .as_ref()
        .and_then(|it| it.encryption.as_ref());
    1 + removals.max().unwrap_or(0) + key.map_or(0, |key| key.step)
}

/// The progress of this node.
pub(super) async fn own(context: &Context) -> ProgressResponse {
    let (view, running) = (context.view(), context.findings().running.clone());
    let mut response = ProgressResponse {
        rollout_step: running.plan.rollout_step,
        has_accepted: true,
        ..ProgressResponse::default()
    };
    if let Some(me) = Seated::of(&view, context.me())
        && let (Some(server), Some(run)) =
            (api_server(&me.seat), running.current(Program::ApiServer))
    {
        // The balancer may still count the process before this one as ready.
        let request = Request::get(server, Some(me.keys.cluster_ca.clone()), "/readyz");
        if context.probe(request).await {
            response.ready_epoch = run.epoch;
        }
    }
    super::api_address::add_progress(context, &view, &mut response);
    let changed = view.kubernetes.iter().flat_map(rollout::changed_programs);
    for program in changed.filter(|it| running.plan.launches.contains_key(it)) {
        let has_accepted = match program {
            Program::ApiServer => response.ready_epoch != 0,
            _ => running
                .current(program)
                .is_some_and(|run| runtime::now() - run.started >= TRIAL),
        };
        response.has_accepted &= has_accepted;
        if let Some(seen) = running
            .seen
            .get(&program)
            .filter(|it| it.ends >= ENDS && !has_accepted)
            && let Some((_, how)) = &seen.last_end
        {
            response.failure = format!("{program}: {how}");
        }
    }
    response
}

/// Asks these members for their progress.
pub(super) async fn gather(context: &Context, nodes: Vec<NodeId>) -> Responses {
    let calls = Vec::from_iter(nodes.iter().map(|node| ask(context, *node)));
    let responses = nodes.into_iter().zip(join_all(calls).await);
    responses
        .filter_map(|(node, response)| Some((node, response?)))
        .collect()
}

async fn ask(context: &Context, node: NodeId) -> Option<ProgressResponse> {
    if node == context.me() {
        return Some(own(context).await);
    }
    let client = context.node.replica().peers().membership(node);
    let mut client = client.max_decoding_message_size(LARGEST_RESPONSE);
    let call = client.progress(with_timeout(ProgressRequest {}, TIMEOUT));
    Some(
        runtime::timeout(TIMEOUT, call)
            .await
            .ok()?
            .ok()?
            .into_inner(),
    )
}

/// Tells the supervisor when it may restart an outdated API server.
pub(super) async fn take_turns(context: Arc<Context>) {
    let mut since = runtime::now();
    loop {
        runtime::sleep(INTERVAL).await;
        let view = context.view();
        let run = context
            .findings()
            .running
            .seen
            .get(&Program::ApiServer)
            .and_then(|it| it.run);
        let is_outdated = run.is_some_and(|run| run.epoch < api_epoch(&view));
        let Some(me) = Seated::of(&view, context.me()).filter(|_| is_outdated) else {
            since = runtime::now();
            continue;
        };
        let responses = gather(&context, other_servers(&me)).await;
        if has_turn(&me, &responses, runtime::now() - since) {
            context.findings().due_epoch = api_epoch(&view);
        }
    }
}

fn other_servers(me: &Seated<'_>) -> Vec<NodeId> {
    let is_other = |seat: &&Seat| seat.api_minor != 0 && seat.node != me.seat.node;
    me.seats
        .iter()
        .filter(is_other)
        .map(|seat| NodeId(seat.node))
        .collect()
}

/// Whether the earlier API servers have restarted and all are ready, or the time for that is over.
pub(super) fn has_turn(me: &Seated<'_>, responses: &Responses, waited: Duration) -> bool {
    let (mut timeout, mut are_ready) = (TURN_TIMEOUT, true);
    for node in other_servers(me) {
        let mut epoch = 1;
        if node.0 < me.seat.node {
            epoch = api_epoch(me.view);
            timeout += TURN_TIMEOUT;
        }
        are_ready &= match responses.get(&node) {
            Some(response) => response.ready_epoch >= epoch,
            // The member is away, unless it is too old to know the call.
            None => me
                .view
                .members
                .get(&node)
                .is_none_or(|it| it.feature_level >= ROLLOUT_LEVEL),
        };
    }
    are_ready || waited >= timeout
}
