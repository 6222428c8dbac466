//! Recovers a member whose storage was *rolled back*, which means that it has lost synced data.
//!
//! The member cannot simply follow the first leader that it hears from. It may have forgotten that
//! it helped elect a newer leader, and would then help the deposed one commit. So it takes three
//! steps:
//!
//! 1. It *confirms* the leader by requesting a read index, and acknowledges nothing meanwhile.
//! 2. It follows that leader as a new member would, and its acknowledgements count.
//! 3. It votes again once its log is durable up to the read index, and also has every entry that it
//!    had acknowledged to that same leader.
//!
//! Step 1 works because a leader returns a read index only after a quorum has answered new
//! heartbeats, and this member answers none. Take voters A, B and C, where B is rolled back and A
//! claims to lead. A needs a response from C. But a newer leader would have needed the vote of A or
//! C, and that voter would no longer accept A's term. In general, the two quorums share a voter
//! other than this member. So a confirmed leader is current, and has every committed entry.

use solder_base::types::{HardState, Index, NodeId, ProposalId, Term};

use super::{ROLLED_BACK, StorageState};
use crate::{Message, Node, Notice, WalLoss};

/// A leader normally probes further back if an acknowledged entry was lost. As a last resort, the
/// member asks for the store after this many identical probes.
const REPEATED_PROBES_MAX: u32 = 4;

/// The progress of a recovery.
#[derive(Debug, Default)]
pub(crate) struct RollbackRecovery {
    /// Empty if a peer has revealed the rollback.
    pub(super) loss: WalLoss,
    /// The latest term in which a peer remembers a vote or acknowledgement of this member.
    promised_term: Term,
    /// The highest index that this member acknowledged in `promised_term`.
    promised_index: Index,
    read_request: Option<ConfirmationRequest>,
    /// Set once the leader is confirmed. The member has recovered when its log reaches this index.
    goal: Option<Index>,
    /// An Append has arrived since the last heartbeat.
    has_new_append: bool,
}

impl RollbackRecovery {
    pub(super) fn after(loss: WalLoss) -> RollbackRecovery {
        RollbackRecovery { loss, ..RollbackRecovery::default() }
    }

    pub(super) fn tick(&mut self) {
        if let Some(request) = &mut self.read_request {
            request.age_ticks = request.age_ticks.saturating_add(1);
        }
    }
}

/// The read index request that confirms the leader of `term`.
#[derive(Clone, Copy, Debug)]
struct ConfirmationRequest {
    id: ProposalId,
    term: Term,
    age_ticks: u32,
}

/// The last Append that did not match, and how many times in a row it has arrived.
#[derive(Debug, Default)]
pub(crate) struct RepeatedProbe {
    leader: NodeId,
    term: Term,
    prev: Index,
    count: u32,
}

impl Node {
    /// Enters the rolled-back state, because a peer remembers that this member reached `index` in
    /// `term`. If another peer then remembers more, the recovery starts over with that goal.
    pub(super) fn begin_recovery(&mut self, term: Term, index: Index) {
        if let StorageState::RolledBack(recovery) = &mut self.storage {
            let is_later_promise =
                (term, index) > (recovery.promised_term, recovery.promised_index);
            if !is_later_promise {
                return;
            }
            recovery.promised_term = term;
            recovery.promised_index = index;
        } else {
            let recovery = RollbackRecovery {
                promised_term: term,
                promised_index: index,
                ..RollbackRecovery::default()
            };
            self.storage = StorageState::RolledBack(recovery);
        }

        // The reserved vote `ROLLED_BACK` makes this state survive a restart.
        let term = term.max(self.hard_state.term);
        self.become_follower(term, None);
        self.hard_state = HardState { term, vote: Some(ROLLED_BACK) };
        self.unconfirm_leader();
    }

    /// Marks the leader as unconfirmed, for example because a new term has begun.
    pub(crate) fn unconfirm_leader(&mut self) {
        if let StorageState::RolledBack(recovery) = &mut self.storage {
            recovery.read_request = None;
            recovery.goal = None;
        }
    }

    /// Returns whether this member may follow its leader. With rolled-back storage, the leader must
    /// be confirmed first. Storage is `Unchecked` after a restart, while the member waits to hear
    /// what its peers remember about it.
    pub fn is_leader_confirmed(&self) -> bool {
        match &self.storage {
            StorageState::Unchecked(_) => false,
            StorageState::Trusted => true,
            StorageState::RolledBack(recovery) => {
                recovery.goal.is_some() || self.leader.is_some_and(|leader| self.is_partner(leader))
            }
        }
    }

    /// Requests a read index from the unconfirmed leader of a rolled-back member. The request is
    /// repeated in each new term, and after an election timeout.
    pub(crate) fn request_confirmation(&mut self, leader: NodeId) {
        let StorageState::RolledBack(recovery) = &mut self.storage else { return };
        if recovery.goal.is_some() {
            return;
        }

        let term = self.hard_state.term;
        if let Some(request) = recovery.read_request
            && request.term == term
            && request.age_ticks < self.options.election_ticks
        {
            return;
        }

        let id = ProposalId { origin: self.options.id, number: self.rng.u64(..) };
        recovery.read_request = Some(ConfirmationRequest { id, term, age_ticks: 0 });
        self.send(leader, Message::ReadIndex { id });
    }

    /// Returns whether `id` is the latest request from `request_confirmation`.
    pub(crate) fn is_confirmation_request(&self, id: ProposalId) -> bool {
        let StorageState::RolledBack(recovery) = &self.storage else { return false };
        recovery.read_request.is_some_and(|request| request.id == id)
    }

    /// Handles the leader's response to that request, which sets the goal of the recovery.
    pub(crate) fn on_confirmation(&mut self, read_index: Index) {
        let StorageState::RolledBack(recovery) = &mut self.storage else { return };

        let term = self.hard_state.term;
        let is_current = recovery.read_request.is_some_and(|request| request.term == term);
        if !is_current || recovery.goal.is_some() {
            return;
        }

        // This leader may still rely on what the member had acknowledged to it.
        let acknowledged =
            if recovery.promised_term == term { recovery.promised_index } else { Index(0) };
        recovery.goal = Some(read_index.max(acknowledged));
        self.maybe_finish_recovery();
    }

    /// Called after a heartbeat. A leader that overestimates this member's log sends no entries, so
    /// the member reports the rollback.
    pub(crate) fn request_appends(&mut self, leader: NodeId) {
        let StorageState::RolledBack(recovery) = &mut self.storage else { return };
        if recovery.has_new_append {
            recovery.has_new_append = false;
            return;
        }

        let report =
            Message::RolledBack { last: self.log.last(), catching_up: self.follower.catching_up };
        self.send(leader, report);
    }

    /// Records that the leader is sending entries, so that `request_appends` need not ask for them.
    pub(crate) fn record_append(&mut self) {
        if let StorageState::RolledBack(recovery) = &mut self.storage {
            recovery.has_new_append = true;
        }
    }

    /// Leaves the rolled-back state once all lost entries are durable again.
    pub(crate) fn maybe_finish_recovery(&mut self) {
        let StorageState::RolledBack(recovery) = &self.storage else { return };
        let Some(goal) = recovery.goal else { return };

        let has_entries = self.matched_index() >= goal && self.log.durable() >= goal;
        if self.follower.catching_up || !has_entries {
            return;
        }
        if recovery.loss.includes_end && !self.knows_all_candidates() {
            return;
        }

        self.storage = StorageState::Trusted;
        // The member may have lost a vote of this term, so it must not vote for a new candidate.
        self.hard_state.vote = Some(self.leader.unwrap_or(self.options.id));
        self.abstain_through(self.evidence.peers.last_candidacy);

        self.evidence.disk.reset(self.hard_state.term, self.log.last());

        self.out.notices.push(Notice::StorageIsWhole { last: self.log.last() });
    }

    /// Counts Appends whose `prev` is not in this log. Returns true if the leader keeps sending the
    /// same one. The leader then relies on an acknowledgement that this disk has lost, and only a
    /// copy of the store helps.
    pub(crate) fn count_repeated_probe(&mut self, leader: NodeId, prev: Index) -> bool {
        let term = self.hard_state.term;
        let probe = &mut self.follower.repeated_probe;
        if probe.leader == leader && probe.term == term && probe.prev == prev {
            probe.count += 1;
        } else {
            *probe = RepeatedProbe { leader, term, prev, count: 1 };
        }

        // Duplicated messages may look the same, so this does not prove that the storage is rolled
        // back.
        probe.count.is_multiple_of(REPEATED_PROBES_MAX)
    }
}
