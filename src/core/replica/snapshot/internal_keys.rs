//! Carries the cluster's internal keys, such as access tokens and invitations, into a restore.
//!
//! A snapshot that was saved without the CA lacks these keys. A snapshot that has them misses all
//! later revocations. So a restore can take them from the store that it replaces.

use std::collections::BTreeSet;

use solder_base::types::{Bytes, LeaseId, PRIVATE_PREFIX};
use solder_mvcc::store::{Lease, ReadError, RevRecord, Store};

use super::{SnapshotError, read_prefix};

/// The cluster's internal keys: those under `PRIVATE_PREFIX`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct InternalKeys {
    pub rows: Vec<InternalKey>,
    /// The leases that the rows are attached to.
    pub leases: Vec<(LeaseId, Lease)>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InternalKey {
    pub key: Bytes,
    pub value: Bytes,
    pub lease: LeaseId,
}

impl InternalKeys {
    /// Keeps all `rows`, but only those `leases` that a row is attached to.
    pub fn new(rows: Vec<InternalKey>, mut leases: Vec<(LeaseId, Lease)>) -> InternalKeys {
        let used: BTreeSet<LeaseId> = rows.iter().map(|row| row.lease).collect();
        leases.retain(|(id, _)| used.contains(id));
        InternalKeys { rows, leases }
    }

    pub fn from_store(store: &Store) -> Result<InternalKeys, SnapshotError> {
        let rows = read_prefix(store, PRIVATE_PREFIX)?
            .into_iter()
            .map(|RevRecord { key, value, lease, .. }| InternalKey { key, value, lease })
            .collect();
        let leases = store.leases().map_err(ReadError::from)?;

        Ok(InternalKeys::new(rows, leases))
    }
}
