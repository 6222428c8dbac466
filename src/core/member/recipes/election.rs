//! The elections that applications hold through etcd's API. They are unrelated to Raft's elections.
//!
//! Each candidate creates the key `NAME/LEASE` (see `queue`). The oldest key under the name is the
//! leader, and its value is what the leader announces. A candidate is identified by its key and
//! `created`, the revision that created the key, because the same key may be deleted and queued
//! again.

use solder_base::types::{
    Bytes, Error, LeaseId, PutRequest, RangeRequest, Revision, SortOrder, TxnOp, TxnRequest,
};
use solder_mvcc::store::RevRecord;

use super::queue::{created_at, delete_op, first_by_creation, queue_range, read_first, txn_if};
use crate::Member;

/// Returns the leader's record and the store's revision. With `serializable`, it reads only the
/// local store.
pub async fn leader(
    member: &Member,
    name: &[u8],
    serializable: bool,
) -> Result<(Option<RevRecord>, Revision), Error> {
    let request =
        RangeRequest { sort_order: SortOrder::Ascend, ..first_by_creation(queue_range(name)) };
    read_first(member, request, serializable).await
}

/// Returns the transaction that changes the value of a candidate's key. It fails if the key was
/// deleted or recreated. If `lease` is unset, the key keeps its lease.
pub fn proclaim(key: &Bytes, created: Revision, lease: LeaseId, value: Bytes) -> TxnRequest {
    let put = PutRequest {
        key: key.clone(),
        value,
        lease,
        ignore_lease: lease.is_none(),
        ..PutRequest::default()
    };
    txn_if(vec![created_at(key, created)], TxnOp::Put(put))
}

/// Returns the transaction that deletes a candidate's key, unless it was deleted or recreated.
pub fn resign(key: &Bytes, created: Revision) -> TxnRequest {
    txn_if(vec![created_at(key, created)], delete_op(key))
}
