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
        let from = self.store().compacted();

        // Reuse the current pin if it covers this history and has not expired.
        if let Some(current) = self.watch_feed.pinned.take()
            && current.from <= from
        {
            let is_live = self.touch(&current.pin).is_ok();
            if is_live {
                self.watch_feed.pinned = Some(current);
                return;
            }
        }

        self.watch_feed.pinned = Some(WatchPin { from, pin: self.pin(from) });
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
        let Some(needed_from) = needed_from else {
            self.watch_feed.pinned = None;
            return;
        };

        // One revision more, for the previous values.
        let from = Revision(needed_from.0 - 1);
        let pinned = match self.watch_feed.pinned.take() {
            Some(current) if current.from == from => {
                if reader <= needed_from {
                    // If the pin has expired, the next read gets an error.
                    let _ = self.touch(&current.pin);
                }
                current
            }
            // The old pin is dropped only after the new one exists.
            _ => WatchPin { from, pin: self.pin(from) },
        };
        self.watch_feed.pinned = Some(pinned);
    }
}
