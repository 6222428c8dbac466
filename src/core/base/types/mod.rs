//! The types that all modules share: ids, log entries, commands and their outcomes, key ranges,
//! errors, limits.
//!
//! Apart from the test hooks, this module holds only plain data and simple calculations: no
//! sockets, files, clocks, threads or randomness.
//!
//! The types are stored on disk and sent to peers in postcard's encoding, so the order of fields
//! and variants is part of the format. Add new ones at the end, and never reorder or reuse them.

mod bugs;
mod call_timeouts;
mod cluster;
mod codec;
mod command;
mod entry;
mod histogram;
mod id;
mod kv;
mod lineage;
mod member;
mod membership;
mod outcome;
mod reserve;
pub mod reserved;
mod start;
mod test_hooks;
pub mod txn;
mod users;

pub use bugs::{Bug, Bugs};
pub use call_timeouts::CallTimeouts;
pub use cluster::{AutopilotChange, ClusterChange, ClusterRow, Forming, Timeouts};
pub use command::{AlarmAction, AlarmKind, AlarmRequest, Command, DecodeError, LeaseRemaining};
pub use entry::{Entry, EntryId, HardState, Payload};
pub use histogram::Histogram;
pub use id::{KeyRev, ProposalId};
pub use kv::{
    Compare, CompareResult, CompareValue, DeleteRangeRequest, PutRequest, RangeRequest, SortOrder,
    SortTarget, TxnOp, TxnRequest,
};
pub use lineage::Lineage;
pub use member::{MemberRow, RoleChange};
pub use membership::{Membership, MembershipChange};
pub use outcome::{DeleteOutcome, OpOutcome, Outcome, PutOutcome, RangeAt, TxnOutcome};
pub use reserve::ReservePurpose;
pub use reserved::{TASK_ERRORS_PREFIX, USERS_ROW};
pub use solder_client_base::types::*;
pub use start::{ProcessStart, StartHistory};
pub use test_hooks::{
    HAS_TEST_HOOKS, crash_point, pause_point, relaxed_deadline, scaled_timeout, test_variable,
};
pub use users::{AuthChange, AuthState, PasswordHash, Permission, ROOT, User, check_users_size};
