//! The candidate's side of an election (Raft thesis 3.4, 3.6.1, 9.6). `voting` has the voter's.
//!
//! ```text
//!              timeout             a majority would vote   majority voted, own vote durable
//!   Follower -----------> PreCandidate ---------> Candidate ---------> Leader
//!       '---------------- TimeoutNow ---------------^
//! ```
//!
//! - A pre-vote changes no member's term or vote, so a node that cannot win does not disrupt the
//!   cluster.
//! - A candidate *requests* votes only after its own term and vote are durable. Otherwise it could
//!   be elected, crash, be elected again in the same term by the same votes, and write a different
//!   entry at an index it had already used.
//! - A learner does not campaign, except to end a deadlock (see `is_blocking_election`).
//!
//! A node is *catching up* while it receives a copy of the store (Raft's snapshot). After a restart
//! its storage is *unchecked*, and then *trusted* once the peers' handshakes show no loss of synced
//! data. Only a node with trusted storage campaigns (see `rollback`).

use std::collections::BTreeMap;
use std::mem;

use solder_base::types::{HardState, NodeId, Payload, Term};

use super::leader::Leader;
use super::node::RoleState;
use super::{Envelope, Message, Node, quorum};

/// A learner campaigns after it has rejected this many candidates without hearing from a leader.
/// Ordinary elections end sooner.
const REJECTIONS_BEFORE_CAMPAIGN: u32 = 8;

/// The time that each voter gets for an early campaign before the next voter starts its own. Voters
/// campaign early, without the full timeout, at startup or when their leader has exited.
const CAMPAIGN_TURN_TICKS: u32 = 2;

/// Whether each voter that has responded granted its vote.
type Votes = BTreeMap<NodeId, bool>;

#[derive(Debug)]
pub(super) struct Candidacy {
    /// This is a pre-vote, not the election itself.
    pub(super) pre: bool,
    /// The responses to the pre-vote for the next term.
    pre_votes: Votes,
    /// The election of the current term, if this node has begun it. It stays open during later
    /// pre-votes, so that a late vote still wins it.
    votes: Option<Votes>,
    /// Lengthens the election timeout after failed elections (see `slow_elections`).
    timeout_factor: u32,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Campaign {
    /// Asks whether the voters would elect this node, without changing any term.
    PreVote,
    Election,
    /// An election that the leader has asked for. Voters respond even if they hear from a leader.
    Transfer,
}

impl Node {
    /// Forgets the leader when the election timeout expires, and campaigns if this node may.
    pub(super) fn tick_election(&mut self) {
        if self.is_unchecked() {
            return;
        }

        if self.is_syncing_vote() {
            self.election.elapsed_ticks = 0;
            return;
        }

        let may_campaign = self.may_campaign();
        let timeout_ticks =
            if may_campaign { self.election.timeout_ticks } else { self.learner_timeout_ticks() };
        if self.election.elapsed_ticks < timeout_ticks.saturating_mul(self.timeout_factor()) {
            self.maybe_repeat_vote_requests();
            return;
        }

        self.give_up_on_leader();
        self.election.leaderless_timeouts = self.election.leaderless_timeouts.saturating_add(1);
        self.reset_election_timer();
        if may_campaign {
            self.campaign(Campaign::PreVote);
        }
    }

    fn timeout_factor(&self) -> u32 {
        match &self.state {
            RoleState::Candidate(candidacy) => candidacy.timeout_factor,
            RoleState::Follower | RoleState::Leader(_) => 1,
        }
    }

    /// Repeats the requests of a lengthened election, before any voter's own timeout expires.
    fn maybe_repeat_vote_requests(&mut self) {
        let interval_ticks = (self.options.election_ticks / 2).max(1);
        let is_due = self.election.elapsed_ticks.is_multiple_of(interval_ticks);
        if is_due && self.timeout_factor() > 1 && self.may_campaign() {
            self.request_votes(Campaign::Election, self.hard_state.term);
        }
    }

    /// Learners hear from the leader less often. So a node that cannot campaign waits longer: until
    /// halfway between its own timeout and the longest possible one.
    fn learner_timeout_ticks(&self) -> u32 {
        let own_ticks = self.election.timeout_ticks;
        let longest_ticks = self.options.election_ticks.saturating_mul(2);
        own_ticks.saturating_add(longest_ticks.saturating_sub(own_ticks) / 2)
    }

    /// Reports that a peer's process has ended, according to the peer's operating system.
    ///
    /// If the peer was the leader, its followers need not wait for their election timeout. Members
    /// that got the same report grant pre-votes immediately, so a quorum of them can elect a new
    /// leader. If the report is wrong, the pre-vote fails and the leader stays.
    pub fn peer_lost(&mut self, id: NodeId) {
        self.peer_disconnected(id);
        self.relay_on_peer_lost(id);
        self.take_silent_leader(id);

        if self.leader == Some(id) && id != self.options.id {
            self.leader = None;
            self.schedule_campaign(Some(id));
        }
    }

    /// Shortens the time until this node campaigns. Voters take turns in ID order, far enough apart
    /// for one election. If all campaigned simultaneously, each would vote for itself.
    pub(super) fn schedule_campaign(&mut self, lost_leader: Option<NodeId>) {
        let can_campaign = |voter: NodeId| Some(voter) != lost_leader && !self.has_stale_log(voter);
        let earlier_voters = self.members.latest().voters.range(..self.options.id);
        let turns_before = earlier_voters.filter(|&&voter| can_campaign(voter)).count() as u32;

        let turn_starts_in = 1 + turns_before.saturating_mul(CAMPAIGN_TURN_TICKS);
        let wait_ticks = turn_starts_in.min(self.options.election_ticks);
        let timeout_ticks = self.election.elapsed_ticks.saturating_add(wait_ticks);
        self.election.timeout_ticks = self.election.timeout_ticks.min(timeout_ticks);
    }

    /// Returns whether this node may campaign. It must:
    ///
    /// - have a complete store, or be needed as a caretaker (see `damaged_store`),
    /// - have trusted storage, and no conflict with another history, on a disk that is not hung,
    /// - know of no newer log or commit index that would make it deny its own vote, and
    /// - be a voter, or be blocking the election.
    ///
    /// A voter qualifies until its removal or demotion is known to be committed, because it may
    /// have the only log that can win (thesis 4.2.2, figure 4.6). Its own vote does not count then.
    pub(super) fn may_campaign(&self) -> bool {
        (!self.follower.catching_up || self.is_caretaker_needed())
            && !self.space.is_disk_hung
            && self.is_storage_trusted()
            && !self.has_history_conflict()
            && self.is_log_up_to_date(self.log.last())
            && (self.members.may_be_voter(self.options.id) || self.is_blocking_election())
    }

    /// Returns whether this member's newer log keeps candidates from being elected.
    ///
    /// For example, voter A has an uncommitted entry that promotes learner L, so A needs L's vote.
    /// A later leader, now offline, replaced that entry on L. L rejects A, whose log is older, and
    /// A rejects the other voters, whose logs are older still. Only L can win. It campaigns,
    /// commits one entry, and hands leadership to a voter.
    fn is_blocking_election(&self) -> bool {
        self.election.rejected_candidates >= REJECTIONS_BEFORE_CAMPAIGN
            && self.members.latest().contains(self.options.id)
    }

    pub(super) fn on_timeout_now(&mut self) {
        if matches!(self.state, RoleState::Follower) && self.may_campaign() {
            self.reset_election_timer();
            self.campaign(Campaign::Transfer);
        }
    }

    /// Requests votes or pre-votes for the next term.
    fn campaign(&mut self, kind: Campaign) {
        let pre = kind == Campaign::PreVote;
        let own_id = self.options.id;
        let term = self.hard_state.term.next();

        self.leader = None;
        self.state = RoleState::Candidate(self.next_candidacy(pre));

        if !pre {
            self.end_early_campaigns();
            self.hard_state = HardState { term, vote: Some(own_id) };
            // Subscriptions, by which members pass entries on to learners, end with the term.
            self.relay.begin_term();
        }

        self.request_votes(kind, term);
        self.count_votes();
    }

    fn next_candidacy(&mut self, pre: bool) -> Candidacy {
        // A node grants itself the pre-vote immediately. Its real vote counts once that is durable.
        let own_vote = Votes::from([(self.options.id, true)]);
        if !pre {
            let timeout_factor = self.election.backoff.begin_election();
            return Candidacy {
                pre,
                pre_votes: Votes::new(),
                votes: Some(own_vote),
                timeout_factor,
            };
        }

        let votes = match &mut self.state {
            RoleState::Candidate(previous) => previous.votes.take(),
            RoleState::Follower | RoleState::Leader(_) => None,
        };
        Candidacy { pre, pre_votes: own_vote, votes, timeout_factor: 1 }
    }

    /// Sends a vote request for `term` to the other voters.
    fn request_votes(&mut self, kind: Campaign, term: Term) {
        let pre = kind == Campaign::PreVote;
        let transfer = kind == Campaign::Transfer;
        let from = self.options.id;

        // A real request must wait until this node's own term and vote are durable.
        let queue = if pre { &mut self.out.send } else { &mut self.out.send_after_persist };
        for &to in &self.members.latest().voters {
            if to != from {
                let message = Message::VoteRequest { pre, last: self.log.last(), transfer };
                queue.push(Envelope { from, to, term, message });
            }
        }
    }

    /// Handles a granted pre-vote. `term` is the term in which the election would be held.
    pub(super) fn on_pre_vote_granted(&mut self, from: NodeId, term: Term) {
        if term == self.hard_state.term.next() {
            let pre = true;
            let granted = true;
            self.on_vote_response(from, pre, granted);
        }
    }

    pub(super) fn on_vote_response(&mut self, from: NodeId, pre: bool, granted: bool) {
        let RoleState::Candidate(candidacy) = &mut self.state else { return };
        if !self.members.is_voter(from) {
            return;
        }
        let votes = match &mut candidacy.votes {
            Some(votes) if !pre => votes,
            _ if pre && candidacy.pre => &mut candidacy.pre_votes,
            _ => return,
        };

        // Only a voter's first response counts.
        votes.entry(from).or_insert(granted);
        if !granted {
            // There is a rival or a newer log, so waiting longer may not help.
            candidacy.timeout_factor = 1;
        }
        self.count_votes();
    }

    /// A won pre-vote starts the election. A won election makes this node the leader, once its own
    /// vote is durable. If a quorum has refused, the node becomes a follower again.
    pub(super) fn count_votes(&mut self) {
        let RoleState::Candidate(candidacy) = &self.state else { return };
        let voters = &self.members.latest().voters;
        let has_quorum = |votes: &Votes, granted: bool| {
            quorum::has_quorum(voters, |id| votes.get(&id) == Some(&granted))
        };
        let is_decided =
            |granted| candidacy.votes.as_ref().is_some_and(|votes| has_quorum(votes, granted));
        let has_lost =
            if candidacy.pre { has_quorum(&candidacy.pre_votes, false) } else { is_decided(false) };

        if is_decided(true) {
            if self.writes.durable() == self.hard_state {
                self.become_leader();
            }
        } else if has_quorum(&candidacy.pre_votes, true) {
            self.reset_election_timer();
            self.campaign(Campaign::Election);
        } else if has_lost {
            self.become_follower(self.hard_state.term, None);
        }
    }

    fn become_leader(&mut self) {
        assert_eq!(self.writes.durable(), self.hard_state, "elected by a vote that is not durable");

        self.leader = Some(self.options.id);
        self.election.elapsed_ticks = 0;
        self.election.rejected_candidates = 0;
        self.election.leaderless_timeouts = 0;

        let term_start = self.log.last().index.next();
        self.state = RoleState::Leader(Box::new(Leader::new(term_start)));
        self.sync_peers();

        // A peer may have reported committed entries that this log lacks.
        self.compare_histories();
        if !self.state.is_leader() {
            return;
        }

        // The empty first entry of the term commits the entries of earlier terms (thesis 6.4).
        self.append(Payload::Empty);
    }

    /// Becomes a follower in this or a later term, of `leader` if that is known.
    pub(super) fn become_follower(&mut self, term: Term, leader: Option<NodeId>) {
        if term > self.hard_state.term {
            // Normally a term starts without a vote. A node that has lost synced data records a
            // placeholder vote, so that it cannot vote, and must verify the new leader before
            // following it.
            self.hard_state = HardState { term, vote: self.storage.initial_vote() };
            self.unconfirm_leader();
            self.relay.begin_term();
        }

        self.leader = leader;
        self.reset_disk_full_timers();
        if leader.is_some() {
            self.end_early_campaigns();
        }
        self.reset_election_timer();

        let old_state = mem::replace(&mut self.state, RoleState::Follower);
        if let RoleState::Leader(old_leader) = old_state {
            self.on_step_down(*old_leader);
        }
    }
}
