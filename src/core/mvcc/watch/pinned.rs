//! Pinned history: events that a watcher must still send because it was live or has started a
//! message. The store keeps them readable after a compaction.
//!
//! 1. The store applies a compaction and reports it to the hub, but still keeps all history.
//! 2. The hub's next scan acknowledges the compaction, and names the first revision that watchers
//!    still need. The store keeps only that revision and later ones.
//! 3. Later scans name higher revisions as the watchers catch up, and finally none. The store then
//!    keeps no compacted history.
//!
//! The store drops pinned history that is not fetched in time. The watcher is then told of the
//! compaction.
//!
//! A *live* watcher gets new events through the *window*, a shared buffer. If it is too slow, it
//! falls *behind* and must read them from history instead. The hub requests history in a *scan*,
//! which also tells the store what to keep.

use solder_base::types::Revision;

use super::index::WatcherSlot;
use super::{Hub, HubEvent};

impl<E: HubEvent> Hub<E> {
    /// Makes the store keep the history that this watcher has yet to send.
    pub(super) fn pin_history(&mut self, slot: WatcherSlot) {
        let watcher = &mut self.watchers[slot];
        if !watcher.is_pinned {
            watcher.is_pinned = true;
            self.pins.watchers += 1;
        }
    }

    /// Unpins a watcher's history, because the watcher has caught up or is being dropped.
    pub(super) fn unpin_history(&mut self, slot: WatcherSlot) {
        let watcher = &mut self.watchers[slot];
        if !watcher.is_pinned {
            return;
        }
        watcher.is_pinned = false;
        self.pins.watchers -= 1;

        // After the last watcher, a scan must tell the store that it can drop the history.
        if self.pins.watchers == 0 && self.pins.store_has_pin {
            self.pins.has_changed = true;
        }
    }

    /// The first revision that the store must keep, although that revision or its previous value is
    /// compacted. It covers the watchers that are behind or may fall behind.
    pub(super) fn pinned_from(&self) -> Option<Revision> {
        let first_in_window = self.in_window.first().map(|&(cursor, _)| cursor);
        let first_needed = [first_in_window, self.first_pinned()].into_iter().flatten().min();
        first_needed.filter(|&revision| revision <= self.compacted)
    }

    /// The lowest revision that a watcher with pinned history has yet to send.
    fn first_pinned(&self) -> Option<Revision> {
        // Usually there is no such watcher, so avoid visiting all of them.
        if self.pins.watchers == 0 {
            return None;
        }

        let pinned = self.watchers.iter().filter(|(_, watcher)| watcher.is_pinned);
        pinned.map(|(_, watcher)| watcher.cursor.main).min()
    }

    /// Handles the loss of all history before `compacted`, including pinned history.
    pub(super) fn on_history_lost(&mut self, compacted: Revision) {
        for slot in self.select(|watcher| watcher.is_pinned && watcher.cursor.main < compacted) {
            self.unpin_history(slot);
        }
        self.compact(compacted);
    }
}
