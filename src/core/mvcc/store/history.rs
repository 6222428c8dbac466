//! Reads the history for watches: all changes from a given revision on, in order.
//!
//! The history is the `revs` table, which holds one record per change of any key. It is read in
//! bounded *slices*, so that a watcher that is far behind does not delay other requests.

use solder_base::types::{KeyRange, KeyRev};

use super::{ReadError, RevRecord, SliceLimits, Store, StoreError, Table, format};

/// The keys whose history is read.
pub trait KeySet {
    fn contains(&self, key: &[u8]) -> bool;
}

impl KeySet for KeyRange {
    fn contains(&self, key: &[u8]) -> bool {
        KeyRange::contains(self, key)
    }
}

/// The changes that one call of `Store::history` has read.
pub struct HistorySlice {
    pub events: Vec<RevRecord>,
    /// Where the next slice starts: at an existing change, or at the next revision to be written.
    pub next: KeyRev,
    /// All changes so far have been read.
    pub done: bool,
}

impl Store {
    /// Reads the changes to a set of keys, starting at `from`. One revision's changes may be
    /// split across two slices. In that case `next` points to the revision's first unread change,
    /// never past its last change.
    ///
    /// Errors: `Compacted` if `from` is before the compacted revision. History is complete from
    /// that revision on.
    pub fn history(
        &self,
        from: KeyRev,
        keys: &impl KeySet,
        limits: SliceLimits,
    ) -> Result<HistorySlice, ReadError> {
        self.check_ready()?;
        self.check_not_compacted(from.main)?;
        Ok(self.read_history(from, keys, limits)?)
    }

    /// Like `history`, but for a reader that has pinned the revision before `from`. It works even
    /// if that revision has since been compacted.
    ///
    /// Errors: `Compacted` if the revision was not pinned and has been removed.
    pub fn history_pinned(
        &self,
        from: KeyRev,
        keys: &impl KeySet,
        limits: SliceLimits,
    ) -> Result<HistorySlice, ReadError> {
        self.check_removed(from.main)?;
        Ok(self.read_history(from, keys, limits)?)
    }

    /// Scans the records of all keys from `from` on, and keeps those in `keys`. `limits.rows`
    /// counts every record scanned, and `limits.bytes` only those kept. Even limits of 0 allow one
    /// record.
    fn read_history(
        &self,
        from: KeyRev,
        keys: &impl KeySet,
        limits: SliceLimits,
    ) -> Result<HistorySlice, StoreError> {
        let snapshot = self.db_snapshot()?;
        let mut rows = self.view(&*snapshot).scan(Table::Revs, &format::rev_key(from))?;

        let mut slice = HistorySlice { events: Vec::new(), next: from, done: false };
        let mut scanned = 0;
        let mut bytes = 0;
        while let Some((row, record)) = rows.next()? {
            let rev = format::decode_rev(row)?;
            // Changes after the newest revision belong to an unfinished command.
            if rev.main > self.revision() {
                break;
            }

            slice.next = rev;
            let is_full = scanned >= limits.rows.max(1) || bytes >= limits.bytes.max(1);
            if is_full {
                return Ok(slice);
            }

            scanned += 1;
            let event = format::decode_record(rev, record)?;
            if keys.contains(event.key) {
                bytes += event.weight_bytes();
                slice.events.push(event.into());
            }
        }

        slice.done = true;
        slice.next = slice.next.max(KeyRev { main: self.revision().next(), sub: 0 });
        Ok(slice)
    }
}
