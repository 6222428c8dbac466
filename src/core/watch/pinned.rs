//! Pinned history: events that a watcher must still send because it was live or has started a
//! message. The store keeps them readable after a compaction.
//!
//! ```text
//!   store:  compacts, keeps all --applied--> hub --scan: knows of it, needs 7 and later--> keeps 7 and later
//!                                             |
//!                                             +--- later scans: needs 9 and later, .., nothing --> keeps nothing
//! ```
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
        let is_pinned = &mut self.watchers[slot].is_pinned;
        self.pins.watchers += usize::from(!std::mem::replace(is_pinned, true));
    }

    /// Unpins a watcher's history, because the watcher has caught up or is being dropped.
    pub(super) fn unpin_history(&mut self, slot: WatcherSlot) {
        if std::mem::take(&mut self.watchers[slot].is_pinned) {
            self.pins.watchers -= 1;
            self.pins.has_changed |= self.pins.watchers == 0 && self.pins.store_has_pin;
        }
    }

    /// The first revision that the store must keep, although that revision or its previous value is
    /// compacted. It covers the watchers that are behind or may fall behind.
    pub(super) fn pinned_from(&self) -> Option<Revision> {
        let in_window = self.in_window.first().map(|&(cursor, _)| cursor);
        let first = if self.pins.watchers == 0 {
            in_window
        } else {
            let pinned = self.watchers.iter().filter(|(_, watcher)| watcher.is_pinned);
            pinned.map(|(_, watcher)| watcher.cursor.main).chain(in_window).min()
        };
        first.filter(|first| *first <= self.compacted)
    }

    /// Handles the loss of all history before `compacted`, including pinned history.
    pub(super) fn on_history_lost(&mut self, compacted: Revision) {
        for slot in self.select(|watcher| watcher.is_pinned && watcher.cursor.main < compacted) {
            self.unpin_history(slot);
        }
        self.compact(compacted);
    }
}
