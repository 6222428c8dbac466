//! Log compaction and snapshots (Raft thesis 5.1). The store is the snapshot: a peer that needs
//! entries older than the in-memory log *catches up* by receiving a copy of it. This module handles
//! only the start and the end of that transfer.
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
//! serves no reads, and campaigns only as a last resort (see `additions::disk`).
//!
//! The peer keeps its log until the transfer ends, because its votes depend on the log: an entry
//! may have been committed because this node acknowledged it. At the end, if the log has the entry
//! at S, the later entries may still be valid and are kept. Otherwise the log diverges from the
//! committed log at or before S. It then has no committed entry that the store lacks, and is
//! discarded.

use solder_base::types::{EntryId, Index, Lineage, Membership, NodeId};

use super::Node;
use crate::state::members::MembershipTracker;
use crate::state::role::RoleState;

impl Node {
    /// Drops old entries from memory.
    pub(super) fn trim_log(&mut self) {
        let pins = self.tail.pins(&self.state, self.relay.source.oldest_sent());
        self.state.log.trim(self.state.options.tail_bytes_max, &pins);
    }

    /// Must be called when a transfer starts to fill the store. Panics on a leader, since no member
    /// is ahead of it.
    pub fn begin_catch_up(&mut self) {
        assert!(!self.state.is_leader(), "a leader cannot be caught up");

        if self.state.is_candidate() {
            self.forget_leader();
        }

        self.state.catching_up = true;
        self.relay.stop_deferring_writes();
    }

    /// Returns whether a store at index `at` is of use to this node: it is ahead, or it is level
    /// and this node has no usable store. An idle leader has nothing else to offer. Nor has a
    /// restarted leader that needs this node's acknowledgement to learn the commit index.
    pub fn would_advance_to(&self, at: Index) -> bool {
        at > self.state.log.applied() || (at == self.state.log.applied() && self.state.catching_up)
    }

    /// Ends a catch-up. The store is durable at `at`, which must not be behind this node.
    /// `membership` and `lineage` are as of `at`.
    pub fn finish_catch_up(&mut self, at: EntryId, membership: Membership, lineage: &Lineage) {
        let applied = self.state.log.applied();
        assert!(self.state.catching_up, "a catch-up ends at {at} that never began");
        assert!(
            self.would_advance_to(at.index),
            "a catch-up ends at {at}, {applied} was applied before"
        );

        // A late chunk can reach a member that has campaigned since. Its log may change now.
        if self.state.is_leader() || self.state.is_candidate() {
            self.forget_leader();
        }

        if self.state.log.contains(at) {
            self.state.log.skip_to(at, lineage);
        } else {
            self.state.log.restart_after(at, lineage);
        }

        // The entries that were kept may change the membership further.
        let kept = self.state.log.slice(at.index.next(), u64::MAX);
        self.state.members = MembershipTracker::new(membership, &kept);
        self.state.members.committed_to(self.state.log.commit());

        if at.term > self.term() {
            self.become_follower(at.term, None);
        }

        self.state.catching_up = false;
        self.disk.set_store_damaged(false);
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
        if self.state.is_leader()
            && id.index > self.state.log.commit()
            && self.state.log.contains(id)
        {
            self.commit_as_leader(id.index);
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
        if let RoleState::Leader(leader) = &mut self.state.role
            && let Some(peer) = leader.peers.get_mut(&peer)
        {
            peer.leave_catch_up(&self.state.log);
        }
    }
}
