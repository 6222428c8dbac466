//! A lease that is kept alive while this process runs, so that its keys expire soon after the board
//! goes offline.
//!
//! The TTL is the grace period of a silent board (see `LivenessTimes`).
//! With the default timeout it is 6 s, and the lease is renewed every second. So the keys expire
//! 5 to 6 s after a failure, and a Wi-Fi gap of 3 s leaves TCP 2 s to retransmit a renewal.
//! Renewals write nothing.

use std::time::{Duration, Instant};

use solder_base::signal::{Job, finished};
use solder_base::types::{Error, LeaseId};
use solder_engine::Engine;

use crate::Member;

const RENEWALS_PER_TTL: u32 = 6;

/// The delay after a failed grant, which may have cost a log entry.
const GRANT_RETRY_DELAY: Duration = Duration::from_secs(1);

/// Tracks the lease and its next renewal. It has no background task: the owner calls `start` when a
/// renewal is due.
pub struct OwnLease {
    member: Member,
    held: Option<HeldLease>,
    due: Instant,
    /// The attempt in progress. It advances only while `outcome` is polled.
    job: Option<Job<Result<HeldLease, Error>>>,
}

#[derive(Clone, Copy)]
struct HeldLease {
    id: LeaseId,
    ttl: Duration,
}

/// The result of an attempt to grant or renew the lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaseOutcome {
    /// A new lease was granted. It has no keys yet.
    New,
    Renewed,
    Failed,
}

impl OwnLease {
    pub(super) fn new(member: Member) -> OwnLease {
        OwnLease { member, held: None, due: Instant::now(), job: None }
    }

    pub fn id(&self) -> Option<LeaseId> {
        self.held.map(|held| held.id)
    }

    /// Starts granting or renewing the lease if that is due. The attempt fails if there is no
    /// leader.
    pub fn start(&mut self) {
        let now = Instant::now();
        if self.job.is_some() || now < self.due {
            return;
        }

        let ttl = self.member.health().liveness_times().grace;
        let shortest_ttl = self.held.map_or(ttl, |held| held.ttl.min(ttl));

        // Count from the request, because a slow response says nothing about when it was renewed.
        self.due = now + shortest_ttl / RENEWALS_PER_TTL;
        self.job = Some(Box::pin(renew_or_grant(self.member.clone(), self.held, ttl)));
    }

    /// When to call `start` next. Returns `None` while an attempt is in progress.
    pub fn due(&self) -> Option<Instant> {
        if self.job.is_some() { None } else { Some(self.due) }
    }

    /// Makes the next attempt due immediately. Call this when the cluster has a leader again, or
    /// when the lease may have expired.
    pub fn renew_now(&mut self) {
        self.due = Instant::now();
    }

    /// Waits for the result of the attempt that `start` began. Cancel-safe.
    pub async fn outcome(&mut self) -> LeaseOutcome {
        match finished(&mut self.job).await {
            Ok(lease) if self.id() == Some(lease.id) => LeaseOutcome::Renewed,
            Ok(lease) => {
                self.held = Some(lease);
                LeaseOutcome::New
            }
            Err(error) => {
                log::debug!("cannot renew this board's lease, will retry: {error}");
                if self.held.is_none() {
                    self.due = Instant::now() + GRANT_RETRY_DELAY;
                } else if error == Error::LeaseNotFound {
                    self.held = None;
                    self.renew_now();
                }
                LeaseOutcome::Failed
            }
        }
    }
}

/// Renews the lease. Grants a new lease if there is none, or if the wanted TTL has changed.
async fn renew_or_grant(
    member: Member,
    held: Option<HeldLease>,
    ttl: Duration,
) -> Result<HeldLease, Error> {
    if let Some(held) = held {
        // Unlike a client's renewal, this does not wait for the local store, which a slow SD card
        // can block for seconds. The engine repeats the request if it gets no response.
        member.engine.leases().renew(held.id).await?.ok_or(Error::LeaseNotFound)?;

        // During an alarm, the keys could not be moved to another lease.
        if held.ttl == ttl || member.engine.read(Engine::worst_alarm).is_some() {
            return Ok(held);
        }
    }

    let (id, _granted_ttl_s) = member.leases().grant(LeaseId::NONE, ttl.as_secs() as i64).await?;
    Ok(HeldLease { id, ttl })
}
