//! The pending layers: in-memory changes that were applied but are not yet flushed to the database.
//!
//! ```text
//!   apply -> active -freeze-> frozen .. frozen -flush-> database
//!            newest                   oldest
//! ```
//!
//! - A *frozen* layer takes no more changes. It carries the store's state after its last Raft
//!   entry, and the progress of a partly applied command if there is one (see `partial_apply`).
//! - A deleted row is stored as a marker, which hides that row in older layers.
//! - Rows of `keys` and `revs` are only ever added. A new row is newer than all rows in older
//!   layers.
//!
//! `revs` holds one record per change, and `keys` indexes those records by key. Each layer also
//! estimates how many database pages its changes will touch, so that a flush can limit the size of
//! its transactions.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;
use std::sync::Arc;
use std::{iter, mem};

use super::Table;
use super::format::REV_BYTES;
use super::state::AppliedState;

/// The memory overhead of one row change: two allocations with their headers, and a slot in the
/// tree (half empty at worst). A put changes two rows, or three with a lease: about 430 bytes for a
/// 16-byte key and a 128-byte value.
const CHANGE_OVERHEAD_BYTES: u64 = 112;

/// Two rows that are at least this many bytes apart are assumed to be on different pages.
pub(super) const PAGE_GAP_BYTES: u64 = 2048;

/// The ratio of page bytes to row bytes. Pages are half full at worst.
const PAGE_FILL_FACTOR: u64 = 2;

/// Estimates how many database pages a set of changes will touch.
#[derive(Debug, Default)]
struct PageEstimate {
    /// The number of changes far from any other. In a large table, each of them touches its own
    /// page.
    scattered: u64,
    /// The size of the changes that are near another change, including the rows between them.
    near_bytes: u64,
    /// The size of all changes.
    bytes: u64,
}

impl PageEstimate {
    fn add(&mut self, bytes: u64, gap_bytes: u64) {
        self.bytes += bytes;
        if gap_bytes < PAGE_GAP_BYTES {
            self.near_bytes += PAGE_FILL_FACTOR * (gap_bytes + bytes);
        } else {
            self.scattered += 1;
        }
    }

    fn pages(&self, page_bytes: u64) -> u64 {
        self.scattered + self.near_bytes / page_bytes
    }
}

/// The per-row overhead in a database page.
const ROW_OVERHEAD_BYTES: u64 = 16;

/// A row of a layer. A row without a value is a deletion marker.
pub(super) type LayerRow<'a> = (&'a [u8], Option<&'a [u8]>);

type LayerTable = BTreeMap<Box<[u8]>, Option<Box<[u8]>>>;

/// A row of `revs`.
#[derive(Debug)]
struct RecordRow {
    key: [u8; REV_BYTES],
    value: Box<[u8]>,
}

impl RecordRow {
    fn as_row(&self) -> LayerRow<'_> {
        (&self.key, Some(&self.value))
    }
}

/// The row changes of consecutive entries.
#[derive(Debug, Default)]
pub(super) struct Layer {
    /// The tree of `revs` stays empty.
    tables: [LayerTable; Table::ALL.len()],
    /// The rows of `revs`. They arrive in order, so they need no tree.
    records: Vec<RecordRow>,
    /// The memory that the layer uses.
    bytes: u64,
    /// The changes to `keys`.
    keys: PageEstimate,
    /// The changes to the small tables: all except `keys` and `revs`.
    small_tables: PageEstimate,
    /// The state after this layer. Set when the layer is frozen.
    as_of: Option<AppliedState>,
}

impl Layer {
    /// Sets a row, or marks it as deleted. `gap_bytes` is its distance from a previously changed
    /// row of the same table, and is used to estimate the pages that a flush writes.
    pub(super) fn set(
        &mut self,
        table: Table,
        key: Vec<u8>,
        value: Option<Vec<u8>>,
        gap_bytes: u64,
    ) {
        let bytes = (key.len() + value.as_ref().map_or(0, Vec::len)) as u64;
        match table {
            Table::Revs => unreachable!("records are added by `push_record`"),
            Table::Keys => self.keys.add(bytes + ROW_OVERHEAD_BYTES, gap_bytes),
            _ => self.small_tables.add(bytes + ROW_OVERHEAD_BYTES, gap_bytes),
        }
        self.bytes += bytes + CHANGE_OVERHEAD_BYTES;

        let value = value.map(Vec::into_boxed_slice);
        self.tables[table as usize].insert(key.into_boxed_slice(), value);
    }

    /// Appends a row to `revs`. A flush measures records by their bytes, and needs no estimate.
    pub(super) fn push_record(&mut self, key: [u8; REV_BYTES], value: Vec<u8>) {
        assert!(self.records.last().is_none_or(|last| last.key < key), "a record is out of order");

        self.bytes += (key.len() + value.len()) as u64 + CHANGE_OVERHEAD_BYTES;
        self.records.push(RecordRow { key, value: value.into() });
    }

    /// The records before `key`, and the rest. Both are empty unless `table` is `revs`.
    fn split_records(&self, table: Table, key: &[u8]) -> (&[RecordRow], &[RecordRow]) {
        if table != Table::Revs {
            return (&[], &[]);
        }
        self.records.split_at(self.records.partition_point(|record| &record.key[..] < key))
    }

    /// Returns `None` if this layer has not changed the row, and `Some(None)` if it has deleted the
    /// row.
    pub(super) fn get(&self, table: Table, key: &[u8]) -> Option<Option<&[u8]>> {
        if let (_, [record, ..]) = self.split_records(table, key)
            && record.key == key
        {
            return Some(Some(&record.value));
        }
        self.tables[table as usize].get(key).map(Option::as_deref)
    }

    /// The rows at or after `key`, including markers.
    pub(super) fn rows_from<'a>(
        &'a self,
        table: Table,
        key: &[u8],
    ) -> impl DoubleEndedIterator<Item = LayerRow<'a>> + Clone + use<'a> {
        let bounds = (Bound::Included(key), Bound::Unbounded);
        let rows = self.tables[table as usize].range::<[u8], _>(bounds);
        let rows = rows.map(|(key, value)| (&**key, value.as_deref()));

        let (_, records) = self.split_records(table, key);
        rows.chain(records.iter().map(RecordRow::as_row))
    }

    /// The rows before `key`, including markers, in descending order.
    pub(super) fn rows_before<'a>(
        &'a self,
        table: Table,
        key: &[u8],
    ) -> impl Iterator<Item = LayerRow<'a>> + use<'a> {
        let bounds = (Bound::Unbounded, Bound::Excluded(key));
        let rows = self.tables[table as usize].range::<[u8], _>(bounds);
        let rows = rows.map(|(key, value)| (&**key, value.as_deref()));

        let (records, _) = self.split_records(table, key);
        rows.chain(records.iter().map(RecordRow::as_row)).rev()
    }

    pub(super) fn rows(
        &self,
        table: Table,
    ) -> impl DoubleEndedIterator<Item = LayerRow<'_>> + Clone {
        self.rows_from(table, &[])
    }

    /// Estimates the average page bytes written per change to `keys`, given that the table has
    /// `table_pages` pages.
    pub(super) fn key_weight_bytes(&self, page_bytes: u64, table_pages: u64) -> u64 {
        // A flush cannot touch more pages than the table has, plus the pages that the new rows
        // fill.
        let pages_max = table_pages + PAGE_FILL_FACTOR * self.keys.bytes / page_bytes;
        let pages = self.keys.pages(page_bytes).min(pages_max);

        let rows = self.tables[Table::Keys as usize].len() as u64;
        pages * page_bytes / rows.max(1)
    }

    /// Estimates how many pages the changes to the small tables touch.
    pub(super) fn small_pages(&self, page_bytes: u64) -> u64 {
        self.small_tables.pages(page_bytes)
    }

    /// The state after this layer. Only frozen layers have one.
    pub(super) fn as_of(&self) -> &AppliedState {
        self.as_of.as_ref().expect("the layer is frozen")
    }
}

#[derive(Debug, Default)]
pub(super) struct PendingLayers {
    /// The layer that receives new changes.
    pub(super) active: Layer,
    /// The frozen layers, oldest first. The oldest is flushed next.
    pub(super) frozen: VecDeque<Arc<Layer>>,
    frozen_bytes: u64,
}

impl PendingLayers {
    /// Iterates over all layers, newest first.
    pub(super) fn layers(&self) -> impl Iterator<Item = &Layer> {
        let frozen = self.frozen.iter().rev().map(Arc::as_ref);
        iter::once(&self.active).chain(frozen)
    }

    pub(super) fn bytes(&self) -> u64 {
        self.active.bytes + self.frozen_bytes
    }

    /// Freezes the active layer. `as_of` is the state after it.
    pub(super) fn freeze(&mut self, as_of: AppliedState) {
        let mut layer = mem::take(&mut self.active);
        if let Some(partial_apply) = &as_of.partial_apply {
            layer.bytes += partial_apply.weight_bytes();
        }
        layer.as_of = Some(as_of);

        self.frozen_bytes += layer.bytes;
        self.frozen.push_back(Arc::new(layer));
    }

    /// Drops the oldest frozen layer once it is in the database.
    pub(super) fn drop_oldest(&mut self) -> Arc<Layer> {
        let layer = self.frozen.pop_front().expect("a flush was of a frozen layer");
        self.frozen_bytes -= layer.bytes;
        layer
    }
}
