//! A model of the cluster's store: keys with revisions, transactions and leases.

use std::collections::BTreeMap;
use std::time::Duration;

use solder_base::types::{
    Bytes, CompareValue, Error, KeyRev, LeaseId, Revision, TxnOp, TxnRequest,
};
use solder_control::device::KeyRow;
use solder_core::store::check_txn;

#[derive(Default)]
pub(super) struct Store {
    pub(super) rows: BTreeMap<Bytes, KeyRow>,
    /// The changes of revision `n` are at index `n - 1`.
    pub(super) history: Vec<Vec<KeyRow>>,
    /// The TTL and the expiry of each lease.
    leases: BTreeMap<LeaseId, (Duration, Duration)>,
    last_lease: i64,
}

impl Store {
    pub(super) fn revision(&self) -> Revision {
        Revision(self.history.len() as i64)
    }

    pub(super) fn text(&self, key: &str) -> String {
        self.rows
            .get(&Bytes::from(key))
            .map(|row| String::from_utf8_lossy(&row.value).into_owned())
            .unwrap_or_default()
    }

    /// The keys after the first `revisions` revisions.
    pub(super) fn rows_at(&self, revisions: usize) -> BTreeMap<Bytes, KeyRow> {
        let mut rows = BTreeMap::new();
        self.history[..revisions]
            .iter()
            .flatten()
            .for_each(|row| drop(rows.insert(row.key.clone(), row.clone())));
        rows.retain(|_, row| !row.tombstone);
        rows
    }

    /// Returns whether the conditions held.
    pub(super) fn txn(&mut self, request: &TxnRequest) -> Result<bool, Error> {
        check_txn(request).expect("a valid transaction");
        assert!(request.op_count() <= solder_base::types::limits::TXN_OPS_MAX);
        let mut ops = Vec::new();
        let succeeded = self.choose(request, &mut ops);
        if ops.iter().any(|op| matches!(op, TxnOp::Put(put) if !put.lease.is_none() && !self.leases.contains_key(&put.lease))) {
            return Err(Error::LeaseNotFound);
        }
        let changes = ops.into_iter().filter_map(|op| match op {
            TxnOp::Put(put) => Some((put.key.clone(), Some((put.value.clone(), put.lease)))),
            TxnOp::DeleteRange(delete) => {
                self.rows.contains_key(&delete.range.key).then(|| (delete.range.key.clone(), None))
            }
            op => panic!("the model has no {op:?}"),
        });
        self.commit(changes.collect());
        Ok(succeeded)
    }

    /// As in etcd, all conditions are evaluated before anything is written.
    fn choose<'a>(&self, request: &'a TxnRequest, ops: &mut Vec<&'a TxnOp>) -> bool {
        let holds = request.compare.iter().all(|compare| {
            compare.value
                == CompareValue::Mod(
                    self.rows.get(&compare.range.key).map_or(Revision(0), |row| row.rev.main),
                )
        });
        for op in if holds { &request.success } else { &request.failure } {
            match op {
                TxnOp::Txn(nested) => drop(self.choose(nested, ops)),
                op => ops.push(op),
            }
        }
        holds
    }

    fn commit(&mut self, changes: Vec<(Bytes, Option<(Bytes, LeaseId)>)>) {
        let revision = self.revision().next();
        let row = |(sub, (key, value)): (usize, (Bytes, Option<(Bytes, LeaseId)>))| {
            let (tombstone, (value, lease)) =
                (value.is_none(), value.unwrap_or((Bytes::default(), LeaseId::NONE)));
            KeyRow { rev: KeyRev::new(revision.0, sub as _), key, value, lease, tombstone }
        };
        let rows: Vec<KeyRow> = changes.into_iter().enumerate().map(row).collect();
        for row in &rows {
            _ = if row.tombstone {
                self.rows.remove(&row.key)
            } else {
                self.rows.insert(row.key.clone(), row.clone())
            };
        }
        self.history.extend(Some(rows).filter(|rows| !rows.is_empty()));
    }

    pub(super) fn keep_lease(
        &mut self,
        now: Duration,
        lease: Option<LeaseId>,
        ttl: Duration,
    ) -> Result<LeaseId, Error> {
        if lease.is_some_and(|lease| !self.leases.contains_key(&lease)) {
            return Err(Error::LeaseNotFound);
        }
        self.last_lease += 1;
        let lease = lease.unwrap_or(LeaseId(self.last_lease));
        self.leases.insert(lease, (ttl, now + ttl));
        Ok(lease)
    }

    pub(super) fn is_lease_alive(&self, now: Duration, lease: LeaseId) -> bool {
        self.leases.get(&lease).is_some_and(|(_, expiry)| *expiry > now)
    }

    pub(super) fn expire_leases(&mut self, now: Duration) {
        self.leases.retain(|_, (_, expiry)| *expiry > now);
        let expired = self
            .rows
            .values()
            .filter(|row| !row.lease.is_none() && !self.leases.contains_key(&row.lease));
        self.commit(expired.map(|row| (row.key.clone(), None)).collect());
    }

    pub(super) fn expire_lease(&mut self, lease: LeaseId) {
        self.leases.remove(&lease);
        self.expire_leases(Duration::ZERO);
    }

    /// A new leader gives every lease its whole TTL again.
    pub(super) fn restart_leases(&mut self, now: Duration) {
        self.leases.values_mut().for_each(|(ttl, expiry)| *expiry = now + *ttl);
    }
}
