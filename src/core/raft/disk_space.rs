//! Handles members whose disk is nearly full. While a quorum of the voters has free space, the
//! cluster continues without them, as if they were offline. A member that the leader sends no
//! entries for this reason is *paused*.
//!
//! ```text
//!   member with a full disk                         leader
//!      "disk full", after each heartbeat  ------->  pauses it: sends heartbeats, but no entries
//!      HeartbeatAck with `has_room`       ------->  sends it what it lacks
//! ```
//!
//! A paused member keeps the space that it has reserved for deletes and compactions. If the voters
//! with free space are not a quorum, the leader sends entries to all voters. It then lists the full
//! ones in [`Node::needed_despite_full`], and the caller makes the cluster reject puts.
//!
//! The leader keeps its log for a paused voter, up to `lag_bytes_max`. A voter that is further
//! behind needs a copy of the store, for which it may have no space. If the quorum depends on such
//! a voter, the leader rejects all proposals instead of letting them time out.
//!
//! A leader whose own disk is nearly full transfers leadership, if other voters with free space
//! form a quorum (see `transfer`).
//!
//! If the leader keeps sending entries, the member with the full disk lists itself in
//! [`Node::needed_despite_full`].

use solder_base::types::NodeId;

use super::fresh_copy::CopyDemand;
use super::node::RoleState;
use super::progress::{Progress, ProgressState};
use super::{Message, Node, quorum};

/// The state of this member while its disk is nearly full.
///
/// The leader does not tell a follower whether it is paused. The follower infers it from these
/// timers: if entries still arrive long after it reported the full disk, it is not paused.
#[derive(Debug, Default)]
pub(super) struct DiskFull {
    /// Ticks since the first report to the current leader.
    ticks_since_report: Option<u32>,
    /// Ticks since entries last arrived long after that report.
    ticks_since_append: Option<u32>,
}

impl Node {
    /// Must be called when free disk space drops to the reserve for deletes and compactions, and
    /// when it rises again.
    pub fn set_has_space(&mut self, has_space: bool) {
        let had_space = self.space.disk_full.is_none();
        if has_space == had_space {
            return;
        }

        self.space.disk_full = if has_space { None } else { Some(DiskFull::default()) };
        self.space.copy_demand = CopyDemand::IfBehind;
        if let RoleState::Leader(leader) = &mut self.state {
            // Skip the usual wait, so that a voter that has long had free space can take over
            // immediately.
            leader.no_space_ticks = self.options.election_ticks;
        }
        self.update_paused_peers();
    }

    /// The members that receive entries despite a nearly full disk, because the quorum needs them.
    /// A leader knows this for all voters. Any other member knows it only for itself.
    pub fn needed_despite_full(&self) -> Vec<NodeId> {
        let own_id = self.options.id;
        let RoleState::Leader(leader) = &self.state else {
            return if self.is_appending_while_full() { vec![own_id] } else { Vec::new() };
        };

        // A new leader has to hear from the others first.
        let voters = &self.members.latest().voters;
        let has_others = voters.iter().any(|id| *id != own_id);
        let is_new = leader.age_ticks < self.options.election_ticks;
        if leader.quorum_has_space || (is_new && has_others) {
            return Vec::new();
        }

        let is_full = |id: &NodeId| {
            if *id == own_id {
                self.space.disk_full.is_some()
            } else {
                leader.peers.get(id).is_some_and(|peer| peer.space.is_disk_full)
            }
        };
        voters.iter().copied().filter(is_full).collect()
    }

    /// Follower: entries have arrived within the last election timeout, despite a full disk.
    fn is_appending_while_full(&self) -> bool {
        let Some(full) = &self.space.disk_full else { return false };
        full.ticks_since_append.is_some_and(|ticks| ticks < self.options.election_ticks)
    }

    /// Leader: nothing can be committed until a voter with a full disk has received the store.
    pub fn is_blocked_by_full_disk(&self) -> bool {
        let RoleState::Leader(leader) = &self.state else { return false };
        if leader.quorum_has_space {
            return false;
        }

        let voters = &self.members.latest().voters;
        let needs_store =
            |peer: &Progress| peer.space.is_disk_full && peer.stage == ProgressState::CatchUp;
        let is_stuck = |id: NodeId| leader.peers.get(&id).is_some_and(needs_store);
        if !voters.iter().any(|id| is_stuck(*id)) {
            return false;
        }

        let can_ack = |id| id == self.options.id || (self.is_responsive(id) && !is_stuck(id));
        !quorum::has_quorum(voters, can_ack)
    }

    /// Leader: this peer gets no entries, because its disk is nearly full.
    pub fn is_peer_paused(&self, peer: NodeId) -> bool {
        self.state.peer(peer).is_some_and(|progress| progress.space.is_paused)
    }

    /// Leader: decides which peers are paused.
    ///
    /// A learner with a full disk is always paused. A voter with a full disk is paused only if the
    /// responsive voters with free space form a quorum.
    pub(super) fn update_paused_peers(&mut self) {
        let silent_ticks_max = self.silent_ticks_max();
        let RoleState::Leader(leader) = &mut self.state else { return };

        let voters = &self.members.latest().voters;
        let has_space = |id| {
            if id == self.options.id {
                return self.space.disk_full.is_none() && !self.space.is_disk_hung;
            }
            let Some(peer) = leader.peers.get(&id) else { return false };
            !peer.space.is_disk_full
                && !peer.space.is_disk_hung
                && peer.has_responded_within(silent_ticks_max)
        };
        leader.quorum_has_space = quorum::has_quorum(voters, has_space);

        for (id, peer) in &mut leader.peers {
            let is_needed = !leader.quorum_has_space && voters.contains(id);
            peer.space.is_paused = peer.space.is_disk_full && !is_needed;
        }
    }

    /// Leader: records whether a peer has free disk space.
    pub(super) fn on_disk_space_report(&mut self, from: NodeId, has_space: bool) {
        let Some(peer) = self.state.peer_mut(from) else { return };

        let is_disk_full = !has_space;
        if peer.space.is_disk_full != is_disk_full {
            peer.space.is_disk_full = is_disk_full;
            self.update_paused_peers();
        }
    }

    /// Follower: after each heartbeat, tells the leader if the disk is nearly full.
    pub(super) fn report_if_disk_full(&mut self, leader: NodeId) {
        let Some(full) = &mut self.space.disk_full else { return };
        full.ticks_since_report.get_or_insert(0);
        self.send(leader, Message::DiskFull);
    }

    /// Follower: records that entries arrived despite a full disk. Entries that arrive soon after
    /// notifying the leader do not count, since they may already have been in flight.
    pub(super) fn record_append_while_full(&mut self) {
        let grace_ticks = self.options.election_ticks.saturating_mul(2);
        if let Some(full) = &mut self.space.disk_full
            && full.ticks_since_report.is_some_and(|ticks| ticks > grace_ticks)
        {
            full.ticks_since_append = Some(0);
        }
    }

    pub(super) fn tick_disk_space(&mut self) {
        let Some(full) = &mut self.space.disk_full else { return };

        if let Some(ticks) = &mut full.ticks_since_report {
            *ticks = ticks.saturating_add(1);
        }
        if let Some(ticks) = &mut full.ticks_since_append {
            *ticks = ticks.saturating_add(1);
        }
    }

    /// Resets the full-disk timers when the leader changes, since a new leader has no report yet.
    pub(super) fn reset_disk_full_timers(&mut self) {
        if let Some(full) = &mut self.space.disk_full {
            *full = DiskFull::default();
        }
    }
}
