//! The one task that writes the log: group commit, and the recycling of segments beside it.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures_util::FutureExt as _;
use parking_lot::Mutex;

use super::memory::Job;
use super::segments::{Piggyback, Recycling, SegmentLog, Step};
use super::{LogShared, failed};
use crate::event::Event;
use crate::runtime::fault_point;
use crate::runtime::{self, Task, Worker};
use crate::storage::sqlite::DatabaseError;

/// Writes what is queued until the log is closed and the queue is empty, or until the first error.
pub(super) async fn write_queue(shared: Arc<LogShared>, segment_log: SegmentLog) {
    let writer = runtime::worker("log-writer");
    let recycler = runtime::worker("log-recycler");
    let segment_log = Arc::new(Mutex::new(segment_log));
    let mut recycling: Option<Task<()>> = None;
    while let Some((jobs, piggyback)) = next_write(&shared).await {
        for job in &jobs {
            if let Job::Truncate { from, .. } = job {
                runtime::observe(|| Event::LogTruncated { from: *from });
            }
        }
        fault_point!("buggify/log.taken");
        let steps: Vec<Step> = jobs.iter().filter_map(Job::step).collect();
        let began = runtime::now();
        let (written, due) = {
            let segment_log = Arc::clone(&segment_log);
            let write = move || {
                let mut segment_log = segment_log.lock();
                (
                    segment_log.write(&steps, &piggyback),
                    segment_log.recycling(),
                )
            };
            writer.run(write).await
        };
        // Giving segments back writes no batch, and says nothing about the time of an fsync.
        if !matches!(written, Ok(0)) {
            let took = runtime::now() - began;
            shared.sync_times.observe(took);
            let took = crate::raft::timing::pace::micros(took);
            let usual = shared.sync_micros.swap(took, Ordering::Relaxed).min(took);
            shared.usual_sync_micros.store(usual, Ordering::Relaxed);
        }
        fault_point!("buggify/log.written");
        // After a flush the node may unlock its directory, so no file may change any more.
        let is_flush = jobs.iter().any(|job| matches!(job, Job::Piggyback { .. }));
        if let Some(task) = recycling.take_if(|_| is_flush) {
            let _ended = task.await;
        }
        if !finish(&shared, jobs, written) {
            return;
        }
        if let Some(due) = due.filter(|_| !is_flush) {
            let _ended = recycling.take_if(|task| task.now_or_never().is_some());
            recycling.get_or_insert_with(|| runtime::spawn(recycle(recycler.clone(), due)));
        }
    }
}

/// Runs concurrently with the next writes. After an error the next write is refused, which ends
/// this instance.
async fn recycle(worker: Worker, recycling: Recycling) {
    fault_point!("buggify/log.recycling");
    if let Err(error) = worker.run(move || recycling.run()).await {
        tracing::warn!(%error, "the segments of the log could not be recycled");
    }
}

/// Waits until something is queued and takes all of it. None when the log is closed.
async fn next_write(shared: &LogShared) -> Option<(Vec<Job>, Piggyback)> {
    loop {
        {
            let mut memory = shared.memory();
            if let Some(taken) = memory.take_queue() {
                return Some(taken);
            }
            if memory.closed {
                return None;
            }
        }
        shared.queued.notified().await;
    }
}

/// Notes what is durable and wakes the tasks that wait for it. Returns false when the log is broken
/// from now on.
fn finish(shared: &LogShared, jobs: Vec<Job>, written: Result<u64, DatabaseError>) -> bool {
    let bytes = written.as_ref().copied().unwrap_or_default();
    let broken = written.err().map(|error| error.to_string());
    let mut jobs = jobs;
    {
        let mut memory = shared.memory();
        if let Some(reason) = &broken {
            tracing::error!(%reason, "the log cannot be written; this Raft instance ends");
            memory.broken = Some(reason.clone());
            // The jobs that were queued meanwhile fail too: nothing else would complete them, and
            // Raft waits for its vote.
            jobs.append(&mut memory.queue);
        } else {
            memory.note_written(&jobs, bytes);
        }
        memory.waits_since = (!memory.queue.is_empty()).then(runtime::now);
    }
    let written = jobs.iter().map(Job::bytes).sum();
    let waiting = shared.unwritten.fetch_sub(written, Ordering::Relaxed);
    assert!(written <= waiting, "each job is completed once");
    for job in jobs {
        if runtime::is_observed()
            && broken.is_none()
            && let Some(event) = job.event()
        {
            runtime::observe(|| event);
        }
        if broken.is_none()
            && let Job::Vote { vote, .. } = &job
            && vote.committed
        {
            // A vote is committed when its leader is known, and a term has one leader.
            let term = vote.leader_id.term;
            if shared.led_term.swap(term, Ordering::Relaxed) != term {
                shared.leaders.increment();
            }
            if vote.leader_id.voted_for == shared.me {
                // The entries that the log held at the election precede the vote in the queue, so
                // the simulator has seen them by now.
                runtime::observe(|| Event::Led { term });
            }
        }
        job.complete(
            broken
                .as_deref()
                .map_or(Ok(()), |reason| Err(failed(reason))),
        );
    }
    // There may be no receiver.
    let _ = shared.flushed.send(());
    broken.is_none()
}
