//! Recovers a member whose storage was rolled back.
//!
//! The member first *confirms* its leader by requesting a read index. It then asks for the entries
//! that it has lost, and votes again once they are durable. The parent module explains why this is
//! safe.

use solder_base::types::{Index, NodeId, ProposalId, Term};

use super::StorageState;
use crate::raft::{Message, Node, Notice};

/// A leader of the first 0.1.0 (commit 952b495) keeps probing the same index if an acknowledged
/// entry was lost (later versions probe further back). After this many identical probes, the member
/// asks for the store.
const REPEATED_PROBES_MAX: u32 = 4;

/// The read index request that confirms the leader of `term`.
#[derive(Clone, Copy, Debug)]
pub(super) struct ConfirmationRequest {
    id: ProposalId,
    term: Term,
    pub(super) age_ticks: u32,
}

/// The last Append that did not match, and how many times in a row it has arrived.
#[derive(Debug, Default)]
pub(in crate::raft) struct RepeatedProbe {
    leader: NodeId,
    term: Term,
    prev: Index,
    count: u32,
}

impl Node {
    /// Requests a read index from the unconfirmed leader of a rolled-back member. The request is
    /// repeated in each new term, and after an election timeout.
    pub(in crate::raft) fn request_confirmation(&mut self, leader: NodeId) {
        let StorageState::RolledBack(recovery) = &mut self.storage else { return };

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
    pub(in crate::raft) fn is_confirmation_request(&self, id: ProposalId) -> bool {
        let StorageState::RolledBack(recovery) = &self.storage else { return false };
        recovery.read_request.is_some_and(|request| request.id == id)
    }

    /// Handles the leader's response to that request, which sets the goal of the recovery.
    pub(in crate::raft) fn on_confirmation(&mut self, read_index: Index) {
        let StorageState::RolledBack(recovery) = &mut self.storage else { return };

        let term = self.hard_state.term;
        let is_current = recovery.read_request.is_some_and(|request| request.term == term);
        if !is_current || recovery.recovered_at.is_some() {
            return;
        }

        // This leader may still rely on what the member had acknowledged to it.
        let acknowledged = if recovery.term == term { recovery.index } else { Index(0) };
        recovery.recovered_at = Some(read_index.max(acknowledged));
    }

    /// Called after a heartbeat. A leader that overestimates this member's log sends no entries, so
    /// the member reports the rollback.
    pub(in crate::raft) fn request_appends(&mut self, leader: NodeId) {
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
    pub(in crate::raft) fn record_append(&mut self) {
        if let StorageState::RolledBack(recovery) = &mut self.storage {
            recovery.has_new_append = true;
        }
    }

    /// Leaves the rolled-back state once all lost entries are durable again.
    pub(in crate::raft) fn maybe_finish_recovery(&mut self) {
        let StorageState::RolledBack(recovery) = &self.storage else { return };
        let Some(recovered_at) = recovery.recovered_at else { return };

        let has_entries =
            self.matched_index() >= recovered_at && self.log.durable() >= recovered_at;
        if self.follower.catching_up || !has_entries {
            return;
        }

        self.storage = StorageState::Trusted;
        self.hard_state.vote = Some(self.leader.unwrap_or(self.options.id));

        // Peers that were offline for long still remember the lost state, so reset the list of
        // starts.
        self.startup.starts.reset();
        self.startup.term = self.hard_state.term;
        self.startup.last = self.log.last();

        self.out.notices.push(Notice::StorageIsWhole { last: self.log.last() });
    }

    /// Counts Appends whose `prev` is not in this log. Returns true if the leader keeps sending the
    /// same one. The leader then relies on an acknowledgement that this disk has lost, and only a
    /// copy of the store helps.
    pub(in crate::raft) fn count_repeated_probe(&mut self, leader: NodeId, prev: Index) -> bool {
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
