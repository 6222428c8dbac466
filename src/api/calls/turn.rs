//! Waits for a turn in a queue of keys: what a lock and a campaign have in common.

use std::cell::Cell;

use futures_lite::future::or;

use super::{Answer, Api, Fault, Need, Needs, Refusal};
use crate::{
    api::forms::End,
    recipes::{self, Gone, Place},
    signal::finished,
    types::{Bytes, LeaseId, Revision},
};

/// The lease that a client without one gets, as in etcd. It is not kept alive.
const TTL_S: i64 = 60;

/// The most calls that wait at a time. Each holds a connection, two watches and its own state: 5 KB. Each end of a turn reads the
/// rows of a name's queue, which takes a small board longer the longer the queue is.
const WAITING_MAX: usize = 1024;

/// The calls that wait.
#[derive(Default)]
pub(in crate::api) struct Turns(Cell<usize>);

struct Waiting<'a>(&'a Cell<usize>);

impl Turns {
    /// `None`: too many calls wait.
    fn wait(&self) -> Option<Waiting<'_>> {
        let has_room = self.0.get() < WAITING_MAX;
        has_room.then(|| {
            self.0.set(self.0.get() + 1);
            Waiting(&self.0)
        })
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.set(self.0.get() - 1);
    }
}

/// What a place in a queue needs: the keys below the name are compared, and one of them is written.
pub(super) fn needs(name: &[u8], lease: i64) -> Needs {
    let keys = recipes::below(name);
    Needs::of(Need::Read(keys.clone())).and(Need::Write(keys)).with_lease(lease, true).taking_room()
}

/// A client's place in a queue.
pub(in crate::api) struct Turn<'a> {
    api: &'a Api,
    pub(in crate::api) place: Place,
    pub(in crate::api) lease: LeaseId,
    /// The client does not know the lease, so it is of no use if the call fails.
    is_own_lease: bool,
}

/// How the wait ends.
enum Outcome {
    Turn(Result<Revision, Gone>),
    Ended(End),
    /// By the client's own headers.
    Over(Refusal),
}

impl Api {
    /// Takes a place in the queue of `name`. `lease` 0: the place gets one.
    pub(in crate::api) async fn queue(
        &self,
        name: &[u8],
        lease: i64,
        value: Bytes,
    ) -> Result<Turn<'_>, Refusal> {
        let is_own_lease = lease == 0;
        let lease = if is_own_lease {
            self.member.lease_grant(LeaseId::NONE, TTL_S).await.map_err(Refusal::of_write)?.0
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
        if let Err(error) = self.member.lease_revoke(lease).await {
            log::debug!("lease {lease} of a call that has failed ends in {TTL_S} s: {error}");
        }
    }
}

impl Turn<'_> {
    /// Waits for the turn. `gone`: the answer if the key is gone before. Returns the revision for the header.
    pub(in crate::api) async fn wait(
        &self,
        gone: Refusal,
        answer: &mut Answer<'_, '_>,
    ) -> Result<Revision, Fault> {
        let result = self.wait_or_end(gone, answer).await;
        if result.is_err() && self.is_own_lease {
            Box::pin(self.api.give_back(self.lease)).await;
        }
        result
    }

    async fn wait_or_end(&self, gone: Refusal, answer: &mut Answer<'_, '_>) -> Result<Revision, Fault> {
        let outcome = match Box::pin(self.place.is_first()).await.transpose() {
            Some(turn) => Outcome::Turn(turn),
            None => {
                let Some(_waiting) = self.api.turns.wait() else {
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
            // The client may ask another member with the same lease, and keeps its place.
            Outcome::Ended(End::Server) => Err(Refusal::STOPPED.into()),
            Outcome::Over(refusal) => {
                // Without a leader, nothing can be given up.
                if self.api.member.has_leader() {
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

    /// The others need not wait until the lease ends.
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
        let mut waiting: Vec<Waiting<'_>> = (0..WAITING_MAX).filter_map(|_| turns.wait()).collect();
        assert!(waiting.len() == WAITING_MAX && turns.wait().is_none());
        waiting.pop();
        assert!(turns.wait().is_some());
    }
}
