//! Finds the next job for a worker. This only reads: `transitions` takes the job.
//!
//! A job is *free* if it has a `jobs` key but no `taken` key (see `keys`). Each search reads all
//! keys at one revision. If it finds no job, it watches for changes after that revision.

use solder_base::types::Bytes;
use solder_cli_base::store::{self, mod_revision_is};
use solder_client::rpc::{Compare, KeyValue, RangeRequest, RangeResponse, SortOrder, SortTarget};

use super::keys::{Attempts, ClientResult, KeyKind, Queue};

pub(super) struct Job {
    pub(super) id: Bytes,
    /// The job's `jobs` key, with the content.
    pub(super) stored: KeyValue,
    /// Once the job is taken, the count includes the current attempt.
    pub(super) attempts: Attempts,
    /// The mod revision of the `tries` key, or 0 if there is none.
    pub(super) attempts_revision: i64,
}

impl Job {
    /// The condition that no client has replaced or deleted the job since it was read.
    pub(super) fn if_unchanged(&self) -> Compare {
        mod_revision_is(&self.stored.key, self.stored.mod_revision)
    }
}

/// The job that a worker should deal with next.
pub(super) enum NextJob {
    /// The worker already holds the job: an earlier `take` succeeded, but its response was lost.
    Held(Job),
    Free(Job),
}

impl Queue<'_> {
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
}
