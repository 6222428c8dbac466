//! A client's socket, plain or TLS. It also tracks the connection's phase and progress, which `sweeper` uses to enforce
//! timeouts.

use std::{
    cell::{Cell, RefCell},
    future::poll_fn,
    io::{self, IoSlice},
    net::TcpStream,
    task::{Context, Poll},
    time::Duration,
};

use async_io::Async;
use rustix::{
    buffer::spare_capacity,
    io::{read, retry_on_intr},
    net::{self, SendFlags, Shutdown},
};
use solder_base::budget::Share;

use super::{
    limits::{LINGER_TIMEOUT, Limits, PROGRESS_BYTES_MIN, SHARED_PROGRESS_BYTES_MIN},
    tls::{Handshakes, Session},
};

/// What a connection waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    /// The rest of a head.
    Head,
    /// The next request.
    Idle,
    /// The rest of a body.
    Body,
    /// The client, which must read more of the response.
    Write,
    /// The client, which should close its side after the final response.
    Linger,
    /// The handler, which is processing the request.
    Busy,
    /// The handler waits for an event to send, or for the client to leave.
    Waiting,
    /// HTTP/2: each stream has its own state.
    #[cfg_attr(not(feature = "grpc"), expect(dead_code))]
    Streams,
}

impl Phase {
    /// How long the client may take. `None`: the connection does not wait for the client.
    pub(super) fn timeout(self, limits: &Limits) -> Option<Duration> {
        match self {
            Phase::Head => Some(limits.head_timeout),
            Phase::Idle => Some(limits.idle_timeout),
            Phase::Body | Phase::Write => Some(limits.body_timeout),
            Phase::Linger => Some(LINGER_TIMEOUT),
            Phase::Busy | Phase::Waiting | Phase::Streams => None,
        }
    }

    /// Can the connection end now without losing a response?
    pub(super) fn may_end(self) -> bool {
        matches!(self, Phase::Head | Phase::Idle | Phase::Waiting)
    }
}

/// A client's socket with its timeout state. The connection's task and the sweeper share it.
pub(super) struct Link {
    socket: Async<TcpStream>,
    tls: RefCell<Option<Session>>,
    phase: Cell<Phase>,
    /// When the sweeper first saw the current phase. The sweeper sets it, so that requests need not read the clock.
    since_ms: Cell<Option<u64>>,
    /// The bytes transferred since `since_ms`. Counted only in the `Body` and `Write` phases.
    moved: Cell<usize>,
    /// The memory reservation for a large body or response. Data that it covers is not counted again as unsent data
    /// when the client reads slowly.
    share: RefCell<Option<Share>>,
    /// True while this connection's unsent response data counts against `Limits::answers_bytes_max`.
    pub(super) has_rest: Cell<bool>,
    /// The total bytes transferred. `seen` is the sweeper's last sample of it, taken while others waited for `share`.
    moved_ever: Cell<u64>,
    seen: Cell<Option<Seen>>,
}

#[derive(Clone, Copy)]
struct Seen {
    moved: u64,
    at_ms: u64,
}

impl Link {
    pub(super) fn new(socket: Async<TcpStream>) -> Link {
        Link {
            socket,
            tls: RefCell::new(None),
            phase: Cell::new(Phase::Head),
            since_ms: Cell::new(None),
            moved: Cell::new(0),
            share: RefCell::new(None),
            has_rest: Cell::new(false),
            moved_ever: Cell::new(0),
            seen: Cell::new(None),
        }
    }

    /// Replaces the memory reservation. Call this with `None` before waiting for another share.
    pub(super) fn keep(&self, share: Option<Share>) {
        self.seen.set(None);
        // Drop the old share after the borrow has ended, because dropping it wakes other tasks.
        drop(self.share.replace(share));
    }

    pub(super) fn has_share(&self) -> bool {
        self.share.borrow().is_some()
    }

    /// Returns true if other requests wait for this connection's memory and the client transfers too little data.
    pub(super) fn is_too_slow(&self, now_ms: u64, limits: &Limits) -> bool {
        let is_wanted = self.share.borrow().as_ref().is_some_and(Share::is_wanted);
        if !is_wanted || !matches!(self.phase(), Phase::Body | Phase::Write) {
            self.seen.set(None);
            return false;
        }
        let now = Seen { moved: self.moved_ever.get(), at_ms: now_ms };
        let before = self.seen.get().unwrap_or(now);
        let is_over = u128::from(now_ms - before.at_ms) >= limits.body_timeout.as_millis();
        self.seen.set(Some(if is_over { now } else { before }));
        is_over && now.moved - before.moved < SHARED_PROGRESS_BYTES_MIN
    }

    pub(super) fn phase(&self) -> Phase {
        self.phase.get()
    }

    pub(super) fn enter(&self, phase: Phase) {
        if self.phase.replace(phase) != phase {
            self.since_ms.set(None);
            self.moved.set(0);
        }
    }

    /// Records transferred bytes, and restarts the timeout after enough progress. The timeout for a head never
    /// restarts, because it covers the whole head.
    fn progress(&self, bytes: usize) {
        self.moved_ever.set(self.moved_ever.get() + bytes as u64);
        if !matches!(self.phase(), Phase::Body | Phase::Write) {
            return;
        }
        self.moved.set(self.moved.get() + bytes);
        if self.moved.get() >= PROGRESS_BYTES_MIN {
            self.moved.set(0);
            self.since_ms.set(None);
        }
    }

    /// How long the connection has been in this phase, as far as the sweeper has seen.
    pub(super) fn waited_ms(&self, now_ms: u64) -> u64 {
        let since_ms = self.since_ms.get().unwrap_or(now_ms);
        self.since_ms.set(Some(since_ms));
        now_ms.saturating_sub(since_ms)
    }

    /// Shuts down both directions, which wakes any task that is waiting on the socket.
    pub(super) fn cut(&self) {
        self.shut_down(Shutdown::Both);
    }

    /// Wakes a task that waits for the client, as if the client had closed its side. Responses are still sent.
    pub(super) fn end_input(&self) {
        self.shut_down(Shutdown::Read);
    }

    /// Shuts down the write direction, so that the client sees the end of the response.
    pub(super) fn end_output(&self) {
        if let Some(session) = &mut *self.tls.borrow_mut() {
            session.end(self.socket.get_ref());
        }
        self.shut_down(Shutdown::Write);
    }

    /// Fails only if the client has already disconnected.
    fn shut_down(&self, how: Shutdown) {
        let _ = net::shutdown(&self.socket, how);
    }

    /// Returns once there may be something to read.
    pub(super) async fn readable(&self) -> io::Result<()> {
        poll_fn(|cx| self.poll_readable(cx)).await
    }

    pub(super) async fn writable(&self) -> io::Result<()> {
        poll_fn(|cx| self.poll_writable(cx)).await
    }

    pub(super) fn poll_readable(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.tls.borrow_mut().as_mut().is_some_and(Session::has_plain) {
            return Poll::Ready(Ok(()));
        }
        self.socket.poll_readable(cx)
    }

    pub(super) fn poll_writable(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.socket.poll_writable(cx)
    }

    /// Reads into the spare capacity of `buffer`. Returns 0 if the client has closed its side.
    pub(super) fn try_read(&self, buffer: &mut Vec<u8>) -> io::Result<usize> {
        assert!(buffer.len() < buffer.capacity(), "no room in {} bytes", buffer.capacity());
        if self.is_tls() {
            let begin = buffer.len();
            buffer.resize(buffer.capacity(), 0);
            let read = self.try_read_slice(&mut buffer[begin..]);
            buffer.truncate(begin + read.as_ref().map_or(0, |bytes| *bytes));
            return read;
        }
        let bytes = retry_on_intr(|| read(&self.socket, spare_capacity(buffer)))?;
        self.progress(bytes);
        Ok(bytes)
    }

    /// Like `try_read`, but reads into a slice.
    pub(super) fn try_read_slice(&self, buffer: &mut [u8]) -> io::Result<usize> {
        let bytes = match &mut *self.tls.borrow_mut() {
            Some(session) => session.read(self.socket.get_ref(), buffer)?,
            None => retry_on_intr(|| read(&self.socket, &mut *buffer))?,
        };
        self.progress(bytes);
        Ok(bytes)
    }

    /// With TLS, `try_flush` must follow.
    pub(super) fn try_write(&self, parts: &[IoSlice<'_>]) -> io::Result<usize> {
        let bytes = match &mut *self.tls.borrow_mut() {
            Some(session) => session.write(self.socket.get_ref(), parts)?,
            // NOSIGNAL avoids SIGPIPE, regardless of how the process handles that signal.
            None => retry_on_intr(|| match parts {
                [part] => net::send(&self.socket, part, SendFlags::NOSIGNAL),
                _ => net::sendmsg(&self.socket, parts, &mut Default::default(), SendFlags::NOSIGNAL),
            })?,
        };
        self.progress(bytes);
        Ok(bytes)
    }

    /// Sends encrypted bytes that the socket did not take yet.
    pub(super) fn try_flush(&self) -> io::Result<()> {
        self.tls.borrow_mut().as_mut().map_or(Ok(()), |session| session.flush(self.socket.get_ref()))
    }

    pub(super) fn is_tls(&self) -> bool {
        self.tls.borrow().is_some()
    }

    pub(super) fn client_certificate(&self) -> Option<Vec<u8>> {
        self.tls.borrow().as_ref()?.client_certificate()
    }

    /// Peeks at the client's first byte without consuming it. Returns `None` if the client has closed its side.
    pub(super) async fn first_byte(&self) -> io::Result<Option<u8>> {
        let mut first = [0];
        let seen = self.socket.peek(&mut first).await?;
        Ok((seen > 0).then_some(first[0]))
    }

    /// Performs the TLS handshake. All later I/O is encrypted.
    pub(super) async fn secure(&self, by: &Handshakes) -> io::Result<()> {
        let session = Session::accept(&self.socket, by).await?;
        *self.tls.borrow_mut() = Some(session);
        Ok(())
    }
}
