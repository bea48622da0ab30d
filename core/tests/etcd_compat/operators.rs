//! The Maintenance and Cluster services, while clients write.
//!
//! Hashes are not compared, because each store hashes its own format. Versions, sizes and
//! addresses are not compared either. Members are named by ids that neither store has.

use libtest_mimic::Failed;
use proptest::prelude::*;
use proptest::sample::select;
use quorate::proto::etcdserverpb::cluster_client::ClusterClient;
use quorate::proto::etcdserverpb::maintenance_client::MaintenanceClient;
use quorate::proto::etcdserverpb::{
    AlarmRequest, AlarmResponse, DefragmentRequest, DefragmentResponse, DowngradeRequest,
    DowngradeResponse, HashKvRequest, HashKvResponse, HashRequest, HashResponse, MemberAddRequest,
    MemberAddResponse, MemberListRequest, MemberListResponse, MemberPromoteRequest,
    MemberPromoteResponse, MemberRemoveRequest, MemberRemoveResponse, MemberUpdateRequest,
    MemberUpdateResponse, MoveLeaderRequest, MoveLeaderResponse, ResponseHeader, StatusRequest,
    StatusResponse,
};
use quorate::proto::health::health_client::HealthClient;
use quorate::proto::health::{HealthCheckRequest, HealthCheckResponse};

use super::changes::{self, Lease};
use super::draw;
use super::kv::{self, NOW};
use super::pair::{Headed, Node, Pair, headed, service};

/// How many steps a seed has.
const STEPS: usize = 600;

headed! {
    DefragmentResponse DowngradeResponse MemberAddResponse MemberPromoteResponse
    MemberRemoveResponse MemberUpdateResponse MoveLeaderResponse
}
// etcd has no order of alarms.
headed!(AlarmResponse, |answer| answer
    .alarms
    .sort_by_key(|alarm| (alarm.member_id, alarm.alarm)));
headed!(HashResponse, |answer| answer.hash = 0);
headed!(HashKvResponse, |answer| answer.hash = 0);
headed!(MemberListResponse, |answer| {
    assert!(answer.members.iter().all(|member| !member.is_learner));
    answer.members.clear();
});
headed!(StatusResponse, |answer| {
    assert!(answer.leader != 0 && answer.raft_term != 0 && answer.db_size >= answer.db_size_in_use);
    assert!(answer.raft_index >= answer.raft_applied_index && answer.raft_applied_index != 0);
    // The space between fields is not defined either.
    let words = |error: &String| error.split_whitespace().collect::<Vec<_>>().join(" ");
    answer.errors.sort();
    *answer = StatusResponse {
        header: answer.header,
        errors: answer.errors.iter().map(words).collect(),
        is_learner: answer.is_learner,
        downgrade_info: answer.downgrade_info.clone(),
        ..StatusResponse::default()
    };
});

impl Headed for HealthCheckResponse {
    fn header(&mut self) -> Option<&mut ResponseHeader> {
        None
    }
}

service! { Maintenance, MaintenanceClient:
    Alarm(AlarmRequest) alarm
    Defragment(DefragmentRequest) defragment
    Downgrade(DowngradeRequest) downgrade
    Hash(HashRequest) hash
    HashKv(HashKvRequest) hash_kv
    MoveLeader(MoveLeaderRequest) move_leader
    Status(StatusRequest) status
}
service! { Cluster, ClusterClient:
    Add(MemberAddRequest) member_add
    List(MemberListRequest) member_list
    Promote(MemberPromoteRequest) member_promote
    Remove(MemberRemoveRequest) member_remove
    Update(MemberUpdateRequest) member_update
}
service! { Health, HealthClient: Check(HealthCheckRequest) check }

#[derive(Clone, Debug)]
enum Step {
    Write(kv::Request),
    Lease(Lease),
    Maintenance(Maintenance),
    Cluster(Cluster),
    Health(Health),
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        10 => kv::flat_request().prop_map(Step::Write),
        2 => changes::lease().prop_map(Step::Lease),
        6 => maintenance().prop_map(Step::Maintenance),
        3 => cluster().prop_map(Step::Cluster),
        1 => select(vec!["", "", "KV"]).prop_map(|service| {
            let service = service.to_owned();
            Step::Health(Health::Check(HealthCheckRequest { service }))
        }),
    ]
}

fn strange_member() -> impl Strategy<Value = u64> {
    select(vec![77_u64, 78, u64::MAX])
}

pub(crate) fn maintenance() -> impl Strategy<Value = Maintenance> {
    // Most alarms are ended soon.
    let action = prop_oneof![3 => Just(0), 1 => Just(1), 4 => Just(2)];
    let alarm = (action, strange_member(), 0..3_i32);
    let revision =
        prop_oneof![1 => Just(0_i64), 4 => (-30_i64..=2).prop_map(|offset| NOW + offset)];
    let version = select(vec!["", "3", "x.y", "v3.6", "1.0", "3.7.0.1", "9.9.9"]);
    prop_oneof![
        20 => alarm.prop_map(|(action, member_id, alarm)| {
            Maintenance::Alarm(AlarmRequest { action, member_id, alarm })
        }),
        1 => Just(Maintenance::Defragment(DefragmentRequest {})),
        2 => (0..2_i32, version).prop_map(|(action, version)| {
            let version = version.to_owned();
            Maintenance::Downgrade(DowngradeRequest { action, version })
        }),
        1 => Just(Maintenance::Hash(HashRequest {})),
        8 => revision.prop_map(|revision| Maintenance::HashKv(HashKvRequest { revision })),
        2 => strange_member().prop_map(|target_id| {
            Maintenance::MoveLeader(MoveLeaderRequest { target_id })
        }),
        4 => Just(Maintenance::Status(StatusRequest {})),
    ]
}

pub(crate) fn cluster() -> impl Strategy<Value = Cluster> {
    // etcd would take a good address.
    let urls = || {
        let url = select(vec![
            "",
            "http://one",
            "one:1",
            "http://one:1/path",
            "ftp://one:1",
        ]);
        prop::collection::vec(url.prop_map(str::to_owned), 0..2)
    };
    prop_oneof![
        (urls(), any::<bool>()).prop_map(|(peer_ur_ls, is_learner)| {
            Cluster::Add(MemberAddRequest {
                peer_ur_ls,
                is_learner,
            })
        }),
        any::<bool>().prop_map(|linearizable| Cluster::List(MemberListRequest { linearizable })),
        strange_member().prop_map(|id| Cluster::Promote(MemberPromoteRequest { id })),
        strange_member().prop_map(|id| Cluster::Remove(MemberRemoveRequest { id })),
        (strange_member(), urls()).prop_map(|(id, peer_ur_ls)| {
            Cluster::Update(MemberUpdateRequest { id, peer_ur_ls })
        }),
    ]
}

impl Maintenance {
    pub(crate) fn resolve(&mut self, pair: &Pair) {
        if matches!(self, Self::MoveLeader(_)) && pair.has_followers() {
            // Only a leader looks at the request.
            *self = Self::Status(StatusRequest {});
        }
        if let Self::HashKv(request) = self {
            kv::resolve(&mut request.revision, pair.present);
            // etcd keeps the hashes of compacted revisions for a while.
            while pair.compactions.contains(&request.revision) {
                request.revision += 1;
            }
        }
    }
}

pub(crate) async fn compare(pair: &mut Pair, seed: u8) -> Result<(), Failed> {
    for step in draw(&step(), seed, STEPS) {
        match step {
            Step::Write(request) => kv::send(pair, request).await.map(drop),
            Step::Lease(mut request) => {
                if let Lease::Grant(grant) = &mut request {
                    // etcd names an alarm before this mistake.
                    grant.ttl = grant.ttl.min(9_000_000_000);
                }
                changes::send(pair, request).await
            }
            Step::Maintenance(mut request) => {
                request.resolve(pair);
                request.send(pair).await
            }
            Step::Cluster(request) => request.send(pair).await,
            Step::Health(request) => request.send(pair).await,
        }?;
    }
    let kinds = ["Alarm", "HashKv", "List", "Status", "Check", "Put"];
    pair.check_coverage(&kinds, 5)
}
