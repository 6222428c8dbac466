//! A merged view of the pending layers and the database. The newest layer wins, and deletion
//! markers hide older rows.
//!
//! The pending layers are in-memory changes that have not been flushed yet. Besides plain row
//! lookups and scans, the view finds the version of a key at a position in history, and reads
//! leases.
//!
//! The `revs` table holds one record, with the value, per change. The `keys` table lists each key's
//! versions, newest first. Its row key is the encoded user key (the *prefix*), followed by a
//! revision. A row in the database may pack several versions, none older than that revision.
//!
//! A position in history is a `KeyRev`: a revision, and the index of a change within it. A
//! *tombstone* is a version that records the deletion of a user's key. Unlike a deletion marker, it
//! is an ordinary part of history.

use std::cmp::Reverse;

use solder_base::types::{KeyRev, LeaseId, Revision};

use super::format::{self, Version};
use super::layer::{LayerRow, PendingLayers};
use super::versions::Versions;
use super::{Lease, RecordRef, Row, Rows, Snapshot, StoreError, Table};

#[derive(Clone, Copy)]
pub(super) struct View<'a> {
    pub(super) pending: &'a PendingLayers,
    /// A snapshot of the database.
    pub(super) base: &'a dyn Snapshot,
}

/// A version of a key, without its value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct KeyVersion {
    pub(super) rev: KeyRev,
    pub(super) version: Version,
}

impl<'a> View<'a> {
    pub(super) fn get(&self, table: Table, key: &[u8]) -> Result<Option<&'a [u8]>, StoreError> {
        for layer in self.pending.layers() {
            if let Some(value) = layer.get(table, key) {
                return Ok(value);
            }
        }
        self.base.get(table, key)
    }

    /// The last row before `key`.
    pub(super) fn seek_before(
        &self,
        table: Table,
        key: &[u8],
    ) -> Result<Option<Row<'a>>, StoreError> {
        self.scan_before(table, key)?.next()
    }

    /// The first row of `keys` at or after `key`. This relies on two facts: layers never delete
    /// from `keys`, and no version is in two layers.
    pub(super) fn seek_version(&self, key: &[u8]) -> Result<Option<Row<'a>>, StoreError> {
        let mut first = self.base.seek(Table::Keys, key)?;
        for layer in self.pending.layers() {
            if let Some((row, Some(value))) = layer.rows_from(Table::Keys, key).next()
                && first.is_none_or(|(first, _)| row < first)
            {
                first = Some((row, value));
            }
        }
        Ok(first)
    }

    /// All rows at or after `key`.
    pub(super) fn scan(&self, table: Table, key: &[u8]) -> Result<MergedRows<'a>, StoreError> {
        let layers = self.pending.layers().map(|layer| layer.rows_from(table, key));
        let mut sources: Vec<_> = layers.filter_map(MergeSource::from_layer).collect();
        sources.push(MergeSource::from_base(self.base.scan(table, key)?)?);

        Ok(MergedRows { sources, is_descending: false })
    }

    /// All rows before `key`, in descending order.
    pub(super) fn scan_before(
        &self,
        table: Table,
        key: &[u8],
    ) -> Result<MergedRows<'a>, StoreError> {
        let layers = self.pending.layers().map(|layer| layer.rows_before(table, key));
        let mut sources: Vec<_> = layers.filter_map(MergeSource::from_layer).collect();
        sources.push(MergeSource::from_base(self.base.scan_before(table, key)?)?);

        Ok(MergedRows { sources, is_descending: true })
    }

    /// The newest version of `key` at or before `at`. It may be a tombstone.
    pub(super) fn newest_at(
        &self,
        key: &[u8],
        at: KeyRev,
    ) -> Result<Option<KeyVersion>, StoreError> {
        let prefix = format::key_prefix(key);
        let prefix_len = prefix.len();
        self.newest_from(&format::with_rev(prefix, at), prefix_len, at)
    }

    /// Like `newest_at`, but takes the encoded row key to seek to: a prefix of `prefix_len` bytes,
    /// followed by `at`.
    pub(super) fn newest_from(
        &self,
        from: &[u8],
        prefix_len: usize,
        at: KeyRev,
    ) -> Result<Option<KeyVersion>, StoreError> {
        let prefix = &from[..prefix_len];

        // A layer's versions are newer than those in older layers, so the first match is the newest
        // version.
        for layer in self.pending.layers() {
            if let Some((key, Some(value))) = layer.rows_from(Table::Keys, from).next()
                && key.starts_with(prefix)
            {
                let first = format::decode_version_rev(key, prefix_len)?;
                return self.newest_in(first, value, at);
            }
        }

        match self.base.seek(Table::Keys, from)? {
            Some((key, value)) if key.starts_with(prefix) => {
                let first = format::decode_version_rev(key, prefix_len)?;
                self.newest_in(first, value, at)
            }
            _ => Ok(None),
        }
    }

    /// The newest version in a row of `keys` that is not newer than `at`. `first`: the revision in
    /// the row's key.
    pub(super) fn newest_in(
        &self,
        first: KeyRev,
        versions: &[u8],
        at: KeyRev,
    ) -> Result<Option<KeyVersion>, StoreError> {
        Versions::parse(first, versions)?.at(at.min(self.last_visible_in(first)))
    }

    /// The last position that counts in the row of `keys` that starts at `first`.
    ///
    /// An interrupted flush may have added versions to a database row. They come after the last
    /// change that was completely flushed, and must be ignored. The limit must not apply to the
    /// rows of pending layers, which all start after it.
    pub(super) fn last_visible_in(&self, first: KeyRev) -> KeyRev {
        let last_flushed = self.base.state();
        if first <= last_flushed { last_flushed } else { KeyRev::end_of(Revision(i64::MAX)) }
    }

    /// The rows of a key from old to new, starting with the one that covers `from`. The rows of
    /// earlier keys follow.
    pub(super) fn version_rows_from(
        &self,
        prefix: &[u8],
        from: KeyRev,
    ) -> Result<MergedRows<'a>, StoreError> {
        let position = format::with_rev(prefix.to_vec(), from);
        let end = match self.seek_version(&position)? {
            Some((row, _)) if row.starts_with(prefix) => [row, &[0]].concat(),
            _ => position,
        };
        self.scan_before(Table::Keys, &end)
    }

    /// The version of `key` at position `at`, or `None` if the key does not exist there.
    pub(super) fn live_at(&self, key: &[u8], at: KeyRev) -> Result<Option<KeyVersion>, StoreError> {
        Ok(self.newest_at(key, at)?.filter(|found| !found.version.tombstone))
    }

    pub(super) fn record(&self, rev: KeyRev) -> Result<Option<RecordRef<'a>>, StoreError> {
        let row = self.get(Table::Revs, &format::rev_key(rev))?;
        row.map(|bytes| format::decode_record(rev, bytes)).transpose()
    }

    /// The record that belongs to a row of `keys`.
    pub(super) fn record_of(&self, found: &KeyVersion) -> Result<RecordRef<'a>, StoreError> {
        let record = self.indexed_record(found.rev)?;
        if KeyVersion::from_record(&record) == *found { Ok(record) } else { Err(mismatch(found)) }
    }

    /// Like `record_of`, but also checks that the record has the key of the row.
    pub(super) fn record_under(
        &self,
        prefix: &[u8],
        found: &KeyVersion,
    ) -> Result<RecordRef<'a>, StoreError> {
        let record = self.record_of(found)?;
        if format::is_prefix_of(prefix, record.key) { Ok(record) } else { Err(mismatch(found)) }
    }

    /// The record at a position that was read from `keys`, so it must exist.
    pub(super) fn indexed_record(&self, rev: KeyRev) -> Result<RecordRef<'a>, StoreError> {
        self.record(rev)?.ok_or_else(|| StoreError::Corrupt {
            what: format!("table keys names revision {rev}, but table revs has no such record"),
        })
    }

    pub(super) fn lease(&self, id: LeaseId) -> Result<Option<Lease>, StoreError> {
        let row = self.get(Table::Leases, &format::lease_key(id))?;
        row.map(|bytes| format::decode_plain("a lease", bytes)).transpose()
    }

    /// Returns up to `rows` of the lease's keys, in order, starting after the key `after`.
    pub(super) fn lease_keys(
        &self,
        id: LeaseId,
        after: Option<&[u8]>,
        rows: usize,
    ) -> Result<Vec<&'a [u8]>, StoreError> {
        let lease = format::lease_key(id);
        let mut from = format::lease_keys_row(id, after.unwrap_or_default());
        if after.is_some() {
            // Appending a zero byte gives the smallest key after `after`.
            from.push(0);
        }

        let mut keys = Vec::new();
        let mut scan = self.scan(Table::LeaseKeys, &from)?;
        while keys.len() < rows {
            let Some((row, _)) = scan.next()? else { break };
            let Some(key) = row.strip_prefix(&lease) else { break };
            keys.push(key);
        }
        Ok(keys)
    }
}

fn mismatch(found: &KeyVersion) -> StoreError {
    StoreError::corrupt(format!("the tables keys and revs disagree about revision {}", found.rev))
}

impl KeyVersion {
    /// Extracts the version from a record.
    pub(super) fn from_record(record: &RecordRef<'_>) -> KeyVersion {
        let RecordRef { rev, create, version, lease, tombstone, .. } = *record;
        KeyVersion { rev, version: Version { tombstone, create, version, lease } }
    }

    /// Builds a record with an empty value from the fields that `keys` stores.
    pub(super) fn without_value<'k>(&self, key: &'k [u8]) -> RecordRef<'k> {
        let Version { tombstone, create, version, lease } = self.version;
        RecordRef { rev: self.rev, key, value: &[], create, version, lease, tombstone }
    }
}

/// Merges the rows of all layers and the database, in key order.
pub(super) struct MergedRows<'a> {
    /// The newest layer comes first.
    sources: Vec<MergeSource<'a>>,
    is_descending: bool,
}

/// The remaining rows of one layer or of the database.
struct MergeSource<'a> {
    /// The next row, or `None` at the end.
    head: Option<LayerRow<'a>>,
    rest: SourceRows<'a>,
}

enum SourceRows<'a> {
    Layer(Box<dyn Iterator<Item = LayerRow<'a>> + 'a>),
    Base(Rows<'a>),
}

impl<'a> MergedRows<'a> {
    /// Returns the next row that is not deleted.
    pub(super) fn next(&mut self) -> Result<Option<Row<'a>>, StoreError> {
        if let [base] = &mut self.sources[..] {
            return base.take();
        }

        loop {
            let heads = self.sources.iter().filter_map(|source| source.head);
            // `min_by_key` returns the first of equal rows, which is the newest layer's.
            let next = if self.is_descending {
                heads.min_by_key(|&(key, _)| Reverse(key))
            } else {
                heads.min_by_key(|&(key, _)| key)
            };
            let Some((key, value)) = next else { return Ok(None) };

            for source in &mut self.sources {
                if source.head.is_some_and(|(head, _)| head == key) {
                    source.advance()?;
                }
            }

            if let Some(value) = value {
                return Ok(Some((key, value)));
            }
        }
    }
}

impl<'a> MergeSource<'a> {
    /// Returns `None` if there are no rows.
    fn from_layer(mut rows: impl Iterator<Item = LayerRow<'a>> + 'a) -> Option<MergeSource<'a>> {
        let head = rows.next()?;
        Some(MergeSource { head: Some(head), rest: SourceRows::Layer(Box::new(rows)) })
    }

    fn from_base(rows: Rows<'a>) -> Result<MergeSource<'a>, StoreError> {
        let mut source = MergeSource { head: None, rest: SourceRows::Base(rows) };
        source.advance()?;
        Ok(source)
    }

    /// Takes the next row when the database is the only source. The database has no deletion
    /// markers.
    fn take(&mut self) -> Result<Option<Row<'a>>, StoreError> {
        let row = match self.head {
            Some((key, Some(value))) => Some((key, value)),
            _ => None,
        };
        self.advance()?;
        Ok(row)
    }

    fn advance(&mut self) -> Result<(), StoreError> {
        self.head = match &mut self.rest {
            SourceRows::Layer(rows) => rows.next(),
            SourceRows::Base(rows) => {
                let row = rows.next().transpose()?;
                row.map(|(key, value)| (key, Some(value)))
            }
        };
        Ok(())
    }
}
