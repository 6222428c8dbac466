//! Helpers for building transactions.

use super::{
    Bytes, Compare, CompareResult, CompareValue, DeleteRangeRequest, KeyRange, LeaseId, PutRequest,
    Revision, TxnOp, TxnRequest,
};

pub fn put(key: Bytes, value: impl Into<Bytes>, lease: LeaseId) -> TxnOp {
    TxnOp::Put(PutRequest { key, value: value.into(), lease, ..PutRequest::default() })
}

pub fn delete(range: KeyRange) -> TxnOp {
    TxnOp::DeleteRange(DeleteRangeRequest { range, prev_kv: false })
}

/// Runs `success` only if the key still has this mod revision. Revision 0 means that the key must
/// not exist.
pub fn if_unchanged(key: Bytes, revision: Revision, success: Vec<TxnOp>) -> TxnRequest {
    let compare = Compare {
        range: KeyRange::single(key),
        result: CompareResult::Equal,
        value: CompareValue::Mod(revision),
    };
    TxnRequest { compare: vec![compare], success, failure: Vec::new() }
}
