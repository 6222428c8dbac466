//! Reads watch events from the store, for the *hub*, which holds all watches on the main thread.
//! Events reach the hub in two ways:
//!
//! - `WatchFeed` collects the events of newly applied entries. They travel with the store worker's
//!   *report* on those entries.
//! - `ScanQuery` reads a slice of older history when the hub asks for it, for watchers that are
//!   behind. A scan also updates the feed's `KeyInterest`: which keys are watched, and for which of
//!   them previous values are wanted.
//!
//! A report is limited in size, and includes only whole revisions. Suppose that revisions 11 to 13
//! are applied, and 12 deletes a million keys. The report then has only the events of 11, and the
//! hub scans for the rest.
//!
//! A `KeyRev` is a position in history: a revision (`main`) and a change within it (`sub`).

use std::mem;
use std::sync::Arc;

use solder_base::types::{Bytes, Error, KeyRev, Revision};
use solder_mvcc::store::{KeySet, ReadError, RevRecord, SliceLimits, Store, StoreError};
use solder_mvcc::watch::{KeyInterest, Scan};

use super::oneshot::{Deliver, Query};
use super::reports::StorageReport;
use super::store_worker::StoreWorker;
use super::watch_pins::WatchPin;

/// The limit on the events in one report. It matches the size of the hub's buffer of recent events.
/// Watchers read the rest from history.
const REPORT_LIMITS: SliceLimits = SliceLimits { rows: 4096, bytes: 1 << 20 };

/// The size of a history slice. Applying entries waits while it is read. Other requests wait while
/// it is encoded, once for each watcher that replays it.
const SLICE_LIMITS: SliceLimits = SliceLimits { rows: 1000, bytes: 32 << 10 };

/// Watchers of different keys each get only a part of a slice. So that they still get several
/// events in a message, a scan reads one slice for this many ranges, up to the size of a report.
const RANGES_PER_SLICE: usize = 4;

/// One change, and the previous value if a watcher wants it and there was one.
pub struct RawEvent {
    pub record: RevRecord,
    pub prev: Option<RevRecord>,
}

/// The watched events since the previous report.
pub struct EventBatch {
    pub(crate) events: Vec<RawEvent>,
    /// `events` is complete up to this revision. Any later events must be read from history.
    pub(crate) complete_to: Revision,
}

/// Tracks what is being watched, and the revision up to which events have been collected.
pub(super) struct WatchFeed {
    interest: KeyInterest,
    /// The store's revision at the last `collect_events`. The next call continues after it.
    seen_to: Revision,
    /// The events for the next report.
    events: Vec<RawEvent>,
    bytes: u64,
    /// Set if the collected events stop short of `seen_to`: the last revision whose events are
    /// all included.
    truncated_at: Option<Revision>,
    /// Keeps compacted history readable for watchers that are behind. See `watch_pins`.
    pub(crate) pinned: Option<WatchPin>,
}

impl WatchFeed {
    pub(super) fn new(store: &Store) -> WatchFeed {
        WatchFeed {
            interest: KeyInterest::default(),
            seen_to: store.revision(),
            events: Vec::new(),
            bytes: 0,
            truncated_at: None,
            pinned: None,
        }
    }

    /// Collects the events of what was applied. Also called before a compaction, which would remove
    /// them.
    pub(crate) fn collect_events(&mut self, store: &Store) -> Result<(), StoreError> {
        let previously_seen_to = mem::replace(&mut self.seen_to, store.revision());

        // Once the limit is hit, collect nothing more until the next report. The hub reads the rest
        // from history.
        if previously_seen_to == self.seen_to || self.truncated_at.is_some() {
            return Ok(());
        }

        let limits =
            SliceLimits { bytes: REPORT_LIMITS.bytes.saturating_sub(self.bytes), ..REPORT_LIMITS };
        let reader =
            HistoryReader { store, interest: &self.interest, keys: None, include_compacted: false };
        let from = KeyRev { main: previously_seen_to.next(), sub: 0 };
        let (events, next) = match reader.read(from, limits) {
            Ok(read) => read,
            // A copy from another member has replaced the store, and lacks this history. Report no
            // events, so that the hub finds out by scanning.
            Err(ReadError::Refused(_)) => (Vec::new(), from),
            Err(ReadError::Store(error)) => return Err(error),
        };

        self.add_whole_revisions(events, next);
        Ok(())
    }

    /// Adds events to the report. Reading stopped at `next`, possibly within a revision, so only
    /// the revisions before it are complete.
    fn add_whole_revisions(&mut self, mut events: Vec<RawEvent>, next: KeyRev) {
        let last_complete = Revision(next.main.0 - 1);
        let complete_len = events.partition_point(|event| event.record.rev.main <= last_complete);
        events.truncate(complete_len);
        if last_complete < self.seen_to {
            self.truncated_at = Some(last_complete);
        }

        self.bytes += events.iter().map(RawEvent::weight_bytes).sum::<u64>();
        self.events.extend(events);
    }

    /// The events since the last call.
    pub(crate) fn take(&mut self) -> EventBatch {
        self.bytes = 0;
        let complete_to = self.truncated_at.take().unwrap_or(self.seen_to);
        EventBatch { events: mem::take(&mut self.events), complete_to }
    }
}

impl RawEvent {
    pub(crate) fn weight_bytes(&self) -> u64 {
        self.record.weight_bytes() + self.prev.as_ref().map_or(0, RevRecord::weight_bytes)
    }
}

/// Reads history, filtered by what is being watched.
struct HistoryReader<'a> {
    store: &'a Store,
    interest: &'a KeyInterest,
    /// The only keys within `interest` to read.
    keys: Option<&'a [Bytes]>,
    /// Also read compacted history that has not been removed yet.
    include_compacted: bool,
}

impl KeySet for HistoryReader<'_> {
    fn contains(&self, key: &[u8]) -> bool {
        self.interest.contains(key)
    }

    fn listed(&self) -> Option<&[Bytes]> {
        self.keys
    }
}

impl HistoryReader<'_> {
    /// Reads watched events and their previous values, starting at `from` and up to roughly
    /// `limits`. Also returns the position at which to continue.
    fn read(
        &self,
        from: KeyRev,
        limits: SliceLimits,
    ) -> Result<(Vec<RawEvent>, KeyRev), ReadError> {
        let end = KeyRev { main: self.store.revision().next(), sub: 0 };
        if self.interest.is_empty() {
            return Ok((Vec::new(), end));
        }

        let slice = if self.include_compacted {
            self.store.history_pinned(from, self, limits)?
        } else {
            self.store.history(from, self, limits)?
        };

        let mut events = Vec::with_capacity(slice.events.len());
        let mut bytes = 0;
        for record in slice.events {
            // Return at least one event, so that the caller makes progress.
            if bytes > 0 && bytes >= limits.bytes {
                return Ok((events, record.rev));
            }

            let prev = self.prev(&record)?;
            let event = RawEvent { record, prev };
            bytes += event.weight_bytes();
            events.push(event);
        }

        // Never continue beyond the next revision, even if `from` is in the future.
        Ok((events, slice.next.min(end)))
    }

    /// The value at the revision before, unless that is compacted, as in etcd.
    fn prev(&self, record: &RevRecord) -> Result<Option<RevRecord>, StoreError> {
        let is_new = !record.tombstone && record.version == 1;
        if is_new || !self.interest.wants_prev(&record.key) {
            return Ok(None);
        }

        let before = KeyRev::end_of(Revision(record.rev.main.0 - 1));
        let prev = if self.include_compacted {
            self.store.get_pinned(&record.key, before)
        } else {
            self.store.get(&record.key, before)
        };

        match prev {
            Ok(prev) => Ok(prev),
            Err(ReadError::Refused(Error::Compacted(_))) => Ok(None),
            Err(ReadError::Refused(error)) => {
                unreachable!("a look-up of {:?} was refused: {error}", record.key)
            }
            Err(ReadError::Store(error)) => Err(error),
        }
    }
}

/// Reads one slice of the remaining events for a watcher that has received only part of a revision.
pub fn read_remaining(
    store: &Store,
    interest: &KeyInterest,
    from: KeyRev,
) -> Result<(Vec<RawEvent>, KeyRev), ReadError> {
    HistoryReader { store, interest, keys: None, include_compacted: true }.read(from, SLICE_LIMITS)
}

/// A history scan requested by the hub. The result goes into the inbox, in order with the reports
/// of applied entries.
pub(crate) struct ScanQuery(pub(crate) Scan);

/// The result of a scan: the events and the position at which to continue, or the compacted
/// revision as an error.
pub type ScanResult = Result<(Vec<RawEvent>, KeyRev), Revision>;

fn scan_limits(ranges: usize) -> SliceLimits {
    let slices = u32::try_from(ranges / RANGES_PER_SLICE).unwrap_or(u32::MAX).max(1);
    SliceLimits {
        rows: SLICE_LIMITS.rows.saturating_mul(slices).min(REPORT_LIMITS.rows),
        bytes: (SLICE_LIMITS.bytes * u64::from(slices)).min(REPORT_LIMITS.bytes),
    }
}

impl Query for ScanQuery {
    fn run(self: Box<Self>, store_worker: &mut StoreWorker) -> Option<Arc<dyn Deliver>> {
        // A repair ends all watches, and replaces the hub.
        if store_worker.is_repairing() {
            return None;
        }
        if !store_worker.is_readable() {
            // A transfer is replacing the store, so nothing can be read.
            store_worker.defer_query(self);
            return None;
        }

        let ScanQuery(scan) = *self;
        let include_compacted = scan.reads_pinned();

        // `read` selects the events of this scan. `interest` selects those of all later reports.
        let Scan { from, read, keys, ranges, interest, compacted, pinned_from } = scan;
        store_worker.watch_feed.interest = interest;
        // Release the compacted history that no watcher needs any more.
        store_worker.pin_needed_history(compacted, pinned_from, from.main);

        let store = store_worker.store();
        let reader =
            HistoryReader { store, interest: &read, keys: keys.as_deref(), include_compacted };
        match reader.read(from, scan_limits(ranges)) {
            Ok(slice) => store_worker.report(StorageReport::Scanned(Ok(slice))),
            Err(ReadError::Refused(Error::Compacted(at))) => {
                store_worker.report(StorageReport::Scanned(Err(at)))
            }
            Err(ReadError::Refused(error)) => {
                unreachable!("history from {from} was refused: {error}")
            }
            Err(ReadError::Store(error)) => store_worker.fail(error),
        }
        None
    }

    fn fail(self: Box<Self>, error: Error) {
        unreachable!("a scan does not ask Raft, which refused: {error}")
    }
}
