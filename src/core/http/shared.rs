//! The state that all connections of a server share.
//!
//! It tracks the open sockets and the shutdown, and limits three kinds of memory:
//!
//! - Large request bodies wait for a [share](solder_base::budget) of `bodies`.
//! - A WebSocket message cannot wait, so it fails if it does not fit.
//! - Unsent response data is only counted. Above `unsent_bytes_max`, memory is *short*: large
//!   responses wait, and stalled readers time out sooner. Above twice that limit, memory is
//!   *exhausted*, and new requests wait too.
//!
//! This state wakes the [sweeper](crate::sweeper) when a shorter timeout begins to apply.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, Waker, ready};
use std::time::Instant;
use std::{fmt, io};

use smol::channel::{Receiver, Sender, unbounded};
use solder_base::budget::{Budget, BudgetPermit};
use solder_base::logging::RateLimit;
use solder_base::signal::{Signal, within};

use super::BodyError;
use super::guard::OriginGuard;
use super::limits::{
    BODY_BYTES_EXEMPT, BODY_MEMORY_TIMEOUT, CLOSED_CONNECTIONS_MIN, Limits, Options, Traffic,
    UNSENT_BYTES_EXEMPT,
};
use super::pool::BufferPool;
use super::reserve::Reserve;
use super::socket::{ClientSocket, Phase};
use super::sweeper::{SweepSchedule, sweep_interval_ms};
use super::tls::HandshakeWorker;

pub(super) struct ServerState {
    pub limits: Limits,
    pub guard: OriginGuard,
    /// `None`: this server never uses TLS.
    pub handshakes: Option<HandshakeWorker>,
    pub pool: BufferPool,
    pub traffic: Arc<Traffic>,
    /// All open connections, in the order in which they were accepted.
    pub sockets: RefCell<BTreeMap<u64, Rc<ClientSocket>>>,
    next_id: Cell<u64>,
    /// Those of `sockets` that exceed `connections_max`.
    pub reserve: Reserve,
    /// Memory for large bodies of requests.
    pub bodies: Rc<Budget>,
    /// Memory for messages of WebSockets.
    messages_bytes: Cell<usize>,
    /// Memory for responses that clients have not read yet.
    unsent_bytes: Cell<usize>,
    /// Tasks that wait for `unsent_bytes` to return to within its limit.
    capacity_waiters: RefCell<Vec<Waker>>,
    #[cfg(feature = "grpc")]
    pub http2: super::http2::Http2Budgets,
    /// One rate limiter per warning topic.
    warnings: RefCell<BTreeMap<&'static str, RateLimit>>,
    /// A channel that is closed when the server stops, which wakes every task that waits on it.
    running: (Sender<()>, Receiver<()>),
    pub sweeper: SweepSchedule,
    pub all_closed: Signal,
    pub many_closed: Rc<Signal>,
    /// The most open connections since `many_closed` was last raised.
    sockets_peak: Cell<usize>,
}

impl ServerState {
    pub(super) fn new(options: Options) -> ServerState {
        ServerState {
            handshakes: options.certificate.map(HandshakeWorker::new),
            guard: OriginGuard::new(&options.host_whitelist, &options.cors),
            bodies: Budget::new(options.limits.bodies_bytes_max),
            #[cfg(feature = "grpc")]
            http2: super::http2::Http2Budgets::new(&options.limits),
            limits: options.limits,
            pool: BufferPool::default(),
            traffic: options.traffic,
            sockets: RefCell::default(),
            next_id: Cell::new(0),
            reserve: Reserve::default(),
            messages_bytes: Cell::new(0),
            unsent_bytes: Cell::new(0),
            capacity_waiters: RefCell::default(),
            warnings: RefCell::default(),
            running: unbounded(),
            sweeper: SweepSchedule::new(),
            all_closed: Signal::new(),
            many_closed: Rc::default(),
            sockets_peak: Cell::new(0),
        }
    }

    /// Logs a warning that clients can cause at any rate, unless one of this topic was logged
    /// recently.
    pub(super) fn warn(&self, topic: &'static str, message: fmt::Arguments<'_>) {
        let mut warnings = self.warnings.borrow_mut();
        if let Some(suppressed) = warnings.entry(topic).or_default().try_acquire(Instant::now()) {
            log::warn!("{message}{suppressed}");
        }
    }

    pub(super) fn count_received(&self, bytes: usize) {
        self.traffic.received.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    pub(super) fn count_sent(&self, bytes: usize) {
        self.traffic.sent.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    pub(super) fn register(&self, socket: &Rc<ClientSocket>) -> u64 {
        let id = self.next_id.get();
        self.next_id.set(id + 1);

        let mut sockets = self.sockets.borrow_mut();
        sockets.insert(id, socket.clone());
        self.sockets_peak.update(|peak| peak.max(sockets.len()));
        id
    }

    /// Returns whether all regular connections are in use.
    pub(super) fn is_full(&self) -> bool {
        self.sockets.borrow().len() - self.reserve.count() >= self.limits.connections_max
    }

    pub(super) fn unregister(&self, id: u64) {
        self.reserve.release(id);

        let mut sockets = self.sockets.borrow_mut();
        sockets.remove(&id);
        if sockets.is_empty() {
            self.all_closed.notify();
        }
        if sockets.len() + CLOSED_CONNECTIONS_MIN <= self.sockets_peak.get() {
            self.sockets_peak.set(sockets.len());
            self.many_closed.notify();
        }
    }

    /// Reserves memory for a body and the values decoded from it, waiting if needed. Returns `None`
    /// for a small body.
    pub(super) async fn reserve_body(
        &self,
        bytes: usize,
    ) -> Result<Option<BudgetPermit>, BodyError> {
        if bytes <= BODY_BYTES_EXEMPT {
            return Ok(None);
        }

        // Twice the size, because the decoded values are about as large as the body.
        match within(BODY_MEMORY_TIMEOUT, self.bodies.acquire(2 * bytes)).await {
            Some(share) => Ok(Some(share)),
            None => Err(BodyError::Busy),
        }
    }

    /// Reserves `bytes` more for a WebSocket message that has already reserved `held`. Returns
    /// false if that exceeds the limit while other messages also hold memory.
    pub(super) fn reserve_message(&self, bytes: usize, held: usize) -> bool {
        let total = self.messages_bytes.get();
        // A single message is always admitted. Its own size limit bounds it.
        let is_only_message = total <= held;
        let fits = is_only_message || total + bytes <= self.limits.bodies_bytes_max;
        if fits {
            self.messages_bytes.set(total + bytes);
        }
        fits
    }

    pub(super) fn release_message(&self, held: usize) {
        let total = self.messages_bytes.get();
        assert!(total >= held, "released {held} bytes of {total}");
        self.messages_bytes.set(total - held);
    }

    /// Counts unsent response data against `unsent_bytes_max` until the guard is dropped. Returns
    /// `None` if the data is small or already covered by a share.
    ///
    /// While memory is short, the sweeper closes `socket` if it stalls. An HTTP/2 stream passes no
    /// socket, and aborts itself instead.
    pub(super) fn track_unsent(
        self: &Rc<Self>,
        socket: Option<&Rc<ClientSocket>>,
        bytes: usize,
    ) -> Option<UnsentGuard> {
        if bytes <= UNSENT_BYTES_EXEMPT || socket.is_some_and(|socket| socket.has_share()) {
            return None;
        }

        self.unsent_bytes.set(self.unsent_bytes.get() + bytes);
        if let Some(socket) = socket {
            socket.has_unsent.set(true);
        }
        if let Some(interval_ms) = self.shortage_interval_ms() {
            self.sweeper.run_within(interval_ms);
        }

        Some(UnsentGuard { shared: self.clone(), socket: socket.cloned(), bytes })
    }

    pub(super) fn has_capacity(&self) -> bool {
        self.unsent_bytes.get() <= self.limits.unsent_bytes_max
    }

    pub(super) fn is_exhausted(&self) -> bool {
        self.unsent_bytes.get() / 2 > self.limits.unsent_bytes_max
    }

    /// The factor by which the timeout of a stalled reader shrinks while memory is short.
    pub(super) fn shortage_factor(&self) -> u32 {
        if self.is_exhausted() { 100 } else { 10 }
    }

    /// How often the sweeper looks for stalled readers: never, unless memory is short.
    pub(super) fn shortage_interval_ms(&self) -> Option<u64> {
        if self.has_capacity() {
            return None;
        }

        let usual_ms = sweep_interval_ms(self.limits.body_timeout);
        let interval_ms = usual_ms / u64::from(self.shortage_factor());
        Some(interval_ms.max(1))
    }

    /// Sets the socket's phase, which says what the connection waits for. Wakes the sweeper if its
    /// next pass would be too late for that phase's timeout.
    pub(super) fn set_phase(&self, socket: &ClientSocket, phase: Phase) {
        socket.set_phase(phase);
        if let Some(timeout) = phase.timeout(&self.limits) {
            self.sweeper.run_within(sweep_interval_ms(timeout));
        }
    }

    /// Retries `write` until the socket is no longer full. The sweeper closes a connection that
    /// stays in `Phase::Write` without progress.
    pub(super) fn poll_output<T>(
        &self,
        socket: &ClientSocket,
        cx: &mut Context<'_>,
        write: impl Fn() -> io::Result<T>,
    ) -> Poll<io::Result<T>> {
        loop {
            match write() {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    self.set_phase(socket, Phase::Write);
                    ready!(socket.poll_writable(cx))?;
                }
                result => return Poll::Ready(result),
            }
        }
    }

    pub(super) fn is_stopping(&self) -> bool {
        self.running.0.is_closed()
    }

    /// Returns when the server stops.
    #[cfg(feature = "grpc")]
    pub(super) async fn stopped(&self) {
        // Nothing is ever sent: this ends when the channel is closed.
        let _ = self.running.1.recv().await;
    }

    /// Starts the shutdown. Wakes the connections that wait for input, and lets responses in
    /// progress finish.
    pub(super) fn stop(&self) {
        self.running.0.close();
        for socket in self.sockets.borrow().values() {
            if socket.phase().is_interruptible() {
                socket.shutdown_read();
            }
        }
    }
}

/// A guard that accounts for response data that the client has not read yet.
pub(super) struct UnsentGuard {
    shared: Rc<ServerState>,
    socket: Option<Rc<ClientSocket>>,
    bytes: usize,
}

impl Drop for UnsentGuard {
    fn drop(&mut self) {
        let UnsentGuard { shared, socket, bytes } = self;
        if let Some(socket) = socket {
            socket.has_unsent.set(false);
        }

        shared.unsent_bytes.set(shared.unsent_bytes.get() - *bytes);
        if shared.has_capacity() {
            for waiter in shared.capacity_waiters.take() {
                waiter.wake();
            }
        }
    }
}

/// Back-pressure from responses that clients have not read yet. Wait on it before producing a large
/// response.
#[derive(Clone)]
pub struct Backpressure(pub(super) Rc<ServerState>);

impl Backpressure {
    pub fn has_capacity(&self) -> bool {
        self.0.has_capacity()
    }

    /// Waits until unsent response data is within its limit. Returns immediately unless clients
    /// read slowly.
    pub async fn wait(&self) {
        poll_fn(|context| {
            if self.has_capacity() {
                return Poll::Ready(());
            }
            self.0.capacity_waiters.borrow_mut().push(context.waker().clone());
            Poll::Pending
        })
        .await;
    }

    /// For a request whose response is probably small. It waits only if twice the limit is in use.
    #[cfg(feature = "grpc")]
    pub(super) async fn wait_if_exhausted(&self) {
        if self.0.is_exhausted() {
            self.wait().await;
        }
    }
}
