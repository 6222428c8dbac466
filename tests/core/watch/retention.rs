//! Decides how much history the fake store of the watch tests can still read.
//!
//! A compaction at revision C discards the changes before C. It must not cancel a watcher that is
//! merely slow, so the store *pins* the old history until the watch hub, which tracks the watchers,
//! no longer needs it:
//!
//! | Step | Readable changes |
//! |---|---|
//! | The store compacts at 10, and pins all that was readable | As before |
//! | The hub reports that a watcher has yet to send revision 7 | From 7 on |
//! | The hub reports that no watcher needs compacted history | From 10 on |

use solder_base::types::Revision;
use solder_core::watch::Scan;

use super::event::previous;

/// As in the real store.
const NEVER_COMPACTED: Revision = Revision(-1);

pub(super) struct Retention {
    compacted: Revision,
    /// The state at this revision and all changes after it stay readable, even if compacted.
    pinned_state: Option<Revision>,
}

impl Retention {
    pub(super) fn new() -> Retention {
        Retention { compacted: NEVER_COMPACTED, pinned_state: None }
    }

    /// Returns the revision of the last compaction.
    pub(super) fn compacted(&self) -> Revision {
        self.compacted
    }

    pub(super) fn compact(&mut self, revision: Revision) {
        self.pinned_state = Some(self.oldest_readable_state());
        self.compacted = revision;
    }

    /// Discards all compacted history, even if the hub still needs it.
    pub(super) fn drop_pin(&mut self) {
        self.pinned_state = None;
    }

    /// Discards the compacted history that the hub no longer needs. With each request (`scan`), the
    /// hub reports the last compaction that it knows, and the first revision that it needs.
    pub(super) fn release_unneeded(&mut self, scan: &Scan) {
        // Until the hub knows of the last compaction, it may need more history than it reports.
        if scan.compacted < self.compacted {
            return;
        }
        let Some(pinned_state) = self.pinned_state else { return };

        match scan.pinned_from {
            Some(first_needed) => {
                // The previous values of a revision's changes are in the state before it.
                let needed_state = previous(first_needed);
                // Discarded history cannot return, so the pin only moves forward.
                self.pinned_state = Some(pinned_state.max(needed_state));
            }
            None => self.drop_pin(),
        }
    }

    /// Returns whether the hub may read the changes from `scan.from` on.
    pub(super) fn allows(&self, scan: &Scan) -> bool {
        let first = scan.from.main;
        if first >= self.compacted {
            return true;
        }

        // Pinned history is only for the watchers that pinned it, and not for a new watch.
        let is_pinned = self.pinned_state.is_some_and(|state| first > state);
        is_pinned && scan.reads_pinned()
    }

    /// Returns whether the values that keys had just before `revision` are readable.
    pub(super) fn has_values_before(&self, revision: Revision) -> bool {
        revision > self.oldest_readable_state()
    }

    fn oldest_readable_state(&self) -> Revision {
        self.pinned_state.map_or(self.compacted, |pinned| pinned.min(self.compacted))
    }
}
