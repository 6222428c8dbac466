//! Renews leases and looks up their remaining time. Only the leader knows the deadlines, so other
//! members forward these requests to it. The `*_as_leader` methods handle them there.
//!
//! The *lessor* tracks the deadlines in memory. A new leader *promotes* its lessor once it has
//! applied all entries from earlier terms, and only then renews or expires leases.
//!
//! A renewal normally writes nothing. The exception is a lease with a *checkpoint*: its remaining
//! time, saved in the store so that the next leader can continue the countdown. The renewal must
//! reset the checkpoint, or that leader would expire the lease too early.
//!
//! These methods accept any lease, including those that are hidden from clients.

use std::time::{Duration, Instant};

use solder_base::types::{Command, Error, LeaseId};
use solder_engine::{Engine, Request};
use solder_mvcc::lease::{Lessor, Renewal};
use solder_raft::Node;
use solder_replica::{PeerRequest, PeerResponse};

use crate::handle::EngineHandle;

/// Grants, renews and looks up leases.
#[derive(Clone, Copy)]
pub struct LeaseRequests<'a> {
    pub(super) engine: &'a EngineHandle,
}

impl LeaseRequests<'_> {
    /// The TTL that a lease gets if `ttl_s` is requested.
    pub fn granted_ttl_s(self, ttl_s: i64) -> i64 {
        self.with_lessor(|lessor, _| lessor.granted_ttl_s(ttl_s))
    }

    /// All leases that this member knows.
    pub fn ids(self) -> Vec<LeaseId> {
        self.with_lessor(|lessor, _| lessor.ids())
    }

    /// The remaining time and the granted TTL of a lease, according to this member's lessor.
    pub fn local_time_to_live(self, id: LeaseId) -> Option<(Duration, i64)> {
        self.with_lessor(|lessor, now| lessor.time_to_live(id, now))
    }

    /// Grants a lease and returns it with the granted TTL. A `ttl_s` of 0 means no expiry, and no
    /// lease is granted.
    pub async fn grant_internal(self, ttl_s: i64) -> Result<(LeaseId, i64), Error> {
        if ttl_s == 0 {
            return Ok((LeaseId::NONE, 0));
        }

        let lease = LeaseId(fastrand::i64(1..));
        let ttl_s = self.granted_ttl_s(ttl_s);

        // Propose this internally. Client commands wait while a cluster is being founded, and a
        // missing board may need the invitation that this lease is for.
        self.engine.propose(&Command::LeaseGrant { id: lease, ttl_s }).await?;
        Ok((lease, ttl_s))
    }

    /// Renews a lease. Returns the granted TTL, or `None` if the lease does not exist.
    pub async fn renew(self, id: LeaseId) -> Result<Option<i64>, Error> {
        Ok(self.renew_all(&[id]).await?[0])
    }

    /// Like `renew` for each lease, but the leases share their round trips.
    pub async fn renew_all(self, ids: &[LeaseId]) -> Result<Vec<Option<i64>>, Error> {
        let mut ttls = Vec::new();
        for response in self.call_lessor(PeerRequest::KeepAlive, ids).await? {
            match response {
                PeerResponse::KeptAlive(ttl_s) => ttls.push(ttl_s),
                response => return Err(unexpected_response(&response)),
            }
        }
        Ok(ttls)
    }

    /// Asks the leader for the remaining and the granted TTL of a lease, in seconds.
    pub async fn time_left(self, id: LeaseId) -> Result<Option<(i64, i64)>, Error> {
        match self.call_lessor(PeerRequest::TimeLeft, &[id]).await?.remove(0) {
            PeerResponse::TimeLeft(remaining) => Ok(remaining),
            response => Err(unexpected_response(&response)),
        }
    }

    /// The remaining TTL of a lease, or 0 if the lease does not exist.
    pub async fn remaining_s(self, id: LeaseId) -> Result<i64, Error> {
        Ok(self.all_remaining_s(&[id]).await?[0])
    }

    /// Like `remaining_s` for each lease, but the leases share their round trips.
    pub async fn all_remaining_s(self, ids: &[LeaseId]) -> Result<Vec<i64>, Error> {
        let mut times = Vec::new();
        for response in self.call_lessor(PeerRequest::TimeLeft, ids).await? {
            match response {
                PeerResponse::TimeLeft(Some((remaining_s, _))) => times.push(remaining_s),
                PeerResponse::TimeLeft(None) => times.push(0),
                response => return Err(unexpected_response(&response)),
            }
        }
        Ok(times)
    }

    /// Sends one request for each lease to the leader.
    async fn call_lessor(
        self,
        request: fn(LeaseId) -> PeerRequest,
        ids: &[LeaseId],
    ) -> Result<Vec<PeerResponse>, Error> {
        if ids.is_empty() {
            return Ok(Vec::new());
        }
        self.engine.check_intact()?;
        self.engine.read(Engine::check_no_conflict)?;

        let requests: Vec<PeerRequest> = ids.iter().copied().map(request).collect();
        self.engine.peer_calls().call_leader_batch(&requests).await
    }

    /// On the leader: the remaining and the granted TTL of a lease, in seconds.
    pub(super) async fn time_left_as_leader(
        self,
        id: LeaseId,
    ) -> Result<Option<(i64, i64)>, Error> {
        // As in etcd, the leader responds without contacting the other members.
        if !self.engine.status().is_leader || !self.is_lessor_promoted() {
            self.confirm_leadership().await?;
        }

        // A follower can apply a grant, and tell its client, before the leader has applied it.
        let commit = self.engine.read_raft(Node::commit);
        let is_known = || {
            self.engine.read_raft(Node::applied_index) >= commit
                || self.local_time_to_live(id).is_some()
        };
        self.engine.with_request_timeout(self.engine.wait_until(is_known)).await?;

        let Some((remaining, granted_ttl_s)) = self.local_time_to_live(id) else { return Ok(None) };
        Ok(Some((remaining.as_secs() as i64, granted_ttl_s)))
    }

    /// On the leader: renews leases, and returns the TTL of each or `None` if it does not exist. If
    /// a lease has expired but is not revoked yet, this renews the others, waits for the result and
    /// tries again.
    pub(super) async fn keep_alive_as_leader(
        self,
        ids: &[LeaseId],
    ) -> Result<Vec<Option<i64>>, Error> {
        loop {
            self.confirm_leadership().await?;
            let Renewals { ttls, expiring, checkpoint } =
                self.with_lessor(|lessor, now| Renewals::attempt(lessor, ids, now))?;

            if let Some(command) = checkpoint {
                self.engine.request(|slot| Request::Lease(command, slot)).await?;
            }
            if expiring.is_empty() {
                let renewed = ttls.iter().flatten().count();
                self.engine
                    .with_engine(|engine| engine.counters().lease_renewals += renewed as u64);
                return Ok(ttls);
            }

            let decided =
                self.engine.wait_until(|| !expiring.iter().any(|&id| self.is_lease_expiring(id)));
            self.engine.with_request_timeout(decided).await?;
        }
    }

    /// Confirms that this member is the leader, then waits until its lessor is promoted.
    pub(super) async fn confirm_leadership(self) -> Result<(), Error> {
        if !self.engine.status().is_leader {
            return Err(Error::NotLeader);
        }
        self.engine.read_barrier().await?;

        let decided =
            self.engine.wait_until(|| !self.engine.status().is_leader || self.is_lessor_promoted());
        self.engine.with_request_timeout(decided).await?;

        if self.is_lessor_promoted() { Ok(()) } else { Err(Error::NotLeader) }
    }

    fn is_lease_expiring(self, id: LeaseId) -> bool {
        self.with_lessor(|lessor, now| lessor.is_expiring(id, now))
    }

    fn is_lessor_promoted(self) -> bool {
        self.with_lessor(|lessor, _| lessor.leader_term().is_some())
    }

    /// `action` also gets the time on the lessor's clock.
    fn with_lessor<T>(self, action: impl FnOnce(&mut Lessor, Duration) -> T) -> T {
        self.engine.with_engine(|engine| {
            let now = engine.uptime(Instant::now());
            action(engine.lessor(), now)
        })
    }
}

/// The result of an attempt to renew several leases.
#[derive(Default)]
struct Renewals {
    /// The TTL of each lease that is not in `expiring`, or `None` if it does not exist.
    ttls: Vec<Option<i64>>,
    expiring: Vec<LeaseId>,
    /// Resets the checkpoints of the leases. The renewals count only once it is applied.
    checkpoint: Option<Command>,
}

impl Renewals {
    fn attempt(lessor: &mut Lessor, ids: &[LeaseId], now: Duration) -> Result<Renewals, Error> {
        let mut renewals = Renewals::default();
        for &id in ids {
            match lessor.keep_alive(id, now) {
                Renewal::Renewed(ttl_s) => renewals.ttls.push(Some(ttl_s)),
                Renewal::NotFound => renewals.ttls.push(None),
                Renewal::NeedsCheckpoint(ttl_s, command) => {
                    renewals.ttls.push(Some(ttl_s));
                    renewals.add_checkpoint(command);
                }
                Renewal::Expiring => renewals.expiring.push(id),
                Renewal::NotLeader => return Err(Error::NotLeader),
            }
        }
        Ok(renewals)
    }

    /// Merges the checkpoints, so that they share a log entry.
    fn add_checkpoint(&mut self, command: Command) {
        if let Some(Command::LeaseCheckpoint { leases: merged, .. }) = &mut self.checkpoint
            && let Command::LeaseCheckpoint { leases, .. } = &command
        {
            merged.extend_from_slice(leases);
        } else {
            self.checkpoint = Some(command);
        }
    }
}

fn unexpected_response(response: &PeerResponse) -> Error {
    log::error!("unexpected response from a member that runs another version: {response:?}");
    Error::NotLeader
}
