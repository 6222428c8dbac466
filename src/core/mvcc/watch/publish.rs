//! Hands newly applied changes to the *live* watchers, those that need no history.
//!
//! An event that any live watcher wants is stored once, in the *window*, until all those watchers
//! have sent it. Each watcher only remembers where its first event is and how many it has. Its
//! *cursor* is the next position in history that it has to send.
//!
//! The window is bounded. When it is full, the slowest watchers fall *behind*, and later read their
//! events from the store's history. They *pin* that history, so that the store keeps it despite
//! compactions. The *interest* is the key range whose changes the store passes on.

use solder_base::types::Revision;

use super::hub::start_of;
use super::index::WatcherSlot;
use super::watcher::WatcherState;
use super::{Hub, HubEvent};

impl<E: HubEvent> Hub<E> {
    /// Reports that the store has applied everything up to `revision`. Calls to `publish` and
    /// `on_scan_result` must be made in the store's order.
    ///
    /// `events` are the changes up to `published` that the interest covers. Normally `published`
    /// equals `revision`. If the changes were too large to pass on, it is lower, and watchers must
    /// read the remaining revisions from history.
    pub fn publish(&mut self, events: Vec<E>, published: Revision, revision: Revision) {
        assert!(
            self.revision <= revision && published <= revision,
            "published up to {published} of {revision} after {}",
            self.revision
        );

        for event in events {
            assert!(event.rev().main > self.revision, "{} after {}", event.rev(), self.revision);
            let is_wanted = self.notify_live_watchers(&event);
            if is_wanted {
                self.window.push(event);
            }
        }
        self.revision = revision;

        if published < revision {
            self.fall_behind_all(published);
        }

        while self.window.bytes > self.options.window_bytes_max
            && let Some(oldest) = self.window.oldest()
        {
            self.evict_oldest(oldest);
        }
    }

    /// Marks the live watchers that want the event. Returns whether there are any.
    fn notify_live_watchers(&mut self, event: &E) -> bool {
        let revision = event.rev().main;
        let mut is_wanted = false;
        let mut newly_waiting = Vec::new();

        let Hub { index, watchers, .. } = self;
        index.groups_of(event.key(), &mut |group| {
            for slot in index.members(group) {
                let watcher = &mut watchers[slot];
                if watcher.cursor.main > revision || !watcher.filter.accepts(event) {
                    continue;
                }

                match watcher.state {
                    WatcherState::InWindow => watcher.pending_events += 1,
                    WatcherState::Live => newly_waiting.push(slot),
                    WatcherState::Behind | WatcherState::InSlice | WatcherState::Compacted => {
                        continue;
                    }
                }
                is_wanted = true;
            }
        });

        for slot in newly_waiting {
            self.wait_in_window(slot, revision);
        }
        is_wanted
    }

    /// Makes a live watcher wait in the window, starting at the event that is pushed next.
    fn wait_in_window(&mut self, slot: WatcherSlot, cursor: Revision) {
        let watcher = &mut self.watchers[slot];
        watcher.state = WatcherState::InWindow;
        watcher.cursor = start_of(cursor);
        watcher.pending_events = 1;
        watcher.first_pending = self.window.end();

        self.in_window.insert((cursor, slot));
        self.enqueue(slot);
    }

    /// Makes all live watchers fall behind, because the changes after `published` can only be read
    /// from history.
    fn fall_behind_all(&mut self, published: Revision) {
        for slot in self.select(|_| true) {
            let watcher = &mut self.watchers[slot];
            match watcher.state {
                WatcherState::Live => {
                    watcher.cursor = watcher.cursor.max(start_of(published.next()));
                }
                WatcherState::InWindow => {}
                WatcherState::Behind | WatcherState::InSlice | WatcherState::Compacted => continue,
            }

            self.pin_history(slot);
            self.update_state(slot);
        }
    }

    /// The window is full: watchers that have yet to take `oldest` fall behind.
    fn evict_oldest(&mut self, oldest: Revision) {
        while let Some(&(cursor, slot)) = self.in_window.first()
            && cursor <= oldest
        {
            self.pin_history(slot);
            self.update_state(slot);
        }
        self.window.drop_before(oldest.next());
    }

    /// Drops the events that no watcher needs any more.
    pub(super) fn trim_window(&mut self) {
        match self.in_window.first() {
            Some(&(oldest, _)) => self.window.drop_before(oldest),
            None => self.window.clear(),
        }
    }
}
