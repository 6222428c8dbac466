//! Checks that a member restores its commit index when it restarts.
//!
//! A commit marker is a WAL record that says that an entry is committed. A member that restarts and
//! finds no leader can serve only what it knows to be committed. If it ignored a marker, its
//! serializable reads would go back in time.

use solder_base::types::{EntryId, Index};

use super::CheckResult;
use super::violation::bail;

/// Tracks the markers on one member's disk, across restarts.
#[derive(Clone, Copy, Debug, Default)]
pub struct CommitMarkerChecker {
    /// The synced marker with the highest index. A restart must restore at least this index.
    highest: EntryId,
}

impl CommitMarkerChecker {
    /// Checks and records a synced marker. `is_durable` returns whether an entry is on the disk.
    pub fn on_marker_synced(
        &mut self,
        marker: EntryId,
        is_durable: impl Fn(EntryId) -> bool,
    ) -> CheckResult {
        if !is_durable(marker) {
            bail!(EntryNotDurable, "marked {marker} as committed, but it is not on the disk");
        }
        if marker.index == self.highest.index && marker != self.highest {
            bail!(ConflictingCommitMarkers, "marked both {} and {marker}", self.highest);
        }

        // A member that is receiving a snapshot may write a lower marker than before.
        if marker.index > self.highest.index {
            self.highest = marker;
        }
        Ok(())
    }

    /// Checks the commit index of a member that has just started, and is not receiving a snapshot.
    pub fn check_start(&self, commit: Index) -> CheckResult {
        if commit < self.highest.index {
            let marker = self.highest;
            bail!(CommitMarkerIgnored, "started with commit index {commit}; disk marks {marker}");
        }
        Ok(())
    }
}
