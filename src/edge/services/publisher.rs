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
    /// `published` equals the desired values, so `start` need not compare them. Whoever changes
    /// either clears this.
    pub(super) is_synced: bool,
    /// Consecutive attempts to publish that have failed.
    failures: u32,
}

struct WriteOutcome {
    lease: LeaseId,
    changes: ValueChanges,
    result: Result<(), Error>,
}

impl ServicePublisher {
    /// Returns the publisher, and the registrations that an earlier process has left.
    pub(super) async fn new(cluster: Cluster) -> (ServicePublisher, ServiceValues) {
        let rows = cluster
            .read_hidden(KeyRange::prefix(REGISTRY_PREFIX.as_bytes()))
            .await
            .unwrap_or_default();
        let suffix = format!("/{}", cluster.id());
        let own = rows.iter().filter_map(|row| {
            let name = str::from_utf8(&row.key)
                .ok()?
                .strip_prefix(REGISTRY_PREFIX)?
                .strip_suffix(&suffix)?;
            Some((ServiceKey::Registration(name.to_owned()), row.value.to_vec()))
        });
        let registered: ServiceValues = own.collect();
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

    /// Returns whether nothing is published, wanted or being written.
    pub(super) fn is_idle(&self, desired: &ServiceValues) -> bool {
        desired.is_empty() && self.published.is_empty() && self.writing.is_none()
    }

    /// Starts any lease operation or write that is due. Only call this while the cluster has a
    /// leader.
    pub(super) fn start(&mut self, desired: &ServiceValues) {
        if self.is_idle(desired) {
            return;
        }
        self.lease.start();
        let may_write =
            !self.is_synced && self.writing.is_none() && Instant::now() >= self.retry_at;
        let Some(lease) = self.lease.id().filter(|_| may_write) else { return };
        let changes = self.changes(desired);
        self.is_synced = changes.is_empty();
        if self.is_synced {
            return;
        }
        let cluster = self.cluster.clone();
        self.writing = Some(Box::pin(async move {
            let operations = changes
                .iter()
                .map(|(service, value)| operation(&cluster, service, value.as_deref(), lease));
            let result = cluster.write_hidden(operations.collect()).await;
            WriteOutcome { lease, changes, result }
        }));
    }

    fn changes(&self, desired: &ServiceValues) -> ValueChanges {
        let removed = self.published.keys().filter(|service| !desired.contains_key(*service));
        let new =
            desired.iter().filter(|(service, value)| self.published.get(*service) != Some(value));
        let removed = removed.map(|service| (service.clone(), None));
        let new = new.map(|(service, value)| (service.clone(), Some(value.clone())));
        removed.chain(new).take(CHANGES_MAX).collect()
    }

    /// The next time at which `start` has something to do.
    pub(super) fn due(&self, desired: &ServiceValues) -> Option<Instant> {
        if self.is_idle(desired) {
            return None;
        }
        let is_waiting = self.lease.id().is_some() && self.writing.is_none() && !self.is_synced;
        self.lease.due().into_iter().chain(is_waiting.then_some(self.retry_at)).min()
    }

    /// Retries immediately instead of waiting, because the cluster may have regained quorum.
    pub(super) fn retry_now(&mut self) {
        self.retry_at = Instant::now();
        self.lease.renew_now();
    }

    /// Waits until an operation begun by `start` has finished. Cancel-safe.
    pub(super) async fn finish_pending(&mut self) {
        enum Completion {
            Leased(LeaseOutcome),
            Written(WriteOutcome),
        }
        if !self.unverified.is_empty() {
            return self.verify_published().await;
        }
        let leased = async { Completion::Leased(self.lease.outcome().await) };
        let written = async { Completion::Written(finished(&mut self.writing).await) };
        let completion = or(leased, written).await;
        self.is_synced = false;
        match completion {
            // A new lease has no keys, so all instance keys must be written again. Registrations
            // have no lease.
            Completion::Leased(LeaseOutcome::New) => {
                self.published.retain(|key, _| matches!(key, ServiceKey::Registration(_)))
            }
            Completion::Leased(LeaseOutcome::Renewed) => {
                self.renewals += 1;
                if self.renewals.is_multiple_of(RENEWALS_PER_VERIFY) {
                    for key in self.published.keys() {
                        if let ServiceKey::Instance(service) = key {
                            self.unverified.push(service.clone());
                        }
                    }
                }
            }
            Completion::Leased(LeaseOutcome::Failed) if self.lease.id().is_none() => {
                self.record_failure("the cluster did not grant a lease")
            }
            Completion::Leased(LeaseOutcome::Failed) => {}
            // The write used a previous lease, so its keys have expired.
            Completion::Written(WriteOutcome { lease, result: Ok(()), .. })
                if self.lease.id() != Some(lease) => {}
            Completion::Written(WriteOutcome { changes, result: Ok(()), .. }) => {
                self.failures = 0;
                self.cluster.clear(SERVICES_NOT_RUNNING);
                for (service, value) in changes {
                    match value {
                        Some(value) => drop(self.published.insert(service, value)),
                        None => drop(self.published.remove(&service)),
                    }
                }
            }
            Completion::Written(WriteOutcome { result: Err(error), .. }) => {
                self.record_failure(&error.to_string());
                self.lease.on_failure(&error);
                self.retry_at = Instant::now() + RETRY_DELAY;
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

    /// Finds published keys that a client has deleted or changed by mistake, and schedules them to
    /// be written again.
    async fn verify_published(&mut self) {
        let board = self.cluster.name();
        while let Some(service) = self.unverified.last() {
            let read = self.cluster.read_local(KeyRange::single(key(service, &board))).await;
            let (Some(service), Ok((rows, _))) = (self.unverified.pop(), read) else { continue };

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

fn operation(
    cluster: &Cluster,
    target: &ServiceKey,
    value: Option<&[u8]>,
    lease: LeaseId,
) -> TxnOp {
    let (key, lease) = match target {
        ServiceKey::Registration(service) => (
            format!("{REGISTRY_PREFIX}{service}/{}", cluster.id()).into_bytes().into(),
            LeaseId::NONE,
        ),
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
