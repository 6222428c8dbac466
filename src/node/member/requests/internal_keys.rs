//! Helpers for changing Solder's internal keys, which are hidden from clients, in a single
//! transaction.

use solder_base::types::{
    Bytes, Command, Compare, CompareResult, CompareValue, DeleteRangeRequest, Error, KeyRange,
    LeaseId, PutRequest, TxnOp, TxnRequest,
};

use super::hidden_keys::expect_txn;
use crate::member::engine::handle::Member;

impl Member {
    /// Applies `ops` if all comparisons hold, and returns whether they did.
    pub(crate) async fn internal_txn(
        &self,
        compare: Vec<Compare>,
        ops: Vec<TxnOp>,
    ) -> Result<bool, Error> {
        let txn = TxnRequest { compare, success: ops, failure: Vec::new() };
        Ok(expect_txn(self.engine.propose(&Command::Txn(txn)).await?.outcome).succeeded)
    }

    /// Applies `ops` unconditionally.
    pub(crate) async fn internal_write(&self, ops: Vec<TxnOp>) -> Result<(), Error> {
        self.internal_txn(Vec::new(), ops).await.map(drop)
    }
}

pub(crate) fn compare(key: &str, value: CompareValue) -> Compare {
    Compare { range: KeyRange::single(key.as_bytes()), result: CompareResult::Equal, value }
}

pub(crate) fn delete(range: KeyRange) -> TxnOp {
    TxnOp::DeleteRange(DeleteRangeRequest { range, prev_kv: false })
}

pub(crate) fn delete_key(key: &str) -> TxnOp {
    delete(KeyRange::single(key.as_bytes()))
}

pub(crate) fn put(key: String, value: Bytes, lease: LeaseId) -> TxnOp {
    TxnOp::Put(PutRequest { key: key.into_bytes().into(), value, lease, ..PutRequest::default() })
}
