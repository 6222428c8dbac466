//! The digest of a set of rows: their number, and the sum of their hashes.
//!
//! A sum does not depend on the order, and rows can be subtracted from it. The hash is not linear,
//! so equal changes in two rows do not cancel each other, as they could with a CRC.

use std::collections::BTreeSet;
use std::ops::{AddAssign, ControlFlow, SubAssign};

use serde::{Deserialize, Serialize};
use solder_base::types::KeyRev;

use crate::store::{Inspection, StoreError, Table, format, versions};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::store::damage) struct Digest {
    pub(in crate::store::damage) rows: u64,
    sum: u64,
}

/// Indexed by `Table`. A table's digest is unknown after a migration, until the next check.
pub(super) type TableDigests = [Option<Digest>; Table::ALL.len()];

impl Digest {
    /// Digests are stored, so this function is part of the format.
    pub(in crate::store::damage) fn of_row(key: &[u8], value: &[u8]) -> Digest {
        let lengths = (key.len() as u64) << 32 | value.len() as u64;
        let hash = absorb(absorb(mix(!lengths), key), value);
        Digest { rows: 1, sum: mix(mix(hash)) }
    }

    pub(super) fn of_table(inspection: &dyn Inspection, table: Table) -> Result<Self, StoreError> {
        let mut digest = Digest::default();
        inspection.for_each(table, &[], &mut |key, value| {
            digest += Digest::of_row(key, value);
            Ok(())
        })?;
        Ok(digest)
    }

    /// Fails if these rows of `table` are not the expected rows.
    pub(super) fn verify(self, table: Table, expected: Option<Digest>) -> Result<(), StoreError> {
        let Some(expected) = expected.filter(|&expected| expected != self) else { return Ok(()) };

        let name = table.name();
        Err(StoreError::corrupt(match expected.rows.wrapping_sub(self.rows).cast_signed() {
            missing @ 1.. => format!("table {name} lacks {missing} of its rows"),
            _ => format!("table {name} has changed or outdated rows"),
        }))
    }
}

fn absorb(mut hash: u64, bytes: &[u8]) -> u64 {
    let (words, rest) = bytes.as_chunks();
    for word in words {
        hash = mix(hash ^ u64::from_le_bytes(*word));
    }

    let last = rest.iter().fold(0, |word, &byte| word << 8 | u64::from(byte));
    mix(hash ^ last)
}

/// A bijection, so a change within one word always changes the hash. The factor is SplitMix64's.
fn mix(word: u64) -> u64 {
    let product = word.wrapping_mul(0xbf58_476d_1ce4_e5b9);
    product ^ product >> 29
}

impl AddAssign for Digest {
    fn add_assign(&mut self, other: Digest) {
        self.rows = self.rows.wrapping_add(other.rows);
        self.sum = self.sum.wrapping_add(other.sum);
    }
}

impl SubAssign for Digest {
    fn sub_assign(&mut self, other: Digest) {
        self.rows = self.rows.wrapping_sub(other.rows);
        self.sum = self.sum.wrapping_sub(other.sum);
    }
}

/// Returns what the changes after `last_change` add to the digests of `revs` and `keys`.
pub(super) fn of_orphans(
    inspection: &dyn Inspection,
    last_change: KeyRev,
) -> Result<[(Table, Digest); 2], StoreError> {
    let mut revs = Digest::default();
    let mut prefixes = BTreeSet::new();
    inspection.for_each(Table::Revs, &format::rev_key(last_change.next()), &mut |key, value| {
        let record = format::decode_record(format::decode_rev(key)?, value)?;
        prefixes.insert(format::key_prefix(record.key));
        revs += Digest::of_row(key, value);
        Ok(())
    })?;

    let mut keys = Digest::default();
    for prefix in prefixes {
        inspection.visit(Table::Keys, &prefix, &mut |key, value| {
            if !key.starts_with(&prefix) {
                return Ok(ControlFlow::Break(()));
            }
            keys += Digest::of_row(key, value);

            // The key's later rows are older, so they have no orphans if this row existed before.
            let Some(before) = versions::row_as_of(key, value, last_change)? else {
                return Ok(ControlFlow::Continue(()));
            };
            keys -= Digest::of_row(key, &before);
            Ok(ControlFlow::Break(()))
        })?;
    }
    Ok([(Table::Revs, revs), (Table::Keys, keys)])
}
