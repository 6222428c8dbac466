//! Writes the keys of this board's services to the cluster, one transaction at a time and only when
//! they change.
//!
//! Each service has two keys:
//!
//! - The instance key `services/SERVICE/BOARD` is attached to this board's lease, so it expires if
//!   the board goes offline.
//! - The *registration* under `REGISTRY_PREFIX` has no lease, so that the service can then be shown
//!   as down. It is a *hidden* key, which clients cannot see.
//!
//! The caller passes the desired values to `start`, and then waits for `finish_pending` or for the
//! time that `due` returns.
//!
//! The publisher remembers what it has `published`, and writes the difference to the desired
//! values. So to have a key written again, it just forgets the key. It does that after the lease
//! has expired, and when the periodic verification finds that a client has changed the key.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use futures_lite::future::or;
use solder_base::signal::{Job, finished};
use solder_base::types::{
    DeleteRangeRequest, Error, KeyRange, LeaseId, PutRequest, TxnOp, scaled_timeout,
};
use solder_client::rpc::conditions::SERVICES_NOT_RUNNING;
use solder_node::member::{Cluster, LeaseOutcome, OwnLease};

use super::names::{REGISTRY_PREFIX, key};

/// The services of an offline board expire after this time. It is long enough to ride out a brief
/// Wi-Fi dropout.
const LEASE_TTL: Duration = Duration::from_secs(15);

const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The published keys are verified once in this many lease renewals, which is once a minute.
const RENEWALS_PER_VERIFY: u32 = 12;

/// Up to this many consecutive failures are normal during an election, and are not reported.
const UNREPORTED_FAILURES_MAX: u32 = 5;

/// The maximum changes per transaction, to stay within the limit on operations.
const CHANGES_MAX: usize = 100;

/// One of the two keys of the service with this name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ServiceKey {
    Instance(String),
    Registration(String),
}

/// The value of each key.
pub(super) type ServiceValues = BTreeMap<ServiceKey, Vec<u8>>;

/// New values by key. `None` deletes the key.
type ValueChanges = Vec<(ServiceKey, Option<Vec<u8>>)>;

pub(super) struct ServicePublisher {
    cluster: Cluster,
    lease: OwnLease,
    /// The keys as this board has written them.
    published: ServiceValues,
    retry_at: Instant,
    writing: Option<Job<WriteOutcome>>,
    renewals: u32,
    /// The services whose keys are yet to be verified in this round.
    unverified: Vec<String>,
    /// `published` equals the desired values, so `start` need not compare them. Any change to
    /// either clears this.
    pub(super) is_synced: bool,
    /// Consecutive attempts to publish that have failed.
    failures: u32,
}

/// A finished transaction, with the lease and the changes that it was started with.
struct WriteOutcome {
    lease: LeaseId,
    changes: ValueChanges,
    result: Result<(), Error>,
}

/// The operation that has finished first.
enum Completion {
    Leased(LeaseOutcome),
    Written(WriteOutcome),
}

impl ServicePublisher {
    /// Returns the publisher, and the registrations that an earlier process has left.
    pub(super) async fn new(cluster: Cluster) -> (ServicePublisher, ServiceValues) {
        let registered = read_own_registrations(&cluster).await;

        let publisher = ServicePublisher {
            lease: cluster.own_lease(scaled_timeout(LEASE_TTL)),
            cluster,
            published: registered.clone(),
            retry_at: Instant::now(),
            writing: None,
            renewals: 0,
            unverified: Vec::new(),
            is_synced: false,
            failures: 0,
        };
        (publisher, registered)
    }

    /// Returns whether nothing is published, desired or being written.
    pub(super) fn is_idle(&self, desired: &ServiceValues) -> bool {
        desired.is_empty() && self.published.is_empty() && self.writing.is_none()
    }

    /// Starts any lease operation or write that is due. Only call this while the cluster has a
    /// leader.
    pub(super) fn start(&mut self, desired: &ServiceValues) {
        if self.is_idle(desired) {
            return;
        }

        // Request the lease, or renew it if that is due.
        self.lease.start();

        let may_write =
            !self.is_synced && self.writing.is_none() && Instant::now() >= self.retry_at;
        if !may_write {
            return;
        }
        let Some(lease) = self.lease.id() else { return };

        let changes = self.changes(desired);
        self.is_synced = changes.is_empty();
        if self.is_synced {
            return;
        }

        self.writing = Some(Box::pin(write_changes(self.cluster.clone(), changes, lease)));
    }

    /// Returns the changes for the next transaction, starting with the deletions.
    fn changes(&self, desired: &ServiceValues) -> ValueChanges {
        let deletions = self
            .published
            .keys()
            .filter(|key| !desired.contains_key(*key))
            .map(|key| (key.clone(), None));
        let puts = desired
            .iter()
            .filter(|(key, value)| self.published.get(*key) != Some(value))
            .map(|(key, value)| (key.clone(), Some(value.clone())));

        deletions.chain(puts).take(CHANGES_MAX).collect()
    }

    /// Returns the next time at which `start` has something to do.
    pub(super) fn due(&self, desired: &ServiceValues) -> Option<Instant> {
        if self.is_idle(desired) {
            return None;
        }

        let wants_to_write = self.lease.id().is_some() && self.writing.is_none() && !self.is_synced;
        if !wants_to_write {
            return self.lease.due();
        }

        match self.lease.due() {
            Some(lease_due) => Some(lease_due.min(self.retry_at)),
            None => Some(self.retry_at),
        }
    }

    /// Retries immediately instead of waiting, because the cluster may have regained quorum.
    pub(super) fn retry_now(&mut self) {
        self.retry_at = Instant::now();
        self.lease.renew_now();
    }

    /// Verifies the published keys if that is due. Otherwise waits until an operation begun by
    /// `start` has finished, and records its result. Cancel-safe.
    pub(super) async fn finish_pending(&mut self) {
        if !self.unverified.is_empty() {
            self.verify_published().await;
            return;
        }

        let leased = async { Completion::Leased(self.lease.outcome().await) };
        let written = async { Completion::Written(finished(&mut self.writing).await) };
        let completion = or(leased, written).await;

        self.is_synced = false;
        match completion {
            Completion::Leased(outcome) => self.on_lease_outcome(outcome),
            Completion::Written(outcome) => self.on_write_outcome(outcome),
        }
    }

    fn on_lease_outcome(&mut self, outcome: LeaseOutcome) {
        match outcome {
            // A new lease has no keys, so all instance keys must be written again. Registrations
            // have no lease.
            LeaseOutcome::New => {
                self.published.retain(|key, _| matches!(key, ServiceKey::Registration(_)));
            }
            LeaseOutcome::Renewed => {
                self.renewals += 1;
                if self.renewals.is_multiple_of(RENEWALS_PER_VERIFY) {
                    self.schedule_verification();
                }
            }
            LeaseOutcome::Failed => {
                if self.lease.id().is_none() {
                    self.record_failure("the cluster did not grant a lease");
                }
            }
        }
    }

    fn on_write_outcome(&mut self, outcome: WriteOutcome) {
        if let Err(error) = outcome.result {
            self.record_failure(&error.to_string());
            self.lease.on_failure(&error);
            self.retry_at = Instant::now() + RETRY_DELAY;
            return;
        }

        // If the write used a previous lease, its keys have expired.
        if self.lease.id() != Some(outcome.lease) {
            return;
        }

        self.failures = 0;
        self.cluster.clear(SERVICES_NOT_RUNNING);

        for (key, value) in outcome.changes {
            if let Some(value) = value {
                self.published.insert(key, value);
            } else {
                self.published.remove(&key);
            }
        }
    }

    fn record_failure(&mut self, error: &str) {
        self.failures = self.failures.saturating_add(1);

        if self.failures > UNREPORTED_FAILURES_MAX {
            let details = format!("this board cannot publish its services: {error}");
            let fix = "make the cluster accept writes again. Solder keeps retrying";
            self.cluster.report(SERVICES_NOT_RUNNING.with(details, fix));
        }
    }

    fn schedule_verification(&mut self) {
        for key in self.published.keys() {
            if let ServiceKey::Instance(service) = key {
                self.unverified.push(service.clone());
            }
        }
    }

    /// Finds published keys that a client has deleted or changed by mistake, and schedules them to
    /// be written again.
    async fn verify_published(&mut self) {
        let board = self.cluster.name();
        while let Some(service) = self.unverified.last() {
            let read = self.cluster.read_local(KeyRange::single(key(service, &board))).await;

            // Remove the service only after the read, in case this future is cancelled during it.
            let Some(service) = self.unverified.pop() else { break };
            let Ok((rows, _)) = read else { continue };

            let instance = ServiceKey::Instance(service.clone());
            let is_intact = rows
                .first()
                .is_some_and(|row| self.published.get(&instance) == Some(&row.value.to_vec()));
            if !is_intact {
                log::info!(
                    "the key of the service {service} was deleted or changed. Writing it again"
                );
                self.published.remove(&instance);
                self.is_synced = false;
            }
        }
    }
}

/// Returns this board's registrations, or none if the store cannot be read.
async fn read_own_registrations(cluster: &Cluster) -> ServiceValues {
    let range = KeyRange::prefix(REGISTRY_PREFIX.as_bytes());
    let rows = cluster.read_hidden(range).await.unwrap_or_default();

    let suffix = format!("/{}", cluster.id());
    let mut registered = ServiceValues::new();
    for row in &rows {
        if let Ok(key) = str::from_utf8(&row.key)
            && let Some(path) = key.strip_prefix(REGISTRY_PREFIX)
            && let Some(service) = path.strip_suffix(&suffix)
        {
            registered.insert(ServiceKey::Registration(service.to_owned()), row.value.to_vec());
        }
    }
    registered
}

/// Writes the changes in one transaction.
async fn write_changes(cluster: Cluster, changes: ValueChanges, lease: LeaseId) -> WriteOutcome {
    let operations = changes
        .iter()
        .map(|(key, value)| operation(&cluster, key, value.as_deref(), lease))
        .collect();

    let result = cluster.write_hidden(operations).await;
    WriteOutcome { lease, changes, result }
}

/// Returns the operation that writes `value` to a key, or deletes the key if there is no value.
fn operation(
    cluster: &Cluster,
    target: &ServiceKey,
    value: Option<&[u8]>,
    lease: LeaseId,
) -> TxnOp {
    let (key, lease) = match target {
        ServiceKey::Registration(service) => {
            let key = format!("{REGISTRY_PREFIX}{service}/{}", cluster.id());
            (key.into_bytes().into(), LeaseId::NONE)
        }
        ServiceKey::Instance(service) => (key(service, &cluster.name()), lease),
    };

    match value {
        Some(value) => {
            TxnOp::Put(PutRequest { key, value: value.into(), lease, ..PutRequest::default() })
        }
        None => {
            TxnOp::DeleteRange(DeleteRangeRequest { range: KeyRange::single(key), prev_kv: false })
        }
    }
}
