//! Clients' requests (Raft thesis 6.2 to 6.4). A leader handles them itself, and any other member
//! forwards them to the leader. A rejection is *certain* if the request has not taken effect and
//! never will.
//!
//! A linearizable read writes nothing to the log. Its *read index* is at least the commit index
//! when the read arrives. The leader returns it once a quorum has answered a round of heartbeats
//! that *started* after the read arrived. This proves that no other leader had committed more by
//! then. A new leader may not know the full commit index until its own first entry is committed, so
//! reads also wait for that.

use solder_base::types::{Bug, Bytes, Index, MembershipChange, NodeId, Payload, ProposalId, Term};

use super::Node;
use crate::state::quorum;
use crate::state::role::RoleState;
use crate::{Message, ReadReady, RejectReason, Rejection};

/// A request to a leader.
pub(super) enum LeaderRequest {
    Command(Bytes),
    Change(MembershipChange, Bytes),
    Read,
}

impl Node {
    /// Proposes a command. If it becomes an entry, this node's `Ready::apply` shows it; if it is
    /// refused, `Ready::refused` does. If messages are lost or the leader changes, there may be no
    /// answer at all.
    pub fn propose(&mut self, id: ProposalId, data: Bytes) {
        self.submit(id, LeaderRequest::Command(data));
    }

    /// Proposes a membership change. The result is reported as for `propose`. Raft stores `info`,
    /// such as a new member's name and URLs, in the entry without reading it.
    pub fn change_members(&mut self, id: ProposalId, change: MembershipChange, info: Bytes) {
        self.submit(id, LeaderRequest::Change(change, info));
    }

    /// Asks for the index at which a read is linearizable. The answer is in `Ready::reads` or
    /// `Ready::refused`; there is none if messages are lost.
    pub fn read_index(&mut self, id: ProposalId) {
        self.submit(id, LeaderRequest::Read);
    }

    /// Tells whether a proposal would reach a leader, as far as this node knows.
    pub fn accepts_proposals(&self) -> bool {
        match &self.state.role {
            RoleState::Leader(leader) => leader.transfer.is_none(),
            RoleState::Follower | RoleState::Candidate(_) => self.forwarding_target().is_some(),
        }
    }

    /// The leader, if this member can forward requests to it now.
    fn forwarding_target(&self) -> Option<NodeId> {
        // While it receives a copy of the store, this node applies nothing, so it could never see
        // the outcome.
        if self.state.catching_up || !self.is_leader_confirmed() {
            return None;
        }
        self.state.leader
    }

    /// Handles or forwards a request of this member. If that fails, the request went nowhere, so
    /// the rejection is certain.
    fn submit(&mut self, id: ProposalId, request: LeaderRequest) {
        let own_id = self.id();
        let result = match self.state.role {
            RoleState::Leader(_) => self.handle(own_id, id, request),
            RoleState::Follower | RoleState::Candidate(_) => self.forward(id, request),
        };

        if let Err(reason) = result {
            let is_certain = true;
            self.reject(own_id, id, reason, is_certain);
        }
    }

    /// Handles a request that a follower has forwarded. It is never forwarded again, because it
    /// could loop or be proposed twice.
    ///
    /// Messages may be duplicated, and a command that is proposed twice takes effect twice. So a
    /// proposal is accepted only in the term in which it was sent, and only once. A rejection is
    /// certain only in that term, since in another term an earlier copy may have been accepted. A
    /// read may be answered or rejected any number of times.
    pub(super) fn on_forwarded(
        &mut self,
        from: NodeId,
        term: Term,
        id: ProposalId,
        request: LeaderRequest,
    ) {
        let is_read = matches!(request, LeaderRequest::Read);
        let leader = match &mut self.state.role {
            RoleState::Leader(leader) if is_read || term == self.state.hard_state.term => leader,
            _ => {
                let is_certain = is_read;
                self.reject(from, id, RejectReason::NotLeader, is_certain);
                return;
            }
        };

        if !is_read {
            let membership = self.state.members.latest();
            let is_new = leader.proposals.insert(id, |origin| membership.contains(origin));
            if !is_new {
                return;
            }
        }

        if let Err(reason) = self.handle(from, id, request) {
            let is_certain = true;
            self.reject(from, id, reason, is_certain);
        }
    }

    /// Leader: appends a proposal, or queues a read.
    fn handle(
        &mut self,
        from: NodeId,
        id: ProposalId,
        request: LeaderRequest,
    ) -> Result<(), RejectReason> {
        match request {
            LeaderRequest::Command(data) => self.append_proposal(Payload::Command { id, data }),
            LeaderRequest::Change(change, info) => self.append_change(id, change, info),
            LeaderRequest::Read => self.queue_read(from, id),
        }
    }

    /// Forwards a request to the leader. The outcome is known only when the command is applied or
    /// the leader rejects it. If the leader changes first, the outcome is unknown and there is no
    /// response.
    fn forward(&mut self, id: ProposalId, request: LeaderRequest) -> Result<(), RejectReason> {
        let leader = self.forwarding_target().ok_or(RejectReason::NoLeader)?;

        let message = match request {
            LeaderRequest::Command(data) => Message::Propose { id, data },
            LeaderRequest::Change(change, info) => Message::ChangeMembers { id, change, info },
            LeaderRequest::Read => Message::ReadIndex { id },
        };
        self.send(leader, message);
        Ok(())
    }

    /// Reports a rejection to the member that made the request, which may be this one.
    pub(super) fn reject(
        &mut self,
        from: NodeId,
        id: ProposalId,
        reason: RejectReason,
        is_certain: bool,
    ) {
        if from == self.id() {
            self.out.refused.push(Rejection { id, error: reason.into(), is_certain });
        } else {
            self.send(from, Message::Refuse { id, reason, is_certain });
        }
    }

    /// Passes the leader's rejection to the caller. The exception is the read that confirms the
    /// leader of a rolled-back member, which the caller does not know.
    pub(super) fn on_refuse(&mut self, id: ProposalId, reason: RejectReason, is_certain: bool) {
        if id.origin == self.id() && !self.rollback.is_confirmation_request(id) {
            self.out.refused.push(Rejection { id, error: reason.into(), is_certain });
        }
    }
}

// Linearizable reads.
impl Node {
    /// Leader: queues a read for `from`.
    fn queue_read(&mut self, from: NodeId, id: ProposalId) -> Result<(), RejectReason> {
        let commit = self.commit();
        let RoleState::Leader(leader) = &mut self.state.role else {
            return Err(RejectReason::NotLeader);
        };
        if leader.reads.len() >= self.state.options.reads_max {
            return Err(RejectReason::TooManyRequests);
        }

        let bugs = self.state.options.bugs;
        if bugs.has(Bug::ReadFromPausedLeader) {
            self.respond_to_read(from, id, commit);
            return Ok(());
        }

        let index = if bugs.has(Bug::StaleReadAfterElection) {
            commit
        } else {
            commit.max(leader.term_start)
        };
        leader.reads.push(from, id, index, bugs);
        self.serve_reads();
        Ok(())
    }

    /// Leader: answers the reads that a quorum has confirmed.
    pub(super) fn serve_reads(&mut self) {
        if self.state.leadership().is_none_or(|leader| leader.reads.len() == 0) {
            return;
        }

        // The leader counts itself in every round.
        let round_of = |id| if id == self.id() { u64::MAX } else { self.read_round(id) };
        let confirmed = quorum::quorum_value(self.state.voters(), round_of).unwrap_or(0);

        while let RoleState::Leader(leader) = &mut self.state.role
            && let Some(read) = leader.reads.pop_confirmed(confirmed, self.state.log.commit())
        {
            self.respond_to_read(read.from, read.id, read.index);
        }
    }

    /// The latest round of heartbeats that `member` has answered, or that this node has started. 0
    /// unless it leads.
    pub fn read_round(&self, member: NodeId) -> u64 {
        let Some(leader) = self.state.leadership() else { return 0 };

        if member == self.id() {
            leader.reads.latest_round().unwrap_or(0)
        } else {
            leader.peers.get(&member).map_or(0, |peer| peer.round)
        }
    }

    fn respond_to_read(&mut self, from: NodeId, id: ProposalId, index: Index) {
        if from == self.id() {
            self.out.reads.push(ReadReady { id, index });
        } else {
            self.send(from, Message::ReadIndexAt { id, index });
        }
    }

    /// The leader has answered a read. Answers to other members' reads are ignored.
    pub(super) fn on_read_index_at(&mut self, id: ProposalId, index: Index) {
        if id.origin != self.id() {
            return;
        }

        if self.rollback.is_confirmation_request(id) {
            self.on_leader_confirmed(index);
        } else if self.state.catching_up {
            // The store cannot be read while it is being replaced.
            let is_certain = true;
            self.reject(self.id(), id, RejectReason::NoLeader, is_certain);
        } else {
            self.out.reads.push(ReadReady { id, index });
        }
    }
}
