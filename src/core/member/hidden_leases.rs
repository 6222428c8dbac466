//! Hides the leases of Solder's own keys from clients.
//!
//! Access tokens and invitations are *hidden* (or *private*) keys under `/_solder/`, and expire
//! with their leases. A client that could renew or revoke such a lease could extend or delete a
//! token. So a lease is hidden too if it has keys and all of them are hidden.

use std::collections::BTreeSet;

use solder_base::types::{
    Command, Error, KeyRange, LeaseId, PRIVATE_PREFIX, RangeRequest, TxnOp, TxnRequest,
};
use solder_engine::storage::store_worker::StoreWorker;
use solder_event_loop::RangeReader;
use solder_mvcc::store::RangeCursor;

use crate::Member;

impl Member {
    /// All hidden leases.
    pub(super) async fn hidden_leases(&self) -> Result<BTreeSet<LeaseId>, Error> {
        let range = KeyRange::prefix(PRIVATE_PREFIX);
        let request = RangeRequest { range, keys_only: true, ..RangeRequest::default() };
        // Read from the local store.
        let serializable = true;
        let reader =
            RangeReader::begin(&self.engine, request, serializable, |at| Ok(RangeCursor::new(at)))
                .await?;
        let leases: BTreeSet<LeaseId> = reader.filter_map(|row| Some(row.lease)).await?;

        // Leave out the leases that also have a client's key.
        self.hidden_among(leases.into_iter().collect()).await
    }

    /// Returns the leases that belong to hidden keys. Clients must see them as nonexistent.
    pub(super) async fn hidden_among(
        &self,
        leases: Vec<LeaseId>,
    ) -> Result<BTreeSet<LeaseId>, Error> {
        let check = move |store_worker: &mut StoreWorker| {
            let mut private = BTreeSet::new();
            for id in leases {
                if store_worker.store().is_private_lease(id)? {
                    private.insert(id);
                }
            }
            Ok(private)
        };
        self.engine.query(check).await
    }

    /// Fails with `LeaseNotFound` if any of the leases is hidden.
    pub(super) async fn check_leases(&self, leases: Vec<LeaseId>) -> Result<(), Error> {
        if leases.is_empty() || self.hidden_among(leases).await?.is_empty() {
            return Ok(());
        }
        Err(Error::LeaseNotFound)
    }
}

/// The leases that the command's puts refer to.
pub(super) fn referenced_leases(command: &Command) -> Vec<LeaseId> {
    let mut found = Vec::new();
    match command {
        Command::Put(put) if !put.lease.is_none() => found.push(put.lease),
        Command::Txn(txn) => find_txn_leases(txn, &mut found),
        _ => {}
    }
    found
}

/// Collects the leases of the puts in both branches, without duplicates.
fn find_txn_leases(txn: &TxnRequest, found: &mut Vec<LeaseId>) {
    for op in txn.success.iter().chain(&txn.failure) {
        match op {
            TxnOp::Put(put) if !put.lease.is_none() && !found.contains(&put.lease) => {
                found.push(put.lease);
            }
            TxnOp::Txn(nested) => find_txn_leases(nested, found),
            _ => {}
        }
    }
}
