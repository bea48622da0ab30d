//! The calls between nodes, read from the trace, and the paths of requests.
//!
//! A request has no id that it keeps from node to node. So its next hop is the first call of a
//! fitting method that its node has made while the request was open.

use std::collections::BTreeMap;

use quorate_reports::RunDocument;
use quorate_reports::document::{Message, Node, Operations, Role};

use super::lanes::Event;

/// How many messages a document keeps on each side of a failure.
const KEPT: usize = 1000;

/// All calls between the nodes of a run.
struct Traffic<'a> {
    nodes: &'a [Node],
    events: Vec<Event<'a>>,
    /// The node of each member id.
    members: BTreeMap<u64, u32>,
    messages: Vec<Message>,
}

/// Adds the messages around the failure, and the path of each operation of the evidence. `listed`
/// has the members that clients know of. A spare opens no log, so the trace lacks its id.
pub(super) fn add(document: &mut RunDocument, trace: &[String], listed: &[(String, i64)]) {
    let (Some(at), Some(finding), Some(nodes)) =
        (document.failed_at(), &mut document.finding, &document.nodes)
    else {
        return;
    };
    let traffic = Traffic::of(nodes, trace, listed);
    let all = &traffic.messages;
    if all.is_empty() {
        return;
    }
    for item in &mut finding.evidence {
        let path = document
            .operations
            .as_ref()
            .and_then(|all| traffic.path(all, item.operation as usize));
        item.path = path.unwrap_or_default();
    }
    let middle = all.partition_point(|one| one.at <= at);
    document.messages =
        Some(all[middle.saturating_sub(KEPT)..all.len().min(middle + KEPT)].to_vec());
}

fn index(nodes: &[Node], name: &str) -> Option<u32> {
    (0..)
        .zip(nodes)
        .find_map(|(index, node)| (node.name == name).then_some(index))
}

impl<'a> Traffic<'a> {
    fn of(nodes: &'a [Node], trace: &'a [String], listed: &[(String, i64)]) -> Self {
        let events = Vec::from_iter(trace.iter().filter_map(|line| Event::of(line)));
        let of_kind = |kind| events.iter().filter(move |event| event.kind == kind);
        let opened =
            of_kind("log-opened").filter_map(|event| Some((event.number("node")?, event.place)));
        let members = listed
            .iter()
            .map(|(name, id)| (id.cast_unsigned(), name.as_str()))
            .chain(opened);
        let members =
            BTreeMap::from_iter(members.filter_map(|(id, name)| Some((id, index(nodes, name)?))));
        let messages = Vec::from_iter(of_kind("call-accepted").filter_map(|event| {
            let (sender, method) = event.detail.split_once(' ')?;
            Some(Message {
                at: event.at,
                from: *members.get(&sender.parse().ok()?)?,
                to: index(nodes, event.place)?,
                what: method.to_owned(),
            })
        }));
        Self {
            nodes,
            events,
            members,
            messages,
        }
    }

    /// The role of a node, by the newest configuration that any node had at that time.
    fn role(&self, node: u32, at: u64) -> &'static str {
        let configured = self
            .events
            .iter()
            .filter(|it| it.kind == "configured" && it.at <= at);
        let entry = |event: &&Event<'_>| {
            event
                .detail
                .split_once(", ")?
                .1
                .split_once(')')?
                .0
                .parse::<u64>()
                .ok()
        };
        let newest = configured
            .max_by_key(entry)
            .and_then(|it| it.detail.split_once("standbys"));
        let is_in = |list: &str| {
            self.members
                .iter()
                .any(|(id, its)| *its == node && list.contains(&id.to_string()))
        };
        let span = self.nodes[node as usize]
            .roles
            .iter()
            .rfind(|span| span.from <= at);
        match (span.map(|span| span.role), newest) {
            (Some(Role::Leader), _) => "leader",
            (Some(Role::Down), _) => "down",
            (_, Some((voters, _))) if is_in(voters) => "follower",
            (_, Some((_, standbys))) if is_in(standbys) => "standby",
            _ => "spare",
        }
    }

    /// For example `client → n4 (spare) → n2 (follower, Put at 5.831) → n1 (leader, Propose at …)`.
    fn path(&self, operations: &Operations, number: usize) -> Option<String> {
        let (name, mut at) = (operations.node_of(number)?, operations.called[number]);
        let function = operations.functions[operations.function[number] as usize].as_str();
        let mut node = index(self.nodes, name)?;
        let mut role = self.role(node, at);
        let mut path = format!("client → {name} ({role})");
        // A recording of the etcd API has puts, and one of SQL has none.
        let is_sql = !operations
            .functions
            .iter()
            .any(|function| function == "put");
        let is_local =
            operations.asked[number].contains("serializable") || function.starts_with("stale-");
        let is_read = matches!(function, "get" | "stream" | "leader" | "read" | "audit");
        let is_hop = |role: &str, method: &str| match (role, method) {
            ("leader" | "down", _) => false,
            ("spare", _) if !is_sql => is_method_of(function, method),
            ("follower" | "standby", _) if is_local => false,
            _ if matches!(function, "watch" | "observe" | "status") => false,
            (_, "ReadIndex") => is_read || function == "txn",
            _ if is_sql => method == "Sql",
            (_, "Propose") => !is_read && !matches!(function, "renew" | "time-to-live"),
            _ => is_method_of(function, method),
        };
        for hop in self
            .messages
            .iter()
            .take_while(|one| one.at <= operations.returned(number))
        {
            if hop.at > at && hop.from == node && is_hop(role, &hop.what) {
                (node, at, role) = (hop.to, hop.at, self.role(hop.to, hop.at));
                path += &format!(
                    " → {} ({role}, {} at {:.3})",
                    self.nodes[node as usize].name,
                    hop.what,
                    at as f64 / 1e6
                );
            }
        }
        Some(path)
    }
}

/// Whether a gRPC method serves a function of the history, as `UserAdd` serves `add-user`.
fn is_method_of(function: &str, method: &str) -> bool {
    match function {
        "get" => method == "Range",
        "lock" => method == "Lock",
        "renew" => method == "LeaseKeepAlive",
        "login" => method == "Authenticate",
        "hash-keys" => method == "HashKV",
        _ => function
            .split('-')
            .all(|word| method.to_lowercase().contains(word.trim_end_matches('s'))),
    }
}
