//! A queue as keys, and its transactions. Each of them can be repeated if its outcome is unknown.
//!
//! ```text
//!   queues/NAME/jobs/ID        the job; the one that was created first is next
//!   queues/NAME/taken/ID       its taker, on the taker's lease; empty, on a lease of its own, in the pause after a failure
//!   queues/NAME/tries/ID       how often it was taken, and after a blank why the last try has failed
//!   queues/NAME/failed/ID      the job, after its last try
//!   queues/NAME/takers/LEASE   the takers that wait, as for a lock: only the first looks for a job
//! ```

use std::{str::FromStr, time::Duration};

use crate::{
    cli::store::{self, Changes, delete, put, written_at},
    client::{Client, ClientError, equal},
    input,
    rpc::{
        Compare, CompareOperand, CompareTarget, KeyValue, LeaseGrantRequest, PutRequest, RangeRequest,
        RequestOp, SortOrder, SortTarget, TxnRequest,
    },
    system,
    types::{Bytes, KeyRange, limits::KEY_BYTES_MAX},
};

pub(super) const QUEUES: &str = "queues/";

/// What a try without a reason has ended by.
pub(super) const TAKER_LOST: &str = "its worker died or lost the connection";

/// The value of a `taken` key without a lease, which keeps workers away from a failed job that is too large for its `failed` key.
pub(super) const UNMOVABLE: &str = "failed";

/// Other clients can write `tries` too, and a reason is copied into transactions.
const REASON_CHARS_MAX: usize = 500;

#[derive(Clone)]
pub(in crate::cli) struct Name(pub(super) String);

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
    /// Once it is taken, with this try.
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
        // Older ones are those of another job that had this ID.
        let counted = if tries.mod_revision < stored.create_revision { &[][..] } else { &tries.value };
        Ok(Some(Job { id, stored, tries: Tries::read(counted), tries_revision: tries.mod_revision }))
    }

    /// The job that this lease has, or else the oldest that is free. Waits until there is one.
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
            Changes::after(self.client, &ranges, revision).await?.next().await?;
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

    /// Writes a value and applies `rest`, in one transaction if that fits into a request. Otherwise the value is written first, so that
    /// an interruption loses nothing. The first comparison then guards `rest`.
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
        self.client.put(&PutRequest { key, value: value.clone(), ..PutRequest::default() }).await?;
        compare.truncate(1);
        self.only_if(compare, rest).await
    }

    /// Takes a free job, and leaves the line of takers. The try counts from now on, because the taker may die of it.
    pub(super) async fn take(&self, job: &mut Job, turn: &KeyValue) -> Done<bool> {
        job.tries.count += 1;
        let taker = format!("{}:{}", system::host_name(), std::process::id());
        let taken = put(self.key("taken", &job.id), &*taker, turn.lease);
        let changes = vec![taken, self.note(job, job.tries.count, ""), delete(turn.key.clone())];
        self.only_if(self.is_still_free(job), changes).await
    }

    /// Gives up a free job that has had all its tries.
    pub(super) async fn give_up(&self, job: &Job, why: &str) -> Done<bool> {
        self.move_to_failed(job, why, self.is_still_free(job)).await
    }

    /// A job that is done is removed even if its lease has just ended.
    pub(super) async fn finish(&self, job: &Job) -> Done<bool> {
        let gone = ["jobs", "tries", "taken"].map(|kind| delete(self.key(kind, &job.id)));
        self.only_if(vec![written_at(&job.stored.key, job.stored.mod_revision)], gone.into()).await
    }

    /// The job comes back after the pause. Without one, this was its last try.
    pub(super) async fn fail(&self, job: &Job, lease: i64, why: &str, pause: Option<Duration>) -> Done<bool> {
        let (taken, noted) = (self.key("taken", &job.id), self.note(job, job.tries.count, why));
        let changes = match pause {
            None => return self.move_to_failed(job, why, self.is_still_held(job, lease)).await,
            Some(Duration::ZERO) => vec![noted, delete(taken)],
            Some(pause) => {
                let request = LeaseGrantRequest { ttl: input::whole_seconds(pause), id: 0 };
                vec![noted, put(taken, "", self.client.lease_grant(&request).await?.id)]
            }
        };
        self.only_if(self.is_still_held(job, lease), changes).await
    }

    /// Returns the job for a reason that is not its own, so the try does not count.
    pub(super) async fn give_back(&self, job: &Job, lease: i64) -> Done<bool> {
        let noted = self.note(job, job.tries.count.saturating_sub(1), &job.tries.why);
        self.only_if(self.is_still_held(job, lease), vec![noted, delete(self.key("taken", &job.id))]).await
    }

    /// Makes a new job of a failed one.
    pub(super) async fn retry(&self, failed: KeyValue) -> Done<bool> {
        let id = self.id("failed", &failed.key);
        let compare =
            vec![written_at(&failed.key, failed.mod_revision), written_at(&self.key("jobs", &id), 0)];
        let rest = vec![delete(failed.key), delete(self.key("tries", &id))];
        self.move_value(compare, self.key("jobs", &id), &failed.value, rest).await
    }

    /// Makes a job available again that failed and could not be moved.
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
