//! Tests of the etcd calls that an operator makes to a running node.

use std::path::Path;
use std::time::Duration;

use quorate::etcd_error::EtcdError;
use quorate::node::config::NodeConfig;
use quorate::node::{self, Node};
use quorate::node::{Invitation, Wipe};
use quorate::proto::etcdserverpb::alarm_request::AlarmAction;
use quorate::proto::etcdserverpb::cluster_client::ClusterClient;
use quorate::proto::etcdserverpb::kv_client::KvClient;
use quorate::proto::etcdserverpb::maintenance_client::MaintenanceClient;
use quorate::proto::etcdserverpb::{
    AlarmRequest, AlarmType, CompactionRequest, DefragmentRequest, DeleteRangeRequest,
    MemberRemoveRequest, PutRequest, StatusRequest,
};
use quorate::proto::join::RoleWanted;
use quorate::storage::data_dir::Beginning;

use crate::dialling::channel;
use crate::nodes::{config, until};

async fn started(config: NodeConfig) -> Node {
    let node = Node::start(config, Beginning::Usual).await.unwrap();
    until("it leads", || node.handle().own_status().is_some()).await;
    node
}

fn put(number: i64) -> PutRequest {
    PutRequest {
        key: format!("key/{number:06}").into(),
        value: vec![b'x'; 50_000].into(),
        ..PutRequest::default()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_quota_stops_writes_until_delete_and_compact_and_a_clients_alarm_stays() {
    let parent = tempfile::tempdir().unwrap();
    let node = started(NodeConfig {
        quota_bytes: Some(4 << 20),
        ..config(parent.path().join("a"), "a")
    })
    .await;
    let mut kv = KvClient::new(channel(node.client_address()));
    let mut taken = 0;
    let refused = loop {
        match kv.put(put(taken)).await {
            Ok(_) if taken < 200 => taken += 1,
            outcome => break outcome.unwrap_err(),
        }
    };
    assert_eq!(refused.message(), EtcdError::NoSpace.text());
    assert!((70..=(4 << 20) / 50_000).contains(&taken), "{taken}");

    let everything = DeleteRangeRequest {
        key: "key/".into(),
        range_end: "key0".into(),
        ..DeleteRangeRequest::default()
    };
    let deleted = kv.delete_range(everything).await.unwrap().into_inner();
    let compaction = CompactionRequest {
        revision: deleted.header.unwrap().revision,
        physical: false,
    };
    kv.compact(compaction).await.unwrap();
    let mut maintenance = MaintenanceClient::new(channel(node.client_address()));
    let state = || {
        node.replica()
            .committed()
            .unwrap()
            .with(quorate::state::Reader::size)
            .unwrap()
    };
    until("the free pages go back", || {
        state().0 < 256 << 10 && !parent.path().join("a/quota-alarm").exists()
    })
    .await;
    kv.put(put(0)).await.unwrap();
    let raise = AlarmRequest {
        action: AlarmAction::Activate.into(),
        member_id: node.identity().node.0,
        alarm: AlarmType::Nospace.into(),
    };
    maintenance.alarm(raise).await.unwrap();
    quorate::runtime::sleep(Duration::from_secs(3)).await;
    maintenance.defragment(DefragmentRequest {}).await.unwrap();
    let status = maintenance
        .status(StatusRequest {})
        .await
        .unwrap()
        .into_inner();
    assert!(status.db_size < 256 << 10, "{status:?}");
    assert_eq!(status.db_size, status.db_size_in_use);
    assert!(status.errors[0].contains("NOSPACE"), "{status:?}");
    let end = AlarmRequest {
        action: AlarmAction::Deactivate.into(),
        ..raise
    };
    maintenance.alarm(end).await.unwrap();
    for number in 0..60 {
        kv.put(put(number)).await.unwrap();
    }
    Node::stop(node).await;
}

/// Joins a node that never starts, as a spare.
async fn join(member: &Node, directory: &Path) -> u64 {
    let invitation = Invitation {
        ttl: Duration::from_secs(600),
        uses: 1,
        role: RoleWanted::Spare,
        name: String::new(),
    };
    let (line, _) = member.handle().invite(invitation).await.unwrap();
    let config = config(directory.to_owned(), "b");
    let timeout = Duration::from_secs(30);
    let joined = node::join(&config, line, RoleWanted::Spare, Wipe::Refuse, timeout).await;
    joined.unwrap().node.0
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn etcd_s_call_removes_a_member_but_not_the_last() {
    let parent = tempfile::tempdir().unwrap();
    let node = started(config(parent.path().join("a"), "a")).await;
    let dead = join(&node, &parent.path().join("b")).await;
    let mut cluster = ClusterClient::new(channel(node.client_address()));
    let mut remove = async |id| cluster.member_remove(MemberRemoveRequest { id }).await;
    let left = remove(dead).await.unwrap().into_inner().members;
    let own = node.identity().node.0;
    assert_eq!(
        left.iter().map(|member| member.id).collect::<Vec<_>>(),
        [own]
    );
    let again = remove(dead).await.unwrap_err();
    assert_eq!(again.message(), EtcdError::MemberNotFound.text());
    let last = remove(own).await.unwrap_err();
    assert_eq!(last.message(), EtcdError::MemberNotEnoughStarted.text());
    Node::stop(node).await;
}
