//! Lets all connections of a port weigh as much as a few tasks.
//!
//! The scheduler is fair to tasks, and each connection is one. A thousand connections that send
//! tiny frames would leave Raft a thousandth of the thread. So the connections of a port together
//! read only [`ROUND_BYTES`] until all other tasks have run. An idle node begins the next round at
//! once.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::{Notify, Semaphore};

use crate::runtime::{self, BoxFuture, Listener, Stream, Task};

const ROUND_BYTES: usize = 16 << 10;
/// The most bytes of one read.
const READ_BYTES: u32 = 8 << 10;
/// A read counts as at least so many bytes.
const LEAST_BYTES: usize = 256;
/// Until a connection was sent so many bytes, each read counts as a full one. It may complete the
/// first message of TLS, whose response takes a signature of several milliseconds.
const HANDSHAKE_BYTES: usize = 512;

/// A listener whose connections share one allowance of bytes.
pub struct Throttled {
    listener: Box<dyn Listener>,
    rounds: Arc<Rounds>,
}

struct Allowance {
    /// A permit for each byte that is left in this round. Readers queue in order.
    bytes: Semaphore,
    exhausted: Notify,
}

/// The task that begins new rounds. It ends with the last connection.
struct Rounds {
    allowance: Arc<Allowance>,
    task: Task<()>,
}

impl Rounds {
    fn start() -> Arc<Self> {
        let allowance = Arc::new(Allowance {
            bytes: Semaphore::new(ROUND_BYTES),
            exhausted: Notify::new(),
        });
        let task = runtime::spawn(refill(Arc::clone(&allowance)));
        Arc::new(Self { allowance, task })
    }
}

impl Drop for Rounds {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// A round does not wait for the bytes that were granted earlier, because their connection may have
/// stopped reading.
async fn refill(allowance: Arc<Allowance>) {
    let Allowance { bytes, exhausted } = &*allowance;
    loop {
        exhausted.notified().await;
        while bytes.available_permits() < READ_BYTES as usize {
            runtime::yield_now().await;
            bytes.add_permits(ROUND_BYTES.saturating_sub(bytes.available_permits()));
        }
    }
}

impl Throttled {
    /// Wraps a listener.
    #[must_use]
    pub fn wrap(listener: Box<dyn Listener>) -> Box<dyn Listener> {
        Box::new(Self {
            listener,
            rounds: Rounds::start(),
        })
    }
}

impl Listener for Throttled {
    fn accept(&self) -> BoxFuture<'_, io::Result<(Box<dyn Stream>, String)>> {
        Box::pin(async {
            let ((stream, peer), rounds) =
                (self.listener.accept().await?, Arc::clone(&self.rounds));
            let stream: Box<dyn Stream> = Box::new(ThrottledStream::new(stream, rounds));
            Ok((stream, peer))
        })
    }

    fn local_address(&self) -> String {
        self.listener.local_address()
    }
}

struct ThrottledStream {
    stream: Box<dyn Stream>,
    rounds: Arc<Rounds>,
    /// A byte that was read ahead. Only a connection that has one queues, so idle ones stay asleep.
    first: Option<u8>,
    written: usize,
    queued: Option<BoxFuture<'static, ()>>,
}

impl ThrottledStream {
    fn new(stream: Box<dyn Stream>, rounds: Arc<Rounds>) -> Self {
        Self {
            stream,
            rounds,
            first: None,
            written: 0,
            queued: None,
        }
    }

    fn note_written(&mut self, count: usize) -> usize {
        self.written = self.written.saturating_add(count);
        count
    }

    /// Takes [`READ_BYTES`] from the allowance.
    fn poll_take(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let allowance = &self.rounds.allowance;
        if self.queued.is_none()
            && let Ok(taken) = allowance.bytes.try_acquire_many(READ_BYTES)
        {
            taken.forget();
            return Poll::Ready(Ok(()));
        }
        if self.queued.is_none() {
            let mut byte = [0];
            let mut ahead = ReadBuf::new(&mut byte);
            ready!(Pin::new(&mut self.stream).poll_read(context, &mut ahead))?;
            self.first = ahead.filled().first().copied();
        }
        let queued = self.queued.get_or_insert_with(|| {
            let allowance = Arc::clone(allowance);
            Box::pin(async move {
                if let Ok(taken) = allowance.bytes.acquire_many(READ_BYTES).await {
                    taken.forget();
                }
            })
        });
        let taken = queued.as_mut().poll(context);
        match taken {
            Poll::Ready(()) => self.queued = None,
            Poll::Pending => allowance.exhausted.notify_one(),
        }
        taken.map(Ok)
    }
}

impl AsyncRead for ThrottledStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if buffer.remaining() == 0 {
            return Poll::Ready(Ok(()));
        }
        ready!(self.poll_take(context))?;
        let room = buffer.remaining().min(READ_BYTES as usize);
        let mut part = ReadBuf::new(buffer.initialize_unfilled_to(room));
        part.put_slice(self.first.take().as_slice());
        let outcome = match part.remaining() {
            0 => Poll::Ready(Ok(())),
            _ => Pin::new(&mut self.stream).poll_read(context, &mut part),
        };
        let read = part.filled().len();
        buffer.advance(read);
        let spent = match read {
            0 => 0,
            _ if self.written < HANDSHAKE_BYTES => READ_BYTES as usize,
            _ => read.max(LEAST_BYTES),
        };
        let bytes = &self.rounds.allowance.bytes;
        bytes.add_permits(READ_BYTES as usize - spent);
        bytes.forget_permits(bytes.available_permits().saturating_sub(ROUND_BYTES));
        match outcome {
            Poll::Pending if read > 0 => Poll::Ready(Ok(())),
            outcome => outcome,
        }
    }
}

impl AsyncWrite for ThrottledStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let outcome = Pin::new(&mut self.stream).poll_write(context, bytes);
        outcome.map_ok(|count| self.note_written(count))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let outcome = Pin::new(&mut self.stream).poll_write_vectored(context, parts);
        outcome.map_ok(|count| self.note_written(count))
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use tokio::io::{AsyncReadExt as _, join, repeat, sink};

    use super::*;

    #[tokio::test]
    async fn round_has_two_handshakes() {
        let rounds = Rounds::start();
        let served = (0..100).filter_map(|_| {
            let stream = Box::new(join(repeat(0), sink()));
            let mut stream = ThrottledStream::new(stream, Arc::clone(&rounds));
            futures_util::FutureExt::now_or_never(stream.read_u8())
        });
        assert_eq!(served.count(), 2);
    }

    #[tokio::test]
    async fn every_byte_arrives_in_order() {
        let (rounds, sent) = (
            Rounds::start(),
            Vec::from_iter((0..=250).cycle().take(100_000)),
        );
        let readers = (0..8).map(|_| async {
            let stream = Box::new(join(io::Cursor::new(sent.clone()), sink()));
            let mut stream = ThrottledStream::new(stream, Arc::clone(&rounds));
            let mut received = Vec::new();
            stream.read_to_end(&mut received).await.unwrap();
            assert!(received == sent);
        });
        futures_util::future::join_all(readers).await;
    }

    #[tokio::test]
    async fn flood_leaves_other_tasks_their_turns_and_starves_no_connection() {
        let (rounds, counts) = (
            Rounds::start(),
            Arc::new([const { AtomicUsize::new(0) }; 100]),
        );
        for number in 0..counts.len() {
            let (stream, counts) = (Box::new(join(repeat(0), sink())), Arc::clone(&counts));
            let mut stream = ThrottledStream::new(stream, Arc::clone(&rounds));
            runtime::spawn_detached(Box::pin(async move {
                let mut buffer = vec![0; 1 << 16];
                while let Ok(read) = stream.read(&mut buffer).await {
                    counts[number].fetch_add(read, Ordering::Relaxed);
                }
            }));
        }
        let read = || counts.iter().map(|it| it.load(Ordering::Relaxed));
        for _ in 0..300 {
            let before: usize = read().sum();
            runtime::yield_now().await;
            assert!(read().sum::<usize>() - before <= 2 * ROUND_BYTES);
        }
        assert!(read().all(|bytes| bytes > 0));
    }
}
