//! Batches the linearizable reads of this board's clients. At most one read index request is in flight
//! to the leader, however many reads are waiting.
//!
//! ```text
//!   arrive --> queued --> in flight --confirmed or refused--> all of them answered
//! ```
//!
//! A request covers only reads that arrived before it was first sent. It can be retried after a loss: it writes
//! nothing, and the response to any copy is valid for all of its reads.

use solder_base::types::{NodeId, ProposalId};

#[derive(Debug, Default)]
pub(super) struct Reads {
    /// Reads that arrived since the last request.
    next: Vec<ProposalId>,
    out: Option<Question>,
}

#[derive(Debug)]
struct Question {
    /// The reads that this request covers. The request uses the ID of the first.
    reads: Vec<ProposalId>,
    leader: Option<NodeId>,
    age_ticks: u64,
}

impl Reads {
    pub(super) fn push(&mut self, id: ProposalId) {
        self.next.push(id);
    }

    /// Starts a request for the waiting reads, unless one is in flight. Returns its ID.
    pub(super) fn ask(&mut self, leader: Option<NodeId>) -> Option<ProposalId> {
        if self.out.is_some() || self.next.is_empty() {
            return None;
        }
        let reads = std::mem::take(&mut self.next);
        let first = reads.first().copied();
        self.out = Some(Question { reads, leader, age_ticks: 0 });
        first
    }

    /// Drops queued reads that no client is waiting for. A request in flight keeps its ID.
    pub(super) fn retain(&mut self, is_awaited: impl Fn(ProposalId) -> bool) {
        self.next.retain(|id| is_awaited(*id));
    }

    pub(super) fn tick(&mut self) {
        if let Some(question) = &mut self.out {
            question.age_ticks += 1;
        }
    }

    /// Returns the ID of the request in flight if it must be retried, because the leader changed or `again_ticks`
    /// passed.
    pub(super) fn again(&mut self, leader: Option<NodeId>, again_ticks: u64) -> Option<ProposalId> {
        let question = self.out.as_mut()?;
        if leader.is_none() || question.leader == leader && question.age_ticks < again_ticks {
            return None;
        }
        (question.leader, question.age_ticks) = (leader, 0);
        question.reads.first().copied()
    }

    /// Handles a rejection: the receiver was not the leader, or this board was not ready for the response. The reads
    /// wait for a leader and are retried at the next tick.
    pub(super) fn refused(&mut self, id: ProposalId) {
        match &mut self.out {
            Some(question) if question.reads.first() == Some(&id) => question.leader = None,
            _ => self.next.push(id),
        }
    }

    pub(super) fn is_out(&self, id: ProposalId) -> bool {
        self.out.as_ref().is_some_and(|question| question.reads.first() == Some(&id))
    }

    /// Completes the request with this ID and returns its reads. Empty if it was already completed.
    pub(super) fn answered(&mut self, id: ProposalId) -> Vec<ProposalId> {
        let question = self.out.take_if(|question| question.reads.first() == Some(&id));
        question.map_or_else(Vec::new, |question| question.reads)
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
        let mut reads = Reads::default();
        assert_eq!(reads.ask(leader), None);
        reads.push(id(1));
        reads.push(id(2));
        assert_eq!(reads.ask(leader), Some(id(1)));
        reads.push(id(3));
        assert_eq!(reads.ask(leader), None, "what came later waits");
        assert_eq!(reads.answered(id(2)), [], "nobody asked by that name");
        assert_eq!(reads.answered(id(1)), [id(1), id(2)]);
        assert_eq!(reads.answered(id(1)), [], "an answer that comes twice");
        assert_eq!(reads.ask(leader), Some(id(3)));
    }

    #[test]
    fn a_question_is_asked_again() {
        let mut reads = Reads::default();
        reads.push(id(1));
        reads.ask(Some(NodeId(2)));
        let mut after = |ticks: u32, leader| {
            (0..ticks).for_each(|_| reads.tick());
            reads.again(leader, 3)
        };
        assert_eq!(after(2, Some(NodeId(2))), None);
        assert_eq!(after(1, Some(NodeId(2))), Some(id(1)));
        assert_eq!(after(0, Some(NodeId(3))), Some(id(1)), "of another leader at once");
        assert_eq!(after(2, Some(NodeId(3))), None);
        assert_eq!(after(9, None), None, "of nobody");
        reads.again(Some(NodeId(3)), 1);
        reads.refused(id(1));
        assert_eq!(
            reads.again(Some(NodeId(3)), 100),
            Some(id(1)),
            "it was not answered, and is not waited for"
        );
    }
}
