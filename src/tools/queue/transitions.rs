//! The transactions with which a worker changes a job's state. `keys` describes the keys.
//!
//! ```text
//!   take          free  -> taken
//!   finish        taken -> deleted
//!   release       taken -> free
//!   fail          taken -> free after a delay, or failed after the last attempt
//!   dead_letter   free  -> failed
//! ```
//!
//! Each transaction is safe to retry after a lost response. It returns false if one of its
//! conditions did not hold, for example because another worker was faster. A mod revision of 0 in a
//! condition means that the key must not exist.

use std::time::Duration;

use solder_base::{input, system};
use solder_cli_base::store::{self, delete, mod_revision_is, put};
use solder_client::internal::equal;
use solder_client::rpc::{Compare, CompareOperand, CompareTarget, KeyValue, RequestOp, TxnRequest};

use super::job::Job;
use super::keys::{ClientResult, KeyKind, Queue};

impl Queue<'_> {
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

    /// Deletes a completed job, even if the worker's lease has just expired.
    pub(super) async fn finish(&self, job: &Job) -> ClientResult<bool> {
        let changes = vec![
            delete(self.key(KeyKind::Jobs, &job.id)),
            delete(self.key(KeyKind::Tries, &job.id)),
            delete(self.key(KeyKind::Taken, &job.id)),
        ];
        self.txn(vec![job.if_unchanged()], changes).await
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

    /// Moves a free job to the failed jobs, for example because it has used all its attempts.
    pub(super) async fn dead_letter(&self, job: &Job, reason: &str) -> ClientResult<bool> {
        self.move_to_failed(job, reason, self.if_free(job)).await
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

    pub(super) fn put_attempts(&self, job: &Job, count: u32, reason: &str) -> RequestOp {
        put(self.key(KeyKind::Tries, &job.id), format!("{count} {reason}").trim_end(), 0)
    }

    pub(super) async fn txn(
        &self,
        compare: Vec<Compare>,
        success: Vec<RequestOp>,
    ) -> ClientResult<bool> {
        let request = TxnRequest { compare, success, failure: Vec::new() };
        Ok(self.client.txn(&request).await?.succeeded)
    }
}
