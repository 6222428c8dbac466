//! The code that `Lock` and `Campaign` share: join a queue of keys, wait to reach its front (the client's "turn"), and
//! clean up if the client gives up.

use futures_lite::future::or;
use smol::lock::Semaphore;
use solder_base::{
    signal::finished,
    types::{Bytes, LeaseId, Revision},
};
use solder_node::recipes::{self, Gone, Place};

use super::{Answer, Api, Fault, HandlerResult, Need, Needs, Refusal};
use crate::api::forms::End;

/// The TTL of the lease that is granted if the client supplies none, as in etcd. The server does not renew it.
const TTL_S: i64 = 60;

/// The maximum number of waiting calls. Each one holds a connection, two watches and its own state: 5 KB. Every
/// handover also reads the rows of the queue, which is slow on a small board if the queue is long.
const WAITING_MAX: usize = 1024;

/// Limits the number of calls that are waiting for a lock or an election.
pub(crate) struct Turns(Semaphore);

impl Default for Turns {
    fn default() -> Turns {
        Turns(Semaphore::new(WAITING_MAX))
    }
}

/// Returns the permissions needed to join a queue: its keys are compared, and one of them is written.
pub(super) fn needs(name: &[u8], lease: i64) -> Needs {
    let keys = recipes::below(name);
    Needs::of(Need::Read(keys.clone())).and(Need::Write(keys)).with_lease(lease, true).taking_room()
}

/// A client's entry in a lock or election queue.
pub(crate) struct Turn<'a> {
    api: &'a Api,
    pub(crate) place: Place,
    pub(crate) lease: LeaseId,
    /// The server granted the lease. If the call fails, the client never learns its ID, so the server revokes it.
    is_own_lease: bool,
}

/// How the wait ends.
enum Outcome {
    Turn(Result<Revision, Gone>),
    Ended(End),
    /// The client's timeout expired, or the client requires a leader and there is none.
    Over(Refusal),
}

impl Api {
    /// Joins the queue of `name`. If `lease` is 0, grants a new lease for the entry.
    pub(crate) async fn queue(&self, name: &[u8], lease: i64, value: Bytes) -> Result<Turn<'_>, Refusal> {
        let is_own_lease = lease == 0;
        let lease = if is_own_lease {
            self.member.lease_handle().lease_grant(LeaseId::NONE, TTL_S).await.map_err(Refusal::of_write)?.0
        } else {
            LeaseId(lease)
        };
        match Place::take(&self.member, name, lease, value).await {
            Ok(place) => Ok(Turn { api: self, place, lease, is_own_lease }),
            Err(error) => {
                if is_own_lease {
                    self.give_back(lease).await;
                }
                Err(Refusal::of_write(error))
            }
        }
    }

    async fn give_back(&self, lease: LeaseId) {
        if let Err(error) = self.member.lease_handle().lease_revoke(lease).await {
            log::debug!("lease {lease} of a call that has failed ends in {TTL_S} s: {error}");
        }
    }
}

impl Turn<'_> {
    /// Waits until this entry is first in the queue, and returns the revision for the response header.
    /// `gone` is the error to return if the entry's key is deleted before then.
    pub(crate) async fn wait(&self, gone: Refusal, answer: &mut Answer<'_, '_>) -> HandlerResult<Revision> {
        let result = self.wait_or_end(gone, answer).await;
        if result.is_err() && self.is_own_lease {
            Box::pin(self.api.give_back(self.lease)).await;
        }
        result
    }

    async fn wait_or_end(&self, gone: Refusal, answer: &mut Answer<'_, '_>) -> HandlerResult<Revision> {
        let outcome = match Box::pin(self.place.is_first()).await.transpose() {
            Some(turn) => Outcome::Turn(turn),
            None => {
                let Some(_waiting) = self.api.turns.0.try_acquire() else {
                    Box::pin(self.leave()).await;
                    return Err(Refusal::TURNS.into());
                };
                self.outcome(answer).await
            }
        };
        match outcome {
            Outcome::Turn(Ok(revision)) => Ok(revision),
            Outcome::Turn(Err(Gone::Key)) => Err(gone.into()),
            Outcome::Turn(Err(Gone::Error(error))) => Err(error.into()),
            // Keep the entry, so that the client can retry on another member with the same lease and keep its position.
            Outcome::Ended(End::Server) => Err(Refusal::STOPPED.into()),
            Outcome::Over(refusal) => {
                // Leaving the queue is a write, which needs a leader.
                if self.api.member.health().has_leader() {
                    Box::pin(self.leave()).await;
                }
                Err(refusal.into())
            }
            Outcome::Ended(End::Client) => {
                Box::pin(self.leave()).await;
                Err(Fault::Closed)
            }
        }
    }

    async fn outcome(&self, answer: &mut Answer<'_, '_>) -> Outcome {
        let mut end = answer.ending.of_long(self.api);
        let turn = Box::pin(async { Outcome::Turn(self.place.turn().await) });
        let ended = async { Outcome::Ended(answer.ended().await) };
        let over = async { Outcome::Over(finished(&mut end).await) };
        or(turn, or(ended, over)).await
    }

    /// Leaves the queue, so that later waiters do not have to wait for the lease to expire.
    async fn leave(&self) {
        if let Err(error) = self.place.leave().await {
            log::debug!("a key of a client that no longer waits stays until its lease ends: {error}");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_number_of_waiting_calls_is_bounded() {
        let turns = Turns::default();
        let mut waiting: Vec<_> = (0..WAITING_MAX).filter_map(|_| turns.0.try_acquire()).collect();
        assert!(waiting.len() == WAITING_MAX && turns.0.try_acquire().is_none());
        waiting.pop();
        assert!(turns.0.try_acquire().is_some());
    }
}
