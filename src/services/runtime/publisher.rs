//! Writes the keys of this board's services to the cluster, one transaction at a time and only when
//! they change.
//!
//! Each instance has two keys:
//!
//! - The instance key `services/SERVICE/BOARD` is attached to this board's lease, so it expires if
//!   the board goes offline.
//! - The hidden [registration](crate::names) has no lease, so that the service can then be shown as
//!   down.
//!
//! The caller passes the desired values to `set` and calls `start`. It then waits for
//! `finish_pending`, or for the time that `due` returns.
//!
//! The publisher remembers what it has `published`, and writes the difference to the desired
//! values. So to have a key written again, it just forgets the value. It does that after the lease
//! has expired, and when the periodic verification finds that a client has changed the key.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, RandomState};
use std::mem;
use std::time::{Duration, Instant};

use futures_lite::future::{or, pending};
use solder_base::signal::{Job, finished};
use solder_base::types::{
    DeleteRangeRequest, Error, KeyRange, LeaseId, PutRequest, Revision, TxnOp, scaled_timeout,
};
use solder_client::rpc::conditions::SERVICES_NOT_RUNNING;
use solder_member::{Cluster, LeaseOutcome, OwnLease};
use solder_mvcc::store::RecordRef;

use super::names::{InstanceId, REGISTRATION_PREFIXES, parse_registration_key};

const RETRY_DELAY: Duration = Duration::from_secs(1);

/// How often the published keys are compared with the store.
const VERIFY_INTERVAL: Duration = Duration::from_secs(60);

/// Up to this many consecutive failures are normal during an election, and are not reported.
const UNREPORTED_FAILURES_MAX: u32 = 5;

/// The maximum changes per transaction, to stay within the limit on operations.
const CHANGES_MAX: usize = 100;

/// A transaction ends once its values have this size, so that it does not delay Raft's heartbeats.
const TRANSACTION_BYTES: usize = 32 << 10;

/// Marks a key whose last write may or may not have taken effect. The key is written or
/// deleted again.
const UNKNOWN_VALUE: Option<u64> = None;

/// One of the two keys of an instance.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ServiceKey {
    Instance(InstanceId),
    Registration(InstanceId),
}

/// The value of each key.
pub(super) type ServiceValues = BTreeMap<ServiceKey, Vec<u8>>;

/// New values by key. `None` deletes the key.
type ValueChanges = Vec<(ServiceKey, Option<Vec<u8>>)>;

pub(super) struct ServicePublisher {
    cluster: Cluster,
    lease: OwnLease,
    /// The keys that should be in the store.
    desired: ServiceValues,
    /// The keys as this board has written them, each with the hash of its value to save memory.
    published: BTreeMap<ServiceKey, Option<u64>>,
    hasher: RandomState,
    retry_at: Instant,
    writing: Option<Job<WriteOutcome>>,
    verified_at: Instant,
    /// The instances whose keys are yet to be verified in this round.
    unverified: Vec<InstanceId>,
    /// The keys in which `published` may differ from `desired`.
    unsynced: BTreeSet<ServiceKey>,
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
    /// The stored value of the last instance in `unverified`.
    Read(Result<Option<Vec<u8>>, Error>),
}

impl ServicePublisher {
    /// At first, the desired keys are the registrations that an earlier process has left.
    pub(super) async fn new(cluster: Cluster) -> ServicePublisher {
        let registered = read_own_registrations(&cluster).await;

        let hasher = RandomState::new();
        let published = registered
            .iter()
            .map(|(key, value)| (key.clone(), Some(hasher.hash_one(value))))
            .collect();

        ServicePublisher {
            lease: cluster.own_lease(),
            cluster,
            desired: registered,
            published,
            hasher,
            retry_at: Instant::now(),
            writing: None,
            verified_at: Instant::now(),
            unverified: Vec::new(),
            unsynced: BTreeSet::new(),
            failures: 0,
        }
    }

    /// Sets the desired value of a key. `None` deletes it.
    pub(super) fn set(&mut self, key: ServiceKey, value: Option<Vec<u8>>) {
        match value {
            Some(value) => self.desired.insert(key.clone(), value),
            None => self.desired.remove(&key),
        };

        // Without a quorum, keys that come and go must not accumulate.
        if self.desired.contains_key(&key) || self.published.contains_key(&key) {
            self.unsynced.insert(key);
        } else {
            self.unsynced.remove(&key);
        }
    }

    pub(super) fn desired(&self) -> &ServiceValues {
        &self.desired
    }

    /// Returns whether nothing is published, desired or being written.
    pub(super) fn is_idle(&self) -> bool {
        self.desired.is_empty() && self.published.is_empty() && self.writing.is_none()
    }

    /// Starts any lease operation or write that is due. Only call this while the cluster has a
    /// leader.
    pub(super) fn start(&mut self) {
        if self.is_idle() {
            return;
        }

        // Request the lease, or renew it if that is due.
        self.lease.start();

        let may_write = self.writing.is_none() && Instant::now() >= self.retry_at;
        if !may_write {
            return;
        }
        let Some(lease) = self.lease.id() else { return };

        let unsynced = mem::take(&mut self.unsynced).into_iter();
        self.unsynced = unsynced.filter(|key| !self.is_synced(key)).collect();
        if !self.unsynced.is_empty() {
            let write = write_changes(self.cluster.clone(), self.changes(), lease);
            self.writing = Some(Box::pin(write));
        }
    }

    /// Returns the changes for the next transaction, starting with the deletions.
    fn changes(&self) -> ValueChanges {
        let unsynced = self.unsynced.iter().map(|key| (key, self.desired.get(key)));
        let deletions = unsynced.clone().filter(|(_, value)| value.is_none());
        let puts = unsynced.filter(|(_, value)| value.is_some());

        let mut changes = ValueChanges::new();
        let mut bytes = 0;
        for (key, value) in deletions.chain(puts).take(CHANGES_MAX) {
            bytes += value.map_or(0, Vec::len);
            changes.push((key.clone(), value.cloned()));
            if bytes >= TRANSACTION_BYTES {
                break;
            }
        }
        changes
    }

    fn is_synced(&self, key: &ServiceKey) -> bool {
        let desired = self.desired.get(key).map(|value| Some(self.hasher.hash_one(value)));
        self.published.get(key).copied() == desired
    }

    /// Returns the next time at which `start` has something to do.
    pub(super) fn due(&self) -> Option<Instant> {
        if self.is_idle() {
            return None;
        }

        let wants_to_write =
            self.lease.id().is_some() && self.writing.is_none() && !self.unsynced.is_empty();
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

    /// Waits until an operation begun by `start` has finished, or a key has been verified, and
    /// records the result. Cancel-safe.
    pub(super) async fn finish_pending(&mut self) {
        // During a write, the store can be ahead of `published`.
        let to_verify = self.unverified.last().filter(|_| self.writing.is_none());
        let read = async {
            match to_verify {
                Some(id) => Completion::Read(read_instance(&self.cluster, id).await),
                None => pending().await,
            }
        };
        let leased = async { Completion::Leased(self.lease.outcome().await) };
        let written = async { Completion::Written(finished(&mut self.writing).await) };

        match or(leased, or(written, read)).await {
            Completion::Leased(outcome) => self.on_lease_outcome(outcome),
            Completion::Written(outcome) => self.on_write_outcome(outcome),
            Completion::Read(stored) => self.verify(stored),
        }
    }

    fn on_lease_outcome(&mut self, outcome: LeaseOutcome) {
        match outcome {
            // A new lease has no keys, so all instance keys must be written again. Registrations
            // have no lease.
            LeaseOutcome::New => {
                self.published.retain(|key, _| matches!(key, ServiceKey::Registration(_)));
                self.unsynced.extend(self.desired.keys().cloned());
            }
            LeaseOutcome::Renewed => {
                let is_due = self.verified_at.elapsed() >= scaled_timeout(VERIFY_INTERVAL);
                if is_due && self.unverified.is_empty() {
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
        self.unsynced.extend(outcome.changes.iter().map(|(key, _)| key.clone()));

        if let Err(error) = &outcome.result {
            self.record_failure(&error.to_string());
            self.retry_at = Instant::now() + RETRY_DELAY;
            if *error == Error::LeaseNotFound {
                self.lease.renew_now();
            }
        }

        // A full store has certainly rejected the write, and would also reject a repetition.
        if outcome.result == Err(Error::NoSpace) {
            return;
        }

        // A write that timed out may still take effect. Keys on a previous lease will expire.
        if outcome.result.is_err() || self.lease.id() != Some(outcome.lease) {
            for (key, _) in outcome.changes {
                self.published.insert(key, UNKNOWN_VALUE);
            }
            return;
        }

        self.failures = 0;
        self.cluster.clear(SERVICES_NOT_RUNNING);

        for (key, value) in outcome.changes {
            if let Some(value) = value {
                self.published.insert(key, Some(self.hasher.hash_one(value)));
            } else {
                self.published.remove(&key);
            }
        }
    }

    fn record_failure(&mut self, error: &str) {
        self.failures = self.failures.saturating_add(1);

        if self.failures > UNREPORTED_FAILURES_MAX {
            let details = format!("this board cannot publish its services: {error}");
            self.cluster.report(SERVICES_NOT_RUNNING.report(details));
        }
    }

    fn schedule_verification(&mut self) {
        self.verified_at = Instant::now();
        for key in self.published.keys() {
            if let ServiceKey::Instance(id) = key {
                self.unverified.push(id.clone());
            }
        }
    }

    /// Has a key written again if a client has deleted or changed it by mistake.
    fn verify(&mut self, stored: Result<Option<Vec<u8>>, Error>) {
        let Some(id) = self.unverified.pop() else { return };
        let Ok(stored) = stored else { return };
        let Some(published) = self.published.get_mut(&ServiceKey::Instance(id.clone())) else {
            return;
        };

        let stored_hash = stored.map(|value| self.hasher.hash_one(value));
        if *published != UNKNOWN_VALUE && stored_hash != *published {
            log::info!("the key of the service {} was deleted or changed. Writing it again", id.id);
            *published = UNKNOWN_VALUE;
            self.unsynced.insert(ServiceKey::Instance(id));
        }
    }
}

async fn read_instance(cluster: &Cluster, id: &InstanceId) -> Result<Option<Vec<u8>>, Error> {
    let (rows, _) = cluster.read_local(KeyRange::single(id.key(&cluster.name()))).await?;
    Ok(rows.first().map(|row| row.value.to_vec()))
}

/// Returns this board's registrations, or none if the store cannot be read.
async fn read_own_registrations(cluster: &Cluster) -> ServiceValues {
    let mut registered = ServiceValues::new();
    let mut keep_own = |row: RecordRef<'_>| {
        if let Some((id, member)) = parse_registration_key(row.key)
            && member == cluster.id()
        {
            registered.insert(ServiceKey::Registration(id), row.value.to_vec());
        }
    };

    // The registrations of all boards may not fit in memory.
    for prefix in REGISTRATION_PREFIXES {
        let range = KeyRange::prefix(prefix.as_bytes());
        if cluster.scan(range, Revision(0), &mut keep_own).await.is_err() {
            return ServiceValues::new();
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
        ServiceKey::Registration(id) => (id.registration_key(cluster.id()), LeaseId::NONE),
        ServiceKey::Instance(id) => (id.key(&cluster.name()), lease),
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
