//! Holds proposals that arrive while there is no leader, or during a leadership transfer. They wait
//! for the next leader, as in etcd, so that clients see a short delay instead of an error.
//!
//! A forwarded proposal is retried only if it has not taken effect and never will: the leader has
//! rejected it, or its term has ended without it (see `requests`). A proposal with an unknown
//! outcome is never retried.
//!
//! IDs increase with time, so both maps are in the order in which the clients sent the proposals.

use std::collections::BTreeMap;
use std::mem;

use solder_base::types::{Bytes, HAS_TEST_HOOKS, MembershipChange, ProposalId, Term};

#[derive(Clone, Debug)]
pub(super) enum Proposal {
    Command(Bytes),
    /// The bytes are stored with the change, for example a new member's URLs.
    Change(MembershipChange, Bytes),
}

impl Proposal {
    /// Tells whether this change adds a member.
    pub(super) fn adds_member(&self) -> bool {
        use MembershipChange::{AddLearner, AddVoter};
        matches!(self, Proposal::Change(AddVoter(_) | AddLearner(_), _))
    }

    pub(super) fn bytes(&self) -> u64 {
        match self {
            Proposal::Command(data) => data.len() as u64,
            Proposal::Change(_, info) => info.len() as u64,
        }
    }
}

#[derive(Debug)]
struct ForwardedProposal {
    proposal: Proposal,
    /// The only term in which a leader accepts the proposal.
    term: Term,
}

/// Waiting and forwarded proposals. They share one limit in bytes, and `Options::requests_max`
/// limits their number.
#[derive(Debug)]
pub(super) struct PendingProposals {
    /// Proposals that wait for a leader.
    queued: BTreeMap<ProposalId, Proposal>,
    /// Copies of the proposals that may have to be retried.
    forwarded: BTreeMap<ProposalId, ForwardedProposal>,
    bytes: u64,
    bytes_max: u64,
}

impl PendingProposals {
    pub(super) fn new(bytes_max: u64) -> PendingProposals {
        PendingProposals {
            queued: BTreeMap::new(),
            forwarded: BTreeMap::new(),
            bytes: 0,
            bytes_max,
        }
    }

    pub(super) fn raise_limit(&mut self, extra_bytes: u64) {
        self.bytes_max += extra_bytes;
    }

    /// Queues a proposal until there is a leader. Returns false if that would exceed the byte
    /// limit.
    pub(super) fn enqueue(&mut self, id: ProposalId, proposal: Proposal) -> bool {
        if !self.fits(&proposal) {
            return false;
        }

        self.bytes += proposal.bytes();
        self.queued.insert(id, proposal);
        true
    }

    pub(super) fn is_queued(&self, id: ProposalId) -> bool {
        self.queued.contains_key(&id)
    }

    /// Keeps a copy of a proposal that is forwarded in `term`, if it fits.
    pub(super) fn forwarded(&mut self, id: ProposalId, proposal: &Proposal, term: Term) {
        if self.fits(proposal) {
            self.bytes += proposal.bytes();
            self.forwarded.insert(id, ForwardedProposal { proposal: proposal.clone(), term });
        }
    }

    /// A proposal of any size fits if nothing else counts against the limit.
    fn fits(&self, proposal: &Proposal) -> bool {
        self.bytes == 0 || self.bytes + proposal.bytes() <= self.bytes_max
    }

    /// Requeues a forwarded proposal that the leader rejected. Returns false if no copy was kept.
    pub(super) fn requeue(&mut self, id: ProposalId) -> bool {
        if let Some(forwarded) = self.forwarded.remove(&id) {
            self.queued.insert(id, forwarded.proposal);
        }
        self.is_queued(id)
    }

    /// Requeues the proposals that were forwarded before `term`. Call it once an entry of `term`
    /// is applied.
    pub(super) fn requeue_before(&mut self, term: Term) {
        while let Some(id) = self.oldest_forwarded_before(term) {
            self.requeue(id);
        }
    }

    /// The oldest unanswered proposal that was forwarded before `term`.
    pub(super) fn oldest_forwarded_before(&self, term: Term) -> Option<ProposalId> {
        let (&id, oldest) = self.forwarded.first_key_value()?;
        (oldest.term < term).then_some(id)
    }

    /// Drops the copy of a proposal that has been answered.
    pub(super) fn remove(&mut self, id: ProposalId) {
        if let Some(forwarded) = self.forwarded.remove(&id) {
            self.bytes -= forwarded.proposal.bytes();
        }
    }

    /// Drops proposals that no client waits for any more, because their time ran out.
    pub(super) fn retain(&mut self, is_pending: impl Fn(ProposalId) -> bool) {
        if HAS_TEST_HOOKS && self.bytes > 0 {
            self.check_each_proposal();
        }

        self.forwarded.retain(|id, _| is_pending(*id));
        self.queued.retain(|id, _| is_pending(*id));

        let copies = self.forwarded.values();
        let forwarded_bytes: u64 = copies.map(|forwarded| forwarded.proposal.bytes()).sum();
        self.bytes = self.queued_bytes() + forwarded_bytes;
    }

    /// Removes and returns the proposals that wait for a leader.
    pub(super) fn take_queued(&mut self) -> BTreeMap<ProposalId, Proposal> {
        self.bytes -= self.queued_bytes();
        mem::take(&mut self.queued)
    }

    fn queued_bytes(&self) -> u64 {
        self.queued.values().map(Proposal::bytes).sum()
    }

    /// `term` is the node's current term.
    pub(super) fn check_invariants(&self, term: Term) {
        match self.forwarded.last_key_value() {
            Some((_, newest)) => assert!(newest.term <= term, "forwarded in a future term"),
            None => assert!(self.bytes == 0 || !self.queued.is_empty(), "bytes have leaked"),
        }
    }

    /// Visits every proposal, so it runs once per tick instead of after each event.
    fn check_each_proposal(&self) {
        let copies = self.forwarded.values().map(|forwarded| &forwarded.proposal);
        let mut sizes = copies.chain(self.queued.values()).map(Proposal::bytes);
        assert!(self.bytes == sizes.clone().sum::<u64>(), "the proposals' bytes are miscounted");
        let is_within_limit = self.bytes <= self.bytes_max || sizes.any(|size| size == self.bytes);
        assert!(is_within_limit, "only a single proposal may exceed the limit");

        // `oldest_forwarded_before` looks only at the first proposal.
        let terms = self.forwarded.values().map(|forwarded| forwarded.term);
        assert!(terms.is_sorted(), "a retry could overtake a newer proposal");
    }
}

#[cfg(test)]
mod tests {
    use solder_base::types::NodeId;

    use super::*;

    fn id(number: u64) -> ProposalId {
        ProposalId { origin: NodeId(1), number }
    }

    fn command(bytes: usize) -> Proposal {
        Proposal::Command(vec![0; bytes].into())
    }

    #[test]
    fn waiting_proposals_are_limited() {
        let mut pending = PendingProposals::new(10);

        assert!(pending.enqueue(id(1), command(20)), "a single proposal may exceed the limit");
        assert!(!pending.enqueue(id(2), command(1)));
        assert_eq!(pending.take_queued().len(), 1);

        assert!(pending.enqueue(id(3), command(6)));
        pending.forwarded(id(4), &command(4), Term(1));
        pending.forwarded(id(5), &command(1), Term(1));
        assert!(pending.requeue(id(4)));
        assert!(!pending.requeue(id(5)), "the last does not fit");

        pending.retain(|awaited| awaited == id(4));
        let queued: Vec<_> = pending.take_queued().into_keys().collect();
        assert_eq!(queued, [id(4)]);
        assert_eq!(pending.bytes, 0);
    }

    #[test]
    fn proposals_of_an_ended_term_are_retried_before_newer_ones() {
        let mut pending = PendingProposals::new(10);
        pending.forwarded(id(1), &command(1), Term(1));
        pending.forwarded(id(2), &command(1), Term(1));
        pending.forwarded(id(3), &command(1), Term(2));
        pending.enqueue(id(4), command(1));
        pending.requeue(id(2));

        pending.requeue_before(Term(2));

        assert!(pending.requeue(id(1)), "a late rejection changes nothing");
        let queued: Vec<_> = pending.take_queued().into_keys().collect();
        assert_eq!(queued, [id(1), id(2), id(4)]);
        assert_eq!(pending.oldest_forwarded_before(Term(3)), Some(id(3)));
    }

    #[test]
    fn removing_a_proposal_frees_its_bytes_once() {
        let mut pending = PendingProposals::new(10);
        pending.forwarded(id(1), &command(10), Term(1));

        pending.remove(id(1));
        pending.remove(id(1));

        assert_eq!(pending.bytes, 0);
        assert!(!pending.requeue(id(1)));
    }
}
