//! Checks commands and membership changes, and proposes them to Raft.
//!
//! A cluster is *forming* until all its founding boards have joined. The *auth revision* changes
//! whenever users or roles change. The *reserve* is what this member may write beyond the
//! store's quota.

use std::mem;
use std::time::{Duration, Instant};

use solder_base::signal::within;
use solder_base::types::{
    Bytes, Command, Error, MembershipChange, NodeId, OpOutcome, Outcome, ReservePurpose, TxnOp,
    TxnRequest, limits,
};
use solder_engine::storage::flush_scheduler::BULK_WRITE_BYTES;
use solder_engine::{Applied, Control, Engine, Proposer, Request, command_name, needs_quota};
use solder_mvcc::store;

use super::large_commands::prepare_large;
use crate::handle::EngineHandle;

/// How long a write waits for missing founding boards. It is short, so that the client receives an
/// error with the number of missing boards before its own timeout.
const FORMATION_TIMEOUT: Duration = Duration::from_secs(2);

/// On whose behalf a command is proposed. It decides what keeps the command from taking effect
/// after its client has lost the permission, which this member may not know yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Authority {
    /// Solder's own commands need no permission.
    Board,
    /// The store rejects the command if authentication is enabled, and users or roles have changed
    /// since this auth revision.
    User { auth_revision: u64 },
    /// The store knows nothing about access tokens. So the command waits until this member has
    /// applied every acknowledged revocation, and the caller drops it if the token has ended.
    AccessToken,
}

impl Authority {
    /// A client without a credential. No auth revision is 0.
    pub const ANONYMOUS: Authority = Authority::User { auth_revision: 0 };

    pub fn auth_revision(self) -> Option<u64> {
        match self {
            Authority::User { auth_revision } => Some(auth_revision),
            Authority::Board | Authority::AccessToken => None,
        }
    }
}

impl EngineHandle {
    /// Proposes a client's command. Changes to keys or leases wait until the cluster has formed, so
    /// that no acknowledged write exists on only one founding board.
    pub async fn propose_as_client(
        &self,
        command: &Command,
        authority: Authority,
    ) -> Result<Applied, Error> {
        if modifies_data(command) {
            self.check_intact()?;

            // Fail early, because a board with a full disk may never receive the entries that
            // `wait_formed` waits for.
            if needs_quota(command) && !self.status().has_disk_space() {
                return Err(Error::NoSpace);
            }
            self.wait_formed().await?;
        }

        self.wait_for_revocations(authority).await?;
        self.propose_at(command, authority.auth_revision()).await
    }

    /// See [`Authority::AccessToken`].
    async fn wait_for_revocations(&self, authority: Authority) -> Result<(), Error> {
        match authority {
            Authority::AccessToken => Box::pin(self.catch_up()).await,
            Authority::Board | Authority::User { .. } => Ok(()),
        }
    }

    /// Proposes one of Solder's own commands, and returns once it is durable and applied.
    pub async fn propose(&self, command: &Command) -> Result<Applied, Error> {
        self.propose_at(command, None).await
    }

    /// `auth_revision` is the auth revision at which the client was authorized. If the auth
    /// revision has changed by the time the command is applied, the command is rejected.
    pub(crate) async fn propose_at(
        &self,
        command: &Command,
        auth_revision: Option<u64>,
    ) -> Result<Applied, Error> {
        self.check_serving()?;
        let data = self.encode(command, auth_revision);

        // etcd checks the quota before anything else.
        let bytes = data.len() as u64;
        if !self.read(|engine| engine.check_quota(command, bytes))? {
            // Boxed, because few writes get here.
            Box::pin(self.request(|slot| Request::EnforceQuota(bytes, slot))).await?;
        }

        self.propose_encoded(command, data, None).await
    }

    /// Encodes a command. The auth revision is included only if every member's version can decode
    /// it.
    fn encode(&self, command: &Command, auth_revision: Option<u64>) -> Bytes {
        let supports_auth = self.member_table().cluster.level >= Command::AUTH_LEVEL;
        match auth_revision {
            Some(revision) if supports_auth => command.encode_authorized(revision),
            _ => command.encode(),
        }
    }

    /// Proposes a transaction although the store is over its quota. Fails with `NoSpace` once the
    /// reserve is used up. The reserve refills when its writes have been compacted.
    pub async fn propose_from_reserve(
        &self,
        txn: TxnRequest,
        purpose: ReservePurpose,
        authority: Authority,
    ) -> Result<Applied, Error> {
        self.check_serving()?;
        self.wait_for_revocations(authority).await?;

        // During a NOSPACE alarm, the store rejects a transaction only if it has a put at its top
        // level. Nesting the puts gets them past that check. All versions behave this way, so a
        // cluster with mixed versions agrees on the result.
        let command = Command::Txn(nest(txn));
        let data = self.encode(&command, authority.auth_revision());
        let applied = self.propose_encoded(&command, data, Some(purpose)).await?;
        Ok(applied.map(unnest))
    }

    async fn propose_encoded(
        &self,
        command: &Command,
        data: Bytes,
        reserve: Option<ReservePurpose>,
    ) -> Result<Applied, Error> {
        store::check(command)?;
        if data.len() > limits::COMMAND_BYTES_MAX || command.level() == Command::LARGE_LEVEL {
            // Boxed, because few commands are large.
            Box::pin(prepare_large(self, command, data.len() as u64)).await?;
        } else if !self.status().is_supported_by_all(command) {
            return Err(Error::NotCapable);
        }

        let name = command_name(command);
        let bytes = data.len();
        let write = self.request(|slot| {
            let proposer = Proposer::new(name, slot, Instant::now());
            Request::Propose(data, proposer.with_reserve(reserve, bytes as u64))
        });
        if bytes < BULK_WRITE_BYTES {
            return write.await;
        }
        Box::pin(self.budgets.bulk_writes.schedule(self, bytes, write)).await
    }

    /// Proposes a membership change once. `info` is stored with the change.
    pub(crate) async fn propose_membership(
        &self,
        change: MembershipChange,
        info: Bytes,
    ) -> Result<(), Error> {
        if self.is_stopping() {
            return Err(Error::NoLeader);
        }

        let proposer = |slot| Proposer::new("membership change", slot, Instant::now());
        self.request(|slot| Request::ChangeMembers(change, info, proposer(slot))).await?;
        Ok(())
    }

    /// Starts a transfer of leadership. `None` means to any other voter.
    pub async fn begin_leader_transfer(&self, to: Option<NodeId>) -> Result<(), Error> {
        self.request(|slot| Request::TransferLeader(to, slot)).await
    }

    /// Waits briefly until all founding boards have joined. Fails with `StillForming` if some are
    /// still missing.
    async fn wait_formed(&self) -> Result<(), Error> {
        // A board that has just joined may not know yet that the cluster is still forming.
        if !self.status().knows_formation {
            self.read_barrier().await?;
            self.control(Control::UpToDate);
        }

        let missing_boards = || self.read(Engine::missing_boards);
        if missing_boards().is_none() {
            return Ok(());
        }

        let formed = self.wait_until(|| missing_boards().is_none());
        within(FORMATION_TIMEOUT.min(self.timing().request_timeout), formed).await;

        match missing_boards() {
            Some((missing, size)) => Err(Error::StillForming { missing, size }),
            None => Ok(()),
        }
    }
}

/// Wraps each branch of `txn` in an unconditional transaction.
fn nest(mut txn: TxnRequest) -> TxnRequest {
    for branch in [&mut txn.success, &mut txn.failure] {
        let ops = mem::take(branch);
        let nested = TxnRequest { success: ops, ..TxnRequest::default() };
        branch.push(TxnOp::Txn(Box::new(nested)));
    }
    txn
}

/// Removes the level of nesting that `nest` has added.
fn unnest(mut outcome: Outcome) -> Outcome {
    if let Outcome::Txn(txn) = &mut outcome
        && let Some(OpOutcome::Txn { parts, .. }) = txn.parts.pop()
    {
        txn.parts = parts;
    }
    outcome
}

/// Returns whether the command changes clients' data.
fn modifies_data(command: &Command) -> bool {
    match command {
        Command::Put(_)
        | Command::DeleteRange(_)
        | Command::Compact { .. }
        | Command::LeaseGrant { .. }
        | Command::LeaseRevoke { .. } => true,
        Command::Txn(txn) => txn.has_write(),
        _ => false,
    }
}
