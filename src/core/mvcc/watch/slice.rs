//! Shares one *slice* of history, which `catch_up` has requested, among the watchers that need it.
//!
//! 1. `distribute_slice` queues the watchers that have events in the slice (`InSlice`).
//! 2. `slice_message` builds a watcher's message when its *stream* (its connection) is ready, and
//!    advances its *cursor*, the next position in history that it has to send.
//! 3. `leave_slice` drops the slice after the last watcher. `expire_slice` removes slow watchers.
//!
//! A slice may end inside a revision, but a message may not. The message is then sent in parts:
//!
//! ```text
//!   the slice has               the watcher sends           its stream is then
//!   revision 7, start of 8      Fragment(7, start of 8)     reserved for this watcher
//!   rest of 8, revision 9       Events(rest of 8)           released
//!                               Events(9), on its next turn
//! ```
//!
//! The part that completes a message is sent even if it has no events.

use std::time::Duration;

use solder_base::types::{KeyRange, KeyRev};

use super::hub::start_of;
use super::index::WatcherSlot;
use super::watcher::{Watcher, WatcherState};
use super::window::{EventBatch, collect_batch};
use super::{Hub, HubEvent, HubMessage, HubPayload, Scan, ScanSlice};

/// A slice that still has events for some watchers.
pub(super) struct ActiveSlice<E> {
    pub(super) slice: ScanSlice<E>,
    /// The positions of the events, ordered by key. A watcher need not search the whole slice.
    by_key: Vec<usize>,
    /// The weight of all events.
    pub(super) bytes: u64,
    /// The number of watchers that are `InSlice`.
    readers: u32,
    /// When the slice arrived, or a watcher last took its part.
    last_read: Duration,
}

impl<E: HubEvent> ActiveSlice<E> {
    fn new(slice: ScanSlice<E>, now: Duration) -> ActiveSlice<E> {
        let mut by_key: Vec<usize> = (0..slice.events.len()).collect();
        by_key.sort_by_key(|&position| &slice.events[position].key()[..]);
        let bytes = slice.events.iter().map(E::weight_bytes).sum();
        ActiveSlice { slice, by_key, bytes, readers: 0, last_read: now }
    }

    /// The events in a range from `cursor` on, ordered by key.
    fn events_in(&self, range: &KeyRange, cursor: KeyRev) -> impl Iterator<Item = &E> {
        let events = &self.slice.events;
        let start = self.by_key.partition_point(|&at| *events[at].key() < range.key);
        let length = self.by_key[start..].partition_point(|&at| range.contains(events[at].key()));

        let in_range = self.by_key[start..start + length].iter().map(|&at| &events[at]);
        in_range.filter(move |event| event.rev() >= cursor)
    }
}

impl<E: HubEvent> Hub<E> {
    /// Queues each waiting watcher that has something to send from the slice, and moves the other
    /// watchers that the scan covered past its end. The slice is kept only if some watcher needs
    /// it.
    pub(super) fn distribute_slice(&mut self, scan: &Scan, slice: ScanSlice<E>) {
        let next = slice.next;
        assert!(
            next <= start_of(self.revision.next()),
            "read to {next} before changes after {} were published",
            self.revision
        );

        let mut active = ActiveSlice::new(slice, self.now);
        for (cursor, slot) in self.lagging_watchers() {
            let watcher = &self.watchers[slot];
            let range = self.index.range(watcher.group);
            // A watcher that was added after the scan began may not be covered by it.
            if cursor < scan.from || !scan.covers(range, watcher.filter.prev_kv) {
                continue;
            }

            // A watcher that needs later history keeps waiting for its turn.
            if cursor >= next && cursor.main <= self.revision {
                continue;
            }

            // A watcher with an incomplete message must end it, with or without another event,
            // before its stream sends anything else.
            let continues_message = self.streams[watcher.stream].partial_sender == Some(slot);
            let resume_at = if continues_message && next.main > cursor.main {
                Some(cursor)
            } else {
                let events = active.events_in(range, cursor);
                events.filter(|&event| watcher.filter.accepts(event)).map(E::rev).min()
            };

            match resume_at {
                Some(position) => {
                    self.wait_in_slice(slot, position);
                    active.readers += 1;
                }
                None => self.skip_to(slot, cursor.max(next)),
            }
        }

        if active.readers > 0 {
            self.catch_up.slice = Some(active);
        }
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
    pub(super) fn slice_message(&mut self, slot: WatcherSlot) -> Option<HubMessage<E>> {
        let Watcher { id: watch, cursor, stream: stream_id, .. } = self.watchers[slot];
        let continues_message = self.streams[stream_id].partial_sender == Some(slot);
        let EventBatch { events, remainder } = self.batch_from_slice(slot, continues_message);
        let active = self.catch_up.slice.as_ref().expect("a watcher waits in the slice");
        let slice_end = active.slice.next;

        // Set if the watcher needs another turn in this slice, starting at that revision.
        let resume_at = match remainder {
            Some(remainder) => Some(remainder.revision),
            // A continued message ends with its revision.
            None if continues_message && slice_end.main > cursor.main => Some(cursor.main.next()),
            None => None,
        };
        let next = resume_at.map_or(slice_end, start_of);
        self.watchers[slot].cursor = next;

        // The message is partial if the new cursor is still inside the last revision that it
        // covers.
        let is_fragment = match events.last() {
            Some(last) => last.rev().main == next.main,
            None => continues_message && cursor.main == next.main,
        };
        if is_fragment {
            self.reserve_stream(slot);
        } else if continues_message {
            self.choose_next_in_line(stream_id);
            self.release_stream(stream_id);
        }

        // `update_state` takes the watcher out of the slice, and sets its state from its cursor.
        if resume_at.is_some() && self.streams[stream_id].next_in_line.is_none() {
            self.enqueue(slot);
        } else {
            self.update_state(slot);
        }

        if events.is_empty() && !continues_message {
            return None;
        }

        self.watchers[slot].record_send();
        if is_fragment {
            Some(HubMessage { watch, revision: next.main, payload: HubPayload::Fragment(events) })
        } else {
            let revision = self.watchers[slot].last_complete_revision();
            Some(HubMessage { watch, revision, payload: HubPayload::Events(events) })
        }
    }

    /// The watcher's events in the slice, up to the size of a message. A continued message gets
    /// only those of its revision.
    pub(super) fn batch_from_slice(
        &mut self,
        slot: WatcherSlot,
        continues_message: bool,
    ) -> EventBatch<E> {
        let limits = self.message_limits();
        let Watcher { group, filter, cursor, .. } = self.watchers[slot];
        let range = self.index.range(group);

        let active = self.catch_up.slice.as_mut().expect("a watcher waits in the slice");
        active.last_read = self.now;

        let mut events: Vec<&E> = active.events_in(range, cursor).collect();
        if continues_message {
            events.retain(|event| event.rev().main == cursor.main);
        }
        events.sort_by_key(|event| event.rev());
        collect_batch(events.into_iter(), |event| filter.accepts(event), usize::MAX, limits)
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
