//! Exports all readable data as of one applied entry, in slices. Backup snapshots are built from an
//! export.
//!
//! Members, leases and the global state are read when the export starts. Records (changes of keys)
//! written after that have later revisions and are skipped. Compacted records are skipped too, even
//! if they are still in the database. As a result:
//!
//! - The export does not depend on how far garbage collection has progressed.
//! - An exported put never lacks the tombstone that deletes it.
//! - Boards with the same state produce the same export.
//!
//! Pin the revision `ExportCursor::pinned` for the duration of the export, so that its records stay
//! readable.

use solder_base::types::{KeyRev, Revision};

use super::damage::CheckedRead;
use super::hash::is_readable;
use super::{ReadError, RevRecord, SliceLimits, Store, Table, TransferTail, format};

/// The position of an export.
#[derive(Debug)]
pub struct ExportCursor {
    revision: Revision,
    compacted: Revision,
    next: KeyRev,
    /// `Store::wipes` when the export started.
    wipes: u64,
    check: CheckedRead,
}

/// A batch of exported records, in ascending order of revision.
pub struct ExportSlice {
    pub records: Vec<RevRecord>,
    /// There are no more records, and the store has passed a check.
    pub done: bool,
}

impl ExportCursor {
    /// The revision that must be pinned.
    pub fn pinned(&self) -> Revision {
        self.compacted
    }
}

impl Store {
    /// Starts an export. The returned tail holds everything except the records: members, leases and
    /// the global state.
    pub fn export(&self) -> Result<(TransferTail, ExportCursor), ReadError> {
        self.check_ready()?;

        let tail = self.transfer_tail()?;
        let cursor = ExportCursor {
            revision: tail.revision,
            compacted: tail.compacted,
            next: KeyRev::default(),
            wipes: self.wipes,
            check: CheckedRead::new(self),
        };
        Ok((tail, cursor))
    }

    /// Reads the next slice. It may have few or no records if most of the scanned ones are
    /// compacted. The last slices only check the store.
    ///
    /// Errors: `Compacted` if the revision was not pinned and records still to be exported were
    /// removed; `NotReady` while this store is receiving a copy of the leader's store.
    pub fn export_slice(
        &self,
        cursor: &mut ExportCursor,
        limits: SliceLimits,
    ) -> Result<ExportSlice, ReadError> {
        self.check_removed(cursor.compacted)?;
        self.check_not_wiped(cursor.wipes)?;

        let mut slice = self.read_export_slice(cursor, limits)?;
        slice.done = cursor.check.after_slice(self, cursor.next, slice.done)?;
        Ok(slice)
    }

    fn read_export_slice(
        &self,
        cursor: &mut ExportCursor,
        limits: SliceLimits,
    ) -> Result<ExportSlice, ReadError> {
        let snapshot = self.db_snapshot()?;
        let view = self.view(&*snapshot);
        let mut rows = view.scan(Table::Revs, &format::rev_key(cursor.next))?;

        let mut records = Vec::new();
        let mut bytes = 0;
        for _ in 0..limits.rows.max(1) {
            let Some((row, record)) = rows.next()? else {
                return Ok(ExportSlice { records, done: true });
            };
            let rev = format::decode_rev(row)?;
            if rev.main > cursor.revision {
                return Ok(ExportSlice { records, done: true });
            }

            cursor.next = rev.next();
            let record = format::decode_record(rev, record)?;
            if is_readable(&view, cursor.compacted, &record)? {
                bytes += record.weight_bytes();
                records.push(record.into());
            }
            if bytes >= limits.bytes {
                break;
            }
        }

        Ok(ExportSlice { records, done: false })
    }
}
