//! The lines of `quorate status` about Kubernetes. The node that is asked calls every member, so
//! this needs neither a leader nor an API server.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Weak;
use std::time::Duration;

use futures_util::future::{join, join_all};
use serde_json::json;

use super::addons::health::{Survey, survey};
use super::connectivity::Connectivity;
use super::context::{Context, OwnNode};
use super::error::Error;
use super::host::Program;
use crate::ids::NodeId;
use crate::membership::MemberView;
use crate::proto::admin::KubernetesStatusReply;
use crate::proto::join::{ProgramsReply, ProgramsRequest};
use crate::raft::rpc::peers::with_timeout;
use crate::runtime;

const TIMEOUT: Duration = Duration::from_secs(1);
const LARGEST_REPLY: usize = 64 << 10;
const MOST_PROBLEMS: usize = 12;
const LONGEST_LINE: usize = 500;

/// Gathers the state of the cluster at one node.
#[derive(Clone)]
pub struct Reporter(pub(super) Weak<Context>);

impl Reporter {
    /// What `quorate status` shows. `None` after the node has ended.
    #[must_use]
    pub fn gather(self) -> runtime::BoxFuture<'static, Option<KubernetesStatusReply>> {
        Box::pin(async move { Some(gather(&*self.0.upgrade()?).await) })
    }
}

/// The state of this node's programs.
pub(super) fn own(context: &Context) -> ProgramsReply {
    let lacks_leader = context.node.leader().is_none();
    let view = context.view();
    let keys = view.kubernetes.as_ref().and_then(|it| it.keys.as_ref());
    let findings = context.findings();
    // The last probes may be those of a server that is being replaced.
    let is_current = keys.is_some_and(|it| it.generation == findings.running.plan.generation)
        && findings.running.current(Program::ApiServer).is_some();
    let problems = findings.problems.iter();
    ProgramsReply {
        version: context.local.version.clone(),
        network: Some(findings.network.report()),
        lacks_leader,
        api_ready: is_current && findings.servers.is_own_ready(),
        node_ready: findings.own_node == OwnNode::Ready && findings.has_pause_image,
        troubles: problems.map(|(part, it)| format!("{part}: {it}")).collect(),
    }
}

/// Asks all members, and sums up their replies.
pub(super) async fn gather(context: &Context) -> KubernetesStatusReply {
    let view = context.view();
    let nodes: Vec<NodeId> = view.members.keys().copied().collect();
    let mut calls = Vec::new();
    for node in &nodes {
        calls.push(ask(context, *node));
    }
    let (replies, survey) = join(join_all(calls), survey(context)).await;
    summarize(
        &view,
        context.me(),
        &nodes.into_iter().zip(replies).collect(),
        &survey,
    )
}

/// The state of a member's programs.
pub(super) async fn ask(context: &Context, node: NodeId) -> Result<ProgramsReply, Error> {
    if node == context.me() {
        return Ok(own(context));
    }
    let client = context.node.replica().peers().membership(node);
    let mut client = client.max_decoding_message_size(LARGEST_REPLY);
    let call = client.programs(with_timeout(ProgramsRequest {}, TIMEOUT));
    match runtime::timeout(TIMEOUT, call).await {
        Ok(Ok(reply)) => Ok(reply.into_inner()),
        Ok(Err(status)) => Err(status.into()),
        Err(elapsed) => Err(Error::transient(elapsed)),
    }
}

/// A member's text without the characters that would control a terminal.
pub(super) fn printable(text: &str, longest: usize) -> String {
    let letters = text.chars().filter(|letter| !letter.is_control());
    letters.take(longest).collect()
}

pub(super) fn summarize(
    view: &MemberView,
    me: NodeId,
    replies: &BTreeMap<NodeId, Result<ProgramsReply, Error>>,
    survey: &Survey,
) -> KubernetesStatusReply {
    let kubernetes = view.kubernetes.clone().unwrap_or_default();
    let (mut versions, mut problems) = (BTreeSet::new(), Vec::new());
    let (mut servers, mut servers_ready, mut nodes, mut nodes_ready) = (0_u32, 0, 0_u32, 0);
    let (mut is_own_ready, mut is_idle) = (false, false);
    for (node, row) in &view.members {
        let seat = kubernetes.seats.iter().find(|seat| seat.node == node.0);
        let has_pods = seat.is_some_and(|seat| seat.kubelet_minor != 0);
        servers += u32::from(!row.spare_only);
        nodes += u32::from(has_pods);
        let mut note = |line: &str| {
            problems.push(format!("{}: {}", row.name, printable(line, LONGEST_LINE)));
        };
        match replies.get(node) {
            Some(Ok(reply)) => {
                servers_ready += u32::from(!row.spare_only && reply.api_ready);
                nodes_ready += u32::from(has_pods && reply.node_ready);
                is_own_ready |= *node == me
                    && seat.is_some()
                    && (row.spare_only || reply.api_ready)
                    && (reply.node_ready || !has_pods);
                versions.insert(printable(&reply.version, 32));
                for line in reply.troubles.iter().take(MOST_PROBLEMS) {
                    is_idle |= !row.spare_only && line.starts_with(super::elections::PART);
                    note(line);
                }
            }
            Some(Err(error)) => note(&format!("no report: {error}")),
            None => note("no report"),
        }
    }
    problems.extend(super::rollout::line(view));
    let network = Connectivity::of(view, me, replies);
    problems.extend(network.problems());
    let blocked_paths = network.blocked_paths();
    let highly_available = servers_ready >= 2 && !is_idle && network.is_highly_available();
    let keys_exposed = kubernetes.keys.is_some_and(|keys| keys.exposed);
    let versions = Vec::from_iter(versions);
    let mut lines = vec![format!(
        "kubernetes: {}, {servers_ready} of {servers} API servers ready, {nodes_ready} of {nodes} nodes ready{}",
        versions.join(" and "),
        network.summary()
    )];
    lines.extend(survey.headline().map(|it| printable(&it, 4 * LONGEST_LINE)));
    problems.extend(
        survey
            .problems
            .iter()
            .map(|it| printable(it, 4 * LONGEST_LINE)),
    );
    lines.extend(problems.iter().cloned());
    lines.extend(super::encryption::line(view).map(str::to_owned));
    lines.extend(network.advice());
    if keys_exposed {
        let advice = "a removed member knows the keys of Kubernetes: if its disk is not safe, run `quorate rotate-ca --now` and then `quorate rotate-kubernetes-keys`";
        lines.push(advice.to_owned());
    }
    let json = json!({
        "versions": versions,
        "api_servers": servers,
        "api_servers_ready": servers_ready,
        "nodes": nodes,
        "nodes_ready": nodes_ready,
        "highly_available": highly_available,
        "blocked_paths": blocked_paths,
        "api_address_holders": network.holders(),
        "troubles": problems, "addons": survey.addons,
        "keys_exposed": keys_exposed,
    });
    KubernetesStatusReply {
        text: lines.join("\n  "),
        json: json.to_string(),
        ready: is_own_ready && !is_idle && servers_ready > 0 && network.is_ready(),
        highly_available,
        blocked_paths,
        api_servers_ready: servers_ready,
        keys_exposed,
    }
}
