//! Puts and gets of a few keys that nothing else changes, for the judge that trusts no revision.
//!
//! Every run has them, whatever kinds of requests its scenario names.

use quorate_jepsen_style::check::etcd::{Keys, Op, Put, Range};

use super::client::Client;

/// No other request writes in this folder.
pub(crate) const REGISTERS: &str = "register";
const KEYS: [&str; 2] = ["register/0", "register/1"];

/// A client accesses a register after one draw in so many.
pub(super) const EVERY: u64 = 3;

/// Writes a new value to a register, or reads a register.
pub(super) async fn access(client: &mut Client) -> Option<()> {
    let key = client.pick(&KEYS);
    let op = match client.one_in(2) {
        true => Op::Put(Put::of(key, client.value(false), 0)),
        false => read(key),
    };
    client.kv(op).await.map(drop)
}

/// A read of each register.
pub(super) fn reads() -> [Op; 2] {
    KEYS.map(read)
}

fn read(key: &str) -> Op {
    Op::Get(Range::of(Keys::one(key)))
}
