//! The Raft node: its state and inputs. The behaviour of a candidate, leader and follower is in
//! `election`, `leader`, `follower` and `replication`.
//!
//! A member is *catching up* while it receives a copy of the store (Raft's snapshot).

use std::collections::BTreeSet;

use solder_base::types::{HardState, Index, NodeId, Term, limits};

use super::disk_space::DiskFull;
use super::election::Candidacy;
use super::first_election::ConnectedVoters;
use super::follower::LogMatch;
use super::fresh_copy::CopyDemand;
use super::history::PeerHistories;
use super::leader::Leader;
use super::log::RaftLog;
use super::log_tail::AppliedSamples;
use super::membership::MembershipTracker;
use super::progress::Progress;
use super::relay::RelayState;
use super::requests::{LeaderRequest, is_term_independent};
use super::rollback::{RepeatedProbe, RollbackEvidence, StorageState};
use super::silent_leader::SilentLeader;
use super::slow_elections::ElectionBackoff;
use super::writes::PendingWrites;
use super::{Envelope, InitialState, Message, Options, Ready, RejectReason, WriteTicket};

/// No cluster ever reaches this term: at one election per microsecond it takes 146 000 years.
/// Messages with a higher term are ignored, since accepting one could exhaust the terms.
pub(super) const TERM_MAX: Term = Term(1 << 62);
/// An index that no log ever reaches.
pub(super) const INDEX_MAX: Index = Index(1 << 62);

/// The Raft state machine of one member. It does no I/O itself, and returns all work to its caller
/// in a `Ready`.
#[derive(Debug)]
pub struct Node {
    pub(super) options: Options,
    pub(super) rng: fastrand::Rng,
    pub(super) hard_state: HardState,
    pub(super) leader: Option<NodeId>,
    pub(super) state: RoleState,
    pub(super) log: RaftLog,
    pub(super) members: MembershipTracker,
    pub(super) election: ElectionTimer,
    /// Tells whether the disk still holds everything that this board has promised. See `rollback`.
    pub(super) storage: StorageState,
    /// What the disk held at startup and what peers have reported, from which `storage` is decided.
    pub(super) evidence: RollbackEvidence,
    pub(super) histories: PeerHistories,
    pub(super) follower: FollowerState,
    pub(super) space: LocalSpace,
    /// Passes committed entries to learners in place of the leader, or receives them that way.
    pub(super) relay: RelayState,
    pub(super) writes: PendingWrites,
    /// The output so far for the next `Ready`.
    pub(super) out: Ready,
}

/// Decides when the node campaigns.
#[derive(Debug, Default)]
pub(super) struct ElectionTimer {
    /// Ticks since the last message from the leader, or since this node last campaigned. On a
    /// leader: ticks since the last quorum check.
    pub(super) elapsed_ticks: u32,
    /// The election timeout: the node acts when `elapsed_ticks` reaches this.
    pub(super) timeout_ticks: u32,
    /// The voters that are connected, to speed up the first election. `None` once a member has led
    /// or campaigned.
    pub(super) connected_voters: ConnectedVoters,
    /// Pre-votes rejected because the candidate's log was shorter, since a leader was last heard
    /// from.
    pub(super) rejected_candidates: u32,
    /// How often the timeout has expired since then.
    pub(super) leaderless_timeouts: u32,
    /// How long a restarted member has waited for the voter with the longest log to campaign (see
    /// `rollback::restart`).
    pub(super) restart_wait_ticks: u32,
    pub(super) backoff: ElectionBackoff,
    pub(super) silent_leader: Option<SilentLeader>,
}

/// What a node tracks in order to follow a leader. It is kept when the role changes.
#[derive(Debug, Default)]
pub(super) struct FollowerState {
    /// The highest commit index that a leader has reported. A candidate with a shorter log could
    /// only be elected if the storage of other members was rolled back.
    pub(super) leader_commit: Index,
    /// How far an Append has matched the log since this process started. See `matched_index`.
    pub(super) matched: LogMatch,
    /// Detects a leader that keeps sending the same mismatched Append, because it relies on an
    /// acknowledgement that this disk has lost.
    pub(super) repeated_probe: RepeatedProbe,
    /// This member needs or is receiving a copy of the store, and applies no entries meanwhile.
    pub(super) catching_up: bool,
    /// Implies `catching_up` (see `damaged_store`).
    pub(super) is_store_damaged: bool,
    /// Recent values of the applied index. They estimate how far other voters lag, and so which
    /// applied entries to keep in memory.
    pub(super) applied_samples: AppliedSamples,
}

/// Whether this board has space for new entries.
#[derive(Debug, Default)]
pub(super) struct LocalSpace {
    /// Why this board would accept no proposals now, if it led.
    pub(super) reject_reason: Option<RejectReason>,
    /// This board's disk is nearly full: see `disk_space`.
    pub(super) disk_full: Option<DiskFull>,
    /// See `hung_disk`.
    pub(super) is_disk_hung: bool,
    pub(super) copy_demand: CopyDemand,
}

impl LocalSpace {
    /// Returns whether this member would accept proposals if it were the leader.
    pub(super) fn is_available(&self) -> bool {
        self.reject_reason.is_none() && self.disk_full.is_none() && !self.is_disk_hung
    }
}

#[derive(Debug)]
pub(super) enum RoleState {
    Follower,
    Candidate(Candidacy),
    Leader(Box<Leader>),
}

impl RoleState {
    pub(super) fn is_leader(&self) -> bool {
        matches!(self, RoleState::Leader(_))
    }

    pub(super) fn is_candidate(&self) -> bool {
        matches!(self, RoleState::Candidate(_))
    }

    pub(super) fn as_leader(&self) -> Option<&Leader> {
        let RoleState::Leader(leader) = self else { return None };
        Some(leader)
    }

    /// The replication progress of a peer, if this node is the leader and sends entries to that
    /// peer itself.
    pub(super) fn peer(&self, id: NodeId) -> Option<&Progress> {
        self.as_leader()?.peers.get(&id)
    }

    pub(super) fn peer_mut(&mut self, id: NodeId) -> Option<&mut Progress> {
        let RoleState::Leader(leader) = self else { return None };
        leader.peers.get_mut(&id)
    }
}

/// Panics if a node cannot work with these options.
fn assert_valid_options(options: &Options) {
    assert!(
        options.election_ticks > 0 && options.heartbeat_ticks > 0,
        "time-outs of no ticks: {options:?}"
    );

    let entries_per_append = options.append_bytes_max / limits::ENTRY_OVERHEAD_BYTES;
    assert!(
        entries_per_append < limits::APPEND_ENTRIES_MAX as u64,
        "Appends with more entries than are read: {options:?}"
    );
}

impl Node {
    /// Starts as a follower without a leader. Entries up to `restored.committed` are committed; no
    /// others are certain to be.
    pub fn new(options: Options, restored: InitialState, rng: fastrand::Rng) -> Node {
        assert_valid_options(&options);

        // A member that has just joined learns its cluster's membership from a copy of the store.
        let is_new = restored.membership.is_unknown();
        let is_store_damaged = restored.is_store_damaged;
        let catching_up = restored.catching_up || is_new || is_store_damaged;
        let members = MembershipTracker::new(restored.membership, &restored.entries);
        let log = RaftLog::new(restored.applied, &restored.lineage, restored.entries);

        let starts = restored.starts;
        let has_loss = restored.loss.is_some();
        let storage = StorageState::new(
            restored.hard_state,
            restored.loss,
            &starts,
            members.latest(),
            &options,
        );

        // A store that was filled by a transfer may have a later term than the log on disk.
        let term = restored.hard_state.term.max(log.last().term);
        let hard_state = if has_loss || term > restored.hard_state.term {
            HardState { term, vote: storage.initial_vote() }
        } else {
            restored.hard_state
        };
        // Until the first write, the damage itself records the loss.
        let durable = if has_loss { hard_state } else { restored.hard_state };

        let mut node = Node {
            out: Ready::default(),
            writes: PendingWrites::new(durable),
            follower: FollowerState { catching_up, is_store_damaged, ..FollowerState::default() },
            space: LocalSpace::default(),
            relay: RelayState::default(),
            election: ElectionTimer {
                connected_voters: Some(BTreeSet::new()),
                ..ElectionTimer::default()
            },
            evidence: RollbackEvidence::new(starts, hard_state.term, log.last()),
            histories: PeerHistories::default(),
            storage,
            leader: None,
            state: RoleState::Follower,
            hard_state,
            members,
            log,
            options,
            rng,
        };
        node.commit_to(restored.committed);
        node.reset_election_timer();
        node
    }

    /// Changes the election timeout and restarts the timer, because the length of a tick may have
    /// changed too.
    pub fn set_election_ticks(&mut self, ticks: u32) {
        assert!(ticks > 0, "a time-out of no ticks");
        self.options.election_ticks = ticks;
        self.reset_election_timer();
    }

    /// Advances the node's clock by one tick.
    pub fn tick(&mut self) {
        self.election.elapsed_ticks = self.election.elapsed_ticks.saturating_add(1);
        self.tick_storage();
        self.tick_disk_space();
        self.tick_relay();
        self.tick_log_tail();
        self.tick_backoff();
        self.tick_silent_leader();

        match self.state {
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
        let is_bad_sender = from == NodeId(0) || from == self.options.id;
        if to != self.options.id || is_bad_sender || term > TERM_MAX {
            return;
        }

        self.compare_histories_if_changed();
        if self.has_history_conflict() {
            return;
        }
        self.report_if_leader_returned(from);

        // A member that may have lost synced data must not vote (see `rollback`).
        let is_admitted = self.admit_message(&envelope);
        if !is_admitted {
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
                if term > self.hard_state.term {
                    self.become_follower(term, None);
                }

                if term == self.hard_state.term || is_term_independent(&message) {
                    self.dispatch(from, term, message);
                } else {
                    self.reply_to_stale_leader(from, &message);
                }
            }
        }
    }

    fn dispatch(&mut self, from: NodeId, term: Term, message: Message) {
        match message {
            // `step` handles these itself.
            Message::VoteRequest { .. } => {}
            Message::VoteResponse { pre, granted } => self.on_vote_response(from, pre, granted),
            Message::Append { prev, entries, commit } => {
                self.on_append(from, prev, entries, commit)
            }
            Message::AppendAccepted { matched } => self.on_append_accepted(from, matched),
            Message::AppendRejected { prev, hint, catching_up } => {
                self.on_append_rejected(from, prev, hint, catching_up);
            }
            Message::DiskFull => {
                let has_space = false;
                self.on_disk_space_report(from, has_space);
            }
            Message::DiskHung => self.on_hung_disk_report(from),
            Message::RolledBack { catching_up, .. } => self.on_rollback_report(from, catching_up),
            Message::ProbeRequest { .. } => self.on_probe_request(from),
            Message::Heartbeat { commit, round } => self.on_heartbeat(from, commit, Some(round)),
            Message::CommitUpdate { commit } => self.on_heartbeat(from, commit, None),
            Message::HeartbeatAck { round, has_room } => {
                self.on_heartbeat_ack(from, round, has_room)
            }
            Message::Alive { .. } => {
                self.mark_active(from);
            }
            Message::Propose { id, data } => {
                self.on_forwarded(from, term, id, LeaderRequest::Command(data))
            }
            Message::ChangeMembers { id, change, info } => {
                self.on_forwarded(from, term, id, LeaderRequest::Change(change, info))
            }
            Message::ReadIndex { id } => self.on_forwarded(from, term, id, LeaderRequest::Read),
            Message::ReadIndexAt { id, index } => self.on_read_index_at(id, index),
            Message::Refuse { id, reason, is_certain } => self.on_refuse(id, reason, is_certain),
            Message::TimeoutNow => self.on_timeout_now(),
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
            self.send(from, Message::Alive { has_room: self.space.is_available() });
        }
    }

    /// While `reason` is set, a leader rejects new proposals with it, because its disk or store is
    /// full. Entries already in the log are still replicated. If the condition lasts, the leader
    /// transfers leadership (see `transfer`).
    pub fn set_reject_reason(&mut self, reason: Option<RejectReason>) {
        self.space.reject_reason = reason;
    }

    /// Reports that all writes up to this ticket are durable.
    pub fn persisted(&mut self, ticket: WriteTicket) {
        let max_index = self.writes.persisted(ticket);
        self.log.persisted(ticket, max_index, self.options.bugs);

        match self.state {
            RoleState::Leader(_) => self.advance_commit(),
            RoleState::Candidate(_) => self.count_votes(),
            // A member that had lost synced entries may vote again once they are durable.
            RoleState::Follower => self.maybe_finish_recovery(),
        }

        self.trim_log();
    }

    /// The highest commit index that a leader has reported. This log may end before it.
    pub fn leader_commit(&self) -> Index {
        self.follower.leader_commit.max(self.log.commit())
    }

    /// Reports that the store has applied all entries up to this index.
    pub fn applied(&mut self, index: Index) {
        self.log.applied_to(index);
        self.trim_log();
    }

    pub(super) fn commit_to(&mut self, index: Index) {
        self.log.commit_to(index);
        self.members.committed_to(self.log.commit());
    }

    /// The most bytes of entries that are not yet applied and durable, so that a slow store or disk
    /// does not fill the memory.
    pub(super) fn pinned_bytes_max(&self) -> u64 {
        self.options.uncommitted_bytes_max.saturating_add(self.options.apply_bytes_max)
    }

    /// A peer that has been silent for longer than this, two election timeouts, is unresponsive.
    pub(super) fn silent_ticks_max(&self) -> u32 {
        self.options.election_ticks.saturating_mul(2)
    }

    pub(super) fn send(&mut self, to: NodeId, message: Message) {
        let envelope = self.envelope(to, message);
        self.out.send.push(envelope);
    }

    pub(super) fn send_all(&mut self, messages: Vec<(NodeId, Message)>) {
        for (to, message) in messages {
            self.send(to, message);
        }
    }

    pub(super) fn send_after_persist(&mut self, to: NodeId, message: Message) {
        let envelope = self.envelope(to, message);
        self.out.send_after_persist.push(envelope);
    }

    fn envelope(&self, to: NodeId, message: Message) -> Envelope {
        Envelope { from: self.options.id, to, term: self.hard_state.term, message }
    }

    /// Restarts the timer with a random timeout of one to two times `election_ticks`.
    pub(super) fn reset_election_timer(&mut self) {
        let min_ticks = self.options.election_ticks;
        self.election.elapsed_ticks = 0;
        self.election.timeout_ticks = self.rng.u32(min_ticks..min_ticks.saturating_mul(2));
    }
}
