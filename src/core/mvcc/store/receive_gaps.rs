//! Finds records that the sender of a transfer has skipped. Versions before 0.4 do not check their
//! stores, so they send a damaged store as if it were complete.
//!
//! Compaction also removes records, so a gap only counts if it is after the compacted revision.
//! That revision arrives with the tail. Until then, the newest gap is kept in `meta`.

use solder_base::types::{KeyRev, Revision};

use super::format::Version;
use super::{RevRecord, TransferTail};

pub(super) struct GapFinder {
    /// The receiver's revision before the transfer.
    pub(super) own_revision: Revision,
    /// The newest revision at which history is incomplete.
    pub(super) newest_gap: Option<Revision>,
}

impl GapFinder {
    /// `cursor` is the position before `record`, and `replaced` is the last version of its key.
    pub(super) fn on_record(&mut self, cursor: KeyRev, record: &RevRecord, replaced: Version) {
        let follows_replaced = match (record.tombstone, replaced.tombstone) {
            (true, was_deleted) => !was_deleted,
            (false, true) => record.version == 1,
            (false, false) => record.version == replaced.version.saturating_add(1),
        };

        let KeyRev { main, sub } = record.rev;
        if !follows_replaced {
            self.newest_gap = Some(main);
        } else if sub > 0 && record.rev != cursor.next() {
            self.on_skipped(main);
        } else if sub == 0 && main.0 - 1 > cursor.main.0 {
            self.on_skipped(Revision(main.0 - 1));
        }
    }

    pub(super) fn has_gap(mut self, cursor: KeyRev, tail: &TransferTail) -> bool {
        if cursor.main < tail.revision {
            self.on_skipped(tail.revision);
        }
        self.newest_gap.is_some_and(|gap| gap > tail.compacted)
    }

    /// A restore can leave revisions without records. A receiver that had any of the cluster's
    /// data was already past those revisions.
    fn on_skipped(&mut self, revision: Revision) {
        if self.own_revision > Revision(1) && revision > self.own_revision {
            self.newest_gap = Some(revision);
        }
    }
}
