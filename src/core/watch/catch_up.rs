//! Serves the watchers that are *behind*: those that need past events from the store's history.
//! They share one scan, so that a thousand reconnecting clients do not cause a thousand reads.
//!
//! ```text
//!   cursors:     a     b  b b        c                 revision
//!   history:  ---|=====|==|=|========|=================|
//!                 slice for all ----->     then the next, from the lowest cursor
//! ```
//!
//! History is read in slices. A slice starts at the lowest cursor of the waiting watchers, and
//! serves every watcher whose cursor is inside it. The next slice is read once all of them have
//! taken their events. A watcher that is too slow loses its share of the slice and waits for
//! another scan.
//!
//! The *hub*, which tracks all watchers, does no I/O. One round has these steps:
//!
//! 1. `scan` returns a request, which the caller passes to the store.
//! 2. `on_scan_result` takes the slice, and queues the watchers that have events in it (`InSlice`).
//! 3. `slice_message` builds a watcher's message when its stream is ready to send.
//! 4. `leave_slice` drops the slice after the last watcher. `expire_slice` removes slow watchers.
//!
//! A watcher's *cursor* is the next position in history that it has to send: a revision (`main`)
//! and a change within that revision. A *stream* holds the watches of one connection. A stream
//! *waits* while its client is ready for a message. The *interest* is the key range whose new
//! changes the store passes on to the hub. Watchers of the same key range form a *group*.
//!
//! A slice may end inside a revision. The watcher then sends a *partial* message (`Fragment`), and
//! is its stream's only sender until a later slice completes that revision.

use std::collections::BTreeSet;
use std::time::Duration;

use solder_base::types::{KeyRange, KeyRev, Revision};

use super::hub::start_of;
use super::index::{GroupSlot, WatcherSlot};
use super::watcher::{Watcher, WatcherState};
use super::window::{EventBatch, collect_batch};
use super::{Hub, HubEvent, HubMessage, HubPayload, KeyInterest, StreamId};

/// A request to the store: read one slice of the changes that `read` covers, starting at `from`.
/// From then on, the store also passes on newly applied changes that `interest` covers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Scan {
    pub from: KeyRev,
    pub read: KeyInterest,
    pub interest: KeyInterest,
    /// The newest compaction that the hub knows of. Watchers may still need the compacted history,
    /// so the store keeps it until a scan acknowledges the compaction here.
    pub compacted: Revision,
    /// From this revision on, history is *pinned*: the store must keep changes and their previous
    /// values readable although they are compacted.
    pub pinned_from: Option<Revision>,
}

impl Scan {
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
    slice: Option<ActiveSlice<E>>,
    /// The interest that the store has confirmed by answering a scan.
    interest: KeyInterest,
}

/// A slice that still has events for some watchers.
struct ActiveSlice<E> {
    slice: ScanSlice<E>,
    /// The number of watchers that are `InSlice`.
    readers: u32,
    /// When the slice arrived, or a watcher last took its part.
    last_read: Duration,
}

/// The position in a slice of the first event in a group's key range.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct FirstEvent {
    group: GroupSlot,
    position: usize,
}

impl<E> Default for CatchUp<E> {
    fn default() -> CatchUp<E> {
        CatchUp {
            waiting_streams: BTreeSet::new(),
            in_flight: None,
            slice: None,
            interest: KeyInterest::default(),
        }
    }
}

impl<E: HubEvent> CatchUp<E> {
    pub(super) fn held_bytes(&self) -> u64 {
        let Some(active) = &self.slice else { return 0 };
        active.slice.events.iter().map(HubEvent::weight_bytes).sum()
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
        let lowest = stream.lagging_watchers().next().map(|(cursor, _)| cursor);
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

        let from = match self.catch_up.waiting_streams.first() {
            Some(&(lowest_cursor, _)) => lowest_cursor,
            // This scan reads nothing. It only updates the store's interest and pinned history.
            None => start_of(self.revision.next()),
        };

        let mut read = KeyInterest::default();
        for (_, slot) in self.lagging_watchers() {
            let watcher = &self.watchers[slot];
            read.add(self.index.range(watcher.group), watcher.filter.prev_kv);
        }

        let scan = Scan {
            from,
            read,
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

    /// The watchers that are behind and wait, with their cursors.
    fn lagging_watchers(&self) -> Vec<(KeyRev, WatcherSlot)> {
        let streams = self.catch_up.waiting_streams.iter();
        streams.flat_map(|&(_, stream_id)| self.streams[stream_id].lagging_watchers()).collect()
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

    /// Queues each waiting watcher that has something to send from the slice, and moves the other
    /// watchers that the scan covered past its end. The slice is kept only if some watcher needs
    /// it.
    fn distribute_slice(&mut self, scan: &Scan, slice: ScanSlice<E>) {
        let next = slice.next;
        assert!(
            next <= start_of(self.revision.next()),
            "read to {next} before changes after {} were published",
            self.revision
        );

        let first_events = self.first_event_by_group(&slice.events);
        let mut readers = 0;
        for (cursor, slot) in self.lagging_watchers() {
            let watcher = &self.watchers[slot];
            let range = self.index.range(watcher.group);
            // A watcher that was added after the scan began may not be covered by it.
            if cursor < scan.from || !scan.read.covers(range, watcher.filter.prev_kv) {
                continue;
            }

            // A watcher with an incomplete message must end it, with or without another event,
            // before its stream sends anything else.
            let is_partial = self.streams[watcher.stream].partial_sender == Some(slot);
            let resume_at = if is_partial && next.main > cursor.main {
                Some(cursor)
            } else {
                self.first_wanted_event(watcher, &slice.events, &first_events)
            };

            match resume_at {
                Some(position) => {
                    self.wait_in_slice(slot, position);
                    readers += 1;
                }
                None => self.skip_to(slot, cursor.max(next)),
            }
        }

        if readers > 0 {
            self.catch_up.slice = Some(ActiveSlice { slice, readers, last_read: self.now });
        }
    }

    /// The position of the first event for each group that has one, ordered by group.
    fn first_event_by_group(&self, events: &[E]) -> Vec<FirstEvent> {
        let mut first_events = Vec::new();
        for (position, event) in events.iter().enumerate() {
            let mut record = |group| first_events.push(FirstEvent { group, position });
            self.index.groups_of(event.key(), &mut record);
        }

        // Keep only the lowest position of each group.
        first_events.sort_unstable();
        first_events.dedup_by_key(|first| first.group);
        first_events
    }

    /// Finds the first of `events` that the watcher has yet to send. `first_events` saves searching
    /// the whole slice for every watcher.
    fn first_wanted_event(
        &self,
        watcher: &Watcher,
        events: &[E],
        first_events: &[FirstEvent],
    ) -> Option<KeyRev> {
        let index = first_events.binary_search_by_key(&watcher.group, |first| first.group).ok()?;
        let candidates = &events[first_events[index].position..];

        let range = self.index.range(watcher.group);
        let wanted = candidates.iter().find(|&event| {
            event.rev() >= watcher.cursor
                && range.contains(event.key())
                && watcher.filter.accepts(event)
        })?;
        Some(wanted.rev())
    }

    /// Makes a watcher wait for its turn to send its events from the slice.
    fn wait_in_slice(&mut self, slot: WatcherSlot, cursor: KeyRev) {
        self.set_cursor(slot, cursor);
        self.watchers[slot].state = WatcherState::InSlice;
        self.enqueue(slot);
    }

    /// Advances a watcher that has sent everything before `cursor`.
    fn skip_to(&mut self, slot: WatcherSlot, cursor: KeyRev) {
        self.set_cursor(slot, cursor);
        self.update_state(slot);
    }

    /// Moves a watcher's cursor, and takes it off the list of those that are behind. `Live` is only
    /// a placeholder: the caller sets the real state.
    fn set_cursor(&mut self, slot: WatcherSlot, cursor: KeyRev) {
        let watcher = &mut self.watchers[slot];
        let Watcher { cursor: previous, stream: stream_id, .. } = *watcher;
        watcher.cursor = cursor;
        watcher.state = WatcherState::Live;

        self.streams[stream_id].remove_lagging(previous, slot);
        self.update_scan_cursor(stream_id);
    }

    /// Builds a watcher's next message from the slice. Returns `None` if the rest of the slice has
    /// no events for it and it has no message to finish.
    ///
    /// For example, a slice has revision 7 and the first half of revision 8. The watcher sends both
    /// as a `Fragment`, and reserves its stream. From the next slice it sends only the rest of
    /// revision 8, as `Events`, which completes the message and releases the stream. That part is
    /// sent even if it is empty. Revision 9 waits for the watcher's next turn.
    pub(super) fn slice_message(&mut self, slot: WatcherSlot) -> Option<HubMessage<E>> {
        let Watcher { id: watch, cursor, stream: stream_id, .. } = self.watchers[slot];
        let was_partial = self.streams[stream_id].partial_sender == Some(slot);
        let EventBatch { events, remainder } = self.batch_from_slice(slot, was_partial);
        let active = self.catch_up.slice.as_ref().expect("a watcher waits in the slice");
        let slice_end = active.slice.next;

        // Set if the watcher needs another turn in this slice, starting at that revision.
        let resume_at = match remainder {
            Some(remainder) => Some(remainder.revision),
            // A continued message ends with its revision.
            None if was_partial && slice_end.main > cursor.main => Some(cursor.main.next()),
            None => None,
        };
        let next = resume_at.map_or(slice_end, start_of);
        self.watchers[slot].cursor = next;

        // The message is partial if the new cursor is still inside the last revision that it
        // covers.
        let is_partial = match events.last() {
            Some(last) => last.rev().main == next.main,
            None => was_partial && cursor.main == next.main,
        };
        if is_partial {
            self.reserve_stream(slot);
        } else if was_partial {
            self.release_stream(stream_id);
        }

        // `update_state` takes the watcher out of the slice, and sets its state from its cursor.
        if resume_at.is_some() {
            self.enqueue(slot);
        } else {
            self.update_state(slot);
        }

        if events.is_empty() && !was_partial {
            return None;
        }

        self.watchers[slot].record_send();
        if is_partial {
            Some(HubMessage { watch, revision: next.main, payload: HubPayload::Fragment(events) })
        } else {
            let revision = self.watchers[slot].last_complete_revision();
            Some(HubMessage { watch, revision, payload: HubPayload::Events(events) })
        }
    }

    /// The watcher's events in the slice, up to the size of a message. A continued message gets
    /// only those of its revision.
    pub(super) fn batch_from_slice(&mut self, slot: WatcherSlot, continues: bool) -> EventBatch<E> {
        let limits = self.message_limits();
        let Watcher { group, filter, cursor, .. } = self.watchers[slot];
        let range = self.index.range(group);
        let wants = |event: &E| range.contains(event.key()) && filter.accepts(event);

        let active = self.catch_up.slice.as_mut().expect("a watcher waits in the slice");
        active.last_read = self.now;

        let events = &active.slice.events;
        let start = events.partition_point(|event| event.rev() < cursor);
        let end = if continues {
            let revision_end = KeyRev::end_of(cursor.main);
            events.partition_point(|event| event.rev() <= revision_end)
        } else {
            events.len()
        };
        collect_batch(events[start..end].iter(), wants, usize::MAX, limits)
    }

    /// Records that a watcher is done with the slice. Drops the slice after the last watcher.
    pub(super) fn leave_slice(&mut self) {
        let active = self.catch_up.slice.as_mut().expect("a watcher was in the slice");
        active.readers -= 1;
        if active.readers == 0 {
            self.catch_up.slice = None;
        }
    }

    pub(super) fn slice_deadline(&self) -> Option<Duration> {
        self.catch_up.slice.as_ref().map(|active| active.last_read + self.options.slice_timeout)
    }

    /// Takes the slice from watchers that are too slow.
    pub(super) fn expire_slice(&mut self) {
        let Some(deadline) = self.slice_deadline() else { return };
        if self.now < deadline {
            return;
        }

        for slot in self.select(|watcher| watcher.state == WatcherState::InSlice) {
            self.update_state(slot);
        }
    }
}
