//! A watch that outlives its connections.
//!
//! It knows the next revision that it needs, and asks the next endpoint for exactly that. A revision with many events comes in
//! fragments, so that it need not be held as a whole. If the connection breaks between two fragments, the revision is sent
//! again, and the events that were already returned are skipped: their order is the same everywhere.
//!
//! After a restore, the same revision numbers describe other changes. So each new connection first checks that the cluster still has
//! the history that the watch has seen.

use std::time::Duration;

use async_io::Timer;

use super::{Client, ClientError, Stream};
use crate::{
    rpc::{
        self, Event, EventType, KeyValue, RangeRequest, ResponseHeader, StreamCall, WatchCreateRequest,
        WatchProgressRequest, WatchRequest, WatchResponse,
    },
    types::Bytes,
};

const PAUSE: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(3);

/// etcd's reason when it ends a watch that requires a leader.
const NO_LEADER: &str = "no leader";

pub struct Watch<'a> {
    client: &'a Client,
    /// `start_revision` is the next revision that is needed; 0 until that is known.
    request: WatchCreateRequest,
    /// The number of events of that revision that were already returned.
    told: usize,
    stream: Option<Stream>,
    /// The number of next events in the stream that were already returned.
    repeats: usize,
    /// Has an endpoint ever answered? Until then an unreachable one is an error.
    begun: bool,
    /// Called with the reason, once each time the connection is lost.
    lost: Option<fn(&ClientError)>,
    /// Ask for the progress when the stream opens.
    progress: bool,
    pause: Duration,
    seen: Seen,
}

impl<'a> Watch<'a> {
    pub(super) fn new(client: &'a Client, request: WatchCreateRequest) -> Watch<'a> {
        let request = WatchCreateRequest { fragment: true, watch_id: 0, ..request };
        Watch {
            client,
            request,
            told: 0,
            stream: None,
            repeats: 0,
            begun: false,
            lost: None,
            progress: false,
            pause: PAUSE,
            seen: Seen::default(),
        }
    }

    /// Also waits if no endpoint can be reached at first. `lost` is called when it begins to wait.
    pub fn patient(mut self, lost: fn(&ClientError)) -> Watch<'a> {
        (self.begun, self.lost) = (true, Some(lost));
        self
    }

    /// For a watch that continues a read: the first connection also checks that the history is still the same.
    pub(crate) fn after(self, seen: Seen) -> Watch<'a> {
        Watch { seen, ..self }
    }

    /// The next message: events, progress, or (`canceled`) the last one. The message that the watch was created comes once.
    /// Cancel-safe.
    ///
    /// Fails with the code [`ClientError::HISTORY_CHANGED`] if the cluster was restored or replaced.
    pub async fn next(&mut self) -> Result<WatchResponse, ClientError> {
        loop {
            let moves = self.client.moves();
            match self.attempt().await {
                Ok(Some(response)) => return Ok(response),
                Ok(None) => {}
                Err(error) if self.begun && error.is_transient() => {
                    log::debug!("watch: {error}: going on at revision {}", self.request.start_revision);
                    if let Some(lost) = self.lost.filter(|_| self.pause == PAUSE) {
                        lost(&error);
                    }
                    self.stream = None;
                    self.client.move_on(moves);
                    Timer::after(self.pause).await;
                    self.pause = (self.pause * 2).min(PAUSE_MAX);
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Requests a message without events that reports the progress, unless an event comes first. HTTP/1.1 cannot send a request
    /// on an open stream, so a new one is opened at the same revision.
    pub fn request_progress(&mut self) {
        self.progress = true;
        self.stream = None;
    }

    /// `None`: nothing new for the caller.
    async fn attempt(&mut self) -> Result<Option<WatchResponse>, ClientError> {
        if self.stream.is_none() {
            let mut body = rpc::encode(&WatchRequest::Create(self.request.clone()));
            if self.progress {
                rpc::encode_into(&WatchRequest::Progress(WatchProgressRequest {}), &mut body);
            }
            let stream = self.client.led_stream(WatchRequest::TARGET.path, &body).await?;
            self.seen.verify(&self.client.of(stream.endpoint()).impatient(), &self.request.key).await?;
            self.stream = Some(stream);
            self.progress = false;
            self.repeats = self.told;
        }
        let stream = self.stream.as_mut().expect("it was just opened");
        let mut response: WatchResponse = stream.next_of_endless("the watch ended").await?;
        self.pause = PAUSE;
        let again = response.created && std::mem::replace(&mut self.begun, true);
        if response.canceled && response.cancel_reason.ends_with(NO_LEADER) {
            let message = response.cancel_reason;
            return Err(ClientError::Refused { code: ClientError::UNAVAILABLE, message });
        }
        let puts = response.events.iter().filter(|event| event.kind == EventType::Put);
        self.seen.note(response.header.as_ref(), puts.filter_map(|event| event.kv.as_ref()));
        if self.pass_over(&mut response) {
            return Ok(None);
        }
        self.advance(&response);
        Ok(if again && !response.canceled { None } else { Some(response) })
    }

    /// Removes events that were already returned. True: there were no others.
    fn pass_over(&mut self, response: &mut WatchResponse) -> bool {
        let known = self.repeats.min(response.events.len());
        self.repeats -= known;
        response.events.drain(..known);
        if known == 0 || !response.events.is_empty() {
            return false;
        }
        if !response.fragment {
            (self.request.start_revision, self.told) = (self.request.start_revision + 1, 0);
        }
        true
    }

    /// Remembers how far a message has come.
    fn advance(&mut self, response: &WatchResponse) {
        let revision = response.header.as_ref().map_or(0, |header| header.revision);
        let last = response.events.last().map(revision_of);
        if let Some(last) = last.filter(|_| response.fragment) {
            let told = response.events.iter().rev().take_while(|event| revision_of(event) == last).count();
            let before = if last == self.request.start_revision { self.told } else { 0 };
            (self.request.start_revision, self.told) = (last, before + told);
            return;
        }
        let needed = match last {
            // The header may be ahead of history that is still to come.
            Some(last) => last + 1,
            None if response.created && self.request.start_revision == 0 => revision + 1,
            // A progress message: all events up to the header's revision were sent.
            None if !response.created && !response.canceled => revision + 1,
            None => return,
        };
        if needed > self.request.start_revision {
            (self.request.start_revision, self.told) = (needed, 0);
        }
    }
}

/// Evidence of the history that a client has seen.
#[derive(Default)]
pub(crate) struct Seen {
    /// 0: no cluster has identified itself yet.
    cluster_id: u64,
    revision: i64,
    /// The newest value: its key, mod revision and checksum. It reveals a restore even after the revision has caught up.
    sample: Option<(Bytes, i64, u32)>,
}

impl Seen {
    pub(crate) fn note<'a>(
        &mut self,
        header: Option<&ResponseHeader>,
        values: impl Iterator<Item = &'a KeyValue>,
    ) {
        if let Some(header) = header.filter(|header| header.revision > self.revision) {
            (self.cluster_id, self.revision) = (header.cluster_id, header.revision);
        }
        let sampled = self.sample.as_ref().map_or(0, |(_, revision, _)| *revision);
        if let Some(newest) = values.max_by_key(|kv| kv.mod_revision).filter(|kv| kv.mod_revision > sampled) {
            self.sample = Some(sample_of(newest));
        }
    }

    /// The reads are linearizable, so a member that is merely behind does not look like a restore.
    async fn verify(&self, client: &Client, readable_key: &Bytes) -> Result<(), ClientError> {
        if self.cluster_id == 0 {
            return Ok(());
        }
        let request = RangeRequest { key: readable_key.clone(), count_only: true, ..RangeRequest::default() };
        let now = client.range(&request).await?.header.unwrap_or_default();
        let why = if now.cluster_id != self.cluster_id {
            format!("its ID changed from {:x} to {:x}", self.cluster_id, now.cluster_id)
        } else if now.revision < self.revision {
            format!("its revision went back from {} to {}", self.revision, now.revision)
        } else if let Some(sample @ (key, revision, _)) = &self.sample {
            let request = RangeRequest { key: key.clone(), revision: *revision, ..RangeRequest::default() };
            match client.range(&request).await {
                Ok(found) if found.kvs.first().map(sample_of).as_ref() != Some(sample) => {
                    format!("its revision {revision} is different now")
                }
                Ok(_) | Err(ClientError::Refused { code: ClientError::OUT_OF_RANGE, .. }) => return Ok(()),
                Err(error) => return Err(error),
            }
        } else {
            return Ok(());
        };
        let message =
            format!("the watch cannot continue because the cluster was restored or replaced: {why}");
        Err(ClientError::Refused { code: ClientError::HISTORY_CHANGED, message })
    }
}

fn sample_of(kv: &KeyValue) -> (Bytes, i64, u32) {
    (kv.key.clone(), kv.mod_revision, crc32fast::hash(&kv.value))
}

fn revision_of(event: &Event) -> i64 {
    event.kv.as_ref().map_or(0, |kv| kv.mod_revision)
}
