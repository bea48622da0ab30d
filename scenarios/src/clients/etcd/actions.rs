//! The calls of each [`Kind`] of requests.

use std::sync::Arc;
use std::time::Duration;

use quorate::runtime;
use quorate_jepsen_style::check::etcd::{
    Keys, Op, Plain, Put, Range, Request, Response, Target, Watcher,
};

use super::client::Client;
use super::draws::all_of;
use super::shared::Phase;
use super::watching::plain_watcher;
use super::{racing, registers, sessions, space, transfers, users, watching};
use crate::clients::heal::Heal;
use crate::scenario::RequestKind as Kind;

/// The most watch streams, renewers, locks and elections that run at a time, of each kind.
pub(super) const SESSIONS: u32 = 4;

/// Draws and performs requests until the run ends. A client mostly stays at its node, also on the
/// wrong side of a cut.
pub(super) async fn work(mut client: Client, pause: Duration, heal: Heal) {
    let shared = Arc::clone(&client.shared);
    loop {
        client.idle(2 * pause.as_millis() as u64).await;
        heal.vary(&mut client.random);
        let is_held_back = client.is_active() && shared.state().is_far_ahead();
        if is_held_back {
            runtime::sleep(Duration::from_millis(50)).await;
            continue;
        }
        let Some(kind) = client.random.among(&shared.plan.kinds) else {
            return;
        };
        {
            let mut state = shared.state();
            if state.phase >= Phase::Ending || state.draws_left == 0 {
                return;
            }
            state.draws_left -= 1;
        }
        let mut has_failed = act(&mut client, *kind).await.is_none();
        if client.one_in(registers::EVERY) {
            has_failed |= registers::access(&mut client).await.is_none();
        }
        if client.one_in(if has_failed { 2 } else { 10 }) {
            client.move_on();
        }
    }
}

/// Returns `None` at the first call that fails.
async fn act(client: &mut Client, kind: Kind) -> Option<()> {
    let key = client.key();
    let request = match kind {
        Kind::Put => Request::Kv(Op::Put(client.put(key))),
        Kind::Get => Request::Kv(Op::Get(Range::of(Keys::one(key)))),
        Kind::List => Request::Kv(Op::Get(client.list())),
        Kind::Pages if client.one_in(2) => Request::Stream(client.stream()),
        Kind::Pages => return pages(client).await,
        Kind::OwnWrite => return own_write(client, key).await,
        Kind::Race => return start(client, kind, 1, racing::race),
        Kind::Delete => Request::Kv(Op::Delete(client.delete())),
        Kind::Txn => Request::Kv(Op::Txn(client.txn())),
        Kind::Kubernetes => Request::Kv(kubernetes(client, &key)),
        Kind::Bulk => return bulk(client).await,
        Kind::Invalid if client.one_in(8) => Request::Grant(0, 9_000_000_001),
        Kind::Invalid => Request::Kv(client.invalid()),
        Kind::Compact => return compact(client).await,
        Kind::Lease => return lease(client, key).await,
        Kind::Users => return users::administer(client).await,
        Kind::Restricted => return users::restricted(client).await,
        Kind::Maintenance => maintenance(client),
        Kind::Watch => return start(client, kind, SESSIONS, watching::watch),
        Kind::Renewer => return start(client, kind, SESSIONS, sessions::renew),
        Kind::Lock => return start(client, kind, SESSIONS, sessions::lock),
        Kind::Election => return start(client, kind, SESSIONS, sessions::elect),
        Kind::Token => return start(client, kind, 1, watching::outlive_token),
        Kind::Alarm => return start(client, kind, 1, space::exhaust),
        Kind::MoveLeader => return start(client, kind, 1, transfers::transfer),
    };
    // A deadline that passes while the node works on the call.
    if matches!(request, Request::Kv(_)) && client.one_in(8 * client.shared.plan.metadata) {
        let timeout = Duration::from_millis(1 + client.below(40));
        return Box::pin(client.call_within(timeout, request))
            .await?
            .ok()
            .map(drop);
    }
    client.call(request).await.map(drop)
}

/// Starts a session beside the client, unless the `most` of its kind run already.
pub(super) fn start<F: Future<Output = Option<()>> + Send + 'static>(
    client: &mut Client,
    kind: Kind,
    most: u32,
    session: fn(Client) -> F,
) -> Option<()> {
    let shared = Arc::clone(&client.shared);
    {
        let mut state = shared.state();
        let running = state.sessions.entry(kind).or_default();
        if *running >= most {
            return Some(());
        }
        *running += 1;
    }
    let session = Box::pin(session(client.twin()));
    client.spawn(Box::pin(async move {
        session.await;
        shared
            .state()
            .sessions
            .entry(kind)
            .and_modify(|running| *running -= 1);
    }));
    Some(())
}

async fn pages(client: &mut Client) -> Option<()> {
    let mut range = Range {
        limit: 1 + client.below(8) as i64,
        ..Range::of(Keys::between("a/", "d"))
    };
    for _ in 0..4 {
        let (header, Response::Get(found)) = client.kv(Op::Get(range.clone())).await? else {
            return None;
        };
        let Some(last) = found.kvs.last().filter(|_| found.more) else {
            break;
        };
        range.keys.key = format!("{}\0", last.key);
        if range.revision == 0 {
            range.revision = header.revision;
        }
        client.move_on();
    }
    Some(())
}

async fn own_write(client: &mut Client, key: String) -> Option<()> {
    let (put, keys) = (client.plain_put(key.clone()), Keys::one(key));
    client.kv(Op::Put(put)).await?;
    let read = Range {
        serializable: true,
        ..Range::of(keys.clone())
    };
    let request = match client.below(5) {
        0 => return watching::glance(client, plain_watcher(1, keys)).await,
        1 => Request::Stream(read),
        2 => Request::Kv(all_of(vec![Op::Get(read)])),
        _ => Request::Kv(Op::Get(read)),
    };
    client.call(request).await.map(drop)
}

pub(super) fn kubernetes(client: &mut Client, key: &str) -> Op {
    let modified = client.seen(key).modified;
    let change = if modified != 0 && client.one_in(4) {
        Op::delete(Keys::one(key))
    } else {
        Op::Put(client.plain_put(key.to_owned()))
    };
    let read = Op::Get(Range::of(Keys::one(key)));
    Op::provided(key, Target::Modified(modified), change, Some(read))
}

/// Deletes more in one revision than a node reads of one, if its limit is lowered.
async fn bulk(client: &mut Client) -> Option<()> {
    for part in 0..3 {
        let puts = (0..6).map(|place| {
            Op::Put(Put::of(
                format!("bulk/{part}{place}"),
                client.value(true),
                0,
            ))
        });
        let txn = all_of(puts.collect());
        client.kv(txn).await?;
    }
    client.kv(Op::delete(Keys::below("bulk"))).await.map(drop)
}

async fn compact(client: &mut Client) -> Option<()> {
    if client.one_in(10) {
        return client
            .call(Request::Compact(i64::from(i32::MAX) << 20, false))
            .await
            .map(drop);
    }
    let (kept, physical) = (client.pick(&[0, 0, 3, 30]), client.one_in(2));
    let at_deletion = client.one_in(2);
    let revision = {
        let mut state = client.shared.state();
        let deleted = Some(state.deleted).filter(|at| at_deletion && *at > state.compacted);
        let revision = deleted
            .unwrap_or(state.observed - kept)
            .max(state.recording.conditions.revision + 1)
            .min(state.observed);
        state.compacted = state.compacted.max(revision);
        revision
    };
    client.call(Request::Compact(revision, physical)).await?;
    // Only the node that was asked has finished a physical compaction.
    if client.one_in(2) {
        client.move_on();
    }
    client
        .kv(Op::Get(Range {
            revision,
            ..Range::of(Keys::all())
        }))
        .await?;
    let first = client.shared.state().recording.conditions.revision + 1;
    let start = (revision - i64::from(client.one_in(3))).max(first);
    let keys = Keys::between("a/", "z");
    watching::glance(
        client,
        Watcher {
            keys,
            start,
            previous: true,
            ..Watcher::default()
        },
    )
    .await
}

async fn lease(client: &mut Client, key: String) -> Option<()> {
    let lease = client.lease();
    let lasting = client.shared.state().leases.first().copied()?;
    let request = match client.below(14) {
        12.. => return move_key(client, key).await,
        0..3 => {
            let ttl = client.pick(&[0, 2, 3, 5]);
            let lease = sessions::grant(client, ttl).await?;
            let leases = &mut client.shared.state().leases;
            leases.push(lease);
            if leases.len() > 5 {
                leases.remove(1);
            }
            return Some(());
        }
        3..6 => Request::Kv(Op::Put(Put {
            lease,
            ..client.plain_put(key)
        })),
        6..8 => return sessions::renew_once(client, &[lease]).await,
        8 if lease == lasting => Request::Grant(lasting, sessions::LASTING),
        8 => Request::Revoke(lease),
        9 => Request::Leases,
        _ => Request::TimeToLive(lease),
    };
    client.call(request).await.map(drop)
}

/// Attaches a key to one lease, and then to another one or to none. Then asks for the keys of a
/// lease, or revokes it.
async fn move_key(client: &mut Client, key: String) -> Option<()> {
    let leases = [
        sessions::grant(client, 2).await?,
        sessions::grant(client, 3).await?,
    ];
    for lease in [leases[0], client.pick(&[leases[1], leases[1], 0])] {
        let put = client.plain_put(key.clone());
        client.kv(Op::Put(Put { lease, ..put })).await?;
    }
    for lease in leases {
        let request = if client.one_in(2) {
            Request::TimeToLive(lease)
        } else {
            Request::Revoke(lease)
        };
        client.call(request).await?;
    }
    Some(())
}

fn maintenance(client: &mut Client) -> Request {
    let calls = [
        Plain::Alarms,
        Plain::Disarm,
        Plain::Defragment,
        Plain::Hash,
        Plain::Snapshot,
        Plain::Health,
        Plain::AddBadMember,
        Plain::RemoveNoMember,
        Plain::UpdateNoMember,
        Plain::PromoteNoMember,
        Plain::BadDowngrade,
    ];
    match client.below(6) {
        0 => Request::HashKeys(0),
        // Several nodes are asked for the same revision.
        1..3 => Request::HashKeys((client.revision() / 16 * 16).max(1)),
        _ => Request::Plain(client.pick(&calls)),
    }
}
