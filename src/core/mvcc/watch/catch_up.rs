//! Serves the watchers that are *behind*: those that need past events from the store's history.
//! They share one scan, so that a thousand reconnecting clients do not cause a thousand reads.
//!
//! ```text
//!   cursors:     a     b  b b        c                 revision
//!   history:  ---|=====|==|=|========|=================|
//!                 slice for all ----->
//! ```
//!
//! History is read in slices. A slice starts at the cursor that `turns` chooses, and
//! serves every watcher whose cursor is inside it. The next slice is read once all of them have
//! taken their events. A watcher that is too slow loses its share of the slice and waits for
//! another scan.
//!
//! The *hub*, which tracks all watchers, does no I/O. One round has these steps:
//!
//! 1. `scan` returns a request, which the caller passes to the store.
//! 2. `on_scan_result` takes the result, which the module `slice` delivers to the watchers.
//!
//! A watcher's *cursor* is the next position in history that it has to send: a revision (`main`)
//! and a change within that revision. A *stream* holds the watches of one connection. A stream
//! *waits* while its client is ready for a message. The *interest* is the key range whose new
//! changes the store passes on to the hub.

use std::collections::BTreeSet;

use solder_base::types::{Bytes, KeyRange, KeyRev, Revision};

use super::hub::start_of;
use super::index::{GroupSlot, WatcherSlot};
use super::slice::ActiveSlice;
use super::turns::ScanTurn;
use super::{Hub, HubEvent, KeyInterest, StreamId};

/// The most keys that a scan lists. For more, one pass over the whole history is cheaper.
const LISTED_KEYS_MAX: usize = 256;

/// A request to the store: read one slice of the changes that `read` covers, starting at `from`.
/// From then on, the store also passes on newly applied changes that `interest` covers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Scan {
    pub from: KeyRev,
    pub read: KeyInterest,
    /// If only a few single keys are wanted, this sorted list narrows `read` to them.
    pub keys: Option<Vec<Bytes>>,
    /// The number of different key ranges that share the slice.
    pub ranges: usize,
    pub interest: KeyInterest,
    /// The newest compaction that the hub knows of. Watchers may still need the compacted history,
    /// so the store keeps it until a scan acknowledges the compaction here.
    pub compacted: Revision,
    /// From this revision on, history is *pinned*: the store must keep changes and their previous
    /// values readable although they are compacted.
    pub pinned_from: Option<Revision>,
}

impl Scan {
    /// Returns whether the scan reads everything that such a watch needs.
    pub(super) fn covers(&self, range: &KeyRange, prev_kv: bool) -> bool {
        let lists = |keys: &Vec<Bytes>| range.is_single() && keys.binary_search(&range.key).is_ok();
        self.read.covers(range, prev_kv) && self.keys.as_ref().is_none_or(lists)
    }

    /// Returns whether the scan reads compacted history, too.
    pub fn reads_pinned(&self) -> bool {
        self.pinned_from.is_some_and(|pinned_from| self.from.main >= pinned_from)
    }
}

/// What the store has read for a scan.
#[derive(Debug)]
pub struct ScanSlice<E> {
    pub events: Vec<E>,
    /// The slice holds all requested events between `Scan::from` and this position. It is either
    /// the start of a revision (at most the one after the newest), or inside a revision that has
    /// more events.
    pub next: KeyRev,
}

/// The state of the shared scan.
pub(super) struct CatchUp<E> {
    /// Streams that wait, each with the lowest cursor of its watchers that are behind.
    waiting_streams: BTreeSet<(KeyRev, StreamId)>,
    /// The scan that the store is working on.
    in_flight: Option<Scan>,
    pub(super) slice: Option<ActiveSlice<E>>,
    /// The interest that the store has confirmed by answering a scan.
    interest: KeyInterest,
    pub(super) turn: ScanTurn,
    /// The number of scans so far. It wraps around.
    pub(super) scans: u32,
}

impl<E> Default for CatchUp<E> {
    fn default() -> CatchUp<E> {
        CatchUp {
            waiting_streams: BTreeSet::new(),
            in_flight: None,
            slice: None,
            interest: KeyInterest::default(),
            turn: ScanTurn::FurthestBehind,
            scans: 0,
        }
    }
}

impl<E: HubEvent> CatchUp<E> {
    pub(super) fn held_bytes(&self) -> u64 {
        self.slice.as_ref().map_or(0, |active| active.bytes)
    }

    pub(super) fn held_events(&self) -> usize {
        self.slice.as_ref().map_or(0, |active| active.slice.events.len())
    }

    /// Returns whether the store will publish all future changes in this range.
    pub(super) fn is_published(&self, range: &KeyRange, prev_kv: bool) -> bool {
        // The scan in flight replaces the store's interest, and may narrow it.
        let upcoming = self.in_flight.as_ref().map_or(&self.interest, |scan| &scan.interest);
        self.interest.covers(range, prev_kv) && upcoming.covers(range, prev_kv)
    }
}

impl<E: HubEvent> Hub<E> {
    /// Updates the cursor with which a stream waits for a scan.
    pub(super) fn update_scan_cursor(&mut self, stream_id: StreamId) {
        let stream = &mut self.streams[stream_id];
        let lowest = stream.lagging_watchers(&self.watchers).next().map(|&(cursor, _)| cursor);
        if lowest == stream.scan_cursor {
            return;
        }

        let waiting_streams = &mut self.catch_up.waiting_streams;
        if let Some(previous) = stream.scan_cursor {
            waiting_streams.remove(&(previous, stream_id));
        }
        if let Some(cursor) = lowest {
            waiting_streams.insert((cursor, stream_id));
        }
        stream.scan_cursor = lowest;
    }

    /// Returns whether `scan` would return something.
    pub fn has_scan(&self) -> bool {
        let is_busy = self.catch_up.in_flight.is_some() || self.catch_up.slice.is_some();
        let needs_history = !self.catch_up.waiting_streams.is_empty();
        let has_updates = self.interest.has_shrunk || self.pins.has_changed;
        !is_busy && (needs_history || has_updates)
    }

    /// Returns the next scan for the store, if any. No other scan starts until `on_scan_result`
    /// delivers the result.
    pub fn scan(&mut self) -> Option<Scan> {
        if !self.has_scan() {
            return None;
        }

        // Without lagging watchers, the scan reads nothing. It only updates the store's interest
        // and pinned history.
        let lagging = self.lagging_watchers();
        let from = self.next_scan_start(&lagging).unwrap_or(start_of(self.revision.next()));
        self.catch_up.scans = self.catch_up.scans.wrapping_add(1);

        let mut read = KeyInterest::default();
        let mut groups = BTreeSet::new();
        for &(_, slot) in lagging.iter().filter(|&&(cursor, _)| cursor >= from) {
            let watcher = &self.watchers[slot];
            read.add(self.index.range(watcher.group), watcher.filter.prev_kv);
            groups.insert(watcher.group);
        }

        let scan = Scan {
            from,
            read,
            keys: self.listed_keys(&groups),
            ranges: groups.len(),
            interest: self.interest.keys.clone(),
            compacted: self.compacted,
            pinned_from: self.pinned_from(),
        };

        self.interest.has_shrunk = false;
        self.pins.has_changed = false;
        self.pins.store_has_pin = scan.pinned_from.is_some();
        self.catch_up.in_flight = Some(scan.clone());
        Some(scan)
    }

    fn listed_keys(&self, groups: &BTreeSet<GroupSlot>) -> Option<Vec<Bytes>> {
        let ranges = groups.iter().map(|&group| self.index.range(group));
        if groups.len() > LISTED_KEYS_MAX || !ranges.clone().all(KeyRange::is_single) {
            return None;
        }

        let mut keys: Vec<Bytes> = ranges.map(|range| range.key.clone()).collect();
        keys.sort_unstable();
        Some(keys)
    }

    /// The watchers that are behind and wait, with their cursors.
    pub(super) fn lagging_watchers(&self) -> Vec<(KeyRev, WatcherSlot)> {
        let streams = self.catch_up.waiting_streams.iter().map(|&(_, id)| &self.streams[id]);
        streams.flat_map(|stream| stream.lagging_watchers(&self.watchers)).copied().collect()
    }

    /// Takes the result of the scan. The error is the compacted revision: history below it could
    /// not be read.
    pub fn on_scan_result(&mut self, slice: Result<ScanSlice<E>, Revision>) {
        let scan = self.catch_up.in_flight.take().expect("the store answers to a scan");

        match slice {
            Ok(slice) => {
                self.catch_up.interest = scan.interest.clone();
                self.distribute_slice(&scan, slice);
            }
            Err(compacted) => {
                assert!(
                    compacted > scan.from.main,
                    "{} is not compacted at {compacted}",
                    scan.from
                );

                let was_pinned = scan.reads_pinned();
                self.catch_up.interest = scan.interest;
                // If even pinned history is gone, the watchers that pinned it must be cancelled
                // too.
                if was_pinned {
                    self.on_history_lost(compacted);
                } else {
                    self.compact(compacted);
                }
            }
        }
    }
}
