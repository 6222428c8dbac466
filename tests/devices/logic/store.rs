//! An in-memory stand-in for the cluster's key-value store. It has the parts of etcd's data model
//! that the controller uses: revisions, transactions and leases.
//!
//! Only tests of the device controller use it. The controller is the logic that switches a board's
//! outputs, and it keeps its state in keys.

use std::collections::BTreeMap;
use std::time::Duration;

use solder_base::types::limits::TXN_OPS_MAX;
use solder_base::types::{
    Bytes, Compare, CompareValue, Error, KeyRange, KeyRev, LeaseId, Revision, TxnOp, TxnRequest,
    txn,
};
use solder_device_logic::KeyRow;
use solder_mvcc::store::check_txn;

/// A *row* is one version of a key. A row with `tombstone` records a deletion.
#[derive(Default)]
pub(crate) struct SimStore {
    /// The current version of each key.
    pub(crate) rows: BTreeMap<Bytes, KeyRow>,
    /// The changes of revision `n` are at index `n - 1`.
    pub(crate) history: Vec<Vec<KeyRow>>,
    leases: BTreeMap<LeaseId, Lease>,
    last_lease_id: i64,
}

struct Lease {
    ttl: Duration,
    expires_at: Duration,
}

enum Change {
    Put { key: Bytes, value: Bytes, lease: LeaseId },
    Delete { key: Bytes },
}

/// Returns an operation that puts a key without a lease.
pub(crate) fn put_op(key: &str, value: &str) -> TxnOp {
    txn::put(key.into(), value, LeaseId::NONE)
}

pub(crate) fn delete_op(key: &str) -> TxnOp {
    txn::delete(KeyRange::single(key.as_bytes()))
}

/// Returns a transaction without conditions.
pub(crate) fn unconditional(ops: Vec<TxnOp>) -> TxnRequest {
    TxnRequest { success: ops, ..TxnRequest::default() }
}

impl SimStore {
    pub(crate) fn revision(&self) -> Revision {
        Revision(self.history.len() as i64)
    }

    /// Returns the value of a key, or an empty string if the key does not exist.
    pub(crate) fn text(&self, key: &str) -> String {
        match self.rows.get(&Bytes::from(key)) {
            Some(row) => String::from_utf8_lossy(&row.value).into_owned(),
            None => String::new(),
        }
    }

    pub(crate) fn snapshot(&self) -> Vec<KeyRow> {
        self.rows.values().cloned().collect()
    }

    /// Returns the keys as they were at this revision.
    pub(crate) fn rows_at(&self, revision: usize) -> BTreeMap<Bytes, KeyRow> {
        let mut rows = BTreeMap::new();
        for row in self.history[..revision].iter().flatten() {
            rows.insert(row.key.clone(), row.clone());
        }
        rows.retain(|_, row| !row.tombstone);
        rows
    }

    /// Goes back to this revision, as a restore does.
    pub(crate) fn roll_back(&mut self, revision: usize) {
        self.rows = self.rows_at(revision);
        self.history.truncate(revision);
    }

    /// Applies the operations in one revision.
    pub(crate) fn write(&mut self, ops: Vec<TxnOp>) {
        self.txn(&unconditional(ops)).unwrap();
    }

    /// Applies a transaction, and returns whether its conditions held.
    pub(crate) fn txn(&mut self, request: &TxnRequest) -> Result<bool, Error> {
        check_txn(request).expect("the real store would accept the transaction");
        assert!(request.op_count() <= TXN_OPS_MAX);

        // As in etcd, all conditions are evaluated before anything is written.
        let mut ops = Vec::new();
        let succeeded = self.select_ops(request, &mut ops);

        let mut changes = Vec::new();
        for op in ops {
            match op {
                TxnOp::Put(put) if self.is_lease_missing(put.lease) => {
                    return Err(Error::LeaseNotFound);
                }
                TxnOp::Put(put) => changes.push(Change::Put {
                    key: put.key.clone(),
                    value: put.value.clone(),
                    lease: put.lease,
                }),
                TxnOp::DeleteRange(delete) => {
                    // Only single keys are deleted here, so the end of the range is ignored.
                    if self.rows.contains_key(&delete.range.key) {
                        changes.push(Change::Delete { key: delete.range.key.clone() });
                    }
                }
                op => panic!("{op:?} is not supported"),
            }
        }
        self.commit(changes);
        Ok(succeeded)
    }

    /// Evaluates a condition. The controller only ever compares a key's last revision.
    pub(crate) fn holds(&self, compare: &Compare) -> bool {
        let revision = self.rows.get(&compare.range.key).map_or(Revision(0), |row| row.rev.main);
        compare.value == CompareValue::Mod(revision)
    }

    /// Appends the operations of the branch that the conditions select, with nested transactions
    /// flattened. Returns whether the conditions held.
    fn select_ops<'a>(&self, request: &'a TxnRequest, ops: &mut Vec<&'a TxnOp>) -> bool {
        let succeeded = request.compare.iter().all(|compare| self.holds(compare));
        let branch = if succeeded { &request.success } else { &request.failure };
        for op in branch {
            if let TxnOp::Txn(nested) = op {
                self.select_ops(nested, ops);
            } else {
                ops.push(op);
            }
        }
        succeeded
    }

    fn commit(&mut self, changes: Vec<Change>) {
        if changes.is_empty() {
            return;
        }

        let revision = self.revision().next();
        let mut rows = Vec::new();
        for (index, change) in changes.into_iter().enumerate() {
            let rev = KeyRev::new(revision.0, index as _);
            match change {
                Change::Put { key, value, lease } => {
                    let row = KeyRow { rev, key, value, lease, tombstone: false };
                    self.rows.insert(row.key.clone(), row.clone());
                    rows.push(row);
                }
                Change::Delete { key } => {
                    self.rows.remove(&key);
                    let value = Bytes::default();
                    rows.push(KeyRow { rev, key, value, lease: LeaseId::NONE, tombstone: true });
                }
            }
        }
        self.history.push(rows);
    }

    /// Renews `lease`, or grants a new lease if it is `None`.
    pub(crate) fn grant_or_renew_lease(
        &mut self,
        now: Duration,
        lease: Option<LeaseId>,
        ttl: Duration,
    ) -> Result<LeaseId, Error> {
        if lease.is_some_and(|lease| !self.leases.contains_key(&lease)) {
            return Err(Error::LeaseNotFound);
        }

        // A renewal also uses up an ID, which is harmless: IDs only have to be unique.
        self.last_lease_id += 1;
        let lease = lease.unwrap_or(LeaseId(self.last_lease_id));
        self.leases.insert(lease, Lease { ttl, expires_at: now + ttl });
        Ok(lease)
    }

    pub(crate) fn expire_leases(&mut self, now: Duration) {
        self.leases.retain(|_, lease| lease.expires_at > now);
        self.delete_keys_of_missing_leases();
    }

    pub(crate) fn revoke_lease(&mut self, lease: LeaseId) {
        self.leases.remove(&lease);
        self.delete_keys_of_missing_leases();
    }

    /// Gives every lease its full TTL again, as a new leader does.
    pub(crate) fn renew_all_leases(&mut self, now: Duration) {
        for lease in self.leases.values_mut() {
            lease.expires_at = now + lease.ttl;
        }
    }

    fn is_lease_missing(&self, lease: LeaseId) -> bool {
        !lease.is_none() && !self.leases.contains_key(&lease)
    }

    fn delete_keys_of_missing_leases(&mut self) {
        let expired = self.rows.values().filter(|row| self.is_lease_missing(row.lease));
        let changes = expired.map(|row| Change::Delete { key: row.key.clone() }).collect();
        self.commit(changes);
    }
}
