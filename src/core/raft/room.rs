//! Handles members whose disk is nearly full. While a quorum of the voters has free space, the cluster continues
//! without them, as if they were offline. A member that the leader sends no entries for this reason is *paused*.
//!
//! ```text
//!   member with a full disk                         leader
//!      "disk full", after each heartbeat  ------->  sends it heartbeats, and no entries: it is paused
//!      HeartbeatAck with `has_room`       ------->  sends it what it lacks
//! ```
//!
//! A paused member keeps the space that it has reserved for deletes and compactions. If the voters with free space are
//! not a quorum, the leader sends entries to all voters. It then lists the full ones in [`Node::overfilled`], and the
//! caller makes the cluster reject puts.
//!
//! The leader keeps its log for a paused voter, up to `lag_bytes_max`. A voter that is further behind needs a copy of
//! the store, for which it may have no space. If the quorum depends on such a voter, the leader rejects all proposals
//! instead of letting them time out.
//!
//! A leader whose own disk is nearly full transfers leadership, if other voters with free space form a quorum (see
//! `transfer`).
//!
//! A leader that runs version 0.1 ignores the message and keeps sending entries. The member with the full disk
//! then lists itself in [`Node::overfilled`].

use solder_base::types::{EntryId, Index, NodeId};

use super::{Message, Node, node::State, progress::Stage, quorum};

/// A member rejects an Append with this `prev` to report that its disk is nearly full. A real rejection never has this
/// value, since all logs match at index 0.
pub(super) const NO_ROOM: Index = Index(0);

/// The state of this member while its disk is nearly full.
#[derive(Debug, Default)]
pub(super) struct Full {
    /// Ticks since the current leader was first told.
    told_ticks: Option<u32>,
    /// Ticks since entries last arrived even though the leader had been told long before.
    fed_ticks: Option<u32>,
}

impl Node {
    /// Must be called when free disk space drops to the reserve for deletes and compactions, and when it rises again.
    pub fn set_room(&mut self, has_room: bool) {
        if has_room == self.full.is_none() {
            return;
        }
        self.full = (!has_room).then(Full::default);
        if let State::Leader(leader) = &mut self.state {
            // Skip the usual wait, so that a voter that has long had free space can take over immediately.
            leader.closed_ticks = self.options.election_ticks;
        }
        self.weigh_room();
    }

    /// The members that receive entries despite a nearly full disk, because the quorum needs them. A leader knows this
    /// for all voters. Any other member knows it only for itself.
    pub fn overfilled(&self) -> Vec<NodeId> {
        let own = self.options.id;
        let State::Leader(leader) = &self.state else {
            let is_fed =
                |full: &Full| full.fed_ticks.is_some_and(|ticks| ticks < self.options.election_ticks);
            return self.full.iter().filter(|full| is_fed(full)).map(|_| own).collect();
        };
        let voters = &self.members.latest().voters;
        // A new leader has to hear from the others first.
        let is_new = leader.age_ticks < self.options.election_ticks && voters.iter().any(|id| *id != own);
        if leader.has_roomy_majority || is_new {
            return Vec::new();
        }
        let is_full = |id: &NodeId| match *id == own {
            true => self.full.is_some(),
            false => leader.peers.get(id).is_some_and(|peer| peer.is_full),
        };
        voters.iter().copied().filter(is_full).collect()
    }

    /// Leader: nothing can be committed until a voter with a full disk has received the store.
    pub fn is_blocked_by_full_disk(&self) -> bool {
        let State::Leader(leader) = &self.state else { return false };
        let voters = &self.members.latest().voters;
        let is_stuck =
            |id| leader.peers.get(&id).is_some_and(|peer| peer.is_full && peer.stage == Stage::CatchUp);
        !leader.has_roomy_majority
            && voters.iter().any(|id| is_stuck(*id))
            && !quorum::holds(voters, |id| id == self.options.id || self.hears(id) && !is_stuck(id))
    }

    /// Leader: this peer gets no entries, because its disk is nearly full.
    pub fn spares(&self, peer: NodeId) -> bool {
        self.state.peer(peer).is_some_and(|progress| progress.is_spared)
    }

    /// Leader: decides which peers are paused.
    pub(super) fn weigh_room(&mut self) {
        let (own, own_room) = (self.options.id, self.full.is_none());
        let patience_ticks = self.options.election_ticks.saturating_mul(2);
        let voters = &self.members.latest().voters;
        let State::Leader(leader) = &mut self.state else { return };
        let has_room = |id| match leader.peers.get(&id) {
            _ if id == own => own_room,
            Some(peer) => !peer.is_full && peer.silent_ticks.is_some_and(|ticks| ticks <= patience_ticks),
            None => false,
        };
        leader.has_roomy_majority = quorum::holds(voters, has_room);
        for (id, peer) in &mut leader.peers {
            peer.is_spared = peer.is_full && (leader.has_roomy_majority || !voters.contains(id));
        }
    }

    /// Leader: records whether a peer has free disk space.
    pub(super) fn hears_of_room(&mut self, from: NodeId, has_room: bool) {
        let Some(peer) = self.state.peer_mut(from) else { return };
        if peer.is_full == has_room {
            peer.is_full = !has_room;
            self.weigh_room();
        }
    }

    /// Follower: after each heartbeat, tells the leader if the disk is nearly full.
    pub(super) fn say_if_full(&mut self, leader: NodeId) {
        let Some(full) = &mut self.full else { return };
        full.told_ticks.get_or_insert(0);
        let hint = EntryId::default();
        self.say(leader, Message::AppendRejected { prev: NO_ROOM, hint, catching_up: false });
    }

    /// Follower: records that entries arrived despite a full disk. Entries that arrive soon after the leader was told
    /// do not count, since they may already have been in flight.
    pub(super) fn is_fed(&mut self) {
        let patience_ticks = self.options.election_ticks.saturating_mul(2);
        if let Some(full) = &mut self.full
            && full.told_ticks.is_some_and(|ticks| ticks > patience_ticks)
        {
            full.fed_ticks = Some(0);
        }
    }

    pub(super) fn tick_room(&mut self) {
        if let Some(Full { told_ticks, fed_ticks }) = &mut self.full {
            for ticks in [told_ticks, fed_ticks].into_iter().flatten() {
                *ticks = ticks.saturating_add(1);
            }
        }
    }

    /// Resets the full-disk timers when the leader changes, since a new leader has not been told yet.
    pub(super) fn forget_who_knows_of_room(&mut self) {
        self.full = self.full.take().map(|_| Full::default());
    }
}
