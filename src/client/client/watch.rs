//! A watch that resumes after a lost connection, without losing or repeating events.
//!
//! The watch tracks the next revision that it needs, and resumes from there at the next endpoint. A
//! revision with many events arrives in fragments, to limit memory use. If the connection breaks
//! between two fragments, the server sends the whole revision again. The watch skips the events
//! that it already returned, which works because all members order them identically.
//!
//! After a restore, the same revision numbers refer to different changes. Each new connection
//! therefore first checks that the cluster still has the history that the watch has seen.

use std::time::Duration;

use async_io::Timer;
use solder_base::types::Bytes;

use super::{Client, ClientError, ErrorKind, Stream};
use crate::rpc::{
    self, Event, EventType, KeyValue, RangeRequest, ResponseHeader, StreamCall, WatchCreateRequest,
    WatchProgressRequest, WatchRequest, WatchResponse,
};

const RETRY_DELAY: Duration = Duration::from_millis(100);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(3);

/// A resumable watch. `Client::watch` creates it.
pub struct Watch<'a> {
    client: &'a Client,
    /// `start_revision` is the next revision that is needed; 0 until that is known.
    request: WatchCreateRequest,
    /// The number of events of that revision that were already returned.
    delivered: usize,
    stream: Option<Stream>,
    /// The number of upcoming events to skip, because they were returned before the reconnect.
    to_skip: usize,
    /// True once an endpoint has responded. Until then, connection errors are returned instead of
    /// retried.
    is_established: bool,
    /// Called with the reason, once each time the connection is lost.
    on_disconnect: Option<fn(&ClientError)>,
    /// If true, send a progress request when the stream opens.
    wants_progress: bool,
    retry_delay: Duration,
    seen: Seen,
}

impl Client {
    /// Watches for events from `start_revision`, or from now if it is zero.
    pub fn watch(&self, request: WatchCreateRequest) -> Watch<'_> {
        let request = WatchCreateRequest { fragment: true, watch_id: 0, ..request };
        Watch {
            client: self,
            request,
            delivered: 0,
            stream: None,
            to_skip: 0,
            is_established: false,
            on_disconnect: None,
            wants_progress: false,
            retry_delay: RETRY_DELAY,
            seen: Seen::default(),
        }
    }
}

impl<'a> Watch<'a> {
    /// Makes the watch retry even if no endpoint is reachable at first. `on_disconnect` is called
    /// at the start of each outage.
    pub fn patient(mut self, on_disconnect: fn(&ClientError)) -> Watch<'a> {
        (self.is_established, self.on_disconnect) = (true, Some(on_disconnect));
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
            let failovers = self.client.moves();
            match self.attempt().await {
                Ok(Some(response)) => return Ok(response),
                Ok(None) => {}
                Err(error) if self.is_established && error.is_transient() => {
                    log::debug!(
                        "watch: {error}. Resuming at revision {}",
                        self.request.start_revision
                    );
                    let is_new_outage = self.retry_delay == RETRY_DELAY;
                    if let Some(on_disconnect) = self.on_disconnect.filter(|_| is_new_outage) {
                        on_disconnect(&error);
                    }
                    self.stream = None;
                    self.client.fail_over(failovers);
                    Timer::after(self.retry_delay).await;
                    self.retry_delay = (self.retry_delay * 2).min(RETRY_DELAY_MAX);
                }
                Err(error) => return Err(error),
            }
        }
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
            let mut body = rpc::encode(&WatchRequest::Create(self.request.clone()));
            if self.wants_progress {
                rpc::encode_into(&WatchRequest::Progress(WatchProgressRequest {}), &mut body);
            }
            let stream = self.client.led_stream(WatchRequest::TARGET.path, &body).await?;
            // Check the history at the same endpoint, with reads that fail immediately if it has no
            // leader.
            self.seen
                .verify(&self.client.of(stream.endpoint()).impatient(), &self.request.key)
                .await?;
            self.stream = Some(stream);
            self.wants_progress = false;
            self.to_skip = self.delivered;
        }
        let stream = self.stream.as_mut().expect("it was just opened");
        let mut response: WatchResponse = stream.next_or_fail("the watch ended").await?;
        self.retry_delay = RETRY_DELAY;
        // The first `created` message establishes the watch. Any later one comes from a reconnect.
        let is_reconnect = response.created && std::mem::replace(&mut self.is_established, true);
        if response.canceled
            && ErrorKind::of_cancel_reason(&response.cancel_reason) == ErrorKind::NoLeader
        {
            let message = response.cancel_reason;
            return Err(ClientError::Refused { code: ClientError::UNAVAILABLE, message });
        }
        let puts = response.events.iter().filter(|event| event.kind == EventType::Put);
        self.seen.note(response.header.as_ref(), puts.filter_map(|event| event.kv.as_ref()));
        if self.skip_duplicates(&mut response) {
            return Ok(None);
        }
        self.advance(&response);
        Ok(if is_reconnect && !response.canceled { None } else { Some(response) })
    }

    /// Removes the events that were already returned. Returns true if the message had only such
    /// events. If such a message is the last fragment of its revision, the resume position moves to
    /// the next revision.
    fn skip_duplicates(&mut self, response: &mut WatchResponse) -> bool {
        let skipped = self.to_skip.min(response.events.len());
        self.to_skip -= skipped;
        response.events.drain(..skipped);
        if skipped == 0 || !response.events.is_empty() {
            return false;
        }
        if !response.fragment {
            (self.request.start_revision, self.delivered) = (self.request.start_revision + 1, 0);
        }
        true
    }

    /// Moves the resume position (`start_revision` and `delivered`) past this message.
    ///
    /// - After a fragment, its last revision may be incomplete. Resume at that revision, and count
    ///   its events.
    /// - After other events, resume at the revision after the last event.
    /// - After a progress message, or the `created` message of a watch without a start revision,
    ///   resume after the header's revision.
    fn advance(&mut self, response: &WatchResponse) {
        let revision = response.header.as_ref().map_or(0, |header| header.revision);
        let last = response.events.last().map(revision_of);
        if let Some(last) = last.filter(|_| response.fragment) {
            let count =
                response.events.iter().rev().take_while(|event| revision_of(event) == last).count();
            let before = if last == self.request.start_revision { self.delivered } else { 0 };
            (self.request.start_revision, self.delivered) = (last, before + count);
            return;
        }
        let needed = match last {
            // Do not use the header's revision: it may be ahead of events that are still to come.
            Some(last) => last + 1,
            None if response.created && self.request.start_revision == 0 => revision + 1,
            // A progress message: all events up to the header's revision were sent.
            None if !response.created && !response.canceled => revision + 1,
            None => return,
        };
        if needed > self.request.start_revision {
            (self.request.start_revision, self.delivered) = (needed, 0);
        }
    }
}

/// A fingerprint of the history that a client has seen, used to detect a restored or replaced
/// cluster.
#[derive(Default)]
#[non_exhaustive]
pub struct Seen {
    /// 0 until the first response header has been seen.
    cluster_id: u64,
    revision: i64,
    /// The newest value: its key, mod revision and checksum. It reveals a restore even after the
    /// revision has caught up.
    sample: Option<(Bytes, i64, u32)>,
}

impl Seen {
    /// Records the header and the values of a response.
    pub fn note<'a>(
        &mut self,
        header: Option<&ResponseHeader>,
        values: impl Iterator<Item = &'a KeyValue>,
    ) {
        if let Some(header) = header.filter(|header| header.revision > self.revision) {
            (self.cluster_id, self.revision) = (header.cluster_id, header.revision);
        }
        let sampled = self.sample.as_ref().map_or(0, |(_, revision, _)| *revision);
        if let Some(newest) =
            values.max_by_key(|kv| kv.mod_revision).filter(|kv| kv.mod_revision > sampled)
        {
            self.sample = Some(sample_of(newest));
        }
    }

    /// Fails if the cluster's history no longer matches. The reads are linearizable, so a lagging
    /// member is not mistaken for a restore.
    ///
    /// The cluster ID must be the same, the revision must not have gone back, and the sampled value
    /// must be unchanged at its revision, unless that was compacted. `readable_key` is any key that
    /// the client may read.
    async fn verify(&self, client: &Client, readable_key: &Bytes) -> Result<(), ClientError> {
        if self.cluster_id == 0 {
            return Ok(());
        }
        let request =
            RangeRequest { key: readable_key.clone(), count_only: true, ..RangeRequest::default() };
        let current = client.range(&request).await?.header.unwrap_or_default();
        let reason = if current.cluster_id != self.cluster_id {
            format!("its ID changed from {:x} to {:x}", self.cluster_id, current.cluster_id)
        } else if current.revision < self.revision {
            format!("its revision went back from {} to {}", self.revision, current.revision)
        } else if let Some(sample @ (key, revision, _)) = &self.sample {
            let request =
                RangeRequest { key: key.clone(), revision: *revision, ..RangeRequest::default() };
            match client.range(&request).await {
                Ok(found) if found.kvs.first().map(sample_of).as_ref() != Some(sample) => {
                    format!("its revision {revision} is different now")
                }
                Ok(_) | Err(ClientError::Refused { code: ClientError::OUT_OF_RANGE, .. }) => {
                    return Ok(());
                }
                Err(error) => return Err(error),
            }
        } else {
            return Ok(());
        };
        let message = format!(
            "the watch cannot continue because the cluster was restored or replaced: {reason}"
        );
        Err(ClientError::Refused { code: ClientError::HISTORY_CHANGED, message })
    }
}

fn sample_of(kv: &KeyValue) -> (Bytes, i64, u32) {
    (kv.key.clone(), kv.mod_revision, crc32fast::hash(&kv.value))
}

fn revision_of(event: &Event) -> i64 {
    event.kv.as_ref().map_or(0, |kv| kv.mod_revision)
}
