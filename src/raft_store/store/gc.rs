//! Garbage collection (GC): deletes compacted versions from the database. It runs in slices, as
//! part of flushes.
//!
//! A compaction at revision C takes effect for readers immediately. GC later deletes what has
//! become unreachable. It walks `revs` in ascending order up to C. For each record, it deletes the
//! older versions of the same key, which no read can return any more. If the record is a tombstone,
//! it deletes the record too.
//!
//! For example, after a compaction at revision 8:
//!
//! ```text
//!   key a:   put 2, put 5, put 9     removes 2; a read at revision 8 still returns 5
//!   key b:   put 3, tombstone 6      removes both
//! ```
//!
//! The changes of revision C itself are kept, including tombstones, because the history from C on
//! must show all of C. The next compaction's walk starts at C again and handles them.
//!
//! - GC only starts once the database has everything up to the target revision, and the compaction
//!   itself.
//! - The walk never passes a pin, which is either a revision being read or the cursor of a
//!   transfer. If a tombstone were removed between two slices of a transfer, the receiver would
//!   keep the deleted put.
//!
//! `revs` holds one record per change, in order of revision. `keys` lists each key's versions under
//! the encoded key, its *prefix*. A *transfer* copies the records to another board in slices.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use solder_base::types::{Bug, Bugs, KeyRev, Revision};

use super::versions::{self, Versions};
use super::{StoreError, Table, Transaction, format};

/// The maximum records examined in one slice, so that a long walk over live records does not delay
/// a flush.
const RECORDS_PER_SLICE: u32 = 4096;

/// Deleting a version modifies about this many pages: its leaves in `revs` and `keys`, and their
/// parents.
const PAGES_PER_DELETE: u32 = 3;

/// The progress of GC. Kept in `meta`.
///
/// `cursor` and `target` drive the walk. `done` and `reach` are sent at the start of a transfer, so
/// that the receiver can tell whether it would miss a tombstone.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct GcProgress {
    /// GC is complete for all earlier records. This board has removed no tombstone at or after this
    /// position.
    pub(super) done: KeyRev,
    /// Tombstones before this position may be missing. It is only after `done` if this board
    /// received its records from a board that had removed them.
    pub(super) reach: KeyRev,
    /// The next record of the walk.
    cursor: KeyRev,
    /// The revision up to which the walk goes.
    target: Revision,
}

impl GcProgress {
    /// The progress of a board that has received its records in a transfer.
    pub(super) fn received(done: KeyRev, reach: KeyRev) -> GcProgress {
        GcProgress { done, reach, cursor: done, target: done.main }
    }

    /// Returns whether all versions replaced or deleted by changes up to `revision` have been
    /// removed. `done` cannot answer this, because it stops before the target revision's own
    /// changes.
    pub(super) fn has_passed(&self, revision: Revision) -> bool {
        self.cursor > KeyRev::end_of(revision)
    }

    /// Moves the walk to `cursor`. `done` follows, but not beyond the start of the target revision,
    /// whose own changes are kept.
    fn advance(&mut self, cursor: KeyRev) {
        let target_start = KeyRev { main: self.target, sub: 0 };
        self.cursor = cursor;
        self.done = self.done.max(cursor.min(target_start));
        self.reach = self.reach.max(self.done);
    }
}

/// Identifies a pin on a revision (see `Store::pin`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PinId(pub(super) u64);

/// Identifies an active transfer. The sender chooses the id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TransferId(pub u64);

/// The revisions and transfer cursors that GC must not pass.
#[derive(Debug, Default)]
pub(super) struct Pins {
    /// The number of the newest `PinId`.
    pub(super) last: u64,
    pub(super) revisions: BTreeMap<PinId, Revision>,
    pub(super) transfers: BTreeMap<TransferId, KeyRev>,
}

/// One slice of GC.
#[derive(Clone, Copy, Debug)]
pub(super) struct GcPlan {
    from: GcProgress,
    /// The walk stops before this record.
    until: KeyRev,
    deletes_max: u32,
}

impl GcPlan {
    /// Plans the next slice, if anything can be removed now. `compacted` is the compacted revision
    /// in the database.
    ///
    /// The target is the compacted revision, or the lowest pinned revision if that is lower. A
    /// higher target than before restarts the walk at `done`. The slice ends after the target
    /// revision, or after the lowest transfer cursor if that comes first.
    pub(super) fn next(
        progress: &GcProgress,
        compacted: Revision,
        pins: &Pins,
        pages_max: u32,
        bugs: Bugs,
    ) -> Option<GcPlan> {
        let mut target = compacted;
        for &pinned in pins.revisions.values() {
            target = target.min(pinned);
        }

        let mut from = *progress;
        if target > from.target {
            from.target = target;
            from.cursor = from.done;
        }

        let mut until = KeyRev::end_of(from.target).next();
        // Tests can enable a deliberate bug that ignores transfers.
        if !bugs.has(Bug::CompactPastTransfer) {
            for cursor in pins.transfers.values() {
                until = until.min(cursor.next());
            }
        }

        let has_work = from.target.0 > 0 && !from.has_passed(from.target) && from.cursor < until;
        if !has_work {
            return None;
        }

        let deletes_max = (pages_max / PAGES_PER_DELETE).max(1);
        Some(GcPlan { from, until, deletes_max })
    }

    pub(super) fn target(&self) -> Revision {
        self.from.target
    }

    /// Removes versions. Returns the progress, which must be stored in the same transaction.
    pub(super) fn run(&self, txn: &mut dyn Transaction) -> Result<GcProgress, StoreError> {
        let mut progress = self.from;
        let mut deletes = 0;
        for _ in 0..RECORDS_PER_SLICE {
            let next = next_record(txn, progress.cursor)?;
            let Some(record) = next.filter(|record| record.rev < self.until) else {
                progress.advance(self.until);
                return Ok(progress);
            };

            let budget = self.deletes_max - deletes;
            let obsolete = self.obsolete_versions(txn, &record, budget as usize)?;
            deletes += obsolete.revs.len() as u32;

            versions::remove(txn, &record.prefix, &obsolete.revs)?;
            for rev in obsolete.revs {
                delete_record(txn, &record.prefix, rev)?;
            }

            // The cursor stays at this record until all its obsolete versions are deleted.
            if !obsolete.is_complete {
                return Ok(progress);
            }
            progress.advance(record.rev.next());
        }
        Ok(progress)
    }

    /// Returns up to `max` versions that `record` makes obsolete, and whether that is all of them.
    ///
    /// A tombstone is only included in a complete result. If it were deleted before the older puts,
    /// reads would find the key again.
    fn obsolete_versions(
        &self,
        txn: &dyn Transaction,
        record: &GcRecord,
        max: usize,
    ) -> Result<ObsoleteVersions, StoreError> {
        let mut revs = Vec::new();
        for row in txn.scan(Table::Keys, &format::with_rev(record.prefix.clone(), record.rev))? {
            let (row, versions) = row?;
            let (prefix, first) = format::split_version_key(row)?;
            if prefix != record.prefix {
                break;
            }

            for found in Versions::parse(first, versions)? {
                let rev = found?.rev;
                if rev.main < self.target() && record.makes_obsolete(rev) {
                    revs.push(rev);
                }

                if revs.len() > max {
                    // The record itself and the oldest of these versions are left for the next
                    // slice.
                    revs.retain(|rev| *rev < record.rev);
                    revs.truncate(max);
                    return Ok(ObsoleteVersions { revs, is_complete: false });
                }
            }
        }

        Ok(ObsoleteVersions { revs, is_complete: true })
    }
}

/// Versions of one key that can be deleted.
struct ObsoleteVersions {
    /// Their positions, newest first.
    revs: Vec<KeyRev>,
    /// No further versions were left for the next slice.
    is_complete: bool,
}

/// The current record of the walk.
struct GcRecord {
    rev: KeyRev,
    prefix: Vec<u8>,
    tombstone: bool,
}

impl GcRecord {
    /// A record makes the older versions of its key obsolete. A tombstone is also obsolete itself.
    fn makes_obsolete(&self, rev: KeyRev) -> bool {
        rev < self.rev || (rev == self.rev && self.tombstone)
    }
}

/// Deletes a record of the key with this prefix. A damaged index could name another key's record,
/// and the digest of `revs` would then vouch for a table that has lost that key.
fn delete_record(txn: &mut dyn Transaction, prefix: &[u8], rev: KeyRev) -> Result<(), StoreError> {
    let row = format::rev_key(rev);
    let bytes = txn.get(Table::Revs, &row)?;
    let record = bytes.map(|bytes| format::decode_record(rev, bytes)).transpose()?;
    if !record.is_some_and(|record| format::is_prefix_of(prefix, record.key)) {
        return Err(StoreError::corrupt(format!("tables keys and revs differ at revision {rev}")));
    }
    txn.delete(Table::Revs, &row)
}

/// The first record at or after `from`.
fn next_record(txn: &dyn Transaction, from: KeyRev) -> Result<Option<GcRecord>, StoreError> {
    let Some((row, bytes)) = txn.seek(Table::Revs, &format::rev_key(from))? else {
        return Ok(None);
    };

    let rev = format::decode_rev(row)?;
    let record = format::decode_record(rev, bytes)?;
    Ok(Some(GcRecord { rev, prefix: format::key_prefix(record.key), tombstone: record.tombstone }))
}
