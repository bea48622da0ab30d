//! Reads that overlap writes of their key.
//!
//! Single calls with pauses seldom meet in a node. Here a read arrives while the round of another
//! read is in flight, and a write is applied between the ranges of a transaction.

use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::future::join;
use quorate_jepsen_style::check::etcd::{Keys, Op, Put, Range};

use super::client::Client;
use super::draws::all_of;

const KEY: &str = "race";
/// The writes of one race.
const WRITES: u32 = 6;
/// The most further reads for each write.
const READS: u32 = 3;
/// The ranges of a transaction.
const RANGES: usize = 32;

/// Writes at one node, and reads each acknowledged write at once at any node. Another client reads
/// at the second node all the time.
pub(super) async fn race(mut writer: Client) -> Option<()> {
    let mut checker = writer.twin();
    checker.move_on();
    let mut reader = checker.twin();
    let is_over = AtomicBool::new(false);
    let writing = async {
        let written = write_and_check(&mut writer, &mut checker).await;
        is_over.store(true, Ordering::Relaxed);
        written
    };
    let reading = async {
        for _ in 0..WRITES * READS {
            let op = any_read(&mut reader);
            if is_over.load(Ordering::Relaxed) || reader.kv(op).await.is_none() {
                break;
            }
        }
    };
    join(writing, reading).await.0
}

async fn write_and_check(writer: &mut Client, checker: &mut Client) -> Option<()> {
    for _ in 0..WRITES {
        if !writer.is_active() || writer.shared.state().is_far_ahead() {
            break;
        }
        let put = Put::of(KEY, writer.value(false), 0);
        writer.kv(Op::Put(put)).await?;
        checker.kv(read(false)).await?;
    }
    Some(())
}

fn read(serializable: bool) -> Op {
    Op::Get(Range {
        serializable,
        ..Range::of(Keys::one(KEY))
    })
}

fn any_read(client: &mut Client) -> Op {
    match client.below(4) {
        0 => read(true),
        1 => all_of(vec![read(false); RANGES]),
        _ => read(false),
    }
}
