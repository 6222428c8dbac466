//! Tracks pending client requests and their deadlines.
//!
//! A leader accepts a proposal only in the term in which it was sent (`raft::Node::step`), so its
//! entry has that term. Terms never decrease along the log, so the entry is applied before the
//! first entry of a later term, or never. Every new leader appends such a first entry. Once it is
//! applied, all pending proposals of earlier terms have certainly failed.
//!
//! It proves nothing if an entry is replaced in this board's log. Another member may still have it
//! and be elected.

use std::collections::{BTreeMap, BTreeSet};

use solder_base::types::{Error, Index, NodeId, Outcome, ProposalId, Term};
use solder_raft::Node;

use super::{Effect, RequestId, RequestResult};

/// Accepted requests without an answer. Their number is limited by `Options::requests_max`.
#[derive(Debug)]
pub(super) struct PendingRequests {
    /// This member, which is the `origin` of all its proposal IDs.
    origin: NodeId,
    /// The `number` of the next proposal ID: the run ID in the upper half, then a counter.
    next_number: u64,
    timeout_ticks: u64,
    /// By the `number` of their proposal ID.
    requests: BTreeMap<u64, PendingRequest>,
    /// Reads that Raft has confirmed, by the index that must be applied first. Numbers of requests
    /// that have expired are skipped.
    confirmed: BTreeSet<ConfirmedRead>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct ConfirmedRead {
    index: Index,
    number: u64,
}

#[derive(Debug)]
struct PendingRequest {
    id: RequestId,
    kind: RequestKind,
    /// This board's term when the request got its current proposal ID.
    term: Term,
    deadline_tick: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RequestKind {
    /// After a timeout, the outcome is unknown.
    Proposal,
    /// After a timeout, the read was simply not answered.
    Read,
}

impl PendingRequests {
    /// `run_id` is a random ID for this run of the process, so that a late response cannot match a
    /// request of another run.
    pub(super) fn new(origin: NodeId, run_id: u32, timeout_ticks: u64) -> PendingRequests {
        PendingRequests {
            origin,
            next_number: u64::from(run_id) << u32::BITS,
            timeout_ticks,
            requests: BTreeMap::new(),
            confirmed: BTreeSet::new(),
        }
    }

    /// Changes the request timeout. Pending requests keep the same fraction of their time, since
    /// the length of a tick may have changed.
    pub(super) fn set_timeout(&mut self, ticks: u64, now_tick: u64) {
        for request in self.requests.values_mut() {
            let remaining_ticks = request.deadline_tick.saturating_sub(now_tick);
            let scaled_ticks = (remaining_ticks * ticks).div_ceil(self.timeout_ticks.max(1));
            request.deadline_tick = now_tick + scaled_ticks;
        }
        self.timeout_ticks = ticks;
    }

    pub(super) fn len(&self) -> usize {
        self.requests.len()
    }

    /// Registers a request and returns its proposal ID. `term` is this board's current term.
    pub(super) fn add(
        &mut self,
        id: RequestId,
        kind: RequestKind,
        term: Term,
        now_tick: u64,
    ) -> ProposalId {
        let deadline_tick = now_tick + self.timeout_ticks;
        self.insert(PendingRequest { id, kind, term, deadline_tick })
    }

    fn insert(&mut self, request: PendingRequest) -> ProposalId {
        let number = self.next_number;
        self.next_number += 1;

        self.requests.insert(number, request);
        ProposalId { origin: self.origin, number }
    }

    /// Answers the request with this ID, if it is from this run of the process and still pending.
    pub(super) fn respond(
        &mut self,
        id: ProposalId,
        answer: RequestResult,
        effects: &mut Vec<Effect>,
    ) {
        if let Some(request) = self.remove(id) {
            effects.push(Effect::Respond { request: request.id, answer });
        }
    }

    pub(super) fn on_applied(
        &mut self,
        outcomes: Vec<(ProposalId, Outcome)>,
        effects: &mut Vec<Effect>,
    ) {
        for (id, outcome) in outcomes {
            self.respond(id, RequestResult::Applied(outcome), effects);
        }
    }

    /// Tells whether the request still waits.
    pub(super) fn contains(&self, id: ProposalId) -> bool {
        self.get(id).is_some()
    }

    pub(super) fn is_read(&self, id: ProposalId) -> bool {
        self.get(id).is_some_and(|request| request.kind == RequestKind::Read)
    }

    /// Gives a waiting request a new id, and the current term.
    pub(super) fn reassign_id(&mut self, id: ProposalId, term: Term) -> Option<ProposalId> {
        let request = self.remove(id)?;
        Some(self.insert(PendingRequest { term, ..request }))
    }

    fn get(&self, id: ProposalId) -> Option<&PendingRequest> {
        if id.origin != self.origin {
            return None;
        }
        self.requests.get(&id.number)
    }

    fn remove(&mut self, id: ProposalId) -> Option<PendingRequest> {
        if id.origin != self.origin {
            return None;
        }
        self.requests.remove(&id.number)
    }

    /// The read may be answered once `index` is applied.
    pub(super) fn confirmed(&mut self, id: ProposalId, index: Index) {
        if self.contains(id) {
            self.confirmed.insert(ConfirmedRead { index, number: id.number });
        }
    }

    /// The index for which a confirmed read is waiting.
    pub(super) fn confirmed_index(&self, id: RequestId) -> Option<Index> {
        for read in &self.confirmed {
            if let Some(request) = self.requests.get(&read.number)
                && request.id == id
            {
                return Some(read.index);
            }
        }
        None
    }

    /// Fails the proposals of earlier terms, unless they are queued to be submitted again. Call it
    /// when an entry of `term` is applied, after delivering the outcomes of all earlier entries.
    pub(super) fn on_term_applied(
        &mut self,
        term: Term,
        is_queued: impl Fn(ProposalId) -> bool,
        effects: &mut Vec<Effect>,
    ) {
        let has_failed = |id, request: &PendingRequest| {
            request.kind == RequestKind::Proposal && request.term < term && !is_queued(id)
        };
        self.finish_matching(has_failed, &RequestResult::Refused(Error::LeaderChanged), effects);
    }

    /// Answers all pending proposals with an unknown outcome. After a store transfer, the store may
    /// contain any of them.
    pub(super) fn on_caught_up(&mut self, effects: &mut Vec<Effect>) {
        let is_proposal = |_, request: &PendingRequest| request.kind == RequestKind::Proposal;
        self.finish_matching(is_proposal, &RequestResult::Unknown(Error::Timeout), effects);
    }

    /// Answers all requests. A proposal may still take effect, unless it is queued.
    pub(super) fn on_store_damaged(
        &mut self,
        is_queued: impl Fn(ProposalId) -> bool,
        effects: &mut Vec<Effect>,
    ) {
        let is_submitted =
            |id, request: &PendingRequest| request.kind == RequestKind::Proposal && !is_queued(id);
        self.finish_matching(is_submitted, &RequestResult::Unknown(Error::Corrupt), effects);
        self.finish_matching(|_, _| true, &RequestResult::Refused(Error::Corrupt), effects);
    }

    /// Answers and removes all requests that match.
    fn finish_matching(
        &mut self,
        matches: impl Fn(ProposalId, &PendingRequest) -> bool,
        answer: &RequestResult,
        effects: &mut Vec<Effect>,
    ) {
        self.requests.retain(|&number, request| {
            if !matches(ProposalId { origin: self.origin, number }, request) {
                return true;
            }

            effects.push(Effect::Respond { request: request.id, answer: answer.clone() });
            false
        });
    }

    /// Answers the reads whose index is at most `applied`.
    pub(super) fn release_reads(&mut self, applied: Index, effects: &mut Vec<Effect>) {
        while let Some(&read) = self.confirmed.first()
            && read.index <= applied
        {
            self.confirmed.pop_first();
            if let Some(request) = self.requests.remove(&read.number) {
                let answer = RequestResult::ReadAt(read.index);
                effects.push(Effect::Respond { request: request.id, answer });
            }
        }
    }

    /// Answers the requests whose deadline has passed with a timeout.
    pub(super) fn expire(&mut self, now_tick: u64, effects: &mut Vec<Effect>) {
        self.requests.retain(|_, request| {
            if request.deadline_tick > now_tick {
                return true;
            }

            let answer = match request.kind {
                RequestKind::Proposal => RequestResult::Unknown(Error::Timeout),
                RequestKind::Read => RequestResult::Refused(Error::Timeout),
            };
            effects.push(Effect::Respond { request: request.id, answer });
            false
        });

        self.confirmed.retain(|read| self.requests.contains_key(&read.number));
    }

    pub(super) fn check_invariants(&self, node: &Node, requests_max: usize) {
        assert!(self.requests.len() <= requests_max, "too many pending requests");

        let serves_reads = !node.is_catching_up() && !node.has_history_conflict();
        if serves_reads && let Some(read) = self.confirmed.first() {
            assert!(read.index > node.applied_index(), "a read waits for an applied entry");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OWN_ID: NodeId = NodeId(1);

    /// Removes the effects, and returns the request ID and result of each.
    fn take_responses(effects: &mut Vec<Effect>) -> Vec<(u64, RequestResult)> {
        let into_response = |effect| match effect {
            Effect::Respond { request: RequestId(id), answer } => (id, answer),
            other => panic!("{other:?} is not a response"),
        };
        effects.drain(..).map(into_response).collect()
    }

    #[test]
    fn a_request_is_answered_once() {
        let mut requests = PendingRequests::new(OWN_ID, 7, 10);
        let mut effects = Vec::new();
        let id = requests.add(RequestId(1), RequestKind::Proposal, Term(1), 0);
        assert_eq!(id, ProposalId { origin: OWN_ID, number: 7 << 32 });

        requests.on_applied(vec![(id, Outcome::None)], &mut effects);
        requests.respond(id, RequestResult::Refused(Error::NotLeader), &mut effects);
        requests.expire(100, &mut effects);

        assert_eq!(take_responses(&mut effects), [(1, RequestResult::Applied(Outcome::None))]);
        assert_eq!(requests.len(), 0);
    }

    #[test]
    fn ids_of_other_members_and_starts_are_ignored() {
        let mut requests = PendingRequests::new(OWN_ID, 7, 10);
        let mut effects = Vec::new();
        requests.add(RequestId(1), RequestKind::Proposal, Term(1), 0);

        for (origin, number) in [(NodeId(2), 7 << 32), (OWN_ID, 6 << 32)] {
            requests.on_applied(vec![(ProposalId { origin, number }, Outcome::None)], &mut effects);
        }

        assert_eq!(take_responses(&mut effects), []);
    }

    #[test]
    fn requests_expire_in_the_order_of_arrival() {
        let mut requests = PendingRequests::new(OWN_ID, 0, 10);
        let mut effects = Vec::new();
        requests.add(RequestId(1), RequestKind::Proposal, Term(1), 0);
        requests.add(RequestId(2), RequestKind::Read, Term(1), 3);

        requests.expire(9, &mut effects);
        assert!(effects.is_empty());

        requests.expire(10, &mut effects);
        assert_eq!(take_responses(&mut effects), [(1, RequestResult::Unknown(Error::Timeout))]);

        requests.expire(13, &mut effects);
        assert_eq!(take_responses(&mut effects), [(2, RequestResult::Refused(Error::Timeout))]);
    }

    #[test]
    fn a_read_waits_until_its_index_is_applied() {
        let mut requests = PendingRequests::new(OWN_ID, 0, 10);
        let mut effects = Vec::new();
        let first = requests.add(RequestId(1), RequestKind::Read, Term(1), 0);
        let second = requests.add(RequestId(2), RequestKind::Read, Term(1), 0);
        requests.confirmed(second, Index(5));
        requests.confirmed(first, Index(4));

        requests.release_reads(Index(4), &mut effects);
        assert_eq!(take_responses(&mut effects), [(1, RequestResult::ReadAt(Index(4)))]);

        requests.expire(10, &mut effects);
        assert_eq!(take_responses(&mut effects), [(2, RequestResult::Refused(Error::Timeout))]);

        requests.release_reads(Index(9), &mut effects);
        assert_eq!(take_responses(&mut effects), []);
    }

    #[test]
    fn an_entry_of_a_later_term_ends_earlier_proposals() {
        let mut requests = PendingRequests::new(OWN_ID, 0, 10);
        let mut effects = Vec::new();
        requests.add(RequestId(1), RequestKind::Proposal, Term(1), 0);
        requests.add(RequestId(2), RequestKind::Read, Term(1), 0);
        requests.add(RequestId(3), RequestKind::Proposal, Term(2), 0);
        let queued = requests.add(RequestId(4), RequestKind::Proposal, Term(1), 0);

        requests.on_term_applied(Term(1), |id| id == queued, &mut effects);
        assert!(effects.is_empty());

        requests.on_term_applied(Term(2), |id| id == queued, &mut effects);
        assert_eq!(
            take_responses(&mut effects),
            [(1, RequestResult::Refused(Error::LeaderChanged))]
        );

        requests.on_caught_up(&mut effects);
        let unknown = RequestResult::Unknown(Error::Timeout);
        assert_eq!(take_responses(&mut effects), [(3, unknown.clone()), (4, unknown)]);
    }

    #[test]
    fn a_new_timeout_keeps_order_and_remaining_share() {
        let mut requests = PendingRequests::new(OWN_ID, 0, 100);
        let mut effects = Vec::new();
        requests.add(RequestId(1), RequestKind::Read, Term(1), 0);
        requests.add(RequestId(2), RequestKind::Read, Term(1), 40);

        requests.set_timeout(10, 50);
        requests.add(RequestId(3), RequestKind::Read, Term(1), 50);

        let mut expired_at = Vec::new();
        for now in 50..=60 {
            requests.expire(now, &mut effects);
            for (id, _) in take_responses(&mut effects) {
                expired_at.push((id, now));
            }
        }
        assert_eq!(expired_at, [(1, 55), (2, 59), (3, 60)]);
    }
}
