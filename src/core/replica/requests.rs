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

use super::{Effect, RequestId, RequestResult};

/// Accepted requests without an answer. Their number is limited by `Options::requests_max`.
#[derive(Debug)]
pub(super) struct PendingRequests {
    origin: NodeId,
    next: u64,
    timeout_ticks: u64,
    requests: BTreeMap<u64, PendingRequest>,
    /// Reads that Raft has confirmed, by the index that must be applied first. Numbers of requests
    /// that have expired are skipped.
    confirmed: BTreeSet<(Index, u64)>,
}

#[derive(Debug)]
struct PendingRequest {
    id: RequestId,
    kind: RequestKind,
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
        let (requests, confirmed) = (BTreeMap::new(), BTreeSet::new());
        PendingRequests {
            origin,
            next: u64::from(run_id) << 32,
            timeout_ticks,
            requests,
            confirmed,
        }
    }

    /// Changes the request timeout. Pending requests keep the same fraction of their time, since
    /// the length of a tick may have changed.
    pub(super) fn set_timeout(&mut self, ticks: u64, now_tick: u64) {
        for request in self.requests.values_mut() {
            let left = request.deadline_tick.saturating_sub(now_tick);
            request.deadline_tick = now_tick + (left * ticks).div_ceil(self.timeout_ticks.max(1));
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
        self.insert(PendingRequest { id, kind, term, deadline_tick: now_tick + self.timeout_ticks })
    }

    fn insert(&mut self, request: PendingRequest) -> ProposalId {
        let number = self.next;
        self.next += 1;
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
        id.origin == self.origin && self.requests.contains_key(&id.number)
    }

    pub(super) fn is_read(&self, id: ProposalId) -> bool {
        let request = self.requests.get(&id.number).filter(|_| id.origin == self.origin);
        request.is_some_and(|request| request.kind == RequestKind::Read)
    }

    /// Gives a waiting request a new id, and the current term.
    pub(super) fn reassign_id(&mut self, id: ProposalId, term: Term) -> Option<ProposalId> {
        let request = self.remove(id)?;
        Some(self.insert(PendingRequest { term, ..request }))
    }

    fn remove(&mut self, id: ProposalId) -> Option<PendingRequest> {
        if id.origin == self.origin { self.requests.remove(&id.number) } else { None }
    }

    /// The read may be answered once `index` is applied.
    pub(super) fn confirmed(&mut self, id: ProposalId, index: Index) {
        if self.contains(id) {
            self.confirmed.insert((index, id.number));
        }
    }

    pub(super) fn confirmed_index(&self, id: RequestId) -> Option<Index> {
        let is_it = |number| self.requests.get(number).is_some_and(|request| request.id == id);
        self.confirmed.iter().find(|(_, number)| is_it(number)).map(|(index, _)| *index)
    }

    /// Fails the proposals of earlier terms. Call it when an entry of `term` is applied, after
    /// delivering the outcomes of all earlier entries.
    pub(super) fn on_term_applied(&mut self, term: Term, effects: &mut Vec<Effect>) {
        let matches =
            |request: &PendingRequest| request.kind == RequestKind::Proposal && request.term < term;
        self.finish_matching(matches, &RequestResult::Refused(Error::LeaderChanged), effects);
    }

    /// Answers all pending proposals with an unknown outcome. After a store transfer, the store may
    /// contain any of them.
    pub(super) fn on_caught_up(&mut self, effects: &mut Vec<Effect>) {
        let is_proposal = |request: &PendingRequest| request.kind == RequestKind::Proposal;
        self.finish_matching(is_proposal, &RequestResult::Unknown(Error::Timeout), effects);
    }

    fn finish_matching(
        &mut self,
        matches: impl Fn(&PendingRequest) -> bool,
        answer: &RequestResult,
        effects: &mut Vec<Effect>,
    ) {
        self.requests.retain(|_, request| {
            let ends = matches(request);
            if ends {
                effects.push(Effect::Respond { request: request.id, answer: answer.clone() });
            }
            !ends
        });
    }

    /// Answers the reads whose index is at most `applied`.
    pub(super) fn release_reads(&mut self, applied: Index, effects: &mut Vec<Effect>) {
        while let Some(&(index, number)) = self.confirmed.first()
            && index <= applied
        {
            self.confirmed.pop_first();
            if let Some(request) = self.requests.remove(&number) {
                effects.push(Effect::Respond {
                    request: request.id,
                    answer: RequestResult::ReadAt(index),
                });
            }
        }
    }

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
        self.confirmed.retain(|(_, number)| self.requests.contains_key(number));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ME: NodeId = NodeId(1);

    fn answers(effects: Vec<Effect>) -> Vec<(u64, RequestResult)> {
        let answer = |effect| match effect {
            Effect::Respond { request, answer } => (request.0, answer),
            other => panic!("{other:?} is no answer"),
        };
        effects.into_iter().map(answer).collect()
    }

    #[test]
    fn a_request_is_answered_once() {
        let (mut requests, mut effects) = (PendingRequests::new(ME, 7, 10), Vec::new());
        let id = requests.add(RequestId(1), RequestKind::Proposal, Term(1), 0);
        assert_eq!(id, ProposalId { origin: ME, number: 7 << 32 });
        requests.on_applied(vec![(id, Outcome::None)], &mut effects);
        requests.respond(id, RequestResult::Refused(Error::NotLeader), &mut effects);
        requests.expire(100, &mut effects);
        assert_eq!(answers(effects), [(1, RequestResult::Applied(Outcome::None))]);
        assert_eq!(requests.len(), 0);
    }

    #[test]
    fn ids_of_other_members_and_starts_are_ignored() {
        let (mut requests, mut effects) = (PendingRequests::new(ME, 7, 10), Vec::new());
        requests.add(RequestId(1), RequestKind::Proposal, Term(1), 0);
        for (origin, number) in [(NodeId(2), 7 << 32), (ME, 6 << 32)] {
            requests.on_applied(vec![(ProposalId { origin, number }, Outcome::None)], &mut effects);
        }
        assert_eq!(answers(effects), []);
    }

    #[test]
    fn requests_expire_in_the_order_of_arrival() {
        let (mut requests, mut effects) = (PendingRequests::new(ME, 0, 10), Vec::new());
        requests.add(RequestId(1), RequestKind::Proposal, Term(1), 0);
        requests.add(RequestId(2), RequestKind::Read, Term(1), 3);
        requests.expire(9, &mut effects);
        assert!(effects.is_empty());
        requests.expire(10, &mut effects);
        assert_eq!(
            answers(std::mem::take(&mut effects)),
            [(1, RequestResult::Unknown(Error::Timeout))]
        );
        requests.expire(13, &mut effects);
        assert_eq!(answers(effects), [(2, RequestResult::Refused(Error::Timeout))]);
    }

    #[test]
    fn a_read_waits_until_its_index_is_applied() {
        let (mut requests, mut effects) = (PendingRequests::new(ME, 0, 10), Vec::new());
        let (first, second) = (
            requests.add(RequestId(1), RequestKind::Read, Term(1), 0),
            requests.add(RequestId(2), RequestKind::Read, Term(1), 0),
        );
        requests.confirmed(second, Index(5));
        requests.confirmed(first, Index(4));
        requests.release_reads(Index(4), &mut effects);
        assert_eq!(answers(std::mem::take(&mut effects)), [(1, RequestResult::ReadAt(Index(4)))]);
        requests.expire(10, &mut effects);
        assert_eq!(
            answers(std::mem::take(&mut effects)),
            [(2, RequestResult::Refused(Error::Timeout))]
        );
        requests.release_reads(Index(9), &mut effects);
        assert_eq!(answers(effects), []);
    }

    #[test]
    fn an_entry_of_a_later_term_ends_earlier_proposals() {
        let (mut requests, mut effects) = (PendingRequests::new(ME, 0, 10), Vec::new());
        requests.add(RequestId(1), RequestKind::Proposal, Term(1), 0);
        requests.add(RequestId(2), RequestKind::Read, Term(1), 0);
        requests.add(RequestId(3), RequestKind::Proposal, Term(2), 0);
        requests.on_term_applied(Term(1), &mut effects);
        assert!(effects.is_empty());
        requests.on_term_applied(Term(2), &mut effects);
        assert_eq!(
            answers(std::mem::take(&mut effects)),
            [(1, RequestResult::Refused(Error::LeaderChanged))]
        );
        requests.on_caught_up(&mut effects);
        assert_eq!(answers(effects), [(3, RequestResult::Unknown(Error::Timeout))]);
    }

    #[test]
    fn a_new_timeout_keeps_order_and_remaining_share() {
        let (mut requests, mut effects) = (PendingRequests::new(ME, 0, 100), Vec::new());
        requests.add(RequestId(1), RequestKind::Read, Term(1), 0);
        requests.add(RequestId(2), RequestKind::Read, Term(1), 40);
        requests.set_timeout(10, 50);
        requests.add(RequestId(3), RequestKind::Read, Term(1), 50);
        let mut ends = Vec::new();
        for now in 50..=60 {
            requests.expire(now, &mut effects);
            ends.extend(answers(std::mem::take(&mut effects)).into_iter().map(|(id, _)| (id, now)));
        }
        assert_eq!(ends, [(1, 55), (2, 59), (3, 60)]);
    }
}
