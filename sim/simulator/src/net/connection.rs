//! The state that both ends of a connection share: the data on its way, when each piece is due, and
//! which end has vanished silently.

use std::collections::VecDeque;
use std::io;
use std::task::Waker;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::io::ReadBuf;

use super::rule::Verdict;
use crate::host::HostId;

/// How many bytes may be on their way before a writer has to wait. This is what the buffers of two
/// kernels hold.
pub(super) const WINDOW: usize = 256 * 1024;

/// Calls a waker after a while, or earlier.
pub(super) type WakeAfter = fn(Duration, &Waker);

/// One end of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Side {
    /// The end that asked for the connection.
    Dialler,
    /// The end that accepted it.
    Acceptor,
}

impl Side {
    pub(super) fn peer(self) -> Self {
        match self {
            Self::Dialler => Self::Acceptor,
            Self::Acceptor => Self::Dialler,
        }
    }

    fn index(self) -> usize {
        match self {
            Self::Dialler => 0,
            Self::Acceptor => 1,
        }
    }
}

/// The state of one end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum End {
    /// A process uses it.
    Open,
    /// Its process closed it. The machine responds to later data with a reset.
    Closed,
    /// Its machine does not know the connection any more, and did not notify the other end. The
    /// machine lost its power, or a fault made it forget the connection.
    Gone,
}

/// Bytes that were sent together.
#[derive(Debug)]
struct Segment {
    bytes: usize,
    due: Duration,
}

/// One direction of a connection.
#[derive(Debug, Default)]
struct Flow {
    segments: VecDeque<Segment>,
    /// The content of all segments.
    bytes: VecDeque<u8>,
    /// How many bytes were written and not read. Bytes that will never be read count as well.
    in_flight: usize,
    /// When the last segment is due. A later segment is not due before it.
    last_due: Duration,
    /// When a narrow link is free again.
    pipe_free: Duration,
    /// When the end of the stream is due, if the writer has shut it.
    end_due: Option<Duration>,
    reader: Option<Waker>,
    writer: Option<Waker>,
    /// When the reader will be woken.
    called: Option<Duration>,
}

impl Flow {
    /// Wakes the reader when bytes are due, unless it is woken earlier in any case.
    fn call_reader(&mut self, now: Duration, due: Duration, wake_after: WakeAfter) {
        if due <= now {
            return self.wake_reader();
        }
        let is_called = self.called.is_some_and(|at| now < at && at <= due);
        if let Some(reader) = self.reader.as_ref().filter(|_| !is_called) {
            self.called = Some(due);
            wake_after(due - now, reader);
        }
    }

    /// Moves up to `length` bytes into `buffer` and returns how many. All of them have to be due.
    fn take(&mut self, length: usize, buffer: &mut ReadBuf<'_>) -> usize {
        let length = length.min(buffer.remaining());
        let (front, back) = self.bytes.as_slices();
        let first = front.len().min(length);
        buffer.put_slice(&front[..first]);
        buffer.put_slice(&back[..length - first]);
        self.bytes.drain(..length);
        self.in_flight -= length;
        // Within a step of turmoil the writer's clock may still be before the call that has come.
        self.called = None;
        let mut left = length;
        while let Some(segment) = self.segments.front_mut()
            && left > 0
        {
            let part = segment.bytes.min(left);
            segment.bytes -= part;
            left -= part;
            if segment.bytes == 0 {
                self.segments.pop_front();
            }
        }
        self.wake_writer();
        length
    }

    /// Drops what is on its way, because it will not be read.
    fn lose(&mut self) {
        self.segments.clear();
        self.bytes.clear();
    }

    /// Keeps the waker to be called for the next bytes.
    fn remember_reader(&mut self, waker: &Waker) {
        let known = self.reader.as_ref();
        if !known.is_some_and(|known| known.will_wake(waker)) {
            self.reader = Some(waker.clone());
        }
    }

    fn wake_reader(&mut self) {
        if let Some(waker) = self.reader.take() {
            waker.wake();
        }
    }

    fn wake_writer(&mut self) {
        if let Some(waker) = self.writer.take() {
            waker.wake();
        }
    }
}

/// A connection between two machines.
pub(super) struct Connection {
    /// Connections are numbered in the order in which they were made. Whatever is done to several
    /// of them happens in this order.
    id: u64,
    hosts: [HostId; 2],
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    /// Both directions, by the side that writes.
    flows: [Flow; 2],
    ends: [End; 2],
    /// When each side learns that the connection was reset.
    resets: [Option<Duration>; 2],
    /// Whether the connection delivers nothing any more, in either direction, and neither end gets
    /// a reset.
    silent: bool,
}

/// The result of a read.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Readable {
    /// The number of bytes that were copied into the reader's buffer.
    Bytes(usize),
    /// The stream has ended.
    End,
    /// Nothing before this moment.
    NotBefore(Duration),
    /// No bytes until the other end writes.
    Nothing,
}

impl Connection {
    pub(super) fn new(id: u64, dialler: HostId, acceptor: HostId) -> Self {
        let state = State {
            flows: [Flow::default(), Flow::default()],
            ends: [End::Open; 2],
            resets: [None; 2],
            silent: false,
        };
        Self {
            id,
            hosts: [dialler, acceptor],
            state: Mutex::new(state),
        }
    }

    pub(super) fn id(&self) -> u64 {
        self.id
    }

    pub(super) fn host(&self, side: Side) -> HostId {
        self.hosts[side.index()]
    }

    /// The sender and the receiver of what this side writes.
    pub(super) fn link_from(&self, side: Side) -> (HostId, HostId) {
        (self.host(side), self.host(side.peer()))
    }

    /// The sides that are on this machine. Both are, if the machine is connected to itself.
    pub(super) fn sides_on(&self, host: HostId) -> impl Iterator<Item = Side> {
        [Side::Dialler, Side::Acceptor]
            .into_iter()
            .filter(move |side| self.host(*side) == host)
    }

    fn state(&self) -> parking_lot::MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Reads at `side`. If there is nothing, `waker` is called when there is something.
    pub(super) fn read(
        &self,
        side: Side,
        now: Duration,
        waker: &Waker,
        buffer: &mut ReadBuf<'_>,
    ) -> io::Result<Readable> {
        let mut state = self.state();
        if state.silent {
            return Ok(Readable::Nothing);
        }
        let reset = state.resets[side.index()];
        if reset.is_some_and(|due| due <= now) {
            return Err(io::ErrorKind::ConnectionReset.into());
        }
        let flow = &mut state.flows[side.peer().index()];
        let due = flow
            .segments
            .iter()
            .take_while(|segment| segment.due <= now);
        let bytes = due.map(|segment| segment.bytes).sum();
        if bytes > 0 {
            return Ok(Readable::Bytes(flow.take(bytes, buffer)));
        }
        flow.remember_reader(waker);
        let next = flow
            .segments
            .front()
            .map(|segment| segment.due)
            .or(flow.end_due);
        match next {
            Some(due) if due <= now => Ok(Readable::End),
            // The earliest of three: the next bytes, the end of the stream, or the news of a reset.
            Some(due) => Ok(Readable::NotBefore(
                reset.map_or(due, |reset| reset.min(due)),
            )),
            None => Ok(reset.map_or(Readable::Nothing, Readable::NotBefore)),
        }
    }

    /// Whether `side` knows at `now` that the connection was reset.
    pub(super) fn is_reset(&self, side: Side, now: Duration) -> bool {
        let state = self.state();
        !state.silent && state.resets[side.index()].is_some_and(|due| due <= now)
    }

    /// How many bytes `side` may write. `None` if it has to wait until its peer reads.
    pub(super) fn room(&self, side: Side, waker: &Waker) -> io::Result<Option<usize>> {
        let mut state = self.state();
        let flow = &mut state.flows[side.index()];
        if flow.end_due.is_some() {
            return Err(io::ErrorKind::BrokenPipe.into());
        }
        if flow.in_flight >= WINDOW {
            flow.writer = Some(waker.clone());
            return Ok(None);
        }
        Ok(Some(WINDOW - flow.in_flight))
    }

    /// Writes `bytes`, for which there is room. `responds` says whether the peer's machine is up
    /// and reachable. Such a machine responds to a segment of an unknown connection with a reset.
    pub(super) fn write(
        &self,
        side: Side,
        bytes: &[u8],
        now: Duration,
        verdict: Verdict,
        responds: bool,
        wake_after: WakeAfter,
    ) {
        let mut state = self.state();
        if state.silent {
            state.flows[side.index()].in_flight += bytes.len();
            return;
        }
        let Verdict::Passes {
            delay,
            bytes_per_second,
        } = verdict
        else {
            state.reset_both(now);
            return;
        };
        let heard = state.ends[side.peer().index()] == End::Open;
        let flow = &mut state.flows[side.index()];
        flow.in_flight += bytes.len();
        if !heard {
            if responds {
                state.resets[side.index()].get_or_insert(now + delay * 2);
                state.flows[side.peer().index()].wake_reader();
            }
            return;
        }
        let mut due = now + delay;
        if let Some(rate) = bytes_per_second {
            let nanos = (bytes.len() as u64).saturating_mul(1_000_000_000) / rate.max(1);
            let time = Duration::from_nanos(nanos);
            flow.pipe_free = flow.pipe_free.max(now) + time;
            due = due.max(flow.pipe_free + delay);
        }
        flow.last_due = flow.last_due.max(due);
        flow.bytes.extend(bytes);
        flow.segments.push_back(Segment {
            bytes: bytes.len(),
            due: flow.last_due,
        });
        flow.call_reader(now, flow.last_due, wake_after);
    }

    /// Shuts the writing half of `side`.
    pub(super) fn shut(&self, side: Side, now: Duration, delay: Duration) {
        let mut state = self.state();
        let flow = &mut state.flows[side.index()];
        if flow.end_due.is_none() {
            flow.end_due = Some(flow.last_due.max(now + delay));
            flow.wake_reader();
        }
    }

    /// Closes the end of `side`, as its process does. The peer reads what was sent, and then the
    /// end of the stream.
    pub(super) fn close(&self, side: Side, now: Duration, delay: Duration) {
        if self.state().ends[side.index()] == End::Open {
            self.shut(side, now, delay);
            let mut state = self.state();
            state.ends[side.index()] = End::Closed;
            // Without a reset a peer that waits for room would wait for ever.
            if state.flows[side.peer().index()].in_flight > 0 {
                let due = state.flows[side.index()].last_due.max(now + delay);
                state.resets[side.peer().index()].get_or_insert(due);
            }
            state.flows[side.peer().index()].wake_writer();
            state.flows[side.index()].wake_reader();
        }
    }

    /// The machine of `side` has lost its power. The other end is not notified.
    pub(super) fn lose(&self, side: Side) {
        let mut state = self.state();
        if state.ends[side.index()] != End::Closed {
            state.ends[side.index()] = End::Gone;
            // Data that this side has sent still arrives, because the peer's kernel has it.
            state.flows[side.peer().index()].lose();
        }
    }

    /// The machine of `side` has its power again. The machine responds to retransmitted data with a
    /// reset, if its peer waits for an acknowledgement.
    pub(super) fn respond(&self, side: Side, now: Duration) {
        let mut state = self.state();
        let waits = state.flows[side.peer().index()].in_flight > 0;
        if state.ends[side.index()] == End::Gone && waits && !state.silent {
            state.resets[side.peer().index()].get_or_insert(now);
            state.flows[side.index()].wake_reader();
            state.flows[side.peer().index()].wake_writer();
        }
    }

    /// Resets both ends, as a device between the two machines can.
    pub(super) fn reset(&self, now: Duration) {
        self.state().reset_both(now);
    }

    /// Makes the connection half open: `side` is reset, and the peer is not told.
    pub(super) fn half_open(&self, side: Side, now: Duration) {
        let mut state = self.state();
        state.ends[side.index()] = End::Gone;
        state.resets[side.index()] = Some(now);
        state.flows[side.peer().index()].lose();
        state.flows[side.peer().index()].wake_reader();
        state.flows[side.index()].wake_writer();
    }

    /// Delivers nothing any more.
    pub(super) fn silence(&self) {
        self.state().silent = true;
    }
}

impl State {
    fn reset_both(&mut self, now: Duration) {
        self.resets = self
            .resets
            .map(|due| Some(due.map_or(now, |due| due.min(now))));
        for flow in &mut self.flows {
            flow.wake_reader();
            flow.wake_writer();
        }
    }
}
