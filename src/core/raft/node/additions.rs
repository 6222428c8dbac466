//! Passes events to the additions, and carries out what they decide. The thesis needs nothing in
//! this file. A review of safety does: the section on rollbacks changes the term and the vote. The
//! reasons are in the folder of each addition.

use solder_base::types::{Bug, Entry, EntryId, HardState, Index, Lineage, Membership, NodeId};

use super::Node;
use super::follower::is_valid_append;
use crate::additions::elections::turn_timeout_ticks;
use crate::additions::relay::{Action, Context, Relay};
use crate::additions::rollback::Admission;
use crate::state::progress::Progress;
use crate::state::role::RoleState;
use crate::{
    Envelope, HistoryReport, Message, PeerMemory, ProgressState, RejectReason, RelayMessage,
};

// Events that concern several additions.
impl Node {
    pub(super) fn tick_additions(&mut self) {
        self.rollback.tick(&self.state, &mut self.out.send);
        self.maybe_finish_check();
        self.disk.tick();
        self.with_relay(Relay::tick);
        self.elections.tick(&self.state);
    }

    /// Returns whether a message may be processed.
    pub(super) fn admit(&mut self, envelope: &Envelope) -> bool {
        if self.histories.is_comparison_due(&self.state) {
            self.compare_histories();
        }
        if self.has_history_conflict() {
            return false;
        }
        self.out.notices.extend(self.elections.silent_leader.on_message(envelope.from));

        match self.rollback.admit(&self.state, envelope) {
            Admission::Process => return true,
            Admission::Ignore => {}
            Admission::Reply(response) => self.out.send.push(response),
            Admission::Vote { new_term, response } => {
                if let Some(term) = new_term {
                    self.become_follower(term, None);
                }
                self.out.send_after_persist.push(response);
            }
        }
        false
    }

    /// Follower: after it has answered a heartbeat, tells the leader what the leader cannot know.
    pub(super) fn report_problems(&mut self, leader: NodeId, is_matched: bool) {
        let probe_request = Message::ProbeRequest { last: self.last() };
        if self.disk.wants_fresh_copy() {
            self.send(leader, probe_request);
            return;
        }

        if let Some(report) = self.disk.report() {
            self.send(leader, report);
        }
        if let Some(report) = self.rollback.report(&self.state) {
            self.send(leader, report);
        }

        // An idle leader sends no Append to a member that it believes is up to date.
        let needs_append = self.is_store_damaged() || (!is_matched && !self.state.catching_up);
        if needs_append && self.rollback.is_trusted() {
            self.send(leader, probe_request);
        }
    }

    /// Leader: a peer asks to stop pipelining Appends, and to find out again where the logs match.
    pub(super) fn on_probe_request(&mut self, from: NodeId) {
        if let Some(peer) = self.mark_active(from) {
            peer.probe_if_replicating();
        }
    }

    /// Reports that this peer is connected in both directions.
    pub fn peer_connected(&mut self, id: NodeId) {
        // A learner gets a heartbeat at the next tick, so that it learns of the leader immediately.
        if let Some(peer) = self.state.peer_mut(id) {
            peer.heartbeat_elapsed = u32::MAX;
        }

        if self.elections.early.on_connected(&self.state, id) {
            self.maybe_campaign_early();
        }
    }

    /// Reports that a peer's process has ended, according to the peer's operating system.
    pub fn peer_lost(&mut self, id: NodeId) {
        self.elections.on_peer_lost(id);
        self.with_relay(|relay, context| relay.on_peer_lost(context, id));

        if self.state.leader == Some(id) && id != self.id() {
            self.on_leader_lost(id);
        }
    }
}

// Rollbacks.
impl Node {
    /// Handles a peer's handshake, which says what the peer remembers about this member.
    pub fn on_handshake(&mut self, from: NodeId, memory: PeerMemory) {
        // The peer may have restarted, so the leader no longer relies on what it knew of the peer.
        self.with_relay(|relay, context| relay.tree.on_handshake(context, from));
        if let RoleState::Leader(leader) = &mut self.state.role
            && let Some(peer) = leader.peers.get_mut(&from)
        {
            peer.on_connected(&self.state.log);
        }

        let is_ignored = self.state.options.bugs.has(Bug::RollbackIgnored);
        let memory = if is_ignored { PeerMemory::NONE } else { memory };
        self.rollback.record_handshake(&self.state, from, &memory);

        // A candidate gives up if the handshake has revealed a longer log.
        if self.state.is_candidate() && !self.is_log_up_to_date(self.last()) {
            self.forget_leader();
        }

        if let Some(term) = self.rollback.detect(&self.state, from, &memory, &mut self.out.notices)
        {
            self.become_follower(term, None);
            self.state.hard_state = HardState { term, vote: self.rollback.initial_vote() };
        }
        self.maybe_finish_recovery();
        self.maybe_finish_check();
    }

    /// Takes part in Raft again once a restarted member has heard its peers' handshakes.
    fn maybe_finish_check(&mut self) {
        let Some(vote_requests) = self.rollback.try_finish_check(&self.state) else { return };

        self.abstain();
        self.maybe_campaign_early();
        for request in vote_requests {
            self.step(request);
        }
    }

    /// Votes again once a rolled-back member has everything that it lost.
    pub(super) fn maybe_finish_recovery(&mut self) {
        let Some(notice) = self.rollback.try_finish_recovery(&self.state) else { return };

        // The member may have lost a vote of this term, so it must not vote for a new candidate.
        self.state.hard_state.vote = Some(self.state.leader.unwrap_or(self.id()));
        self.abstain();
        self.out.notices.push(notice);
    }

    /// Ensures that this member casts no vote in a term in which it may have forgotten one.
    fn abstain(&mut self) {
        let Some(term) = self.rollback.term_to_use_up(&self.state) else { return };

        // This vote elects nobody, since the member is not a candidate.
        self.become_follower(term, None);
        self.state.hard_state.vote.get_or_insert(self.state.options.id);
    }

    /// Returns whether the leader's Appends and heartbeats may be processed. A rolled-back member
    /// first asks for proof that the leader has a quorum without it.
    pub(super) fn confirm_leader(&mut self, leader: NodeId) -> bool {
        if let Some(request) = self.rollback.request_confirmation(&self.state, &mut self.rng) {
            self.send(leader, request);
        }
        self.is_leader_confirmed()
    }

    pub(super) fn on_leader_confirmed(&mut self, read_index: Index) {
        if self.rollback.on_confirmation(&self.state, read_index) {
            self.maybe_finish_recovery();
        }
    }

    /// Leader: a peer has lost synced data. With `catching_up`, it asks for a copy of the store.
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
}

// Conflicting histories.
impl Node {
    pub fn on_history_report(&mut self, peer: NodeId, report: HistoryReport) {
        if self.histories.record_report(&self.state, peer, report) {
            self.compare_history_with(peer);
        }
    }

    /// Records a committed entry that this member has but cannot apply, because its store is
    /// damaged or partly received.
    pub fn record_committed(&mut self, entry: EntryId) {
        self.histories.record_committed(entry);
    }

    pub(super) fn compare_histories(&mut self) {
        for peer in self.histories.begin_comparison(&self.state) {
            self.compare_history_with(peer);
        }
    }

    fn compare_history_with(&mut self, peer: NodeId) {
        if let Some(term) = self.histories.compare(&self.state, peer) {
            self.become_follower(term, None);
        }
    }

    /// Returns whether received entries agree with all entries that are committed here. Otherwise
    /// this member leaves Raft.
    pub(super) fn check_history(&mut self, from: NodeId, prev: EntryId, entries: &[Entry]) -> bool {
        let agrees = self.histories.check_entries(&self.state, from, prev, entries);
        if !agrees && self.has_history_conflict() {
            self.forget_leader();
        }
        agrees
    }
}

// Full and hung disks, and damaged stores.
impl Node {
    /// Must be called when free disk space drops to the reserve for deletes and compactions, and
    /// when it rises again.
    pub fn set_has_space(&mut self, has_space: bool) {
        if self.disk.set_has_space(&self.state, has_space) {
            self.update_paused_peers();
        }
    }

    /// While `reason` is set, a leader rejects new proposals with it, because its disk or store is
    /// full. Entries already in the log are still replicated.
    pub fn set_reject_reason(&mut self, reason: Option<RejectReason>) {
        self.disk.set_reject_reason(reason);
    }

    /// Must be called when a write to the disk becomes overdue, and when that write ends.
    pub fn set_disk_hung(&mut self, is_hung: bool) {
        self.disk.set_hung(is_hung);
    }

    /// Asks the leader for a fresh copy of its store, until it makes an offer or this member has
    /// space again.
    pub fn request_fresh_copy(&mut self) {
        self.disk.request_fresh_copy(&self.state);
    }

    /// Must be called for the leader's offer. Returns whether a fresh copy was requested.
    pub fn take_fresh_copy_request(&mut self) -> bool {
        self.disk.take_fresh_copy_request()
    }

    /// Stops asking for the store, which does not fit, until `request_fresh_copy` is called or this
    /// member has space again.
    pub fn suspend_catch_up(&mut self) {
        self.disk.suspend_catch_up();
    }

    /// Reports that the store is damaged, and will not apply the entries that it was given.
    pub fn store_damaged(&mut self) {
        self.disk.set_store_damaged(true);
        self.state.catching_up = true;

        if self.state.is_leader() {
            self.hand_over_from_caretaker();
        } else if self.state.is_candidate() {
            self.forget_leader();
        } else if let Some(leader) = self.state.leader {
            self.send(leader, Message::ProbeRequest { last: self.last() });
        }
    }

    /// Reports that the store is usable again without a transfer, and has applied `at`.
    pub fn store_resumed(&mut self, at: EntryId, membership: Membership, lineage: &Lineage) {
        self.finish_catch_up(at, membership, lineage);

        // The only voter has no leader to wait for.
        if self.state.is_sole_voter() {
            self.state.elapsed_ticks = self.state.timeout_ticks;
        }
    }

    pub(super) fn set_peer_disk_full(&mut self, id: NodeId, is_full: bool) {
        if self.state.peer_mut(id).is_some_and(|peer| peer.disk.set_full(is_full)) {
            self.update_paused_peers();
        }
    }

    /// Leader: the peer still gets entries, which it can apply in memory.
    pub(super) fn on_hung_disk_report(&mut self, from: NodeId) {
        let Some(peer) = self.mark_active(from) else { return };
        peer.disk.on_hung_report();
        peer.on_heartbeat_ack();
    }

    /// Leader: pauses each peer with a full disk, unless it is a voter that the quorum needs.
    pub(super) fn update_paused_peers(&mut self) {
        let quorum_has_space = self.disk.check_quorum_space(&self.state);
        let RoleState::Leader(leader) = &mut self.state.role else { return };

        for (&id, peer) in &mut leader.peers {
            let is_needed = !quorum_has_space && self.state.members.is_voter(id);
            peer.disk.pause_if_full(is_needed);
        }
    }

    /// Leader: transfers leadership if this member has no space, or no usable store.
    pub(super) fn tick_hand_over(&mut self) {
        let RoleState::Leader(leader) = &mut self.state.role else { return };
        let is_timeout = leader.age_ticks.is_multiple_of(self.state.options.election_ticks);
        for peer in leader.peers.values_mut() {
            peer.disk.tick();
        }
        if let Some(successor) = self.disk.tick_leader(&self.state) {
            self.hand_over(successor);
        }

        if !self.is_caretaker() {
            return;
        }
        // No transfer will end a caretaker's catch-ups, so ask again whether the log is enough.
        if is_timeout && let RoleState::Leader(leader) = &mut self.state.role {
            for peer in leader.peers.values_mut() {
                peer.leave_catch_up(&self.state.log);
            }
        }
        self.hand_over_from_caretaker();
    }

    fn hand_over_from_caretaker(&mut self) {
        let Some(leader) = self.state.leadership() else { return };
        let Some(successor) = self.best_successor() else { return };

        if leader.transfer.is_none() && leader.peers[&successor].stage == ProgressState::Replicate {
            self.hand_over(successor);
        }
    }

    /// `successor` must be a voter that is not catching up.
    fn hand_over(&mut self, successor: NodeId) {
        let result = self.transfer_leader(Some(successor));
        assert_eq!(result, Ok(()), "{successor} was chosen to lead");
    }
}

// Relaying.
impl Node {
    /// A member with any problem is neither a source nor a subscriber. It deals only with the
    /// leader.
    pub(super) fn is_fit_to_relay(&self) -> bool {
        let follows = self.state.leader.is_some_and(|leader| leader != self.id());
        follows && self.rollback.is_trusted() && self.disk.is_healthy() && !self.state.catching_up
    }

    /// Lets `relay` handle an event, and performs its actions.
    fn with_relay(&mut self, event: impl FnOnce(&mut Relay, &mut Context<'_>)) {
        let mut context = Context::new(&self.state, self.is_fit_to_relay());
        event(&mut self.relay, &mut context);

        for action in context.into_actions() {
            match (action, &mut self.state.role) {
                (Action::Send { to, message }, _) => self.send(to, Message::Relay(message)),
                (Action::Replicate { learner, silent_ticks }, RoleState::Leader(leader)) => {
                    let mut progress = Progress::new(self.state.log.last().index.next());
                    progress.silent_ticks = Some(silent_ticks);
                    // A learner that was only offered a source still has its progress.
                    leader.peers.entry(learner).or_insert(progress);
                }
                (Action::StopReplicating { learner }, RoleState::Leader(leader)) => {
                    leader.peers.remove(&learner);
                }
                (action, _) => unreachable!("{action:?} on a member that does not lead"),
            }
        }
    }

    pub(super) fn feed_subscribers(&mut self) {
        if self.relay.source.has_responses(&self.state) {
            self.with_relay(|relay, context| relay.source.respond(context));
        }
    }

    pub(super) fn on_relay(&mut self, from: NodeId, message: RelayMessage) {
        match message {
            RelayMessage::Assign { number, source } => {
                if !self.relay.subscription.is_outdated(number) && self.accept_leader(from) {
                    self.with_relay(|relay, context| {
                        relay.subscription.on_assign(context, from, number, source)
                    });
                }
            }
            RelayMessage::Entries { request, leader, silent_ticks, prev, entries } => {
                if self.relay.subscription.is_current_request(from, request) {
                    self.on_relayed(from, leader, silent_ticks, prev, entries);
                }
            }
            RelayMessage::Want { request, after } => self
                .with_relay(|relay, context| relay.source.on_want(context, from, request, after)),
            RelayMessage::End { number } => {
                self.with_relay(|relay, context| relay.on_end(context, from, number))
            }
            RelayMessage::Position { number, is_fed, commit } => {
                self.with_relay(|relay, context| {
                    relay.tree.on_position(context, from, number, is_fed, commit)
                })
            }
            RelayMessage::Silent { number, learner } => {
                self.with_relay(|relay, context| relay.tree.on_silent(context, number, learner))
            }
        }
    }

    /// Handles a source's response, which also counts as a heartbeat from the leader that is
    /// `silent_ticks` old.
    fn on_relayed(
        &mut self,
        source: NodeId,
        leader: NodeId,
        silent_ticks: u32,
        prev: EntryId,
        entries: Vec<Entry>,
    ) {
        let has_leader =
            self.state.leader == Some(leader) && silent_ticks < self.state.options.election_ticks;
        let may_subscribe = Context::new(&self.state, self.is_fit_to_relay()).may_subscribe(source);
        if !has_leader || !may_subscribe || !self.append_relayed(source, prev, entries) {
            self.with_relay(|relay, context| relay.subscription.return_to_leader(context));
            return;
        }

        self.state.elapsed_ticks = self.state.elapsed_ticks.min(silent_ticks);
        // This learner may itself be the source of other learners.
        self.relay.source.forward_heartbeat(&self.state);
        self.with_relay(|relay, context| relay.subscription.on_delivery(context));
    }

    /// Appends and commits relayed entries. Returns false if they do not continue this log or do
    /// not all fit in memory.
    fn append_relayed(&mut self, source: NodeId, prev: EntryId, entries: Vec<Entry>) -> bool {
        let is_valid = is_valid_append(prev, &entries, self.term());
        if !is_valid || !self.check_history(source, prev, &entries) {
            return false;
        }

        let (prev, entries) = self.skip_committed(prev, entries);
        if !self.state.log.contains(prev) {
            return false;
        }

        let last = entries.last().map_or(prev.index, Entry::index);
        let matched = self.append_entries(prev, entries, last);
        self.state.leader_commit = self.state.leader_commit.max(matched);
        self.commit_to(matched);
        self.relay.on_appended(&self.state);

        matched == last
    }

    /// Leader: takes a learner back from its source, because it must acknowledge entries directly
    /// before it can become a voter. Returns false if it has not had time to do so yet.
    pub(super) fn recall_for_promotion(&mut self, learner: NodeId) -> bool {
        self.with_relay(|relay, context| relay.tree.on_promotion(context, learner));
        self.is_caught_up(learner) || !self.relay.tree.was_just_recalled(&self.state, learner)
    }
}

// Faster elections.
impl Node {
    /// The followers of a leader that has exited or stepped down need not wait for their timeout.
    /// Members that know the same grant pre-votes immediately, so a quorum of them can elect a new
    /// leader. If the leader is still there, the pre-vote fails.
    pub(super) fn on_leader_lost(&mut self, leader: NodeId) {
        self.state.leader = None;
        self.campaign_in_turn(Some(leader));
    }

    fn maybe_campaign_early(&mut self) {
        if self.elections.early.has_quorum(&self.state) {
            self.campaign_in_turn(None);
        }
    }

    fn campaign_in_turn(&mut self, lost_leader: Option<NodeId>) {
        let required = self.required_log_end();
        let can_win = |voter| {
            Some(voter) != lost_leader && !self.rollback.is_behind(&self.state, voter, required)
        };
        self.state.timeout_ticks = turn_timeout_ticks(&self.state, can_win);
    }
}
