//! Requests to the key-value store: puts, deletes, ranges and transactions.
//!
//! Requests have the same fields and semantics as in etcd. Fields that do not concern the store
//! (`serializable`, `physical`) are handled before the command is built.

use std::cell::Cell;
use std::cmp::Ordering;

use serde::{Deserialize, Deserializer, Serialize, de};

use super::{Bytes, KeyRange, LeaseId, Revision, limits};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PutRequest {
    pub key: Bytes,
    pub value: Bytes,
    pub lease: LeaseId,
    pub prev_kv: bool,
    /// Keeps the key's current value.
    pub ignore_value: bool,
    /// Keeps the key's current lease.
    pub ignore_lease: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeleteRangeRequest {
    pub range: KeyRange,
    pub prev_kv: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RangeRequest {
    pub range: KeyRange,
    /// The maximum number of rows. 0 or less means no limit.
    pub limit: i64,
    /// 0 or less means the newest revision.
    pub revision: Revision,
    pub sort_order: SortOrder,
    pub sort_target: SortTarget,
    pub keys_only: bool,
    pub count_only: bool,
    /// This and the next three bounds are inclusive. 0 means no bound.
    pub min_mod_revision: Revision,
    pub max_mod_revision: Revision,
    pub min_create_revision: Revision,
    pub max_create_revision: Revision,
}

impl RangeRequest {
    /// The maximum number of rows to return, if the request has a limit.
    pub fn rows_max(&self) -> Option<u64> {
        u64::try_from(self.limit).ok().filter(|&limit| limit > 0)
    }

    pub fn has_filters(&self) -> bool {
        let bounds = [
            self.min_mod_revision,
            self.max_mod_revision,
            self.min_create_revision,
            self.max_create_revision,
        ];
        bounds.iter().any(|bound| bound.0 != 0)
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum SortOrder {
    #[default]
    None,
    Ascend,
    Descend,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum SortTarget {
    #[default]
    Key,
    Version,
    Create,
    Mod,
    Value,
}

/// A transaction. It runs `success` if all compares hold, and otherwise `failure`, all in one
/// revision.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TxnRequest {
    pub compare: Vec<Compare>,
    pub success: Vec<TxnOp>,
    pub failure: Vec<TxnOp>,
}

impl TxnRequest {
    /// The lowest `--max-txn-ops` that allows this transaction: the length of its longest list,
    /// plus the highest count of a nested transaction.
    pub fn op_count(&self) -> usize {
        let own = self.compare.len().max(self.success.len()).max(self.failure.len());
        let nested = self.ops().map(|op| match op {
            TxnOp::Txn(inner) => inner.op_count(),
            _ => 0,
        });
        own + nested.max().unwrap_or(0)
    }

    /// Returns whether either branch directly contains a put. Nested puts are ignored: a log entry
    /// applies them despite a `NoSpace` alarm, and a stored entry must keep its result. They are
    /// rejected before they are proposed instead, using `has_put`.
    pub fn has_top_level_put(&self) -> bool {
        self.ops().any(|op| matches!(op, TxnOp::Put(_)))
    }

    /// Returns whether either branch contains a put, at any depth.
    pub fn has_put(&self) -> bool {
        self.ops().any(|op| match op {
            TxnOp::Put(_) => true,
            TxnOp::Txn(inner) => inner.has_put(),
            TxnOp::Range(_) | TxnOp::DeleteRange(_) => false,
        })
    }

    /// Returns whether either branch contains an operation other than a range. A nested transaction
    /// counts even if it only reads.
    pub fn has_write(&self) -> bool {
        self.ops().any(|op| !matches!(op, TxnOp::Range(_)))
    }

    fn ops(&self) -> impl Iterator<Item = &TxnOp> {
        self.success.iter().chain(&self.failure)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TxnOp {
    Range(RangeRequest),
    Put(PutRequest),
    DeleteRange(DeleteRangeRequest),
    #[serde(deserialize_with = "deserialize_nested")]
    Txn(Box<TxnRequest>),
}

/// A condition that holds if, for every key in `range`, comparing the key with `value` gives
/// `result`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Compare {
    pub range: KeyRange,
    pub result: CompareResult,
    pub value: CompareValue,
}

impl Compare {
    /// Evaluates the compare for a missing key. Its version, revisions and lease count as 0, and a
    /// value compare fails.
    pub fn holds_without_key(&self) -> bool {
        let order = match &self.value {
            CompareValue::Version(operand) => 0.cmp(operand),
            CompareValue::Create(operand) | CompareValue::Mod(operand) => Revision(0).cmp(operand),
            CompareValue::Lease(operand) => 0.cmp(&operand.0),
            CompareValue::Value(_) => return false,
        };
        self.result.accepts(order)
    }
}

impl CompareResult {
    /// Returns whether a compare holds, given how the stored value is ordered relative to the
    /// operand.
    pub fn accepts(self, order: Ordering) -> bool {
        match self {
            CompareResult::Equal => order.is_eq(),
            CompareResult::NotEqual => order.is_ne(),
            CompareResult::Greater => order.is_gt(),
            CompareResult::Less => order.is_lt(),
            CompareResult::Unknown => true,
        }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum CompareResult {
    #[default]
    Equal,
    Greater,
    Less,
    NotEqual,
    /// An enum value that etcd does not define. As in etcd, such a compare is true.
    Unknown,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CompareValue {
    Version(i64),
    Create(Revision),
    Mod(Revision),
    Value(Bytes),
    Lease(LeaseId),
}

/// Deserializes a nested transaction with a depth limit. Decoding is recursive, so untrusted input
/// could otherwise overflow the stack.
fn deserialize_nested<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Box<TxnRequest>, D::Error> {
    thread_local!(static DEPTH: Cell<usize> = const { Cell::new(0) });

    if DEPTH.get() >= limits::TXN_DEPTH_MAX {
        return Err(de::Error::custom("transactions nested too deep"));
    }

    DEPTH.set(DEPTH.get() + 1);
    let request = TxnRequest::deserialize(deserializer);
    DEPTH.set(DEPTH.get() - 1);

    request.map(Box::new)
}
