//! The references to rows that are sorted in place of the rows themselves, and their order.
//!
//! A reference has a fixed size, however long its key and value are:
//!
//! ```text
//! | 0 .. 8      | 8 .. 20                                      |
//! | number (LE) | position in history, as in `format::rev_key` |
//! ```

use std::cmp::Ordering;

use solder_base::types::{KeyRev, SortOrder, SortTarget};

use crate::store::slice_reader::SliceReader;
use crate::store::view::KeyVersion;
use crate::store::{RecordRef, StoreError, format};

#[derive(Clone, Copy)]
pub(super) struct RowRef {
    /// The revision or version to sort by. In a sort by value, it stands for the first eight bytes,
    /// which decide many comparisons without a lookup.
    number: i64,
    pub(super) rev: KeyRev,
}

/// A reference with everything that a comparison needs. It lasts for one slice.
pub(super) struct SortKey<'a> {
    pub(super) row: RowRef,
    /// Borrowed from the store. Only a sort by value loads it.
    value: Option<&'a [u8]>,
}

impl RowRef {
    pub(super) const BYTES: usize = size_of::<i64>() + format::REV_BYTES;

    pub(super) fn new(found: &KeyVersion, target: SortTarget) -> RowRef {
        let number = match target {
            SortTarget::Version => found.version.version,
            SortTarget::Create => found.version.create.0,
            SortTarget::Mod => found.rev.main.0,
            SortTarget::Value | SortTarget::Key => 0,
        };
        RowRef { number, rev: found.rev }
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.number.to_le_bytes());
        out.extend_from_slice(&format::rev_key(self.rev));
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<RowRef, StoreError> {
        let (number, rev) = bytes.split_first_chunk().expect("references are read whole");
        Ok(RowRef { number: i64::from_le_bytes(*number), rev: format::decode_rev(rev)? })
    }
}

impl<'a> SortKey<'a> {
    pub(super) fn new(row: RowRef) -> SortKey<'a> {
        SortKey { row, value: None }
    }

    pub(super) fn by_value(record: &RecordRef<'a>) -> SortKey<'a> {
        let mut start = [0; size_of::<i64>()];
        let length = record.value.len().min(start.len());
        start[..length].copy_from_slice(&record.value[..length]);

        // Inverting the sign bit gives signed numbers the order of their bytes.
        let number = i64::from_be_bytes(start) ^ i64::MIN;
        SortKey { row: RowRef { number, rev: record.rev }, value: Some(record.value) }
    }

    /// Like `new`, followed by `load_value`.
    pub(super) fn load(row: RowRef, reader: &SliceReader<'a>) -> Result<SortKey<'a>, StoreError> {
        let mut key = SortKey::new(row);
        key.load_value(reader)?;
        Ok(key)
    }

    pub(super) fn load_value(&mut self, reader: &SliceReader<'a>) -> Result<(), StoreError> {
        if reader.request.sort_target == SortTarget::Value && self.value.is_none() {
            self.value = Some(reader.view.indexed_record(self.row.rev)?.value);
        }
        Ok(())
    }

    pub(super) fn loaded_bytes(&self) -> usize {
        self.value.map_or(0, <[u8]>::len)
    }

    /// Returns whether both keys need `load_value` before they are compared.
    pub(super) fn is_tied_with(&self, other: &SortKey<'_>) -> bool {
        self.row.number == other.row.number
    }

    /// Returns `Less` if this row comes before `other` in the response.
    pub(super) fn compare(&self, other: &SortKey<'_>, order: SortOrder) -> Ordering {
        let ascending = (self.row.number, self.value).cmp(&(other.row.number, other.value));
        if order == SortOrder::Descend { ascending.reverse() } else { ascending }
    }
}
