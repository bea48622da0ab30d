//! Whole nodes over the real runtime, in one process.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::FutureExt as _;
use prost::Message as _;
use quorate::etcd::MAX_REQUEST_BYTES;
use quorate::ids::Epoch;
use quorate::join::standing::{Expulsion, Greeting, expulsion, greet_holders};
use quorate::membership::MemberView;
use quorate::node::config::NodeConfig;
use quorate::node::{Invitation, Node, Wipe, join};
use quorate::proto::etcdserverpb::kv_client::KvClient;
use quorate::proto::etcdserverpb::request_op::Request;
use quorate::proto::etcdserverpb::{
    CompactionRequest, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest,
};
use quorate::proto::join::{Description, RoleWanted};
use quorate::proto::peer::append_response::Outcome;
use quorate::proto::store::command::Body;
use quorate::proto::{peer, store};
use quorate::raft::log::size;
use quorate::raft::proposer::ProposeError;
use quorate::raft::replica::Replica;
use quorate::raft::rpc::append_stream::AppendStream;
use quorate::raft::stores::Stores;
use quorate::raft::types::Proposal;
use quorate::runtime;
use quorate::state::{FEATURE_LEVEL, Response, command};
use quorate::storage::data_dir::Beginning;
use quorate::storage::free_pages::Shrink;
use quorate::transport::Channel;

use crate::nodes::{config, until};

fn put(key: &str, value: &str) -> Body {
    Body::Put(PutRequest {
        key: key.to_owned().into(),
        value: value.to_owned().into(),
        ..PutRequest::default()
    })
}

async fn get(replica: &Arc<Replica>, key: &str) -> Option<String> {
    let request = RangeRequest {
        key: key.to_owned().into(),
        ..RangeRequest::default()
    };
    let readers = replica
        .readers()
        .await
        .expect("what is applied is committed");
    let readers = readers.expect("the state is open");
    let response = readers
        .with(|reader| reader.range(&request))
        .expect("a read");
    response
        .kvs
        .first()
        .map(|kv| String::from_utf8(kv.value.to_vec()).unwrap())
}

fn voters(node: &Node) -> usize {
    node.replica()
        .membership()
        .map_or(0, |membership| membership.membership().voter_ids().count())
}

/// A node that has joined through `member`.
pub(crate) async fn joined(member: &Node, directory: &Path, name: &str, role: RoleWanted) -> Node {
    let config = config(directory.join(name), name);
    let invitation = Invitation {
        ttl: Duration::from_secs(60),
        uses: 1,
        role,
        name: String::new(),
    };
    let (line, _) = member.handle().invite(invitation).await.expect("invited");
    let timeout = Duration::from_secs(30);
    join(&config, line, role, Wipe::Refuse, timeout)
        .await
        .expect("admitted");
    Node::start(config, Beginning::Existing)
        .await
        .expect("a joined node starts")
}

async fn three(directory: &Path) -> Vec<Node> {
    let first = config(directory.join("one"), "one");
    let mut nodes = vec![
        Node::start(first, Beginning::Usual)
            .await
            .expect("the first node starts"),
    ];
    until("the first node leads", || {
        nodes[0].replica().leader() == Some(nodes[0].identity().node)
    })
    .await;
    for name in ["two", "three"] {
        let joined = joined(&nodes[0], directory, name, RoleWanted::Any).await;
        nodes.push(joined);
    }
    until("three voters", || {
        nodes.iter().all(|node| voters(node) == 3)
    })
    .await;
    nodes
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_node_keeps_what_it_acknowledged_over_a_restart() {
    let directory = tempfile::tempdir().unwrap();
    let config = config(directory.path().join("one"), "one");
    let node = Node::start(config.clone(), Beginning::Usual).await.unwrap();
    until("it leads", || node.replica().leader().is_some()).await;
    for number in 0..20 {
        let answer = node
            .replica()
            .command(put(&format!("key{number}"), "value"))
            .await
            .unwrap();
        assert!(matches!(answer, Response::Put(_)), "{answer:?}");
    }
    node.stop().await;
    let node = Node::start(config, Beginning::Existing).await.unwrap();
    until("it leads again", || node.replica().leader().is_some()).await;
    node.replica().read_index().unwrap().pass().await.unwrap();
    assert_eq!(get(node.replica(), "key19").await.as_deref(), Some("value"));
    node.stop().await;
}

/// A single thread, so that the watching task runs whenever the start waits for something.
#[tokio::test]
async fn no_read_is_served_before_it_is_known_what_was_committed() {
    let directory = tempfile::tempdir().unwrap();
    let config = config(directory.path().join("one"), "one");
    let node = Node::start(config, Beginning::Usual).await.unwrap();
    let replica = Arc::clone(node.replica());
    until("it leads", || replica.leader().is_some()).await;
    replica.command(put("key", "value")).await.unwrap();
    replica.stop().await;
    let watched = Arc::clone(&replica);
    let watcher = runtime::spawn(async move {
        while watched.committed().is_some() {
            tokio::task::yield_now().await;
        }
        while watched.committed().is_none() {
            tokio::task::yield_now().await;
        }
        watched.raft().is_some()
    });
    replica.start(Stores::Existing).await.unwrap();
    assert!(watcher.await.unwrap(), "the readers came before Raft");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_log_of_large_values_is_cut_by_its_bytes() {
    let directory = tempfile::tempdir().unwrap();
    let config = config(directory.path().join("one"), "one");
    let node = Node::start(config.clone(), Beginning::Usual).await.unwrap();
    let replica = node.replica();
    until("it leads", || replica.leader().is_some()).await;
    let large = "x".repeat(1 << 20);
    for number in 0..70 {
        let answer = replica.command(put(&format!("key{number}"), &large)).await;
        assert!(matches!(answer, Ok(Response::Put(_))));
    }
    until("the log is cut", || {
        replica
            .upkeep()
            .log_bytes()
            .is_some_and(|bytes| bytes < size::MOST_BYTES)
    })
    .await;
    let purged = replica.metrics().unwrap().purged.unwrap().index;
    assert!((10..60).contains(&purged), "the newest are kept: {purged}");
    node.stop().await;
    let node = Node::start(config, Beginning::Existing).await.unwrap();
    // The bytes that were there at the start are counted too.
    let bytes = node.replica().upkeep().log_bytes().unwrap();
    assert!((20 << 20..size::MOST_BYTES).contains(&bytes), "{bytes}");
    until("it leads again", || node.replica().leader().is_some()).await;
    node.replica().read_index().unwrap().pass().await.unwrap();
    for key in ["key0", "key69"] {
        assert_eq!(get(node.replica(), key).await.as_ref(), Some(&large));
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_nodes_form_and_go_on_without_the_leader() {
    let directory = tempfile::tempdir().unwrap();
    let mut nodes = three(directory.path()).await;
    for (number, node) in nodes.iter().enumerate() {
        let answer = node
            .replica()
            .command(put(&format!("from{number}"), "any node takes writes"))
            .await
            .unwrap();
        assert!(matches!(answer, Response::Put(_)), "{answer:?}");
    }
    let leader = nodes[0].replica().leader();
    let at = nodes
        .iter()
        .position(|node| Some(node.identity().node) == leader)
        .unwrap();
    nodes.remove(at).stop().await;
    let answer = nodes[0]
        .replica()
        .command(put("after", "the leader left"))
        .await
        .unwrap();
    assert!(matches!(answer, Response::Put(_)), "{answer:?}");
    for node in &nodes {
        node.replica().read_index().unwrap().pass().await.unwrap();
        assert_eq!(
            get(node.replica(), "after").await.as_deref(),
            Some("the leader left")
        );
        assert_eq!(
            get(node.replica(), "from2").await.as_deref(),
            Some("any node takes writes")
        );
    }
    for node in nodes {
        node.stop().await;
    }
}

/// The leading node and a follower.
fn leader_and_follower(nodes: &[Node]) -> (&Node, &Node) {
    let leads = |node: &&Node| node.replica().leads();
    let leader = nodes.iter().find(leads);
    let follower = nodes.iter().find(|node| !leads(node));
    (leader.expect("one leads"), follower.expect("two do not"))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_answer_larger_than_any_request_comes_back_through_a_follower() {
    let directory = tempfile::tempdir().unwrap();
    let nodes = three(directory.path()).await;
    let (_, follower) = leader_and_follower(&nodes);
    let value = "v".repeat(1 << 20);
    for number in 0..12 {
        let put = put(&format!("large/{number:02}"), &value);
        follower.replica().command(put).await.unwrap();
    }
    let delete = Body::DeleteRange(DeleteRangeRequest {
        key: "large/".into(),
        range_end: "large0".into(),
        prev_kv: true,
    });
    let answer = follower.replica().command(delete).await.unwrap();
    let Response::DeleteRange(answer) = answer else {
        panic!("{answer:?}");
    };
    assert_eq!(answer.prev_kvs.len(), 12);
    assert!(answer.prev_kvs.iter().all(|kv| kv.value == value));
    for node in nodes {
        node.stop().await;
    }
}

/// A client of the etcd API without limits on the size of messages.
fn client_of(node: &Node) -> KvClient<Channel> {
    KvClient::new(crate::dialling::channel(node.client_address()))
        .max_encoding_message_size(usize::MAX)
        .max_decoding_message_size(usize::MAX)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_largest_request_passes_through_a_follower_and_outlasts_a_restart() {
    let directory = tempfile::tempdir().unwrap();
    let mut nodes = three(directory.path()).await;
    let follower = (0..3).find(|at| !nodes[*at].replica().leads());
    let follower = follower.expect("two do not lead");
    let sized = |bytes| {
        let mut request = PutRequest {
            key: "largest".into(),
            value: vec![b'v'; bytes].into(),
            ..PutRequest::default()
        };
        let beside = request.encoded_len() - bytes;
        request.value.truncate(bytes - beside);
        request
    };
    let largest = sized(MAX_REQUEST_BYTES);
    assert_eq!(largest.encoded_len(), MAX_REQUEST_BYTES);
    let mut client = client_of(&nodes[follower]);
    client.put(largest.clone()).await.expect("it is taken");
    let refused = client.put(sized(MAX_REQUEST_BYTES + 1)).await.unwrap_err();
    assert_eq!(refused.message(), "etcdserver: request is too large");
    // The state comes back from every disk.
    for at in 0..3 {
        let config = nodes[at].handle().config().clone();
        nodes.remove(at).stop().await;
        let again = Node::start(config, Beginning::Existing).await;
        nodes.insert(at, again.expect("it goes on"));
        let get = RangeRequest {
            key: "largest".into(),
            ..RangeRequest::default()
        };
        let mut client = client_of(&nodes[at]);
        let mut answer = client.range(get.clone()).await;
        for _ in 0..100 {
            if answer.is_ok() {
                break;
            }
            runtime::sleep(Duration::from_millis(100)).await;
            answer = client.range(get.clone()).await;
        }
        let answer = answer.expect("it is answered").into_inner();
        assert_eq!(answer.kvs[0].value, largest.value);
    }
    for node in nodes {
        node.stop().await;
    }
}

/// Transactions that are nested this deep, around a put.
fn nested(levels: usize) -> Body {
    let operation = |request| RequestOp {
        request: Some(request),
    };
    let innermost = PutRequest {
        key: "nested".into(),
        value: "innermost".into(),
        ..PutRequest::default()
    };
    let within = |operation: RequestOp| TxnRequest {
        success: vec![operation],
        ..TxnRequest::default()
    };
    let mut txn = within(operation(Request::RequestPut(innermost)));
    for _ in 1..levels {
        txn = within(operation(Request::RequestTxn(txn)));
    }
    Body::Txn(txn)
}

/// A decoder accepts a hundred nested messages. A deeper command would be written to the log and
/// then stop every node that reads it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn transactions_nest_as_deep_as_every_node_can_read_and_no_deeper() {
    let directory = tempfile::tempdir().unwrap();
    let nodes = three(directory.path()).await;
    let (leader, follower) = leader_and_follower(&nodes);
    for node in [leader, follower] {
        for levels in [1, 2, 31, 32] {
            let answer = node.replica().command(nested(levels)).await;
            assert!(
                matches!(answer, Ok(Response::Txn(_))),
                "{levels}: {answer:?}"
            );
        }
        for levels in 33..60 {
            let answer = node.replica().command(nested(levels)).await;
            assert!(
                !matches!(answer, Ok(Response::Txn(_))),
                "{levels}: {answer:?}"
            );
        }
        let after = node.replica().command(put("after", "value")).await;
        assert!(matches!(after, Ok(Response::Put(_))), "{after:?}");
    }
    for node in nodes {
        node.stop().await;
    }
}

/// Commands in flight are bounded, even if no client waits for them. With a single thread, none of
/// them is finished meanwhile.
#[tokio::test]
async fn abandoned_commands_take_room_until_they_are_done() {
    let directory = tempfile::tempdir().unwrap();
    let mut nodes = three(directory.path()).await;
    let lonely = nodes.pop().unwrap();
    for node in nodes {
        node.stop().await;
    }
    let value = "v".repeat(1 << 20);
    let mut refused = false;
    for number in 0..200 {
        let put = put(&format!("large/{number}"), &value);
        let given_up = lonely.replica().command(put).now_or_never();
        refused |= matches!(given_up, Some(Err(ProposeError::Overloaded)));
    }
    assert!(refused, "200 MiB are on their way");
    lonely.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leadership_is_handed_over_under_load_and_every_write_has_an_answer() {
    let directory = tempfile::tempdir().unwrap();
    let nodes = three(directory.path()).await;
    let (leader, follower) = leader_and_follower(&nodes);
    let mut writers = Vec::new();
    for writer in 0..64 {
        let replica = Arc::clone(match writer % 2 {
            0 => leader.replica(),
            _ => follower.replica(),
        });
        writers.push(runtime::spawn(async move {
            for number in 0..60 {
                let put = put(&format!("{writer}/{number}"), "value");
                replica.command(put).await.unwrap();
            }
        }));
    }
    runtime::sleep(Duration::from_millis(20)).await;
    let heir = leader
        .replica()
        .leadership()
        .transfer(Duration::from_secs(2))
        .await;
    assert!(heir.is_some(), "followers are level once nothing is added");
    assert!(!leader.replica().leads());
    for writer in writers {
        writer.await.unwrap();
    }
    for node in nodes {
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_go_on_while_the_files_are_made_smaller() {
    let directory = tempfile::tempdir().unwrap();
    let config = config(directory.path().join("one"), "one");
    let node = Node::start(config, Beginning::Usual).await.unwrap();
    until("it leads", || node.replica().leader().is_some()).await;
    let replica = Arc::clone(node.replica());
    let value = "v".repeat(400_000);
    for number in 0..100 {
        let written = replica.command(put(&format!("large/{number}"), &value));
        written.await.unwrap();
    }
    let range = DeleteRangeRequest {
        key: "large/".into(),
        range_end: "large0".into(),
        ..DeleteRangeRequest::default()
    };
    replica.command(Body::DeleteRange(range)).await.unwrap();
    replica.command(put("key", "0")).await.unwrap();
    let compaction = CompactionRequest {
        revision: 103,
        physical: true,
    };
    replica.command(Body::Compact(compaction)).await.unwrap();
    replica.upkeep().sweep().await.unwrap();
    let written = Arc::new(AtomicUsize::new(0));
    let (counted, writer) = (Arc::clone(&written), Arc::clone(&replica));
    let is_done = Arc::new(AtomicBool::new(false));
    let ended = Arc::clone(&is_done);
    let writing = runtime::spawn(async move {
        while !ended.load(Ordering::SeqCst) {
            writer.command(put("key", "value")).await.unwrap();
            counted.fetch_add(1, Ordering::SeqCst);
        }
    });
    let defragmenter = replica.upkeep().defragmenter().unwrap();
    let mut steps = 0;
    while defragmenter.step().await.unwrap() == Shrink::More {
        steps += 1;
        let before = written.load(Ordering::SeqCst);
        until("a write between two steps", || {
            written.load(Ordering::SeqCst) > before
        })
        .await;
    }
    assert!(steps > 0, "the files were small");
    is_done.store(true, Ordering::SeqCst);
    writing.await.unwrap();
    node.stop().await;
}

/// Writes an unknown command, as a leader with a newer version would. The leader's own `propose`
/// refuses such a command.
async fn write_unknown(leader: &Node) {
    let mut command = command(put("key", "of a later version"));
    command.feature_level = FEATURE_LEVEL + 1;
    let raft = leader.replica().raft().expect("raft runs");
    let proposal = Proposal(command.encode_to_vec().into());
    drop(raft.client_write_many([proposal]).await.expect("taken"));
}

/// The log index at which a node says that it stopped.
fn entry_in(end: &str) -> u64 {
    let (_, rest) = end.split_once("log entry ").expect(end);
    let (index, _) = rest.split_once(' ').expect(end);
    index.parse().expect(end)
}

async fn end_of(node: &mut Node) -> String {
    let failed = runtime::timeout(Duration::from_secs(30), node.failed());
    failed.await.expect("it ends by itself").to_string()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_ends_before_it_takes_an_entry_of_a_later_version() {
    let directory = tempfile::tempdir().unwrap();
    let mut nodes = three(directory.path()).await;
    let (leader, _) = leader_and_follower(&nodes);
    write_unknown(leader).await;
    let leads = nodes.iter().position(|node| node.replica().leads());
    let leader = nodes.remove(leads.expect("one leads"));
    for mut node in nodes {
        let end = end_of(&mut node).await;
        assert!(end.contains("start the newer version"), "{end}");
        // With this limit the node never leads with the unknown entry. Earlier entries may have
        // arrived meanwhile.
        let last = node.replica().metrics().unwrap().last_log_index;
        assert!(last < Some(entry_in(&end)), "{end}: {last:?}");
        node.stop().await;
    }
    leader.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_entry_of_a_later_version_in_its_own_log_ends_a_node_and_stops_its_start() {
    let directory = tempfile::tempdir().unwrap();
    let config = config(directory.path().join("one"), "one");
    let mut node = Node::start(config.clone(), Beginning::Usual).await.unwrap();
    until("it leads", || node.replica().leader().is_some()).await;
    write_unknown(&node).await;
    let end = end_of(&mut node).await;
    assert!(end.contains("start the newer version"), "{end}");
    node.stop().await;
    let refused = Node::start(config, Beginning::Existing).await.err();
    let refused = refused.expect("an older version has no use for this log");
    assert_eq!(refused.to_string(), end);
}

/// The configuration of a node that has moved: another peer address, and the same data.
fn at_another_address(node: &Node) -> NodeConfig {
    let old = node.handle().config().clone();
    let new = config(old.data_dir.clone(), &old.name);
    assert_ne!(new.advertise_peer, old.advertise_peer);
    NodeConfig {
        listen_peer: new.listen_peer,
        advertise_peer: new.advertise_peer,
        ..old
    }
}

/// Whether the member tables of all nodes have the present address of every node.
fn have_all_addresses(nodes: &[Node]) -> bool {
    let address = |node: &Node| node.handle().config().advertise_peer.clone();
    nodes.iter().all(|node| {
        let view = node.handle().view().get();
        let listed = |other: &Node| {
            let row = view.members.get(&other.identity().node);
            row.is_some_and(|row| row.peer_addresses == address(other))
        };
        nodes.iter().all(listed)
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_moved_finds_a_leader_that_it_has_never_heard_of() {
    let directory = tempfile::tempdir().unwrap();
    let mut nodes = three(directory.path()).await;
    let leads = nodes.iter().position(|node| node.replica().leads());
    let old = nodes.remove(leads.expect("one leads"));
    let moved = at_another_address(&old);
    old.stop().await;
    let leader = || nodes.iter().position(|node| node.replica().leads());
    until("another one leads", || leader().is_some()).await;
    let first = leader().expect("it leads");
    // The node that moved may have heard of this leader, but not of the next one.
    let (leadership, next) = (
        nodes[first].replica().leadership(),
        nodes[1 - first].identity().node,
    );
    // The node that was stopped answered a moment ago, and could be chosen until that is too long.
    until("only the running node may take over", || {
        leadership.heirs() == [next]
    })
    .await;
    let chosen = leadership.transfer(Duration::from_secs(10)).await;
    assert_eq!(chosen, Some(next));
    let found = Node::start(moved, Beginning::Existing).await.unwrap();
    nodes.push(found);
    until("every member table has the new address", || {
        have_all_addresses(&nodes)
    })
    .await;
    let answer = nodes[2].replica().command(put("key", "value")).await;
    assert!(matches!(answer, Ok(Response::Put(_))), "{answer:?}");
    for node in nodes {
        node.stop().await;
    }
}

/// All were off, and one came back at another address. It finds the others at the old ones.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_moved_while_all_were_off_is_found() {
    let directory = tempfile::tempdir().unwrap();
    let nodes = three(directory.path()).await;
    let mut configs = vec![at_another_address(&nodes[0])];
    let others = nodes[1..].iter();
    configs.extend(others.map(|node| node.handle().config().clone()));
    for node in nodes {
        node.stop().await;
    }
    let mut nodes = Vec::new();
    for config in configs {
        nodes.push(Node::start(config, Beginning::Existing).await.unwrap());
    }
    until("every member table has the new address", || {
        have_all_addresses(&nodes)
    })
    .await;
    for node in nodes {
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_that_have_all_moved_find_one_another_when_one_is_told_where_they_are() {
    let directory = tempfile::tempdir().unwrap();
    let nodes = three(directory.path()).await;
    let mut moved: Vec<NodeConfig> = nodes.iter().map(at_another_address).collect();
    for node in nodes {
        node.stop().await;
    }
    let others = moved[1..].iter().flat_map(|node| &node.advertise_peer);
    moved[0].find_members = others.cloned().collect();
    let mut nodes = Vec::new();
    for config in moved {
        nodes.push(Node::start(config, Beginning::Existing).await.unwrap());
    }
    until("every member table has the new addresses", || {
        have_all_addresses(&nodes)
    })
    .await;
    let answer = nodes[2].replica().command(put("key", "value")).await;
    assert!(matches!(answer, Ok(Response::Put(_))), "{answer:?}");
    for node in nodes {
        node.stop().await;
    }
}

/// A message that `from` presents as an append of its own, in a term that is long over.
fn deposed_append(from: &Node, to: &Node) -> peer::AppendRequest {
    let mut command = command(put("key", "of a later version"));
    command.feature_level = FEATURE_LEVEL + 1;
    peer::AppendRequest {
        route: Some(from.identity().route(to.identity().node)),
        vote: Some(store::Vote {
            term: 0,
            node: from.identity().node.0,
            committed: true,
        }),
        entries: vec![store::Entry {
            id: Some(store::LogId::default()),
            command: Some(command.encode_to_vec().into()),
            membership: None,
        }],
        ..peer::AppendRequest::default()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unknown_command_of_a_deposed_leader_is_refused_for_its_old_vote() {
    let directory = tempfile::tempdir().unwrap();
    let nodes = three(directory.path()).await;
    let followers: Vec<_> = nodes
        .iter()
        .filter(|node| !node.replica().leads())
        .collect();
    let (deposed, follower) = (followers[0], followers[1]);
    let peers = deposed.replica().peers();
    let mut client = peers.client(follower.identity().node);
    let append = deposed_append(deposed, follower);
    let answered = AppendStream::open(&mut client, append).await;
    let (answer, _stream) = answered.expect("an old vote is answered with the present one");
    assert!(
        matches!(answer.outcome, Some(Outcome::HigherVote(_))),
        "{answer:?}"
    );
    assert!(follower.replica().problem().take_fatal().is_none());
    for node in nodes {
        node.stop().await;
    }
}

/// A machine that resumes from an image of its memory runs no rollback check.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_running_follower_that_lacks_what_it_acknowledged_is_mended() {
    let directory = tempfile::tempdir().unwrap();
    let mut nodes = three(directory.path()).await;
    nodes.sort_by_key(|node| !node.replica().leads());
    let (leader, follower) = (&nodes[0], &nodes[1]);
    let mut append = deposed_append(leader, follower);
    let term = leader.replica().term();
    let forgotten = Some(store::LogId { term, index: 1_000 });
    append.vote.as_mut().unwrap().term = term;
    (append.entries, append.previous, append.acknowledged) = (Vec::new(), forgotten, forgotten);
    let mut client = leader.replica().peers().client(follower.identity().node);
    assert!(AppendStream::open(&mut client, append).await.is_err());
    let mended = async {
        while follower.handle().repairs().count == 0 || follower.handle().repairs().is_due {
            runtime::sleep(Duration::from_millis(20)).await;
        }
    };
    assert!(
        runtime::timeout(Duration::from_secs(60), mended)
            .await
            .is_ok()
    );
    for node in nodes {
        node.stop().await;
    }
}

/// A spare receives no log, so nothing that it claims to remember of a voter can be true.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_spare_cannot_keep_a_restarted_voter_out() {
    let directory = tempfile::tempdir().unwrap();
    let nodes = three(directory.path()).await;
    let spare = joined(&nodes[0], directory.path(), "spare", RoleWanted::Spare).await;
    let mut configs = Vec::new();
    for node in nodes {
        configs.push(node.handle().config().clone());
        node.stop().await;
    }
    let start = async |at: usize| {
        let started = Node::start(configs[at].clone(), Beginning::Existing).await;
        started.expect("it goes on")
    };
    let voter = start(0).await;
    let claim = peer::RecallRequest {
        route: Some(spare.identity().route(voter.identity().node)),
        memory: Some(peer::Memory {
            term: u64::MAX,
            last: Some(store::LogId {
                term: u64::MAX,
                index: u64::MAX,
            }),
            ..peer::Memory::default()
        }),
    };
    let peers = spare.replica().peers();
    // Whether a spare may say anything at all is not the question here.
    drop(peers.client(voter.identity().node).recall(claim).await);
    let other = start(1).await;
    until("it votes", || voter.replica().rollback_check().passed()).await;
    for node in [voter, other, spare] {
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn raft_is_started_again_after_a_panic() {
    let directory = tempfile::tempdir().unwrap();
    let config = config(directory.path().join("one"), "one");
    let node = Node::start(config, Beginning::Usual).await.unwrap();
    until("it leads", || node.replica().leader().is_some()).await;
    let raft = node.replica().raft().expect("raft runs");
    let ended = raft
        .with_raft_state(|_| assert_eq!("planted", "panic"))
        .await;
    assert!(ended.is_err());
    drop(raft);
    for _ in 0..100 {
        if node.replica().command(put("key", "value")).await.is_ok() {
            node.stop().await;
            return;
        }
        runtime::sleep(Duration::from_millis(100)).await;
    }
    panic!(
        "it takes no writes: {:?}",
        node.replica().problem().reason()
    );
}

/// A voter and a worker.
async fn with_worker(directory: &Path) -> (Node, Node) {
    let config = config(directory.join("one"), "one");
    let voter = Node::start(config, Beginning::Usual).await.unwrap();
    until("it leads", || voter.handle().own_status().is_some()).await;
    let worker = joined(&voter, directory, "worker", RoleWanted::Spare).await;
    (voter, worker)
}

#[tokio::test]
async fn a_worker_that_claims_an_old_version_holds_no_command_back() {
    let directory = tempfile::tempdir().unwrap();
    let (voter, worker) = with_worker(directory.path()).await;
    let view = voter.replica().peers().shared_view();
    let row = || view.get().members[&worker.identity().node].clone();
    let old = Description {
        peer_addresses: row().peer_addresses,
        feature_level: 1,
        ..Description::default()
    };
    let mut leader = worker.replica().peers().membership(voter.identity().node);
    leader.describe(old).await.unwrap();
    until("the row says so", || row().feature_level == 1).await;
    let user = store::UserAdd {
        name: "ann".to_owned(),
        ..store::UserAdd::default()
    };
    voter.replica().command(Body::UserAdd(user)).await.unwrap();
}

#[tokio::test]
async fn a_worker_is_not_asked_whether_the_cluster_went_on_without_a_node() {
    let directory = tempfile::tempdir().unwrap();
    let (voter, worker) = with_worker(directory.path()).await;
    for (asked, is_believed) in [(&voter, true), (&worker, false)] {
        let mut view = MemberView::clone(&voter.replica().peers().view());
        // Both name a later epoch than this one.
        view.epoch = Epoch(0);
        view.members.retain(|id, _| *id == asked.identity().node);
        let said = expulsion(&view, &greet_holders(&view, quorate::ids::NodeId(1)).await);
        assert_eq!(said.is_some(), is_believed);
    }
}

#[tokio::test]
async fn only_a_voter_with_its_own_key_is_believed_about_a_removal() {
    let directory = tempfile::tempdir().unwrap();
    let (voter, worker) = with_worker(directory.path()).await;
    let [voter_id, worker_id] = [&voter, &worker].map(|node| {
        quorate::tls::PeerIdentity::from_certificate(&node.replica().peers().tls().certificate())
            .unwrap()
    });
    let mut forged = worker_id;
    forged.node = voter_id.node;
    for (identity, expected) in [
        (voter_id, Some(Expulsion::Removed)),
        (worker_id, None),
        (forged, None),
    ] {
        // Each of them responds at the voter's address.
        let greetings = [(
            voter_id.node,
            Greeting::Node {
                identity,
                removed: Some(true),
            },
        )];
        assert_eq!(
            expulsion(&voter.handle().newest_view(), &greetings.into()),
            expected
        );
    }
}
