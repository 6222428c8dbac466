//! Pinned history: events that a watcher must still send because it was live or has started a message. The store keeps
//! them readable after a compaction.
//!
//! ```text
//!   store:  compacts, keeps all --applied--> hub --scan: knows of it, needs 7 and later--> keeps 7 and later
//!                                             |
//!                                             +--- later scans: needs 9 and later, .., nothing --> keeps nothing
//! ```
//!
//! The store drops pinned history that is not fetched in time. The watcher is then told of the compaction.

use solder_base::types::Revision;

use super::{Event, Hub, index::Number};

impl<E: Event> Hub<E> {
    /// Makes the store keep the history that this watcher has yet to send.
    pub(super) fn owe(&mut self, number: Number) {
        let owed = &mut self.watchers[number].owed;
        self.creditors += usize::from(!std::mem::replace(owed, true));
    }

    /// Unpins a watcher's history, because the watcher has caught up or is being dropped.
    pub(super) fn forgive(&mut self, number: Number) {
        if std::mem::take(&mut self.watchers[number].owed) {
            self.creditors -= 1;
            self.owed_changed |= self.creditors == 0 && self.store_keeps;
        }
    }

    /// The first revision that the store must keep, although that revision or its previous value is compacted. It
    /// covers the watchers that are behind or may fall behind.
    pub(super) fn owed_from(&self) -> Option<Revision> {
        let in_window = self.in_window.first().map(|&(cursor, _)| cursor);
        let first = if self.creditors == 0 {
            in_window
        } else {
            let creditors = self.watchers.iter().filter(|(_, watcher)| watcher.owed);
            creditors.map(|(_, watcher)| watcher.cursor.main).chain(in_window).min()
        };
        first.filter(|owed| *owed <= self.compacted)
    }

    /// Handles the loss of all history before `compacted`, including pinned history.
    pub(super) fn lose(&mut self, compacted: Revision) {
        for number in self.select(|watcher| watcher.owed && watcher.cursor.main < compacted) {
            self.forgive(number);
        }
        self.compact(compacted);
    }
}
