//! Writes the keys of this board's services to the cluster, one transaction at a time and only when they change.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use futures_lite::future::or;
use solder_base::{
    signal::{Job, finished},
    types::{DeleteRangeRequest, Error, KeyRange, LeaseId, PutRequest, TxnOp, scaled},
};
use solder_client::rpc::conditions::SERVICES_NOT_RUNNING;
use solder_node::member::{Cluster, LeaseNews, OwnLease};

use super::names::{REGISTERED, key};

/// The services of an offline board expire after this time. It is long enough to ride out a brief Wi-Fi dropout.
const LEASE: Duration = Duration::from_secs(15);

const RETRY: Duration = Duration::from_secs(1);

/// The published keys are verified once in this many lease renewals, which is once a minute.
const LOOK_EVERY: u32 = 12;

/// Up to this many consecutive failures are normal during an election, and are not reported.
const FAILURES_QUIET: u32 = 5;

/// The maximum changes per transaction, to stay within the limit on operations.
const CHANGES_MAX: usize = 100;

/// In `Values`, a service name with this prefix stands for its key under `REGISTERED`. Names cannot contain it.
pub(super) const REGISTRATION: char = '~';

/// The value of each service's key.
pub(super) type Values = BTreeMap<String, Vec<u8>>;

/// New values by service name. `None` deletes the key.
type Changes = Vec<(String, Option<Vec<u8>>)>;

pub(super) struct Publisher {
    cluster: Cluster,
    lease: OwnLease,
    /// The keys as this board has written them.
    published: Values,
    retry: Instant,
    writing: Option<Job<Written>>,
    renewals: u32,
    /// It is time to verify that the published keys are still intact.
    is_look_due: bool,
    /// Consecutive attempts to publish that have failed.
    failures: u32,
}

struct Written {
    lease: LeaseId,
    changes: Changes,
    result: Result<(), Error>,
}

impl Publisher {
    /// Returns the publisher, and the registrations that an earlier process has left.
    pub(super) async fn new(cluster: Cluster) -> (Publisher, Values) {
        let rows = cluster.read_hidden(KeyRange::prefix(REGISTERED.as_bytes())).await.unwrap_or_default();
        let suffix = format!("/{}", cluster.id());
        let own = rows.iter().filter_map(|row| {
            let service = str::from_utf8(&row.key).ok()?.strip_prefix(REGISTERED)?.strip_suffix(&suffix)?;
            Some((format!("{REGISTRATION}{service}"), row.value.to_vec()))
        });
        let registered: Values = own.collect();
        let publisher = Publisher {
            lease: cluster.own_lease(scaled(LEASE)),
            cluster,
            published: registered.clone(),
            retry: Instant::now(),
            writing: None,
            renewals: 0,
            is_look_due: false,
            failures: 0,
        };
        (publisher, registered)
    }

    /// Returns whether nothing is published, wanted or being written.
    pub(super) fn is_idle(&self, wanted: &Values) -> bool {
        wanted.is_empty() && self.published.is_empty() && self.writing.is_none()
    }

    /// Starts any lease operation or write that is due. Only call this while the cluster has a leader.
    pub(super) fn start(&mut self, wanted: &Values) {
        if self.is_idle(wanted) {
            return;
        }
        self.lease.start();
        let may_write = self.writing.is_none() && Instant::now() >= self.retry;
        let Some(lease) = self.lease.id().filter(|_| may_write) else { return };
        let changes = self.changes(wanted);
        if changes.is_empty() {
            return;
        }
        let cluster = self.cluster.clone();
        self.writing = Some(Box::pin(async move {
            let operations =
                changes.iter().map(|(service, value)| operation(&cluster, service, value.as_deref(), lease));
            let result = cluster.write_hidden(operations.collect()).await;
            Written { lease, changes, result }
        }));
    }

    fn changes(&self, wanted: &Values) -> Changes {
        let gone = self.published.keys().filter(|service| !wanted.contains_key(*service));
        let new = wanted.iter().filter(|(service, value)| self.published.get(*service) != Some(value));
        let gone = gone.map(|service| (service.clone(), None));
        let new = new.map(|(service, value)| (service.clone(), Some(value.clone())));
        gone.chain(new).take(CHANGES_MAX).collect()
    }

    /// The next time at which `start` has something to do.
    pub(super) fn due(&self, wanted: &Values) -> Option<Instant> {
        if self.is_idle(wanted) {
            return None;
        }
        let is_waiting =
            self.lease.id().is_some() && self.writing.is_none() && !self.changes(wanted).is_empty();
        self.lease.due().into_iter().chain(is_waiting.then_some(self.retry)).min()
    }

    /// Retries immediately instead of waiting, because the cluster may have regained quorum.
    pub(super) fn hurry(&mut self) {
        self.retry = Instant::now();
        self.lease.hurry();
    }

    /// Waits until an operation begun by `start` has finished. Cancel-safe.
    pub(super) async fn done(&mut self) {
        enum Done {
            Leased(LeaseNews),
            Written(Written),
        }
        if self.is_look_due {
            self.look_for_deleted().await;
            self.is_look_due = false;
            return;
        }
        let leased = async { Done::Leased(self.lease.news().await) };
        let written = async { Done::Written(finished(&mut self.writing).await) };
        match or(leased, written).await {
            Done::Leased(LeaseNews::New) => self.published.retain(|name, _| name.starts_with(REGISTRATION)),
            Done::Leased(LeaseNews::Renewed) => {
                self.renewals += 1;
                self.is_look_due |= self.renewals.is_multiple_of(LOOK_EVERY);
            }
            Done::Leased(LeaseNews::Failed) if self.lease.id().is_none() => {
                self.fail("the cluster grants no lease")
            }
            Done::Leased(LeaseNews::Failed) => {}
            // The write used a previous lease, so its keys are gone.
            Done::Written(Written { lease, result: Ok(()), .. }) if self.lease.id() != Some(lease) => {}
            Done::Written(Written { changes, result: Ok(()), .. }) => {
                self.failures = 0;
                self.cluster.clear(SERVICES_NOT_RUNNING);
                for (service, value) in changes {
                    match value {
                        Some(value) => drop(self.published.insert(service, value)),
                        None => drop(self.published.remove(&service)),
                    }
                }
            }
            Done::Written(Written { result: Err(error), .. }) => {
                self.fail(&error.to_string());
                self.lease.failed(&error);
                self.retry = Instant::now() + RETRY;
            }
        }
    }

    fn fail(&mut self, error: &str) {
        self.failures = self.failures.saturating_add(1);
        if self.failures > FAILURES_QUIET {
            let details = format!("this board cannot publish its services: {error}");
            let fix = "make the cluster accept writes again. Solder keeps retrying";
            self.cluster.report(SERVICES_NOT_RUNNING.with(details, fix));
        }
    }

    /// Finds published keys that a client has deleted or changed by mistake, and schedules them to be written again.
    async fn look_for_deleted(&mut self) {
        let board = self.cluster.name();
        let services = self.published.keys().filter(|name| !name.starts_with(REGISTRATION));
        for service in Vec::from_iter(services.cloned()) {
            let Ok((rows, _)) = self.cluster.read_here(KeyRange::single(key(&service, &board))).await else {
                return;
            };
            let is_there =
                rows.first().is_some_and(|row| self.published.get(&service) == Some(&row.value.to_vec()));
            if !is_there {
                log::info!("the key of the service {service} was deleted or changed: it is written again");
                self.published.remove(&service);
            }
        }
    }
}

fn operation(cluster: &Cluster, name: &str, value: Option<&[u8]>, lease: LeaseId) -> TxnOp {
    let (key, lease) = match name.strip_prefix(REGISTRATION) {
        Some(service) => {
            (format!("{REGISTERED}{service}/{}", cluster.id()).into_bytes().into(), LeaseId::NONE)
        }
        None => (key(name, &cluster.name()), lease),
    };
    match value {
        Some(value) => TxnOp::Put(PutRequest { key, value: value.into(), lease, ..PutRequest::default() }),
        None => TxnOp::DeleteRange(DeleteRangeRequest { range: KeyRange::single(key), prev_kv: false }),
    }
}
