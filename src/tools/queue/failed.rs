//! Moves a job from its `jobs` key to its `failed` key, and back for `queue retry`. A move returns
//! false if a condition of its transaction did not hold.
//!
//! Any etcd client can add a job, so a job may be at the store's size limits. Such a job must not
//! block the queue:
//!
//! - If its ID is too long for a `taken` key, the job fails without running. Its `failed` key gets
//!   a shortened ID.
//! - If its value is too large for a transaction, `move_value` moves the job in several steps.
//! - If even that fails, the failed job stays under `jobs/`, and is marked `UNMOVABLE`.

use solder_base::types::Bytes;
use solder_base::types::limits::KEY_BYTES_MAX;
use solder_cli_base::store::{self, delete, mod_revision_is, put};
use solder_client::client::ClientError;
use solder_client::rpc::{Compare, KeyValue, RequestOp};

use super::job::Job;
use super::keys::{ClientResult, KeyKind, Queue, UNMOVABLE};

impl Queue<'_> {
    /// Moves a job to its `failed` key and records the reason. `compare` must start with the
    /// condition that the job is unchanged.
    pub(super) async fn move_to_failed(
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
}

/// Whether the server rejected a request or a key as too large, which it reports as an invalid
/// argument.
fn is_too_large(error: &ClientError) -> bool {
    const INVALID_ARGUMENT: u32 = 3;
    store::has_code(error, INVALID_ARGUMENT)
}
