//! Gathers what a connection writes, so that it leaves in one system call and few packets.
//!
//! h2 flushes after each DATA frame of 256 bytes or more. An event for fifty watchers of one
//! connection would take fifty system calls. So a flush by h2 does nothing here. [`Sending`] sends
//! everything that was written during one poll of the connection when that poll ends.
//!
//! Reads are paced here too. One poll stops reading after [`READ_BYTES`]. A peer that keeps
//! sending requests and reads nothing is not read any more, because even a refusal waits in memory.

use std::future::Future;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use parking_lot::{Mutex, MutexGuard};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::runtime::Stream;

/// The size of the buffer. Longer writes are not copied.
const LIMIT: usize = 16 << 10;

/// A connection starts no further read in a poll when it has read this many bytes.
pub(super) const READ_BYTES: usize = 32 << 10;

/// The most requests that are accepted while the peer takes no bytes.
const MOST_BACKLOG: usize = 1024;

/// The stream that the connection reads and writes.
pub(super) struct Gathered<S>(Arc<Mutex<Output<S>>>);

/// A connection that sends its buffered writes at the end of each poll.
pub(super) struct Sending<F, S> {
    pub(super) connection: F,
    pub(super) stream: Gathered<S>,
}

struct Output<S> {
    stream: S,
    /// Written by the connection and not sent. Without capacity when empty, because most
    /// connections are idle.
    waiting: Vec<u8>,
    /// The number of bytes of `waiting` that are sent.
    sent: usize,
    /// Whether the stream has to be flushed.
    is_dirty: bool,
    /// Why nothing can be sent any more. The connection gets it at its next flush.
    error: Option<io::Error>,
    /// All bytes that were read.
    read: u64,
    /// The bytes that this poll may still read.
    allowance: usize,
    /// Whether a write of this poll had to wait.
    is_blocked: bool,
    /// Requests since the last poll that sent everything.
    backlog: usize,
}

impl<S: Stream> Gathered<S> {
    pub(super) fn new(stream: S) -> Self {
        Self(Arc::new(Mutex::new(Output {
            stream,
            waiting: Vec::new(),
            sent: 0,
            is_dirty: false,
            error: None,
            read: 0,
            allowance: 0,
            is_blocked: false,
            backlog: 0,
        })))
    }

    /// The same stream once more: one for the connection and one for [`Sending`].
    pub(super) fn share(&self) -> Self {
        Self(Arc::clone(&self.0))
    }

    /// The number of bytes that the peer has sent.
    pub(super) fn bytes_read(&self) -> u64 {
        self.lock().read
    }

    /// Notes that a request was accepted.
    pub(super) fn count_request(&self) {
        self.lock().backlog += 1;
    }

    /// Never contended: a connection uses its stream only while it is polled.
    fn lock(&self) -> MutexGuard<'_, Output<S>> {
        self.0.lock()
    }
}

impl<S: Stream> Output<S> {
    /// Sends the buffer, followed by `slices`. Returns how many bytes of `slices` were sent.
    fn poll_send(
        &mut self,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        loop {
            let waiting = &self.waiting[self.sent..];
            let length = waiting.len();
            if length == 0 && slices.is_empty() {
                return Poll::Ready(Ok(0));
            }
            let mut all = Vec::with_capacity(1 + slices.len());
            all.push(IoSlice::new(waiting));
            all.extend(slices.iter().map(|slice| IoSlice::new(slice)));
            let all = &all[usize::from(length == 0)..];
            let sent = ready!(Pin::new(&mut self.stream).poll_write_vectored(context, all))?;
            if sent == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            self.is_dirty = true;
            if sent < length {
                self.sent += sent;
                continue;
            }
            (self.waiting, self.sent) = (Vec::new(), 0);
            if sent > length {
                return Poll::Ready(Ok(sent - length));
            }
        }
    }

    /// Like [`Self::poll_send`], for `slices` that do not fit the buffer.
    fn poll_send_long(
        &mut self,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        // TLS buffers the bytes that it has accepted. It has to send them first.
        if self.is_dirty {
            ready!(Pin::new(&mut self.stream).poll_flush(context))?;
            self.is_dirty = false;
        }
        self.poll_send(context, slices)
    }

    fn poll_flush(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_send(context, &[]))?;
        if self.is_dirty {
            ready!(Pin::new(&mut self.stream).poll_flush(context))?;
            self.is_dirty = false;
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: Stream> AsyncRead for Gathered<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let mut output = self.lock();
        if output.allowance == 0 {
            // `Sending` wakes the connection when it may read again.
            return Poll::Pending;
        }
        let before = buffer.filled().len();
        ready!(Pin::new(&mut output.stream).poll_read(context, buffer))?;
        let count = buffer.filled().len() - before;
        output.allowance = output.allowance.saturating_sub(count);
        output.read += count as u64;
        Poll::Ready(Ok(()))
    }
}

impl<S: Stream> AsyncWrite for Gathered<S> {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let mut output = self.lock();
        let length = slices.iter().map(|slice| slice.len()).sum();
        if length == 0 {
            return Poll::Ready(Ok(0));
        }
        if output.waiting.len() + length > LIMIT {
            let sent = output.poll_send_long(context, slices);
            output.is_blocked |= sent.is_pending();
            return sent;
        }
        if output.waiting.capacity() == 0 {
            output.waiting.reserve_exact(LIMIT);
        }
        for slice in slices {
            output.waiting.extend_from_slice(slice);
        }
        Poll::Ready(Ok(length))
    }

    fn is_write_vectored(&self) -> bool {
        self.lock().stream.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(self.lock().error.take().map_or(Ok(()), Err))
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut output = self.lock();
        ready!(output.poll_flush(context))?;
        Pin::new(&mut output.stream).poll_shutdown(context)
    }
}

impl<F: Future + Unpin, S: Stream> Future for Sending<F, S> {
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<F::Output> {
        {
            let mut output = self.stream.lock();
            let may_read = output.backlog <= MOST_BACKLOG;
            output.allowance = if may_read { READ_BYTES } else { 0 };
            output.is_blocked = false;
        }
        let ended = Pin::new(&mut self.connection).poll(context);
        let mut output = self.stream.lock();
        match output.poll_flush(context) {
            Poll::Ready(Ok(())) if !output.is_blocked => output.backlog = 0,
            Poll::Ready(Err(error)) if ended.is_pending() => {
                output.error = Some(error);
                context.waker().wake_by_ref();
            }
            // The stream wakes the connection when the peer has taken bytes.
            _ => {}
        }
        if output.allowance == 0 && output.backlog <= MOST_BACKLOG && ended.is_pending() {
            context.waker().wake_by_ref();
        }
        ended
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::task::Waker;

    use super::*;

    /// Notes each write, and takes only the first bytes of it.
    struct Narrow {
        width: usize,
        writes: Arc<Mutex<Vec<Vec<u8>>>>,
    }

    impl AsyncRead for Narrow {
        fn poll_read(
            self: Pin<&mut Self>,
            _: &mut Context<'_>,
            _: &mut ReadBuf<'_>,
        ) -> Poll<io::Result<()>> {
            Poll::Pending
        }
    }

    impl AsyncWrite for Narrow {
        fn poll_write(
            self: Pin<&mut Self>,
            _: &mut Context<'_>,
            bytes: &[u8],
        ) -> Poll<io::Result<usize>> {
            if self.width == 0 {
                return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
            }
            let taken = &bytes[..bytes.len().min(self.width)];
            self.writes.lock().push(taken.to_vec());
            Poll::Ready(Ok(taken.len()))
        }

        fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }

        fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }
    }

    /// Returns the writes that a stream of this width gets when a connection writes the frames in
    /// one poll and flushes after each, and the result of the connection's next flush.
    fn sent(width: usize, frames: &[&[u8]]) -> (Vec<Vec<u8>>, Poll<io::Result<()>>) {
        let writes = Arc::default();
        let stream = Narrow {
            width,
            writes: Arc::clone(&writes),
        };
        let mut stream = Gathered::new(stream);
        let shared = stream.share();
        let mut context = Context::from_waker(Waker::noop());
        let connection = poll_fn(|context| {
            for frame in frames {
                let mut left = *frame;
                while !left.is_empty() {
                    match Pin::new(&mut stream).poll_write(context, left) {
                        Poll::Ready(Ok(written)) => left = &left[written..],
                        other => panic!("{other:?}"),
                    }
                }
                assert!(matches!(
                    Pin::new(&mut stream).poll_flush(context),
                    Poll::Ready(Ok(()))
                ));
            }
            Poll::<()>::Pending
        });
        let mut sending = Sending {
            connection,
            stream: shared,
        };
        assert!(Pin::new(&mut sending).poll(&mut context).is_pending());
        let next_flush = Pin::new(&mut stream).poll_flush(&mut context);
        let writes = writes.lock().clone();
        (writes, next_flush)
    }

    #[test]
    fn frames_of_one_poll_leave_in_one_write() {
        let (writes, _) = sent(usize::MAX, &[b"an ", b"event"]);
        assert_eq!(writes, [b"an event"]);
    }

    #[test]
    fn every_byte_leaves_in_order_through_a_narrow_stream() {
        let long: Vec<u8> = (0..3 * LIMIT).map(|at| (at % 251) as u8).collect();
        let frames = [
            &b"short"[..],
            &long,
            b"short",
            &long[..LIMIT],
            &long[..LIMIT - 3],
        ];
        for width in [7, LIMIT - 1, usize::MAX] {
            assert_eq!(sent(width, &frames).0.concat(), frames.concat());
        }
    }

    #[test]
    fn connection_hears_of_a_broken_stream() {
        let (_, next_flush) = sent(0, &[b"lost"]);
        assert!(matches!(next_flush, Poll::Ready(Err(_))), "{next_flush:?}");
    }
}
