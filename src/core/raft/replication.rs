//! Decides how a follower responds to an Append (Raft thesis 3.5). `log_merge` changes the log, and
//! `follower` handles heartbeats.
//!
//! An Append is accepted if the log has `prev`, the entry before its first one. A rejection carries
//! a hint at where the logs may match. For a follower whose log ends at entry 5:
//!
//! ```text
//!   Append { prev: 8, entries: [9] }     -->  AppendRejected { hint: 5 }
//!   Append { prev: 5, entries: 6..=9 }   -->  sync, then AppendAccepted { matched: 9 }
//! ```
//!
//! A member that is *catching up* needs a copy of the store (Raft's snapshot), and accepts no
//! Append.

use solder_base::types::{Bug, Entry, EntryId, Index, NodeId};

use super::log_merge::is_valid_append;
use super::node::INDEX_MAX;
use super::{Message, Node};

/// What a follower needs instead of the Append that it rejects.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Need {
    EarlierEntries,
    StoreCopy,
}

impl Node {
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
        if !is_following || !self.check_against_committed(from, prev, &entries) {
            return;
        }

        // A member that is recovering lost entries no longer needs to ask for them.
        self.record_append();
        self.follower.leader_commit = self.follower.leader_commit.max(commit.min(INDEX_MAX));

        if self.is_catch_up_suspended() {
            return;
        }
        if self.follower.catching_up || self.wants_fresh_copy() {
            self.reject_append(from, prev, Need::StoreCopy);
            return;
        }

        let (prev, entries) = self.skip_committed(prev, entries);
        if !self.log.contains(prev) {
            // A leader that keeps repeating this Append relies on entries that this disk has lost.
            let is_leader_stuck = self.count_repeated_probe(from, prev.index);
            let need = if is_leader_stuck { Need::StoreCopy } else { Need::EarlierEntries };
            self.reject_append(from, prev, need);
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
            // If the disk is nearly full, note that the leader still sends entries.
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

    /// Acknowledges once both the entries and the current term are durable. A node that forgot the
    /// term could let an older leader replace entries that it acknowledged to the newer one.
    fn ack_append(&mut self, to: NodeId, matched: Index) {
        let message = Message::AppendAccepted { matched };

        let is_durable = matched <= self.log.durable() && self.writes.durable() == self.hard_state;
        // Tests turn on the deliberate fault to show that they detect it.
        if is_durable || self.options.bugs.has(Bug::AckBeforeSync) {
            self.send(to, message);
        } else {
            self.send_after_persist(to, message);
        }
    }

    /// Rejects an Append. The hint is the last entry that the leader may also have: the last one
    /// with an index and a term not above those of `prev`, but at least the last committed entry.
    fn reject_append(&mut self, to: NodeId, prev: EntryId, need: Need) {
        let committed = self.log.committed();
        let hint = match self.log.find_conflict(prev.index, prev.term) {
            Some(may_match) => may_match.max(committed),
            None => committed,
        };
        let catching_up = need == Need::StoreCopy;
        self.send(to, Message::AppendRejected { prev: prev.index, hint, catching_up });
    }
}
