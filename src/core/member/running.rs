//! `RunningMember`, the only handle through which a caller can propose any write to keys.

use std::cell::Cell;

use solder_base::types::{Command, Error, ReservePurpose, TxnRequest};
use solder_engine::Applied;
use solder_event_loop::Authority;

use crate::Member;

/// A [`Member`] together with the right to write keys. Only starting the member creates one, so
/// code that is given a `&Member` cannot bypass the permission checks of its caller.
#[derive(Clone, derive_more::Deref)]
pub struct RunningMember(pub(super) Member);

impl RunningMember {
    /// Proposes a command, and returns once it is durable and applied. `outcome` is never
    /// `Rejected`, because a rejection is returned as an error. Errors include:
    ///
    /// - `Timeout`: it is unknown whether the command will take effect.
    /// - `StillForming`: the cluster has not formed yet.
    /// - `PrivateKeys`: the command targets keys that are hidden from clients.
    /// - `LeaseNotFound`: the command uses a lease that belongs to hidden keys.
    pub fn propose(&self, command: Command) -> impl Future<Output = Result<Applied, Error>> {
        self.0.propose(command)
    }

    /// Proposes a client's device command although the store is over its quota. A limited *reserve*
    /// beyond the quota allows that.
    pub async fn propose_from_reserve(
        &self,
        txn: TxnRequest,
        purpose: ReservePurpose,
    ) -> Result<Applied, Error> {
        self.engine.propose_from_reserve(txn, purpose, self.authority.get()).await
    }

    /// A handle for one client's requests. It writes as an anonymous client until `set_authority`
    /// is called.
    pub fn for_client(&self) -> RunningMember {
        RunningMember(Member { authority: Cell::new(Authority::ANONYMOUS), ..self.0.clone() })
    }

    pub fn set_authority(&self, authority: Authority) {
        self.authority.set(authority);
    }
}
