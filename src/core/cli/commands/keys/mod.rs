//! Commands for keys, leases, locks and elections.

pub(crate) mod condition;
pub(crate) mod del;
pub(crate) mod elect;
pub(crate) mod get;
pub(crate) mod lease;
pub(crate) mod lock;
pub(crate) mod ls;
pub(crate) mod put;
pub(crate) mod trace;
pub(crate) mod txn;
pub(crate) mod watch;
