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
//!
//! The hub makes these reports in each `Scan`, its request to read history. `scan.pinned_from` is
//! the pin that the hub asks for, and `Retention::pinned_from` is the pin that the store holds.

use solder_base::types::Revision;
use solder_mvcc::watch::Scan;

/// As in the real store.
const NEVER_COMPACTED: Revision = Revision(-1);

pub(super) struct Retention {
    compacted: Revision,
    /// The changes from this revision on stay readable, with the values that they replaced.
    pinned_from: Option<Revision>,
}

impl Retention {
    pub(super) fn new() -> Retention {
        Retention { compacted: NEVER_COMPACTED, pinned_from: None }
    }

    /// Returns the revision of the last compaction.
    pub(super) fn compacted(&self) -> Revision {
        self.compacted
    }

    pub(super) fn compact(&mut self, revision: Revision) {
        self.pinned_from = Some(self.first_with_previous_values());
        self.compacted = revision;
    }

    /// Discards all compacted history, even if the hub still needs it.
    pub(super) fn drop_pin(&mut self) {
        self.pinned_from = None;
    }

    /// Discards the compacted history that the hub no longer needs.
    pub(super) fn release_unneeded(&mut self, scan: &Scan) {
        // Until the hub knows of the last compaction, it may need more history than it reports.
        if scan.compacted < self.compacted {
            return;
        }

        self.pinned_from = match (self.pinned_from, scan.pinned_from) {
            // Discarded history cannot return, so the pin only moves forward.
            (Some(held), Some(requested)) => Some(held.max(requested)),
            _ => None,
        };
    }

    /// Returns whether the hub may read the changes from `scan.from` on.
    pub(super) fn allows(&self, scan: &Scan) -> bool {
        let first_revision = scan.from.main;
        if first_revision >= self.compacted {
            return true;
        }

        // The store may hold more compacted history than the hub has asked for. A scan must not get
        // that extra history, so it must start within both pins.
        let starts_within_held_pin = self.pinned_from.is_some_and(|held| first_revision >= held);
        let starts_within_requested_pin = scan.reads_pinned();
        starts_within_held_pin && starts_within_requested_pin
    }

    /// Returns whether the values that keys had just before `revision` are readable.
    pub(super) fn has_values_before(&self, revision: Revision) -> bool {
        revision >= self.first_with_previous_values()
    }

    /// A compaction keeps the changes of its own revision, but not the values that they replaced.
    fn first_with_previous_values(&self) -> Revision {
        let after_compaction = self.compacted.next();
        self.pinned_from.map_or(after_compaction, |held| held.min(after_compaction))
    }
}
