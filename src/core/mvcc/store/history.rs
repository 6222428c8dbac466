//! Reads the history for watches: all changes from a given revision on, in order.
//!
//! The history is the `revs` table, which holds one record per change of any key. It is read in
//! bounded *slices*, so that a watcher that is far behind does not delay other requests.
//!
//! For a few single keys, the index finds the records. Otherwise all records are scanned.

use std::collections::BTreeMap;
use std::ops::Range;
use std::slice;

use solder_base::types::{Bytes, KeyRange, KeyRev};

use super::versions::Versions;
use super::view::View;
use super::{ReadError, RevRecord, SliceLimits, Store, StoreError, Table, format};

/// The keys whose history is read.
pub trait KeySet {
    fn contains(&self, key: &[u8]) -> bool;

    /// The keys to read instead, if they are few enough to look each one up.
    fn listed(&self) -> Option<&[Bytes]>;
}

impl KeySet for KeyRange {
    fn contains(&self, key: &[u8]) -> bool {
        KeyRange::contains(self, key)
    }

    fn listed(&self) -> Option<&[Bytes]> {
        self.is_single().then_some(slice::from_ref(&self.key))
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

    /// Even limits of 0 allow one record.
    fn read_history(
        &self,
        from: KeyRev,
        keys: &impl KeySet,
        limits: SliceLimits,
    ) -> Result<HistorySlice, StoreError> {
        let snapshot = self.db_snapshot()?;
        let view = self.view(&*snapshot);
        let limits = SliceLimits { rows: limits.rows.max(1), bytes: limits.bytes.max(1) };
        // Changes after the newest revision belong to an unfinished command.
        let end = KeyRev { main: self.revision().next(), sub: 0 };

        let (events, unread) = match keys.listed() {
            Some(listed) => look_up(view, from..end, listed, limits)?,
            None => scan(view, from..end, keys, limits)?,
        };
        Ok(HistorySlice { events, next: unread.unwrap_or(from.max(end)), done: unread.is_none() })
    }
}

/// The records of a slice, and the first change that the limits have left unread.
type Records = (Vec<RevRecord>, Option<KeyRev>);

/// Scans the records of all keys, and keeps those in `keys`. `limits.rows` counts every record
/// scanned, and `limits.bytes` only those kept.
fn scan(
    view: View<'_>,
    span: Range<KeyRev>,
    keys: &impl KeySet,
    limits: SliceLimits,
) -> Result<Records, StoreError> {
    let mut rows = view.scan(Table::Revs, &format::rev_key(span.start))?;

    let mut records = Vec::new();
    let mut scanned = 0;
    let mut bytes = 0;
    while let Some((row, record)) = rows.next()? {
        let rev = format::decode_rev(row)?;
        if rev >= span.end {
            break;
        }
        if scanned >= limits.rows || bytes >= limits.bytes {
            return Ok((records, Some(rev)));
        }

        scanned += 1;
        let record = format::decode_record(rev, record)?;
        if keys.contains(record.key) {
            bytes += record.weight_bytes();
            records.push(record.into());
        }
    }
    Ok((records, None))
}

/// Finds the changes of each key in the index, and reads only their records.
fn look_up(
    view: View<'_>,
    mut span: Range<KeyRev>,
    keys: &[Bytes],
    limits: SliceLimits,
) -> Result<Records, StoreError> {
    let prefixes: Vec<Vec<u8>> = keys.iter().map(|key| format::key_prefix(key)).collect();

    let mut changes = BTreeMap::new();
    let mut unread = None;
    for prefix in &prefixes {
        let mut rows = view.version_rows_from(prefix, span.start)?;
        while let Some((row, versions)) = rows.next()?
            && row.starts_with(prefix)
        {
            let oldest = format::decode_version_rev(row, prefix.len())?;
            if oldest >= span.end {
                break;
            }

            let visible = view.last_visible_in(oldest);
            for found in Versions::parse(oldest, versions)? {
                let found = found?;
                if found.rev <= visible && span.contains(&found.rev) {
                    changes.insert(found.rev, (prefix, found));
                }
            }

            // Only the oldest changes fit, so later rows and keys can stop earlier.
            while changes.len() > limits.rows as usize {
                unread = changes.pop_last().map(|(rev, _)| rev);
            }
            span.end = unread.unwrap_or(span.end);
        }
    }

    let mut records = Vec::new();
    let mut bytes = 0;
    for (rev, (prefix, found)) in changes {
        if bytes >= limits.bytes {
            return Ok((records, Some(rev)));
        }

        let record = view.record_under(prefix, &found)?;
        bytes += record.weight_bytes();
        records.push(record.into());
    }
    Ok((records, unread))
}
