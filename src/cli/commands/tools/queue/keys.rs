//! The key layout of a job queue, and the transactions on it. Each transaction is safe to retry
//! after a lost response.
//!
//! The keys of a queue start with `queues/NAME/`:
//!
//! - `jobs/ID`: the job. Jobs are taken in order of creation.
//! - `taken/ID`: the worker's name, on the worker's lease. During a retry delay, the key is empty
//!   and has a separate lease.
//! - `tries/ID`: the number of attempts, then a space and the reason why the last attempt failed.
//! - `failed/ID`: the job, after its last attempt has failed.
//! - `takers/LEASE`: the waiting workers, queued as for a lock. Only the first looks for a job.
//!
//! A job is *free* if it has no `taken` key. The methods that change a job return false if a
//! condition of their transaction did not hold, for example because another worker was faster. A
//! mod revision of 0 in a condition means that the key must not exist.
//!
//! Any etcd client can add a job, so a job may be at the store's size limits. Such a job must not
//! block the queue:
//!
//! - If its ID is too long for a `taken` key, the job fails without running. Its `failed` key gets
//!   a shortened ID.
//! - If its value is too large for a transaction, `move_value` moves the job in several steps.
//! - If even that fails, the failed job stays under `jobs/`, and is marked `UNMOVABLE`.

use std::str::FromStr;
use std::time::Duration;

use solder_base::types::limits::KEY_BYTES_MAX;
use solder_base::types::{Bytes, KeyRange};
use solder_base::{input, system};
use solder_client::client::{Client, ClientError, equal};
use solder_client::rpc::{
    Compare, CompareOperand, CompareTarget, KeyValue, RangeRequest, RangeResponse, RequestOp,
    SortOrder, SortTarget, TxnRequest,
};

use crate::store::{self, delete, mod_revision_is, put};

/// The prefix of all queues.
pub(super) const QUEUES: &str = "queues/";

/// The failure reason for an attempt that recorded none.
pub(super) const WORKER_LOST: &str = "its worker died or lost the connection";

/// The value of a `taken` key without a lease, which keeps workers away from a failed job that is
/// too large for its `failed` key.
pub(super) const UNMOVABLE: &str = "failed";

/// Limits a failure reason, because other clients can write `tries` keys and the reason is copied
/// into transactions.
const REASON_CHARS_MAX: usize = 500;

/// The part of a key after the queue's name.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum KeyKind {
    Jobs,
    Taken,
    Tries,
    Failed,
    Workers,
}

impl KeyKind {
    const ALL: [KeyKind; 5] =
        [KeyKind::Jobs, KeyKind::Taken, KeyKind::Tries, KeyKind::Failed, KeyKind::Workers];

    pub(super) fn from_segment(segment: &str) -> Option<KeyKind> {
        KeyKind::ALL.into_iter().find(|kind| kind.segment() == segment)
    }

    pub(super) fn segment(self) -> &'static str {
        match self {
            KeyKind::Jobs => "jobs",
            KeyKind::Taken => "taken",
            KeyKind::Tries => "tries",
            KeyKind::Failed => "failed",
            KeyKind::Workers => "takers",
        }
    }
}

#[derive(Clone)]
pub(crate) struct QueueName(pub(super) String);

#[derive(Debug, thiserror::Error)]
#[error("a queue name must be a word without a slash, such as photos")]
pub(crate) struct QueueNameError;

impl FromStr for QueueName {
    type Err = QueueNameError;

    fn from_str(name: &str) -> Result<QueueName, QueueNameError> {
        let name = name.trim_end_matches('/');
        if name.is_empty() || name.contains('/') {
            return Err(QueueNameError);
        }
        Ok(QueueName(name.to_owned()))
    }
}

/// The content of a `tries` key.
#[derive(Default)]
pub(super) struct Attempts {
    pub(super) count: u32,
    pub(super) reason: String,
}

impl Attempts {
    pub(super) fn parse(value: &[u8]) -> Attempts {
        let text = String::from_utf8_lossy(value);
        let (count, reason) = text.split_once(' ').unwrap_or((&text, ""));
        let reason = reason.chars().take(REASON_CHARS_MAX).collect();
        Attempts { count: count.trim().parse().unwrap_or(0), reason }
    }
}

pub(super) struct Job {
    pub(super) id: Bytes,
    /// The job's `jobs` key, with the content.
    pub(super) stored: KeyValue,
    /// Once the job is taken, the count includes the current attempt.
    pub(super) attempts: Attempts,
    /// The mod revision of the `tries` key, or 0 if there is none.
    attempts_revision: i64,
}

impl Job {
    /// The condition that no client has replaced or deleted the job since it was read.
    fn if_unchanged(&self) -> Compare {
        mod_revision_is(&self.stored.key, self.stored.mod_revision)
    }
}

/// The job that a worker should deal with next.
pub(super) enum NextJob {
    /// The worker already holds the job: an earlier `take` succeeded, but its response was lost.
    Held(Job),
    Free(Job),
}

pub(super) struct Queue<'a> {
    pub(super) client: &'a Client,
    pub(super) name: String,
}

type ClientResult<T = ()> = Result<T, ClientError>;

impl Queue<'_> {
    pub(super) fn key(&self, kind: KeyKind, id: &[u8]) -> Bytes {
        let prefix = format!("{QUEUES}{}/{}/", self.name, kind.segment());
        [prefix.as_bytes(), id].concat().into()
    }

    pub(super) fn range(&self, kind: KeyKind) -> KeyRange {
        KeyRange::prefix(&self.key(kind, b""))
    }

    /// Extracts the job's ID from a key of this kind.
    pub(super) fn id(&self, kind: KeyKind, key: &[u8]) -> Bytes {
        key.get(self.prefix_len(kind)..).unwrap_or_default().into()
    }

    fn prefix_len(&self, kind: KeyKind) -> usize {
        self.key(kind, b"").len()
    }

    async fn txn(&self, compare: Vec<Compare>, success: Vec<RequestOp>) -> ClientResult<bool> {
        let request = TxnRequest { compare, success, failure: Vec::new() };
        Ok(self.client.txn(&request).await?.succeeded)
    }

    /// Reads a job and its attempts at `revision`. Returns `None` if there is no such job.
    async fn read_job(&self, id: Bytes, revision: i64) -> ClientResult<Option<Job>> {
        let job_key = self.key(KeyKind::Jobs, &id);
        let Some(stored) = store::get(self.client, &job_key, revision).await? else {
            return Ok(None);
        };

        let tries = if self.id_fits_keys(&id) {
            let tries_key = self.key(KeyKind::Tries, &id);
            store::get(self.client, &tries_key, revision).await?.unwrap_or_default()
        } else {
            KeyValue::default()
        };

        // A `tries` key that is older than the job belongs to an earlier job with the same ID.
        let is_stale = tries.mod_revision < stored.create_revision;
        let attempts = if is_stale { Attempts::default() } else { Attempts::parse(&tries.value) };
        Ok(Some(Job { id, stored, attempts, attempts_revision: tries.mod_revision }))
    }

    /// Returns the job that `lease` already holds, or else the oldest free job. Waits for a job if
    /// there is none.
    pub(super) async fn next(&self, lease: i64) -> ClientResult<NextJob> {
        loop {
            let taken = self.client.range(&store::keys_at(self.range(KeyKind::Taken), 0)).await?;
            let revision = store::revision_of(&taken.header);

            if let Some(held) = taken.kvs.iter().find(|kv| kv.lease == lease) {
                let id = self.id(KeyKind::Taken, &held.key);
                if let Some(job) = self.read_job(id, revision).await? {
                    return Ok(NextJob::Held(job));
                }
            }
            if let Some(job) = self.oldest_free_job(&taken, revision).await? {
                return Ok(NextJob::Free(job));
            }

            // Wait until a job is added or released.
            let ranges = [self.range(KeyKind::Jobs), self.range(KeyKind::Taken)];
            let mut changes = store::ChangeStream::after(self.client, &ranges, revision).await?;
            changes.next().await?;
        }
    }

    /// Reads the oldest job that has no key in `taken`, the list of `taken` keys at `revision`.
    async fn oldest_free_job(
        &self,
        taken: &RangeResponse,
        revision: i64,
    ) -> ClientResult<Option<Job>> {
        // At most `taken.count` jobs are taken, so one more than that includes a free job if there
        // is any.
        let request = RangeRequest {
            limit: taken.count.saturating_add(1),
            sort_order: SortOrder::Ascend,
            sort_target: SortTarget::Create,
            ..store::keys_at(self.range(KeyKind::Jobs), revision)
        };
        let oldest = self.client.range(&request).await?;

        for job in oldest.kvs {
            let id = self.id(KeyKind::Jobs, &job.key);
            let taken_key = self.key(KeyKind::Taken, &id);
            let is_taken = taken.kvs.binary_search_by(|kv| kv.key.cmp(&taken_key)).is_ok();
            if !is_taken {
                return self.read_job(id, revision).await;
            }
        }
        Ok(None)
    }

    /// The conditions that the job and its attempts are unchanged, and that it is not taken.
    fn if_free(&self, job: &Job) -> Vec<Compare> {
        let mut compare = vec![job.if_unchanged()];
        if self.id_fits_keys(&job.id) {
            let taken_key = self.key(KeyKind::Taken, &job.id);
            let tries_key = self.key(KeyKind::Tries, &job.id);
            compare.push(mod_revision_is(&taken_key, 0));
            compare.push(mod_revision_is(&tries_key, job.attempts_revision));
        }
        compare
    }

    /// The conditions that the job is unchanged, and that `lease` holds it.
    fn if_held(&self, job: &Job, lease: i64) -> Vec<Compare> {
        let taken_key = self.key(KeyKind::Taken, &job.id);
        let has_lease = equal(&taken_key, CompareTarget::Lease, CompareOperand::Lease(lease));
        vec![job.if_unchanged(), has_lease]
    }

    fn put_attempts(&self, job: &Job, count: u32, reason: &str) -> RequestOp {
        put(self.key(KeyKind::Tries, &job.id), format!("{count} {reason}").trim_end(), 0)
    }

    /// Tells whether a job's ID is short enough for its `taken` and `tries` keys.
    pub(super) fn id_fits_keys(&self, id: &[u8]) -> bool {
        self.key(KeyKind::Taken, id).len() <= KEY_BYTES_MAX
    }

    /// Returns a shorter ID if the job's ID is too long for a `failed` key. The create revision
    /// keeps it unique.
    fn shortened_id(&self, job: &Job) -> Option<Bytes> {
        let id_bytes_max = KEY_BYTES_MAX.saturating_sub(self.prefix_len(KeyKind::Failed));
        if job.id.len() <= id_bytes_max {
            return None;
        }

        let suffix = format!("~{}", job.stored.create_revision);
        let start = &job.id[..id_bytes_max.saturating_sub(suffix.len())];
        Some([start, suffix.as_bytes()].concat().into())
    }

    /// Moves a job to its `failed` key and records the reason. `compare` must start with the
    /// condition that the job is unchanged.
    async fn move_to_failed(
        &self,
        job: &Job,
        reason: &str,
        compare: Vec<Compare>,
    ) -> ClientResult<bool> {
        let mut changes = vec![delete(job.stored.key.clone())];
        let shortened_id = self.shortened_id(job);
        // The attempts move to the shortened ID too, so delete their old key, if it can exist.
        if shortened_id.is_some() && self.id_fits_keys(&job.id) {
            changes.push(delete(self.key(KeyKind::Tries, &job.id)));
        }

        let id = shortened_id.as_ref().unwrap_or(&job.id);
        let attempts = format!("{} {reason}", job.attempts.count);
        changes.push(put(self.key(KeyKind::Tries, id), attempts.as_str(), 0));

        let failed_key = self.key(KeyKind::Failed, id);
        match self.move_value(compare.clone(), failed_key, &job.stored.value, changes).await {
            // The name `failed` is two bytes longer than `jobs`, so a job of the largest size does
            // not fit.
            Err(error) if is_too_large(&error) && self.id_fits_keys(&job.id) => {
                let marker = put(self.key(KeyKind::Taken, &job.id), UNMOVABLE, 0);
                let record = self.put_attempts(job, job.attempts.count, reason);
                self.txn(compare, vec![marker, record]).await
            }
            moved => moved,
        }
    }

    /// Writes `value` to its new `key`, and applies `other_changes`, which delete the old key. The
    /// first condition in `compare` must be that the old key is unchanged.
    ///
    /// If one transaction is too large for that, it takes three requests: check, write, and delete.
    async fn move_value(
        &self,
        mut compare: Vec<Compare>,
        key: Bytes,
        value: &Bytes,
        other_changes: Vec<RequestOp>,
    ) -> ClientResult<bool> {
        let mut all_changes = vec![put(key.clone(), value.clone(), 0)];
        all_changes.extend_from_slice(&other_changes);
        match self.txn(compare.clone(), all_changes).await {
            Err(error) if is_too_large(&error) => {}
            result => return result,
        }

        let conditions_hold = self.txn(compare.clone(), Vec::new()).await?;
        if !conditions_hold {
            return Ok(false);
        }

        // Write the value first, so that an interruption loses nothing.
        self.client.put(&store::put_request(key, value.clone())).await?;

        // Check only that the old key is unchanged. The put itself may have broken another
        // condition, such as that the new key does not exist.
        compare.truncate(1);
        self.txn(compare, other_changes).await
    }

    /// Takes a free job and leaves the queue of waiting workers. `waiter` is this worker's `takers`
    /// key. The attempt is counted now, because the job may crash the worker.
    pub(super) async fn take(&self, job: &mut Job, waiter: &KeyValue) -> ClientResult<bool> {
        job.attempts.count += 1;

        let worker = format!("{}:{}", system::host_name(), std::process::id());
        let changes = vec![
            put(self.key(KeyKind::Taken, &job.id), worker.as_str(), waiter.lease),
            self.put_attempts(job, job.attempts.count, ""),
            delete(waiter.key.clone()),
        ];
        self.txn(self.if_free(job), changes).await
    }

    /// Moves a free job to the failed jobs, for example because it has used all its attempts.
    pub(super) async fn dead_letter(&self, job: &Job, reason: &str) -> ClientResult<bool> {
        self.move_to_failed(job, reason, self.if_free(job)).await
    }

    /// Deletes a completed job, even if the worker's lease has just expired.
    pub(super) async fn finish(&self, job: &Job) -> ClientResult<bool> {
        let changes = vec![
            delete(self.key(KeyKind::Jobs, &job.id)),
            delete(self.key(KeyKind::Tries, &job.id)),
            delete(self.key(KeyKind::Taken, &job.id)),
        ];
        self.txn(vec![job.if_unchanged()], changes).await
    }

    /// Records a failed attempt. The job becomes available again after `delay`. If `delay` is
    /// `None`, this was the last attempt and the job moves to the failed jobs.
    pub(super) async fn fail(
        &self,
        job: &Job,
        lease: i64,
        reason: &str,
        delay: Option<Duration>,
    ) -> ClientResult<bool> {
        let Some(delay) = delay else {
            return self.move_to_failed(job, reason, self.if_held(job, lease)).await;
        };

        let taken_key = self.key(KeyKind::Taken, &job.id);
        let release = if delay.is_zero() {
            delete(taken_key)
        } else {
            // The job stays taken until this lease expires.
            let delay_lease = store::grant(self.client, input::ceil_seconds(delay)).await?;
            put(taken_key, "", delay_lease)
        };

        let record = self.put_attempts(job, job.attempts.count, reason);
        self.txn(self.if_held(job, lease), vec![record, release]).await
    }

    /// Releases a job whose worker was stopped or had a fatal error. The attempt is not counted.
    pub(super) async fn release(&self, job: &Job, lease: i64) -> ClientResult<bool> {
        let previous_count = job.attempts.count.saturating_sub(1);
        let changes = vec![
            self.put_attempts(job, previous_count, &job.attempts.reason),
            delete(self.key(KeyKind::Taken, &job.id)),
        ];
        self.txn(self.if_held(job, lease), changes).await
    }

    /// Puts a failed job back into the queue as a new job.
    pub(super) async fn retry(&self, failed: KeyValue) -> ClientResult<bool> {
        let id = self.id(KeyKind::Failed, &failed.key);
        let job_key = self.key(KeyKind::Jobs, &id);

        let compare =
            vec![mod_revision_is(&failed.key, failed.mod_revision), mod_revision_is(&job_key, 0)];
        let deletes = vec![delete(failed.key), delete(self.key(KeyKind::Tries, &id))];
        self.move_value(compare, job_key, &failed.value, deletes).await
    }

    /// Releases a failed job that was marked `UNMOVABLE`.
    pub(super) async fn retry_unmovable(&self, taken: KeyValue) -> ClientResult<bool> {
        if *taken.value != *UNMOVABLE.as_bytes() {
            return Ok(false);
        }

        let id = self.id(KeyKind::Taken, &taken.key);
        let compare = vec![mod_revision_is(&taken.key, taken.mod_revision)];
        let deletes = vec![delete(taken.key), delete(self.key(KeyKind::Tries, &id))];
        self.txn(compare, deletes).await
    }
}

/// Whether the server rejected a request or a key as too large, which it reports as an invalid
/// argument.
fn is_too_large(error: &ClientError) -> bool {
    const INVALID_ARGUMENT: u32 = 3;
    store::has_code(error, INVALID_ARGUMENT)
}
