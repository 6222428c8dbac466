//! Turns a command's changes into table rows. Putting key `k` with lease 7 at revision 5 sets:
//!
//! | table | row key | value |
//! |---|---|---|
//! | `lease_keys` | 7, `k` | empty |
//! | `keys` | `k`, 5 | the version: create revision, number of puts, lease |
//! | `revs` | 5 | the version, with key and value |
//!
//! The rows go into the *active layer*, an in-memory buffer that is later flushed to the database.
//! Each row also enters the *state hash*, a running checksum with which members can detect that
//! they have diverged.

use solder_base::types::{KeyRev, LeaseId};

use super::apply::Applier;
use super::format::Version;
use super::layer::PAGE_GAP_BYTES;
use super::view::KeyVersion;
use super::{RecordRef, Table, format};

impl Applier<'_> {
    /// Makes the next change in this command's revision.
    pub(super) fn write_version(
        &mut self,
        key: &[u8],
        version: &Version,
        value: &[u8],
        gap_bytes: u64,
    ) {
        let rev = KeyRev { main: self.state.revision.next(), sub: self.changes };
        let prefix = format::key_prefix(key);
        self.caches.on_change(&prefix, rev, version);

        let without_value = KeyVersion { rev, version: *version }.without_value(key);
        self.hot_keys.on_change(RecordRef { value, ..without_value });

        let row = format::with_rev(prefix, rev);
        self.set_with_gap(Table::Keys, row, Some(format::encode_version(version)), gap_bytes);

        let record = format::encode_record(rev, version, key, value);
        let rev_key = format::rev_key(rev);
        self.hash_row(Table::Revs, &rev_key, Some(&record));
        self.pending.active.push_record(rev_key, record);

        self.changes += 1;
    }

    /// Moves a key from one lease to another (`NONE` means no lease). For `gap_bytes`, see
    /// `set_with_gap`.
    pub(super) fn move_to_lease(&mut self, key: &[u8], from: LeaseId, to: LeaseId, gap_bytes: u64) {
        if from == to {
            return;
        }

        if !from.is_none() {
            self.set_with_gap(Table::LeaseKeys, format::lease_keys_row(from, key), None, gap_bytes);
        }
        if !to.is_none() {
            self.set(Table::LeaseKeys, format::lease_keys_row(to, key), Some(Vec::new()));
        }
    }

    /// Like `set_with_gap`, for a row that is not known to be near another changed row.
    pub(super) fn set(&mut self, table: Table, key: Vec<u8>, value: Option<Vec<u8>>) {
        self.set_with_gap(table, key, value, PAGE_GAP_BYTES);
    }

    /// Sets a row, or deletes it if `value` is `None`, and adds the change to the state hash.
    /// `gap_bytes` is the distance from the previously changed row, which is only used to estimate
    /// the cost of the flush. `PAGE_GAP_BYTES` means that the row is assumed to be on a separate
    /// page.
    fn set_with_gap(&mut self, table: Table, key: Vec<u8>, value: Option<Vec<u8>>, gap_bytes: u64) {
        self.hash_row(table, &key, value.as_deref());
        self.pending.active.set(table, key, value, gap_bytes);
    }

    fn hash_row(&mut self, table: Table, key: &[u8], value: Option<&[u8]>) {
        // An impossible length distinguishes a deleted row from a row with an empty value.
        let value_len = value.map_or(u32::MAX, |value| value.len() as u32);
        let mut head = [table as u8; 5];
        head[1..].copy_from_slice(&(key.len() as u32).to_le_bytes());
        self.hasher.update(&head);
        self.hasher.update(key);
        self.hasher.update(&value_len.to_le_bytes());
        self.hasher.update(value.unwrap_or_default());
    }
}
