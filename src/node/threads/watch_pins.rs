//! Keeps history that watchers still need readable after a compaction. All readable history is
//! pinned when the compaction is applied. Once the hub has learned of the compaction, it reports
//! the oldest revision that it still needs.
//!
//! The pin expires like any other (see `pins`), so a watcher that does not read in time loses its
//! history.
//!
//! The *hub* holds all watches on the main thread. A *pin* keeps history from being removed from
//! the database.

use solder_base::types::Revision;

use super::pins::HistoryPin;
use super::store_thread::StoreThread;

/// The history that is kept for watchers.
pub(crate) struct WatchPin {
    /// Readable from this revision on.
    from: Revision,
    pin: HistoryPin,
}

impl StoreThread {
    /// Pins all readable history. Called before a compaction, when it is not yet known what
    /// watchers need.
    pub(super) fn pin_all_history(&mut self) {
        let readable = self.store().compacted();
        let pinned = self.watch_feed.pinned.take();
        let reusable =
            pinned.filter(|pinned| pinned.from <= readable && self.touch(&pinned.pin).is_ok());
        let pinned =
            reusable.unwrap_or_else(|| WatchPin { from: readable, pin: self.pin(readable) });
        self.watch_feed.pinned = Some(pinned);
    }

    /// Narrows the pin to what the hub needs: changes from `needed_from` on must stay readable.
    /// `reader` is the revision at which a watcher is reading. Does nothing if there has been a
    /// newer compaction than `known_compaction`, the last one that the hub knows of.
    ///
    /// If `needed_from` is `None`, the pin is released. An unchanged pin is marked as used only if
    /// the reader is at or before `needed_from`, so that faster watchers do not keep it alive for a
    /// stalled one.
    pub(super) fn pin_needed_history(
        &mut self,
        known_compaction: Revision,
        needed_from: Option<Revision>,
        reader: Revision,
    ) {
        if known_compaction < self.store().compacted() {
            return;
        }
        let pinned = self.watch_feed.pinned.take();
        self.watch_feed.pinned = needed_from.map(|needed_from| {
            // One revision more, for the previous values.
            let from = Revision(needed_from.0 - 1);
            match pinned {
                Some(pinned) if pinned.from == from => {
                    // If the pin has expired, the next read gets an error.
                    let _ = (reader <= needed_from).then(|| self.touch(&pinned.pin));
                    pinned
                }
                // The old pin is dropped only after the new one exists.
                _ => WatchPin { from, pin: self.pin(from) },
            }
        });
    }
}
