//! The Raft node: its state, inputs and accessors. The behaviour of a candidate, leader and
//! follower is in `election`, `leader` and `replication`.
//!
//! This file also routes client requests. A leader handles them itself, and any other member
//! forwards them to the leader. Finally, it decides how much of the log stays in memory
//! (`trim_log`).
//!
//! A member is *catching up* while it receives a copy of the store (Raft's snapshot). Its storage
//! is *rolled back* if it has lost data that was synced, as after restoring an SD card image. Such
//! a member must *confirm* its leader before it follows it (see `rollback`). A rejection is
//! *certain* if the request has not taken effect and never will.

use std::collections::BTreeSet;

use solder_base::types::{
    Bytes, EntryId, HardState, Index, Membership, MembershipChange, NodeId, Payload, ProposalId,
    Term, limits,
};

use super::disk_space::DiskFull;
use super::election::Candidacy;
use super::first_election::ConnectedVoters;
use super::leader::Leader;
use super::log::RaftLog;
use super::membership::MembershipTracker;
use super::progress::Progress;
use super::relay::RelayState;
use super::rollback::{self, StartupState, StorageState};
use super::writes::PendingWrites;
use super::{
    Envelope, InitialState, Message, Options, ProgressState, Ready, RejectReason, Rejection,
    WriteTicket,
};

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
    /// Tells whether the disk still holds everything that this board has promised. See `rollback`.
    pub(super) storage: StorageState,
    pub(super) startup: StartupState,
    /// The highest commit index that a leader has reported. A candidate with a shorter log could
    /// only be elected if the storage of other members was rolled back.
    pub(super) leader_commit: Index,
    /// How far an Append has matched the log since this process started, and in which term. See
    /// `matched_index`.
    pub(super) matched: (Term, Index),
    /// The last Append that did not match (leader, term, `prev`), and how many times in a row it
    /// has arrived.
    pub(super) repeated_probe: ((NodeId, Term, Index), u32),
    /// A transfer is filling the store: see `catch_up`.
    pub(super) catching_up: bool,
    /// Why this board would accept no proposals now, if it led.
    pub(super) reject_reason: Option<RejectReason>,
    /// This board's disk is nearly full: see `disk_space`.
    pub(super) disk_full: Option<DiskFull>,
    /// Two samples of the applied index, taken one election timeout apart, and the ticks since the
    /// newer one. The older sample comes first and is between one and two timeouts old.
    applied_samples: (Index, Index, u32),
    pub(super) relay: RelayState,
    pub(super) writes: PendingWrites,
    /// The output so far for the next `Ready`.
    pub(super) out: Ready,
}

#[derive(Debug)]
pub(super) enum RoleState {
    Follower,
    Candidate(Candidacy),
    Leader(Box<Leader>),
}

impl RoleState {
    /// The replication progress of a peer, if this node is the leader and sends entries to that
    /// peer itself.
    pub(super) fn peer(&self, id: NodeId) -> Option<&Progress> {
        if let RoleState::Leader(leader) = self { leader.peers.get(&id) } else { None }
    }

    pub(super) fn peer_mut(&mut self, id: NodeId) -> Option<&mut Progress> {
        if let RoleState::Leader(leader) = self { leader.peers.get_mut(&id) } else { None }
    }
}

/// The current role of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    Follower,
    PreCandidate,
    Candidate,
    Leader,
}

/// A snapshot of a node's state for status reports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    pub id: NodeId,
    pub term: Term,
    pub vote: Option<NodeId>,
    pub role: Role,
    pub leader: Option<NodeId>,
    pub commit: Index,
    pub applied: Index,
    /// The entry before the first one in memory.
    pub before: EntryId,
    pub last: EntryId,
    pub durable: Index,
    pub membership: Membership,
    pub catching_up: bool,
    /// Filled only on a leader.
    pub peers: Vec<PeerStatus>,
}

/// The leader's view of a peer's replication progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PeerStatus {
    pub id: NodeId,
    pub stage: ProgressState,
    pub matched: Index,
    pub next: Index,
}

impl Node {
    /// Starts as a follower without a leader. Entries up to `restored.committed` are committed; no
    /// others are certain to be.
    pub fn new(options: Options, restored: InitialState, rng: fastrand::Rng) -> Node {
        let InitialState {
            mut hard_state,
            applied,
            membership,
            entries,
            committed,
            catching_up,
            starts,
        } = restored;
        assert!(
            options.election_ticks > 0 && options.heartbeat_ticks > 0,
            "time-outs of no ticks: {options:?}"
        );
        assert!(
            options.append_bytes_max / limits::ENTRY_OVERHEAD_BYTES
                < limits::APPEND_ENTRIES_MAX as u64,
            "Appends with more entries than are read: {options:?}"
        );
        // A member that has just joined learns its cluster's membership from a copy of the store.
        let is_unknown = membership.is_unknown();
        let members = MembershipTracker::new(membership, &entries);
        let log = RaftLog::new(applied, entries);
        let hard_state_on_disk = hard_state;
        let has_others = rollback::awaited_peers(members.latest(), options.id).next().is_some();
        let storage = StorageState::new(hard_state, &starts, has_others, options.election_ticks);
        // A store that was filled by a transfer may have a later term than the log on disk.
        if log.last().term > hard_state.term {
            hard_state = HardState { term: log.last().term, vote: storage.initial_vote() };
        }
        let mut node = Node {
            out: Ready::default(),
            writes: PendingWrites::new(hard_state_on_disk),
            catching_up: catching_up || is_unknown,
            reject_reason: None,
            disk_full: None,
            applied_samples: Default::default(),
            relay: RelayState::default(),
            timeout_ticks: 0,
            elapsed_ticks: 0,
            connected_voters: Some(BTreeSet::new()),
            rejected_candidates: 0,
            startup: StartupState {
                start: starts.last(),
                starts,
                term: hard_state.term,
                last: log.last(),
                ..StartupState::default()
            },
            storage,
            repeated_probe: Default::default(),
            leader_commit: Index(0),
            matched: Default::default(),
            leader: None,
            state: RoleState::Follower,
            hard_state,
            members,
            log,
            options,
            rng,
        };
        node.commit_to(committed);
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
        self.elapsed_ticks = self.elapsed_ticks.saturating_add(1);
        self.tick_storage();
        self.tick_disk_space();
        self.tick_relay();
        self.tick_log_tail();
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
        if to != self.options.id
            || is_bad_sender
            || term > TERM_MAX
            || !self.admit_message(&envelope)
        {
            return;
        }
        let message = envelope.message;
        match message {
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
            Message::VoteRequest { .. } => {}
            Message::VoteResponse { pre, granted } => self.on_vote_response(from, pre, granted),
            Message::Append { prev, entries, commit } => {
                self.on_append(from, prev, entries, commit)
            }
            Message::AppendAccepted { matched } => self.on_append_accepted(from, matched),
            Message::AppendRejected { prev, hint, catching_up } => {
                self.on_append_rejected(from, prev, hint, catching_up);
            }
            Message::Heartbeat { commit, round } => self.on_heartbeat(from, commit, round),
            Message::HeartbeatAck { round, has_room } => {
                self.on_heartbeat_ack(from, round, has_room)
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
        if matches!(message, Message::Append { .. } | Message::Heartbeat { .. }) {
            // Round 0 confirms no reads. Only the term of the response matters.
            self.ack_heartbeat(from, 0);
        }
    }

    /// Proposes a command. If it becomes an entry, this node's `Ready::apply` shows it; if it is
    /// refused, `Ready::refused` does. If messages are lost or the leader changes, there may be no
    /// answer at all.
    pub fn propose(&mut self, id: ProposalId, data: Bytes) {
        self.submit(self.options.id, id, LeaderRequest::Command(data));
    }

    /// Proposes a membership change. The result is reported as for `propose`.
    pub fn change_members(&mut self, id: ProposalId, change: MembershipChange, info: Bytes) {
        self.submit(self.options.id, id, LeaderRequest::Change(change, info));
    }

    /// Asks for the index at which a read is linearizable. The answer is in `Ready::reads` or
    /// `Ready::refused`; there is none if messages are lost.
    pub fn read_index(&mut self, id: ProposalId) {
        self.submit(self.options.id, id, LeaderRequest::Read);
    }

    /// Tells whether a proposal would reach a leader, as far as this node knows.
    pub fn accepts_proposals(&self) -> bool {
        match &self.state {
            RoleState::Leader(leader) => leader.transfer.is_none(),
            RoleState::Follower | RoleState::Candidate(_) => {
                self.leader.is_some() && !self.catching_up && self.is_leader_confirmed()
            }
        }
    }

    /// Handles or forwards a request of this member. If that fails, the request went nowhere, so
    /// the rejection is certain.
    fn submit(&mut self, own_id: NodeId, id: ProposalId, request: LeaderRequest) {
        let result = match self.state {
            RoleState::Leader(_) => self.handle(own_id, id, request),
            RoleState::Follower | RoleState::Candidate(_) => self.forward(id, request),
        };
        if let Err(reason) = result {
            let is_certain = true;
            self.reject(own_id, id, reason, is_certain);
        }
    }

    /// Handles a request that a follower has forwarded. It is never forwarded again, because it
    /// could loop or be proposed twice.
    ///
    /// Messages may be duplicated, and a command that is proposed twice takes effect twice. So a
    /// proposal is accepted only in the term in which it was sent, and only once. A rejection is
    /// certain only in that term, since in another term an earlier copy may have been accepted. A
    /// read may be answered or rejected any number of times.
    fn on_forwarded(&mut self, from: NodeId, term: Term, id: ProposalId, request: LeaderRequest) {
        let is_read = matches!(request, LeaderRequest::Read);
        let own_term = self.hard_state.term;
        let result = match &mut self.state {
            RoleState::Leader(_) if is_read => self.handle(from, id, request),
            RoleState::Leader(leader) if term == own_term => {
                let members = &self.members;
                let is_new =
                    leader.proposals.insert(id, |origin| members.latest().contains(origin));
                if is_new { self.handle(from, id, request) } else { return }
            }
            _ => return self.reject(from, id, RejectReason::NotLeader, is_read),
        };
        if let Err(reason) = result {
            let is_certain = true;
            self.reject(from, id, reason, is_certain);
        }
    }

    fn handle(
        &mut self,
        from: NodeId,
        id: ProposalId,
        request: LeaderRequest,
    ) -> Result<(), RejectReason> {
        match request {
            LeaderRequest::Command(data) => self.append_proposal(Payload::Command { id, data }),
            LeaderRequest::Change(change, info) => self.append_change(id, change, info),
            LeaderRequest::Read => self.queue_read(from, id),
        }
    }

    /// Forwards a request to the leader. The outcome is known only when the command is applied or
    /// the leader rejects it. If the leader changes first, the outcome is unknown and there is no
    /// response.
    fn forward(&mut self, id: ProposalId, request: LeaderRequest) -> Result<(), RejectReason> {
        // While catching up, this node applies nothing, so it could never see the outcome.
        let can_forward = !self.catching_up && self.is_leader_confirmed();
        let leader = self.leader.filter(|_| can_forward).ok_or(RejectReason::NoLeader)?;
        let message = match request {
            LeaderRequest::Command(data) => Message::Propose { id, data },
            LeaderRequest::Change(change, info) => Message::ChangeMembers { id, change, info },
            LeaderRequest::Read => Message::ReadIndex { id },
        };
        self.send(leader, message);
        Ok(())
    }

    pub(super) fn reject(
        &mut self,
        from: NodeId,
        id: ProposalId,
        reason: RejectReason,
        is_certain: bool,
    ) {
        if from == self.options.id {
            self.out.refused.push(Rejection { id, error: reason.into(), is_certain });
        } else {
            self.send(from, Message::Refuse { id, reason, is_certain });
        }
    }

    /// Passes the leader's rejection to the caller. The exception is the read that `rollback` sent
    /// to confirm the leader, which `on_confirmation` consumes.
    fn on_refuse(&mut self, id: ProposalId, reason: RejectReason, is_certain: bool) {
        if id.origin == self.options.id && !self.on_confirmation(id, None) {
            self.out.refused.push(Rejection { id, error: reason.into(), is_certain });
        }
    }

    /// While `reason` is set, a leader rejects new proposals with it, because its disk or store is
    /// full. Entries already in the log are still replicated. If the condition lasts, the leader
    /// transfers leadership (see `transfer`).
    pub fn set_reject_reason(&mut self, reason: Option<RejectReason>) {
        self.reject_reason = reason;
    }

    /// Reports that all writes up to this ticket are durable.
    pub fn persisted(&mut self, ticket: WriteTicket) {
        let max_index = self.writes.persisted(ticket);
        self.log.persisted(ticket, max_index, self.options.bugs);
        match self.state {
            RoleState::Leader(_) => self.advance_commit(),
            RoleState::Candidate(_) => self.count_votes(),
            RoleState::Follower => self.maybe_finish_recovery(),
        }
        self.trim_log();
    }

    /// The highest commit index that a leader has reported. This log may end before it.
    pub fn leader_commit(&self) -> Index {
        self.leader_commit.max(self.log.commit())
    }

    /// Reports that the store has applied all entries up to this index.
    pub fn applied(&mut self, index: Index) {
        self.log.applied_to(index);
        self.trim_log();
    }

    /// Samples the applied index once per election timeout, and trims the log.
    fn tick_log_tail(&mut self) {
        self.applied_samples.2 += 1;
        if self.applied_samples.2 >= self.options.election_ticks {
            self.applied_samples = (self.applied_samples.1, self.log.applied(), 0);
            self.trim_log();
        }
    }

    /// Drops old entries from memory. `tail_bytes_max` of them always stay. Two indexes can keep
    /// more:
    ///
    /// - `pinned` allows another `tail_bytes_max`. On a leader, it is where a peer will continue
    ///   after its copy of the store. On other members, it is the position of the slowest learner
    ///   to which this member relays entries.
    /// - `lagging` allows another `lag_bytes_max`. On a leader, it is the position of the slowest
    ///   voter that still needs the log. On other voters, it is the applied index of one to two
    ///   election timeouts ago.
    pub(super) fn trim_log(&mut self) {
        let Options { tail_bytes_max, lag_bytes_max, election_ticks, .. } = self.options;
        let (pinned, lagging) = match &self.state {
            RoleState::Leader(leader) => {
                let voters =
                    self.members.latest().voters.iter().filter_map(|id| leader.peers.get(id));
                // A new leader does not know yet what the voters need.
                let is_new = leader.age_ticks < election_ticks;
                let receiving =
                    voters.filter(|peer| is_new || peer.needs_log(&self.log, election_ticks));
                let pinned = leader.peers.values().filter_map(|peer| peer.pinned).min();
                (pinned, receiving.map(|peer| peer.matched).min())
            }
            // A voter may become the leader at any moment, and then needs recent entries for a
            // slower voter.
            RoleState::Follower | RoleState::Candidate(_) => {
                let is_voter = self.members.latest().voters.contains(&self.options.id);
                (self.oldest_relayed(), is_voter.then_some(self.applied_samples.0))
            }
        };
        self.log.trim(tail_bytes_max, [(pinned, tail_bytes_max), (lagging, lag_bytes_max)]);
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

    pub(super) fn send(&mut self, to: NodeId, message: Message) {
        let envelope = self.envelope(to, message);
        self.out.send.push(envelope);
    }

    pub(super) fn send_after_persist(&mut self, to: NodeId, message: Message) {
        let envelope = self.envelope(to, message);
        self.out.send_after_persist.push(envelope);
    }

    pub(super) fn ack_heartbeat(&mut self, to: NodeId, round: u64) {
        let has_space = self.reject_reason.is_none() && self.disk_full.is_none();
        self.send(to, Message::HeartbeatAck { round, has_room: has_space });
    }

    fn envelope(&self, to: NodeId, message: Message) -> Envelope {
        Envelope { from: self.options.id, to, term: self.hard_state.term, message }
    }

    pub(super) fn reset_election_timer(&mut self) {
        let min_ticks = self.options.election_ticks;
        self.elapsed_ticks = 0;
        self.timeout_ticks = self.rng.u32(min_ticks..min_ticks.saturating_mul(2));
    }
}

/// A request to a leader.
enum LeaderRequest {
    Command(Bytes),
    Change(MembershipChange, Bytes),
    Read,
}

/// Returns true for forwarded client requests and their responses. They stay valid in any term.
pub(super) fn is_term_independent(message: &Message) -> bool {
    matches!(
        message,
        Message::Propose { .. }
            | Message::ChangeMembers { .. }
            | Message::ReadIndex { .. }
            | Message::ReadIndexAt { .. }
            | Message::Refuse { .. }
    )
}

/// Accessors.
impl Node {
    pub fn id(&self) -> NodeId {
        self.options.id
    }

    pub fn term(&self) -> Term {
        self.hard_state.term
    }

    pub fn role(&self) -> Role {
        match &self.state {
            RoleState::Follower => Role::Follower,
            RoleState::Candidate(candidacy) if candidacy.pre => Role::PreCandidate,
            RoleState::Candidate(_) => Role::Candidate,
            RoleState::Leader(_) => Role::Leader,
        }
    }

    pub fn leader(&self) -> Option<NodeId> {
        self.leader
    }

    pub fn commit(&self) -> Index {
        self.log.commit()
    }

    pub fn applied_index(&self) -> Index {
        self.log.applied()
    }

    pub fn last(&self) -> EntryId {
        self.log.last()
    }

    /// This board's own disk holds the log up to here.
    pub fn durable(&self) -> Index {
        self.log.durable()
    }

    /// The membership in effect: the latest one in the log, committed or not.
    pub fn membership(&self) -> &Membership {
        self.members.latest()
    }

    pub fn is_catching_up(&self) -> bool {
        self.catching_up
    }

    /// `None` if the index is older than the log in memory, or beyond its end.
    pub fn term_at(&self, index: Index) -> Option<Term> {
        self.log.term_at(index)
    }

    pub fn progress_of(&self, peer: NodeId) -> Option<PeerStatus> {
        self.state.peer(peer).map(|progress| progress.status(peer))
    }

    /// The first entry of the current term, if this node is the leader.
    pub fn term_start(&self) -> Option<EntryId> {
        let RoleState::Leader(leader) = &self.state else { return None };
        Some(EntryId { term: self.hard_state.term, index: leader.term_start })
    }

    /// The voters, if there are just two.
    pub fn two_voters(&self) -> Option<[NodeId; 2]> {
        let mut voters = self.members.latest().voters.iter().copied();
        match (voters.next(), voters.next(), voters.next()) {
            (Some(one), Some(other), None) => Some([one, other]),
            _ => None,
        }
    }

    /// Leader: the peer last reported that its storage was rolled back, so it does not count
    /// towards a quorum.
    pub fn is_peer_rolled_back(&self, peer: NodeId) -> bool {
        self.state.peer(peer).is_some_and(|progress| progress.is_rolled_back)
    }

    /// Leader: the peer has responded within two election timeouts, or its relay source has not
    /// reported it as silent. An open connection is not enough, because it can outlive the peer's
    /// process.
    pub fn is_responsive(&self, peer: NodeId) -> bool {
        let RoleState::Leader(leader) = &self.state else { return false };
        let silent_ticks = leader.peers.get(&peer).and_then(|progress| progress.silent_ticks);
        silent_ticks.is_some_and(|ticks| ticks <= self.options.election_ticks.saturating_mul(2))
            || leader.tree.is_relayed(peer)
    }

    pub fn status(&self) -> Status {
        let peers = match &self.state {
            RoleState::Leader(leader) => {
                leader.peers.iter().map(|(id, peer)| peer.status(*id)).collect()
            }
            RoleState::Follower | RoleState::Candidate(_) => Vec::new(),
        };
        Status {
            id: self.id(),
            term: self.term(),
            vote: self.hard_state.vote,
            role: self.role(),
            leader: self.leader,
            commit: self.commit(),
            applied: self.applied_index(),
            before: self.log.before(),
            last: self.last(),
            durable: self.durable(),
            membership: self.membership().clone(),
            catching_up: self.catching_up,
            peers,
        }
    }
}
