//! The node: its inputs, terms and output (Raft thesis 3.3, 3.8). The files of this folder follow
//! the thesis, and are the only code that changes a member's `State`.

mod additions;
mod catch_up;
mod election;
mod follower;
mod invariants;
mod leader;
mod membership;
mod requests;
mod status;
mod transfer;

use std::mem;

use solder_base::types::{HAS_TEST_HOOKS, HardState, Index, NodeId, Term};

use self::invariants::Watermarks;
use self::requests::LeaderRequest;
pub use self::status::{Role, Status};
use crate::additions::disk::Disk;
use crate::additions::elections::Elections;
use crate::additions::history::Histories;
use crate::additions::relay::Relay;
use crate::additions::rollback::Rollback;
use crate::state::log::RaftLog;
use crate::state::log_tail::LogTail;
use crate::state::members::MembershipTracker;
use crate::state::role::RoleState;
use crate::state::writes::PendingWrites;
use crate::state::{State, TERM_MAX};
use crate::{Envelope, InitialState, Message, Options, Persist, Ready, WriteTicket};

/// The Raft state machine of one member. It does no I/O itself, and returns all work to its caller
/// in a `Ready`.
#[derive(Debug)]
pub struct Node {
    state: State,
    tail: LogTail,
    rng: fastrand::Rng,
    /// The output so far for the next `Ready`.
    out: Ready,
    watermarks: Watermarks,

    // Solder's additions to the thesis.
    rollback: Rollback,
    histories: Histories,
    disk: Disk,
    relay: Relay,
    elections: Elections,
}

impl Node {
    /// Starts as a follower without a leader. Entries up to `restored.committed` are committed; no
    /// others are certain to be.
    pub fn new(options: Options, restored: InitialState, rng: fastrand::Rng) -> Node {
        options.assert_valid();

        // A member that has just joined learns its cluster's membership from a copy of the store.
        let is_new = restored.membership.is_unknown();
        let mut state = State {
            options,
            hard_state: restored.hard_state,
            members: MembershipTracker::new(restored.membership, &restored.entries),
            log: RaftLog::new(restored.applied, &restored.lineage, restored.entries),
            writes: PendingWrites::new(restored.hard_state),
            role: RoleState::Follower,
            leader: None,
            leader_commit: Index(0),
            elapsed_ticks: 0,
            timeout_ticks: 0,
            catching_up: restored.catching_up || is_new || restored.is_store_damaged,
        };

        // A store that was filled by a transfer may have a later term than the log on disk.
        state.hard_state.term = state.term().max(state.log.last().term);

        let has_loss = restored.loss.is_some();
        let rollback =
            Rollback::new(&state, restored.loss, restored.starts, restored.has_lost_power);
        if has_loss || state.term() > restored.hard_state.term {
            state.hard_state.vote = rollback.initial_vote();
        }
        if has_loss {
            // Until the first write, the damage itself records the loss. The caller must add the
            // term and vote to that write.
            state.writes = PendingWrites::new(state.hard_state);
        }

        let mut node = Node {
            state,
            tail: LogTail::default(),
            rng,
            out: Ready::default(),
            watermarks: Watermarks::default(),
            rollback,
            histories: Histories::default(),
            disk: Disk::new(restored.is_store_damaged),
            relay: Relay::default(),
            elections: Elections::default(),
        };
        node.commit_to(restored.committed);
        node.reset_election_timer();
        node
    }

    /// Advances the node's clock by one tick.
    pub fn tick(&mut self) {
        self.state.elapsed_ticks = self.state.elapsed_ticks.saturating_add(1);
        self.tick_additions();
        if self.tail.tick(&self.state) {
            self.trim_log();
        }

        match self.state.role {
            RoleState::Leader(_) => self.tick_leader(),
            RoleState::Follower | RoleState::Candidate(_) => self.tick_election(),
        }
    }

    /// Processes a message. A wrong message does no more harm than a faulty member could; invalid
    /// ones are ignored.
    ///
    /// Vote requests and granted pre-votes may carry a term that has not begun, so they are handled
    /// separately. Any other message with a higher term first makes this node a follower in that
    /// term. A message with a lower term is processed only if it is valid in any term.
    pub fn step(&mut self, envelope: Envelope) {
        let Envelope { from, to, term, .. } = envelope;
        let is_bad_sender = from == NodeId(0) || from == self.id();
        if to != self.id() || is_bad_sender || term > TERM_MAX || !self.admit(&envelope) {
            return;
        }

        match envelope.message {
            Message::VoteRequest { pre, last, transfer } => {
                self.on_vote_request(from, term, pre, last, transfer)
            }
            Message::VoteResponse { pre: true, granted: true } => {
                self.on_pre_vote_granted(from, term)
            }
            message => {
                if term > self.term() {
                    self.become_follower(term, None);
                }

                if term == self.term() || message.is_term_independent() {
                    self.dispatch(from, term, message);
                } else {
                    self.reply_to_stale_leader(from, &message);
                }
            }
        }
    }

    fn dispatch(&mut self, from: NodeId, term: Term, message: Message) {
        match message {
            // Elections. `step` handles the requests itself.
            Message::VoteRequest { .. } => {}
            Message::VoteResponse { pre, granted } => self.on_vote_response(from, pre, granted),
            Message::TimeoutNow => self.on_timeout_now(),

            // From the leader.
            Message::Append { prev, entries, commit } => {
                self.on_append(from, prev, entries, commit)
            }
            Message::Heartbeat { commit, round } => self.on_heartbeat(from, commit, Some(round)),
            Message::CommitUpdate { commit } => self.on_heartbeat(from, commit, None),

            // To the leader.
            Message::AppendAccepted { matched } => self.on_append_accepted(from, matched),
            Message::AppendRejected { prev, hint, catching_up } => {
                self.on_append_rejected(from, prev, hint, catching_up);
            }
            Message::HeartbeatAck { round, has_space } => {
                self.on_heartbeat_ack(from, round, has_space)
            }
            Message::Alive { .. } => {
                self.mark_active(from);
            }

            // Clients' requests.
            Message::Propose { id, data } => {
                self.on_forwarded(from, term, id, LeaderRequest::Command(data))
            }
            Message::ChangeMembers { id, change, info } => {
                self.on_forwarded(from, term, id, LeaderRequest::Change(change, info))
            }
            Message::ReadIndex { id } => self.on_forwarded(from, term, id, LeaderRequest::Read),
            Message::ReadIndexAt { id, index } => self.on_read_index_at(id, index),
            Message::Refuse { id, reason, is_certain } => self.on_refuse(id, reason, is_certain),

            // Additions.
            Message::DiskFull => self.set_peer_disk_full(from, true),
            Message::DiskHung => self.on_hung_disk_report(from),
            Message::RolledBack { catching_up, .. } => self.on_rollback_report(from, catching_up),
            Message::ProbeRequest { .. } => self.on_probe_request(from),
            Message::Relay(message) => self.on_relay(from, message),
        }
    }

    /// Responds to a leader of an earlier term, so that it learns the current term. Otherwise a
    /// node with a higher term would be stuck forever, because the others ignore its vote requests
    /// while they hear from that leader. etcd's raft.go does the same when both PreVote and
    /// CheckQuorum are on.
    fn reply_to_stale_leader(&mut self, from: NodeId, message: &Message) {
        let is_from_leader = matches!(
            message,
            Message::Append { .. } | Message::Heartbeat { .. } | Message::CommitUpdate { .. }
        );
        if is_from_leader {
            self.send(from, Message::Alive { has_space: self.disk.is_available() });
        }
    }

    /// Becomes a follower in this or a later term, of `leader` if that is known.
    fn become_follower(&mut self, term: Term, leader: Option<NodeId>) {
        if term > self.term() {
            // A term starts without a vote, unless this member is rolled back and must not vote.
            self.state.hard_state = HardState { term, vote: self.rollback.initial_vote() };
            self.rollback.on_new_term();
            self.relay.on_new_term();
        }

        self.state.leader = leader;
        self.disk.on_leader_change();
        if leader.is_some() {
            self.elections.early.end();
        }
        self.reset_election_timer();

        let old_role = mem::replace(&mut self.state.role, RoleState::Follower);
        if let RoleState::Leader(leadership) = old_role {
            self.on_step_down(*leadership);
        }
    }

    /// Becomes a follower without a leader.
    pub fn forget_leader(&mut self) {
        self.become_follower(self.term(), None);
    }

    fn commit_to(&mut self, index: Index) {
        self.state.log.commit_to(index);
        self.state.members.committed_to(self.state.log.commit());
    }

    fn send(&mut self, to: NodeId, message: Message) {
        self.out.send.push(self.state.envelope(to, message));
    }

    /// Sends a message that promises something, once all earlier changes are on the disk.
    fn send_after_persist(&mut self, to: NodeId, message: Message) {
        self.out.send_after_persist.push(self.state.envelope(to, message));
    }
}

// The output, and the caller's reports on it.
impl Node {
    /// Panics if the node's state is inconsistent. Does nothing in a release build.
    pub fn check_invariants(&mut self) {
        if HAS_TEST_HOOKS {
            invariants::check(self);
        }
    }

    /// Tells whether `ready` would return something to do.
    pub fn has_ready(&self) -> bool {
        let must_write = self.has_unwritten() && self.state.writes.has_capacity();
        !self.out.is_empty()
            || must_write
            || self.can_apply()
            || self.has_leader_messages()
            || self.relay.source.has_responses(&self.state)
    }

    /// Returns all work since the last call. Appends and heartbeat rounds are created here, not
    /// when an input arrives, so that all inputs since the last call share one batch.
    pub fn ready(&mut self) -> Ready {
        self.maybe_start_round();
        self.replicate();
        self.feed_subscribers();

        if self.state.catching_up {
            // There is no store to send.
            self.out.catch_up.clear();
        }

        let persist = self.next_persist();
        let mut out = mem::take(&mut self.out);
        if persist.is_none() {
            // No write is pending, so these messages have nothing to wait for.
            out.send.append(&mut out.send_after_persist);
        }

        let apply = if self.can_apply() {
            self.state.log.take_unapplied(self.state.options.apply_bytes_max)
        } else {
            Vec::new()
        };
        Ready { persist, apply, ..out }
    }

    /// Issues the next WAL write, if one is needed and there is capacity for it.
    fn next_persist(&mut self) -> Option<Persist> {
        if !self.state.writes.has_capacity() {
            // Drop these messages as if the network had lost them. The other side retries its
            // request. Unwritten entries wait in the log.
            self.out.send_after_persist.clear();
            return None;
        }

        // If there is nothing to write but messages depend on pending writes, an empty `Persist`
        // acts as a barrier.
        let is_barrier = !self.out.send_after_persist.is_empty() && !self.state.writes.is_idle();
        if !self.has_unwritten() && !is_barrier {
            return None;
        }

        let State { hard_state, log, writes, .. } = &mut self.state;
        let ticket = writes.next_ticket();
        let changed = (*hard_state != writes.issued()).then_some(*hard_state);
        let (log_start, entries) = log.take_unwritten(ticket);

        writes.issue(ticket, *hard_state, log.last().index);
        Some(Persist { ticket, hard_state: changed, log_start, entries })
    }

    /// Returns whether a WAL write is due. A new term or vote always needs one. New entries do too,
    /// unless they were relayed and may wait for the next tick because no message depends on them.
    fn has_unwritten(&self) -> bool {
        let state = &self.state;
        let may_wait = self.relay.defers_writes() && self.out.send_after_persist.is_empty();
        state.hard_state != state.writes.issued() || (state.log.has_unwritten() && !may_wait)
    }

    fn can_apply(&self) -> bool {
        !self.state.catching_up && self.state.log.has_unapplied(self.state.options.apply_bytes_max)
    }

    /// Reports that all writes up to this ticket are durable.
    pub fn persisted(&mut self, ticket: WriteTicket) {
        let max_index = self.state.writes.persisted(ticket);
        self.state.log.persisted(ticket, max_index, self.state.options.bugs);

        match self.state.role {
            RoleState::Leader(_) => self.advance_commit(),
            RoleState::Candidate(_) => self.count_votes(),
            RoleState::Follower => self.maybe_finish_recovery(),
        }

        self.trim_log();
    }

    /// Reports that the store has applied all entries up to this index.
    pub fn applied(&mut self, index: Index) {
        self.state.log.applied_to(index);
        self.trim_log();
    }
}

// Options that can change while the node runs.
impl Node {
    /// Changes the election timeout and restarts the timer, because the length of a tick may have
    /// changed too.
    pub fn set_election_ticks(&mut self, ticks: u32) {
        assert!(ticks > 0, "a time-out of no ticks");
        self.state.options.election_ticks = ticks;
        self.reset_election_timer();
    }

    pub fn set_power_cut_ticks(&mut self, ticks: u32) {
        self.state.options.power_cut_ticks = ticks;
    }

    pub fn set_relay_check_ticks(&mut self, ticks: u32) {
        self.state.options.relay_check_ticks = ticks;
    }

    /// Lets the caller delay the repair of a damaged store.
    pub fn set_auto_repair(&mut self, auto_repair: bool) {
        self.state.options.auto_repair = auto_repair;
    }

    /// Raises the limits for entries that are uncommitted, or that a slower peer still needs.
    pub fn raise_memory_limits(&mut self, extra_bytes: u64) {
        self.state.options.uncommitted_bytes_max += extra_bytes;
        self.state.options.lag_bytes_max += extra_bytes;
    }
}
