//! Changes of Ann's rights, and the calls of Ann and of clients without a user.

use quorate_jepsen_style::check::etcd::{
    Access, Admin, Keys, Message, Op, Plain, Put, Range, Request,
};

use super::actions::SESSIONS;
use super::actions::{kubernetes, start};
use super::client::{ANN, Client, Identity, PASSWORDS, ROOT};
use super::draws::FOLDERS;
use super::sessions;
use super::watching::{self, Stream, TURN, plain_watcher};
use crate::scenario::RequestKind as Kind;

/// The roles that Ann gets and loses.
pub(super) const ROLES: [&str; 2] = ["one", "two"];

/// Asks about users and roles, or changes them.
pub(super) async fn administer(client: &mut Client) -> Option<()> {
    if client.one_in(3) {
        let question = question(client);
        return client.call(Request::Admin(question)).await.map(drop);
    }
    let changes = changes(client);
    if client.shared.plan.authentication {
        return change_while_ann_works(client, changes).await;
    }
    perform(client, changes).await;
    Some(())
}

async fn perform(client: &mut Client, changes: Vec<Admin>) {
    for change in changes {
        client.call(Request::Admin(change)).await;
    }
}

/// Ann logs in and watches each folder before the changes. Afterwards she reads and writes with
/// the same token, and root writes into each folder.
async fn change_while_ann_works(root: &mut Client, changes: Vec<Admin>) -> Option<()> {
    let watcher = |place: usize| plain_watcher(place as i64 + 1, Keys::below(FOLDERS[place]));
    let mut watching = root.fork(Identity::User(ANN));
    let Some(mut stream) = Stream::open(&mut watching, watcher(0), false).await else {
        perform(root, changes).await;
        return None;
    };
    for place in 1..FOLDERS.len() {
        stream.send(&watching, Message::Create(watcher(place)));
    }
    for _ in FOLDERS {
        stream.next(&watching).await;
    }
    let token = root.shared.state().tokens.get(ANN).cloned();
    let mut ann = root.fork(token.map_or(Identity::User(ANN), Identity::Holder));
    perform(root, changes).await;
    ann.move_on();
    for folder in FOLDERS {
        let put = ann.plain_put(format!("{folder}/0"));
        let op = if ann.one_in(2) {
            Op::Get(Range::of(Keys::one(&put.key)))
        } else {
            Op::Put(put)
        };
        ann.kv(op).await;
        let put = root.plain_put(format!("{folder}/0"));
        root.kv(Op::Put(put)).await;
    }
    stream.follow(&watching, TURN).await;
    stream.close(&watching);
    Some(())
}

/// The keys of a permission: a folder, one key, or ranges that touch each other.
fn permitted(client: &mut Client) -> Keys {
    match client.below(10) {
        0 => Keys::one("c/0"),
        1 => Keys::between("a/", "b/0"),
        2 => Keys::between("b/0", "c/1"),
        3 => Keys::between("c/1", "\0"),
        _ => Keys::below(client.pick(&FOLDERS)),
    }
}

/// Changes that belong together. Ann keeps some rights most of the time.
fn changes(client: &mut Client) -> Vec<Admin> {
    let (ann, role) = (|| ANN.to_owned(), client.pick(&ROLES).to_owned());
    let (keys, guest) = (permitted(client), format!("guest{}", client.below(2)));
    let access = client.pick(&[Access::Read, Access::Write, Access::Both, Access::Both]);
    let password = client.pick(&PASSWORDS).to_owned();
    let grant = Admin::GrantRole(ann(), role.clone());
    let permit = Admin::Permit(role.clone(), keys.clone(), access);
    match client.below(20) {
        0..6 => vec![permit],
        6..8 => vec![Admin::Forbid(role, keys)],
        8..11 => vec![grant],
        11 => vec![Admin::RevokeRole(ann(), role)],
        12..14 => vec![Admin::SetPassword(ann(), password)],
        // A new user or role must not inherit anything from an earlier one of its name.
        14 => vec![
            Admin::DeleteUser(ann()),
            Admin::AddUser(ann(), password),
            grant,
        ],
        15 => {
            let (deleted, added) = (Admin::DeleteRole(role.clone()), Admin::AddRole(role));
            vec![
                deleted,
                added,
                if client.one_in(2) { grant } else { permit },
            ]
        }
        16 => vec![Admin::AddUser(guest, password)],
        17 => vec![Admin::DeleteUser(guest)],
        18 => vec![Admin::AddRole(guest)],
        _ => vec![Admin::DeleteRole(guest)],
    }
}

fn question(client: &mut Client) -> Admin {
    match client.below(7) {
        0..2 => Admin::GetUser(client.pick(&[ANN, ANN, ROOT, "guest0"]).to_owned()),
        2..4 => Admin::GetRole(client.pick(&[ROLES[0], ROLES[1], "guest0"]).to_owned()),
        4 => Admin::ListUsers,
        5 => Admin::ListRoles,
        _ => Admin::IsEnabled,
    }
}

/// Makes a request as Ann, or without a user.
pub(super) async fn restricted(root: &mut Client) -> Option<()> {
    let identity = if root.one_in(6) {
        Identity::Nobody
    } else {
        Identity::User(ANN)
    };
    let client = &mut root.fork(identity);
    let key = client.key();
    let request = match client.below(24) {
        0..3 => Request::Kv(Op::Put(client.put(key))),
        3..5 => Request::Kv(Op::Get(client.range())),
        5 => Request::Stream(client.range()),
        6..8 => Request::Kv(Op::Delete(client.delete())),
        8 => Request::Kv(kubernetes(client, &key)),
        9 => Request::Kv(Op::Txn(client.txn())),
        10..14 => Request::Kv(Op::Txn(client.sparse_txn())),
        14..18 => of_root(client),
        18 => Request::Admin(question(client)),
        19..22 => return use_lease(root, client, key).await,
        _ => return start(client, Kind::Restricted, SESSIONS, watching::watch),
    };
    client.call(request).await.map(drop)
}

/// A request that only root may make.
fn of_root(client: &mut Client) -> Request {
    let calls = [
        Plain::Snapshot,
        Plain::Disarm,
        Plain::Defragment,
        Plain::Hash,
        Plain::AddBadMember,
        Plain::RemoveNoMember,
        Plain::UpdateNoMember,
        Plain::PromoteNoMember,
        Plain::BadDowngrade,
    ];
    let first = client.shared.state().recording.conditions.revision;
    match client.below(16) {
        0 => Request::Admin(Admin::GrantRole(ANN.to_owned(), ROOT.to_owned())),
        1 => Request::Admin(Admin::Disable),
        2 => Request::HashKeys(0),
        3 => Request::Compact(first, false),
        4 => Request::MoveLeader(1),
        5..10 => Request::Admin(changes(client).swap_remove(0)),
        _ => Request::Plain(client.pick(&calls)),
    }
}

/// Root attaches a key to a lease. The client may use the lease only with the right to that key.
async fn use_lease(root: &mut Client, client: &mut Client, key: String) -> Option<()> {
    let lease = sessions::grant(root, 2).await?;
    let put = root.plain_put(key.clone());
    root.kv(Op::Put(Put { lease, ..put })).await?;
    // After this read the node knows the key.
    root.kv(Op::Get(Range::of(Keys::one(key)))).await?;
    let request = match client.below(5) {
        0 => return sessions::renew_once(client, &[lease]).await,
        1 => return sessions::grant(client, 2).await.map(drop),
        2 => Request::TimeToLive(lease),
        3 => Request::Revoke(lease),
        _ => Request::Kv(Op::Put(Put::of("a/0", client.value(false), lease))),
    };
    client.call(request).await.map(drop)
}
