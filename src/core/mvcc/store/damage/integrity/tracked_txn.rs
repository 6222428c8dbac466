//! A transaction that records how it changes the digests.

use std::ops::Range;

use super::digest::{Digest, TableDigests};
use crate::store::{Edit, Row, RowVisitor, Rows, Snapshot, StoreError, Table, Transaction};

pub(super) enum Change {
    /// `delta` is the new row's digest minus the old row's. `bytes` is the new row's size.
    Row {
        table: Table,
        delta: Digest,
        bytes: usize,
    },
    Clear(Table),
}

impl Change {
    pub(super) fn apply_to(&self, digests: &mut TableDigests) {
        match *self {
            Change::Row { table, delta, .. } => {
                if let Some(digest) = &mut digests[table as usize] {
                    *digest += delta;
                }
            }
            Change::Clear(table) => digests[table as usize] = Some(Digest::default()),
        }
    }
}

/// The changes of one transaction. Their keys share a buffer, which saves an allocation per row.
#[derive(Default)]
pub(super) struct Changes {
    /// Each change, and the position of its key in `keys`.
    list: Vec<(Change, Range<usize>)>,
    keys: Vec<u8>,
}

impl Changes {
    /// Returns each change with its row's key, which is empty for `Clear`.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&Change, &[u8])> {
        self.list.iter().map(|(change, key)| (change, &self.keys[key.clone()]))
    }

    fn push_row(&mut self, table: Table, key: &[u8], old: Option<&[u8]>, new: Option<&[u8]>) {
        let mut delta = new.map(|new| Digest::of_row(key, new)).unwrap_or_default();
        if let Some(old) = old {
            delta -= Digest::of_row(key, old);
        }

        let bytes = new.map_or(0, |new| key.len() + new.len());
        self.push(Change::Row { table, delta, bytes }, key);
    }

    fn push(&mut self, change: Change, key: &[u8]) {
        let start = self.keys.len();
        self.keys.extend_from_slice(key);
        self.list.push((change, start..self.keys.len()));
    }
}

pub(super) struct TrackedTxn<'a> {
    pub(super) inner: &'a mut dyn Transaction,
    pub(super) changes: Changes,
}

impl Transaction for TrackedTxn<'_> {
    fn page_bytes(&self) -> Result<u32, StoreError> {
        self.inner.page_bytes()
    }

    fn put(&mut self, table: Table, key: &[u8], value: &[u8]) -> Result<(), StoreError> {
        self.changes.push_row(table, key, self.inner.get(table, key)?, Some(value));
        self.inner.put(table, key, value)
    }

    fn update(
        &mut self,
        table: Table,
        key: &[u8],
        old: Option<&[u8]>,
        value: &[u8],
    ) -> Result<(), StoreError> {
        self.changes.push_row(table, key, old, Some(value));
        self.inner.update(table, key, old, value)
    }

    fn delete(&mut self, table: Table, key: &[u8]) -> Result<(), StoreError> {
        self.changes.push_row(table, key, self.inner.get(table, key)?, None);
        self.inner.delete(table, key)
    }

    fn edit(
        &mut self,
        table: Table,
        from: &[u8],
        editor: &mut RowVisitor<'_, Edit>,
    ) -> Result<(), StoreError> {
        self.inner.edit(table, from, &mut |key, old| {
            let edit = editor(key, old)?;
            let new = match &edit {
                Edit::Keep | Edit::Stop => return Ok(edit),
                Edit::Replace(new) => Some(&new[..]),
                Edit::Delete => None,
            };
            self.changes.push_row(table, key, Some(old), new);
            Ok(edit)
        })
    }

    fn clear(&mut self, table: Table) -> Result<(), StoreError> {
        self.changes.push(Change::Clear(table), &[]);
        self.inner.clear(table)
    }
}

impl Snapshot for TrackedTxn<'_> {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<&[u8]>, StoreError> {
        self.inner.get(table, key)
    }

    fn seek(&self, table: Table, key: &[u8]) -> Result<Option<Row<'_>>, StoreError> {
        self.inner.seek(table, key)
    }

    fn seek_before(&self, table: Table, key: &[u8]) -> Result<Option<Row<'_>>, StoreError> {
        self.inner.seek_before(table, key)
    }

    fn pages(&self, table: Table) -> Result<u64, StoreError> {
        self.inner.pages(table)
    }

    fn scan(&self, table: Table, key: &[u8]) -> Result<Rows<'_>, StoreError> {
        self.inner.scan(table, key)
    }
}
