//! The follower's side of replication: handles Appends and heartbeats (Raft thesis 3.5).
//!
//! - Only a conflict removes entries. An old, shorter or duplicate Append that matches changes
//!   nothing.
//! - Entries that are committed here are in every later leader's log, so they count as matching
//!   without a check.
//! - The commit index advances only over entries that this process has matched against the current
//!   leader. A heartbeat names no entry and relies on the leader's view of this member. That view
//!   may be of an earlier process, whose storage has since been rolled back.
//! - An acknowledgement is sent once both the entries and the current term are durable. A node that
//!   forgot the term could let an older leader replace entries that it acknowledged to the newer
//!   one.
//! - A heartbeat is answered immediately, even if its term is not durable yet, because the response
//!   promises nothing about the future. Leadership rests on the voters' durable votes. If this node
//!   forgets the term, the previous leader still cannot get a quorum.
//!
//! A member is *catching up* while it receives a copy of the store (Raft's snapshot). Its storage
//! is *trusted* once it is known not to have lost synced data (see `rollback`). `Bug` switches turn
//! on deliberate faults, which show that the tests detect them.

use solder_base::types::{Bug, Entry, EntryId, Index, NodeId, Payload, Term};

use super::node::{INDEX_MAX, RoleState};
use super::{Message, Node, Notice};

/// This log equals that of the leader of `term` up to `index`. A later match is greater.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct LogMatch {
    term: Term,
    index: Index,
}

impl Node {
    /// Accepts `from` as the leader of the current term and resets the election timer. Returns
    /// false if the term already has another leader. The caller then ignores the message.
    pub(super) fn accept_leader(&mut self, from: NodeId) -> bool {
        self.election.rejected_candidates = 0;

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

    /// Accepts `from` as the leader, and returns whether its Appends and heartbeats may be
    /// processed. A member whose storage was rolled back (has lost synced data) must first
    /// *confirm* the leader: learn that it has a quorum without this member.
    fn try_follow(&mut self, from: NodeId) -> bool {
        let is_leader = self.accept_leader(from);
        if !is_leader {
            return false;
        }

        let is_confirmed = self.is_leader_confirmed();
        if !is_confirmed {
            self.request_confirmation(from);
        }
        is_confirmed
    }

    /// Commits up to `commit` if this log is known to match that far. Otherwise a healthy member
    /// asks the leader to compare logs. A `CommitUpdate` has no `round`, and gets no response.
    pub(super) fn on_heartbeat(&mut self, from: NodeId, commit: Index, round: Option<u64>) {
        let is_following = self.try_follow(from);
        if !is_following {
            return;
        }

        let skips_match_check =
            self.options.bugs.has(Bug::CommitUnmatched) && self.is_storage_trusted();
        let matched = if skips_match_check { self.log.last().index } else { self.matched_index() };
        let is_matched = commit <= matched;
        if is_matched {
            self.commit_to(commit);
        }

        let Some(round) = round else { return };
        self.send(from, Message::HeartbeatAck { round, has_room: self.space.is_available() });
        self.report_if_disk_full(from);
        // A member with rolled-back storage asks for the entries that it has lost.
        self.request_appends(from);

        // An idle leader sends no Append to a member that it believes is up to date.
        if !is_matched && self.is_storage_trusted() && !self.follower.catching_up {
            self.send(from, Message::ProbeRequest { last: self.log.last() });
        }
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

    /// Handles an Append in these steps:
    ///
    /// 1. Ignore it if it is malformed, or if this member may not follow its sender.
    /// 2. Reject it while catching up.
    /// 3. Skip the entries that are committed here. If the rest cannot follow them, report the
    ///    contradiction.
    /// 4. Reject it if `prev` is not in the log. If the leader keeps repeating it, ask for a copy
    ///    of the store.
    /// 5. Append what fits in memory, commit, and acknowledge.
    pub(super) fn on_append(
        &mut self,
        from: NodeId,
        prev: EntryId,
        entries: Vec<Entry>,
        commit: Index,
    ) {
        if !is_valid_append(prev, &entries, self.hard_state.term) {
            return;
        }
        let is_following = self.try_follow(from);
        if !is_following {
            return;
        }

        self.record_append();
        self.follower.leader_commit = self.follower.leader_commit.max(commit.min(INDEX_MAX));
        if self.follower.catching_up {
            let needs_store = true;
            self.reject_append(from, prev, needs_store);
            return;
        }

        // `prev` may now be this member's last committed entry. If the remaining entries cannot
        // follow it, the leader's log contradicts what is committed here.
        let (prev, entries) = self.skip_committed(prev, entries);
        if !is_valid_append(prev, &entries, self.hard_state.term) {
            self.out.notices.push(Notice::Contradiction { leader: from, commit: prev });
            return;
        }

        if !self.log.contains(prev) {
            let is_stuck = self.count_repeated_probe(from, prev.index);
            self.reject_append(from, prev, is_stuck);
            return;
        }

        self.accept_append(from, prev, entries, commit);
    }

    /// Appends, commits and acknowledges the entries of an Append whose `prev` is in the log.
    fn accept_append(&mut self, from: NodeId, prev: EntryId, entries: Vec<Entry>, commit: Index) {
        let was_empty = entries.is_empty();
        let matched = self.append_entries(prev, entries, commit);
        let has_advanced = matched > prev.index;
        if has_advanced {
            self.record_append_while_full();
        }

        self.commit_to(commit.min(matched));
        self.record_match(matched);

        // If no entry fitted in memory, send no response. The leader retries after the next
        // heartbeat.
        if was_empty || has_advanced {
            self.ack_append(from, matched);
        }
    }

    /// The part of an Append that is not committed here yet.
    pub(super) fn skip_committed(
        &self,
        prev: EntryId,
        mut entries: Vec<Entry>,
    ) -> (EntryId, Vec<Entry>) {
        let commit = self.log.commit();
        if prev.index >= commit {
            return (prev, entries);
        }

        let committed_count = entries.partition_point(|entry| entry.id.index <= commit);
        entries.drain(..committed_count);

        let term = self.log.term_at(commit).expect("the tail begins before the commit index");
        (EntryId { index: commit, term }, entries)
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
            let existing_term = self.log.term_at(id.index);
            if existing_term == Some(id.term) {
                matched = id.index;
                continue;
            }

            // Remove a conflicting entry even if the new one does not fit. That frees some memory.
            if existing_term.is_some() {
                self.log.truncate_from(id.index);
                self.members.truncated_from(id.index);
            }
            if !self.can_append(&entry, commit) {
                break;
            }

            self.members.appended(&entry);
            self.log.append(entry);
            matched = id.index;
        }
        matched
    }

    /// Returns whether the entry fits in memory. Entries that a new leader must replicate before it
    /// can commit anything are always accepted: its first entry, and uncommitted entries of earlier
    /// terms.
    fn can_append(&self, entry: &Entry, commit: Index) -> bool {
        let is_of_earlier_term = entry.id.term < self.hard_state.term && entry.id.index > commit;
        if is_of_earlier_term || entry.payload == Payload::Empty {
            return true;
        }

        // Pinned entries must stay in memory, because they are not applied or not durable yet. If
        // there are none, an entry of any size fits.
        let used_bytes = self.log.pinned_bytes();
        used_bytes == 0
            || used_bytes.saturating_add(entry.weight_bytes()) <= self.pinned_bytes_max()
    }

    fn ack_append(&mut self, to: NodeId, matched: Index) {
        let message = Message::AppendAccepted { matched };

        // If the entries and the term are on disk already, the answer need not wait for later
        // writes.
        let is_durable = matched <= self.log.durable() && self.writes.durable() == self.hard_state;
        if is_durable || self.options.bugs.has(Bug::AckBeforeSync) {
            self.send(to, message);
        } else {
            self.send_after_persist(to, message);
        }
    }

    /// Rejects an Append. The hint is the last entry that the leader may also have: the last one
    /// with an index and a term not above those of `prev`, but at least the last committed entry.
    ///
    /// `catching_up` asks the leader for a copy of the store instead of more Appends.
    fn reject_append(&mut self, to: NodeId, prev: EntryId, catching_up: bool) {
        let commit = self.log.commit();
        let commit_term = self.log.term_at(commit).unwrap_or_default();
        let committed = EntryId { index: commit, term: commit_term };

        let hint = match self.log.find_conflict(prev.index, prev.term) {
            Some(may_match) => may_match.max(committed),
            None => committed,
        };
        self.send(to, Message::AppendRejected { prev: prev.index, hint, catching_up });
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
