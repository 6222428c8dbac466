//! A lease that is kept alive while this process runs. Components of this board attach their keys
//! to it.

use std::time::{Duration, Instant};

use solder_base::signal::{Job, finished};
use solder_base::types::{Error, LeaseId};

use crate::member::Cluster;

/// The delay before a retry after a failure.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Renewing this often leaves two thirds of the TTL for retries.
const RENEWALS_PER_TTL: u32 = 3;

/// Tracks the lease and its next renewal. It has no background task: the owner calls `start` when a
/// renewal is due.
pub struct OwnLease {
    cluster: Cluster,
    ttl: Duration,
    id: Option<LeaseId>,
    due: Instant,
    /// The attempt in progress. It advances only while `outcome` is polled.
    job: Option<Job<Result<LeaseId, Error>>>,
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
    /// The lease's keys expire `ttl` after this board goes offline.
    pub fn new(cluster: Cluster, ttl: Duration) -> OwnLease {
        OwnLease { cluster, ttl, id: None, due: Instant::now(), job: None }
    }

    pub fn id(&self) -> Option<LeaseId> {
        self.id
    }

    /// Starts granting or renewing the lease if that is due. The attempt fails if there is no
    /// leader.
    pub fn start(&mut self) {
        if self.job.is_some() || Instant::now() < self.due {
            return;
        }

        let cluster = self.cluster.clone();
        let id = self.id;
        let ttl = self.ttl;
        self.job = Some(Box::pin(async move { cluster.ensure_lease(id, ttl).await }));
    }

    /// When to call `start` next. Returns `None` while an attempt is in progress.
    pub fn due(&self) -> Option<Instant> {
        if self.job.is_some() { None } else { Some(self.due) }
    }

    /// Makes the next attempt due immediately. Call this when the cluster has a leader again.
    pub fn renew_now(&mut self) {
        self.due = Instant::now();
    }

    /// Waits for the result of the attempt that `start` began. Cancel-safe.
    pub async fn outcome(&mut self) -> LeaseOutcome {
        match finished(&mut self.job).await {
            Ok(id) => {
                let is_renewal = self.id == Some(id);
                self.id = Some(id);
                self.due = Instant::now() + self.ttl / RENEWALS_PER_TTL;

                if is_renewal { LeaseOutcome::Renewed } else { LeaseOutcome::New }
            }
            Err(error) => {
                log::debug!("cannot renew this board's lease, will retry: {error}");
                self.on_failure(&error);
                LeaseOutcome::Failed
            }
        }
    }

    /// Schedules a retry after a failed renewal or a failed write of the lease's keys.
    pub fn on_failure(&mut self, error: &Error) {
        if *error == Error::LeaseNotFound {
            self.id = None;
        }
        self.due = Instant::now() + RETRY_DELAY;
    }
}
