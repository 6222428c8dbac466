//! Routes client requests. A leader handles them itself, and any other member forwards them to the
//! leader.
//!
//! A rejection is *certain* if the request has not taken effect and never will. A member whose
//! storage has lost synced data forwards only after it has *confirmed* that its leader is current,
//! by getting a read index from it (see `rollback`).

use solder_base::types::{Bytes, MembershipChange, NodeId, Payload, ProposalId, Term};

use super::node::RoleState;
use super::{Message, Node, RejectReason, Rejection};

/// A request to a leader.
pub(super) enum LeaderRequest {
    Command(Bytes),
    Change(MembershipChange, Bytes),
    Read,
}

/// Returns true for forwarded client requests and their responses. They stay valid in any term.
pub(super) fn is_term_independent(message: &Message) -> bool {
    matches!(
        message,
        Message::Propose { .. }
            | Message::ChangeMembers { .. }
            | Message::ReadIndex { .. }
            | Message::ReadIndexAt { .. }
            | Message::Refuse { .. }
    )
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

    /// Raises the limits for entries that are uncommitted, or that a slower peer still needs.
    pub fn raise_memory_limits(&mut self, extra_bytes: u64) {
        self.options.uncommitted_bytes_max += extra_bytes;
        self.options.lag_bytes_max += extra_bytes;
    }

    /// Tells whether a proposal would reach a leader, as far as this node knows.
    pub fn accepts_proposals(&self) -> bool {
        match &self.state {
            RoleState::Leader(leader) => leader.transfer.is_none(),
            RoleState::Follower | RoleState::Candidate(_) => self.forwarding_target().is_some(),
        }
    }

    /// The leader, if this member can forward requests to it now.
    fn forwarding_target(&self) -> Option<NodeId> {
        // While it receives a copy of the store, this node applies nothing, so it could never see
        // the outcome.
        if self.follower.catching_up || !self.is_leader_confirmed() {
            return None;
        }
        self.leader
    }

    /// Handles or forwards a request of this member. If that fails, the request went nowhere, so
    /// the rejection is certain.
    fn submit(&mut self, id: ProposalId, request: LeaderRequest) {
        let own_id = self.options.id;
        let result = match self.state {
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
        let leader = match &mut self.state {
            RoleState::Leader(leader) if is_read || term == self.hard_state.term => leader,
            _ => {
                let is_certain = is_read;
                self.reject(from, id, RejectReason::NotLeader, is_certain);
                return;
            }
        };

        if !is_read {
            let membership = self.members.latest();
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
        if from == self.options.id {
            self.out.refused.push(Rejection { id, error: reason.into(), is_certain });
        } else {
            self.send(from, Message::Refuse { id, reason, is_certain });
        }
    }

    /// Passes the leader's rejection to the caller. The exception is the read that `rollback` sent
    /// to confirm the leader, which the caller does not know.
    pub(super) fn on_refuse(&mut self, id: ProposalId, reason: RejectReason, is_certain: bool) {
        if id.origin == self.options.id && !self.is_confirmation_request(id) {
            self.out.refused.push(Rejection { id, error: reason.into(), is_certain });
        }
    }
}
