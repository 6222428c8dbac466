//! A watch that resumes after a lost connection, without losing or repeating events. When its
//! stream breaks, `next` does this:
//!
//! 1. It fails over to the next endpoint, and waits.
//! 2. It opens a stream at the next revision that it needs.
//! 3. It checks that the cluster still has the history that the watch has seen. After a restore,
//!    the same revision numbers would refer to different changes.
//! 4. It drops the events that it has already returned (see `watch_position`).

use std::borrow::Cow;
use std::time::Duration;

use async_io::Timer;
use futures_lite::future::or;
use solder_common::types::Bytes;

use super::watch_position::ResumePosition;
use super::{Client, ClientError, Endpoint, ErrorKind, Seen, Stream, within};
use crate::rpc;
use crate::rpc::{
    EventType, RangeRequest, StreamCall, WatchCreateRequest, WatchProgressRequest, WatchRequest,
    WatchResponse,
};

/// The delay before the first reconnect. It doubles after each failure, up to `RETRY_DELAY_MAX`.
const RETRY_DELAY: Duration = Duration::from_millis(100);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(3);

/// How long a watch that detects stalls waits for a message before it checks its endpoint.
const PROBE_INTERVAL: Duration = Duration::from_secs(3);

const ENDED: &str = "the watch ended";

/// A resumable watch. [`Client::watch`] creates it. Most programs use [`Follow`](super::Follow)
/// instead.
pub struct Watch<'a> {
    client: Cow<'a, Client>,
    request: WatchCreateRequest,
    position: ResumePosition,
    stream: Option<Stream>,
    /// True once an endpoint has responded, or from the start after `retry_from_start`. Until then,
    /// connection errors are returned instead of retried.
    is_established: bool,
    /// Called with the reason, once each time the connection is lost.
    on_disconnect: Option<fn(&ClientError)>,
    /// If true, send a progress request when the stream opens.
    wants_progress: bool,
    /// If true, fail over when the endpoint stops responding but keeps the connection open.
    detects_stalls: bool,
    retry_delay: Duration,
    /// A fingerprint of the history that the watch has received, to detect a restore.
    seen: Seen,
}

impl Client {
    /// Watches for events from `start_revision`, or from now if it is zero.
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
            stream: None,
            is_established: false,
            on_disconnect: None,
            wants_progress: false,
            detects_stalls: false,
            retry_delay: RETRY_DELAY,
            seen: Seen::default(),
        }
    }

    /// TCP keepalive cannot detect a server whose process is stopped, or whose disk is stuck.
    pub(super) fn detect_stalls(self, detects_stalls: bool) -> Watch<'a> {
        Watch { detects_stalls, ..self }
    }

    /// Makes the watch retry even if no endpoint is reachable at first. `on_disconnect` is called
    /// at the start of each outage.
    #[doc(hidden)]
    pub fn retry_from_start(mut self, on_disconnect: fn(&ClientError)) -> Watch<'a> {
        self.is_established = true;
        self.on_disconnect = Some(on_disconnect);
        self
    }

    /// For a watch that follows a read: makes the first connection check the history against
    /// `seen`, too.
    #[doc(hidden)]
    pub fn after(self, seen: Seen) -> Watch<'a> {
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
        log::debug!("watch: {error}. Resuming at revision {}", self.position.revision);
        // Every message resets the delay, so only the first failure finds it at its minimum.
        let is_new_outage = self.retry_delay == RETRY_DELAY;
        if is_new_outage && let Some(on_disconnect) = self.on_disconnect {
            on_disconnect(error);
        }

        self.stream = None;
        self.client.fail_over(failovers);

        Timer::after(self.retry_delay).await;
        self.retry_delay = (self.retry_delay * 2).min(RETRY_DELAY_MAX);
    }

    /// Requests a progress notification, which arrives unless an event comes first. HTTP/1.1 cannot
    /// send a request on an open stream, so this reopens the stream at the same revision.
    pub fn request_progress(&mut self) {
        self.wants_progress = true;
        self.stream = None;
    }

    /// Reads one message, connecting first if needed. Returns `None` if it has nothing new for the
    /// caller.
    async fn attempt(&mut self) -> Result<Option<WatchResponse>, ClientError> {
        if self.stream.is_none() {
            self.connect().await?;
        }

        let stream = self.stream.as_mut().expect("it was just opened");
        let response = if self.detects_stalls {
            let endpoint = stream.endpoint().clone();
            let stalled = async { Err(stalled(&self.client, &endpoint, &self.request.key).await) };
            or(stream.next_or_fail(ENDED), stalled).await?
        } else {
            stream.next_or_fail(ENDED).await?
        };
        self.retry_delay = RETRY_DELAY;

        self.handle_response(response)
    }

    /// Opens a stream at the resume position, and checks that the history is unchanged.
    async fn connect(&mut self) -> Result<(), ClientError> {
        let request =
            WatchCreateRequest { start_revision: self.position.revision, ..self.request.clone() };
        let mut body = rpc::encode(&WatchRequest::Create(request));
        if self.wants_progress {
            rpc::encode_into(&WatchRequest::Progress(WatchProgressRequest {}), &mut body);
        }
        // This stream ends if the member loses its leader, so that the watch can fail over.
        let open = self.client.stream_requiring_leader(WatchRequest::TARGET.path, &body);
        let stream = if self.detects_stalls {
            let options = self.client.options();
            within(options.dial_timeout + options.command_timeout, open).await?
        } else {
            open.await?
        };

        // Check the history at the same endpoint, with reads that fail immediately if it has no
        // leader.
        let endpoint_client = self.client.for_endpoint(stream.endpoint()).failing_without_leader();
        self.seen.verify(&endpoint_client, &self.request.key).await?;

        self.stream = Some(stream);
        self.wants_progress = false;
        self.position.on_new_stream();
        Ok(())
    }

    /// Records a message, and returns the part of it that is new to the caller.
    fn handle_response(
        &mut self,
        mut response: WatchResponse,
    ) -> Result<Option<WatchResponse>, ClientError> {
        // The first `created` message establishes the watch. Any later one comes from a reconnect.
        let is_reconnect = response.created && self.is_established;
        if response.created {
            self.is_established = true;
        }

        // Another member may have a leader, so turn this cancellation into a transient error.
        let has_no_leader = response.canceled
            && ErrorKind::of_cancel_reason(&response.cancel_reason) == ErrorKind::NoLeader;
        if has_no_leader {
            let message = response.cancel_reason;
            return Err(ClientError::Refused { code: ClientError::UNAVAILABLE, message });
        }

        let puts = response.events.iter().filter(|event| event.kind == EventType::Put);
        let values = puts.filter_map(|event| event.kv.as_ref());
        self.seen.note(response.header.as_ref(), values);

        let had_only_duplicates = self.position.skip_duplicates(&mut response);
        if had_only_duplicates {
            return Ok(None);
        }

        self.position.advance(&response);
        if is_reconnect && !response.canceled {
            return Ok(None);
        }
        Ok(Some(response))
    }
}

/// Returns when `endpoint` no longer responds, or when another call has failed over from it.
/// `readable_key` is any key that the client may read.
async fn stalled(client: &Client, endpoint: &Endpoint, readable_key: &Bytes) -> ClientError {
    let probe = RangeRequest {
        key: readable_key.clone(),
        count_only: true,
        serializable: true,
        ..RangeRequest::default()
    };

    loop {
        Timer::after(PROBE_INTERVAL).await;
        match client.range(&probe).await {
            Err(error) if error.is_transient() => return error,
            _ if client.current_endpoint() != endpoint => return ClientError::DeadlineExceeded,
            _ => {}
        }
    }
}
