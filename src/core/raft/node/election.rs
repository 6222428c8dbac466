//! Leader election (Raft thesis 3.4, 3.6.1), with pre-votes (9.6).
//!
//! ```text
//!              timeout             a majority would vote   majority voted, own vote durable
//!   Follower -----------> PreCandidate ---------> Candidate ---------> Leader
//!       '---------------- TimeoutNow ---------------^
//! ```
//!
//! - A pre-vote changes no member's term or vote, so a node that cannot win does not disrupt the
//!   cluster.
//! - A node sends its vote only after the vote is durable.
//! - A candidate *requests* votes only after its own term and vote are durable. Otherwise it could
//!   be elected, crash, be elected again in the same term by the same votes, and write a different
//!   entry at an index it had already used.
//! - A leader, or a node that hears from one, ignores vote requests unless they are part of a
//!   leadership transfer (4.2.3). A leader without a quorum steps down, so requests are not ignored
//!   forever.
//! - A node judges a candidate only by comparing logs. It votes even while it is catching up, or if
//!   it believes that it is a learner or removed, since its membership may be older than the
//!   candidate's.

use solder_base::types::{Bug, EntryId, HardState, NodeId, Payload, Term};

use super::Node;
use crate::additions::elections::is_syncing_vote;
use crate::state::quorum;
use crate::state::role::{Candidacy, Leadership, RoleState, Votes};
use crate::{Envelope, Message};

#[derive(Clone, Copy, PartialEq, Eq)]
enum Campaign {
    Election,
    /// An election that the leader has asked for. Voters respond even if they hear from a leader.
    Transfer,
}

// The candidate.
impl Node {
    /// Restarts the timer with a random timeout of one to two times `election_ticks`.
    pub(super) fn reset_election_timer(&mut self) {
        let min_ticks = self.state.options.election_ticks;
        self.state.elapsed_ticks = 0;
        self.state.timeout_ticks = self.rng.u32(min_ticks..min_ticks.saturating_mul(2));
    }

    /// Forgets the leader when the election timeout expires, and campaigns if this node may.
    pub(super) fn tick_election(&mut self) {
        if self.rollback.is_unchecked() {
            return;
        }
        if is_syncing_vote(&self.state) {
            self.state.elapsed_ticks = 0;
            return;
        }

        let may_campaign = self.may_campaign();
        if self.state.elapsed_ticks < self.elections.timeout_ticks(&self.state, may_campaign) {
            if may_campaign && self.elections.backoff.is_repeat_due(&self.state) {
                self.request_votes(Campaign::Election);
            }
            return;
        }

        self.elections.on_timeout(&self.state);
        self.state.leader = None;
        self.reset_election_timer();
        if may_campaign {
            self.start_pre_vote();
        }
    }

    /// A voter may campaign until its removal or demotion is known to be committed, because it may
    /// have the only log that can win (thesis 4.2.2, figure 4.6). Its own vote does not count then.
    fn may_campaign(&self) -> bool {
        let state = &self.state;
        let last_resort = &self.elections.last_resort;
        let is_eligible =
            state.members.may_be_voter(state.id()) || last_resort.is_blocking_election(state);
        let has_store = !state.catching_up || last_resort.is_caretaker_needed(state);
        let has_sound_disk =
            !self.disk.is_hung() && self.rollback.is_trusted() && !self.has_history_conflict();

        is_eligible && has_store && has_sound_disk && self.is_log_up_to_date(state.log.last())
    }

    pub(super) fn on_timeout_now(&mut self) {
        if matches!(self.state.role, RoleState::Follower) && self.may_campaign() {
            self.campaign(Campaign::Transfer);
        }
    }

    /// Asks whether the voters would elect this node in the next term.
    fn start_pre_vote(&mut self) {
        let votes = match &mut self.state.role {
            RoleState::Candidate(previous) => previous.votes.take(),
            RoleState::Follower | RoleState::Leader(_) => None,
        };
        let pre_votes = Some(Votes::from([(self.id(), true)]));
        self.state.role = RoleState::Candidate(Candidacy { pre_votes, votes });
        self.elections.backoff.stop_waiting();

        for &voter in self.state.voters() {
            if voter != self.id() {
                self.out.send.push(self.state.pre_vote_request(voter));
            }
        }
        self.count_votes();
    }

    /// Begins the next term, and votes for this node.
    fn campaign(&mut self, kind: Campaign) {
        let votes = Some(Votes::from([(self.id(), true)]));
        self.state.role = RoleState::Candidate(Candidacy { pre_votes: None, votes });
        self.state.hard_state = HardState { term: self.term().next(), vote: Some(self.id()) };
        self.state.leader = None;
        self.reset_election_timer();
        self.elections.on_campaign();
        self.relay.on_new_term();

        self.request_votes(kind);
        self.count_votes();
    }

    fn request_votes(&mut self, kind: Campaign) {
        let transfer = kind == Campaign::Transfer;
        for &voter in self.state.voters() {
            if voter != self.id() {
                let request = Message::VoteRequest { pre: false, last: self.last(), transfer };
                self.out.send_after_persist.push(self.state.envelope(voter, request));
            }
        }
    }

    /// Handles a granted pre-vote. `term` is the term in which the election would be held.
    pub(super) fn on_pre_vote_granted(&mut self, from: NodeId, term: Term) {
        if term == self.term().next() {
            let pre = true;
            let granted = true;
            self.on_vote_response(from, pre, granted);
        }
    }

    pub(super) fn on_vote_response(&mut self, from: NodeId, pre: bool, granted: bool) {
        let RoleState::Candidate(candidacy) = &mut self.state.role else { return };
        let votes = if pre { &mut candidacy.pre_votes } else { &mut candidacy.votes };
        let Some(votes) = votes else { return };
        if !self.state.members.is_voter(from) {
            return;
        }

        // Only a voter's first response counts.
        votes.entry(from).or_insert(granted);
        if !granted {
            // There is a rival or a newer log, so waiting longer may not help.
            self.elections.backoff.stop_waiting();
        }
        self.count_votes();
    }

    /// A won pre-vote starts the election. A won election makes this node the leader, once its own
    /// vote is durable. If a quorum has refused, the node becomes a follower again.
    pub(super) fn count_votes(&mut self) {
        let RoleState::Candidate(Candidacy { pre_votes, votes }) = &self.state.role else { return };
        let has_quorum = |votes: &Option<Votes>, granted: bool| {
            let Some(votes) = votes else { return false };
            quorum::has_quorum(self.state.voters(), |id| votes.get(&id) == Some(&granted))
        };
        let latest = if pre_votes.is_some() { pre_votes } else { votes };

        if has_quorum(votes, true) {
            if self.state.is_hard_state_durable() {
                self.become_leader();
            }
        } else if has_quorum(pre_votes, true) {
            self.campaign(Campaign::Election);
        } else if has_quorum(latest, false) {
            self.forget_leader();
        }
    }

    fn become_leader(&mut self) {
        assert!(self.state.is_hard_state_durable(), "elected by a vote that is not durable");

        let term_start = self.last().index.next();
        let leadership = Leadership { term_start, ..Leadership::default() };
        self.state.role = RoleState::Leader(Box::new(leadership));
        self.state.leader = Some(self.id());
        self.state.elapsed_ticks = 0;
        self.elections.last_resort.on_leader_found();
        self.disk.on_elected();
        self.sync_peers();

        // A peer may have reported committed entries that this log lacks.
        self.compare_histories();
        if self.state.is_leader() {
            // The empty first entry of the term commits the entries of earlier terms (thesis 6.4).
            self.append(Payload::Empty);
        }
    }
}

// The voter.
impl Node {
    /// Responds to a candidate whose log ends at `last`.
    pub(super) fn on_vote_request(
        &mut self,
        from: NodeId,
        term: Term,
        pre: bool,
        last: EntryId,
        transfer: bool,
    ) {
        if self.disk.is_hung() {
            return;
        }
        self.rollback.on_vote_request(&self.state, last);

        if term > self.term() {
            // A leader that requests votes has restarted or stepped down.
            if self.state.leader == Some(from) {
                self.on_leader_lost(from);
            }
            if !transfer && self.has_live_leader() {
                return;
            }
            if !pre {
                self.become_follower(term, None);
            }
        }

        if !self.can_vote_for(from, term, pre) || !self.is_log_up_to_date(last) {
            self.deny_vote(from, pre, last);
        } else if pre {
            self.grant_pre_vote(from, term);
        } else {
            self.grant_vote(from);
        }
    }

    fn has_live_leader(&self) -> bool {
        let heard_recently = self.state.elapsed_ticks < self.state.options.election_ticks;
        self.state.is_leader() || (self.state.leader.is_some() && heard_recently)
    }

    /// A pre-vote is possible in any later term. A vote is possible in the current term, if this
    /// node has already voted for that candidate, or has neither a vote nor a leader.
    fn can_vote_for(&self, candidate: NodeId, term: Term, pre: bool) -> bool {
        if pre {
            return term > self.term();
        }
        if term != self.term() {
            return false;
        }

        match self.state.hard_state.vote {
            Some(vote) => vote == candidate,
            None => self.state.leader.is_none(),
        }
    }

    /// Thesis 3.6.1: a candidate's log, which ends at `last`, must hold everything that may be
    /// committed. A log that ends before a leader's commit index could only win with the votes of
    /// members that were rolled back.
    pub(super) fn is_log_up_to_date(&self, last: EntryId) -> bool {
        last >= self.required_log_end() && last.index >= self.state.leader_commit
    }

    /// In the thesis, this is the end of the voter's own log. The additions raise it here. Only a
    /// rolled-back member votes by another rule (see `rollback::two_voters`).
    pub(super) fn required_log_end(&self) -> EntryId {
        let longest = self.rollback.longest_log(&self.state);
        self.last().max(longest).max(self.histories.committed_by_voters())
    }

    /// A pre-vote promises nothing, so it need not be durable. But it must not end an election that
    /// is only waiting for this disk.
    fn grant_pre_vote(&mut self, candidate: NodeId, term: Term) {
        if !is_syncing_vote(&self.state) {
            let response = Message::VoteResponse { pre: true, granted: true };
            self.out.send.push(Envelope { term, ..self.state.envelope(candidate, response) });
        }
    }

    fn grant_vote(&mut self, candidate: NodeId) {
        // This node's own pre-vote ends, because winning it would depose the chosen candidate.
        self.state.role = RoleState::Follower;
        self.state.hard_state.vote = Some(candidate);
        self.elections.early.end();
        self.reset_election_timer();

        let response = Message::VoteResponse { pre: false, granted: true };
        if self.state.options.bugs.has(Bug::VoteNotSynced) {
            self.send(candidate, response);
        } else {
            self.send_after_persist(candidate, response);
        }
    }

    fn deny_vote(&mut self, candidate: NodeId, pre: bool, candidate_last: EntryId) {
        // The response carries this node's term, so that a stale candidate learns it.
        self.send(candidate, Message::VoteResponse { pre, granted: false });

        if pre && candidate_last < self.last() {
            self.elections.last_resort.on_shorter_log_rejected();

            // A restarted member with a shorter log may be waiting for this node to campaign. The
            // request keeps it waiting (see `rollback::restart`), and its response is not counted.
            if !self.has_live_leader() && self.may_campaign() {
                self.out.send.push(self.state.pre_vote_request(candidate));
            }
        }
    }
}
