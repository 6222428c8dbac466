//! A watch that resumes after a lost connection, without losing or repeating events. When its
//! stream breaks, `next` does this:
//!
//! 1. It fails over to the next endpoint, and waits.
//! 2. It opens a stream at the next revision that it needs.
//! 3. It checks that the cluster still has the history that the watch has seen. After a restore,
//!    the same revision numbers would refer to different changes.
//! 4. It drops the events that it has already returned (see `watch_position`).

use std::borrow::Cow;
use std::mem;
use std::time::Duration;

use async_io::Timer;

use super::shared_watch::Subscription;
use super::watch_position::ResumePosition;
use super::{Client, ClientError, ErrorKind, Health, Seen, Stream};
use crate::rpc;
use crate::rpc::{
    EventType, StreamCall, WatchCreateRequest, WatchProgressRequest, WatchRequest, WatchResponse,
};

/// The delay before the first reconnect. It doubles after each failure, up to `RETRY_DELAY_MAX`.
const RETRY_DELAY: Duration = Duration::from_millis(100);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(3);

pub(super) const ENDED: &str = "the watch ended";

/// A resumable watch. [`Client::watch`] creates it. Most programs use [`Follow`](super::Follow)
/// instead.
pub struct Watch<'a> {
    client: Cow<'a, Client>,
    request: WatchCreateRequest,
    position: ResumePosition,
    source: Option<Source>,
    /// True once an endpoint has responded, or from the start after `retry_from_start`. Until then,
    /// connection errors are returned instead of retried.
    is_established: bool,
    /// Called with the reason, once each time the connection is lost.
    on_disconnect: Option<fn(&ClientError)>,
    /// If true, send a progress request when the stream opens. Its `created` message resets this.
    wants_progress: bool,
    /// If true, use the client's shared stream.
    is_shared: bool,
    health: Health,
    retry_delay: Duration,
    /// A fingerprint of the history that the watch has received, to detect a restore.
    seen: Seen,
}

/// Where a watch gets its messages from.
enum Source {
    Own(Box<Stream>),
    Shared(Box<Subscription>),
}

impl Client {
    /// Watches for events from `start_revision`, or from now if it is zero. Each watch has its own
    /// connection. Prefer [`Kv::follow`](super::Kv::follow), unless you need past or raw events.
    pub fn watch(&self, request: WatchCreateRequest) -> Watch<'_> {
        Watch::new(Cow::Borrowed(self), request)
    }
}

impl<'a> Watch<'a> {
    pub(super) fn new(client: Cow<'a, Client>, request: WatchCreateRequest) -> Watch<'a> {
        let request = WatchCreateRequest { fragment: true, watch_id: 0, ..request };
        Watch {
            client,
            position: ResumePosition::new(request.start_revision),
            request,
            source: None,
            is_established: false,
            on_disconnect: None,
            wants_progress: false,
            is_shared: false,
            health: Health::quiet(),
            retry_delay: RETRY_DELAY,
            seen: Seen::default(),
        }
    }

    /// A shared watch needs a start revision, and cannot request progress.
    pub(super) fn shared(self, is_shared: bool) -> Watch<'a> {
        Watch { is_shared, ..self }
    }

    pub(super) fn reporting_to(self, health: &Health) -> Watch<'a> {
        Watch { health: health.clone(), ..self }
    }

    /// Makes the watch retry even if no endpoint is reachable at first. `on_disconnect` is called
    /// at the start of each outage.
    pub(super) fn retry_from_start(mut self, on_disconnect: fn(&ClientError)) -> Watch<'a> {
        self.is_established = true;
        self.on_disconnect = Some(on_disconnect);
        self
    }

    /// For a watch that follows a read: makes the first connection check the history against
    /// `seen`, too.
    pub(super) fn after(self, seen: Seen) -> Watch<'a> {
        Watch { seen, ..self }
    }

    /// Returns the next message: events, a progress notification, or a final message with
    /// `canceled` set. The `created` message is not repeated after a reconnect. Cancel-safe.
    ///
    /// Fails with the code [`ClientError::HISTORY_CHANGED`] if the cluster was restored or
    /// replaced.
    pub async fn next(&mut self) -> Result<WatchResponse, ClientError> {
        loop {
            // The failover count lets `fail_over` do nothing if a concurrent call has already
            // failed over.
            let failovers = self.client.failover_count();
            match self.attempt().await {
                Ok(Some(response)) => return Ok(response),
                Ok(None) => {}
                Err(error) if self.is_established && error.is_temporary() => {
                    self.prepare_retry(&error, failovers).await;
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Reports a lost connection, fails over to the next endpoint, and waits before the next
    /// attempt.
    async fn prepare_retry(&mut self, error: &ClientError, failovers: u64) {
        self.health.fail(error.clone());
        // Every message resets the delay, so only the first failure finds it at its minimum.
        let is_new_outage = self.retry_delay == RETRY_DELAY;
        if is_new_outage && let Some(on_disconnect) = self.on_disconnect {
            on_disconnect(error);
        }

        self.source = None;
        // The shared stream fails over once for all its watches.
        if !self.is_shared {
            self.client.fail_over(failovers);
        }

        Timer::after(self.retry_delay).await;
        self.retry_delay = (self.retry_delay * 2).min(RETRY_DELAY_MAX);
    }

    /// Requests a progress notification, which arrives unless an event comes first. HTTP/1.1 cannot
    /// send a request on an open stream, so this reopens the stream at the same revision.
    pub fn request_progress(&mut self) {
        self.wants_progress = true;
        self.source = None;
    }

    /// Reads one message, connecting first if needed. Returns `None` if it has nothing new for the
    /// caller.
    async fn attempt(&mut self) -> Result<Option<WatchResponse>, ClientError> {
        let response = match &mut self.source {
            Some(Source::Own(stream)) => Some(stream.next_or_fail(ENDED).await?),
            Some(Source::Shared(subscription)) => subscription.next().await?,
            None => {
                self.source = self.connect().await?;
                self.position.on_new_stream();
                return Ok(None);
            }
        };
        let Some(response) = response else {
            self.source = None;
            return Ok(None);
        };

        self.retry_delay = RETRY_DELAY;
        self.health.succeed();
        self.handle_response(response)
    }

    /// Starts to watch at the resume position, and checks that the history is unchanged. The check
    /// uses the same endpoint, and fails immediately if that has no leader. Returns `None` if the
    /// shared stream has just ended.
    async fn connect(&self) -> Result<Option<Source>, ClientError> {
        let request =
            WatchCreateRequest { start_revision: self.position.revision, ..self.request.clone() };
        let key = request.key.clone();

        if self.is_shared {
            let Some(subscription) = self.client.subscribe(request).await? else { return Ok(None) };
            let board = self.client.at(&subscription.endpoint).requiring_leader();
            let seen = self.seen.clone();
            self.client.read_in_turn(async move { seen.verify(&board, &key).await }).await?;
            return Ok(Some(Source::Shared(Box::new(subscription))));
        }

        let mut body = rpc::encode(&WatchRequest::Create(request));
        if self.wants_progress {
            rpc::encode_into(&WatchRequest::Progress(WatchProgressRequest {}), &mut body);
        }
        // This stream ends if the member loses its leader, so that the watch can fail over.
        let stream = self.client.stream_requiring_leader(WatchRequest::TARGET.path, &body).await?;
        let board = self.client.for_endpoint(stream.endpoint()).requiring_leader();
        self.seen.verify(&board, &key).await?;
        Ok(Some(Source::Own(Box::new(stream))))
    }

    /// Records a message, and returns the part of it that is new to the caller.
    fn handle_response(
        &mut self,
        mut response: WatchResponse,
    ) -> Result<Option<WatchResponse>, ClientError> {
        // The first `created` message establishes the watch. Any later one comes from a reconnect.
        let is_reconnect = response.created && self.is_established;
        let mut wanted_progress = false;
        if response.created {
            self.is_established = true;
            wanted_progress = mem::take(&mut self.wants_progress);
        }

        check_leader(&response)?;

        let puts = response.events.iter().filter(|event| event.kind == EventType::Put);
        let values = puts.filter_map(|event| event.kv.as_ref());
        self.seen.note(response.header.as_ref(), values);

        let had_only_duplicates = self.position.skip_duplicates(&mut response);
        if had_only_duplicates {
            return Ok(None);
        }

        self.position.advance(&response);
        if is_reconnect && !response.canceled {
            return Ok(if wanted_progress { self.progress_from_created(response) } else { None });
        }
        Ok(Some(response))
    }

    /// A watch that was up to date resumes after the server's revision, and a server reports no
    /// progress from before a watch's start. The `created` message has the same information.
    fn progress_from_created(&self, created: WatchResponse) -> Option<WatchResponse> {
        let revision = created.header.as_ref()?.revision;
        let is_up_to_date =
            self.position.revision == revision + 1 && self.request.start_revision <= revision;
        is_up_to_date.then_some(WatchResponse { created: false, watch_id: -1, ..created })
    }
}

/// Turns a cancellation for lack of a leader into a transient error, because another member may
/// have a leader.
pub(super) fn check_leader(response: &WatchResponse) -> Result<(), ClientError> {
    let reason = &response.cancel_reason;
    if response.canceled && ErrorKind::of_cancel_reason(reason) == ErrorKind::NoLeader {
        return Err(ClientError::Refused {
            code: ClientError::UNAVAILABLE,
            message: reason.clone(),
        });
    }
    Ok(())
}
