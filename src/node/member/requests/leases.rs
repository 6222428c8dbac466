//! Lease requests from clients, and the leader's handlers for those that other members forward to
//! it.
//!
//! The leader's lessor is promoted once a linearizable read in its own term succeeds. At that point
//! all entries from earlier terms are applied, and the member is serving. The lessor's commands go
//! through the Raft log like those of clients. The lessor is notified of rejected commands, and
//! sees the other commands when they are applied.
//!
//! The *lessor* tracks the leases' deadlines, and only a *promoted* lessor renews or expires them.
//! *Hidden keys* are Solder's own keys under `/_solder/`.

use solder_base::types::{Bytes, Command, Error, LeaseId, Outcome, is_private};
use solder_core::lease::Renewal;
use solder_core::replica::{PeerRequest, PeerResponse};

use crate::member::engine::core::Core;
use crate::member::engine::event_loop::EngineRequest;
use crate::member::engine::handle::LeaseHandle;

/// The number of keys to read per store query.
const KEYS_PER_QUERY: usize = 1000;

pub struct TimeToLive {
    /// Whole seconds left.
    pub ttl_s: i64,
    pub granted_ttl_s: i64,
    /// The lease's keys in sorted order, if they were requested.
    pub keys: Vec<Bytes>,
}

impl LeaseHandle<'_> {
    /// Grants a lease, with a random id if `id` is 0. Returns the id and the granted TTL.
    pub async fn grant(self, id: LeaseId, ttl_s: i64) -> Result<(LeaseId, i64), Error> {
        let ttl_s = self.engine.with_core(|core| core.leases.lessor.granted_ttl_s(ttl_s));
        loop {
            let chosen = if id.is_none() { LeaseId(fastrand::i64(1..)) } else { id };
            match self.member.propose_as_client(&Command::LeaseGrant { id: chosen, ttl_s }).await {
                Ok(applied) => match applied.outcome {
                    Outcome::LeaseGranted { id, ttl_s, .. } => return Ok((id, ttl_s)),
                    outcome => unreachable!("a grant led to {outcome:?}"),
                },
                Err(Error::LeaseExists) if id.is_none() => {}
                Err(error) => return Err(error),
            }
        }
    }

    /// Revokes a lease. Like the public methods below, it treats leases of hidden keys as
    /// nonexistent.
    pub async fn revoke(self, id: LeaseId) -> Result<(), Error> {
        self.member.check_lease(id).await?;
        self.member.propose_as_client(&Command::LeaseRevoke { id, only_in: None }).await.map(drop)
    }

    /// Renews a lease. Returns the granted TTL, or `None` if the lease does not exist.
    pub async fn keep_alive(self, id: LeaseId) -> Result<Option<i64>, Error> {
        if self.member.is_hidden_lease(id).await? {
            Ok(None)
        } else {
            self.keep_alive_internal(id).await
        }
    }

    pub(crate) async fn keep_alive_internal(self, id: LeaseId) -> Result<Option<i64>, Error> {
        match self.call_lessor(PeerRequest::KeepAlive(id)).await? {
            PeerResponse::KeptAlive(ttl_s) => Ok(ttl_s),
            reply => Err(unexpected_reply(&reply)),
        }
    }

    pub async fn time_to_live(self, id: LeaseId, keys: bool) -> Result<Option<TimeToLive>, Error> {
        if self.member.is_hidden_lease(id).await? {
            Ok(None)
        } else {
            self.lease_ttl(id, keys).await
        }
    }

    async fn lease_ttl(self, id: LeaseId, keys: bool) -> Result<Option<TimeToLive>, Error> {
        let remaining = match self.call_lessor(PeerRequest::TimeLeft(id)).await? {
            PeerResponse::TimeLeft(remaining) => remaining,
            reply => return Err(unexpected_reply(&reply)),
        };
        let Some((ttl_s, granted_ttl_s)) = remaining else { return Ok(None) };
        // The leader reads the keys from its own store. Any other member first waits until it is up
        // to date.
        let serializable = self.engine.with_core(|core| core.is_leader());
        let keys = if keys { self.read_keys(id, serializable).await? } else { Vec::new() };
        Ok(Some(TimeToLive { ttl_s, granted_ttl_s, keys }))
    }

    /// The remaining TTL of any lease, hidden or not. 0 if the lease does not exist.
    pub(crate) async fn remaining_s(self, id: LeaseId) -> Result<i64, Error> {
        let with_keys = false;
        Ok(self.lease_ttl(id, with_keys).await?.map_or(0, |remaining| remaining.ttl_s))
    }

    /// The keys of a lease, in sorted order. If `serializable` is set, this is a local read that
    /// needs no quorum.
    pub async fn keys(self, id: LeaseId, serializable: bool) -> Result<Vec<Bytes>, Error> {
        let is_hidden = self.member.is_hidden_lease(id).await?;
        if is_hidden { Ok(Vec::new()) } else { self.read_keys(id, serializable).await }
    }

    /// All leases that this member knows. As in etcd, this needs no majority.
    pub async fn list(self) -> Result<Vec<LeaseId>, Error> {
        // Read the ids first, so that the lease of a concurrently written hidden key is not
        // mistaken for a client's.
        let all = self.engine.with_core(|core| core.leases.lessor.ids());
        let hidden = self.member.hidden_leases().await?;
        Ok(all.into_iter().filter(|id| !hidden.contains(id)).collect())
    }

    async fn call_lessor(self, request: PeerRequest) -> Result<PeerResponse, Error> {
        if self.member.health().is_corrupt() {
            return Err(Error::Corrupt);
        }
        self.member.call_leader(request).await
    }

    /// On the leader: the remaining and the granted TTL of a lease, in seconds.
    pub(super) async fn time_left_as_leader(
        self,
        id: LeaseId,
    ) -> Result<Option<(i64, i64)>, Error> {
        // As in etcd, the leader responds without contacting the other members.
        if !self
            .engine
            .with_core(|core| core.is_leader() && core.leases.lessor.leader_term().is_some())
        {
            self.confirm_leadership().await?;
        }
        // A follower can apply a grant, and tell its client, before the leader has applied it.
        let commit = self.engine.with_core(|core| core.replica.node().commit());
        let is_known = |core: &mut Core| {
            core.replica.node().applied_index() >= commit
                || core.leases.lessor.time_to_live(id, core.leases.now()).is_some()
        };
        self.engine.with_request_timeout(self.engine.wait_until(is_known)).await?;
        let remaining =
            self.engine.with_core(|core| core.leases.lessor.time_to_live(id, core.leases.now()));
        Ok(remaining.map(|(remaining, granted_ttl_s)| (remaining.as_secs() as i64, granted_ttl_s)))
    }

    /// On the leader: renews a lease, and returns its TTL or `None` if it does not exist. If the
    /// store holds a checkpoint with a shorter remaining time, the renewal counts only once that
    /// checkpoint is reset. If the lease has expired but is not revoked yet, this waits for the
    /// result and tries again.
    pub(super) async fn keep_alive_as_leader(self, id: LeaseId) -> Result<Option<i64>, Error> {
        loop {
            self.confirm_leadership().await?;
            let renewal = self.engine.with_core(|core| {
                let now = core.leases.now();
                core.leases.lessor.keep_alive(id, now)
            });
            match renewal {
                Renewal::Renewed(ttl_s) => return Ok(Some(ttl_s)),
                Renewal::NotFound => return Ok(None),
                Renewal::NeedsCheckpoint(ttl_s, command) => {
                    let recorded = self.engine.request(|slot| EngineRequest::Lease(command, slot));
                    return recorded.await.map(|()| Some(ttl_s));
                }
                Renewal::Expiring => {
                    let is_gone =
                        |core: &mut Core| !core.leases.lessor.is_expiring(id, core.leases.now());
                    self.engine.with_request_timeout(self.engine.wait_until(is_gone)).await?;
                }
                Renewal::NotLeader => {}
            }
        }
    }

    /// Confirms that this member is the leader, then waits until its lessor is promoted.
    pub(super) async fn confirm_leadership(self) -> Result<(), Error> {
        if !self.engine.with_core(|core| core.is_leader()) {
            return Err(Error::NotLeader);
        }
        self.member.read_barrier().await?;
        let decided = self
            .engine
            .wait_until(|core| !core.is_leader() || core.leases.lessor.leader_term().is_some());
        self.engine.with_request_timeout(decided).await?;
        let is_promoted = self.engine.with_core(|core| core.leases.lessor.leader_term().is_some());
        if is_promoted { Ok(()) } else { Err(Error::NotLeader) }
    }

    async fn read_keys(self, id: LeaseId, serializable: bool) -> Result<Vec<Bytes>, Error> {
        if !serializable {
            self.member.read_barrier().await?;
        }
        let mut keys: Vec<Bytes> = Vec::new();
        loop {
            let after = keys.last().cloned();
            let page = self.engine.query(move |store_thread| {
                Ok(store_thread.store().lease_keys(id, after.as_deref(), KEYS_PER_QUERY)?)
            });
            let page = page.await?;
            let is_last_page = page.len() < KEYS_PER_QUERY;
            keys.extend(page);
            if is_last_page {
                keys.retain(|key| !is_private(key));
                return Ok(keys);
            }
        }
    }
}

fn unexpected_reply(reply: &PeerResponse) -> Error {
    log::error!("unexpected response from a member that runs another version: {reply:?}");
    Error::NotLeader
}
