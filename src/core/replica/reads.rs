//! Batches the linearizable reads of this board's clients. At most one read index request is in
//! flight to the leader, however many reads are waiting.
//!
//! ```text
//!   arrive --> queued --> in flight --read index or error--> all of them answered
//! ```
//!
//! A request covers only reads that arrived before it was first sent. It can be retried after a
//! loss: it writes nothing, and the response to any copy is valid for all of its reads.

use std::mem;

use solder_base::types::{NodeId, ProposalId};

#[derive(Debug, Default)]
pub(super) struct ReadBatcher {
    /// Reads that arrived since the last request.
    queued: Vec<ProposalId>,
    in_flight: Option<ReadIndexRequest>,
}

#[derive(Debug)]
struct ReadIndexRequest {
    /// The request uses the ID of its first read.
    id: ProposalId,
    /// The reads that this request covers.
    reads: Vec<ProposalId>,
    /// The leader that was asked. `None` if there was none or it rejected the request, so any
    /// leader is asked next.
    leader: Option<NodeId>,
    age_ticks: u64,
}

impl ReadBatcher {
    pub(super) fn push(&mut self, id: ProposalId) {
        self.queued.push(id);
    }

    /// Starts a request for the waiting reads, unless one is in flight. Returns its ID.
    pub(super) fn start_request(&mut self, leader: Option<NodeId>) -> Option<ProposalId> {
        if self.in_flight.is_some() {
            return None;
        }

        let id = *self.queued.first()?;
        let reads = mem::take(&mut self.queued);
        self.in_flight = Some(ReadIndexRequest { id, reads, leader, age_ticks: 0 });
        Some(id)
    }

    /// Drops queued reads that no client is waiting for. A request in flight keeps its ID.
    pub(super) fn retain(&mut self, is_pending: impl Fn(ProposalId) -> bool) {
        self.queued.retain(|id| is_pending(*id));
    }

    pub(super) fn is_idle(&self) -> bool {
        self.in_flight.is_none()
    }

    pub(super) fn tick(&mut self) {
        if let Some(request) = &mut self.in_flight {
            request.age_ticks += 1;
        }
    }

    /// Returns the ID of the request in flight if it must be retried, because the leader changed or
    /// `retry_ticks` passed.
    pub(super) fn retry_due(
        &mut self,
        leader: Option<NodeId>,
        retry_ticks: u64,
    ) -> Option<ProposalId> {
        let request = self.in_flight.as_mut()?;
        let may_still_respond = request.leader == leader && request.age_ticks < retry_ticks;
        if leader.is_none() || may_still_respond {
            return None;
        }

        request.leader = leader;
        request.age_ticks = 0;
        Some(request.id)
    }

    /// Handles a rejection: the receiver was not the leader, or this board was not ready for the
    /// response. The reads wait for a leader and are retried at the next tick. If `id` is not the
    /// request in flight, it is a single read, which is queued again.
    pub(super) fn on_rejected(&mut self, id: ProposalId) {
        match &mut self.in_flight {
            Some(request) if request.id == id => request.leader = None,
            _ => self.queued.push(id),
        }
    }

    pub(super) fn is_in_flight(&self, id: ProposalId) -> bool {
        self.in_flight.as_ref().is_some_and(|request| request.id == id)
    }

    /// Completes the request with this ID and returns its reads. Empty if it was already completed.
    pub(super) fn complete(&mut self, id: ProposalId) -> Vec<ProposalId> {
        match self.in_flight.take_if(|request| request.id == id) {
            Some(request) => request.reads,
            None => Vec::new(),
        }
    }

    pub(super) fn check_invariants(&self) {
        assert!(self.queued.is_empty() || !self.is_idle(), "reads wait for no request");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(number: u64) -> ProposalId {
        ProposalId { origin: NodeId(1), number }
    }

    #[test]
    fn only_one_request_is_in_flight() {
        let leader = Some(NodeId(2));
        let mut reads = ReadBatcher::default();
        assert_eq!(reads.start_request(leader), None);

        reads.push(id(1));
        reads.push(id(2));
        assert_eq!(reads.start_request(leader), Some(id(1)));

        reads.push(id(3));
        assert_eq!(reads.start_request(leader), None, "a later read waits");

        assert_eq!(reads.complete(id(2)), [], "no request has this id");
        assert_eq!(reads.complete(id(1)), [id(1), id(2)]);
        assert_eq!(reads.complete(id(1)), [], "a duplicate response");

        assert_eq!(reads.start_request(leader), Some(id(3)));
    }

    #[test]
    fn a_request_is_retried_after_a_timeout_leader_change_or_rejection() {
        let mut reads = ReadBatcher::default();
        reads.push(id(1));
        reads.start_request(Some(NodeId(2)));

        let mut retry_after = |ticks: u32, leader| {
            for _ in 0..ticks {
                reads.tick();
            }
            reads.retry_due(leader, 3)
        };
        assert_eq!(retry_after(2, Some(NodeId(2))), None);
        assert_eq!(retry_after(1, Some(NodeId(2))), Some(id(1)));
        assert_eq!(retry_after(0, Some(NodeId(3))), Some(id(1)), "the leader has changed");
        assert_eq!(retry_after(2, Some(NodeId(3))), None);
        assert_eq!(retry_after(9, None), None, "there is no leader to ask");

        reads.retry_due(Some(NodeId(3)), 1);
        reads.on_rejected(id(1));
        assert_eq!(
            reads.retry_due(Some(NodeId(3)), 100),
            Some(id(1)),
            "a rejected request is retried before the timeout"
        );
    }
}
