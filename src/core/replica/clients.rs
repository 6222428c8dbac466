//! Takes a client's request from its arrival to its single response.
//!
//! ```text
//!   proposal   admit --> submit to Raft --> on_applied --> respond
//!   read       admit --> ask for a read index --> on_read_confirmed --> respond once applied
//! ```
//!
//! A proposal is queued while no leader accepts proposals. It is submitted again only if it is
//! *certain* that it has not taken effect and never will.
//!
//! Three fields of `Replica` hold the state: `requests` has every unanswered request with its
//! deadline, `pending_proposals` has the proposals that may still have to be submitted, and `reads`
//! lets a follower's reads share one read index.

use solder_base::types::limits::{COMMAND_BYTES_MAX, LARGE_COMMAND_BYTES_MAX};
use solder_base::types::{Bytes, Error, Index, NodeId, Outcome, ProposalId};
use solder_raft::{ReadReady, Role};

use super::pending_proposals::Proposal;
use super::reads::ReadBatcher;
use super::requests::RequestKind;
use super::{Effect, Event, Replica, RequestId, RequestResult};

// Proposals.
impl Replica {
    pub(super) fn propose(&mut self, request: RequestId, data: Bytes, effects: &mut Vec<Effect>) {
        if data.len() > LARGE_COMMAND_BYTES_MAX {
            let answer = RequestResult::Refused(Error::RequestTooLarge);
            effects.push(Effect::Respond { request, answer });
            return;
        }

        self.submit_or_queue(request, Proposal::Command(data), effects);
    }

    /// Passes a proposal to Raft, or queues it until a leader accepts proposals.
    pub(super) fn submit_or_queue(
        &mut self,
        request: RequestId,
        proposal: Proposal,
        effects: &mut Vec<Effect>,
    ) {
        let Some(id) = self.admit(request, RequestKind::Proposal, effects) else { return };

        let is_allowed = match proposal {
            Proposal::Change(change, _) if self.node.promotes_successor(change) => true,
            _ => !self.node.is_store_damaged(),
        };
        if !is_allowed {
            self.requests.respond(id, RequestResult::Refused(Error::Corrupt), effects);
            return;
        }

        if self.can_submit() {
            self.submit(id, proposal);
            return;
        }

        let is_queued = self.pending_proposals.enqueue(id, proposal);
        if !is_queued {
            self.requests.respond(id, RequestResult::Refused(Error::TooManyRequests), effects);
        }
    }

    /// Whether proposals can go to Raft now.
    ///
    /// After a leader change, they wait until the outcome of the earlier proposals is known, so
    /// that a retry never overtakes a newer proposal. Otherwise, a client that has given up on "on"
    /// and then writes "off" could end up with "on".
    pub(super) fn can_submit(&self) -> bool {
        let unsettled = self.pending_proposals.oldest_forwarded_before(self.node.term());
        self.node.accepts_proposals() && unsettled.is_none()
    }

    fn submit(&mut self, id: ProposalId, proposal: Proposal) {
        // Keep a copy, to retry if the leader does not append it. The leader does so too for a
        // large proposal, because just one other such proposal can use up its memory limit.
        let is_large = proposal.bytes() > COMMAND_BYTES_MAX as u64;
        if self.node.role() != Role::Leader || is_large {
            self.pending_proposals.forwarded(id, &proposal, self.node.term());
        }

        match proposal {
            Proposal::Command(data) => self.node.propose(id, data),
            Proposal::Change(change, info) => self.node.change_members(id, change, info),
        }
    }

    /// Submits the queued proposals. Called at each tick, and as soon as `can_submit` is true.
    pub(super) fn submit_queued(&mut self, effects: &mut Vec<Effect>) {
        self.pending_proposals.retain(|id| self.requests.contains(id));
        if !self.can_submit() {
            return;
        }

        let term = self.node.term();
        for (id, proposal) in self.pending_proposals.take_queued() {
            // On a leader, the caller must validate a request to add a member again, so make it
            // retry.
            if self.node.role() == Role::Leader && proposal.adds_member() {
                self.requests.respond(id, RequestResult::Refused(Error::MembershipBusy), effects);
                continue;
            }

            // The proposal gets a new ID, since a leader accepts each ID only once.
            if let Some(new_id) = self.requests.reassign_id(id, term) {
                self.submit(new_id, proposal);
            }
        }
    }

    /// Responds to the proposals that were applied. Once an entry of a later term is applied, the
    /// pending proposals of earlier terms can no longer be committed. They are retried if a copy
    /// was kept, and fail otherwise.
    pub(super) fn on_applied(
        &mut self,
        index: Index,
        outcomes: Vec<(ProposalId, Outcome)>,
        effects: &mut Vec<Effect>,
    ) {
        // This must come before Raft drops the entry.
        let term = self.node.term_at(index);
        self.node.applied(index);

        for (id, _) in &outcomes {
            self.pending_proposals.remove(*id);
        }
        self.requests.on_applied(outcomes, effects);

        if let Some(term) = term
            && term > self.term_applied
        {
            self.term_applied = term;
            self.pending_proposals.requeue_before(term);
            self.requests.on_term_applied(term, |id| self.pending_proposals.is_queued(id), effects);
        }
    }
}

// Reads.
impl Replica {
    pub(super) fn read(&mut self, request: RequestId, effects: &mut Vec<Effect>) {
        let Some(id) = self.admit(request, RequestKind::Read, effects) else { return };

        // On a leader, Raft itself batches reads by heartbeat round.
        match self.node.role() {
            Role::Leader => self.node.read_index(id),
            _ => self.reads.push(id),
        }
    }

    pub(super) fn retry_reads(&mut self) {
        if let Some(id) = self.reads.retry_due(self.node.leader(), self.limits.read_retry_ticks) {
            self.node.read_index(id);
        }
    }

    /// Records the index of a read, and of all reads that were batched with it.
    pub(super) fn on_read_confirmed(&mut self, read: ReadReady) {
        self.requests.confirmed(read.id, read.index);
        for id in self.reads.complete(read.id) {
            self.requests.confirmed(id, read.index);
        }
    }

    /// The index of a read that Raft has confirmed, while the read waits for the store to apply
    /// that index.
    pub fn confirmed_read_index(&self, request: RequestId) -> Option<Index> {
        self.requests.confirmed_index(request)
    }
}

impl Replica {
    /// Gives up any role, and fails all requests, because nothing can be written any more. From now
    /// on, the caller passes only clients' requests, and executes only `Effect::Respond`. To the
    /// other members, that is the same as a crash.
    pub fn halt(&mut self) -> Vec<Effect> {
        self.node.forget_leader();
        self.handle(Event::StoreDamaged)
    }

    /// Registers a request and returns its ID, or rejects the request if too many are pending.
    fn admit(
        &mut self,
        request: RequestId,
        kind: RequestKind,
        effects: &mut Vec<Effect>,
    ) -> Option<ProposalId> {
        if self.requests.len() >= self.limits.requests_max {
            let answer = RequestResult::Refused(Error::TooManyRequests);
            effects.push(Effect::Respond { request, answer });
            return None;
        }

        Some(self.requests.add(request, kind, self.node.term(), self.now_tick))
    }

    /// Answers all requests, because a damaged store serves no reads and reports no outcomes.
    pub(super) fn fail_requests(&mut self, effects: &mut Vec<Effect>) {
        self.requests.on_store_damaged(|id| self.pending_proposals.is_queued(id), effects);
        self.pending_proposals.retain(|_| false);
        self.reads = ReadBatcher::default();
    }

    /// Handles a certain rejection. If there is no leader, the request is retried until it times
    /// out. So is a proposal that an overloaded leader rejected. The leader's own clients wait in
    /// the same cases. A proposal can be retried only if a copy was kept.
    pub(super) fn on_rejected(&mut self, id: ProposalId, error: Error, effects: &mut Vec<Effect>) {
        let is_leaderless =
            matches!(error, Error::NoLeader | Error::NotLeader | Error::LeaderChanged);
        let is_read = self.reads.is_in_flight(id) || self.requests.is_read(id);
        if is_leaderless && is_read {
            self.reads.on_rejected(id);
            return;
        }

        if is_leaderless || error == Error::TooManyRequests {
            let is_requeued = self.pending_proposals.requeue(id);
            if is_requeued {
                return;
            }
        }

        // The rejection is final, also for the reads that were batched with this request.
        self.pending_proposals.remove(id);
        let answer = RequestResult::Refused(error);
        for read in self.reads.complete(id) {
            self.requests.respond(read, answer.clone(), effects);
        }
        self.requests.respond(id, answer, effects);
    }

    pub(super) fn transfer_leader(
        &mut self,
        request: RequestId,
        to: Option<NodeId>,
        effects: &mut Vec<Effect>,
    ) {
        let answer = match self.node.transfer_leader(to) {
            Ok(()) => RequestResult::Accepted,
            Err(error) => RequestResult::Refused(error),
        };
        effects.push(Effect::Respond { request, answer });
    }
}
