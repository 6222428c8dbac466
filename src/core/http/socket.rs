//! A client's socket, plain or TLS, with the state that decides when the client has timed out.
//!
//! Connections set no timers. Each records its *phase*, which is what it is waiting for. The
//! [sweeper](crate::sweeper) visits all sockets periodically, and aborts a socket in two cases:
//!
//! - `waited_ms` exceeds the timeout of the phase. While a body or a response is being transferred,
//!   each `PROGRESS_BYTES_MIN` bytes restart that timeout.
//! - `is_too_slow`. A large body or response has a [share](solder_base::budget) of the server's
//!   memory budget. A client could keep its share for a long time by trickling data, so it must be
//!   much faster while other requests wait for that memory.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use async_io::{Async, ReadableOwned};
use rustix::buffer::spare_capacity;
use rustix::io::{read, retry_on_intr};
use rustix::net::{self, RecvFlags, SendFlags, Shutdown};
use socket2::Socket;
use solder_base::budget::BudgetPermit;
use solder_base::system::{ReceiveDelay, receive_delay};
use solder_base::tls::Revocations;

use super::limits::{CONTENDED_PROGRESS_BYTES_MIN, LINGER_TIMEOUT, Limits, PROGRESS_BYTES_MIN};
use super::socket_owner;
use super::tls::{HandshakeWorker, RECORD_BYTES, TlsSession};

/// After this many reads in a row, a connection waits for the next poll of all sockets. Otherwise a
/// client that always has more input would keep the main thread to itself.
const READS_PER_TURN: u8 = 16;

/// What a connection waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    /// The rest of a request line and its headers.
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
    pub(super) fn is_interruptible(self) -> bool {
        matches!(self, Phase::Head | Phase::Idle | Phase::Waiting)
    }
}

/// A client's socket with its timeout state. The connection's task and the sweeper share it.
pub(super) struct ClientSocket {
    stream: Arc<Async<Socket>>,
    /// The current wait for input. It outlives its callers, so that the socket need not be
    /// registered for each of them.
    pending_read: Cell<Option<ReadableOwned<Socket>>>,
    /// What is left of `READS_PER_TURN`.
    reads_left: Cell<u8>,
    tls: RefCell<Option<TlsSession>>,
    /// See `Listener::is_https_open`.
    pub(super) is_https_open: bool,
    /// Kept once it is known, because finding it is slow.
    peer_uid: Cell<Option<u32>>,
    phase: Cell<Phase>,
    /// When the sweeper first saw the current phase. The sweeper sets it, so that requests need not
    /// read the clock.
    since_ms: Cell<Option<u64>>,
    /// The bytes transferred since `since_ms`. Counted only in the `Body` and `Write` phases.
    phase_bytes: Cell<usize>,
    /// The memory reservation for a large body or response. Data that it covers is not counted
    /// again as unsent data when the client reads slowly.
    share: RefCell<Option<BudgetPermit>>,
    /// True while this connection's unsent response data counts against `Limits::unsent_bytes_max`.
    pub(super) has_unsent: Cell<bool>,
    /// The total bytes transferred. `last_sample` is the sweeper's last sample of it, taken while
    /// others waited for `share`.
    total_bytes: Cell<u64>,
    last_sample: Cell<Option<ProgressSample>>,
}

#[derive(Clone, Copy)]
struct ProgressSample {
    bytes: u64,
    at_ms: u64,
}

impl ClientSocket {
    pub(super) fn new(stream: Async<Socket>) -> ClientSocket {
        ClientSocket {
            stream: Arc::new(stream),
            pending_read: Cell::new(None),
            reads_left: Cell::new(READS_PER_TURN),
            tls: RefCell::new(None),
            is_https_open: false,
            peer_uid: Cell::new(None),
            phase: Cell::new(Phase::Head),
            since_ms: Cell::new(None),
            phase_bytes: Cell::new(0),
            share: RefCell::new(None),
            has_unsent: Cell::new(false),
            total_bytes: Cell::new(0),
            last_sample: Cell::new(None),
        }
    }

    pub(super) async fn peer_uid(&self) -> Option<u32> {
        if self.peer_uid.get().is_none() {
            self.peer_uid.set(socket_owner::peer_uid(self.stream.get_ref()).await);
        }
        self.peer_uid.get()
    }

    /// Replaces the memory reservation. Call this with `None` before waiting for another share.
    pub(super) fn hold_memory(&self, share: Option<BudgetPermit>) {
        self.last_sample.set(None);
        // Drop the old share after the borrow has ended, because dropping it wakes other tasks.
        drop(self.share.replace(share));
    }

    pub(super) fn has_share(&self) -> bool {
        self.share.borrow().is_some()
    }

    /// Returns true if other requests wait for this connection's memory and the client transfers
    /// too little data.
    pub(super) fn is_too_slow(&self, now_ms: u64, limits: &Limits) -> bool {
        let is_contended = self.share.borrow().as_ref().is_some_and(BudgetPermit::has_waiters);
        if !is_contended || !matches!(self.phase(), Phase::Body | Phase::Write) {
            self.last_sample.set(None);
            return false;
        }

        // Measure over periods of `body_timeout`. `last_sample` marks the start of the current
        // period, and the first visit starts one.
        let now = ProgressSample { bytes: self.total_bytes.get(), at_ms: now_ms };
        let before = self.last_sample.get().unwrap_or(now);
        if u128::from(now_ms - before.at_ms) < limits.body_timeout.as_millis() {
            self.last_sample.set(Some(before));
            return false;
        }

        self.last_sample.set(Some(now));
        now.bytes - before.bytes < CONTENDED_PROGRESS_BYTES_MIN
    }

    pub(super) fn phase(&self) -> Phase {
        self.phase.get()
    }

    pub(super) fn set_phase(&self, phase: Phase) {
        if self.phase.replace(phase) != phase {
            self.since_ms.set(None);
            self.phase_bytes.set(0);
        }
    }

    /// Records transferred bytes, and restarts the timeout after enough progress. The timeout for a
    /// head never restarts, because it covers the whole head.
    fn record_progress(&self, bytes: usize) {
        self.total_bytes.set(self.total_bytes.get() + bytes as u64);
        if !matches!(self.phase(), Phase::Body | Phase::Write) {
            return;
        }

        self.phase_bytes.set(self.phase_bytes.get() + bytes);
        if self.phase_bytes.get() >= PROGRESS_BYTES_MIN {
            self.phase_bytes.set(0);
            self.since_ms.set(None);
        }
    }

    /// Returns how long the connection has been in this phase without enough progress. The first
    /// call in a phase starts the clock and returns 0.
    pub(super) fn waited_ms(&self, now_ms: u64) -> u64 {
        let since_ms = self.since_ms.get().unwrap_or(now_ms);
        self.since_ms.set(Some(since_ms));
        now_ms.saturating_sub(since_ms)
    }

    /// Shuts down both directions, which wakes any task that is waiting on the socket. A shutdown
    /// fails only if the client has already disconnected.
    pub(super) fn abort(&self) {
        let _ = net::shutdown(&self.stream, Shutdown::Both);
    }

    /// Wakes a task that waits for the client, as if the client had closed its side. Responses are
    /// still sent.
    pub(super) fn shutdown_read(&self) {
        let _ = net::shutdown(&self.stream, Shutdown::Read);
    }

    /// Shuts down the write direction, so that the client sees the end of the response.
    pub(super) fn shutdown_write(&self) {
        if let Some(session) = &mut *self.tls.borrow_mut() {
            session.close(self.stream.get_ref());
        }
        let _ = net::shutdown(&self.stream, Shutdown::Write);
    }

    pub(super) fn receive_delay(&self) -> ReceiveDelay {
        receive_delay(&self.stream)
    }

    /// Returns once there may be something to read.
    pub(super) async fn readable(&self) -> io::Result<()> {
        poll_fn(|cx| self.poll_readable(cx)).await
    }

    pub(super) async fn writable(&self) -> io::Result<()> {
        self.stream.writable().await
    }

    pub(super) fn poll_readable(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.has_plaintext() {
            return Poll::Ready(Ok(()));
        }
        self.reads_left.set(READS_PER_TURN);

        // The simpler `Async::poll_readable` can be slow to notice input. It ignores an event if
        // async-io's reactor was already waiting for events when it was called, and then registers
        // again. On an idle server the reactor is always waiting, so that can repeat many times. A
        // `ReadableOwned` that is kept between polls ignores at most one event.
        let mut wait =
            self.pending_read.take().unwrap_or_else(|| self.stream.clone().readable_owned());
        let polled = Pin::new(&mut wait).poll(cx);
        if polled.is_pending() {
            self.pending_read.set(Some(wait));
        }
        polled
    }

    fn has_plaintext(&self) -> bool {
        self.tls.borrow_mut().as_mut().is_some_and(TlsSession::has_plaintext)
    }

    /// Counts a read. Fails with `WouldBlock` at the end of this connection's turn, so that the
    /// caller waits in `poll_readable`.
    fn begin_read(&self) -> io::Result<()> {
        if self.reads_left.get() == 0 && !self.has_plaintext() {
            return Err(io::ErrorKind::WouldBlock.into());
        }

        self.reads_left.set(self.reads_left.get().saturating_sub(1));
        Ok(())
    }

    /// The caller must try to write before each call, because this may ignore events. See
    /// `poll_readable`.
    pub(super) fn poll_writable(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream.poll_writable(cx)
    }

    /// Reads into the spare capacity of `buffer`. Returns 0 if the client has closed its side.
    pub(super) fn try_read(&self, buffer: &mut Vec<u8>) -> io::Result<usize> {
        assert!(
            buffer.len() < buffer.capacity(),
            "the buffer of {} bytes is full",
            buffer.capacity()
        );

        if self.is_tls() {
            let start = buffer.len();
            // A read returns about one TLS record, so it would be wasteful to clear all of a large
            // buffer.
            buffer.resize(buffer.capacity().min(start + RECORD_BYTES), 0);
            let result = self.try_read_slice(&mut buffer[start..]);
            let bytes = *result.as_ref().unwrap_or(&0);
            buffer.truncate(start + bytes);
            return result;
        }

        self.begin_read()?;
        let bytes = retry_on_intr(|| read(&self.stream, spare_capacity(buffer)))?;
        self.record_progress(bytes);
        Ok(bytes)
    }

    /// Like `try_read`, but reads into a slice.
    pub(super) fn try_read_slice(&self, buffer: &mut [u8]) -> io::Result<usize> {
        self.begin_read()?;
        let bytes = match &mut *self.tls.borrow_mut() {
            Some(session) => session.read(self.stream.get_ref(), buffer)?,
            None => retry_on_intr(|| read(&self.stream, &mut *buffer))?,
        };
        self.record_progress(bytes);
        Ok(bytes)
    }

    /// With TLS, `try_flush` must follow.
    pub(super) fn try_write(&self, parts: &[IoSlice<'_>]) -> io::Result<usize> {
        let bytes = match &mut *self.tls.borrow_mut() {
            Some(session) => session.write(self.stream.get_ref(), parts)?,
            // NOSIGNAL avoids SIGPIPE, regardless of how the process handles that signal.
            None => retry_on_intr(|| match parts {
                [part] => net::send(&self.stream, part, SendFlags::NOSIGNAL),
                _ => {
                    net::sendmsg(&self.stream, parts, &mut Default::default(), SendFlags::NOSIGNAL)
                }
            })?,
        };

        self.record_progress(bytes);
        Ok(bytes)
    }

    /// Sends encrypted bytes that the socket did not take yet.
    pub(super) fn try_flush(&self) -> io::Result<()> {
        match &mut *self.tls.borrow_mut() {
            Some(session) => session.flush(self.stream.get_ref()),
            None => Ok(()),
        }
    }

    pub(super) fn is_tls(&self) -> bool {
        self.tls.borrow().is_some()
    }

    pub(super) fn client_certificate(&self) -> Option<Vec<u8>> {
        self.tls.borrow().as_ref()?.client_certificate()
    }

    pub(super) fn is_revoked(&self, revocations: &Revocations) -> bool {
        let tls = self.tls.borrow();
        tls.as_ref().is_some_and(|session| revocations.check(session.client_chain()).is_err())
    }

    /// Peeks at the client's first byte without consuming it. Returns `None` if the client has
    /// closed its side.
    pub(super) async fn peek_byte(&self) -> io::Result<Option<u8>> {
        let mut first = [0];
        let peek = |socket: &Socket| Ok(net::recv(socket, &mut first[..], RecvFlags::PEEK)?);
        let (peeked, _) = self.stream.read_with(peek).await?;
        Ok((peeked > 0).then_some(first[0]))
    }

    /// Performs the TLS handshake. All later I/O is encrypted.
    pub(super) async fn accept_tls(&self, worker: &HandshakeWorker) -> io::Result<()> {
        let session = TlsSession::accept(&self.stream, worker).await?;
        *self.tls.borrow_mut() = Some(session);
        Ok(())
    }
}
