//! The voter's side of an election: grants, denies or ignores a vote request. `election` has the
//! candidate's side. With `pre`, the request is a *pre-vote*: it asks whether this node would vote,
//! and changes neither its term nor its vote (Raft thesis 9.6).
//!
//! - A leader, or a node that hears from one, ignores vote requests unless they are part of a
//!   leadership transfer. A leader without a quorum steps down (see `leader`), so requests are not
//!   ignored forever. A vote request from the current leader shows that it has restarted or stepped
//!   down.
//! - A node sends its vote only after the vote is durable.
//! - A node judges a candidate only by comparing logs. It votes even while it is catching up, or if
//!   it believes that it is a learner or removed, since its membership may be older than the
//!   candidate's.

use solder_base::types::{Bug, EntryId, NodeId, Term};

use super::node::RoleState;
use super::{Envelope, Message, Node};

impl Node {
    /// Responds to a candidate whose log ends at `last`. A request for a later term is ignored
    /// while a leader is heard from, except in a transfer. Otherwise it is granted if the log is up
    /// to date and this node can still vote in that term.
    pub(super) fn on_vote_request(
        &mut self,
        from: NodeId,
        term: Term,
        pre: bool,
        last: EntryId,
        transfer: bool,
    ) {
        if self.space.is_disk_hung {
            return;
        }

        // A restarted member waits for the voter with the longest log while that voter campaigns.
        self.extend_restart_wait(last);

        if term > self.hard_state.term {
            // A leader that requests votes has restarted or stepped down.
            if self.leader == Some(from) {
                self.leader = None;
                self.schedule_campaign(Some(from));
            }
            if !transfer && self.has_live_leader() {
                return;
            }
            if !pre {
                self.become_follower(term, None);
            }
        }

        // Thesis 3.6.1: the candidate's log must hold everything that may be committed.
        if self.can_vote_for(from, term, pre) && self.is_log_up_to_date(last) {
            self.grant_vote(from, term, pre);
        } else {
            self.deny_vote(from, pre, last);
        }
    }

    fn has_live_leader(&self) -> bool {
        let heard_recently = self.election.elapsed_ticks < self.options.election_ticks;
        self.state.is_leader() || (self.leader.is_some() && heard_recently)
    }

    /// A pre-vote is possible in any later term. A vote is possible in the current term, if this
    /// node has already voted for that candidate, or has neither a vote nor a leader.
    fn can_vote_for(&self, candidate: NodeId, term: Term, pre: bool) -> bool {
        if pre {
            return term > self.hard_state.term;
        }
        if term != self.hard_state.term {
            return false;
        }

        match self.hard_state.vote {
            Some(vote) => vote == candidate,
            None => self.leader.is_none(),
        }
    }

    fn grant_vote(&mut self, to: NodeId, term: Term, pre: bool) {
        let message = Message::VoteResponse { pre, granted: true };
        let envelope = Envelope { from: self.options.id, to, term, message };
        if pre {
            // A pre-vote promises nothing, so it need not be durable. But it must not end an
            // election that is only waiting for this disk (see `slow_elections`).
            if !self.is_syncing_vote() {
                self.out.send.push(envelope);
            }
            return;
        }

        // This node's own pre-vote ends, because winning it would depose the chosen candidate.
        self.state = RoleState::Follower;
        self.hard_state.vote = Some(to);
        self.end_early_campaigns();
        self.reset_election_timer();

        // A deliberate fault that only tests can enable.
        if self.options.bugs.has(Bug::VoteNotSynced) {
            self.out.send.push(envelope);
        } else {
            self.out.send_after_persist.push(envelope);
        }
    }

    fn deny_vote(&mut self, candidate: NodeId, pre: bool, candidate_last: EntryId) {
        // The response carries this node's term, so that a stale candidate learns it.
        self.send(candidate, Message::VoteResponse { pre, granted: false });

        if pre && candidate_last < self.log.last() {
            self.election.rejected_candidates = self.election.rejected_candidates.saturating_add(1);
            self.announce_candidacy(candidate);
        }
    }

    /// Sends a pre-vote request to a member with a shorter log, if this node could be elected. That
    /// member may be waiting for this node to campaign, and the request keeps it waiting (see
    /// `rollback`).
    fn announce_candidacy(&mut self, peer: NodeId) {
        if !self.has_live_leader() && self.may_campaign() {
            self.send_pre_vote_request(peer);
        }
    }

    /// Sends a pre-vote request without becoming a candidate. The response is not counted.
    pub(super) fn send_pre_vote_request(&mut self, to: NodeId) {
        let message = Message::VoteRequest { pre: true, last: self.log.last(), transfer: false };
        let term = self.hard_state.term.next();
        self.out.send.push(Envelope { from: self.options.id, to, term, message });
    }
}
