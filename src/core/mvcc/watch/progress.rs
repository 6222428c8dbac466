//! Progress messages, which carry no events. They tell a client the revision up to which it has
//! received everything, so that it can resume from there. There are two kinds, as in etcd:
//!
//! - A client may request one message for its whole *stream*, the watches of its connection. The
//!   message is sent once all those watches are up to date.
//! - A watch may ask for periodic notifications. It only gets them while it is *live* (up to date)
//!   and has no events.

use std::time::Duration;

use solder_base::types::Revision;

use super::index::WatcherSlot;
use super::watcher::{ProgressTimer, WatcherState};
use super::{Hub, HubEvent, HubMessage, HubPayload, StreamId, WatchId};

impl<E: HubEvent> Hub<E> {
    /// Requests a progress message, to be sent once all watches of the stream are up to date. It
    /// carries the ID `watch`, which does not belong to any of those watches.
    pub fn request_progress(&mut self, stream: StreamId, watch: WatchId) {
        self.streams[stream].progress = Some(watch);
    }

    /// Returns the response to `request_progress`, if it can be sent now.
    pub(super) fn progress_response(&self, stream: StreamId) -> Option<HubMessage<E>> {
        let watch = self.streams[stream].progress?;
        let revision = self.synced_revision(stream)?;
        Some(HubMessage { watch, revision, payload: HubPayload::Progress })
    }

    /// Returns the newest revision if all watches of the stream have sent everything up to it.
    /// While the stream still has messages, call this again after each one.
    pub fn synced_revision(&self, stream: StreamId) -> Option<Revision> {
        let stream = &self.streams[stream];
        let needs_history =
            stream.behind.first().is_some_and(|&(cursor, _)| cursor.main <= self.revision);
        if needs_history || !stream.ready.is_empty() {
            return None;
        }
        Some(self.revision)
    }

    pub(super) fn start_progress_timer(&mut self, slot: WatcherSlot, interval: Duration) {
        let due = self.now + interval;
        let timer = ProgressTimer { interval, due, has_sent: false };
        self.watchers[slot].notify = Some(Box::new(timer));
        self.timers.insert((due, slot));
    }

    pub(super) fn run_progress_timers(&mut self) {
        while let Some(&(due, slot)) = self.timers.first()
            && due <= self.now
        {
            self.timers.pop_first();
            self.on_progress_timer(slot);
        }
    }

    /// Restarts a watcher's timer. As in etcd, the watcher is notified only if it was sent nothing
    /// else within the last interval.
    fn on_progress_timer(&mut self, slot: WatcherSlot) {
        let watcher = &mut self.watchers[slot];
        let timer = watcher.notify.as_mut().expect("a watcher with a timer wants notifications");
        let has_sent = timer.has_sent;

        timer.has_sent = false;
        timer.due = self.now + timer.interval;
        if watcher.state != WatcherState::Compacted {
            self.timers.insert((timer.due, slot));
        }

        let is_idle = watcher.state == WatcherState::Live && !watcher.queued;
        if is_idle && !has_sent {
            watcher.progress_due = true;
            self.enqueue(slot);
        }
    }
}
