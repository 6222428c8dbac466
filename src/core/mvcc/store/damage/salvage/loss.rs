//! What salvaged data lacks, or may have wrong.

use solder_base::types::{Bytes, Index, LeaseId, Revision};

#[derive(Clone, Debug, PartialEq, Eq, derive_more::Display)]
pub enum Loss {
    #[display("the key {key:?} is lost, because its value is unreadable")]
    Value { key: Bytes },
    #[display(
        "the key {key:?} is {}. It may have been changed or deleted",
        if *is_kept { "kept" } else { "left out" }
    )]
    DoubtfulKey { key: Bytes, is_kept: bool },
    #[display(
        "both the records and their index are damaged, so keys that are not listed here may be \
         missing or outdated too"
    )]
    UnknownKeys,
    #[display("earlier versions of the keys are lost, as after a compaction")]
    History,
    #[display(
        "changes after revision {after} may be missing, including deletes, because the WAL is \
         damaged or does not have them"
    )]
    LaterChanges { after: Revision },
    /// A write that is readable, but follows the damage in the WAL.
    #[display("the key {key:?} loses its last change")]
    Change { key: Bytes },
    #[display(
        "the WAL has {count} unreadable {}, whose keys are unknown",
        if *count == 1 { "entry" } else { "entries" }
    )]
    UnreadableEntries { count: u64 },
    #[display(
        "the transaction in entry {index} compares a damaged key, so its result may be wrong"
    )]
    Transaction { index: Index },
    #[display("the leases are damaged, so some may be missing or have a wrong time to live")]
    Leases,
    #[display("the lease {id} is lost. Its keys expire in one hour")]
    Lease { id: LeaseId },
    #[display(
        "the users and roles may be wrong or missing, and recent writes by those users too. \
         Authentication will be {}",
        if *is_auth_enabled { "on" } else { "OFF" }
    )]
    Users { is_auth_enabled: bool },
    #[display(
        "the database has no usable digests, so damage to leases, users and the authentication \
         setting cannot be ruled out"
    )]
    NoDigests,
}

impl Loss {
    /// A stable name for scripts.
    pub fn kind(&self) -> &'static str {
        match self {
            Loss::Value { .. } => "value",
            Loss::DoubtfulKey { .. } => "doubtful-key",
            Loss::UnknownKeys => "unknown-keys",
            Loss::History => "history",
            Loss::LaterChanges { .. } => "later-changes",
            Loss::Change { .. } => "change",
            Loss::UnreadableEntries { .. } => "unreadable-entries",
            Loss::Transaction { .. } => "transaction",
            Loss::Leases => "leases",
            Loss::Lease { .. } => "lease",
            Loss::Users { .. } => "users",
            Loss::NoDigests => "no-digests",
        }
    }

    pub(super) fn omitted_key(&self) -> Option<&Bytes> {
        match self {
            Loss::Value { key } | Loss::DoubtfulKey { key, is_kept: false } => Some(key),
            _ => None,
        }
    }

    pub fn key(&self) -> Option<&Bytes> {
        match self {
            Loss::Value { key } | Loss::DoubtfulKey { key, .. } | Loss::Change { key } => Some(key),
            _ => None,
        }
    }
}
