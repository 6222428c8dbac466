//! The basic client requests: proposals, reads and compaction. Watches, leases and maintenance have
//! their own modules.
//!
//! *Hidden keys* are Solder's own keys under `/_solder/`. A cluster is *forming* until all its
//! founding boards have joined. The *auth revision* changes whenever users or roles change.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use solder_base::budget::BudgetPermit;
use solder_base::signal::within;
use solder_base::types::{
    AlarmKind, Bytes, Command, Error, OpOutcome, Outcome, RangeRequest, Revision, TxnOp, TxnRequest,
};
use solder_control::device::ReservePurpose;
use solder_core::store::{self, RangeCursor, ReadError};

use super::range::RangeReader;
use crate::member::engine::core::{Core, command_name};
use crate::member::engine::event_loop::{Engine, EngineRequest, Proposer};
use crate::member::engine::handle::{Applied, Header, Member};
use crate::member::threads::oneshot;
use crate::member::threads::store_thread::{StoreJob, StoreThread};

/// How often to check whether compacted history is removed.
const REMOVAL_POLL_INTERVAL: Duration = Duration::from_millis(20);

impl Engine {
    /// Runs a query on the store as it is now.
    pub(crate) async fn query<T: Send + 'static>(
        self: &Rc<Self>,
        work: impl FnOnce(&mut StoreThread) -> Result<T, ReadError> + Send + 'static,
    ) -> Result<T, Error> {
        let _permit = self.query_permit().await?;
        self.with_request_timeout(self.wait_replayed()).await?;
        let (query, reply) = oneshot::query(work);
        self.submit(EngineRequest::ReadLocal(query));
        reply.get().await
    }

    /// Waits for a permit to query the store. The caller holds the permit until the result arrives.
    async fn query_permit(&self) -> Result<BudgetPermit, Error> {
        self.check_serving()?;
        match self.query_budget.try_acquire(1) {
            Some(slot) => Ok(slot),
            None => Box::pin(super::range::reserve(&self.query_budget, 1)).await,
        }
    }

    /// Waits for `work`, for at most the request timeout.
    pub(super) async fn with_request_timeout(
        &self,
        work: impl Future<Output = ()>,
    ) -> Result<(), Error> {
        within(self.request_timeout(), work).await.ok_or(Error::Timeout)
    }

    async fn wait_replayed(&self) {
        let is_replayed = |core: &mut Core| core.replay_progress().is_none();
        if !self.with_core(is_replayed) {
            self.wait_until(is_replayed).await;
        }
    }

    /// Like `query`, but only once the store has everything that was acknowledged before this call.
    pub(super) async fn query_linearizable<T: Send + 'static>(
        self: &Rc<Self>,
        work: impl FnOnce(&mut StoreThread) -> Result<T, ReadError> + Send + 'static,
    ) -> Result<T, Error> {
        let _permit = self.query_permit().await?;
        let (query, reply) = oneshot::query(work);
        self.submit(EngineRequest::Read(query));
        reply.get().await
    }

    /// Fails if this member is stopping or its data is corrupt.
    fn check_serving(&self) -> Result<(), Error> {
        match self.with_core(|core| core.alarms.is_corrupt) {
            _ if self.is_stopping() => Err(Error::NoLeader),
            true => Err(Error::Corrupt),
            false => Ok(()),
        }
    }

    pub(crate) async fn propose(&self, command: &Command) -> Result<Applied, Error> {
        self.propose_at(command, None).await
    }

    /// `auth_revision` is the auth revision at which the client was authorized. If the auth
    /// revision has changed by the time the command is applied, the command is rejected.
    async fn propose_at(
        &self,
        command: &Command,
        auth_revision: Option<u64>,
    ) -> Result<Applied, Error> {
        self.check_serving()?;
        let data = self.encode(command, auth_revision);
        // etcd checks the quota before anything else.
        if needs_quota(command) {
            self.check_quota(command, data.len() as u64)?;
        }
        self.propose_encoded(command, data).await
    }

    fn encode(&self, command: &Command, auth_revision: Option<u64>) -> Bytes {
        let has_users =
            self.with_core(|core| core.member_table.cluster.level >= Command::AUTH_LEVEL);
        match auth_revision.filter(|_| has_users) {
            Some(at) => command.encode_authorized(at),
            None => command.encode(),
        }
    }

    /// Proposes a transaction although the store is full. Fails with `NoSpace` once the reserve is
    /// used up.
    pub(crate) async fn propose_from_reserve(
        &self,
        mut txn: TxnRequest,
        purpose: ReservePurpose,
        auth_revision: Option<u64>,
    ) -> Result<Applied, Error> {
        self.check_serving()?;

        // Members of every version apply nested puts despite a NOSPACE alarm, so they all agree on
        // the result. See `TxnRequest::has_top_level_put`.
        for branch in [&mut txn.success, &mut txn.failure] {
            let nested = TxnRequest { success: std::mem::take(branch), ..TxnRequest::default() };
            branch.push(TxnOp::Txn(Box::new(nested)));
        }
        let command = Command::Txn(txn);
        let data = self.encode(&command, auth_revision);
        let bytes = data.len() as u64;

        let is_allowed = self.with_core(|core| {
            let reserve = &mut core.storage.quota.reserve;
            reserve.refill(core.metrics.compacted);
            reserve.try_spend(purpose, bytes, core.metrics.revision)
        });
        if !is_allowed {
            return Err(Error::NoSpace);
        }

        let result = self.propose_encoded(&command, data).await;
        if let Err(
            Error::NoSpace | Error::Corrupt | Error::TooManyRequests | Error::LeaseNotFound,
        ) = result
        {
            self.with_core(|core| core.storage.quota.reserve.refund(purpose, bytes));
        }
        Ok(result?.map(unnest))
    }

    async fn propose_encoded(&self, command: &Command, data: Bytes) -> Result<Applied, Error> {
        store::check(command)?;
        if !self.with_core(|core| core.is_supported_by_all(command)) {
            return Err(Error::NotCapable);
        }
        self.request(|slot| {
            EngineRequest::Propose(data, Proposer::new(command_name(command), slot))
        })
        .await
    }

    /// Waits briefly until all founding boards have joined. Fails with `StillForming` if some are
    /// still missing.
    async fn wait_formed(&self) -> Result<(), Error> {
        // A board that has just joined may not know yet that the cluster is still forming.
        if self.with_core(|core| !core.has_cluster_state()) {
            self.request(EngineRequest::Barrier).await?;
            self.with_core(|core| core.set_has_cluster_state());
        }
        if self.with_core(|core| core.missing_boards().is_none()) {
            return Ok(());
        }
        let formed = self.wait_until(|core| core.missing_boards().is_none());
        within(FORMATION_TIMEOUT.min(self.request_timeout()), formed).await;
        let missing_boards = self.with_core(|core| core.missing_boards());
        missing_boards.map_or(Ok(()), |(missing, size)| Err(Error::StillForming { missing, size }))
    }

    /// Fails with `NoSpace` if the command is a transaction and a NOSPACE alarm is active, if the
    /// disk is full, or if `bytes` would exceed the quota. Exceeding the quota also raises the
    /// alarm.
    fn check_quota(&self, command: &Command, bytes: u64) -> Result<(), Error> {
        self.with_core(|core| {
            // The store rejects the other commands when it applies them
            // (`TxnRequest::has_top_level_put`).
            if matches!(command, Command::Txn(_)) && core.has_alarm(AlarmKind::NoSpace) {
                return Err(Error::NoSpace);
            }
            if core.storage.quota.allows(bytes) {
                return if core.storage.quota.has_disk_space() {
                    Ok(())
                } else {
                    Err(Error::NoSpace)
                };
            }
            core.raise_quota_alarm();
            Err(Error::NoSpace)
        })
    }
}

/// Removes the level of nesting that `propose_from_reserve` has added.
fn unnest(mut outcome: Outcome) -> Outcome {
    if let Outcome::Txn(txn) = &mut outcome
        && let Some(OpOutcome::Txn { parts, .. }) = txn.parts.pop()
    {
        txn.parts = parts;
    }
    outcome
}

/// How long a write waits for missing founding boards. It is short, so that the client receives an
/// error with the number of missing boards before its own timeout.
const FORMATION_TIMEOUT: Duration = Duration::from_secs(2);

/// The commands that etcd checks against the quota: puts, transactions with a put, new leases.
fn needs_quota(command: &Command) -> bool {
    match command {
        Command::Put(_) | Command::LeaseGrant { .. } => true,
        Command::Txn(txn) => txn.has_put(),
        _ => false,
    }
}

/// Does the command change clients' data?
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

impl Member {
    /// How long ago a revision was created, or `None` if this member did not observe it.
    pub fn revision_age(&self, revision: Revision) -> Option<Duration> {
        self.engine.with_core(|core| core.revision_time(revision)).map(|at| at.elapsed())
    }

    pub(crate) fn new(engine: Rc<Engine>) -> Member {
        Member { engine, auth_revision: Cell::new(None) }
    }

    /// Proposes a client's command. Changes to keys or leases wait until the cluster has formed, so
    /// that no acknowledged write exists on only one founding board.
    pub(super) async fn propose_as_client(&self, command: &Command) -> Result<Applied, Error> {
        if modifies_data(command) {
            // Fail early, because a board with a full disk may never receive the entries that
            // `wait_formed` waits for.
            if needs_quota(command)
                && !self.engine.with_core(|core| core.storage.quota.has_disk_space())
            {
                return Err(Error::NoSpace);
            }
            self.engine.wait_formed().await?;
        }
        self.engine.propose_at(command, self.auth_revision.get()).await
    }

    /// Proposes a client's device command although the store is full.
    pub async fn propose_from_reserve(
        &self,
        txn: TxnRequest,
        purpose: ReservePurpose,
    ) -> Result<Applied, Error> {
        self.engine.propose_from_reserve(txn, purpose, self.auth_revision.get()).await
    }

    pub fn header(&self) -> Header {
        let (cluster, member) = (self.engine.identity.cluster, self.id());
        let (revision, term) =
            self.engine.with_core(|core| (core.metrics.revision, core.replica.node().term()));
        Header { cluster, member, revision, term }
    }

    /// Waits until everything that was acknowledged before this call can be read here.
    pub async fn read_barrier(&self) -> Result<(), Error> {
        self.engine.request(EngineRequest::Barrier).await
    }

    /// Waits until this member can serve.
    pub async fn ready(&self) {
        while self.read_barrier().await.is_err() {
            self.engine.wait_until(|core| core.leader().is_some()).await;
        }
    }

    /// Waits until all entries that were known to be committed before this member started are
    /// applied. Reads wait for this automatically.
    pub async fn wait_replayed(&self) {
        self.engine.wait_replayed().await;
    }

    /// Reads a range without hidden keys, linearizable or serializable. Its revision is pinned
    /// until the reader is dropped.
    pub async fn range(
        &self,
        request: RangeRequest,
        serializable: bool,
    ) -> Result<RangeReader, Error> {
        RangeReader::begin(&self.engine, request, serializable, RangeCursor::for_client).await
    }

    /// Proposes as the cluster itself does, so that tests can write keys that are hidden from
    /// clients.
    #[cfg(feature = "testing")]
    pub async fn propose_internal(&self, command: Command) -> Result<Applied, Error> {
        self.engine.propose(&command).await
    }

    /// A linearizable read that includes keys that are hidden from clients.
    pub(crate) async fn range_with_hidden(
        &self,
        request: RangeRequest,
    ) -> Result<RangeReader, Error> {
        let serializable = false;
        RangeReader::begin(&self.engine, request, serializable, |at| Ok(RangeCursor::new(at))).await
    }

    /// Compacts the history. If `physical` is set, waits until the history has been removed from
    /// the database.
    pub async fn compact(&self, revision: Revision, physical: bool) -> Result<(), Error> {
        self.propose(Command::Compact { revision }).await?;
        if physical {
            self.engine.submit(EngineRequest::Store(StoreJob::FlushAll));
            let is_removed =
                move |thread: &mut StoreThread| Ok(thread.store().is_gc_done(revision));
            while !self.engine.query(is_removed).await? {
                async_io::Timer::after(REMOVAL_POLL_INTERVAL).await;
            }
        }
        Ok(())
    }

    /// Shuts down gracefully: rejects new requests, finishes those in progress, and flushes pending
    /// changes to the database. The member's future then completes.
    pub async fn stop(&self) {
        self.auth().checkpoint_token_leases().await;
        self.engine.stop().await;
    }

    /// A handle for one client's requests. Its writes are rejected until `authorize` is called.
    pub fn for_client(&self) -> Member {
        Member { engine: self.engine.clone(), auth_revision: Cell::new(Some(0)) }
    }

    /// Allows this handle's writes while the auth revision equals `auth_revision`. `None` allows
    /// them at any revision.
    pub fn authorize(&self, auth_revision: Option<u64>) {
        self.auth_revision.set(auth_revision);
    }
}
