//! A client that tries to fill the disks with the token of its own database.
//!
//! It rewrites all pages, and keeps a reader on each version. Now and then it inserts more than
//! the budget. Its responses are not judged: the invariants and the other clients show the harm.

use std::time::Duration;

use futures_util::future::join_all;
use quorate::runtime;
use quorate_jepsen_style::random::Random;
use quorate_sim::cluster::SqlPort;

use super::stream::{Head, Stream};
use crate::clients::heal::Heal;

/// The limits of the nodes in a run with this client.
pub(super) const LIMITS: [(&str, usize); 3] = [
    ("limit/sql.budget-bytes", 4 << 20),
    ("limit/sql.kept-pages", 128),
    ("limit/sql.part-pages", 16),
];
/// A table with one row on each of 100 pages.
pub(super) const SCHEMA: &str = "CREATE TABLE t AS WITH RECURSIVE s(n) AS \
    (SELECT 2 UNION ALL SELECT n + 1 FROM s WHERE n < 101) SELECT n, zeroblob(3000) AS body FROM s";

const UPDATE: &str = "UPDATE t SET n = n + 1";
const GROW: &str = "INSERT INTO t SELECT n, zeroblob(60000) FROM t LIMIT 100";
const PAUSE: Duration = Duration::from_millis(150);
/// The versions of so many readers exceed the budget.
const READERS: usize = 14;

/// Attacks until the heal. The readers are on the leader, or all on one other node.
pub(super) async fn attack(ports: Vec<SqlPort>, token: String, mut random: Random, heal: Heal) {
    let port = ports[random.below(ports.len() as u64) as usize].clone();
    let reads = Head {
        is_stale: random.below(2) == 0,
        ..Head::default()
    };
    let (mut writer, mut readers) = (Stream::new(port, token), Vec::new());
    let read = ["BEGIN TRANSACTION READONLY", "SELECT n FROM t LIMIT 1"].map(String::from);
    while !heal.has_happened() {
        let sql = match random.below(30) {
            0 => GROW,
            1 => "VACUUM",
            _ => UPDATE,
        };
        let _ = writer.batch(&[sql.to_owned()], Head::default()).await;
        readers.truncate(READERS - 1);
        join_all(
            readers
                .iter_mut()
                .map(|it: &mut Stream| it.batch(&read[1..], reads)),
        )
        .await;
        readers.insert(0, writer.fork());
        let _ = readers[0].batch(&read, reads).await;
        runtime::sleep(PAUSE).await;
    }
}
