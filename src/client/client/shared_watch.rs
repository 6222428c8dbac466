//! One stream that carries the watches of all followers of a client.
//!
//! ```text
//!   Watch --subscribe--> Relay --one request with all watches--> board
//!         <--- queue ---       <--------- their messages -------
//! ```
//!
//! HTTP/1.1 cannot add a watch to an open stream. So for each batch of new *subscribers*, the relay
//! reopens the stream at the same board, with every watch at its own position.
//!
//! The relay never retries. After an error it fails over, passes the error to all subscribers, and
//! ends. Each [`Watch`](super::Watch) then resumes as it would with a dedicated stream.
//!
//! A subscriber that does not read must not delay the others, so it is dropped when its queue is
//! full. It subscribes again once it has caught up.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use async_channel::{Receiver, Sender};
use async_io::Timer;
use futures_lite::future::{or, yield_now};
use solder_client_base::signal::returning;

use super::error::Result;
use super::watch::{ENDED, check_leader};
use super::watch_position::ResumePosition;
use super::{Client, ClientError, Endpoint, Stream, background, within};
use crate::rpc::{
    self, RangeRequest, ResponseHeader, StreamCall, WatchCreateRequest, WatchRequest, WatchResponse,
};

/// A subscriber's queue takes no further message once it holds this much.
const QUEUE_BYTES_MAX: usize = 256 << 10;

/// Roughly the memory that a message or an event needs besides its key and value.
const OVERHEAD_BYTES: usize = 200;

/// Further subscribers wait until the relay has taken these.
const NEW_SUBSCRIBERS_MAX: usize = 1024;

/// Once all its watches exist, a stream stays open for at least this long, and for as long as they
/// took to create. New subscribers therefore arrive in batches, and cannot starve the others.
const REOPEN_INTERVAL: Duration = Duration::from_millis(200);

/// How long a stream may be silent before the relay checks that its board responds. TCP keepalive
/// cannot detect a server whose process is stopped, or whose disk is stuck.
const PROBE_INTERVAL: Duration = Duration::from_secs(3);

/// The way to a client's relay, while one is running.
#[derive(Default)]
pub(super) struct SharedStream(Mutex<Option<Sender<Subscriber>>>);

enum Delivery {
    Opened(Arc<Endpoint>),
    Message(WatchResponse),
    Failed(ClientError),
}

/// The subscriber's end of its queue.
pub(super) struct Subscription {
    pub(super) endpoint: Arc<Endpoint>,
    deliveries: Receiver<Delivery>,
    queued_bytes: Arc<AtomicUsize>,
}

/// The relay's end of a queue.
struct Subscriber {
    request: WatchCreateRequest,
    /// The position after the last message in the queue.
    position: ResumePosition,
    deliveries: Sender<Delivery>,
    queued_bytes: Arc<AtomicUsize>,
    has_opened: bool,
}

impl Client {
    /// Adds a watch to the shared stream, and waits until a board has accepted the stream. Returns
    /// `None` if the relay has just ended.
    pub(super) async fn subscribe(
        &self,
        request: WatchCreateRequest,
    ) -> Result<Option<Subscription>> {
        // `queued_bytes` bounds the channel.
        let (sender, deliveries) = async_channel::unbounded();
        let queued_bytes = Arc::<AtomicUsize>::default();
        let subscriber = Subscriber {
            position: ResumePosition::new(request.start_revision),
            request,
            deliveries: sender,
            queued_bytes: queued_bytes.clone(),
            has_opened: false,
        };
        let _ = self.relay().send(subscriber).await;

        match deliveries.recv().await {
            Ok(Delivery::Opened(endpoint)) => {
                Ok(Some(Subscription { endpoint, deliveries, queued_bytes }))
            }
            Ok(Delivery::Failed(error)) => Err(error),
            Ok(Delivery::Message(_)) | Err(_) => Ok(None),
        }
    }

    /// Starts the relay unless it is running.
    fn relay(&self) -> Sender<Subscriber> {
        let mut running = self.shared.watch_stream.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(sender) = running.as_ref().filter(|sender| !sender.is_closed()) {
            return sender.clone();
        }

        let (sender, arrivals) = async_channel::bounded(NEW_SUBSCRIBERS_MAX);
        background::spawn(Relay::new(self.clone(), arrivals).run()).detach();
        running.insert(sender).clone()
    }
}

impl Subscription {
    /// Returns `None` if the relay has dropped this subscriber. Cancel-safe.
    pub(super) async fn next(&self) -> Result<Option<WatchResponse>> {
        match self.deliveries.recv().await {
            Ok(Delivery::Message(response)) => {
                self.queued_bytes.fetch_sub(memory_bytes(&response), Ordering::Relaxed);
                Ok(Some(response))
            }
            Ok(Delivery::Failed(error)) => Err(error),
            Ok(Delivery::Opened(_)) | Err(_) => Ok(None),
        }
    }
}

impl Subscriber {
    /// Queues the part of a message that is new. Returns false if the subscriber must be dropped.
    fn deliver(&mut self, mut response: WatchResponse) -> bool {
        if self.position.skip_duplicates(&mut response) {
            return true;
        }
        self.position.advance(&response);

        let queued = self.queued_bytes.fetch_add(memory_bytes(&response), Ordering::Relaxed);
        let is_last = response.canceled;
        queued < QUEUE_BYTES_MAX
            && self.deliveries.try_send(Delivery::Message(response)).is_ok()
            && !is_last
    }
}

fn memory_bytes(response: &WatchResponse) -> usize {
    let values = response.events.iter().flat_map(|event| event.kv.iter().chain(&event.prev_kv));
    OVERHEAD_BYTES + values.map(|kv| OVERHEAD_BYTES + kv.key.len() + kv.value.len()).sum::<usize>()
}

/// The task that reads the stream.
struct Relay {
    /// From the first stream on, it uses only that stream's board.
    client: Client,
    arrivals: Receiver<Subscriber>,
    /// By watch ID.
    subscribers: BTreeMap<i64, Subscriber>,
    last_id: i64,
    /// The watches whose `created` message has not arrived. A rejection has no ID, so only the
    /// order identifies its watch.
    unconfirmed: VecDeque<i64>,
    /// The stream lacks a subscriber's watch, or sends events that no subscriber wants.
    is_outdated: bool,
    /// The header with the highest revision so far.
    newest: ResponseHeader,
}

enum Wakeup {
    Message(Result<WatchResponse>),
    Arrival(Option<Subscriber>),
    Timer,
}

impl Relay {
    fn new(client: Client, arrivals: Receiver<Subscriber>) -> Relay {
        Relay {
            client,
            arrivals,
            subscribers: BTreeMap::new(),
            last_id: 0,
            unconfirmed: VecDeque::new(),
            is_outdated: false,
            newest: ResponseHeader::default(),
        }
    }

    async fn run(mut self) {
        let failovers = self.client.failover_count();
        let result = self.serve().await;

        self.arrivals.close();
        self.update_subscribers();
        let Err(error) = result else { return };

        match &self.client.mode.endpoint {
            Some(endpoint) => self.client.pool().leave(endpoint),
            None => self.client.fail_over(failovers),
        }
        for subscriber in self.subscribers.values() {
            let _ = subscriber.deliveries.try_send(Delivery::Failed(error.clone()));
        }
    }

    /// Returns when no subscriber is left, or when the client has moved to another board.
    async fn serve(&mut self) -> Result<()> {
        if let Ok(first) = self.arrivals.recv().await {
            self.add(first);
        }

        loop {
            self.update_subscribers();
            if self.subscribers.is_empty() || self.has_client_moved() {
                return Ok(());
            }
            let stream = self.open().await?;
            self.relay(stream).await?;
        }
    }

    fn add(&mut self, subscriber: Subscriber) {
        self.last_id += 1;
        self.subscribers.insert(self.last_id, subscriber);
        self.is_outdated = true;
    }

    fn update_subscribers(&mut self) {
        while let Ok(subscriber) = self.arrivals.try_recv() {
            self.add(subscriber);
        }
        self.subscribers.retain(|_, subscriber| !subscriber.deliveries.is_closed());
    }

    fn has_client_moved(&self) -> bool {
        let endpoint = self.client.mode.endpoint.as_ref();
        endpoint.is_some_and(|endpoint| *endpoint != self.client.current_endpoint())
    }

    async fn open(&mut self) -> Result<Stream> {
        let mut body = Vec::new();
        for (&watch_id, subscriber) in &mut self.subscribers {
            let start_revision = subscriber.position.revision;
            let request =
                WatchCreateRequest { watch_id, start_revision, ..subscriber.request.clone() };
            rpc::encode_into(&WatchRequest::Create(request), &mut body);
            subscriber.position.on_new_stream();
        }
        self.unconfirmed = self.subscribers.keys().copied().collect();
        self.is_outdated = false;

        let options = self.client.options();
        let timeout = options.dial_timeout.saturating_add(options.command_timeout);
        let opening = self.client.stream_requiring_leader(WatchRequest::TARGET.path, &body);
        let stream = within(timeout, opening).await?;

        let endpoint = stream.shared_endpoint();
        self.client = self.client.at(endpoint);
        for subscriber in self.subscribers.values_mut().filter(|it| !it.has_opened) {
            subscriber.has_opened = true;
            let _ = subscriber.deliveries.try_send(Delivery::Opened(endpoint.clone()));
        }
        Ok(stream)
    }

    /// Passes messages on until the stream should be closed. That waits for the end of a message,
    /// because a large message on a slow link might otherwise never arrive.
    async fn relay(&mut self, mut stream: Stream) -> Result<()> {
        let opened_at = Instant::now();
        let mut reopen_at = None;
        let mut probe_at = Instant::now() + PROBE_INTERVAL;
        let mut probed_bytes = 0;

        loop {
            if reopen_at.is_none() && self.unconfirmed.is_empty() {
                reopen_at = Some(Instant::now() + opened_at.elapsed().max(REOPEN_INTERVAL));
            }
            let due_at = reopen_at.filter(|_| self.is_outdated && stream.buffered_bytes() == 0);
            let may_reopen = due_at.is_some();
            let timer = Timer::at(due_at.unwrap_or(probe_at));
            let message = async { Wakeup::Message(stream.next_or_fail(ENDED).await) };
            let arrival = async { Wakeup::Arrival(self.arrivals.recv().await.ok()) };

            match or(or(arrival, message), returning(timer, Wakeup::Timer)).await {
                Wakeup::Arrival(Some(subscriber)) => self.add(subscriber),
                Wakeup::Arrival(None) => return Ok(()),
                Wakeup::Message(response) => {
                    self.dispatch(response?, &stream)?;
                    if self.is_outdated && reopen_at.is_some_and(|at| Instant::now() >= at) {
                        return Ok(());
                    }
                    probe_at = Instant::now() + PROBE_INTERVAL;
                    // Leases are renewed on this thread.
                    yield_now().await;
                }
                Wakeup::Timer if may_reopen && stream.buffered_bytes() == 0 => return Ok(()),
                Wakeup::Timer if may_reopen => {}
                Wakeup::Timer => {
                    self.update_subscribers();
                    if self.subscribers.is_empty() || self.has_client_moved() {
                        return Ok(());
                    }
                    if stream.buffered_bytes() == probed_bytes {
                        self.probe().await?;
                    }
                    probed_bytes = stream.buffered_bytes();
                    probe_at = Instant::now() + PROBE_INTERVAL;
                }
            }
        }
    }

    fn dispatch(&mut self, response: WatchResponse, stream: &Stream) -> Result<()> {
        check_leader(&response)?;
        if self.has_gone_back(&response) {
            return Err(stream.broken("the board's history has changed"));
        }
        if let Some(header) =
            response.header.as_ref().filter(|it| it.revision > self.newest.revision)
        {
            self.newest = header.clone();
        }

        let id = if response.created { self.unconfirmed.pop_front() } else { None };
        let id = id.unwrap_or(response.watch_id);
        let is_wanted = self.subscribers.get_mut(&id).is_some_and(|it| it.deliver(response));
        if !is_wanted {
            self.subscribers.remove(&id);
            self.is_outdated = true;
        }
        Ok(())
    }

    /// Subscribers check the history only when they subscribe. So a reopened stream must not hide
    /// that the board was restored or replaced while the previous stream was silent.
    fn has_gone_back(&self, response: &WatchResponse) -> bool {
        let Some(header) = &response.header else { return false };
        let is_reopened = response.created && !response.canceled && self.newest.revision > 0;
        is_reopened
            && (header.cluster_id != self.newest.cluster_id
                || header.revision < self.newest.revision)
    }

    /// Fails if the board does not respond. Even the rejection of a busy board is a response.
    async fn probe(&self) -> Result<()> {
        let Some(subscriber) = self.subscribers.values().next() else { return Ok(()) };
        let request = RangeRequest {
            key: subscriber.request.key.clone(),
            count_only: true,
            serializable: true,
            ..RangeRequest::default()
        };

        match self.client.range(&request).await {
            Ok(_) | Err(ClientError::Refused { .. }) => Ok(()),
            Err(error) => Err(error),
        }
    }
}
