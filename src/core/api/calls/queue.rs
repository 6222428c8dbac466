//! The code that `Lock` and `Campaign` share: join a queue of keys, wait to reach its front (the
//! client's "turn"), and clean up if the client gives up.
//!
//! Short-lived futures are boxed here, so that a waiting call does not reserve memory for them.

use futures_lite::future::or;
use smol::lock::{Semaphore, SemaphoreGuard};
use solder_base::signal::finished;
use solder_base::types::{Bytes, Command, Error, LeaseId, Revision};
use solder_member::recipes::{self, AcquireError, Contender};

use super::{
    Api, ApiError, ApiResult, Caller, HandlerError, HandlerResult, LeaseAccess, Need, Needs,
    Responder,
};
use crate::codec::Interruption;

/// The TTL of the lease that is granted if the client supplies none, as in etcd. The server does
/// not renew it.
const DEFAULT_TTL_S: i64 = 60;

/// The maximum number of waiting calls. Each one holds a connection, two watches and its own state:
/// 5 KB. Every handover also reads the rows of the queue, which is slow on a small board if the
/// queue is long.
const WAITERS_MAX: usize = 1024;

/// Limits the number of calls that are waiting for a lock or an election.
pub(crate) struct WaiterLimit(Semaphore);

impl WaiterLimit {
    /// Admits one more waiting call until the guard is dropped. Returns `None` at the limit.
    fn try_acquire(&self) -> Option<SemaphoreGuard<'_>> {
        self.0.try_acquire()
    }
}

impl Default for WaiterLimit {
    fn default() -> WaiterLimit {
        WaiterLimit(Semaphore::new(WAITERS_MAX))
    }
}

/// Returns the permissions needed to join a queue: its keys are compared, and one of them is
/// written.
pub(super) fn needs(name: &[u8], lease: i64) -> Needs {
    let keys = recipes::queue_range(name);
    Needs::of(Need::Read(keys.clone()))
        .and(Need::Write(keys))
        .with_lease(lease, LeaseAccess::Write)
        .using_quota()
}

/// A client's entry in a lock or election queue.
pub(crate) struct QueueEntry<'a> {
    api: &'a Api,
    caller: &'a Caller,
    /// The client's key, whose create revision determines its position in the queue.
    pub(crate) position: Contender,
    pub(crate) lease: LeaseId,
    /// The server granted the lease. If the call fails, the client never learns its ID, so the
    /// server revokes it.
    is_implicit_lease: bool,
}

/// How the wait ends.
enum WaitOutcome {
    /// The entry is first in the queue, as of this revision.
    First(Revision),
    Failed(AcquireError),
    Interrupted(Interruption),
    /// The client's timeout expired, it has lost its permission, or it requires a leader and there
    /// is none.
    Expired(ApiError),
}

impl Api {
    /// Joins the queue of `name`. If `lease` is 0, grants a new lease for the entry.
    pub(crate) async fn enqueue<'a>(
        &'a self,
        caller: &'a Caller,
        name: &[u8],
        lease: i64,
        value: Bytes,
    ) -> ApiResult<QueueEntry<'a>> {
        let is_implicit_lease = lease == 0;
        let lease =
            if is_implicit_lease { self.grant_lease(DEFAULT_TTL_S).await? } else { LeaseId(lease) };

        let write = async |txn| self.write(caller, Command::Txn(txn)).await;
        match Contender::enqueue(&self.member, name, lease, value, write).await {
            Ok(position) => {
                // The entry notices a revocation itself, because it must leave the queue then.
                caller.commit();
                Ok(QueueEntry { api: self, caller, position, lease, is_implicit_lease })
            }
            Err(error) => {
                if is_implicit_lease {
                    self.revoke_implicit_lease(lease).await;
                }
                Err(error)
            }
        }
    }

    async fn revoke_implicit_lease(&self, lease: LeaseId) {
        if let Err(error) = self.member.leases().revoke(lease).await {
            log::debug!(
                "cannot revoke lease {lease} of a failed call (it expires in {DEFAULT_TTL_S} s): \
                 {error}"
            );
        }
    }
}

impl QueueEntry<'_> {
    /// Waits until this entry is first in the queue, and returns the revision for the response
    /// header. `deleted_error` is the error to return if the entry's key is deleted before then.
    pub(crate) async fn wait(
        &self,
        deleted_error: ApiError,
        responder: &mut Responder<'_, '_>,
    ) -> HandlerResult<Revision> {
        let result = self.wait_until_first(deleted_error, responder).await;

        // Without a leader, trying to revoke the lease would only delay the client's failover.
        let lacks_leader = matches!(
            &result,
            Err(HandlerError::Api(error)) if error.cause == Some(Error::NoLeader)
        );
        if result.is_err() && self.is_implicit_lease && !lacks_leader {
            Box::pin(self.api.revoke_implicit_lease(self.lease)).await;
        }
        result
    }

    async fn wait_until_first(
        &self,
        deleted_error: ApiError,
        responder: &mut Responder<'_, '_>,
    ) -> HandlerResult<Revision> {
        let outcome = match Box::pin(self.position.try_acquire()).await {
            Ok(Some(revision)) => WaitOutcome::First(revision),
            Err(error) => WaitOutcome::Failed(error),
            // Only a call that actually has to wait counts towards the limit.
            Ok(None) => {
                let Some(_permit) = self.api.waiters.try_acquire() else {
                    Box::pin(self.leave()).await;
                    return Err(ApiError::too_many_waiters().into());
                };
                self.wait_for_outcome(responder).await
            }
        };

        match outcome {
            WaitOutcome::First(revision) => Ok(revision),
            WaitOutcome::Failed(AcquireError::KeyDeleted) => Err(deleted_error.into()),
            WaitOutcome::Failed(AcquireError::Error(error)) => Err(error.into()),
            // Keep the entry, so that the client can retry on another member with the same lease
            // and keep its position. `wait` still revokes a lease that the server granted.
            WaitOutcome::Interrupted(Interruption::Shutdown) => Err(ApiError::stopped().into()),
            WaitOutcome::Expired(error) => {
                // Leaving the queue is a write, which needs a leader.
                if self.api.member.health().has_leader() {
                    Box::pin(self.leave()).await;
                }
                Err(error.into())
            }
            WaitOutcome::Interrupted(Interruption::Disconnect) => {
                Box::pin(self.leave()).await;
                Err(HandlerError::Closed)
            }
        }
    }

    /// Waits for the client's turn, an interruption, the deadline or a revocation, whichever comes
    /// first.
    async fn wait_for_outcome(&self, responder: &mut Responder<'_, '_>) -> WaitOutcome {
        let mut deadline = responder.deadline.expiry(self.api);
        let first = Box::pin(async {
            match self.position.acquire().await {
                Ok(revision) => WaitOutcome::First(revision),
                Err(error) => WaitOutcome::Failed(error),
            }
        });
        let interrupted = async { WaitOutcome::Interrupted(responder.interrupted().await) };
        let expired = async { WaitOutcome::Expired(finished(&mut deadline).await) };
        let revoked = Box::pin(async {
            WaitOutcome::Expired(self.api.wait_for_revocation(self.caller).await)
        });

        or(revoked, or(first, or(interrupted, expired))).await
    }

    /// Leaves the queue, so that later waiters do not have to wait for the lease to expire.
    async fn leave(&self) {
        if let Err(error) = self.position.cancel().await {
            log::debug!("cannot delete a former waiter's key (it expires with its lease): {error}");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_number_of_waiting_calls_is_bounded() {
        let limit = WaiterLimit::default();

        let mut permits: Vec<_> = (0..WAITERS_MAX).filter_map(|_| limit.try_acquire()).collect();
        assert_eq!(permits.len(), WAITERS_MAX);
        assert!(limit.try_acquire().is_none());

        permits.pop();
        assert!(limit.try_acquire().is_some());
    }
}
