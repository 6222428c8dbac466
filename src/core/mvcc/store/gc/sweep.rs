//! Deletes sorted garbage from one table, until a transaction has modified enough pages.
//!
//! A page that loses all its rows is freed without being written. So a sweep is charged mainly for
//! the rows that it keeps between the garbage. After a page of such rows, it seeks instead.

use std::cmp::Ordering;

use super::Budget;
use super::batch::{KeyArena, ObsoleteRecord, ObsoleteVersions, verify_record};
use crate::store::{Edit, StoreError, Table, Transaction, format, versions};

/// The ratio of page bytes to row bytes.
const PAGE_FILL_FACTOR: usize = 2;

/// The memory in which a transaction tracks a changed row for the digests, without the row's key.
const CHANGE_BYTES: usize = 80;

/// A deleted row is read for the digests, which is this many times cheaper than writing it.
const READS_PER_WRITE: usize = 16;

pub(super) struct Sweep<'a> {
    arena: &'a KeyArena,
    budget: Budget,
    page_bytes: usize,
    /// The page bytes of the rows that were kept since the last garbage.
    kept_bytes: usize,
    has_missed_record: bool,
}

impl<'a> Sweep<'a> {
    pub(super) fn new(arena: &'a KeyArena, pages_max: u32, page_bytes: u32) -> Sweep<'a> {
        let page_bytes = page_bytes as usize;
        let budget = Budget((pages_max as usize).saturating_mul(page_bytes));
        Sweep { arena, budget, page_bytes, kept_bytes: 0, has_missed_record: false }
    }

    /// Returns whether a record to be deleted was not in the table.
    pub(super) fn has_missed_record(&self) -> bool {
        self.has_missed_record
    }

    /// Deletes the first of these records, and returns their number. Skips missing records: a dropped
    /// batch may have deleted them, or a commit that has reported a full disk.
    pub(super) fn delete_records(
        &mut self,
        txn: &mut dyn Transaction,
        records: &[ObsoleteRecord],
    ) -> Result<usize, StoreError> {
        let mut done = 0;
        let mut deleted = 0;
        while done < records.len() && !self.budget.is_spent() {
            let first = done;
            txn.edit(Table::Revs, &format::rev_key(records[first].rev), &mut |row, record| {
                let rev = format::decode_rev(row)?;
                while done < records.len() && !self.budget.is_spent() {
                    match rev.cmp(&records[done].rev) {
                        Ordering::Less => return Ok(self.keep(row, record)),
                        Ordering::Equal => {
                            verify_record(self.arena.get(records[done].prefix), rev, record)?;
                            done += 1;
                            deleted += 1;
                            return Ok(self.delete(row, record));
                        }
                        Ordering::Greater => done += 1,
                    }
                }
                Ok(Edit::Stop)
            })?;

            // The table may have ended before the first record.
            done = done.max(first + 1);
        }

        self.has_missed_record |= deleted < done;
        Ok(done)
    }

    /// Deletes the obsolete versions of the first of these keys, and returns the number of keys.
    /// It never stops within a key: without its tombstone, reads would find an older put.
    pub(super) fn delete_versions(
        &mut self,
        txn: &mut dyn Transaction,
        keys: &[ObsoleteVersions],
    ) -> Result<usize, StoreError> {
        let arena = self.arena;
        let mut done = 0;
        while done < keys.len() && !self.budget.is_spent() {
            let first = done;
            let from = format::with_rev(arena.get(keys[first].prefix).to_vec(), keys[first].before);
            txn.edit(Table::Keys, &from, &mut |row, packed| {
                let (prefix, row_rev) = format::split_version_key(row)?;
                while prefix > arena.get(keys[done].prefix) {
                    done += 1;
                    if done == keys.len() || self.budget.is_spent() {
                        return Ok(Edit::Stop);
                    }
                }

                let key = &keys[done];
                if prefix != arena.get(key.prefix) || row_rev > key.before {
                    return Ok(self.keep(row, packed));
                }
                Ok(match versions::encode_without(row_rev, packed, |rev| rev < key.before)? {
                    Some(remaining) => self.replace(row, packed, remaining),
                    None => self.delete(row, packed),
                })
            })?;

            // The table may have ended with the first key.
            done = done.max(first + 1);
        }
        Ok(done)
    }

    fn keep(&mut self, key: &[u8], value: &[u8]) -> Edit {
        let bytes = page_share_bytes(key, value).min(self.page_bytes - self.kept_bytes);
        self.budget.spend(bytes);
        self.kept_bytes += bytes;
        if self.kept_bytes < self.page_bytes {
            return Edit::Keep;
        }

        self.kept_bytes = 0;
        Edit::Stop
    }

    fn replace(&mut self, key: &[u8], old: &[u8], new: Vec<u8>) -> Edit {
        self.kept_bytes = 0;
        self.budget.spend(CHANGE_BYTES + page_share_bytes(key, old));
        Edit::Replace(new)
    }

    fn delete(&mut self, key: &[u8], value: &[u8]) -> Edit {
        self.kept_bytes = 0;
        self.budget.spend(CHANGE_BYTES + key.len() + value.len() / READS_PER_WRITE);
        Edit::Delete
    }
}

fn page_share_bytes(key: &[u8], value: &[u8]) -> usize {
    PAGE_FILL_FACTOR * (key.len() + value.len())
}
