//! The state that all connections of a server share.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    fmt,
    future::poll_fn,
    rc::Rc,
    sync::{Arc, atomic::Ordering},
    task::{Poll, Waker},
    time::Instant,
};

use smol::channel::{Receiver, Sender, unbounded};
use solder_base::{
    budget::{Budget, Share},
    logging::RateLimit,
    signal::{Signal, within},
};

use super::{
    BodyError,
    guard::Guard,
    limits::{BODY_BYTES_FREE, BODY_PATIENCE, Limits, Options, REST_BYTES_FREE, Traffic},
    link::{Link, Phase},
    pool::Pool,
    tls::Handshakes,
};

pub(super) struct Shared {
    pub limits: Limits,
    pub guard: Guard,
    /// `None`: this server never uses TLS.
    pub handshakes: Option<Handshakes>,
    pub pool: Pool,
    pub traffic: Arc<Traffic>,
    /// All open connections, in the order in which they were accepted.
    pub links: RefCell<BTreeMap<u64, Rc<Link>>>,
    next_link: Cell<u64>,
    /// Memory for large bodies of requests.
    pub bodies: Rc<Budget>,
    /// Memory for messages of WebSockets.
    messages_bytes: Cell<usize>,
    /// Memory for responses that clients have not read yet.
    rests_bytes: Cell<usize>,
    /// Tasks that wait for `rests_bytes` to return to within its limit.
    for_room: RefCell<Vec<Waker>>,
    #[cfg(feature = "grpc")]
    pub http2: super::http2::Totals,
    /// One rate limiter per warning topic.
    warnings: RefCell<BTreeMap<&'static str, RateLimit>>,
    /// A channel that is closed when the server stops, which wakes every task that waits on it.
    running: (Sender<()>, Receiver<()>),
    /// The sweeper's current sleep time. `u64::MAX` means that it sleeps until it is woken.
    pub sweep_after_ms: Cell<u64>,
    pub sweep_now: Signal,
    pub all_gone: Signal,
}

impl Shared {
    pub(super) fn new(options: Options) -> Shared {
        Shared {
            handshakes: options.certificate.map(Handshakes::new),
            guard: Guard::new(&options.host_whitelist, &options.cors),
            bodies: Budget::new(options.limits.bodies_bytes_max),
            #[cfg(feature = "grpc")]
            http2: super::http2::Totals::new(&options.limits),
            limits: options.limits,
            pool: Pool::default(),
            traffic: options.traffic,
            links: RefCell::default(),
            next_link: Cell::new(0),
            messages_bytes: Cell::new(0),
            rests_bytes: Cell::new(0),
            for_room: RefCell::default(),
            warnings: RefCell::default(),
            running: unbounded(),
            sweep_after_ms: Cell::new(u64::MAX),
            sweep_now: Signal::new(),
            all_gone: Signal::new(),
        }
    }

    /// Logs a warning that clients can cause at any rate, unless one of this topic was logged recently.
    pub(super) fn warn(&self, topic: &'static str, message: fmt::Arguments<'_>) {
        if let Some(left_out) = self.warnings.borrow_mut().entry(topic).or_default().may(Instant::now()) {
            log::warn!("{message}{left_out}");
        }
    }

    pub(super) fn received(&self, bytes: usize) {
        self.traffic.received.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    pub(super) fn sent(&self, bytes: usize) {
        self.traffic.sent.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    pub(super) fn add(&self, link: &Rc<Link>) -> u64 {
        let id = self.next_link.get();
        self.next_link.set(id + 1);
        self.links.borrow_mut().insert(id, link.clone());
        id
    }

    pub(super) fn remove(&self, id: u64) {
        let mut links = self.links.borrow_mut();
        links.remove(&id);
        if links.is_empty() {
            self.all_gone.raise();
        }
    }

    /// Reserves memory for a body and the values decoded from it, waiting if needed. Returns `None` for a small body.
    pub(super) async fn share_for_body(&self, bytes: usize) -> Result<Option<Share>, BodyError> {
        if bytes <= BODY_BYTES_FREE {
            return Ok(None);
        }
        within(BODY_PATIENCE, self.bodies.share(2 * bytes)).await.map(Some).ok_or(BodyError::Busy)
    }

    /// Reserves `bytes` more for a WebSocket message that has already reserved `held`. Returns false if that exceeds
    /// the limit while other messages also hold memory.
    pub(super) fn hold(&self, bytes: usize, held: usize) -> bool {
        let all = self.messages_bytes.get();
        let fits = all <= held || all + bytes <= self.limits.bodies_bytes_max;
        if fits {
            self.messages_bytes.set(all + bytes);
        }
        fits
    }

    pub(super) fn release(&self, held: usize) {
        let all = self.messages_bytes.get();
        assert!(all >= held, "released {held} bytes of {all}");
        self.messages_bytes.set(all - held);
    }

    /// Counts unsent response data against `answers_bytes_max` until the guard is dropped. Returns `None` if the data
    /// is small or already covered by a share.
    ///
    /// While memory is short, the sweeper closes `link` if it stalls. An HTTP/2 stream passes no link, and aborts
    /// itself instead.
    pub(super) fn hold_rest(self: &Rc<Shared>, link: Option<&Rc<Link>>, bytes: usize) -> Option<Rest> {
        if bytes <= REST_BYTES_FREE || link.is_some_and(|link| link.has_share()) {
            return None;
        }
        self.rests_bytes.set(self.rests_bytes.get() + bytes);
        link.inspect(|link| link.has_rest.set(true));
        if self.shortage_step_ms() < self.sweep_after_ms.get() {
            self.sweep_now.raise();
        }
        Some(Rest { shared: self.clone(), link: link.cloned(), bytes })
    }

    pub(super) fn has_room(&self) -> bool {
        self.rests_bytes.get() <= self.limits.answers_bytes_max
    }

    fn is_exhausted(&self) -> bool {
        self.rests_bytes.get() / 2 > self.limits.answers_bytes_max
    }

    /// The factor by which the timeout of a stalled reader shrinks while memory is short.
    pub(super) fn shortage_factor(&self) -> u32 {
        if self.is_exhausted() { 100 } else { 10 }
    }

    /// How often the sweeper looks for stalled readers: never, unless memory is short.
    pub(super) fn shortage_step_ms(&self) -> u64 {
        let step_ms = sweep_step_ms(Phase::Write, &self.limits) / u64::from(self.shortage_factor());
        if self.has_room() { u64::MAX } else { step_ms.max(1) }
    }

    /// Sets the link's phase, and wakes the sweeper if its next pass would be too late for that phase's timeout.
    pub(super) fn enter(&self, link: &Link, phase: Phase) {
        link.enter(phase);
        if sweep_step_ms(phase, &self.limits) < self.sweep_after_ms.get() {
            self.sweep_now.raise();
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

    /// Starts the shutdown. Wakes the connections that wait for input, and lets responses in progress finish.
    pub(super) fn stop(&self) {
        self.running.0.close();
        for link in self.links.borrow().values().filter(|link| link.phase().may_end()) {
            link.end_input();
        }
    }
}

/// A guard that accounts for response data that the client has not read yet.
pub(super) struct Rest {
    shared: Rc<Shared>,
    link: Option<Rc<Link>>,
    bytes: usize,
}

impl Drop for Rest {
    fn drop(&mut self) {
        let Rest { shared, link, bytes } = self;
        link.iter().for_each(|link| link.has_rest.set(false));
        shared.rests_bytes.set(shared.rests_bytes.get() - *bytes);
        if shared.has_room() {
            shared.for_room.take().into_iter().for_each(Waker::wake);
        }
    }
}

/// Back-pressure from responses that clients have not read yet. Wait on it before producing a large response.
#[derive(Clone)]
pub struct Room(pub(super) Rc<Shared>);

impl Room {
    pub fn is_free(&self) -> bool {
        self.0.has_room()
    }

    /// Waits until unsent response data is within its limit. Returns immediately unless clients read slowly.
    pub async fn wait(&self) {
        poll_fn(|context| {
            if self.is_free() {
                return Poll::Ready(());
            }
            self.0.for_room.borrow_mut().push(context.waker().clone());
            Poll::Pending
        })
        .await;
    }

    /// For a request whose response is probably small. It waits only if twice the limit is in use.
    pub(super) async fn wait_if_exhausted(&self) {
        if self.0.is_exhausted() {
            self.wait().await;
        }
    }
}

/// The sweep interval that a connection in this phase needs. It is a quarter of the timeout, so a connection is closed
/// after at most 1.5 times its timeout.
pub(super) fn sweep_step_ms(phase: Phase, limits: &Limits) -> u64 {
    let timeout = phase.timeout(limits).map(|timeout| timeout.as_millis() / 4);
    timeout.map_or(u64::MAX, |step| u64::try_from(step).unwrap_or(u64::MAX - 1).max(1))
}
