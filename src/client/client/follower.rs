//! Reports the current keys of a range, and then each change. `Follow` and `solder watch --now`
//! are built on it.
//!
//! 1. Read all keys at one revision, and report those that differ from what was reported before.
//! 2. Watch from the next revision, and report each message.
//! 3. If the history was compacted or the cluster was restored, go back to step 1.
//!
//! The follower remembers the revision of each key that it has reported, but not the value. That
//! also lets it detect the keys that were deleted while it was offline for longer than history is
//! kept.

use std::borrow::Cow;
use std::collections::{BTreeMap, VecDeque};
use std::mem;
use std::time::Duration;

use async_io::Timer;
use solder_client_base::types::{Backoff, Bytes};

use super::cursor::Pager;
use super::error::Result;
use super::{Client, ClientError, Health, Seen, Watch};
use crate::rpc::{
    Event, EventType, KeyValue, RangeRequest, RangeResponse, ResponseHeader, WatchCreateRequest,
    WatchResponse,
};

const RECONNECT: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(3));

/// The revision at which each key was last reported.
type ReportedKeys = BTreeMap<Bytes, i64>;

/// What a `Follower` has found.
#[derive(Debug)]
pub enum FollowStep {
    /// A read has found a difference. The message has one event.
    Read(WatchResponse),
    /// All differences were reported, and the watch starts.
    Synced,
    /// A message of the watch. After a cancellation, the keys are read again.
    Watched(WatchResponse),
    /// The cluster was restored or replaced, so all keys are reported again.
    HistoryChanged(ClientError),
}

/// Follows the range of a watch request. See the module's header.
pub struct Follower {
    client: Client,
    request: WatchCreateRequest,
    /// Called once each time the connection is lost.
    on_disconnect: fn(&ClientError),
    health: Health,
    is_local_first: bool,
    reported: ReportedKeys,
    /// The steps that the last read has produced.
    ready: VecDeque<FollowStep>,
    phase: Phase,
}

enum Phase {
    Reading(Box<Scan>),
    Watching(Box<Watch<'static>>),
}

/// The progress of reading all keys.
struct Scan {
    pager: Pager,
    /// The header of the first page.
    header: Option<ResponseHeader>,
    /// Keys that still exist move here from `Follower::reported`, page by page.
    found: ReportedKeys,
    /// Lets the watch detect that its server lacks what was read, as after a restore.
    seen: Seen,
    /// Set by the first failure.
    backoff: Option<Backoff>,
}

impl Follower {
    pub fn new(client: &Client, request: WatchCreateRequest) -> Follower {
        Follower {
            client: client.with_mode(|mode| mode.allows_slow_link = true),
            on_disconnect: |_| {},
            health: Health::quiet(),
            is_local_first: false,
            reported: ReportedKeys::new(),
            ready: VecDeque::new(),
            phase: Phase::Reading(Scan::new(&request)),
            request,
        }
    }

    pub(super) fn reporting_to(self, health: &Health) -> Follower {
        Follower { health: health.clone(), ..self }
    }

    /// Calls `on_disconnect` at the start of each outage.
    pub fn on_disconnect(self, on_disconnect: fn(&ClientError)) -> Follower {
        Follower { on_disconnect, ..self }
    }

    /// Relies on the board that responds: reads its own keys if there is no quorum, and waits for
    /// it while its connection stays open. That way a command that switches a lamp need not wait
    /// for other boards.
    pub fn local_first(self) -> Follower {
        Follower { is_local_first: true, ..self }
    }

    /// Returns true if `next` waits for a change, and false if it reports the current keys.
    pub fn is_watching(&self) -> bool {
        self.ready.is_empty() && matches!(self.phase, Phase::Watching(_))
    }

    /// Returns the next step. Retries until it succeeds or an error is permanent. Cancel-safe.
    pub async fn next(&mut self) -> Result<FollowStep> {
        loop {
            if let Some(step) = self.ready.pop_front() {
                return Ok(step);
            }

            match &mut self.phase {
                Phase::Reading(scan) => {
                    let Some(request) = scan.pager.next_request().cloned() else {
                        self.finish_scan();
                        continue;
                    };
                    match read(&self.client, request, self.is_local_first).await {
                        Ok(page) => self.handle_page(page),
                        Err(ClientError::TooLarge { .. }) if scan.pager.shrink() => {}
                        Err(error) if error.is_temporary() || is_revision_missing(&error) => {
                            if scan.backoff.is_none() {
                                (self.on_disconnect)(&error);
                            }
                            self.health.fail(error);
                            Timer::after(scan.restart(&self.request, &mut self.reported)).await;
                        }
                        Err(error) => return Err(error),
                    }
                }
                Phase::Watching(watch) => {
                    let result = watch.next().await;
                    return self.handle_message(result);
                }
            }
        }
    }

    /// Queues the keys of a page that differ.
    fn handle_page(&mut self, page: RangeResponse) {
        let Phase::Reading(scan) = &mut self.phase else { return };
        scan.pager.advance(&page);
        scan.seen.note(page.header.as_ref(), page.kvs.iter());
        let header = scan.header.get_or_insert(page.header.unwrap_or_default());

        for kv in page.kvs {
            let before = self.reported.remove(&kv.key);
            scan.found.insert(kv.key.clone(), kv.mod_revision);
            if before != Some(kv.mod_revision) {
                self.ready.push_back(difference(header, EventType::Put, kv));
            }
        }
        self.health.succeed();
    }

    /// Queues the deleted keys, and starts the watch.
    fn finish_scan(&mut self) {
        let Phase::Reading(scan) = &mut self.phase else { return };
        let header = scan.header.take().unwrap_or_default();

        // The keys that are left in `reported` were not found, so they have been deleted.
        for key in mem::replace(&mut self.reported, mem::take(&mut scan.found)).into_keys() {
            let kv = KeyValue { key, mod_revision: header.revision, ..KeyValue::default() };
            self.ready.push_back(difference(&header, EventType::Delete, kv));
        }
        self.ready.push_back(FollowStep::Synced);

        let request =
            WatchCreateRequest { start_revision: header.revision + 1, ..self.request.clone() };
        let watch = Watch::new(Cow::Owned(self.client.clone()), request)
            .after(mem::take(&mut scan.seen))
            .retry_from_start(self.on_disconnect)
            .reporting_to(&self.health)
            .shared(!self.is_local_first);
        self.phase = Phase::Watching(Box::new(watch));
    }

    fn handle_message(&mut self, result: Result<WatchResponse>) -> Result<FollowStep> {
        let response = match result {
            Ok(response) => response,
            Err(error @ ClientError::Refused { code: ClientError::HISTORY_CHANGED, .. }) => {
                // Equal revisions no longer mean equal values. No key has revision 0, so all keys
                // are reported again. Their names stay, to detect deletions.
                for revision in self.reported.values_mut() {
                    *revision = 0;
                }
                self.phase = Phase::Reading(Scan::new(&self.request));
                return Ok(FollowStep::HistoryChanged(error));
            }
            Err(error) => return Err(error),
        };

        for event in &response.events {
            let Some(kv) = &event.kv else { continue };
            match event.kind {
                EventType::Delete => self.reported.remove(&kv.key),
                _ => self.reported.insert(kv.key.clone(), kv.mod_revision),
            };
        }
        if response.canceled {
            self.phase = Phase::Reading(Scan::new(&self.request));
        }
        Ok(FollowStep::Watched(response))
    }
}

impl Scan {
    fn new(watch: &WatchCreateRequest) -> Box<Scan> {
        Box::new(Scan {
            pager: first_page(watch),
            header: None,
            found: ReportedKeys::new(),
            seen: Seen::default(),
            backoff: None,
        })
    }

    /// Starts again at the first page, because the revision may have been compacted, or the next
    /// endpoint may not have it yet. Returns how long to wait first.
    fn restart(&mut self, watch: &WatchCreateRequest, reported: &mut ReportedKeys) -> Duration {
        // Remember what this attempt has found, so that no key is reported twice.
        reported.append(&mut self.found);
        self.pager = first_page(watch);
        self.header = None;

        self.backoff.get_or_insert(RECONNECT).next_pause()
    }
}

fn first_page(watch: &WatchCreateRequest) -> Pager {
    let (key, range_end) = (watch.key.clone(), watch.range_end.clone());
    Pager::new(RangeRequest { key, range_end, ..RangeRequest::default() })
}

/// Returns true if the revision of the first page is compacted, or the board does not have it yet.
fn is_revision_missing(error: &ClientError) -> bool {
    matches!(error, ClientError::Refused { code: ClientError::OUT_OF_RANGE, .. })
}

/// Makes a linearizable read. If `is_local_first`, falls back to a serializable read.
async fn read(client: &Client, range: RangeRequest, is_local_first: bool) -> Result<RangeResponse> {
    if !is_local_first {
        let reader = client.requiring_leader();
        return client.read_in_turn(async move { reader.range(&range).await }).await;
    }

    match client.range(&range).await {
        Err(error) if error.is_transient() => {
            client.range(&RangeRequest { serializable: true, ..range }).await
        }
        response => response,
    }
}

fn difference(header: &ResponseHeader, kind: EventType, kv: KeyValue) -> FollowStep {
    let events = vec![Event { kind, kv: Some(kv), prev_kv: None }];
    FollowStep::Read(WatchResponse { header: Some(header.clone()), events, ..Default::default() })
}
