//! The follower's side of replication (Raft thesis 3.5): Appends and heartbeats.
//!
//! An Append is accepted if the log has `prev`, the entry before its first one. A rejection carries
//! a hint at where the logs may match. Only a conflict removes entries, so an old, shorter or
//! duplicate message changes nothing. In this example, each entry is shown as its term, and entry 4
//! is committed:
//!
//! ```text
//!   index       4        5      6         7
//!   this log    1        1      1
//!   received    1        1      2         2
//!               skipped  kept   replaced  appended
//! ```
//!
//! A heartbeat is answered even if its term is not durable yet, because the response promises
//! nothing about the future. Leadership rests on the voters' durable votes. If this node forgets
//! the term, the previous leader still cannot get a quorum.

use solder_base::types::{Bug, Entry, EntryId, Index, NodeId, Payload, Term};

use super::Node;
use crate::Message;
use crate::state::INDEX_MAX;
use crate::state::role::RoleState;

/// What a follower needs instead of the Append that it rejects.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Need {
    EarlierEntries,
    StoreCopy,
}

impl Node {
    /// Accepts `from` as the leader of the current term and resets the election timer. Returns
    /// false if the term already has another leader. The caller then ignores the message.
    pub(super) fn accept_leader(&mut self, from: NodeId) -> bool {
        self.elections.last_resort.on_leader_found();

        match (&self.state.role, self.state.leader) {
            (RoleState::Leader(_), _) => return false,
            (RoleState::Follower, Some(leader)) if leader != from => return false,
            (RoleState::Follower, Some(_)) => self.state.elapsed_ticks = 0,
            (RoleState::Follower, None) | (RoleState::Candidate(_), _) => {
                self.become_follower(self.term(), Some(from));
            }
        }

        self.relay.source.forward_heartbeat(&self.state);
        true
    }

    pub(super) fn on_append(
        &mut self,
        from: NodeId,
        prev: EntryId,
        entries: Vec<Entry>,
        commit: Index,
    ) {
        let may_process = is_valid_append(prev, &entries, self.term())
            && self.accept_leader(from)
            && self.confirm_leader(from)
            && self.check_history(from, prev, &entries);
        if !may_process {
            return;
        }

        self.rollback.on_append();
        self.state.leader_commit = self.state.leader_commit.max(commit.min(INDEX_MAX));

        if self.disk.is_catch_up_suspended() || self.awaits_manual_repair() {
            return;
        }
        if self.state.catching_up || self.disk.wants_fresh_copy() {
            self.reject_append(from, prev, Need::StoreCopy);
            return;
        }

        let (prev, entries) = self.skip_committed(prev, entries);
        if !self.state.log.contains(prev) {
            let is_leader_stuck = self.rollback.probes.count(from, self.term(), prev.index);
            let need = if is_leader_stuck { Need::StoreCopy } else { Need::EarlierEntries };
            self.reject_append(from, prev, need);
            return;
        }

        self.accept_append(from, prev, entries, commit);
    }

    /// The part of an Append that is not committed here yet.
    pub(super) fn skip_committed(
        &self,
        prev: EntryId,
        mut entries: Vec<Entry>,
    ) -> (EntryId, Vec<Entry>) {
        let commit = self.commit();
        if prev.index >= commit {
            return (prev, entries);
        }

        let committed_count = entries.partition_point(|entry| entry.id.index <= commit);
        entries.drain(..committed_count);
        (self.state.log.committed(), entries)
    }

    /// Appends, commits and acknowledges the entries of an Append whose `prev` is in the log.
    fn accept_append(&mut self, from: NodeId, prev: EntryId, entries: Vec<Entry>, commit: Index) {
        let was_empty = entries.is_empty();
        let matched = self.append_entries(prev, entries, commit);
        let has_advanced = matched > prev.index;
        if has_advanced {
            self.disk.on_entries_appended(&self.state);
        }

        self.commit_to(commit.min(matched));
        self.rollback.log_match.record(self.term(), matched);
        self.maybe_finish_recovery();

        // If no entry fitted in memory, send no response. The leader retries after the next
        // heartbeat.
        if was_empty || has_advanced {
            self.ack_append(from, matched);
        }
    }

    /// Appends the entries after `prev`, which must match, until the memory limit is reached.
    /// Returns the last index at which the log now equals the leader's.
    pub(super) fn append_entries(
        &mut self,
        prev: EntryId,
        entries: Vec<Entry>,
        commit: Index,
    ) -> Index {
        let mut matched = prev.index;
        for entry in entries {
            let id = entry.id;
            let existing_term = self.state.log.term_at(id.index);
            if existing_term == Some(id.term) {
                matched = id.index;
                continue;
            }

            // Remove a conflicting entry even if the new one does not fit. That frees some memory.
            if existing_term.is_some() {
                self.state.log.truncate_from(id.index);
                self.state.members.truncated_from(id.index);
            }
            if !self.can_append(&entry, commit) {
                break;
            }

            self.state.members.appended(&entry);
            self.state.log.append(entry);
            matched = id.index;
        }
        matched
    }

    /// Returns whether the entry fits in memory. Entries that a new leader must replicate before it
    /// can commit anything are always accepted: its first entry, and uncommitted entries of earlier
    /// terms.
    fn can_append(&self, entry: &Entry, commit: Index) -> bool {
        let is_of_earlier_term = entry.id.term < self.term() && entry.id.index > commit;
        if is_of_earlier_term || entry.payload == Payload::Empty {
            return true;
        }

        // If nothing has to stay in memory, an entry of any size fits.
        let used_bytes = self.state.log.pending_bytes();
        let bytes_max = self.state.options.pending_bytes_max();
        used_bytes == 0 || used_bytes.saturating_add(entry.weight_bytes()) <= bytes_max
    }

    /// Acknowledges once both the entries and the current term are durable. A node that forgot the
    /// term could let an older leader replace entries that it acknowledged to the newer one.
    fn ack_append(&mut self, to: NodeId, matched: Index) {
        // Entries that are committed already need no quorum.
        let counts = self.rollback.counts_for_quorum(&self.state);
        let matched = if counts { matched } else { matched.min(self.commit()) };
        let message = Message::AppendAccepted { matched };

        let is_durable = matched <= self.durable() && self.state.is_hard_state_durable();
        if is_durable || self.state.options.bugs.has(Bug::AckBeforeSync) {
            self.send(to, message);
        } else {
            self.send_after_persist(to, message);
        }
    }

    /// Rejects an Append. The hint is the last entry that the leader may also have: the last one
    /// with an index and a term not above those of `prev`, but at least the last committed entry.
    fn reject_append(&mut self, to: NodeId, prev: EntryId, need: Need) {
        let committed = self.state.log.committed();
        let hint = match self.state.log.find_conflict(prev.index, prev.term) {
            Some(may_match) => may_match.max(committed),
            None => committed,
        };
        let catching_up = need == Need::StoreCopy;
        self.send(to, Message::AppendRejected { prev: prev.index, hint, catching_up });
    }

    /// Commits up to `commit` if this log is known to match the leader's that far. A `CommitUpdate`
    /// has no `round`, and gets no response.
    pub(super) fn on_heartbeat(&mut self, from: NodeId, commit: Index, round: Option<u64>) {
        if !self.accept_leader(from) || !self.confirm_leader(from) {
            return;
        }

        let is_matched = self.rollback.is_matched_up_to(&self.state, commit);
        if is_matched {
            self.commit_to(commit);
        }

        let Some(round) = round else { return };
        if self.disk.is_hung() {
            self.send(from, Message::DiskHung);
            return;
        }

        // The first round confirms no further reads: a quorum answered it to confirm the leader.
        let round = if self.rollback.counts_for_quorum(&self.state) { round } else { 1 };
        let has_space = self.disk.is_available() || self.disk.wants_fresh_copy();
        self.send(from, Message::HeartbeatAck { round, has_space });
        self.report_problems(from, is_matched);
    }
}

/// Tells whether a leader of `term` could have sent this: indexes without gaps, and terms that
/// neither decrease nor exceed the leader's.
pub(super) fn is_valid_append(prev: EntryId, entries: &[Entry], term: Term) -> bool {
    if prev.index > INDEX_MAX || prev.term > term {
        return false;
    }

    let mut last = prev;
    for entry in entries {
        let follows = entry.id.index == last.index.next() && entry.id.term >= last.term;
        if !follows || entry.id.term > term {
            return false;
        }
        last = entry.id;
    }
    true
}
