//! The types that all modules share: ids, log entries, commands and their outcomes, key ranges,
//! errors, limits.
//!
//! Apart from the test hooks, this module holds only plain data and simple calculations: no
//! sockets, files, clocks, threads or randomness.
//!
//! The types are stored on disk and sent to peers in postcard's encoding, so the order of fields
//! and variants is part of the format. Add new ones at the end, and never reorder or reuse them.

mod auth_error;
mod backoff;
mod bugs;
mod bytes;
mod call_timeouts;
mod cluster;
mod codec;
mod command;
mod entry;
mod error;
mod hex;
mod histogram;
mod id;
mod kv;
pub mod limits;
mod lineage;
mod member;
mod membership;
pub mod notes;
mod outcome;
mod private;
mod range;
mod reserve;
pub mod reserved;
mod start;
mod test_hooks;
pub mod txn;
mod users;

pub use auth_error::AuthError;
pub use backoff::Backoff;
pub use bugs::{Bug, Bugs};
pub use bytes::Bytes;
pub use call_timeouts::CallTimeouts;
pub use cluster::{AutopilotChange, ClusterChange, ClusterRow, Forming, Timeouts};
pub use command::{AlarmAction, AlarmKind, AlarmRequest, Command, DecodeError, LeaseRemaining};
pub use entry::{Entry, EntryId, HardState, Payload};
pub use error::{Error, append_reason};
pub use hex::{from_hex, hex};
pub use histogram::Histogram;
pub use id::{ClusterId, Index, KeyRev, LeaseId, NodeId, ProposalId, Revision, Term};
pub use kv::{
    Compare, CompareResult, CompareValue, DeleteRangeRequest, PutRequest, RangeRequest, SortOrder,
    SortTarget, TxnOp, TxnRequest,
};
pub use lineage::Lineage;
pub use member::{MemberRow, RoleChange};
pub use membership::{Membership, MembershipChange};
pub use outcome::{DeleteOutcome, OpOutcome, Outcome, PutOutcome, RangeAt, TxnOutcome};
pub use private::{PRIVATE_PREFIX, VisibleRange, is_private};
pub use range::{KeyRange, RangeEnd};
pub use reserve::ReservePurpose;
pub use reserved::{TASK_ERRORS_PREFIX, USERS_ROW};
pub use start::{ProcessStart, StartHistory};
pub use test_hooks::{crash_point, pause_point, relaxed_deadline, scaled_timeout, test_variable};
pub use users::{AuthChange, AuthState, PasswordHash, Permission, ROOT, User, check_users_size};
