//! The hub tracks all watches, and what each stream has yet to send. This file adds and removes
//! watchers, and moves them between states. The hub's other methods are in `publish`, `catch_up`,
//! `turns`, `slice`, `messages`, `progress` and `pinned`.
//!
//! A watcher's *cursor* is the next position in history that it has to send. A *stream* holds the
//! watches of one connection. A watcher is in one of these states:
//!
//! - `Live`: it has sent everything, and the store passes on its new events (`publish`).
//! - `InWindow`: it has events in the *window*, a bounded buffer of recent events that all watchers
//!   share.
//! - `Behind`: it waits for a *scan*, in which the store reads a *slice* of history.
//! - `InSlice`: it has events in the current slice.
//! - `Compacted`: the history that it needs was deleted. It only has to report that.
//!
//! The *interest* is the key range whose changes the store passes on. A live watcher that falls
//! behind *pins* its history, so that the store keeps it despite compactions. A stream's
//! `partial_sender` is the watcher that has sent part of a message. No other watcher of that stream
//! may send until the message is complete.

use std::collections::BTreeSet;
use std::mem;
use std::time::Duration;

use solder_base::types::{KeyRev, Revision};

use super::catch_up::CatchUp;
use super::index::{WatcherIndex, WatcherSlot};
use super::interest::is_all_private;
use super::slab::Slab;
use super::stream::Stream;
use super::watcher::{Filter, Watcher, WatcherState};
use super::window::{MessageLimits, Window};
use super::{HubEvent, KeyInterest, StreamId, WatchId, WatchRequest};

/// The limits of a hub.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// The most bytes of events that the window holds for streams that have not taken them. A
    /// stream normally takes its events within one turn of the executor. So this bounds the total
    /// memory for clients that have stopped reading, until they fall behind. A revision larger than
    /// this is not held.
    pub window_bytes_max: u64,
    /// A message of events from the window or a slice ends at the next revision once it reaches one
    /// of these limits.
    pub message_events_max: usize,
    pub message_bytes_max: u64,
    /// A slice of history is kept as long as some watcher takes its part within this time.
    pub slice_timeout: Duration,
}

impl Default for Options {
    fn default() -> Options {
        Options {
            window_bytes_max: 1 << 20,
            message_events_max: 1000,
            message_bytes_max: 128 << 10,
            slice_timeout: Duration::from_millis(100),
        }
    }
}

/// All watches of one member, on events of type `E`.
pub struct Hub<E> {
    pub(super) options: Options,
    /// The hub has been told of all changes up to this revision.
    pub(super) revision: Revision,
    pub(super) compacted: Revision,
    /// The time of the last call to `advance`.
    pub(super) now: Duration,
    pub(super) streams: Slab<Stream>,
    pub(super) watchers: Slab<Watcher>,
    /// Finds the watchers of a key. Watchers of the same key range form one *group*.
    pub(super) index: WatcherIndex,
    pub(super) window: Window<E>,
    /// The watchers that are `InWindow`, by cursor: the window reaches back to the first.
    pub(super) in_window: BTreeSet<(Revision, WatcherSlot)>,
    /// The state of the scans for watchers that are behind.
    pub(super) catch_up: CatchUp<E>,
    pub(super) interest: InterestState,
    pub(super) pins: PinState,
    /// When to look at the watchers that want progress notifications.
    pub(super) timers: BTreeSet<(Duration, WatcherSlot)>,
    /// The waiting streams that now have something to send. `Hub::woken` takes them.
    pub(super) woken: Vec<StreamId>,
}

/// Tracks the keys whose changes the store must report.
#[derive(Default)]
pub(super) struct InterestState {
    /// Covers all watchers, and perhaps some that have been removed.
    pub(super) keys: KeyInterest,
    /// The number of removed watchers that `keys` may still cover.
    removed_watchers: usize,
    /// `keys` has shrunk, and the store has not been told.
    pub(super) has_shrunk: bool,
}

/// Tracks the compacted history that the store must keep for watchers.
#[derive(Debug, Default)]
pub(super) struct PinState {
    /// How many watchers that are behind have pinned history.
    pub(super) watchers: usize,
    /// The store has been told to keep some compacted history.
    pub(super) store_has_pin: bool,
    /// The compacted revision or the pinned history has changed, and the store has not been told.
    pub(super) has_changed: bool,
}

impl<E: HubEvent> Hub<E> {
    pub fn new(options: Options, revision: Revision, compacted: Revision) -> Hub<E> {
        Hub {
            options,
            revision,
            compacted,
            now: Duration::ZERO,
            streams: Slab::default(),
            watchers: Slab::default(),
            index: WatcherIndex::default(),
            window: Window::default(),
            in_window: BTreeSet::new(),
            catch_up: CatchUp::default(),
            interest: InterestState::default(),
            pins: PinState::default(),
            timers: BTreeSet::new(),
            woken: Vec::new(),
        }
    }

    /// The hub has been told of all changes up to this revision.
    pub fn revision(&self) -> Revision {
        self.revision
    }

    /// Revisions before this one can no longer be read.
    pub fn compacted(&self) -> Revision {
        self.compacted
    }

    pub fn streams(&self) -> usize {
        self.streams.len()
    }

    pub fn watchers(&self) -> usize {
        self.watchers.len()
    }

    /// The number of watchers that have events to send which have already happened.
    pub fn slow_watchers(&self) -> usize {
        let is_late = |watcher: &Watcher| {
            watcher.state != WatcherState::Live && watcher.cursor.main <= self.revision
        };
        self.watchers.iter().filter(|(_, watcher)| is_late(watcher)).count()
    }

    /// The size of all events that are held for watchers which have yet to take them.
    pub fn held_bytes(&self) -> u64 {
        self.window.bytes + self.catch_up.held_bytes()
    }

    /// The number of events that `held_bytes` counts.
    pub fn held_events(&self) -> usize {
        self.window.len() + self.catch_up.held_events()
    }

    pub fn open_stream(&mut self) -> StreamId {
        StreamId(self.streams.insert(Stream::default()))
    }

    pub fn close_stream(&mut self, stream: StreamId) {
        self.stop_waiting(stream);
        for slot in self.streams[stream].watcher_slots() {
            self.remove(slot);
        }
        self.streams.remove(stream.0);
    }

    /// The watchers that match. They are collected, so that the caller can change the hub while it
    /// goes through them.
    pub(super) fn select(&self, matches: impl Fn(&Watcher) -> bool) -> Vec<WatcherSlot> {
        self.watchers.iter().filter(|(_, watcher)| matches(watcher)).map(|(slot, _)| slot).collect()
    }

    /// Adds a watch. Its id must not be in use on this stream. A `start` of 0 means the next
    /// revision.
    pub fn create(&mut self, stream: StreamId, id: WatchId, request: WatchRequest) {
        let WatchRequest { range, start, prev_kv, no_put, no_delete, progress_notify } = request;
        let first_revision =
            if start == Revision(0) { self.revision.next() } else { start.max(Revision(1)) };

        // `group` and `state` are placeholders, because setting them requires the watcher's slot.
        let slot = self.watchers.insert(Watcher {
            id,
            stream,
            group: 0,
            cursor: start_of(first_revision),
            state: WatcherState::Live,
            filter: Filter { prev_kv, no_put, no_delete, sees_private: is_all_private(&range) },
            pending_events: 0,
            first_pending: 0,
            behind_since: 0,
            queued: false,
            progress_due: false,
            is_pinned: false,
            notify: None,
        });
        self.watchers[slot].group = self.index.add(&range, slot);
        self.streams[stream].add(id, slot);

        if let Some(interval) = progress_notify {
            self.start_progress_timer(slot, interval);
        }
        self.interest.keys.add(&range, prev_kv);
        self.update_state(slot);
    }

    /// Removes a watch. Returns whether there was such a watch.
    pub fn cancel(&mut self, stream: StreamId, id: WatchId) -> bool {
        let Some(slot) = self.streams[stream].get(id) else { return false };
        self.remove(slot);
        true
    }

    /// Removes a watcher and every reference to it.
    pub(super) fn remove(&mut self, slot: WatcherSlot) {
        self.leave_state(slot);
        self.unpin_history(slot);
        let watcher = self.watchers.remove(slot);

        // A compacted watcher has already left the index.
        if watcher.state != WatcherState::Compacted {
            self.index.remove(watcher.group, slot);
            self.shrink_interest();
        }
        if let Some(notify) = watcher.notify {
            self.timers.remove(&(notify.due, slot));
        }

        let stream = &mut self.streams[watcher.stream];
        stream.remove(watcher.id);
        if watcher.queued {
            stream.ready.retain(|&other| other != slot);
        }
        if stream.partial_sender == Some(slot) {
            self.release_stream(watcher.stream);
        }
    }

    /// Counts a removed watcher. Recomputes the interest once the removed watchers outnumber the
    /// remaining ones.
    fn shrink_interest(&mut self) {
        self.interest.removed_watchers += 1;
        if self.interest.removed_watchers <= self.watchers.len() {
            return;
        }

        self.interest.removed_watchers = 0;
        self.interest.has_shrunk = true;
        self.interest.keys = KeyInterest::default();
        for (_, watcher) in self.watchers.iter() {
            if watcher.state != WatcherState::Compacted {
                self.interest.keys.add(self.index.range(watcher.group), watcher.filter.prev_kv);
            }
        }
    }

    /// Takes a watcher out of the list that belongs to its state. That leaves it `Live`, the state
    /// without a list, unless it is compacted.
    fn leave_state(&mut self, slot: WatcherSlot) {
        let Watcher { cursor, state, stream, .. } = self.watchers[slot];
        match state {
            WatcherState::Live => {}
            WatcherState::Compacted => return,
            WatcherState::InWindow => {
                self.in_window.remove(&(cursor.main, slot));
                self.trim_window();
            }
            WatcherState::Behind => {
                self.streams[stream].remove_lagging(cursor, slot);
                self.update_scan_cursor(stream);
            }
            WatcherState::InSlice => self.leave_slice(),
        }

        self.watchers[slot].state = WatcherState::Live;
    }

    /// Puts a watcher into the state that its cursor calls for.
    ///
    /// In order:
    ///
    /// 1. `Compacted` if its cursor is in compacted history that it has not pinned.
    /// 2. `Live` if it has sent everything and the store already passes on its events.
    /// 3. `Behind` otherwise.
    pub(super) fn update_state(&mut self, slot: WatcherSlot) {
        self.leave_state(slot);

        let watcher = &self.watchers[slot];
        if watcher.loses_history(self.compacted) {
            self.set_compacted(slot);
        } else if watcher.cursor.main <= self.revision {
            self.set_behind(slot);
        } else {
            self.on_caught_up(slot);
        }
    }

    /// Handles a watcher that has sent everything up to the hub's revision.
    fn on_caught_up(&mut self, slot: WatcherSlot) {
        let watcher = &self.watchers[slot];
        let range = self.index.range(watcher.group);
        let is_published = self.catch_up.is_published(range, watcher.filter.prev_kv);

        // A pending progress request may now get its response.
        let stream_id = watcher.stream;
        if self.streams[stream_id].progress.is_some() {
            self.wake(stream_id);
        }

        // The watcher stays `Live`, as `leave_state` left it, if the store already passes on its
        // events.
        if is_published {
            self.unpin_history(slot);
        } else {
            // The watcher only waits until the store passes on its events.
            self.pin_history(slot);
            self.set_behind(slot);
        }
    }

    fn set_behind(&mut self, slot: WatcherSlot) {
        let watcher = &mut self.watchers[slot];
        watcher.state = WatcherState::Behind;
        watcher.behind_since = self.catch_up.scans;

        let Watcher { cursor, stream, .. } = *watcher;
        self.streams[stream].behind.insert((cursor, slot));
        self.update_scan_cursor(stream);
    }

    fn set_compacted(&mut self, slot: WatcherSlot) {
        let watcher = &mut self.watchers[slot];
        watcher.state = WatcherState::Compacted;
        self.index.remove(watcher.group, slot);
        self.shrink_interest();
        self.enqueue(slot);
    }

    /// Queues a watcher that has something to send on its stream.
    pub(super) fn enqueue(&mut self, slot: WatcherSlot) {
        let watcher = &mut self.watchers[slot];
        if watcher.queued {
            return;
        }
        watcher.queued = true;

        let stream_id = watcher.stream;
        let stream = &mut self.streams[stream_id];
        if stream.partial_sender == Some(slot) {
            stream.ready.push_front(slot);
        } else {
            stream.ready.push_back(slot);
        }

        if stream.may_send(slot) {
            self.wake(stream_id);
        }
    }

    /// Ends a stream's wait for a message, if it is waiting.
    pub(super) fn wake(&mut self, stream_id: StreamId) {
        let stream = &mut self.streams[stream_id];
        if stream.waiting {
            stream.waiting = false;
            self.woken.push(stream_id);
            self.update_scan_cursor(stream_id);
        }
    }

    /// Returns, once each, the streams that have waited and now have something to take.
    pub fn woken(&mut self) -> Vec<StreamId> {
        mem::take(&mut self.woken)
    }

    /// History before `compacted` can no longer be read, except what is pinned.
    pub fn compact(&mut self, compacted: Revision) {
        self.compacted = self.compacted.max(compacted);
        self.pins.has_changed = true;

        let affected = self.select(|watcher| {
            watcher.state == WatcherState::Behind && watcher.loses_history(self.compacted)
        });
        for slot in affected {
            self.update_state(slot);
        }
    }

    pub(super) fn message_limits(&self) -> MessageLimits {
        let Options { message_events_max, message_bytes_max, .. } = self.options;
        MessageLimits { events: message_events_max, bytes: message_bytes_max }
    }

    /// Runs the timers. `now` is a monotonic time with any origin.
    pub fn advance(&mut self, now: Duration) {
        self.now = now;
        self.expire_slice();
        self.run_progress_timers();
    }

    /// When `advance` must be called next.
    pub fn deadline(&self) -> Option<Duration> {
        let next_timer = self.timers.first().map(|&(due, _)| due);
        [next_timer, self.slice_deadline()].into_iter().flatten().min()
    }
}

/// The first position in a revision.
pub(super) fn start_of(revision: Revision) -> KeyRev {
    KeyRev { main: revision, sub: 0 }
}
