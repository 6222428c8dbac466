//! History that watchers still need stays readable after a compaction: it is pinned when the compaction is applied, until the
//! hub, which then knows of the compaction, says from which revision on it is still needed.
//!
//! The pin expires like every other (`pins`): a watcher that does not read in time loses its history.

use crate::types::Revision;

use super::{pins::Pin, store_thread::StoreThread};

/// The history that is kept for watchers.
pub(in crate::member) struct Kept {
    /// Readable from this revision on.
    from: Revision,
    pin: Pin,
}

impl StoreThread {
    /// Called before a compaction, when it is still unknown what watchers need of the history that is readable now.
    pub(super) fn keep_all(&mut self) {
        let readable = self.store().compacted();
        let kept = self.watch_feed.kept.take();
        let still = kept.filter(|kept| kept.from <= readable && self.touch(&kept.pin).is_ok());
        let kept = still.unwrap_or_else(|| Kept { from: readable, pin: self.pin(readable) });
        self.watch_feed.kept = Some(kept);
    }

    /// Called with the hub's answer: changes from `owed` on must stay readable, and a watcher reads from `reader` on. Ignored
    /// if there was another compaction since that the hub does not know of yet.
    pub(super) fn keep_owed(&mut self, heard: Revision, owed: Option<Revision>, reader: Revision) {
        if heard < self.store().compacted() {
            return;
        }
        let kept = self.watch_feed.kept.take();
        self.watch_feed.kept = owed.map(|owed| {
            // One revision more, for the previous values.
            let from = Revision(owed.0 - 1);
            match kept {
                Some(kept) if kept.from == from => {
                    // If the pin has expired, the next read gets an error.
                    let _ = (reader <= owed).then(|| self.touch(&kept.pin));
                    kept
                }
                // The old pin is dropped only after the new one exists.
                _ => Kept { from, pin: self.pin(from) },
            }
        });
    }
}
