//! The leader appends entries, sends them and counts acknowledgements (Raft thesis 3.5, 3.6.2,
//! 6.2).
//!
//! The leader's disk counts towards a quorum like that of any voter, and is not required. Appends
//! are sent before the leader's own sync, and a quorum of other members can commit without it. A
//! single voter commits when its own disk has the entry, and only then sends it to its learners.
//!
//! The leader also sends heartbeats, and steps down when a quorum stops responding. Heartbeats go
//! out in numbered *rounds*, and a round that a quorum has answered confirms the reads that waited
//! for it (see `reads`). A learner with a *source* gets its entries from that member instead of the
//! leader (see `relay`). A *paused* peer gets no entries, because its disk is nearly full.

use std::collections::BTreeMap;

use solder_base::types::{Bug, Entry, EntryId, Index, NodeId, Payload};

use super::node::RoleState;
use super::progress::{Progress, ProgressState};
use super::proposals::SeenProposals;
use super::reads::ReadQueue;
use super::relay::RelayTree;
use super::rollback::is_sole_voter;
use super::transfer::LeaderTransfer;
use super::{Node, Notice, Options, RejectReason, quorum};

/// Idle voters may skip every other heartbeat response only if an election timeout has at least
/// this many rounds. That leaves five responses for each quorum check.
const ROUNDS_PER_TIMEOUT_TO_SKIP: u32 = 10;

/// The state that a node has only while it leads.
#[derive(Debug, Default)]
pub(super) struct Leader {
    /// All other members, except the learners that `tree` has given a source.
    pub(super) peers: BTreeMap<NodeId, Progress>,
    pub(super) tree: RelayTree,
    pub(super) reads: ReadQueue,
    /// The forwarded proposals of this term, so that a duplicate is not appended again.
    pub(super) proposals: SeenProposals,
    /// The index of the first entry of this term. Once it is committed, so is everything that
    /// earlier leaders committed.
    pub(super) term_start: Index,
    pub(super) transfer: Option<LeaderTransfer>,
    /// Ticks for which this board has had no space for proposals. Reset at each attempt to transfer
    /// leadership for that reason.
    pub(super) no_space_ticks: u32,
    /// Ticks since it was elected.
    pub(super) age_ticks: u32,
    /// A quorum of the voters is reachable and has free disk space.
    pub(super) quorum_has_space: bool,
    heartbeat_elapsed_ticks: u32,
}

impl Leader {
    pub(super) fn new(term_start: Index) -> Leader {
        Leader { term_start, ..Leader::default() }
    }

    /// Advances the counters of elapsed time by one tick.
    fn count_tick(&mut self) {
        self.age_ticks = self.age_ticks.saturating_add(1);
        self.heartbeat_elapsed_ticks += 1;

        for peer in self.peers.values_mut() {
            if let Some(ticks) = &mut peer.silent_ticks {
                *ticks = ticks.saturating_add(1);
            }
        }
    }
}

impl Node {
    /// Appends a proposal, unless a leadership transfer, a full disk or a memory limit prevents it.
    pub(super) fn append_proposal(&mut self, payload: Payload) -> Result<(), RejectReason> {
        let RoleState::Leader(leader) = &self.state else { return Err(RejectReason::NotLeader) };
        if leader.transfer.is_some() || self.is_caretaker() {
            // Nothing was appended, and there will soon be another leader to ask.
            return Err(RejectReason::LeaderChanged);
        }

        if self.space.is_disk_hung {
            return Err(RejectReason::TooManyRequests);
        }
        if let Some(reason) = self.space.reject_reason {
            // If another voter can take over, return a retryable error.
            if self.successor_with_space().is_some() {
                return Err(RejectReason::TooManyRequests);
            }
            return Err(reason);
        }
        if self.is_blocked_by_full_disk() {
            return Err(RejectReason::NoSpace);
        }

        let entry = Entry { id: self.next_entry_id(), payload };
        if !self.fits_in_memory(entry.weight_bytes()) {
            return Err(RejectReason::TooManyRequests);
        }

        self.append(entry.payload);
        Ok(())
    }

    /// Checks the memory limits for uncommitted entries and for *pinned* entries, which are not
    /// applied or not durable yet. Each limit admits an entry of any size if nothing else counts
    /// against it.
    fn fits_in_memory(&self, bytes: u64) -> bool {
        let fits = |used: u64, max| used == 0 || used.saturating_add(bytes) <= max;
        fits(self.log.uncommitted_bytes(), self.options.uncommitted_bytes_max)
            && fits(self.log.pinned_bytes(), self.pinned_bytes_max())
    }

    fn next_entry_id(&self) -> EntryId {
        EntryId { term: self.hard_state.term, index: self.log.last().index.next() }
    }

    pub(super) fn append(&mut self, payload: Payload) {
        let entry = Entry { id: self.next_entry_id(), payload };
        self.members.appended(&entry);
        self.log.append(entry);
    }

    pub(super) fn tick_leader(&mut self) {
        if self.election.elapsed_ticks >= self.options.election_ticks {
            self.election.elapsed_ticks = 0;
            let has_quorum = self.check_quorum();
            if !has_quorum {
                self.become_follower(self.hard_state.term, None);
                return;
            }
        }

        self.tick_transfer();
        self.tick_no_space_transfer();
        if self.is_caretaker() {
            self.tick_caretaker();
        }

        let RoleState::Leader(leader) = &mut self.state else { return };
        leader.count_tick();
        if leader.heartbeat_elapsed_ticks >= self.options.heartbeat_ticks {
            self.start_round();
        }

        self.update_paused_peers();
        self.tick_learners();
    }

    /// The quorum check of thesis 6.2. Returns whether a quorum responded in the last election
    /// timeout, and starts the next period.
    ///
    /// A peer that is reported as lost (`peer_lost`) still counts for the current period. Its link
    /// may only have dropped briefly, and the leader would step down needlessly. A leader without a
    /// quorum is harmless for one timeout: it commits nothing and confirms no reads.
    fn check_quorum(&mut self) -> bool {
        let own_id = self.options.id;
        let RoleState::Leader(leader) = &mut self.state else { return false };

        let is_alone = self.members.latest().members().eq([own_id]);
        let is_active = |id| {
            if id == own_id {
                return is_alone || !self.space.is_disk_hung;
            }
            leader.peers.get(&id).is_some_and(|peer| peer.is_active && !peer.space.is_disk_hung)
        };
        let has_quorum = quorum::has_quorum(&self.members.latest().voters, is_active);

        for peer in leader.peers.values_mut() {
            // A silent peer's last report of free space is out of date.
            if !peer.is_active {
                peer.space.is_available = false;
            }
            peer.is_active = false;
        }
        has_quorum
    }

    pub(super) fn maybe_start_round(&mut self) {
        if let RoleState::Leader(leader) = &self.state
            && leader.reads.needs_round()
        {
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
        let RoleState::Leader(leader) = &mut self.state else { return };
        leader.heartbeat_elapsed_ticks = 0;
        let round = leader.reads.start_round();

        let Options { election_ticks, heartbeat_ticks, .. } = self.options;
        let is_settled = leader.age_ticks > election_ticks;
        let has_spare_rounds = election_ticks / heartbeat_ticks >= ROUNDS_PER_TIMEOUT_TO_SKIP;
        let may_skip = is_settled && has_spare_rounds && leader.reads.len() == 0;

        let mut heartbeats = Vec::new();
        for (&id, peer) in &mut leader.peers {
            if !self.members.is_voter(id) {
                continue;
            }

            let answered_previous = peer.round + 1 == round;
            let is_idle =
                answered_previous && peer.space.is_available && peer.is_up_to_date(&self.log);
            let round_to_answer = if may_skip && is_idle { None } else { Some(round) };
            heartbeats.push((id, peer.heartbeat(&self.log, round_to_answer)));
        }
        self.send_all(heartbeats);
    }

    /// Sends heartbeats to learners. An up-to-date learner only needs to know the leader, so it
    /// gets one per half election timeout. At the full rate, a hundred learners would dominate idle
    /// traffic. These heartbeats reuse the number of the latest round.
    fn tick_learners(&mut self) {
        let idle_interval = self.learner_heartbeat_ticks();
        let RoleState::Leader(leader) = &mut self.state else { return };
        let round = leader.reads.latest_round();

        let mut heartbeats = Vec::new();
        for (&id, peer) in &mut leader.peers {
            if self.members.is_voter(id) {
                continue;
            }

            let is_idle = peer.space.is_paused || peer.is_up_to_date(&self.log);
            let interval = if is_idle { idle_interval } else { self.options.heartbeat_ticks };

            peer.heartbeat_elapsed = peer.heartbeat_elapsed.saturating_add(1);
            if peer.heartbeat_elapsed >= interval {
                peer.heartbeat_elapsed = 0;
                heartbeats.push((id, peer.heartbeat(&self.log, round)));
            }
        }
        self.send_all(heartbeats);
    }

    /// Leader: a learner that has just connected gets a heartbeat at the next tick, so that it
    /// learns of the leader immediately.
    pub(super) fn schedule_heartbeat(&mut self, id: NodeId) {
        if let Some(peer) = self.state.peer_mut(id) {
            peer.heartbeat_elapsed = u32::MAX;
        }
    }

    /// The only voter sends only committed entries, so that a learner stores each entry together
    /// with the fact that it is committed. Otherwise, after a power cut on both boards, a write that
    /// the voter's disk has lost would look like an unfinished write, and be overwritten.
    pub(super) fn last_to_send(&self) -> Index {
        let commits_alone = is_sole_voter(self.members.latest(), self.options.id);
        if commits_alone && !self.options.bugs.has(Bug::SoleVoterSendsEarly) {
            self.log.commit()
        } else {
            self.log.last().index
        }
    }

    /// Sends each peer the entries that its window allows, or just the new commit index. Reports
    /// peers that need a copy of the store.
    pub(super) fn replicate(&mut self) {
        let limit = self.last_to_send();
        let RoleState::Leader(leader) = &mut self.state else { return };

        let mut messages = Vec::new();
        for (id, peer) in &mut leader.peers {
            if peer.needs_catch_up(&self.log) {
                peer.enter_catch_up();
                self.out.catch_up.push(*id);
            }
            while let Some(append) = peer.take_append(&self.log, limit, &self.options) {
                messages.push((*id, append));
            }
            if peer.needs_commit_update(&self.log) {
                messages.push((*id, peer.heartbeat(&self.log, None)));
            }
        }
        self.send_all(messages);
    }

    /// Records that a peer has responded, and returns its progress.
    pub(super) fn mark_active(&mut self, id: NodeId) -> Option<&mut Progress> {
        let peer = self.state.peer_mut(id)?;
        peer.mark_active();
        Some(peer)
    }

    pub(super) fn on_append_accepted(&mut self, from: NodeId, matched: Index) {
        let last = self.log.last().index;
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
        let Some(peer) = self.state.peer_mut(from) else { return };
        peer.mark_active();

        if !catching_up {
            let lost = peer.on_rejected(prev, hint, &self.log);
            self.report_lost_entries(from, lost);
        } else if peer.is_current_rejection(prev) {
            peer.enter_catch_up();
            self.out.catch_up.push(from);
        }
    }

    /// Handles a peer's report that its storage has lost synced data. With `catching_up`, the peer
    /// asks for a copy of the store.
    pub(super) fn on_rollback_report(&mut self, from: NodeId, catching_up: bool) {
        let Some(peer) = self.mark_active(from) else { return };
        peer.is_rolled_back = true;

        if !catching_up {
            peer.probe_if_replicating();
        } else if peer.stage == ProgressState::Replicate {
            peer.enter_catch_up();
            self.out.catch_up.push(from);
        }
    }

    /// Handles a peer's request to stop pipelining Appends and find out again where the logs match.
    pub(super) fn on_probe_request(&mut self, from: NodeId) {
        if let Some(peer) = self.mark_active(from) {
            peer.probe_if_replicating();
        }
    }

    /// Emits a notice if the peer no longer has the entries that it had acknowledged up to `lost`.
    fn report_lost_entries(&mut self, peer: NodeId, lost: Option<Index>) {
        if let Some(acknowledged) = lost
            && acknowledged > Index(0)
        {
            self.out.notices.push(Notice::PeerIsOld { peer, acknowledged });
        }
    }

    /// Any response shows that the peer is running. Only a response to a round that this leader has
    /// started also confirms reads, reports disk space, and shows that the peer counts towards a
    /// quorum.
    pub(super) fn on_heartbeat_ack(&mut self, from: NodeId, round: u64, has_space: bool) {
        let RoleState::Leader(leader) = &self.state else { return };
        let is_started = leader.reads.has_started(round);
        let Some(peer) = self.mark_active(from) else { return };
        if !is_started {
            return;
        }

        peer.is_rolled_back = false;
        peer.space.is_disk_hung = false;
        peer.space.is_available = has_space;
        peer.round = peer.round.max(round);
        peer.on_heartbeat_ack();

        if has_space {
            self.on_disk_space_report(from, has_space);
        }
        self.serve_reads();
    }

    /// Commits what a majority of the voters holds durably. This board's own disk is one of them.
    pub(super) fn advance_commit(&mut self) {
        let RoleState::Leader(leader) = &self.state else { return };

        let durable_on = |id| {
            if id == self.options.id {
                self.log.durable()
            } else {
                leader.peers.get(&id).map_or(Index(0), |peer| peer.matched)
            }
        };
        let voters = &self.members.latest().voters;
        let reached = quorum::quorum_value(voters, durable_on).unwrap_or_default();

        // Thesis 3.6.2: only entries of the leader's own term are committed by counting copies, and
        // with them all earlier ones.
        let is_own_term =
            reached >= leader.term_start || self.options.bugs.has(Bug::CommitOlderTerm);
        if reached > self.log.commit() && is_own_term {
            self.commit_to(reached);
            self.serve_reads();
            self.maybe_step_down();
        }
    }

    /// Cleans up after losing leadership, and rejects the waiting reads. Proposals in the log get
    /// no response, because a later leader may still commit them.
    pub(super) fn on_step_down(&mut self, old_leader: Leader) {
        for (from, id) in old_leader.reads.into_waiting() {
            let is_certain = true;
            self.reject(from, id, RejectReason::LeaderChanged, is_certain);
        }

        self.trim_log();
    }
}
