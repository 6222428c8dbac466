//! Catching up: one scan of history for all watchers that are behind.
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
//! A watcher's *cursor* is the next position in history that it has to send. A *stream* holds the
//! watches of one connection. A stream *waits* while its client is ready for a message. The
//! *interest* is the key range whose new changes the store passes on to the hub. Watchers of the
//! same key range form a *group*.
//!
//! A slice may end inside a revision. The watcher then sends a *partial* message (`Fragment`), and
//! is its stream's only sender until a later slice completes that revision.

use std::collections::BTreeSet;
use std::time::Duration;

use solder_base::types::{KeyRange, KeyRev, Revision};

use super::hub::start_of;
use super::index::{GroupSlot, WatcherSlot};
use super::watcher::WatcherState;
use super::window::{EventBatch, collect_batch};
use super::{Hub, HubEvent, HubMessage, HubPayload, KeyInterest};

/// A request to the store: read one slice of the changes that `read` covers, starting at `from`.
/// From then on, the store also passes on newly applied changes that `interest` covers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Scan {
    pub from: KeyRev,
    pub read: KeyInterest,
    pub interest: KeyInterest,
    /// The newest compaction that the hub knows of. After a compaction, the store keeps the old
    /// history readable until a scan acknowledges that compaction here. `pinned_from` starts the
    /// pinned history: from that revision on, changes and their previous values stay readable
    /// although they are compacted.
    pub compacted: Revision,
    pub pinned_from: Option<Revision>,
}

impl Scan {
    /// Tells whether the scan reads compacted history, too.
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

pub(super) struct CatchUp<E> {
    /// Streams that wait, each with the lowest cursor of its watchers that are behind.
    waiting_streams: BTreeSet<(KeyRev, u32)>,
    in_flight: Option<Scan>,
    slice: Option<ActiveSlice<E>>,
    /// The interest that the store has confirmed by answering a scan.
    interest: KeyInterest,
}

/// A slice that still has events for some watchers.
struct ActiveSlice<E> {
    slice: ScanSlice<E>,
    readers: u32,
    /// When the slice arrived, or a watcher last took its part.
    last_read: Duration,
}

impl<E> Default for CatchUp<E> {
    fn default() -> CatchUp<E> {
        let interest = KeyInterest::default();
        CatchUp { waiting_streams: BTreeSet::new(), in_flight: None, slice: None, interest }
    }
}

impl<E: HubEvent> CatchUp<E> {
    pub(super) fn held_bytes(&self) -> u64 {
        let active = self.slice.iter().flat_map(|active| &active.slice.events);
        active.map(HubEvent::weight_bytes).sum()
    }

    pub(super) fn held_events(&self) -> usize {
        self.slice.as_ref().map_or(0, |active| active.slice.events.len())
    }

    /// Returns whether the store will publish all future changes in this range.
    pub(super) fn is_published(&self, range: &KeyRange, prev_kv: bool) -> bool {
        let upcoming = self.in_flight.as_ref().map_or(&self.interest, |scan| &scan.interest);
        self.interest.covers(range, prev_kv) && upcoming.covers(range, prev_kv)
    }
}

impl<E: HubEvent> Hub<E> {
    /// Updates the cursor with which a stream waits for a scan.
    pub(super) fn update_scan_cursor(&mut self, stream_id: u32) {
        let stream = &mut self.streams[stream_id];
        let lowest = stream.lagging_watchers().next().map(|(cursor, _)| cursor);
        if lowest == stream.scan_cursor {
            return;
        }
        let waiting_streams = &mut self.catch_up.waiting_streams;
        if let Some(before) = stream.scan_cursor {
            waiting_streams.remove(&(before, stream_id));
        }
        waiting_streams.extend(lowest.map(|cursor| (cursor, stream_id)));
        stream.scan_cursor = lowest;
    }

    /// Tells whether `scan` would return something.
    pub fn has_scan(&self) -> bool {
        let CatchUp { waiting_streams, in_flight, slice: active, .. } = &self.catch_up;
        let has_updates = self.interest.has_shrunk || self.pins.has_changed;
        (!waiting_streams.is_empty() || has_updates) && in_flight.is_none() && active.is_none()
    }

    /// Returns the next scan for the store, if any. No other scan starts until `on_scan_result`
    /// delivers the result.
    pub fn scan(&mut self) -> Option<Scan> {
        if !self.has_scan() {
            return None;
        }
        let lowest = self.catch_up.waiting_streams.first().map(|&(cursor, _)| cursor);
        let mut read = KeyInterest::default();
        for (_, slot) in self.lagging_watchers() {
            let watcher = &self.watchers[slot];
            read.add(self.index.range(watcher.group), watcher.filter.prev_kv);
        }
        let from = lowest.unwrap_or(start_of(self.revision.next()));
        let (compacted, pinned_from) = (self.compacted, self.pinned_from());
        let scan =
            Scan { from, read, interest: self.interest.keys.clone(), compacted, pinned_from };
        (self.interest.has_shrunk, self.pins.has_changed) = (false, false);
        self.pins.store_has_pin = pinned_from.is_some();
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
            let (range, filter) = (self.index.range(watcher.group), watcher.filter);
            // A watcher that was added after the scan began may not be covered by it.
            if cursor < scan.from || !scan.read.covers(range, filter.prev_kv) {
                continue;
            }
            let position = first_events.binary_search_by_key(&watcher.group, |&(group, _)| group);
            let rest =
                position.map_or(&[][..], |position| &slice.events[first_events[position].1..]);
            let wants = |event: &&E| {
                event.rev() >= cursor && range.contains(event.key()) && filter.accepts(*event)
            };
            let found = rest.iter().find(wants).map(HubEvent::rev);
            // A watcher with an incomplete message must end it, with or without another event,
            // before its stream sends anything else.
            let is_partial = self.streams[watcher.stream].partial_sender == Some(slot);
            let resume_at =
                if is_partial && next.main > cursor.main { Some(cursor) } else { found };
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
    fn first_event_by_group(&self, events: &[E]) -> Vec<(GroupSlot, usize)> {
        let mut first = Vec::new();
        for (position, event) in events.iter().enumerate() {
            self.index.groups_of(event.key(), &mut |group| first.push((group, position)));
        }
        first.sort_unstable();
        first.dedup_by_key(|&mut (group, _)| group);
        first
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
        let (before, stream_id) = (std::mem::replace(&mut watcher.cursor, cursor), watcher.stream);
        watcher.state = WatcherState::Live;
        self.streams[stream_id].remove_lagging(before, slot);
        self.update_scan_cursor(stream_id);
    }

    /// Builds a watcher's next message from the slice. Returns `None` if the rest of the slice has
    /// no events for it and it has no message to finish.
    pub(super) fn slice_message(&mut self, slot: WatcherSlot) -> Option<HubMessage<E>> {
        let watcher = &self.watchers[slot];
        let (watch, cursor, stream_id) = (watcher.id, watcher.cursor, watcher.stream);
        let was_partial = self.streams[stream_id].partial_sender == Some(slot);
        let EventBatch { events, remainder } = self.batch_from_slice(slot, was_partial);
        let end = self.catch_up.slice.as_ref().expect("a watcher waits in the slice").slice.next;
        // A continued message ends with its revision.
        let ends_here = was_partial && end.main > cursor.main;
        // Set if the watcher needs another turn in this slice, starting at that revision.
        let resume_at =
            remainder.map(|(_, revision)| revision).or(ends_here.then_some(cursor.main.next()));
        let next = resume_at.map_or(end, start_of);
        let last_sent =
            events.last().map(|event| event.rev().main).or(was_partial.then_some(cursor.main));
        // The message is partial if the new cursor is still inside the last revision that it
        // covers.
        let is_partial = last_sent == Some(next.main);
        self.watchers[slot].cursor = next;
        match (was_partial, is_partial) {
            (_, true) => self.reserve_stream(slot),
            (true, false) => self.release_stream(stream_id),
            (false, false) => {}
        }
        match resume_at {
            Some(_) => self.enqueue(slot),
            None => self.update_state(slot),
        }
        if events.is_empty() && !was_partial {
            return None;
        }
        self.watchers[slot].record_send();
        let complete_to = Revision(next.main.0 - 1);
        Some(match is_partial {
            true => {
                HubMessage { watch, revision: next.main, payload: HubPayload::Fragment(events) }
            }
            false => {
                HubMessage { watch, revision: complete_to, payload: HubPayload::Events(events) }
            }
        })
    }

    /// The watcher's events in the slice, up to the size of a message. A continued message gets
    /// only those of its revision.
    pub(super) fn batch_from_slice(&mut self, slot: WatcherSlot, continues: bool) -> EventBatch<E> {
        let limits = self.message_limits();
        let watcher = &self.watchers[slot];
        let (range, filter, cursor) =
            (self.index.range(watcher.group), watcher.filter, watcher.cursor);
        let wants = |event: &E| range.contains(event.key()) && filter.accepts(event);
        let active = self.catch_up.slice.as_mut().expect("a watcher waits in the slice");
        active.last_read = self.now;
        let events = &active.slice.events;
        let start = events.partition_point(|event| event.rev() < cursor);
        let until = KeyRev::end_of(cursor.main);
        let end = if continues {
            events.partition_point(|event| event.rev() <= until)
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
        if self.slice_deadline().is_none_or(|deadline| deadline > self.now) {
            return;
        }
        for slot in self.select(|watcher| watcher.state == WatcherState::InSlice) {
            self.update_state(slot);
        }
    }
}
