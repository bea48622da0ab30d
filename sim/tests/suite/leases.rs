//! Leases under changes of leaders and under leaders that stall.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::try_join3;
use futures_util::stream::{self, StreamExt as _, TryStreamExt as _};
use quorate::proto::etcdserverpb::alarm_request::AlarmAction;
use quorate::proto::etcdserverpb::kv_client::KvClient;
use quorate::proto::etcdserverpb::lease_client::LeaseClient;
use quorate::proto::etcdserverpb::maintenance_client::MaintenanceClient;
use quorate::proto::etcdserverpb::{
    AlarmRequest, AlarmType, LeaseGrantRequest, LeaseKeepAliveRequest, LeaseKeepAliveResponse,
    LeaseLeasesRequest, LeaseRevokeRequest, LeaseTimeToLiveRequest, PutRequest, StatusRequest,
};
use quorate::runtime;
use quorate::transport::Channel;
use quorate_sim::cluster::{Cluster, client_channel, in_cluster};
use quorate_sim::disk::DiskSpeed;
use quorate_sim::engine::Engine;
use quorate_sim::host::HostId;
use quorate_sim::net::{Effect, Rule};
use quorate_sim::options::Options;
use quorate_sim::seed::Seed;
use quorate_sim::trace::Keep;
use quorate_sim::world::World;

use super::secs;

over_both_engines![
    lease_ends_though_leaders_change,
    short_lease_ends_though_no_leader_lasts_as_long,
    lease_ends_though_leaders_last_two_seconds_and_another_is_renewed_all_the_time,
    lease_is_renewed_through_a_node_whose_disk_stalls,
    renewal_after_a_checkpoint_counts_for_the_next_leader,
    lease_outlives_a_suspended_machine,
    lease_that_is_being_revoked_is_shown_as_it_was_or_not_at_all,
    lease_is_renewed_though_the_disk_stalls,
    lease_is_renewed_over_slow_disks,
    revocation_that_is_refused_is_repeated_seldom,
    thousands_of_leases_on_one_stream_live_though_members_are_far_apart,
];

type Leases = LeaseClient<Channel>;

/// The only lease of these stories.
const ID: i64 = 7;

/// Asks a node something about leases. `None` if it does not answer or refuses.
fn ask<E: Engine, T: Send + 'static, F>(
    cluster: &mut Cluster<'_, E>,
    number: u16,
    call: impl FnOnce(Leases) -> F,
) -> Option<T>
where
    F: Future<Output = Result<T, tonic::Status>> + Send + 'static,
{
    let host = HostId::new(number);
    let asked = call(LeaseClient::new(client_channel(host, secs(10))));
    cluster.world().run(host, secs(20), asked)?.ok()
}

fn grant<E: Engine>(cluster: &mut Cluster<'_, E>, ttl: i64) {
    let request = LeaseGrantRequest { id: ID, ttl };
    let granted = ask(cluster, 1, |mut leases: Leases| async move {
        leases.lease_grant(request).await
    });
    assert!(granted.is_some(), "it is granted");
}

/// Renews the lease and returns its time to live; 0 if it is gone.
fn renew<E: Engine>(cluster: &mut Cluster<'_, E>) -> Option<i64> {
    ask(cluster, 1, |mut leases: Leases| async move {
        let request = LeaseKeepAliveRequest { id: ID };
        let requests = stream::iter([request]);
        let mut answers = leases.lease_keep_alive(requests).await?.into_inner();
        let answer = answers.message().await?;
        Ok(answer.map_or(0, |answer| answer.ttl))
    })
}

fn is_alive<E: Engine>(cluster: &mut Cluster<'_, E>) -> bool {
    let request = LeaseTimeToLiveRequest {
        id: ID,
        keys: false,
    };
    let left = ask(cluster, 1, |mut leases: Leases| async move {
        leases.lease_time_to_live(request).await
    });
    left.expect("it answers").into_inner().ttl >= 0
}

/// The index of the last log entry.
fn log_end<E: Engine>(cluster: &mut Cluster<'_, E>) -> u64 {
    let host = HostId::new(1);
    let mut maintenance = MaintenanceClient::new(client_channel(host, secs(10)));
    let asked = async move { maintenance.status(StatusRequest {}).await };
    let status = cluster.world().run(host, secs(20), asked);
    let status = status.and_then(Result::ok).expect("it answers");
    status.into_inner().raft_index
}

/// Transfers leadership to another node.
fn change_leader<E: Engine>(cluster: &mut Cluster<'_, E>) {
    // The heir may be the one that was not needed for the last commit.
    cluster.advance(secs(1));
    let leader = cluster.leader().expect("there is one");
    let heir = 1 + leader % 3;
    let moved = cluster.transfer_leadership(leader, heir).or_else(|_| {
        // A checkpoint may be on its way to the heir.
        cluster.advance(secs(1) / 10);
        cluster.transfer_leadership(leader, heir)
    });
    moved.expect("its log is as long");
    cluster.advance(secs(1));
    assert_eq!(cluster.leader(), Some(heir));
}

/// Each leader would otherwise give the lease its whole time again, for ever.
fn lease_ends_though_leaders_change<E: Engine>() {
    in_cluster::<E, _>(Seed::new(4), Options::none(3), Keep::Last(60), |cluster| {
        grant(cluster, 240);
        // A checkpoint is written after 120 to 152 s.
        cluster.advance(secs(160));
        change_leader(cluster);
        cluster.advance(secs(70));
        assert!(is_alive(cluster), "it was granted for longer");
        cluster.advance(secs(60));
        assert!(!is_alive(cluster), "its time is over");
        cluster.assert_sound();
    });
}

/// A follower has the keys of a lease, and only the leader knows its time. A response that took
/// both at the wrong moments listed the lease first, or showed it without its keys.
fn lease_that_is_being_revoked_is_shown_as_it_was_or_not_at_all<E: Engine>() {
    const EARLIER: i64 = ID + 1;
    in_cluster::<E, _>(Seed::new(4), Options::none(3), Keep::Last(60), |cluster| {
        let follower = 1 + cluster.leader().expect("there is one") % 3;
        let granted = ask(cluster, follower, |mut leases: Leases| async move {
            let (id, ttl) = (EARLIER, 300);
            leases.lease_grant(LeaseGrantRequest { id, ttl }).await
        });
        assert!(granted.is_some(), "it is granted");
        let (mut all_lists, mut all_key_counts) = (BTreeSet::new(), BTreeSet::new());
        for millis in 20..50 {
            grant(cluster, 600);
            let mut kv = KvClient::new(client_channel(HostId::new(follower), secs(10)));
            let seen = ask(cluster, follower, |mut leases: Leases| async move {
                let put = PutRequest {
                    key: "key".into(),
                    lease: ID,
                    ..PutRequest::default()
                };
                kv.put(put).await?;
                let (lists, key_counts) = (lists(leases.clone()), key_counts(leases.clone()));
                let revoke = async {
                    runtime::sleep(Duration::from_millis(millis)).await;
                    leases.lease_revoke(LeaseRevokeRequest { id: ID }).await
                };
                try_join3(lists, key_counts, revoke).await
            });
            let (lists, key_counts, _) = seen.expect("every call succeeds");
            all_lists.extend(lists);
            all_key_counts.extend(key_counts);
        }
        assert_eq!(
            (all_lists, all_key_counts),
            ([vec![EARLIER, ID]].into(), [1].into())
        );
    });
}

/// Lists the leases again and again, and returns the lists that have the lease.
async fn lists(mut leases: Leases) -> Result<Vec<Vec<i64>>, tonic::Status> {
    let mut lists = Vec::new();
    loop {
        let listed = leases.lease_leases(LeaseLeasesRequest {}).await?;
        let ids = Vec::from_iter(listed.get_ref().leases.iter().map(|lease| lease.id));
        if !ids.contains(&ID) {
            return Ok(lists);
        }
        lists.push(ids);
    }
}

/// Asks for the keys of the lease until it is gone, and returns their numbers.
async fn key_counts(mut leases: Leases) -> Result<Vec<usize>, tonic::Status> {
    let mut counts = Vec::new();
    loop {
        let request = LeaseTimeToLiveRequest { id: ID, keys: true };
        let left = leases.lease_time_to_live(request).await?.into_inner();
        if left.ttl < 0 {
            return Ok(counts);
        }
        counts.push(left.keys.len());
    }
}

fn short_lease_ends_though_no_leader_lasts_as_long<E: Engine>() {
    in_cluster::<E, _>(Seed::new(4), Options::none(3), Keep::Last(60), |cluster| {
        grant(cluster, 30);
        for tenure in 1..=7 {
            cluster.advance(secs(8));
            change_leader(cluster);
            assert!(tenure > 2 || is_alive(cluster), "it was granted for longer");
        }
        assert!(!is_alive(cluster), "it was granted 70 s ago");
        cluster.assert_sound();
    });
}

fn lease_ends_though_leaders_last_two_seconds_and_another_is_renewed_all_the_time<E: Engine>() {
    in_cluster::<E, _>(Seed::new(4), Options::none(3), Keep::Last(60), |cluster| {
        grant(cluster, 10);
        let (host, id) = (HostId::new(1), ID + 1);
        let mut leases: Leases = LeaseClient::new(client_channel(host, secs(10)));
        let _never_ends = cluster.world().spawn(host, async move {
            let granted = leases.lease_grant(LeaseGrantRequest { id, ttl: 60 }).await;
            granted.expect("it is granted");
            loop {
                let requests = stream::iter([LeaseKeepAliveRequest { id }]);
                if let Ok(answers) = leases.lease_keep_alive(requests).await {
                    let _fails_while_leaders_change = answers.into_inner().message().await;
                }
                runtime::sleep(secs(1) / 5).await;
            }
        });
        for tenure in 1..=15 {
            change_leader(cluster);
            assert!(tenure > 4 || is_alive(cluster), "it was granted for longer");
        }
        assert!(!is_alive(cluster), "it was granted 30 s ago");
        cluster.assert_sound();
    });
}

/// The client knows one node only. That node leads in the first round, and follows in the second.
fn lease_is_renewed_through_a_node_whose_disk_stalls<E: Engine>() {
    in_cluster::<E, _>(Seed::new(4), Options::none(3), Keep::Last(60), |cluster| {
        grant(cluster, 10);
        for leads in [true, false] {
            assert_eq!(cluster.leader() == Some(1), leads);
            let _ = cluster.world().stall_disk(HostId::new(1), secs(30));
            let _ = cluster.put_within(2, "key", "value", secs(1));
            for round in 0..12 {
                assert_eq!(renew(cluster), Some(10), "leads: {leads}, round {round}");
                cluster.advance(secs(3));
            }
        }
        cluster.assert_sound();
    });
}

/// The next leader would otherwise let the lease expire early.
fn renewal_after_a_checkpoint_counts_for_the_next_leader<E: Engine>() {
    in_cluster::<E, _>(Seed::new(4), Options::none(3), Keep::Last(60), |cluster| {
        grant(cluster, 240);
        cluster.advance(secs(160));
        assert_eq!(renew(cluster), Some(240));
        change_leader(cluster);
        cluster.advance(secs(230));
        assert!(is_alive(cluster), "it was renewed 231 s ago");
        cluster.advance(secs(20));
        assert!(!is_alive(cluster), "its time is over");
        cluster.assert_sound();
    });
}

/// The lease has two seconds left when its only node goes on after half a minute. The client needs
/// more time to renew it.
fn lease_outlives_a_suspended_machine<E: Engine>() {
    in_cluster::<E, _>(Seed::new(4), Options::none(1), Keep::Last(60), |cluster| {
        grant(cluster, 34);
        cluster.advance(secs(2));
        let _ = cluster.node(1).pause();
        cluster.advance(secs(30));
        let _ = cluster.node(1).resume();
        cluster.advance(secs(10));
        assert_eq!(renew(cluster), Some(34), "nobody was able to renew it");
        cluster.advance(secs(40));
        assert!(!is_alive(cluster), "its time is over");
    });
}

/// Either the client is able to renew the lease meanwhile, or the time does not count.
fn lease_is_renewed_though_the_disk_stalls<E: Engine>() {
    in_cluster::<E, _>(Seed::new(4), Options::none(1), Keep::Last(60), |cluster| {
        grant(cluster, 10);
        let _ = cluster.world().stall_disk(HostId::new(1), secs(30));
        // A write is on its way meanwhile.
        let _ = cluster.put(1, "key", "value");
        for _ in 0..12 {
            let _ = renew(cluster);
            cluster.advance(secs(3));
        }
        assert_eq!(renew(cluster), Some(10));
        cluster.advance(secs(15));
        assert!(!is_alive(cluster), "its time is over");
    });
}

/// Each sync takes 100 ms, on all nodes.
fn lease_is_renewed_over_slow_disks<E: Engine>() {
    in_cluster::<E, _>(Seed::new(4), Options::none(3), Keep::Last(60), |cluster| {
        grant(cluster, 10);
        for number in 1..=3 {
            let machine = cluster.world().machine(HostId::new(number)).clone();
            let speed = DiskSpeed::syncing_in(Duration::from_millis(100));
            machine.disk().set_speed(speed);
        }
        for round in 0..20 {
            let _ = cluster.put(1, "key", &round.to_string());
            cluster.advance(secs(3));
            assert_eq!(renew(cluster), Some(10), "round {round}");
        }
        cluster.assert_sound();
    });
}

/// The alarm `CORRUPT` may last for days, and each refused revocation is an entry of the log.
fn revocation_that_is_refused_is_repeated_seldom<E: Engine>() {
    in_cluster::<E, _>(Seed::new(4), Options::none(3), Keep::Last(60), |cluster| {
        grant(cluster, 2);
        let host = HostId::new(1);
        let mut maintenance = MaintenanceClient::new(client_channel(host, secs(10)));
        let corrupt = AlarmRequest {
            action: AlarmAction::Activate.into(),
            member_id: 1,
            alarm: AlarmType::Corrupt.into(),
        };
        let raised = async move { maintenance.alarm(corrupt).await };
        let raised = cluster.world().run(host, secs(20), raised);
        raised.expect("it answers").expect("everybody may raise it");
        cluster.advance(secs(10));
        let before = log_end(cluster);
        cluster.advance(secs(60));
        let entries = log_end(cluster) - before;
        assert!((1..=20).contains(&entries), "{entries} entries");
    });
}

/// With a quorum round for each renewal, a stream would renew 20 leases a second at the leader.
fn thousands_of_leases_on_one_stream_live_though_members_are_far_apart<E: Engine>() {
    const LEASES: i64 = 10_000;
    in_cluster::<E, _>(Seed::new(4), Options::none(3), Keep::Last(60), |cluster| {
        let (least, most) = (secs(1) / 40, secs(1) / 40);
        for (one, other) in [(1, 2), (2, 3), (3, 1)] {
            let delay = Effect::Delay { least, most };
            let rules = Rule::between(HostId::new(one), HostId::new(other), delay);
            cluster.world().network().add(rules);
        }
        let leader = cluster.leader().expect("there is one");
        let granted = ask(cluster, leader, |leases: Leases| {
            let grant = move |id| {
                let mut leases = leases.clone();
                async move { leases.lease_grant(LeaseGrantRequest { id, ttl: 10 }).await }
            };
            let grants = stream::iter(1..=LEASES).map(grant).buffered(800);
            grants.try_for_each(async |_| Ok(()))
        });
        assert!(granted.is_some(), "they are granted");
        for node in [1, 2, 3, 1] {
            let alive = ask(cluster, node, |mut leases: Leases| async move {
                let requests = stream::iter(1..=LEASES).map(|id| LeaseKeepAliveRequest { id });
                let responses = leases.lease_keep_alive(requests).await?.into_inner();
                let count = async |alive, it: LeaseKeepAliveResponse| Ok(alive + it.ttl.signum());
                responses.try_fold(0, count).await
            });
            assert_eq!(alive, Some(LEASES), "at node {node}");
            cluster.advance(secs(3));
        }
        cluster.assert_sound();
    });
}
