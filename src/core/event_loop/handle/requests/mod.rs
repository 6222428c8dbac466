//! What other tasks can ask of the engine. This code runs in the caller's task, between turns.
//!
//! `EngineHandle` itself has the two basic requests: `proposals` and `queries`. Everything else is built
//! on those, and has its own type or functions.

pub(super) mod bulk_writes;
mod checks;
mod hot_keys;
pub mod internal_keys;
mod large_commands;
mod leader_requests;
mod lessor;
pub(super) mod peer_calls;
pub(crate) mod proposals;
mod queries;
pub(crate) mod range;
pub(crate) mod serializable_txn;
pub(super) mod trace;
pub(super) mod watches;

use std::rc::Rc;

use self::checks::StorageChecks;
use self::internal_keys::InternalKeys;
use self::lessor::LeaseRequests;
use self::peer_calls::PeerCalls;
use super::EngineHandle;

impl EngineHandle {
    pub fn checks(&self) -> StorageChecks<'_> {
        StorageChecks { engine: self }
    }

    pub fn internal_keys<'a>(self: &'a Rc<Self>) -> InternalKeys<'a> {
        InternalKeys { engine: self }
    }

    pub fn leases(&self) -> LeaseRequests<'_> {
        LeaseRequests { engine: self }
    }

    pub fn peer_calls(&self) -> PeerCalls<'_> {
        PeerCalls { engine: self }
    }
}
