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
    AlarmRequest, AlarmType, CompactionRequest, DeleteRangeRequest, MemberRemoveRequest, PutRequest,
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
async fn a_database_above_its_quota_takes_writes_again_after_a_compaction() {
    let parent = tempfile::tempdir().unwrap();
    let node = started(NodeConfig {
        quota_bytes: Some(4 << 20),
        ..config(parent.path().join("a"), "a")
    })
    .await;
    let mut kv = KvClient::new(channel(node.client_address()));
    let refused = async {
        for number in 0.. {
            if let Err(status) = kv.put(put(number)).await {
                return status;
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        unreachable!("numbers do not end")
    };
    let refused = tokio::time::timeout(Duration::from_secs(60), refused).await;
    assert_eq!(refused.unwrap().message(), EtcdError::NoSpace.text());

    let delete = |key: &'static str, end: &'static str| DeleteRangeRequest {
        key: key.into(),
        range_end: end.into(),
        ..DeleteRangeRequest::default()
    };
    kv.delete_range(delete("key/000001", "key0")).await.unwrap();
    // Compaction keeps what the compacted revision has deleted, for watchers that begin there.
    let deleted = kv.delete_range(delete("key/000000", "")).await.unwrap();
    let deleted = deleted.into_inner();
    let compaction = CompactionRequest {
        revision: deleted.header.unwrap().revision,
        physical: true,
    };
    kv.compact(compaction).await.unwrap();
    let end = AlarmRequest {
        action: AlarmAction::Deactivate.into(),
        member_id: node.identity().node.0,
        alarm: AlarmType::Nospace.into(),
    };
    let mut maintenance = MaintenanceClient::new(channel(node.client_address()));
    maintenance.alarm(end).await.unwrap();
    for number in 0..10 {
        kv.put(put(number)).await.unwrap();
        tokio::time::sleep(Duration::from_millis(200)).await;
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
