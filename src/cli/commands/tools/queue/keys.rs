//! The key layout of a job queue, and the transactions on it. Each transaction is safe to retry after a lost response.
//!
//! ```text
//!   queues/NAME/jobs/ID        the job; jobs are taken in order of creation
//!   queues/NAME/taken/ID       the worker, on the worker's lease; during a retry delay: empty, on a separate lease
//!   queues/NAME/tries/ID       the number of attempts, then a space and the reason why the last attempt failed
//!   queues/NAME/failed/ID      the job, after its last attempt has failed
//!   queues/NAME/takers/LEASE   the waiting workers, queued as for a lock; only the first looks for a job
//! ```

use std::{str::FromStr, time::Duration};

use solder_base::{
    input, system,
    types::{Bytes, KeyRange, limits::KEY_BYTES_MAX},
};
use solder_client::{
    client::{Client, ClientError, equal},
    rpc::{
        Compare, CompareOperand, CompareTarget, KeyValue, RangeRequest, RequestOp, SortOrder, SortTarget,
        TxnRequest,
    },
};

use crate::store::{self, delete, put, written_at};

pub(super) const QUEUES: &str = "queues/";

/// The failure reason for an attempt that recorded none.
pub(super) const TAKER_LOST: &str = "its worker died or lost the connection";

/// The value of a `taken` key without a lease, which keeps workers away from a failed job that is too large for its
/// `failed` key.
pub(super) const UNMOVABLE: &str = "failed";

/// Limits a failure reason, because other clients can write `tries` keys and the reason is copied into transactions.
const REASON_CHARS_MAX: usize = 500;

#[derive(Clone)]
pub(crate) struct Name(pub(super) String);

impl FromStr for Name {
    type Err = &'static str;

    fn from_str(name: &str) -> Result<Name, &'static str> {
        match name.trim_end_matches('/') {
            name if name.is_empty() || name.contains('/') => {
                Err("the name of a queue is a word without a slash, such as photos")
            }
            name => Ok(Name(name.to_owned())),
        }
    }
}

#[derive(Default)]
pub(super) struct Tries {
    pub(super) count: u32,
    pub(super) why: String,
}

impl Tries {
    pub(super) fn read(value: &[u8]) -> Tries {
        let text = String::from_utf8_lossy(value);
        let (count, why) = text.split_once(' ').unwrap_or((&text, ""));
        Tries { count: count.trim().parse().unwrap_or(0), why: why.chars().take(REASON_CHARS_MAX).collect() }
    }
}

pub(super) struct Job {
    pub(super) id: Bytes,
    pub(super) stored: KeyValue,
    /// Once the job is taken, the count includes the current attempt.
    pub(super) tries: Tries,
    tries_revision: i64,
}

pub(super) struct Queue<'a> {
    pub(super) client: &'a Client,
    pub(super) name: String,
}

type Done<T = ()> = Result<T, ClientError>;

impl Queue<'_> {
    pub(super) fn key(&self, kind: &str, id: &[u8]) -> Bytes {
        [format!("{QUEUES}{}/{kind}/", self.name).as_bytes(), id].concat().into()
    }

    pub(super) fn all(&self, kind: &str) -> KeyRange {
        KeyRange::prefix(&self.key(kind, b""))
    }

    pub(super) fn id(&self, kind: &str, key: &[u8]) -> Bytes {
        key.get(self.key(kind, b"").len()..).unwrap_or_default().into()
    }

    async fn only_if(&self, compare: Vec<Compare>, success: Vec<RequestOp>) -> Done<bool> {
        Ok(self.client.txn(&TxnRequest { compare, success, failure: Vec::new() }).await?.succeeded)
    }

    async fn job(&self, id: Bytes, revision: i64) -> Done<Option<Job>> {
        let Some(stored) = store::get(self.client, &self.key("jobs", &id), revision).await? else {
            return Ok(None);
        };
        let tries = match self.can_take(&id) {
            true => store::get(self.client, &self.key("tries", &id), revision).await?.unwrap_or_default(),
            false => KeyValue::default(),
        };
        // A `tries` key that is older than the job belongs to an earlier job with the same ID.
        let counted = if tries.mod_revision < stored.create_revision { &[][..] } else { &tries.value };
        Ok(Some(Job { id, stored, tries: Tries::read(counted), tries_revision: tries.mod_revision }))
    }

    /// Returns the job that `lease` already holds (with true), or else the oldest free job (with false). Waits for a
    /// job if there is none.
    pub(super) async fn next(&self, lease: i64) -> Done<(Job, bool)> {
        loop {
            let request = RangeRequest { keys_only: true, ..store::at(self.all("taken"), 0) };
            let taken = self.client.range(&request).await?;
            let revision = store::revision_of(&taken.header);
            if let Some(own) = taken.kvs.iter().find(|kv| kv.lease == lease)
                && let Some(job) = self.job(self.id("taken", &own.key), revision).await?
            {
                return Ok((job, true));
            }
            let oldest = RangeRequest {
                keys_only: true,
                limit: taken.count.saturating_add(1),
                sort_order: SortOrder::Ascend,
                sort_target: SortTarget::Create,
                ..store::at(self.all("jobs"), revision)
            };
            let mut ids =
                self.client.range(&oldest).await?.kvs.into_iter().map(|kv| self.id("jobs", &kv.key));
            let is_free =
                |id: &Bytes| taken.kvs.binary_search_by_key(&&self.key("taken", id), |kv| &kv.key).is_err();
            if let Some(id) = ids.find(is_free)
                && let Some(job) = self.job(id, revision).await?
            {
                return Ok((job, false));
            }
            let ranges = [self.all("jobs"), self.all("taken")];
            store::Changes::after(self.client, &ranges, revision).await?.next().await?;
        }
    }

    fn is_still_free(&self, job: &Job) -> Vec<Compare> {
        let mut compare = vec![written_at(&job.stored.key, job.stored.mod_revision)];
        if self.can_take(&job.id) {
            compare.push(written_at(&self.key("taken", &job.id), 0));
            compare.push(written_at(&self.key("tries", &job.id), job.tries_revision));
        }
        compare
    }

    fn is_still_held(&self, job: &Job, lease: i64) -> Vec<Compare> {
        let is_own = equal(&self.key("taken", &job.id), CompareTarget::Lease, CompareOperand::Lease(lease));
        vec![written_at(&job.stored.key, job.stored.mod_revision), is_own]
    }

    fn note(&self, job: &Job, count: u32, why: &str) -> RequestOp {
        put(self.key("tries", &job.id), format!("{count} {why}").trim_end(), 0)
    }

    /// Tells whether a job's ID is short enough for its `taken` and `tries` keys.
    pub(super) fn can_take(&self, id: &[u8]) -> bool {
        self.key("taken", id).len() <= KEY_BYTES_MAX
    }

    /// `compare` starts with the condition that the job is unchanged.
    async fn move_to_failed(&self, job: &Job, why: &str, compare: Vec<Compare>) -> Done<bool> {
        let (mut id, space) = (job.id.clone(), KEY_BYTES_MAX.saturating_sub(self.key("failed", b"").len()));
        let mut rest = vec![delete(job.stored.key.clone())];
        if id.len() > space {
            let suffix = format!("~{}", job.stored.create_revision);
            id = [&id[..space.saturating_sub(suffix.len())], suffix.as_bytes()].concat().into();
            rest.extend(self.can_take(&job.id).then(|| delete(self.key("tries", &job.id))));
        }
        rest.push(put(self.key("tries", &id), &*format!("{} {why}", job.tries.count), 0));
        match self.move_value(compare.clone(), self.key("failed", &id), &job.stored.value, rest).await {
            // The name `failed` is two bytes longer than `jobs`, so a job of the largest size does not fit.
            Err(error) if is_invalid(&error) && self.can_take(&job.id) => {
                let marker = put(self.key("taken", &job.id), UNMOVABLE, 0);
                self.only_if(compare, vec![marker, self.note(job, job.tries.count, why)]).await
            }
            moved => moved,
        }
    }

    /// Writes a value and applies `rest`, in one transaction if that fits into a request. Otherwise the value is
    /// written first, so that an interruption loses nothing. The first comparison then guards `rest`.
    async fn move_value(
        &self,
        mut compare: Vec<Compare>,
        key: Bytes,
        value: &Bytes,
        rest: Vec<RequestOp>,
    ) -> Done<bool> {
        match self.only_if(compare.clone(), [&[put(key.clone(), value.clone(), 0)], &rest[..]].concat()).await
        {
            Err(error) if is_invalid(&error) => {}
            done => return done,
        }
        if !self.only_if(compare.clone(), Vec::new()).await? {
            return Ok(false);
        }
        self.client.put(&store::put_request(key, value.clone())).await?;
        compare.truncate(1);
        self.only_if(compare, rest).await
    }

    /// Takes a free job and leaves the queue of waiting workers. The attempt is counted now, because the job may crash
    /// the worker.
    pub(super) async fn take(&self, job: &mut Job, turn: &KeyValue) -> Done<bool> {
        job.tries.count += 1;
        let taker = format!("{}:{}", system::host_name(), std::process::id());
        let taken = put(self.key("taken", &job.id), &*taker, turn.lease);
        let changes = vec![taken, self.note(job, job.tries.count, ""), delete(turn.key.clone())];
        self.only_if(self.is_still_free(job), changes).await
    }

    /// Moves a free job to the failed jobs, for example because it has used all its attempts.
    pub(super) async fn give_up(&self, job: &Job, why: &str) -> Done<bool> {
        self.move_to_failed(job, why, self.is_still_free(job)).await
    }

    /// Deletes a completed job, even if the worker's lease has just expired.
    pub(super) async fn finish(&self, job: &Job) -> Done<bool> {
        let gone = ["jobs", "tries", "taken"].map(|kind| delete(self.key(kind, &job.id)));
        self.only_if(vec![written_at(&job.stored.key, job.stored.mod_revision)], gone.into()).await
    }

    /// Records a failed attempt. The job becomes available again after `pause`. If `pause` is `None`, this was the last
    /// attempt and the job moves to the failed jobs.
    pub(super) async fn fail(&self, job: &Job, lease: i64, why: &str, pause: Option<Duration>) -> Done<bool> {
        let (taken, noted) = (self.key("taken", &job.id), self.note(job, job.tries.count, why));
        let changes = match pause {
            None => return self.move_to_failed(job, why, self.is_still_held(job, lease)).await,
            Some(Duration::ZERO) => vec![noted, delete(taken)],
            Some(pause) => {
                vec![noted, put(taken, "", store::grant(self.client, input::whole_seconds(pause)).await?)]
            }
        };
        self.only_if(self.is_still_held(job, lease), changes).await
    }

    /// Releases a job that was interrupted through no fault of its own. The attempt is not counted.
    pub(super) async fn give_back(&self, job: &Job, lease: i64) -> Done<bool> {
        let noted = self.note(job, job.tries.count.saturating_sub(1), &job.tries.why);
        self.only_if(self.is_still_held(job, lease), vec![noted, delete(self.key("taken", &job.id))]).await
    }

    /// Puts a failed job back into the queue as a new job.
    pub(super) async fn retry(&self, failed: KeyValue) -> Done<bool> {
        let id = self.id("failed", &failed.key);
        let compare =
            vec![written_at(&failed.key, failed.mod_revision), written_at(&self.key("jobs", &id), 0)];
        let rest = vec![delete(failed.key), delete(self.key("tries", &id))];
        self.move_value(compare, self.key("jobs", &id), &failed.value, rest).await
    }

    /// Releases a failed job that was marked `UNMOVABLE`.
    pub(super) async fn retry_unmovable(&self, taken: KeyValue) -> Done<bool> {
        let changes =
            vec![delete(taken.key.clone()), delete(self.key("tries", &self.id("taken", &taken.key)))];
        Ok(*taken.value == *UNMOVABLE.as_bytes()
            && self.only_if(vec![written_at(&taken.key, taken.mod_revision)], changes).await?)
    }
}

/// The server rejects a request or a key as too large.
fn is_invalid(error: &ClientError) -> bool {
    const INVALID_ARGUMENT: u32 = 3;
    store::has_code(error, INVALID_ARGUMENT)
}
