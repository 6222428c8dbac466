//! The results of applied commands. They are the same on every member.
//!
//! Previous values, and ranges inside a transaction, are not copied into an outcome, because a
//! range can be as large as the store. Instead, the outcome gives the position in history where
//! they can be read (`RangeAt`, `KeyRev`).

use super::{AlarmRequest, Error, KeyRev, LeaseId, RangeRequest, Revision};

/// The result of applying one log entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The entry had no command.
    None,
    Put(PutOutcome),
    Delete(DeleteOutcome),
    Txn(TxnOutcome),
    Compacted {
        revision: Revision,
    },
    LeaseGranted {
        revision: Revision,
        id: LeaseId,
        ttl_s: i64,
    },
    LeaseRevoked {
        revision: Revision,
    },
    LeasesCheckpointed {
        revision: Revision,
    },
    /// `touched` is the affected alarm. As in etcd, activating an already active alarm returns it,
    /// but deactivating an inactive alarm does not.
    Alarm {
        revision: Revision,
        touched: Option<AlarmRequest>,
    },
    /// A member's row or the cluster's settings have changed.
    ClusterChanged {
        revision: Revision,
    },
    /// The command was rejected and changed nothing.
    Rejected(Error),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PutOutcome {
    pub revision: Revision,
    /// The position of the previous value, if it was requested and exists.
    pub prev: Option<KeyRev>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeleteOutcome {
    /// The store's revision afterwards. This is the revision of the delete if any key was deleted.
    pub revision: Revision,
    pub deleted: u64,
    /// Where the previous values can be read, if they were requested.
    pub prev: Option<RangeAt>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TxnOutcome {
    pub revision: Revision,
    pub succeeded: bool,
    pub parts: Vec<OpOutcome>,
}

/// The outcome of one operation in a transaction. The revisions are those of etcd's inner headers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OpOutcome {
    Range { revision: Revision, range: RangeAt },
    Put(PutOutcome),
    Delete(DeleteOutcome),
    Txn { succeeded: bool, parts: Vec<OpOutcome> },
}

/// A range to read at a fixed position in history. The read sees the changes up to and including
/// `at`, and no others.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RangeAt {
    pub request: RangeRequest,
    pub at: KeyRev,
}
