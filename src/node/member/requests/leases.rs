//! Lease requests from clients, and the leader's handlers for those that other members forward to it.
//!
//! The leader's lessor is promoted once a linearizable read in its own term succeeds. At that point all entries from
//! earlier terms are applied, and the member is serving. The lessor's commands go through the Raft log like those of
//! clients. The lessor is told when a command is rejected, and sees the other commands when they are applied.

use solder_base::types::{Bytes, Command, Error, LeaseId, Outcome, is_private};
use solder_core::{
    lease::Renewal,
    replica::{Question, Reply},
};

use crate::member::engine::{core::Core, event_loop::Ask, handle::LeaseHandle};

/// The number of keys to read per store query.
const KEYS: usize = 1000;

pub struct TimeToLive {
    /// Whole seconds left.
    pub ttl_s: i64,
    pub granted_ttl_s: i64,
    /// The lease's keys in sorted order, if they were requested.
    pub keys: Vec<Bytes>,
}

impl LeaseHandle<'_> {
    /// Grants a lease, with a random id if `id` is 0. Returns the id and the granted TTL.
    pub async fn lease_grant(self, id: LeaseId, ttl_s: i64) -> Result<(LeaseId, i64), Error> {
        let ttl_s = self.engine.look(|core| core.leases.lessor.ttl_s(ttl_s));
        loop {
            let chosen = if id.is_none() { LeaseId(fastrand::i64(1..)) } else { id };
            match self.member.propose_for_client(&Command::LeaseGrant { id: chosen, ttl_s }).await {
                Ok(applied) => match applied.outcome {
                    Outcome::LeaseGranted { id, ttl_s, .. } => return Ok((id, ttl_s)),
                    outcome => unreachable!("a grant led to {outcome:?}"),
                },
                Err(Error::LeaseExists) if id.is_none() => {}
                Err(error) => return Err(error),
            }
        }
    }

    /// Revokes a lease. Like the public methods below, it treats leases of hidden keys as nonexistent.
    pub async fn lease_revoke(self, id: LeaseId) -> Result<(), Error> {
        self.member.check_lease(id).await?;
        self.member.propose_for_client(&Command::LeaseRevoke { id, only_in: None }).await.map(drop)
    }

    /// Renews a lease. Returns the granted TTL, or `None` if the lease does not exist.
    pub async fn lease_keep_alive(self, id: LeaseId) -> Result<Option<i64>, Error> {
        if self.member.is_hidden_lease(id).await? { Ok(None) } else { self.keep_alive(id).await }
    }

    pub(crate) async fn keep_alive(self, id: LeaseId) -> Result<Option<i64>, Error> {
        match self.ask_lessor(Question::KeepAlive(id)).await? {
            Reply::KeptAlive(ttl_s) => Ok(ttl_s),
            reply => Err(not_a_reply(&reply)),
        }
    }

    pub async fn lease_time_to_live(self, id: LeaseId, keys: bool) -> Result<Option<TimeToLive>, Error> {
        if self.member.is_hidden_lease(id).await? { Ok(None) } else { self.time_to_live(id, keys).await }
    }

    async fn time_to_live(self, id: LeaseId, keys: bool) -> Result<Option<TimeToLive>, Error> {
        let left = match self.ask_lessor(Question::TimeLeft(id)).await? {
            Reply::TimeLeft(left) => left,
            reply => return Err(not_a_reply(&reply)),
        };
        let Some((ttl_s, granted_ttl_s)) = left else { return Ok(None) };
        let is_leader = self.engine.look(|core| core.is_leader());
        let keys = if keys { self.lease_keys(id, is_leader).await? } else { Vec::new() };
        Ok(Some(TimeToLive { ttl_s, granted_ttl_s, keys }))
    }

    /// The remaining TTL of any lease, hidden or not. 0 if the lease does not exist.
    pub(crate) async fn remaining_s(self, id: LeaseId) -> Result<i64, Error> {
        Ok(self.time_to_live(id, false).await?.map_or(0, |left| left.ttl_s))
    }

    /// The keys of a lease, in sorted order. If `as_known_here` is set, this is a local read that needs no quorum.
    pub async fn keys_of_lease(self, id: LeaseId, as_known_here: bool) -> Result<Vec<Bytes>, Error> {
        if self.member.is_hidden_lease(id).await? {
            Ok(Vec::new())
        } else {
            self.lease_keys(id, as_known_here).await
        }
    }

    /// All leases that this member knows. As in etcd, this needs no majority.
    pub async fn leases(self) -> Result<Vec<LeaseId>, Error> {
        // Read the ids first, so that the lease of a concurrently written hidden key is not mistaken for a client's.
        let known = self.engine.look(|core| core.leases.lessor.ids());
        let unseen = self.member.unseen_leases().await?;
        Ok(known.into_iter().filter(|id| !unseen.contains(id)).collect())
    }

    async fn ask_lessor(self, question: Question) -> Result<Reply, Error> {
        if self.member.health().is_corrupt() {
            return Err(Error::Corrupt);
        }
        self.member.ask_leader(question).await
    }

    /// On the leader: the remaining and the granted TTL of a lease, in seconds.
    pub(super) async fn time_left_here(self, id: LeaseId) -> Result<Option<(i64, i64)>, Error> {
        // As in etcd, the leader responds without contacting the other members.
        if !self.engine.look(|core| core.is_leader() && core.leases.lessor.leads().is_some()) {
            self.leads().await?;
        }
        // A follower can apply a grant, and tell its client, before the leader has applied it.
        let commit = self.engine.look(|core| core.replica.node().commit());
        let is_known = |core: &mut Core| {
            core.replica.node().applied_index() >= commit
                || core.leases.lessor.time_left(id, core.leases.now()).is_some()
        };
        self.engine.in_time(self.engine.until(is_known)).await?;
        let left = self.engine.look(|core| core.leases.lessor.time_left(id, core.leases.now()));
        Ok(left.map(|(left, granted_ttl_s)| (left.as_secs() as i64, granted_ttl_s)))
    }

    pub(super) async fn keep_alive_here(self, id: LeaseId) -> Result<Option<i64>, Error> {
        loop {
            self.leads().await?;
            let renewal = self.engine.look(|core| {
                let now = core.leases.now();
                core.leases.lessor.keep_alive(id, now)
            });
            match renewal {
                Renewal::Renewed(ttl_s) => return Ok(Some(ttl_s)),
                Renewal::Unknown => return Ok(None),
                Renewal::Record(ttl_s, command) => {
                    let recorded = self.engine.request(|slot| Ask::Lease(command, slot));
                    return recorded.await.map(|()| Some(ttl_s));
                }
                Renewal::Expiring => {
                    let is_gone = |core: &mut Core| !core.leases.lessor.is_expiring(id, core.leases.now());
                    self.engine.in_time(self.engine.until(is_gone)).await?;
                }
                Renewal::NotLeading => {}
            }
        }
    }

    /// Confirms that this member is the leader, then waits until its lessor is promoted.
    pub(super) async fn leads(self) -> Result<(), Error> {
        if !self.engine.look(|core| core.is_leader()) {
            return Err(Error::NotLeader);
        }
        self.member.read_barrier().await?;
        let settled = self.engine.until(|core| !core.is_leader() || core.leases.lessor.leads().is_some());
        self.engine.in_time(settled).await?;
        let leads = self.engine.look(|core| core.leases.lessor.leads().is_some());
        if leads { Ok(()) } else { Err(Error::NotLeader) }
    }

    async fn lease_keys(self, id: LeaseId, as_known_here: bool) -> Result<Vec<Bytes>, Error> {
        if !as_known_here {
            self.member.read_barrier().await?;
        }
        let mut keys: Vec<Bytes> = Vec::new();
        loop {
            let after = keys.last().cloned();
            let some = self.engine.query(move |store_thread| {
                Ok(store_thread.store().lease_keys(id, after.as_deref(), KEYS)?)
            });
            let some = some.await?;
            let is_all = some.len() < KEYS;
            keys.extend(some);
            if is_all {
                keys.retain(|key| !is_private(key));
                return Ok(keys);
            }
        }
    }
}

fn not_a_reply(reply: &Reply) -> Error {
    log::error!("a member of another build answered a question with {reply:?}");
    Error::NotLeader
}
