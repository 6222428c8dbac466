//! The key layout of a job queue, and the transactions on it. Each transaction is safe to retry
//! after a lost response.
//!
//! ```text
//!   queues/NAME/jobs/ID        the job; jobs are taken in order of creation
//!   queues/NAME/taken/ID       the worker, on the worker's lease; during a retry delay: empty, on a separate lease
//!   queues/NAME/tries/ID       the number of attempts, then a space and the reason why the last attempt failed
//!   queues/NAME/failed/ID      the job, after its last attempt has failed
//!   queues/NAME/takers/LEASE   the waiting workers, queued as for a lock; only the first looks for a job
//! ```
//!
//! A job is *free* if it has no `taken` key. The methods that change a job return false if a
//! condition of their transaction did not hold, for example because another worker was faster. A
//! mod revision of 0 in a condition means that the key must not exist.

use std::str::FromStr;
use std::time::Duration;

use solder_base::types::limits::KEY_BYTES_MAX;
use solder_base::types::{Bytes, KeyRange};
use solder_base::{input, system};
use solder_client::client::{Client, ClientError, equal};
use solder_client::rpc::{
    Compare, CompareOperand, CompareTarget, KeyValue, RangeRequest, RequestOp, SortOrder,
    SortTarget, TxnRequest,
};

use crate::store::{self, delete, mod_revision_is, put};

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
    pub(super) stored: KeyValue,
    /// Once the job is taken, the count includes the current attempt.
    pub(super) attempts: Attempts,
    attempts_revision: i64,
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

    pub(super) fn id(&self, kind: KeyKind, key: &[u8]) -> Bytes {
        key.get(self.key(kind, b"").len()..).unwrap_or_default().into()
    }

    async fn txn(&self, compare: Vec<Compare>, success: Vec<RequestOp>) -> ClientResult<bool> {
        Ok(self.client.txn(&TxnRequest { compare, success, failure: Vec::new() }).await?.succeeded)
    }

    /// Reads a job and its attempts at `revision`. Returns `None` if there is no such job.
    async fn job(&self, id: Bytes, revision: i64) -> ClientResult<Option<Job>> {
        let Some(stored) = store::get(self.client, &self.key(KeyKind::Jobs, &id), revision).await?
        else {
            return Ok(None);
        };
        let tries = match self.can_take(&id) {
            true => store::get(self.client, &self.key(KeyKind::Tries, &id), revision)
                .await?
                .unwrap_or_default(),
            false => KeyValue::default(),
        };
        // A `tries` key that is older than the job belongs to an earlier job with the same ID.
        let counted =
            if tries.mod_revision < stored.create_revision { &[][..] } else { &tries.value };
        let attempts = Attempts::parse(counted);
        Ok(Some(Job { id, stored, attempts, attempts_revision: tries.mod_revision }))
    }

    /// Returns the job that `lease` already holds (with true), or else the oldest free job (with
    /// false). Waits for a job if there is none.
    pub(super) async fn next(&self, lease: i64) -> ClientResult<(Job, bool)> {
        loop {
            let taken = self.client.range(&store::keys_at(self.range(KeyKind::Taken), 0)).await?;
            let revision = store::revision_of(&taken.header);
            if let Some(own) = taken.kvs.iter().find(|kv| kv.lease == lease)
                && let Some(job) = self.job(self.id(KeyKind::Taken, &own.key), revision).await?
            {
                return Ok((job, true));
            }
            // At most `taken.count` jobs are taken, so one more than that includes a free job if
            // there is any.
            let oldest = RangeRequest {
                limit: taken.count.saturating_add(1),
                sort_order: SortOrder::Ascend,
                sort_target: SortTarget::Create,
                ..store::keys_at(self.range(KeyKind::Jobs), revision)
            };
            let mut ids = self
                .client
                .range(&oldest)
                .await?
                .kvs
                .into_iter()
                .map(|kv| self.id(KeyKind::Jobs, &kv.key));
            let is_free = |id: &Bytes| {
                taken
                    .kvs
                    .binary_search_by_key(&&self.key(KeyKind::Taken, id), |kv| &kv.key)
                    .is_err()
            };
            if let Some(id) = ids.find(is_free)
                && let Some(job) = self.job(id, revision).await?
            {
                return Ok((job, false));
            }
            let ranges = [self.range(KeyKind::Jobs), self.range(KeyKind::Taken)];
            store::ChangeStream::after(self.client, &ranges, revision).await?.next().await?;
        }
    }

    /// The conditions that the job and its attempts are unchanged, and that it is not taken.
    fn if_free(&self, job: &Job) -> Vec<Compare> {
        let mut compare = vec![mod_revision_is(&job.stored.key, job.stored.mod_revision)];
        if self.can_take(&job.id) {
            compare.push(mod_revision_is(&self.key(KeyKind::Taken, &job.id), 0));
            compare
                .push(mod_revision_is(&self.key(KeyKind::Tries, &job.id), job.attempts_revision));
        }
        compare
    }

    /// The conditions that the job is unchanged, and that `lease` holds it.
    fn if_held(&self, job: &Job, lease: i64) -> Vec<Compare> {
        let is_own = equal(
            &self.key(KeyKind::Taken, &job.id),
            CompareTarget::Lease,
            CompareOperand::Lease(lease),
        );
        vec![mod_revision_is(&job.stored.key, job.stored.mod_revision), is_own]
    }

    fn put_attempts(&self, job: &Job, count: u32, reason: &str) -> RequestOp {
        put(self.key(KeyKind::Tries, &job.id), format!("{count} {reason}").trim_end(), 0)
    }

    /// Tells whether a job's ID is short enough for its `taken` and `tries` keys.
    pub(super) fn can_take(&self, id: &[u8]) -> bool {
        self.key(KeyKind::Taken, id).len() <= KEY_BYTES_MAX
    }

    /// `compare` starts with the condition that the job is unchanged.
    async fn move_to_failed(
        &self,
        job: &Job,
        reason: &str,
        compare: Vec<Compare>,
    ) -> ClientResult<bool> {
        let (mut id, space) =
            (job.id.clone(), KEY_BYTES_MAX.saturating_sub(self.key(KeyKind::Failed, b"").len()));
        let mut rest = vec![delete(job.stored.key.clone())];
        // Shorten an ID that is too long for the `failed` key. The create revision keeps it unique.
        if id.len() > space {
            let suffix = format!("~{}", job.stored.create_revision);
            id = [&id[..space.saturating_sub(suffix.len())], suffix.as_bytes()].concat().into();
            rest.extend(self.can_take(&job.id).then(|| delete(self.key(KeyKind::Tries, &job.id))));
        }
        rest.push(put(
            self.key(KeyKind::Tries, &id),
            &*format!("{} {reason}", job.attempts.count),
            0,
        ));
        match self
            .move_value(compare.clone(), self.key(KeyKind::Failed, &id), &job.stored.value, rest)
            .await
        {
            // The name `failed` is two bytes longer than `jobs`, so a job of the largest size does
            // not fit.
            Err(error) if is_invalid(&error) && self.can_take(&job.id) => {
                let marker = put(self.key(KeyKind::Taken, &job.id), UNMOVABLE, 0);
                self.txn(compare, vec![marker, self.put_attempts(job, job.attempts.count, reason)])
                    .await
            }
            moved => moved,
        }
    }

    /// Writes a value and applies `rest`, in one transaction if that fits into a request. Otherwise
    /// the value is written first, so that an interruption loses nothing. The first comparison then
    /// guards `rest`.
    async fn move_value(
        &self,
        mut compare: Vec<Compare>,
        key: Bytes,
        value: &Bytes,
        rest: Vec<RequestOp>,
    ) -> ClientResult<bool> {
        match self
            .txn(compare.clone(), [&[put(key.clone(), value.clone(), 0)], &rest[..]].concat())
            .await
        {
            Err(error) if is_invalid(&error) => {}
            done => return done,
        }
        if !self.txn(compare.clone(), Vec::new()).await? {
            return Ok(false);
        }
        self.client.put(&store::put_request(key, value.clone())).await?;
        compare.truncate(1);
        self.txn(compare, rest).await
    }

    /// Takes a free job and leaves the queue of waiting workers. The attempt is counted now,
    /// because the job may crash the worker.
    pub(super) async fn take(&self, job: &mut Job, waiter: &KeyValue) -> ClientResult<bool> {
        job.attempts.count += 1;
        let worker = format!("{}:{}", system::host_name(), std::process::id());
        let taken = put(self.key(KeyKind::Taken, &job.id), &*worker, waiter.lease);
        let changes =
            vec![taken, self.put_attempts(job, job.attempts.count, ""), delete(waiter.key.clone())];
        self.txn(self.if_free(job), changes).await
    }

    /// Moves a free job to the failed jobs, for example because it has used all its attempts.
    pub(super) async fn dead_letter(&self, job: &Job, reason: &str) -> ClientResult<bool> {
        self.move_to_failed(job, reason, self.if_free(job)).await
    }

    /// Deletes a completed job, even if the worker's lease has just expired.
    pub(super) async fn finish(&self, job: &Job) -> ClientResult<bool> {
        let deletes = [KeyKind::Jobs, KeyKind::Tries, KeyKind::Taken]
            .map(|kind| delete(self.key(kind, &job.id)));
        self.txn(vec![mod_revision_is(&job.stored.key, job.stored.mod_revision)], deletes.into())
            .await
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
        let taken = self.key(KeyKind::Taken, &job.id);
        let record = self.put_attempts(job, job.attempts.count, reason);
        let changes = match delay {
            None => return self.move_to_failed(job, reason, self.if_held(job, lease)).await,
            Some(Duration::ZERO) => vec![record, delete(taken)],
            Some(delay) => {
                vec![
                    record,
                    put(taken, "", store::grant(self.client, input::ceil_seconds(delay)).await?),
                ]
            }
        };
        self.txn(self.if_held(job, lease), changes).await
    }

    /// Releases a job whose worker was stopped or had a fatal error. The attempt is not counted.
    pub(super) async fn release(&self, job: &Job, lease: i64) -> ClientResult<bool> {
        let record =
            self.put_attempts(job, job.attempts.count.saturating_sub(1), &job.attempts.reason);
        self.txn(self.if_held(job, lease), vec![record, delete(self.key(KeyKind::Taken, &job.id))])
            .await
    }

    /// Puts a failed job back into the queue as a new job.
    pub(super) async fn retry(&self, failed: KeyValue) -> ClientResult<bool> {
        let id = self.id(KeyKind::Failed, &failed.key);
        let job_key = self.key(KeyKind::Jobs, &id);
        let compare =
            vec![mod_revision_is(&failed.key, failed.mod_revision), mod_revision_is(&job_key, 0)];
        let rest = vec![delete(failed.key), delete(self.key(KeyKind::Tries, &id))];
        self.move_value(compare, job_key, &failed.value, rest).await
    }

    /// Releases a failed job that was marked `UNMOVABLE`.
    pub(super) async fn retry_unmovable(&self, taken: KeyValue) -> ClientResult<bool> {
        let changes = vec![
            delete(taken.key.clone()),
            delete(self.key(KeyKind::Tries, &self.id(KeyKind::Taken, &taken.key))),
        ];
        Ok(*taken.value == *UNMOVABLE.as_bytes()
            && self.txn(vec![mod_revision_is(&taken.key, taken.mod_revision)], changes).await?)
    }
}

/// The server rejects a request or a key as too large.
fn is_invalid(error: &ClientError) -> bool {
    const INVALID_ARGUMENT: u32 = 3;
    store::has_code(error, INVALID_ARGUMENT)
}
