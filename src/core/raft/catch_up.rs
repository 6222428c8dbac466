//! Catching up: a peer that needs entries older than the log in memory gets the store by a transfer. Raft only deals with its
//! beginning and its end.
//!
//! ```text
//!   leader                                              the peer
//!   Ready::catch_up ---> [transfer of the store] ---> begin_catch_up
//!   keep_tail_for         ...                           votes by its log, answers heartbeats; applies nothing,
//!   catch_up_ended        ... at S                      rejects Appends, does not stand for election, serves no reads
//!     probes it  <---------------------------------  finish_catch_up(S)
//! ```
//!
//! The log stays as it is until the end, because votes depend on it: an entry that this node acknowledged may be committed
//! because of that acknowledgement. At the end, if the log has the entry at S, its later entries may still be valid and are kept.
//! If not, the log differs from the committed one at or before S, so no entry that it has and the store lacks was ever committed.

use crate::types::{EntryId, Index, Membership, NodeId};

use super::{Node, membership::Members, node::State};

impl Node {
    /// Must be called when a transfer begins to fill the store, never on a leader: no member is ahead of it.
    pub fn begin_catch_up(&mut self) {
        assert!(!matches!(self.state, State::Leader(_)), "a leader cannot be caught up");
        if matches!(self.state, State::Candidate(_)) {
            self.become_follower(self.hard_state.term, None);
        }
        self.catching_up = true;
        self.relaying.defers_writes = false;
    }

    /// Tells whether the store as of `at` would be ahead of this node. For a node that does not know its cluster yet, even an
    /// empty store is: a restarted leader that has yet to learn what is committed has nothing else to offer, and may wait for
    /// this very node's acknowledgement.
    pub fn is_led_further_by(&self, at: Index) -> bool {
        at > self.log.applied() || self.members.latest().is_blank()
    }

    /// The store is now durably in the state after `at`, which must be ahead of this node. `membership` belongs to that state.
    pub fn finish_catch_up(&mut self, at: EntryId, membership: Membership) {
        let applied = self.log.applied();
        assert!(self.catching_up, "a catch-up ends at {at} that never began");
        assert!(self.is_led_further_by(at.index), "a catch-up ends at {at}, {applied} was applied before");
        if self.log.holds(at) {
            self.log.skip_to(at);
        } else {
            self.log.restart_after(at);
        }
        self.members = Members::new(membership, &self.log.slice(at.index.next(), u64::MAX));
        self.members.committed_to(self.log.commit());
        if at.term > self.hard_state.term {
            self.become_follower(at.term, None);
        }
        self.catching_up = false;
        self.recover_if_whole();
        self.trim_log();
    }

    /// Leader: a peer says that this entry is committed. It may know better than the leader: an earlier leader sent it this
    /// state, and while it catches up it acknowledges nothing. Without this call the two could wait for each other for ever. A
    /// leader has every committed entry (thesis 3.6.3), so an id that is not in its log is ignored.
    pub fn learn_committed(&mut self, id: EntryId) {
        if matches!(self.state, State::Leader(_)) && id.index > self.log.commit() && self.log.holds(id) {
            self.commit_to(id.index);
            self.serve_reads();
            self.leave_if_no_voter();
        }
    }

    /// Leader: `peer` will be at `from` after a transfer. Keeps the entries after that in memory until the peer has acknowledged
    /// up to there, or is removed, or another member leads. This takes at most `tail_bytes_max` more than usual.
    pub fn keep_tail_for(&mut self, peer: NodeId, from: Index) {
        if let State::Leader(leader) = &mut self.state
            && let Some(peer) = leader.peers.get_mut(&peer)
        {
            peer.pinned = Some(from);
        }
    }

    /// Leader: the transfer to this peer has ended, successfully or not. If the peer still needs one, `Ready::catch_up` names it
    /// again.
    pub fn catch_up_ended(&mut self, peer: NodeId) {
        if let State::Leader(leader) = &mut self.state
            && let Some(peer) = leader.peers.get_mut(&peer)
        {
            peer.leave_catch_up(&self.log);
        }
    }
}
