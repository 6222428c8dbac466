//! Hashes all readable records up to a revision, in slices, so that boards can compare their data.
//! A *record* is one change of a key.
//!
//! Boards with the same compacted revision get the same hash, regardless of their page size and of
//! how far garbage collection has progressed. Compacted records are skipped even if they are still
//! in the database.
//!
//! A plain hash verifies only the checksums of the records that it reads. A *checked* hash has the
//! same value, but also checks the whole store, which finds missing rows and damage to other tables.

use crc32fast::Hasher;
use solder_base::types::{Error, KeyRev, Revision};

use super::damage::CheckedRead;
use super::view::View;
use super::{ReadError, RecordRef, SliceLimits, Store, StoreError, Table, format};

/// The progress of a hash computation.
pub struct HashCursor {
    revision: Revision,
    compacted: Revision,
    next: KeyRev,
    hasher: Hasher,
    /// `Store::wipes` when hashing started.
    wipes: u64,
    check: Option<CheckedRead>,
}

/// The result of a hash computation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RevisionHash {
    pub hash: u32,
    /// The last revision included in the hash.
    pub revision: Revision,
    /// The compacted revision when hashing started. Two hashes are only comparable if this is
    /// equal.
    pub compact_revision: Revision,
}

impl HashCursor {
    /// The revision that the caller must protect from garbage collection, with `Store::pin`, while
    /// the hash is computed.
    pub fn pinned(&self) -> Revision {
        self.compacted
    }

    fn finish(&self) -> RevisionHash {
        let hash = self.hasher.clone().finalize();
        RevisionHash { hash, revision: self.revision, compact_revision: self.compacted }
    }
}

impl Store {
    /// Starts hashing everything up to a revision. Revision 0 means the newest.
    pub fn hash_at(&self, revision: Revision) -> Result<HashCursor, Error> {
        self.check_ready()?;

        let revision = self.resolve_revision(revision)?;
        let compacted = self.compacted();
        Ok(HashCursor {
            revision,
            compacted,
            next: KeyRev::default(),
            hasher: Hasher::new(),
            wipes: self.wipes,
            check: None,
        })
    }

    /// Like `hash_at`, but the hash succeeds only if the store also passes a check.
    pub fn checked_hash_at(&self, revision: Revision) -> Result<HashCursor, Error> {
        Ok(HashCursor { check: Some(CheckedRead::new(self)), ..self.hash_at(revision)? })
    }

    /// Hashes the next slice of records. Returns `None` until the hash is complete.
    ///
    /// Errors: `Compacted` if the revision was not pinned and records still to be hashed were
    /// removed.
    pub fn hash(
        &self,
        cursor: &mut HashCursor,
        limits: SliceLimits,
    ) -> Result<Option<RevisionHash>, ReadError> {
        self.check_removed(cursor.compacted)?;
        self.check_not_wiped(cursor.wipes)?;

        let is_at_end = self.hash_slice(cursor, limits)?;
        let is_done = match &mut cursor.check {
            Some(check) => check.after_slice(self, cursor.next, is_at_end)?,
            None => is_at_end,
        };
        Ok(is_done.then(|| cursor.finish()))
    }

    /// Returns whether all records are hashed.
    fn hash_slice(&self, cursor: &mut HashCursor, limits: SliceLimits) -> Result<bool, StoreError> {
        let snapshot = self.db_snapshot()?;
        let view = self.view(&*snapshot);
        let mut rows = view.scan(Table::Revs, &format::rev_key(cursor.next))?;

        // Once GC is done, every record is readable. A checked hash does not rely on that.
        let is_all_readable = cursor.check.is_none() && self.is_gc_done(cursor.compacted);

        let mut read_bytes = 0;
        for _ in 0..limits.rows.max(1) {
            let Some((row, bytes)) = rows.next()? else { return Ok(true) };
            let rev = format::decode_rev(row)?;
            if rev.main > cursor.revision {
                return Ok(true);
            }

            cursor.next = rev.next();
            let record = format::decode_record(rev, bytes)?;
            if is_all_readable || is_readable(&view, cursor.compacted, &record)? {
                cursor.hasher.update(row);
                cursor.hasher.update(bytes);
            }

            read_bytes += bytes.len() as u64;
            if read_bytes >= limits.bytes {
                break;
            }
        }

        Ok(false)
    }
}

/// Returns whether a read at the compacted revision or later can return this record.
///
/// All records from the compacted revision on are readable. An older record is readable only if it
/// is a put that was still its key's newest version at the compacted revision.
pub(super) fn is_readable(
    view: &View<'_>,
    compacted: Revision,
    record: &RecordRef<'_>,
) -> Result<bool, StoreError> {
    if record.rev.main >= compacted {
        return Ok(true);
    }

    let newest = view.newest_at(record.key, KeyRev::end_of(compacted))?;
    Ok(!record.tombstone && newest.is_some_and(|newest| newest.rev == record.rev))
}
