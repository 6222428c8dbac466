//! A transaction that records how it changes the digests.

use super::digest::{Digest, TableDigests};
use crate::store::{Row, Rows, Snapshot, StoreError, Table, Transaction};

pub(super) enum Change {
    /// `delta` is the new row's digest minus the old row's. `bytes` is the new row's size.
    Row {
        table: Table,
        key: Box<[u8]>,
        delta: Digest,
        bytes: usize,
    },
    Clear(Table),
}

impl Change {
    fn row(table: Table, key: &[u8], old: Option<&[u8]>, new: Option<&[u8]>) -> Change {
        let mut delta = new.map(|new| Digest::of_row(key, new)).unwrap_or_default();
        if let Some(old) = old {
            delta -= Digest::of_row(key, old);
        }

        let bytes = new.map_or(0, |new| key.len() + new.len());
        Change::Row { table, key: key.into(), delta, bytes }
    }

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

pub(super) struct TrackedTxn<'a> {
    pub(super) inner: &'a mut dyn Transaction,
    pub(super) changes: Vec<Change>,
}

impl Transaction for TrackedTxn<'_> {
    fn page_bytes(&self) -> Result<u32, StoreError> {
        self.inner.page_bytes()
    }

    fn put(&mut self, table: Table, key: &[u8], value: &[u8]) -> Result<(), StoreError> {
        self.changes.push(Change::row(table, key, self.inner.get(table, key)?, Some(value)));
        self.inner.put(table, key, value)
    }

    fn update(
        &mut self,
        table: Table,
        key: &[u8],
        old: Option<&[u8]>,
        value: &[u8],
    ) -> Result<(), StoreError> {
        self.changes.push(Change::row(table, key, old, Some(value)));
        self.inner.put(table, key, value)
    }

    fn delete(&mut self, table: Table, key: &[u8]) -> Result<(), StoreError> {
        self.changes.push(Change::row(table, key, self.inner.get(table, key)?, None));
        self.inner.delete(table, key)
    }

    fn clear(&mut self, table: Table) -> Result<(), StoreError> {
        self.changes.push(Change::Clear(table));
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
