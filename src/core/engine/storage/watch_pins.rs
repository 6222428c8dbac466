//! Lets watchers that are behind finish reading history that a compaction is about to remove.
//!
//! A *pin* keeps compacted history in the database. The store worker applies the compaction, but
//! only the *hub*, which holds the watches on the main thread, knows what they still need. So the
//! store thread pins everything first, and narrows the pin when the hub responds. For example:
//!
//! 1. History starts at revision 10, and a compaction at 100 arrives. `pin_all_history` pins 10.
//! 2. The hub reports that its slowest watcher needs revision 60. `pin_needed_history` moves the
//!    pin to 59, because events can include previous values.
//! 3. The watcher catches up. The hub needs nothing more, and the pin is released.
//!
//! A pin expires unless it is *touched* regularly, so a stalled watcher loses its history instead
//! of filling the disk.

use solder_base::types::Revision;

use super::pins::HistoryPin;
use super::store_worker::StoreWorker;

/// The history that is kept for watchers.
pub(crate) struct WatchPin {
    /// Readable from this revision on.
    from: Revision,
    pin: HistoryPin,
}

impl StoreWorker {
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

    /// Narrows the pin. Called each time the hub asks for a slice of history.
    ///
    /// - `known_compaction` is the latest compaction that the hub has seen.
    /// - `needed_from` is the oldest compacted revision that a watcher needs, if any.
    /// - `scan_from` is the revision at which the requested slice starts.
    pub(super) fn pin_needed_history(
        &mut self,
        known_compaction: Revision,
        needed_from: Option<Revision>,
        scan_from: Revision,
    ) {
        // The hub has not seen the latest compaction, so it may need more than it says.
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
                // Only the slowest watcher renews the pin. Faster watchers must not keep it alive
                // for a stalled one.
                if scan_from <= needed_from {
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
