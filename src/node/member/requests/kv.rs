//! The basic client requests: proposals, reads and compaction. Watches, leases and maintenance have their own
//! modules.

use std::{cell::Cell, rc::Rc, time::Duration};

use solder_base::{
    budget::Share,
    signal::within,
    types::{AlarmKind, Command, Error, RangeRequest, Revision},
};
use solder_core::store::{self, RangeCursor, ReadError};

use super::range::RangeReader;
use crate::member::{
    engine::{
        core::{Core, what_is},
        event_loop::{Ask, Engine, Proposer},
        handle::{Applied, Header, Member},
    },
    threads::{
        reply,
        store_thread::{StoreJob, StoreThread},
    },
};

/// How often to check whether compacted history is removed.
const LOOK_FOR_REMOVAL: Duration = Duration::from_millis(20);

impl Engine {
    /// Runs a query on the store as it is now.
    pub(crate) async fn query<T: Send + 'static>(
        self: &Rc<Self>,
        work: impl FnOnce(&mut StoreThread) -> Result<T, ReadError> + Send + 'static,
    ) -> Result<T, Error> {
        let _slot = self.query_slot().await?;
        self.in_time(self.replayed()).await?;
        let (query, reply) = reply::query(work);
        self.ask(Ask::ReadAny(query));
        reply.get().await
    }

    /// Waits for a permit to query the store. The caller holds the permit until the result arrives.
    async fn query_slot(&self) -> Result<Share, Error> {
        self.serves()?;
        match self.queries.try_share(1) {
            Some(slot) => Ok(slot),
            None => Box::pin(super::range::share_of(&self.queries, 1)).await,
        }
    }

    /// Waits for `work`, for at most the request timeout.
    pub(super) async fn in_time(&self, work: impl Future<Output = ()>) -> Result<(), Error> {
        within(self.request_timeout(), work).await.ok_or(Error::Timeout)
    }

    async fn replayed(&self) {
        let is_there = |core: &mut Core| core.replaying().is_none();
        if !self.look(is_there) {
            self.until(is_there).await;
        }
    }

    /// Like `query`, but only once the store has everything that was acknowledged before this call.
    pub(super) async fn query_newest<T: Send + 'static>(
        self: &Rc<Self>,
        work: impl FnOnce(&mut StoreThread) -> Result<T, ReadError> + Send + 'static,
    ) -> Result<T, Error> {
        let _slot = self.query_slot().await?;
        let (query, reply) = reply::query(work);
        self.ask(Ask::Read(query));
        reply.get().await
    }

    /// Fails if this member is stopping or its data is corrupt.
    fn serves(&self) -> Result<(), Error> {
        match self.look(|core| core.alarms.is_corrupt) {
            _ if self.is_stopping() => Err(Error::NoLeader),
            true => Err(Error::Corrupt),
            false => Ok(()),
        }
    }

    pub(crate) async fn propose(&self, command: &Command) -> Result<Applied, Error> {
        self.propose_allowed(command, None).await
    }

    /// `allowed_at` is the auth revision at which the client was authorized. If the auth revision has changed by the
    /// time the command is applied, the command is rejected.
    async fn propose_allowed(&self, command: &Command, allowed_at: Option<u64>) -> Result<Applied, Error> {
        self.serves()?;
        let has_users = self.look(|core| core.member_table.cluster.level >= Command::LEVEL_OF_USERS);
        let data = match allowed_at.filter(|_| has_users) {
            Some(at) => command.encode_allowed(at),
            None => command.encode(),
        };
        // etcd checks the quota before anything else.
        if needs_room(command) {
            self.check_room(command, data.len() as u64)?;
        }
        store::check(command)?;
        if !self.look(|core| core.is_known_to_all(command)) {
            return Err(Error::NotCapable);
        }
        self.request(|slot| Ask::Propose(data, Proposer::new(what_is(command), slot))).await
    }

    async fn founded(&self) -> Result<(), Error> {
        // A board that has just joined may not know yet that the cluster is still forming.
        if self.look(|core| !core.knows_cluster()) {
            self.request(Ask::Barrier).await?;
            self.look(|core| core.heard_of_cluster());
        }
        if self.look(|core| core.awaited_boards().is_none()) {
            return Ok(());
        }
        let founded = self.until(|core| core.awaited_boards().is_none());
        within(FOUNDED_WITHIN.min(self.request_timeout()), founded).await;
        let awaited = self.look(|core| core.awaited_boards());
        awaited.map_or(Ok(()), |(missing, size)| Err(Error::Founding { missing, size }))
    }

    fn check_room(&self, command: &Command, bytes: u64) -> Result<(), Error> {
        self.look(|core| {
            // The store rejects the other commands when it applies them (`TxnRequest::puts_at_top`).
            if matches!(command, Command::Txn(_)) && core.has_alarm(AlarmKind::NoSpace) {
                return Err(Error::NoSpace);
            }
            if core.storage.quota.allows(bytes) {
                return if core.storage.quota.has_room() { Ok(()) } else { Err(Error::NoSpace) };
            }
            core.raise_quota_alarm();
            Err(Error::NoSpace)
        })
    }
}

/// How long a write waits for missing founding boards. It is short, so that the client receives an error with the
/// number of missing boards before its own timeout.
const FOUNDED_WITHIN: Duration = Duration::from_secs(2);

/// The commands that etcd checks against the quota: puts, transactions with a put, new leases.
fn needs_room(command: &Command) -> bool {
    match command {
        Command::Put(_) | Command::LeaseGrant { .. } => true,
        Command::Txn(txn) => txn.puts(),
        _ => false,
    }
}

/// Does the command change clients' data?
fn is_of_data(command: &Command) -> bool {
    match command {
        Command::Put(_)
        | Command::DeleteRange(_)
        | Command::Compact { .. }
        | Command::LeaseGrant { .. }
        | Command::LeaseRevoke { .. } => true,
        Command::Txn(txn) => txn.writes(),
        _ => false,
    }
}

impl Member {
    /// How long ago a revision was created, or `None` if this member did not observe it.
    pub fn age_of(&self, revision: Revision) -> Option<std::time::Duration> {
        self.engine.look(|core| core.time_of(revision)).map(|at| at.elapsed())
    }

    pub(crate) fn new(engine: Rc<Engine>) -> Member {
        Member { engine, allowed_at: Cell::new(None) }
    }

    /// Proposes a client's command. Changes to keys or leases wait until the cluster has formed, so that no
    /// acknowledged write exists on only one founding board.
    pub(super) async fn propose_for_client(&self, command: &Command) -> Result<Applied, Error> {
        if is_of_data(command) {
            // Fail early, because a board with a full disk may never receive the entries that `founded` waits for.
            if needs_room(command) && !self.engine.look(|core| core.storage.quota.has_room()) {
                return Err(Error::NoSpace);
            }
            self.engine.founded().await?;
        }
        self.engine.propose_allowed(command, self.allowed_at.get()).await
    }

    pub fn header(&self) -> Header {
        let (cluster, member) = (self.engine.identity.cluster, self.id());
        let (revision, term) = self.engine.look(|core| (core.figures.revision, core.replica.node().term()));
        Header { cluster, member, revision, term }
    }

    /// Waits until everything that was acknowledged before this call can be read here.
    pub async fn read_barrier(&self) -> Result<(), Error> {
        self.engine.request(Ask::Barrier).await
    }

    /// Waits until this member can serve.
    pub async fn ready(&self) {
        while self.read_barrier().await.is_err() {
            self.engine.until(|core| core.leader().is_some()).await;
        }
    }

    /// Waits until all entries that were known to be committed before this member started are applied. Reads wait for
    /// this automatically.
    pub async fn replayed(&self) {
        self.engine.replayed().await;
    }

    /// Reads a range without hidden keys, linearizable or serializable. Its revision is pinned until the reader is dropped.
    pub async fn range(&self, request: RangeRequest, serializable: bool) -> Result<RangeReader, Error> {
        RangeReader::begin(&self.engine, request, serializable, RangeCursor::of_client).await
    }

    /// Proposes as the cluster itself does, so that tests can write keys that are hidden from clients.
    #[cfg(feature = "testing")]
    pub async fn propose_unseen(&self, command: Command) -> Result<Applied, Error> {
        self.engine.propose(&command).await
    }

    /// A linearizable read that includes keys that are hidden from clients.
    pub(crate) async fn range_of_all(&self, request: RangeRequest) -> Result<RangeReader, Error> {
        RangeReader::begin(&self.engine, request, false, |at| Ok(RangeCursor::new(at))).await
    }

    /// Compacts the history. If `physical` is set, waits until the history has been removed from the database.
    pub async fn compact(&self, revision: Revision, physical: bool) -> Result<(), Error> {
        self.propose(Command::Compact { revision }).await?;
        if physical {
            self.engine.ask(Ask::Store(StoreJob::FlushAll));
            let is_removed =
                move |store_thread: &mut StoreThread| Ok(store_thread.store().is_removed(revision));
            while !self.engine.query(is_removed).await? {
                async_io::Timer::after(LOOK_FOR_REMOVAL).await;
            }
        }
        Ok(())
    }

    /// Shuts down gracefully: rejects new requests, finishes those in progress, and flushes pending changes to the
    /// database. The member's future then completes.
    pub async fn stop(&self) {
        self.auth().record_accesses().await;
        self.engine.stop().await;
    }

    /// A handle for one client's requests. Its writes are rejected until `allow` is called.
    pub fn for_client(&self) -> Member {
        Member { engine: self.engine.clone(), allowed_at: Cell::new(Some(0)) }
    }

    /// Allows this handle's writes while the auth revision equals `auth_revision`. `None` allows them at any revision.
    pub fn allow(&self, auth_revision: Option<u64>) {
        self.allowed_at.set(auth_revision);
    }
}
