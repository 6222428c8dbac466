//! The *seal* is the row that stores the digests. Every transaction rewrites it.
//!
//! ```text
//! root    "seal"  ->  | crc32 | postcard(Seal) |
//! ```
//!
//! It is in `Table::Root`, whose page every commit writes anyway. That is not the page of `meta`,
//! so each reveals an outdated copy of the other.

use serde::{Deserialize, Serialize};

use super::digest::{Digest, TableDigests};
use crate::store::gc::GcProgress;
use crate::store::state::{AppliedState, Meta};
use crate::store::{Inspection, Snapshot, StoreError, Table, Transaction, format};

const ROW: &str = "seal";

#[derive(Default, Serialize, Deserialize)]
pub(in crate::store::damage) struct Seal {
    /// The number of sealed transactions. 0: the database has no seal.
    pub(in crate::store::damage) sequence: u64,
    /// The digests of all rows except orphans.
    pub(in crate::store::damage) digests: TableDigests,
    /// Copies from `meta`.
    pub(in crate::store::damage) as_of: Option<AppliedState>,
    pub(in crate::store::damage) is_catching_up: bool,
    pub(super) progress: GcProgress,
}

impl Seal {
    pub(super) fn read(snapshot: &dyn Snapshot) -> Result<Seal, StoreError> {
        snapshot.get(Table::Root, ROW.as_bytes())?.map_or(Ok(Seal::default()), Seal::decode)
    }

    pub(super) fn inspect(inspection: &dyn Inspection) -> Result<Seal, StoreError> {
        let row = inspection.get(Table::Root, ROW.as_bytes())?;
        row.as_deref().map_or(Ok(Seal::default()), Seal::decode)
    }

    pub(in crate::store::damage) fn decode(bytes: &[u8]) -> Result<Seal, StoreError> {
        format::decode_meta(ROW, bytes).map(|(seal, _)| seal)
    }

    pub(super) fn write(&self, txn: &mut dyn Transaction) -> Result<(), StoreError> {
        txn.put(Table::Root, ROW.as_bytes(), &format::encode_meta(ROW, self))
    }

    /// Returns whether rows without stamps are newer than the seal (see `state::migrate`). A page
    /// from before an upgrade has no stamps either, but it is behind the seal.
    pub(in crate::store::damage) fn is_obsolete(&self, meta: &Meta) -> bool {
        let position = |as_of: &Option<AppliedState>, progress: &GcProgress| {
            let state =
                as_of.as_ref().map(|as_of| (as_of.state.applied.index, as_of.last_change()));
            (state, progress.done)
        };
        meta.has_unstamped_row
            && position(&meta.as_of, &meta.progress) >= position(&self.as_of, &self.progress)
    }

    /// Returns the digests that are still valid. `found` is the digest of the rows of `meta`.
    pub(super) fn valid_digests(
        &self,
        meta: &Meta,
        found: Digest,
    ) -> Result<TableDigests, StoreError> {
        if self.sequence == 0 && meta.has_stamped_row {
            return Err(StoreError::corrupt("the digests of the tables are missing"));
        }
        if self.is_obsolete(meta) {
            let mut digests = TableDigests::default();
            digests[Table::Meta as usize] = Some(found);
            return Ok(digests);
        }

        // A database that was never initialised must be empty.
        let empty = Table::ALL.map(|_| Some(Digest::default()));
        let digests = if self.sequence == 0 { empty } else { self.digests };
        found.verify(Table::Meta, digests[Table::Meta as usize])?;
        Ok(digests)
    }
}
