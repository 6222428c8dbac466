//! Batches the linearizable reads of this board's clients. At most one read index request is in
//! flight to the leader, however many reads are waiting.
//!
//! ```text
//!   arrive --> queued --> in flight --confirmed or refused--> all of them answered
//! ```
//!
//! A request covers only reads that arrived before it was first sent. It can be retried after a
//! loss: it writes nothing, and the response to any copy is valid for all of its reads.

use solder_base::types::{NodeId, ProposalId};

#[derive(Debug, Default)]
pub(super) struct ReadBatcher {
    /// Reads that arrived since the last request.
    queued: Vec<ProposalId>,
    in_flight: Option<ReadIndexRequest>,
}

#[derive(Debug)]
struct ReadIndexRequest {
    /// The reads that this request covers. The request uses the ID of the first.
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
        if self.in_flight.is_some() || self.queued.is_empty() {
            return None;
        }
        let reads = std::mem::take(&mut self.queued);
        let first = reads.first().copied();
        self.in_flight = Some(ReadIndexRequest { reads, leader, age_ticks: 0 });
        first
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
        (request.leader, request.age_ticks) = (leader, 0);
        request.reads.first().copied()
    }

    /// Handles a rejection: the receiver was not the leader, or this board was not ready for the
    /// response. The reads wait for a leader and are retried at the next tick.
    pub(super) fn on_rejected(&mut self, id: ProposalId) {
        match &mut self.in_flight {
            Some(request) if request.reads.first() == Some(&id) => request.leader = None,
            _ => self.queued.push(id),
        }
    }

    pub(super) fn is_in_flight(&self, id: ProposalId) -> bool {
        self.in_flight.as_ref().is_some_and(|request| request.reads.first() == Some(&id))
    }

    /// Completes the request with this ID and returns its reads. Empty if it was already completed.
    pub(super) fn complete(&mut self, id: ProposalId) -> Vec<ProposalId> {
        let request = self.in_flight.take_if(|request| request.reads.first() == Some(&id));
        request.map_or_else(Vec::new, |request| request.reads)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(number: u64) -> ProposalId {
        ProposalId { origin: NodeId(1), number }
    }

    #[test]
    fn one_question_at_a_time() {
        let leader = Some(NodeId(2));
        let mut reads = ReadBatcher::default();
        assert_eq!(reads.start_request(leader), None);
        reads.push(id(1));
        reads.push(id(2));
        assert_eq!(reads.start_request(leader), Some(id(1)));
        reads.push(id(3));
        assert_eq!(reads.start_request(leader), None, "what came later waits");
        assert_eq!(reads.complete(id(2)), [], "no request has this id");
        assert_eq!(reads.complete(id(1)), [id(1), id(2)]);
        assert_eq!(reads.complete(id(1)), [], "an answer that comes twice");
        assert_eq!(reads.start_request(leader), Some(id(3)));
    }

    #[test]
    fn a_question_is_asked_again() {
        let mut reads = ReadBatcher::default();
        reads.push(id(1));
        reads.start_request(Some(NodeId(2)));
        let mut after = |ticks: u32, leader| {
            (0..ticks).for_each(|_| reads.tick());
            reads.retry_due(leader, 3)
        };
        assert_eq!(after(2, Some(NodeId(2))), None);
        assert_eq!(after(1, Some(NodeId(2))), Some(id(1)));
        assert_eq!(after(0, Some(NodeId(3))), Some(id(1)), "a new leader is asked immediately");
        assert_eq!(after(2, Some(NodeId(3))), None);
        assert_eq!(after(9, None), None, "of nobody");
        reads.retry_due(Some(NodeId(3)), 1);
        reads.on_rejected(id(1));
        assert_eq!(
            reads.retry_due(Some(NodeId(3)), 100),
            Some(id(1)),
            "it was not answered, and is not waited for"
        );
    }
}
