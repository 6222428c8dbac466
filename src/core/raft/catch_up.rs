//! Catch-up, the equivalent of Raft's snapshot installation. A peer that needs entries older than
//! the in-memory log receives a copy of the store. This module handles only the start and the end
//! of that transfer.
//!
//! ```text
//!   leader                                            the peer
//!   Ready::catch_up ---> [transfer of the store] ---> begin_catch_up
//!   pin_log_for           ...
//!   catch_up_ended        ... at entry S
//!     probes it  <----------------------------------- finish_catch_up(S)
//! ```
//!
//! During the transfer, the peer votes and answers heartbeats. It applies nothing, rejects Appends,
//! serves no reads, and campaigns only as a last resort (see `damaged_store`).
//!
//! The peer keeps its log until the transfer ends, because its votes depend on the log: an entry
//! may have been committed because this node acknowledged it. At the end, if the log has the entry
//! at S, the later entries may still be valid and are kept. Otherwise the log diverges from the
//! committed log at or before S. It then has no committed entry that the store lacks, and is
//! discarded.

use solder_base::types::{EntryId, Index, Lineage, Membership, NodeId};

use super::Node;
use super::membership::MembershipTracker;

impl Node {
    /// Must be called when a transfer starts to fill the store. Panics on a leader, since no member
    /// is ahead of it.
    pub fn begin_catch_up(&mut self) {
        assert!(!self.state.is_leader(), "a leader cannot be caught up");

        if self.state.is_candidate() {
            self.become_follower(self.hard_state.term, None);
        }

        self.follower.catching_up = true;
        // Entries relayed by another member no longer wait for the next tick to be written.
        self.relay.defers_writes = false;
    }

    /// Returns whether a store at index `at` is of use to this node: it is ahead, or it is level
    /// and this node has no usable store. An idle leader has nothing else to offer. Nor has a
    /// restarted leader that needs this node's acknowledgement to learn the commit index.
    pub fn would_advance_to(&self, at: Index) -> bool {
        at > self.log.applied() || (at == self.log.applied() && self.follower.catching_up)
    }

    /// Ends a catch-up. The store is durable at `at`, which must not be behind this node.
    /// `membership` and `lineage` are as of `at`.
    pub fn finish_catch_up(&mut self, at: EntryId, membership: Membership, lineage: &Lineage) {
        let applied = self.log.applied();
        assert!(self.follower.catching_up, "a catch-up ends at {at} that never began");
        assert!(
            self.would_advance_to(at.index),
            "a catch-up ends at {at}, {applied} was applied before"
        );

        // A late chunk can reach a member that has campaigned since. Its log may change now.
        if self.state.is_leader() || self.state.is_candidate() {
            self.become_follower(self.hard_state.term, None);
        }

        if self.log.contains(at) {
            self.log.skip_to(at, lineage);
        } else {
            self.log.restart_after(at, lineage);
        }

        // The entries that were kept may change the membership further.
        let kept = self.log.slice(at.index.next(), u64::MAX);
        self.members = MembershipTracker::new(membership, &kept);
        self.members.committed_to(self.log.commit());

        if at.term > self.hard_state.term {
            self.become_follower(at.term, None);
        }

        self.follower.catching_up = false;
        self.follower.is_store_damaged = false;
        // If this node had lost acknowledged writes, the transfer may have restored them.
        self.maybe_finish_recovery();
        self.trim_log();
    }

    /// Leader: handles a peer's report that this entry is committed.
    ///
    /// The peer may know more than the leader, if an earlier leader sent it that state. It
    /// acknowledges nothing while it catches up, so without this call the two could deadlock. A
    /// leader has every committed entry (thesis 3.6.3), so an ID that is not in its log is ignored.
    pub fn learn_committed(&mut self, id: EntryId) {
        if self.state.is_leader() && id.index > self.log.commit() && self.log.contains(id) {
            self.commit_to(id.index);
            self.serve_reads();
            // The newly committed entries may remove or demote this leader.
            self.maybe_step_down();
        }
    }

    /// Leader: keeps the entries after `from` in memory for a peer whose transfer will end at
    /// `from`. They are released when the peer acknowledges `from` or is removed, or the leader
    /// changes. This costs at most `tail_bytes_max` extra.
    pub fn pin_log_for(&mut self, peer: NodeId, from: Index) {
        if let Some(peer) = self.state.peer_mut(peer) {
            peer.pinned = Some(from);
        }
    }

    /// Leader: the transfer to this peer has ended, successfully or not. If the peer still needs
    /// one, `Ready::catch_up` names it again.
    pub fn catch_up_ended(&mut self, peer: NodeId) {
        if let Some(peer) = self.state.peer_mut(peer) {
            peer.leave_catch_up(&self.log);
        }
    }
}
