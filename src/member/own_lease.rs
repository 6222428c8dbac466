//! A lease that lasts as long as this process: parts of this board keep their keys on it.

use std::time::{Duration, Instant};

use crate::{
    member::Cluster,
    signal::{Job, finished},
    types::{Error, LeaseId},
};

/// The pause after a failure.
const RETRY: Duration = Duration::from_secs(1);

/// It sends and writes nothing by itself: its owner calls `start` whenever something is due.
pub struct OwnLease {
    cluster: Cluster,
    ttl: Duration,
    id: Option<LeaseId>,
    due: Instant,
    job: Option<Job<Result<LeaseId, Error>>>,
}

/// What came of a grant or a renewal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaseNews {
    /// There is a new lease, without any keys.
    New,
    Renewed,
    Failed,
}

impl OwnLease {
    /// Its keys disappear this long after this board has.
    pub fn new(cluster: Cluster, ttl: Duration) -> OwnLease {
        OwnLease { cluster, ttl, id: None, due: Instant::now(), job: None }
    }

    pub fn id(&self) -> Option<LeaseId> {
        self.id
    }

    /// Grants or renews the lease if that is due. Without a leader it would only fail.
    pub fn start(&mut self) {
        if self.job.is_none() && Instant::now() >= self.due {
            let (cluster, id, ttl) = (self.cluster.clone(), self.id, self.ttl);
            self.job = Some(Box::pin(async move { cluster.keep_lease(id, ttl).await }));
        }
    }

    /// When `start` has something to do.
    pub fn due(&self) -> Option<Instant> {
        self.job.is_none().then_some(self.due)
    }

    /// There is a leader again, so there is no reason to wait.
    pub fn hurry(&mut self) {
        self.due = Instant::now();
    }

    /// Waits for what `start` has begun. Cancel-safe.
    pub async fn news(&mut self) -> LeaseNews {
        let result = finished(&mut self.job).await;
        match result {
            Ok(id) => {
                self.due = Instant::now() + self.ttl / 3;
                if self.id.replace(id) == Some(id) { LeaseNews::Renewed } else { LeaseNews::New }
            }
            Err(error) => {
                log::debug!("the lease of this board is renewed later: {error}");
                self.failed(&error);
                LeaseNews::Failed
            }
        }
    }

    /// Its keys could not be written.
    pub fn failed(&mut self, error: &Error) {
        if *error == Error::LeaseNotFound {
            self.id = None;
        }
        self.due = Instant::now() + RETRY;
    }
}
