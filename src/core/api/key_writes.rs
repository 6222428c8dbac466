//! The only way to propose a client's put or delete: from Put, Txn, locks and elections, `/kv` and
//! the web UI alike.
//!
//! [`Api::write`] derives the permissions from the command itself, so no handler can forget a rule
//! for the keys that it writes. Handlers still authorize their requests first, which also covers
//! what they read and the leases that they use.
//!
//! The compiler enforces this. Handlers reach the member through a [`ClientMember`], which proposes
//! only a [`CheckedWrite`], and only this module can create one. The [`Member`] behind it proposes
//! no command:
//!
//! ```compile_fail,E0624
//! fn bypass(api: &solder_api::Api, command: solder_base::types::Command) {
//!     let _ = (*api.member).propose(command);
//! }
//! ```
//!
//! An extension's own components, such as the device gateway, write as the board. A handler must
//! authorize what it asks of them.
//!
//! A write is proposed unchanged, unless it puts a key that has [`KeyRules`](crate::KeyRules).

use std::ops::Deref;

use solder_base::types::{Command, Error, Outcome, ReservePurpose, TxnOp, TxnOutcome, TxnRequest};
use solder_engine::Applied;
use solder_event_loop::Authority;
use solder_member::{Cluster, Member, RunningMember};
use solder_mvcc::store;

use super::auth::Caller;
use super::codec::{ApiError, ApiResult};
use super::{Api, calls};

/// A command that [`Api::write`] has authorized.
#[derive(Clone, derive_more::Deref)]
pub struct CheckedWrite(Command);

impl CheckedWrite {
    /// Returns a put or a transaction as a transaction.
    pub fn to_txn(&self) -> TxnRequest {
        match self.0.clone() {
            Command::Txn(txn) => txn,
            Command::Put(put) => {
                TxnRequest { success: vec![TxnOp::Put(put)], ..TxnRequest::default() }
            }
            _ => unreachable!("only puts and transactions have rules for their keys"),
        }
    }

    /// Replaces the write with a transaction that the rules for its keys have derived from it.
    pub fn replace(self, txn: TxnRequest) -> CheckedWrite {
        CheckedWrite(Command::Txn(txn))
    }
}

/// The API's handle to the member. It writes as an anonymous client until its request is authorized.
pub struct ClientMember(RunningMember);

impl Deref for ClientMember {
    type Target = Member;

    fn deref(&self) -> &Member {
        &self.0
    }
}

impl ClientMember {
    pub(super) fn new(member: &RunningMember) -> ClientMember {
        ClientMember(member.for_client())
    }

    /// Returns a separate handle, which is not authorized.
    pub(super) fn for_next_client(&self) -> ClientMember {
        ClientMember::new(&self.0)
    }

    pub(crate) fn cluster(&self) -> Cluster {
        Cluster::new(&self.0)
    }

    pub(crate) fn set_authority(&self, authority: Authority) {
        self.0.set_authority(authority);
    }

    pub fn propose(&self, write: CheckedWrite) -> impl Future<Output = Result<Applied, Error>> {
        self.0.propose(write.0)
    }

    pub async fn propose_from_reserve(
        &self,
        write: CheckedWrite,
        purpose: ReservePurpose,
    ) -> Result<Applied, Error> {
        self.0.propose_from_reserve(write.to_txn(), purpose).await
    }
}

impl Api {
    /// Authorizes, checks and proposes a client's write.
    pub async fn write(&self, caller: &Caller, command: Command) -> ApiResult<Applied> {
        self.authorize_with(caller, || self.guarded_keys.command_needs(&command)).await?;
        caller.begin_write();

        match self.guarded_keys.rules_for_write(&command) {
            Some(rules) => rules.write(self, caller, CheckedWrite(command)).await,
            None => self.propose(CheckedWrite(command)).await,
        }
    }

    /// Like [`Api::write`], for a transaction.
    pub async fn write_txn(&self, caller: &Caller, txn: TxnRequest) -> ApiResult<TxnOutcome> {
        match self.write(caller, Command::Txn(txn)).await?.outcome {
            Outcome::Txn(txn) => Ok(txn),
            outcome => panic!("unexpected result of a txn: {outcome:?}"),
        }
    }

    /// Proposes a write, unless it is invalid or too large.
    pub async fn propose(&self, write: CheckedWrite) -> ApiResult<Applied> {
        self.check_command(&write)?;
        self.member.propose(write).await.map_err(ApiError::from_write)
    }

    /// Fails if the store would reject the command, or if it is too large.
    pub fn check_command(&self, command: &Command) -> ApiResult {
        store::check(command)?;
        Ok(calls::check_size(command, self.options.request_bytes_max)?)
    }
}
