//! Which network paths of the cluster are blocked, and what opens them. It is a pure function of
//! the members' reports.
//!
//! Each member also probes its own servers. That probe tells a blocked path from a program that
//! does not run. `status` has other lines for such a program, and for a member without a report.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddrV4};

use super::context::{Seated, api_server};
use super::error::Error;
use super::host::Origin;
use super::network::routes;
use super::paths::Path;
use super::pods::KUBELET_PORT;
use crate::ids::NodeId;
use crate::membership::MemberView;
use crate::proto::join::{PathReport, PathTarget, ProgramsReply};

/// The number of equal outcomes in a row that a verdict against a path needs.
const CONFIRMED: u32 = 3;
/// The port at which the speakers of the add-on `load-balancer` find one another.
const MEMBERLIST_PORT: u16 = 7946;

/// The state of one path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verdict {
    Open,
    /// Its server does not run, and the counts of `status` show that.
    Unused,
    Unknown,
    /// Packets are dropped or rejected on the way.
    Filtered,
    /// Not even the target's own machine gets a response.
    Dead,
}

fn find(reply: &ProgramsReply, path: Path) -> PathReport {
    let (wanted, key) = (path.unprobed(), |it: &PathReport| {
        (it.node, it.target, it.from_pod)
    });
    let mut reports = reply.network.iter().flat_map(|it| &it.paths);
    *reports
        .find(|it| key(it) == key(&wanted))
        .unwrap_or(&wanted)
}

fn judge(path: Path, from: &ProgramsReply, to: &ProgramsReply) -> Verdict {
    let report = find(from, path);
    if report.successes > 0 {
        return Verdict::Open;
    }
    let local = find(
        to,
        Path {
            origin: Origin::Machine,
            ..path
        },
    );
    match path.target {
        PathTarget::ApiServer if local.refused => Verdict::Unused,
        PathTarget::Kubelet if local.refused && !to.node_ready => Verdict::Unused,
        _ if report.failures < CONFIRMED => Verdict::Unknown,
        _ if local.successes >= CONFIRMED && local.failures == 0 => Verdict::Filtered,
        _ if local.failures < CONFIRMED => Verdict::Unknown,
        PathTarget::ApiServer | PathTarget::Kubelet if !local.refused => Verdict::Filtered,
        PathTarget::Dns if !local.refused && to.node_ready => Verdict::Filtered,
        PathTarget::ApiAddress if to.api_ready => Verdict::Dead,
        _ if to.node_ready => Verdict::Dead,
        _ => Verdict::Unknown,
    }
}

fn noun(target: PathTarget) -> &'static str {
    match target {
        PathTarget::ApiServer => "API server",
        PathTarget::Kubelet => "kubelet",
        PathTarget::Pod => "pod network",
        PathTarget::Dns => "DNS",
        PathTarget::Service => "Services",
        PathTarget::ApiAddress => "API address",
    }
}

fn list(items: impl IntoIterator<Item = impl ToString>, separator: &str) -> String {
    Vec::from_iter(items.into_iter().map(|it| it.to_string())).join(separator)
}

/// The network of the cluster, as one member sums it up. Members appear by their names.
#[derive(Default)]
pub(super) struct Connectivity<'v> {
    me: Option<Seated<'v>>,
    /// The sources that do not reach each target.
    blocked: BTreeMap<(String, &'static str, SocketAddrV4), BTreeSet<String>>,
    /// The targets on each member to which a path is not known to work.
    unknown: BTreeMap<String, BTreeSet<&'static str>>,
    /// Whether one of those paths ends at this member, or starts there and leads to a ready Node.
    is_own_unknown: bool,
    /// The members whose firewall may block a path.
    filtering: BTreeSet<String>,
    /// The advice for members without pods that reach no pods.
    routes: BTreeSet<String>,
    /// The members whose version probes nothing. A rolling upgrade must not wait for their paths.
    older: Vec<String>,
    holders: Vec<String>,
    /// The number of ready API servers that can hold the API address.
    candidates: usize,
}

impl<'v> Connectivity<'v> {
    pub(super) fn of(
        view: &'v MemberView,
        me: NodeId,
        replies: &BTreeMap<NodeId, Result<ProgramsReply, Error>>,
    ) -> Self {
        let mut all = Self {
            me: Seated::of(view, me),
            ..Self::default()
        };
        let member = |node| Some((Seated::of(view, node)?, replies.get(&node)?.as_ref().ok()?));
        for (source, from) in view.members.keys().copied().filter_map(member) {
            let name = &source.row.name;
            let Some(report) = &from.network else {
                all.older.push(name.clone());
                continue;
            };
            if !source.row.spare_only {
                all.holders
                    .extend(report.holds_address.then(|| name.clone()));
                all.candidates += usize::from(report.can_hold_address && from.api_ready);
            }
            for path in Path::all(&source) {
                let Some((end, to)) = member(path.node).filter(|it| it.1.network.is_some()) else {
                    continue;
                };
                // A worker that is not ready carries no pods, and the count of Nodes shows it.
                let is_idle = (source.row.spare_only && !from.node_ready)
                    || (end.row.spare_only && !to.node_ready);
                match judge(path, from, to) {
                    Verdict::Unknown if !is_idle => {
                        all.is_own_unknown |=
                            path.node == me || (source.row.id == me.0 && to.node_ready);
                        all.unknown
                            .entry(view.name(path.node))
                            .or_default()
                            .insert(noun(path.target));
                    }
                    verdict @ (Verdict::Filtered | Verdict::Dead) => {
                        all.block(&source, path, verdict);
                    }
                    Verdict::Open | Verdict::Unused | Verdict::Unknown => {}
                }
            }
        }
        all
    }

    fn block(&mut self, source: &Seated<'_>, path: Path, verdict: Verdict) {
        let (from, to) = (&source.row.name, source.view.name(path.node));
        if verdict == Verdict::Filtered {
            self.filtering.insert(to.clone());
            self.filtering
                .extend((path.origin == Origin::Pod).then(|| from.clone()));
        }
        if path.target == PathTarget::Pod && source.seat.kubelet_minor == 0 {
            let add = |(subnet, via)| format!("ip route replace {subnet} via {via}");
            let commands = list(routes(source).into_iter().map(add), " && ");
            self.routes.insert(format!(
                "if {from} does not run as root, it needs: {commands}"
            ));
        }
        let sources = self
            .blocked
            .entry((to, noun(path.target), path.address))
            .or_default();
        sources.insert(match path.origin {
            Origin::Machine => from.clone(),
            Origin::Pod => format!("pods on {from}"),
        });
    }

    fn api_address(&self) -> Option<Ipv4Addr> {
        self.me?.ranges.api_address
    }

    pub(super) fn holders(&self) -> &[String] {
        &self.holders
    }

    pub(super) fn blocked_paths(&self) -> u32 {
        let count: usize = self.blocked.values().map(BTreeSet::len).sum();
        count.try_into().unwrap_or(u32::MAX)
    }

    /// Whether no path is blocked, and those of this member are known to work.
    pub(super) fn is_ready(&self) -> bool {
        let is_held = self.api_address().is_none() || !self.holders.is_empty();
        self.blocked.is_empty() && !self.is_own_unknown && is_held
    }

    /// Whether all paths are known to work, and the API address can move.
    pub(super) fn is_highly_available(&self) -> bool {
        let can_move = self.api_address().is_none() || self.candidates >= 2;
        self.is_ready() && self.unknown.is_empty() && can_move
    }

    /// The end of the first line about Kubernetes.
    pub(super) fn summary(&self) -> String {
        let blocked = match self.blocked_paths() {
            0 => String::new(),
            1 => ", 1 path blocked".to_owned(),
            count => format!(", {count} paths blocked"),
        };
        match (self.api_address(), &self.holders[..]) {
            (None, _) => blocked,
            (Some(address), []) => format!("{blocked}, API address {address} on no member"),
            (Some(address), all) => {
                format!("{blocked}, API address {address} on {}", all.join(" and "))
            }
        }
    }

    /// A line for each target that is not known to be reached.
    pub(super) fn problems(&self) -> impl Iterator<Item = String> {
        let blocked = self
            .blocked
            .iter()
            .map(|((name, target, address), sources)| {
                format!(
                    "{name}: {target} blocked: {address} is not reached from {}",
                    list(sources, ", ")
                )
            });
        let unknown = self.unknown.iter().map(|(name, targets)| {
            format!(
                "{name}: network: not known to work yet: {}",
                list(targets, ", ")
            )
        });
        let older = |name| format!("{name}: network: its version probes no paths");
        blocked.chain(unknown).chain(self.older.iter().map(older))
    }

    /// The commands that open all paths, so that the operator needs only one attempt.
    pub(super) fn advice(&self) -> Vec<String> {
        let Some(me) = self.me.filter(|_| !self.filtering.is_empty()) else {
            return Vec::new();
        };
        let peers = me.view.members.values().flat_map(|row| &row.peer_addresses);
        let mut ports = BTreeSet::from([KUBELET_PORT, MEMBERLIST_PORT]);
        ports.extend(peers.filter_map(|it| it.rsplit_once(':')?.1.parse::<u16>().ok()));
        ports.extend(me.seats.iter().filter_map(api_server).map(|it| it.port()));
        let (pods, names, tcp) = (
            me.ranges.pods,
            list(&self.filtering, ", "),
            list(&ports, ","),
        );
        let flags = list(ports.iter().map(|it| format!("--add-port={it}/tcp")), " ");
        let permanent = "firewall-cmd --permanent";
        let policy = format!("{permanent} --policy=pods");
        let mut lines = Vec::from_iter(self.routes.iter().cloned());
        lines.extend([
            format!("a firewall on {names} must accept TCP {tcp}, UDP {MEMBERLIST_PORT}, and all from and to {pods}. Remove rules that deny these, and run one line as root:"),
            format!(
                "  ufw allow {tcp}/tcp && ufw allow {MEMBERLIST_PORT}/udp && ufw allow from {pods} \
                 && ufw route allow from {pods} && ufw route allow to {pods}"
            ),
            format!(
                "  {permanent} {flags} --add-port={MEMBERLIST_PORT}/udp; \
                 {permanent} --zone=trusted --add-source={pods}; {permanent} --new-policy=pods; \
                 {policy} --add-ingress-zone=ANY; {policy} --add-egress-zone=ANY; \
                 {policy} --add-rich-rule='rule family=ipv4 destination address={pods} accept'; \
                 firewall-cmd --reload"
            ),
        ]);
        lines
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{CONTROL_PLANE, WORKER, cluster};
    use super::*;
    use crate::proto::join::NetworkReport;

    /// Whether all is green, and the lines, after the chosen probes have failed `failures` times.
    fn check(failures: u32, refused: bool, fails: fn(NodeId, Path) -> bool) -> (bool, String) {
        let (view, _) = cluster();
        let replies = [CONTROL_PLANE, WORKER].map(|node| {
            let mut network = NetworkReport::default();
            for path in Path::all(&Seated::of(&view, node).unwrap()) {
                let mut report = path.unprobed();
                match fails(node, path) {
                    true => (report.failures, report.refused) = (failures, refused),
                    false => report.successes = 9,
                }
                network.paths.push(report);
            }
            let reply = ProgramsReply {
                node_ready: true,
                network: Some(network),
                ..ProgramsReply::default()
            };
            (node, Ok(reply))
        });
        let all = Connectivity::of(&view, CONTROL_PLANE, &replies.into());
        (
            all.is_highly_available(),
            list(all.problems().chain(all.advice()), "\n"),
        )
    }

    #[test]
    fn blocked_path_is_named_with_its_remedy_and_an_unknown_one_is_not_green() {
        assert_eq!(check(0, false, |_, _| false), (true, String::new()));
        let dns =
            |from, it: Path| (from, it.origin, it.target) == (WORKER, Origin::Pod, PathTarget::Dns);
        let unknown = "m2: network: not known to work yet: DNS".to_owned();
        assert_eq!(check(0, false, dns), (false, unknown));
        let (is_green, text) = check(3, true, dns);
        assert!(
            text.starts_with("m2: DNS blocked: 169.254.20.10:53 is not reached from pods on m2")
        );
        assert!(!is_green && text.contains("ufw allow 2380,6443,7946,10250/tcp"));
    }

    #[test]
    fn stopped_server_is_no_blocked_path_but_a_rule_that_also_drops_local_packets_is() {
        let server = |_, it: Path| it.target == PathTarget::ApiServer;
        assert_eq!(check(9, true, server), (true, String::new()));
        assert!(
            check(9, false, server)
                .1
                .starts_with("m1: API server blocked")
        );
    }
}
