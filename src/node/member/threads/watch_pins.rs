//! Keeps history that watchers still need readable after a compaction. All readable history is pinned when the
//! compaction is applied. Once the hub has learned of the compaction, it reports the oldest revision that it still
//! needs.
//!
//! The pin expires like any other (see `pins`), so a watcher that does not read in time loses its history.

use solder_base::types::Revision;

use super::{pins::Pin, store_thread::StoreThread};

/// The history that is kept for watchers.
pub(crate) struct Kept {
    /// Readable from this revision on.
    from: Revision,
    pin: Pin,
}

impl StoreThread {
    /// Pins all readable history. Called before a compaction, when it is not yet known what watchers need.
    pub(super) fn keep_all(&mut self) {
        let readable = self.store().compacted();
        let kept = self.watch_feed.kept.take();
        let still = kept.filter(|kept| kept.from <= readable && self.touch(&kept.pin).is_ok());
        let kept = still.unwrap_or_else(|| Kept { from: readable, pin: self.pin(readable) });
        self.watch_feed.kept = Some(kept);
    }

    /// Narrows the pin to what the hub needs: changes from `owed` on must stay readable. `reader` is the revision at
    /// which a watcher is reading. Does nothing if there has been a newer compaction than `heard`, the last one that
    /// the hub knows of.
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
