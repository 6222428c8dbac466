//! The leader appends entries, sends them and counts acknowledgements (Raft thesis 3.5, 3.6.2). It
//! also sends heartbeats, and steps down when a quorum stops responding (6.2).
//!
//! The leader's disk counts towards a quorum like that of any voter, and is not required. Appends
//! are sent before the leader's own sync, and a quorum of other members can commit without it
//! (10.2.1).

use solder_base::types::{Bug, Entry, EntryId, Index, NodeId, Payload};

use super::Node;
use crate::state::progress::Progress;
use crate::state::role::{Leadership, RoleState};
use crate::state::{State, quorum};
use crate::{Message, Notice, Options, RejectReason};

/// Idle voters may skip every other heartbeat response only if an election timeout has at least
/// this many rounds. That leaves five responses for each quorum check.
const ROUNDS_PER_TIMEOUT_TO_SKIP: u32 = 10;

// Replication.
impl Node {
    /// Appends a proposal, unless a leadership transfer, a full disk or a memory limit prevents it.
    pub(super) fn append_proposal(&mut self, payload: Payload) -> Result<(), RejectReason> {
        let leader = self.state.leadership().ok_or(RejectReason::NotLeader)?;
        if leader.transfer.is_some() || self.is_caretaker() {
            // Nothing was appended, and there will soon be another leader to ask.
            return Err(RejectReason::LeaderChanged);
        }
        self.disk.check_proposal(&self.state)?;

        let entry = Entry { id: self.next_entry_id(), payload };
        if !self.fits_in_memory(entry.weight_bytes()) {
            return Err(RejectReason::TooManyRequests);
        }

        self.append(entry.payload);
        Ok(())
    }

    /// Checks the memory limits for uncommitted entries, and for entries that are not applied or
    /// not durable yet. Each limit admits an entry of any size if nothing else counts against it.
    fn fits_in_memory(&self, bytes: u64) -> bool {
        let State { log, options, .. } = &self.state;
        let fits = |used: u64, max| used == 0 || used.saturating_add(bytes) <= max;
        fits(log.uncommitted_bytes(), options.uncommitted_bytes_max)
            && fits(log.pending_bytes(), options.pending_bytes_max())
    }

    fn next_entry_id(&self) -> EntryId {
        EntryId { term: self.term(), index: self.last().index.next() }
    }

    pub(super) fn append(&mut self, payload: Payload) {
        let entry = Entry { id: self.next_entry_id(), payload };
        self.state.members.appended(&entry);
        self.state.log.append(entry);
    }

    /// The only voter sends only committed entries, so that a learner stores each entry together
    /// with the fact that it is committed. Otherwise, after a power cut on both boards, a write
    /// that the voter's disk has lost would look like an unfinished write, and be overwritten.
    fn last_to_send(&self) -> Index {
        if self.state.is_sole_voter() && !self.state.options.bugs.has(Bug::SoleVoterSendsEarly) {
            self.commit()
        } else {
            self.last().index
        }
    }

    /// Returns whether `maybe_start_round` or `replicate` has something to do.
    pub(super) fn has_leader_messages(&self) -> bool {
        let Some(leader) = self.state.leadership() else { return false };
        let State { log, options, .. } = &self.state;

        let limit = self.last_to_send();
        let needs_message = |peer: &Progress| {
            peer.needs_catch_up(log)
                || peer.wants_append(log, limit, options.window_bytes)
                || peer.needs_commit_update(log)
        };
        leader.reads.needs_round() || leader.peers.values().any(needs_message)
    }

    /// Sends each peer the entries that its window allows, or just the new commit index. Reports
    /// peers that need a copy of the store.
    pub(super) fn replicate(&mut self) {
        let limit = self.last_to_send();
        let State { role: RoleState::Leader(leader), log, options, .. } = &mut self.state else {
            return;
        };

        let mut messages = Vec::new();
        for (&id, peer) in &mut leader.peers {
            if peer.needs_catch_up(log) {
                peer.enter_catch_up();
                self.out.catch_up.push(id);
            }
            while let Some(append) = peer.take_append(log, limit, options) {
                messages.push((id, append));
            }
            if peer.needs_commit_update(log) {
                messages.push((id, peer.heartbeat(log, None)));
            }
        }
        self.send_all(messages);
    }

    fn send_all(&mut self, messages: Vec<(NodeId, Message)>) {
        for (to, message) in messages {
            self.send(to, message);
        }
    }

    /// Records that a peer has responded, and returns its progress.
    pub(super) fn mark_active(&mut self, id: NodeId) -> Option<&mut Progress> {
        let peer = self.state.peer_mut(id)?;
        peer.mark_active();
        Some(peer)
    }

    pub(super) fn on_append_accepted(&mut self, from: NodeId, matched: Index) {
        let last = self.last().index;
        let Some(peer) = self.mark_active(from) else { return };
        if matched > last {
            // This leader cannot have sent that entry.
            return;
        }

        let lost = peer.on_accepted(matched);
        self.report_lost_entries(from, lost);

        self.advance_commit();
        self.maybe_send_timeout_now();
        self.trim_log();
    }

    /// Handles a rejected Append. With `catching_up`, the peer asks for a copy of the store.
    pub(super) fn on_append_rejected(
        &mut self,
        from: NodeId,
        prev: Index,
        hint: EntryId,
        catching_up: bool,
    ) {
        let RoleState::Leader(leader) = &mut self.state.role else { return };
        let Some(peer) = leader.peers.get_mut(&from) else { return };
        peer.mark_active();

        if !catching_up {
            let lost = peer.on_rejected(prev, hint, &self.state.log);
            self.report_lost_entries(from, lost);
        } else if peer.is_current_rejection(prev) {
            peer.enter_catch_up();
            self.out.catch_up.push(from);
        }
    }

    /// Emits a notice if the peer no longer has the entries that it had acknowledged up to `lost`.
    fn report_lost_entries(&mut self, peer: NodeId, lost: Option<Index>) {
        if let Some(acknowledged) = lost
            && acknowledged > Index(0)
        {
            self.out.notices.push(Notice::PeerLostEntries { peer, acknowledged });
        }
    }

    /// Commits what a majority of the voters holds durably. This board's own disk is one of them.
    pub(super) fn advance_commit(&mut self) {
        let Some(leader) = self.state.leadership() else { return };

        let durable_on = |id| {
            if id == self.id() {
                self.state.log.durable()
            } else {
                leader.peers.get(&id).map_or(Index(0), |peer| peer.matched)
            }
        };
        let reached = quorum::quorum_value(self.state.voters(), durable_on).unwrap_or_default();

        // Thesis 3.6.2: only entries of the leader's own term are committed by counting copies, and
        // with them all earlier ones.
        let is_own_term =
            reached >= leader.term_start || self.state.options.bugs.has(Bug::CommitOlderTerm);
        if reached > self.commit() && is_own_term {
            self.commit_as_leader(reached);
        }
    }

    pub(super) fn commit_as_leader(&mut self, index: Index) {
        self.commit_to(index);
        self.serve_reads();
        // The newly committed entries may remove or demote this leader.
        self.maybe_step_down();
    }
}

// Heartbeats.
impl Node {
    pub(super) fn tick_leader(&mut self) {
        if self.state.elapsed_ticks >= self.state.options.election_ticks {
            self.state.elapsed_ticks = 0;
            let has_quorum = self.check_quorum();
            if !has_quorum {
                self.forget_leader();
                return;
            }
        }

        self.tick_transfer();
        self.tick_hand_over();

        let RoleState::Leader(leader) = &mut self.state.role else { return };
        leader.count_tick();
        if leader.heartbeat_elapsed_ticks >= self.state.options.heartbeat_ticks {
            self.start_round();
        }

        self.update_paused_peers();
        self.tick_learners();
    }

    /// The quorum check of thesis 6.2. Returns whether a quorum responded in the last election
    /// timeout, and starts the next period. A member with a hung disk does not count.
    ///
    /// A peer that is reported as lost (`peer_lost`) still counts for the current period. Its link
    /// may only have dropped briefly, and the leader would step down needlessly. A leader without a
    /// quorum is harmless for one timeout: it commits nothing and confirms no reads.
    fn check_quorum(&mut self) -> bool {
        let own_id = self.id();
        let State { role: RoleState::Leader(leader), members, .. } = &mut self.state else {
            return false;
        };

        let is_active = |id| {
            if id == own_id {
                return !self.disk.is_hung() || members.latest().members().eq([own_id]);
            }
            leader.peers.get(&id).is_some_and(|peer| peer.is_active && !peer.disk.is_hung())
        };
        let has_quorum = quorum::has_quorum(&members.latest().voters, is_active);

        for peer in leader.peers.values_mut() {
            if !peer.is_active {
                peer.disk.on_silence();
            }
            peer.is_active = false;
        }
        has_quorum
    }

    pub(super) fn maybe_start_round(&mut self) {
        if self.state.leadership().is_some_and(|leader| leader.reads.needs_round()) {
            self.start_round();
        }
    }

    /// Starts a round of heartbeats. It goes to the voters only, since other responses do not
    /// count.
    ///
    /// Responses cause most of an idle leader's wake-ups. So an idle voter that has answered the
    /// previous round gets a `CommitUpdate`, which needs no response. It must answer all later
    /// rounds until a response arrives.
    fn start_round(&mut self) {
        let Options { election_ticks, heartbeat_ticks, .. } = self.state.options;
        let State { role: RoleState::Leader(leader), log, members, .. } = &mut self.state else {
            return;
        };
        leader.heartbeat_elapsed_ticks = 0;
        let round = leader.reads.start_round();

        let is_settled = leader.age_ticks > election_ticks;
        let has_spare_rounds = election_ticks / heartbeat_ticks >= ROUNDS_PER_TIMEOUT_TO_SKIP;
        let may_skip = is_settled && has_spare_rounds && leader.reads.len() == 0;

        let mut heartbeats = Vec::new();
        for (&id, peer) in leader.peers.iter_mut().filter(|(id, _)| members.is_voter(**id)) {
            let acked_previous = peer.round + 1 == round;
            let is_idle = acked_previous && peer.disk.is_available() && peer.is_up_to_date(log);
            let round_to_ack = if may_skip && is_idle { None } else { Some(round) };
            heartbeats.push((id, peer.heartbeat(log, round_to_ack)));
        }
        self.send_all(heartbeats);
    }

    /// Sends heartbeats to learners. An up-to-date learner only needs to know the leader, so it
    /// gets one per half election timeout. At the full rate, a hundred learners would dominate idle
    /// traffic. These heartbeats reuse the number of the latest round.
    fn tick_learners(&mut self) {
        let idle_interval = self.state.options.learner_heartbeat_ticks();
        let busy_interval = self.state.options.heartbeat_ticks;
        let State { role: RoleState::Leader(leader), log, members, .. } = &mut self.state else {
            return;
        };
        let round = leader.reads.latest_round();

        let mut heartbeats = Vec::new();
        for (&id, peer) in leader.peers.iter_mut().filter(|(id, _)| !members.is_voter(**id)) {
            let is_idle = peer.disk.is_paused() || peer.is_up_to_date(log);
            let interval = if is_idle { idle_interval } else { busy_interval };

            peer.heartbeat_elapsed = peer.heartbeat_elapsed.saturating_add(1);
            if peer.heartbeat_elapsed >= interval {
                peer.heartbeat_elapsed = 0;
                heartbeats.push((id, peer.heartbeat(log, round)));
            }
        }
        self.send_all(heartbeats);
    }

    /// Any response shows that the peer is running. Only a response to a round that this leader has
    /// started also confirms reads, reports disk space, and shows that the peer counts towards a
    /// quorum.
    pub(super) fn on_heartbeat_ack(&mut self, from: NodeId, round: u64, has_space: bool) {
        let Some(leader) = self.state.leadership() else { return };
        let is_started = leader.reads.has_started(round);
        let Some(peer) = self.mark_active(from) else { return };
        if !is_started {
            return;
        }

        peer.round = peer.round.max(round);
        peer.is_rolled_back = false;
        peer.on_heartbeat_ack();
        peer.disk.on_heartbeat_ack(has_space);

        if has_space {
            self.set_peer_disk_full(from, false);
        }
        self.serve_reads();
    }

    /// Cleans up after losing leadership, and rejects the waiting reads. Proposals in the log get
    /// no response, because a later leader may still commit them.
    pub(super) fn on_step_down(&mut self, leadership: Leadership) {
        for (from, id) in leadership.reads.into_waiting() {
            let is_certain = true;
            self.reject(from, id, RejectReason::LeaderChanged, is_certain);
        }

        self.relay.on_step_down();
        self.trim_log();
    }
}
