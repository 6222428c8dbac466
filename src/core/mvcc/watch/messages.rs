//! Builds the next message of a stream, and chooses which of its watchers sends it.
//!
//! A watcher's *cursor* is the next position in history that it has to send. A *stream* holds the
//! watches of one connection. A watcher takes its events from the *window*, a shared buffer of
//! recent events, or from a *slice* of history that the store has read for watchers that are
//! behind. A *live* watcher has sent all events so far. Watchers take turns in the order of their
//! stream's `ready` queue.
//!
//! A message may be sent in parts if a slice ends inside a revision. Its watcher is then the
//! stream's `partial_sender`, and no other watcher may send. Its history is *pinned*: the store
//! keeps it despite compactions.

use std::mem;

use super::hub::start_of;
use super::index::WatcherSlot;
use super::watcher::{Watcher, WatcherState};
use super::window::{EventBatch, Remainder, collect_batch};
use super::{Hub, HubEvent, HubMessage, HubPayload, StreamId};

impl<E: HubEvent> Hub<E> {
    /// Returns whether `next_message` may have a message. If not, the stream is marked as waiting
    /// until `stop_waiting` is called. A waiting stream takes part in history scans, and `woken`
    /// returns it once it has a message.
    pub fn is_ready(&mut self, stream: StreamId) -> bool {
        if self.next_sender(stream).is_some() || self.progress_response(stream).is_some() {
            return true;
        }

        self.start_waiting(stream);
        false
    }

    /// The next message of a stream. If there is none, the stream waits, as with `is_ready`.
    pub fn next_message(&mut self, stream: StreamId) -> Option<HubMessage<E>> {
        while let Some(slot) = self.next_sender(stream) {
            self.streams[stream].ready.pop_front();
            self.watchers[slot].queued = false;
            if let Some(message) = self.build_message(slot) {
                return Some(message);
            }
        }

        if let Some(message) = self.progress_response(stream) {
            self.streams[stream].progress = None;
            return Some(message);
        }

        self.start_waiting(stream);
        None
    }

    fn start_waiting(&mut self, stream: StreamId) {
        self.streams[stream].waiting = true;
        self.update_scan_cursor(stream);
    }

    /// The stream's client no longer waits for a message.
    pub fn stop_waiting(&mut self, stream: StreamId) {
        self.streams[stream].waiting = false;
        self.update_scan_cursor(stream);
    }

    /// The events that `next_message` would return now.
    pub fn peek(&mut self, stream: StreamId) -> Vec<E> {
        let Some(slot) = self.next_sender(stream) else { return Vec::new() };

        match self.watchers[slot].state {
            WatcherState::InWindow => self.batch_from_window(&self.watchers[slot]).events,
            WatcherState::InSlice => {
                let continues = self.streams[stream].partial_sender == Some(slot);
                self.batch_from_slice(slot, continues).events
            }
            WatcherState::Live | WatcherState::Behind | WatcherState::Compacted => Vec::new(),
        }
    }

    fn batch_from_window(&self, watcher: &Watcher) -> EventBatch<E> {
        let range = self.index.range(watcher.group);
        let wants = |event: &E| range.contains(event.key()) && watcher.filter.accepts(event);

        let events = self.window.iter_from(watcher.first_pending);
        collect_batch(events, wants, watcher.pending_events as usize, self.message_limits())
    }

    /// Builds the message that the watcher's state calls for, if any. A compacted watcher is
    /// removed with its message.
    fn build_message(&mut self, slot: WatcherSlot) -> Option<HubMessage<E>> {
        let watcher = &mut self.watchers[slot];
        let watch = watcher.id;
        let progress_due = mem::take(&mut watcher.progress_due);

        match watcher.state {
            WatcherState::Live if progress_due => {
                Some(HubMessage { watch, revision: self.revision, payload: HubPayload::Progress })
            }
            WatcherState::Live | WatcherState::Behind => None,
            WatcherState::InWindow => Some(self.window_message(slot)),
            WatcherState::InSlice => self.slice_message(slot),
            WatcherState::Compacted => {
                let revision = watcher.last_complete_revision();
                self.remove(slot);
                Some(HubMessage { watch, revision, payload: HubPayload::Compacted(self.compacted) })
            }
        }
    }

    /// Takes one message of events from the window. The watcher is queued again if more remain, or
    /// else becomes live.
    fn window_message(&mut self, slot: WatcherSlot) -> HubMessage<E> {
        let watcher = &self.watchers[slot];
        let watch = watcher.id;
        let EventBatch { events, remainder } = self.batch_from_window(watcher);
        self.in_window.remove(&(watcher.cursor.main, slot));

        let watcher = &mut self.watchers[slot];
        watcher.record_send();
        match remainder {
            Some(Remainder { offset, revision }) => {
                watcher.cursor = start_of(revision);
                watcher.pending_events -= events.len() as u32;
                watcher.first_pending += offset as u64;
                self.in_window.insert((revision, slot));
                self.enqueue(slot);
            }
            None => {
                watcher.state = WatcherState::Live;
                watcher.cursor = start_of(self.revision.next());
            }
        }
        self.trim_window();

        let revision = self.watchers[slot].last_complete_revision();
        HubMessage { watch, revision, payload: HubPayload::Events(events) }
    }

    /// The first watcher in the queue, unless another watcher's message is incomplete. `enqueue`
    /// puts a `partial_sender` at the front, so no other watcher can block it.
    fn next_sender(&self, stream_id: StreamId) -> Option<WatcherSlot> {
        let stream = &self.streams[stream_id];
        stream.ready.front().copied().filter(|&first| stream.may_send(first))
    }

    /// Reserves the stream for a watcher whose message is incomplete, and pins its history until
    /// the message ends.
    pub(super) fn reserve_stream(&mut self, slot: WatcherSlot) {
        let stream_id = self.watchers[slot].stream;
        self.pin_history(slot);
        self.streams[stream_id].partial_sender = Some(slot);

        // The other watchers of the stream cannot take their parts of the slice soon, so they give
        // them up.
        for other in self.streams[stream_id].watcher_slots() {
            if other != slot && self.watchers[other].state == WatcherState::InSlice {
                self.update_state(other);
            }
        }
    }

    /// Releases the stream once the message is complete or cancelled, so that the other watchers
    /// may send again.
    pub(super) fn release_stream(&mut self, stream_id: StreamId) {
        self.streams[stream_id].partial_sender = None;
        self.update_scan_cursor(stream_id);
        if !self.streams[stream_id].ready.is_empty() {
            self.wake(stream_id);
        }
    }
}
