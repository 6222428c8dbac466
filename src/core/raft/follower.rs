//! Follows a leader: recognizes it, answers its heartbeats, and learns the commit index from them.
//! `replication` handles its Appends.
//!
//! Unlike an Append, a heartbeat names no entry to compare. It relies on what this member once
//! acknowledged, which its disk may since have lost (see `rollback`). So the follower tracks for
//! itself how far its log *matches* the leader's, and commits no further. If it matches up to 7:
//!
//! ```text
//!   Heartbeat { commit: 7 }  -->  commits 7, sends HeartbeatAck
//!   Heartbeat { commit: 9 }  -->  commits nothing, sends HeartbeatAck and ProbeRequest,
//!                                 which asks the leader for an Append
//! ```
//!
//! A heartbeat is answered even if its term is not durable yet, because the response promises
//! nothing about the future. Leadership rests on the voters' durable votes. If this node forgets
//! the term, the previous leader still cannot get a quorum.

use solder_base::types::{Bug, Index, NodeId, Term};

use super::node::RoleState;
use super::{Message, Node};

/// This log equals that of the leader of `term` up to `index`. A later match is greater.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct LogMatch {
    term: Term,
    index: Index,
}

impl Node {
    /// Commits up to `commit` if this log is known to match that far. Otherwise a healthy member
    /// asks the leader to compare logs. A `CommitUpdate` has no `round`, and gets no response.
    pub(super) fn on_heartbeat(&mut self, from: NodeId, commit: Index, round: Option<u64>) {
        let is_following = self.try_follow(from);
        if !is_following {
            return;
        }

        let is_matched = self.is_matched_up_to(commit);
        if is_matched {
            self.commit_to(commit);
        }

        let Some(round) = round else { return };
        if self.space.is_disk_hung {
            self.send(from, Message::DiskHung);
            return;
        }
        if self.wants_fresh_copy() {
            self.send(from, Message::HeartbeatAck { round, has_room: true });
            self.send(from, Message::ProbeRequest { last: self.log.last() });
            return;
        }

        self.send(from, Message::HeartbeatAck { round, has_room: self.space.is_available() });
        self.report_if_disk_full(from);
        // A member with rolled-back storage asks for the entries that it has lost.
        self.request_appends(from);

        // An idle leader sends no Append to a member that it believes is up to date.
        let needs_append = self.is_store_damaged() || (!is_matched && !self.follower.catching_up);
        if needs_append && self.is_storage_trusted() {
            self.send(from, Message::ProbeRequest { last: self.log.last() });
        }
    }

    /// Accepts `from` as the leader, and returns whether its Appends and heartbeats may be
    /// processed. A member whose storage was rolled back (has lost synced data) must first
    /// *confirm* the leader: learn that it has a quorum without this member.
    pub(super) fn try_follow(&mut self, from: NodeId) -> bool {
        let is_leader = self.accept_leader(from);
        if !is_leader {
            return false;
        }

        self.request_confirmation(from);
        self.is_leader_confirmed()
    }

    /// Accepts `from` as the leader of the current term and resets the election timer. Returns
    /// false if the term already has another leader. The caller then ignores the message.
    pub(super) fn accept_leader(&mut self, from: NodeId) -> bool {
        self.election.rejected_candidates = 0;
        self.election.leaderless_timeouts = 0;

        match (&self.state, self.leader) {
            (RoleState::Leader(_), _) => return false,
            (RoleState::Follower, Some(leader)) if leader != from => return false,
            (RoleState::Follower, Some(_)) => self.election.elapsed_ticks = 0,
            (RoleState::Follower, None) | (RoleState::Candidate(_), _) => {
                self.become_follower(self.hard_state.term, Some(from));
            }
        }

        // Tell the learners that get their entries from this member that the leader is alive.
        self.forward_heartbeat();
        true
    }

    fn is_matched_up_to(&self, index: Index) -> bool {
        // Tests turn on this deliberate fault to show that they detect it.
        if self.options.bugs.has(Bug::CommitUnmatched) && self.is_storage_trusted() {
            return index <= self.log.last().index;
        }
        index <= self.matched_index()
    }

    /// The index up to which this log is known to equal the log of the current term's leader.
    pub(super) fn matched_index(&self) -> Index {
        let term = self.hard_state.term;
        let last = self.log.last();

        // Only this leader creates entries of its term, and equal entries have equal predecessors
        // (thesis 3.5). So a restart within a term needs no extra message.
        if last.term == term {
            return last.index;
        }

        let matched = self.follower.matched;
        if matched.term != term {
            return self.log.commit();
        }

        // A faulty leader may have replaced matched entries with fewer ones.
        let still_in_log = matched.index.min(last.index);
        still_in_log.max(self.log.commit())
    }

    /// Records that the log equals the current leader's up to `index`. This may complete the repair
    /// of rolled-back storage.
    pub(super) fn record_match(&mut self, index: Index) {
        let matched = LogMatch { term: self.hard_state.term, index };
        self.follower.matched = self.follower.matched.max(matched);
        self.maybe_finish_recovery();
    }
}
