//! Reads the store's leases and the keys that are attached to them.
//!
//! The `leases` table has one row per lease, and `lease_keys` has one row per attached key. The
//! commands that change these tables are in `apply` and `delete`.

use solder_base::types::{Bytes, LeaseId, is_private};

use super::{Lease, Store, StoreError, Table, format};

/// The number of keys that `is_private_lease` holds in memory at a time.
const BATCH_KEYS: usize = 256;

impl Store {
    /// All leases, in the order of their ids. There are at most `limits::LEASES_MAX`.
    pub fn leases(&self) -> Result<Vec<(LeaseId, Lease)>, StoreError> {
        self.ledger.verify_table(self.database()?, Table::Leases)?;
        let snapshot = self.db_snapshot()?;
        let mut rows = self.view(&*snapshot).scan(Table::Leases, &[])?;

        let mut leases = Vec::with_capacity(self.state().leases as usize);
        while let Some((key, value)) = rows.next()? {
            let id = format::decode_lease_key(key)?;
            let lease = format::decode_plain("a lease", value)?;
            leases.push((id, lease));
        }
        Ok(leases)
    }

    /// Returns up to `rows` of the lease's keys, in order, starting after the key `after`.
    pub fn lease_keys(
        &self,
        id: LeaseId,
        after: Option<&[u8]>,
        rows: usize,
    ) -> Result<Vec<Bytes>, StoreError> {
        let snapshot = self.db_snapshot()?;
        let keys = self.view(&*snapshot).lease_keys(id, after, rows)?;
        Ok(keys.into_iter().map(Bytes::from).collect())
    }

    /// Returns whether the lease has at least one key and all its keys are private (hidden from
    /// clients).
    pub fn is_private_lease(&self, id: LeaseId) -> Result<bool, StoreError> {
        // For a client's lease, the first key usually settles the question.
        let mut keys = self.lease_keys(id, None, 1)?;
        if keys.is_empty() {
            return Ok(false);
        }

        while let Some(last) = keys.last() {
            if !keys.iter().all(|key| is_private(key)) {
                return Ok(false);
            }
            keys = self.lease_keys(id, Some(last), BATCH_KEYS)?;
        }
        Ok(true)
    }
}
