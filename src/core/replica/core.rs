//! Passes events to Raft, and turns its `Ready` into effects.
//!
//! Invariants:
//! - Messages that depend on a write are sent only after the WAL has reported its ticket.
//! - Every request is answered exactly once, as soon as its outcome is certain (see `requests`).
//!
//! `Replica` is one member of the cluster, without I/O. It also queues proposals while there is no
//! leader, batches reads, and runs both sides of store transfers. A member is *catching up* while
//! it receives a copy of the store (Raft's snapshot).
//!
//! Each WAL write has a *ticket*, a number that the WAL reports back once the write is durable. A
//! *commit mark* is a WAL record of the commit index, which lets a restarted member apply entries
//! before it has a leader. A rejection is *certain* if the request has not taken effect and never
//! will.

use std::collections::VecDeque;

use solder_base::types::limits::COMMAND_BYTES_MAX;
use solder_base::types::{Bytes, EntryId, Error, Index, NodeId, Outcome, ProposalId, Term};

use super::boot::BootState;
use super::catch_up::{TransferReceiver, TransferSender};
use super::commit_marks::CommitMarks;
use super::pending_proposals::{PendingProposals, Proposal};
use super::reads::ReadBatcher;
use super::requests::{PendingRequests, RequestKind};
use super::{Append, Effect, Event, PeerMessage, RequestId, RequestResult, TransferDone};
use crate::raft::{
    self, Envelope, Node, Persist, ReadReady, Ready, RejectReason, Role, WriteTicket,
};

#[derive(Clone, Debug)]
pub struct Options {
    pub raft: raft::Options,
    /// After this long without a write, the commit index is written to the WAL in a separate batch.
    pub mark_idle_ticks: u64,
    /// How long a client waits for an answer.
    pub request_timeout_ticks: u64,
    /// The most requests from this board's clients at a time, about 150 bytes each. Further ones
    /// are answered "too many requests".
    pub requests_max: usize,
    /// The most members that are brought up to date at a time: each has a chunk of the store in
    /// memory.
    pub transfers_max: usize,
    /// The size of one chunk of a transfer. Both sides hold one in memory.
    pub transfer_chunk_bytes: u64,
    /// A sender repeats its last message after this time without an answer.
    pub transfer_resend_ticks: u64,
    /// A sender gives up after this time without progress, so that compaction can continue.
    pub transfer_give_up_ticks: u64,
}

/// The most bytes of proposals that wait for a leader, or that the leader may still reject. A
/// proposal that must wait and does not fit gets "too many requests". The limit covers all large
/// requests that the HTTP server has in flight, so a leader change only delays them.
const PENDING_PROPOSALS_BYTES_MAX: u64 = 10 << 20;

#[derive(Debug)]
pub struct Replica {
    node: Node,
    requests: PendingRequests,
    pending_proposals: PendingProposals,
    /// The leader after the previous event, to detect a leader change.
    last_leader: Option<NodeId>,
    reads: ReadBatcher,
    limits: Limits,
    sender: TransferSender,
    receiver: TransferReceiver,
    /// In the order of their tickets.
    unsynced_messages: VecDeque<UnsyncedMessages>,
    /// The ticket of the last write that was handed out.
    last_ticket: WriteTicket,
    marks: CommitMarks,
    now_tick: u64,
    /// The term of the last entry that was applied since the start.
    term_applied: Term,
    free_space: FreeSpace,
}

/// Messages that may be sent only once the WAL has synced `ticket`.
#[derive(Debug)]
struct UnsyncedMessages {
    ticket: WriteTicket,
    envelopes: Vec<Envelope>,
}

/// The limits from `Options` that the replica enforces itself.
#[derive(Debug)]
struct Limits {
    /// An unanswered read is sent to the leader again after this time.
    read_retry_ticks: u64,
    mark_idle_ticks: u64,
    requests_max: usize,
}

/// Where there is space for new entries.
#[derive(Clone, Copy, Debug)]
struct FreeSpace {
    in_wal: bool,
    /// The store has memory for more changes that are not flushed to its database yet.
    in_store: bool,
}

impl Replica {
    /// `boot.log_start` is set if the log lacks the store's last entry. The caller must then have
    /// synced that new start of the log to the WAL.
    pub fn new(options: Options, boot: BootState, mut rng: fastrand::Rng) -> Replica {
        let id = options.raft.id;
        let limits = Limits {
            read_retry_ticks: options.raft.election_ticks.into(),
            mark_idle_ticks: options.mark_idle_ticks,
            requests_max: options.requests_max,
        };

        let run_id = rng.u32(..);
        let requests = PendingRequests::new(id, run_id, options.request_timeout_ticks);
        let marks = CommitMarks::new(boot.restored.committed);
        let sender = TransferSender::new(id, &options, rng.fork());
        let receiver = TransferReceiver::new(id, boot.committed);
        let node = Node::new(options.raft, boot.restored, rng);

        Replica {
            requests,
            pending_proposals: PendingProposals::new(PENDING_PROPOSALS_BYTES_MAX),
            last_leader: None,
            reads: ReadBatcher::default(),
            limits,
            sender,
            receiver,
            unsynced_messages: VecDeque::new(),
            last_ticket: WriteTicket(0),
            marks,
            now_tick: 0,
            term_applied: Term(0),
            free_space: FreeSpace { in_wal: true, in_store: true },
            node,
        }
    }

    /// Applies new timeouts. The length of a tick may have changed too.
    pub fn set_timeouts(&mut self, options: &Options) {
        self.node.set_election_ticks(options.raft.election_ticks);
        self.node.set_relay_check_ticks(options.raft.relay_check_ticks);
        self.requests.set_timeout(options.request_timeout_ticks, self.now_tick);
        self.sender.set_timeouts(options);
        self.limits.read_retry_ticks = options.raft.election_ticks.into();
        self.limits.mark_idle_ticks = options.mark_idle_ticks;
    }

    /// Must be called before any event: returns the entries to apply that were committed before the
    /// start.
    pub fn start(&mut self) -> Vec<Effect> {
        let mut effects = Vec::new();
        self.drain_ready(&mut effects);
        effects
    }

    /// Must be called at shutdown. Returns a write of the commit index, unless the WAL already has
    /// it.
    pub fn shutdown(&mut self) -> Option<Effect> {
        let committed = self.marks.standalone(&self.node)?;
        Some(self.append_mark(committed))
    }

    /// Processes an event. Returns everything that must be done now.
    pub fn handle(&mut self, event: Event) -> Vec<Effect> {
        let mut effects = Vec::new();
        self.dispatch(event, &mut effects);

        if self.node.leader() != self.last_leader {
            self.last_leader = self.node.leader();
            self.submit_queued(&mut effects);
            self.retry_reads();
        }
        self.drain_ready(&mut effects);

        // While a store catches up, it may lack what it had applied before. So reads wait until it
        // has finished.
        if !self.node.is_catching_up() {
            self.requests.release_reads(self.node.applied_index(), &mut effects);
        }
        if self.node.role() != Role::Leader {
            self.sender.stop(&mut effects);
        }
        effects
    }

    /// How many of the next ticks have no effects, provided that no other event arrives. The caller
    /// may deliver these ticks late, but must deliver those that are due before any other event.
    /// The simulator checks this promise.
    pub fn idle_ticks(&self) -> u32 {
        let is_idle = self.requests.len() == 0 && self.reads.is_idle();
        if !is_idle {
            return 0;
        }

        let mark_tick = self.marks.due_tick(&self.node, self.limits.mark_idle_ticks);
        let ticks_before_mark = mark_tick.saturating_sub(self.now_tick + 1);
        ticks_before_mark.min(u64::from(self.node.idle_ticks())) as u32
    }

    /// Turns Raft's output into effects until there is none. Each pass first requests a read index
    /// for the queued reads, unless a request is in flight.
    fn drain_ready(&mut self, effects: &mut Vec<Effect>) {
        loop {
            if let Some(id) = self.reads.start_request(self.node.leader()) {
                self.node.read_index(id);
            }
            if !self.node.has_ready() {
                break;
            }

            let ready = self.node.ready();
            self.handle_ready(ready, effects);
        }
    }

    fn dispatch(&mut self, event: Event, effects: &mut Vec<Effect>) {
        match event {
            Event::Tick => self.tick(effects),
            Event::Received(message) => self.on_message(message, effects),
            Event::Handshake { by, memory } => self.node.on_handshake(by, memory),
            Event::PeerConnected(id) => self.node.peer_connected(id),
            Event::PeerLost(id) => self.node.peer_lost(id),
            Event::Propose { request, data } => self.propose(request, data, effects),
            Event::ChangeMembers { request, change, info } => {
                self.submit_or_queue(request, Proposal::Change(change, info), effects);
            }
            Event::Read { request } => self.read(request, effects),
            Event::TransferLeader { request, to } => self.transfer_leader(request, to, effects),
            Event::Persisted(ticket) => self.on_persisted(ticket, effects),
            Event::WalSpace(in_wal) => self.set_free_space(FreeSpace { in_wal, ..self.free_space }),
            Event::StoreSpace(in_store) => {
                self.set_free_space(FreeSpace { in_store, ..self.free_space })
            }
            Event::DiskSpace(has_space) => self.node.set_has_space(has_space),
            Event::Corrupt(is_corrupt) => self.node.set_corrupt(is_corrupt),
            Event::Applied { index, outcomes } => self.on_applied(index, outcomes, effects),
            Event::Transfer(done) => self.on_transfer_done(done, effects),
        }
    }

    /// Responds to the proposals that were applied. The first applied entry of a later term also
    /// fails the pending proposals of earlier terms, since they can no longer be committed.
    fn on_applied(
        &mut self,
        index: Index,
        outcomes: Vec<(ProposalId, Outcome)>,
        effects: &mut Vec<Effect>,
    ) {
        // This must come before Raft drops the entry.
        let term = self.node.term_at(index);
        self.node.applied(index);

        for (id, _) in &outcomes {
            self.pending_proposals.remove(*id);
        }
        self.requests.on_applied(outcomes, effects);

        if let Some(term) = term
            && term > self.term_applied
        {
            self.term_applied = term;
            self.requests.on_term_applied(term, effects);
        }
    }

    fn on_transfer_done(&mut self, done: TransferDone, effects: &mut Vec<Effect>) {
        let was_catching_up = self.node.is_catching_up();
        self.sender.on_job_done(&done, &mut self.node, effects);
        self.receiver.on_job_done(done, &mut self.node, effects);

        if was_catching_up && !self.node.is_catching_up() {
            self.requests.on_caught_up(effects);
        }
    }

    fn tick(&mut self, effects: &mut Vec<Effect>) {
        self.now_tick += 1;
        self.node.tick();

        self.requests.expire(self.now_tick, effects);
        self.submit_queued(effects);

        self.reads.retain(|id| self.requests.contains(id));
        self.reads.tick();
        self.retry_reads();

        self.sender.tick(&mut self.node, effects);

        let mark = self.marks.due(&self.node, self.now_tick, self.limits.mark_idle_ticks);
        if let Some(committed) = mark {
            effects.push(self.append_mark(committed));
        }
    }

    fn on_message(&mut self, message: PeerMessage, effects: &mut Vec<Effect>) {
        match message {
            PeerMessage::Raft(envelope) => self.node.step(envelope),
            PeerMessage::Transfer { from, to, session, message }
                if to == self.node.id() && from != to =>
            {
                // Each side ignores the messages for the other.
                self.sender.on_message(from, session, &message, &mut self.node, effects);
                self.receiver.on_message(from, session, message, &mut self.node, effects);
            }
            _ => {}
        }
    }

    fn propose(&mut self, request: RequestId, data: Bytes, effects: &mut Vec<Effect>) {
        if data.len() > COMMAND_BYTES_MAX {
            let answer = RequestResult::Refused(Error::RequestTooLarge);
            effects.push(Effect::Respond { request, answer });
            return;
        }

        self.submit_or_queue(request, Proposal::Command(data), effects);
    }

    /// Passes a proposal to Raft, or queues it until a leader accepts proposals.
    fn submit_or_queue(
        &mut self,
        request: RequestId,
        proposal: Proposal,
        effects: &mut Vec<Effect>,
    ) {
        let Some(id) = self.admit(request, RequestKind::Proposal, effects) else { return };

        if self.node.accepts_proposals() {
            self.submit(id, proposal);
            return;
        }

        let is_queued = self.pending_proposals.enqueue(id, proposal);
        if !is_queued {
            self.requests.respond(id, RequestResult::Refused(Error::TooManyRequests), effects);
        }
    }

    fn submit(&mut self, id: ProposalId, proposal: Proposal) {
        if self.node.role() != Role::Leader {
            // Keep a copy, to retry if the leader rejects the proposal.
            self.pending_proposals.forwarded(id, &proposal);
        }

        match proposal {
            Proposal::Command(data) => self.node.propose(id, data),
            Proposal::Change(change, info) => self.node.change_members(id, change, info),
        }
    }

    /// Submits the queued proposals. Called at each tick and when the leader changes.
    fn submit_queued(&mut self, effects: &mut Vec<Effect>) {
        self.pending_proposals.retain(|id| self.requests.contains(id));
        if !self.node.accepts_proposals() {
            return;
        }

        let term = self.node.term();
        for (id, proposal) in self.pending_proposals.take_queued() {
            // On a leader, the caller must validate a request to add a member again, so make it
            // retry.
            if self.node.role() == Role::Leader && proposal.adds_member() {
                self.requests.respond(id, RequestResult::Refused(Error::MembershipBusy), effects);
                continue;
            }

            // The proposal gets a new ID, since a leader accepts each ID only once.
            if let Some(new_id) = self.requests.reassign_id(id, term) {
                self.submit(new_id, proposal);
            }
        }
    }

    fn read(&mut self, request: RequestId, effects: &mut Vec<Effect>) {
        let Some(id) = self.admit(request, RequestKind::Read, effects) else { return };

        // On a leader, Raft itself batches reads by heartbeat round.
        match self.node.role() {
            Role::Leader => self.node.read_index(id),
            _ => self.reads.push(id),
        }
    }

    fn retry_reads(&mut self) {
        if let Some(id) = self.reads.retry_due(self.node.leader(), self.limits.read_retry_ticks) {
            self.node.read_index(id);
        }
    }

    /// Handles a certain rejection. If there is no leader, the request is retried until it times
    /// out. So is a proposal that an overloaded leader rejected. The leader's own clients wait in
    /// the same cases. A proposal can be retried only if a copy was kept.
    fn on_rejected(&mut self, id: ProposalId, error: Error, effects: &mut Vec<Effect>) {
        let is_leaderless =
            matches!(error, Error::NoLeader | Error::NotLeader | Error::LeaderChanged);
        let is_read = self.reads.is_in_flight(id) || self.requests.is_read(id);
        if is_leaderless && is_read {
            self.reads.on_rejected(id);
            return;
        }

        if is_leaderless || error == Error::TooManyRequests {
            let is_requeued = self.pending_proposals.requeue(id);
            if is_requeued {
                return;
            }
        }

        // The rejection is final, also for the reads that were batched with this request.
        self.pending_proposals.remove(id);
        let answer = RequestResult::Refused(error);
        for read in self.reads.complete(id) {
            self.requests.respond(read, answer.clone(), effects);
        }
        self.requests.respond(id, answer, effects);
    }

    fn transfer_leader(
        &mut self,
        request: RequestId,
        to: Option<NodeId>,
        effects: &mut Vec<Effect>,
    ) {
        let answer = match self.node.transfer_leader(to) {
            Ok(()) => RequestResult::Accepted,
            Err(error) => RequestResult::Refused(error),
        };
        effects.push(Effect::Respond { request, answer });
    }

    /// Registers a request and returns its ID, or rejects the request if too many are pending.
    fn admit(
        &mut self,
        request: RequestId,
        kind: RequestKind,
        effects: &mut Vec<Effect>,
    ) -> Option<ProposalId> {
        if self.requests.len() >= self.limits.requests_max {
            let answer = RequestResult::Refused(Error::TooManyRequests);
            effects.push(Effect::Respond { request, answer });
            return None;
        }

        Some(self.requests.add(request, kind, self.node.term(), self.now_tick))
    }

    /// Reports a durable write to Raft, and sends the messages that waited for it.
    fn on_persisted(&mut self, ticket: WriteTicket, effects: &mut Vec<Effect>) {
        self.node.persisted(ticket);

        while self.unsynced_messages.front().is_some_and(|messages| messages.ticket <= ticket) {
            let messages = self.unsynced_messages.pop_front().expect("the queue is not empty");
            effects.extend(messages.envelopes.into_iter().map(send));
        }
    }

    /// Tells Raft why a leader must reject proposals, if at all. A full WAL takes precedence over a
    /// full store.
    fn set_free_space(&mut self, free_space: FreeSpace) {
        self.free_space = free_space;

        let reason = if !free_space.in_wal {
            Some(RejectReason::NoSpace)
        } else if !free_space.in_store {
            Some(RejectReason::TooManyRequests)
        } else {
            None
        };
        self.node.set_reject_reason(reason);
    }

    fn handle_ready(&mut self, ready: Ready, effects: &mut Vec<Effect>) {
        effects.extend(ready.send.into_iter().map(send));

        match ready.persist {
            Some(persist) => {
                let messages = UnsyncedMessages {
                    ticket: persist.ticket,
                    envelopes: ready.send_after_persist,
                };
                self.unsynced_messages.push_back(messages);
                let append = self.append(persist);
                effects.push(Effect::Append(append));
            }
            None => assert!(ready.send_after_persist.is_empty(), "nothing to wait for"),
        }

        if !ready.apply.is_empty() {
            effects.push(Effect::Apply(ready.apply));
        }
        for read in ready.reads {
            self.on_read_confirmed(read);
        }

        // Ignore uncertain rejections. The next leader's first entry will soon settle the outcome.
        for rejection in ready.refused {
            if rejection.is_certain {
                self.on_rejected(rejection.id, rejection.error, effects);
            }
        }

        effects.extend(ready.notices.into_iter().map(Effect::Notify));
        for peer in ready.catch_up {
            self.sender.start(peer, effects);
        }
    }

    /// Records the index of a read, and of all reads that were batched with it.
    fn on_read_confirmed(&mut self, read: ReadReady) {
        self.requests.confirmed(read.id, read.index);
        for id in self.reads.complete(read.id) {
            self.requests.confirmed(id, read.index);
        }
    }

    /// Adds a commit mark to a write. Must be called right after `Node::ready`, so that the node's
    /// commit index is that of this write.
    fn append(&mut self, persist: Persist) -> Append {
        let Persist { ticket, hard_state, log_start, entries } = persist;

        // An empty `Persist` only waits for earlier writes. A commit mark would turn it into a real
        // write.
        let is_barrier = hard_state.is_none() && log_start.is_none() && entries.is_empty();
        let committed =
            if is_barrier { None } else { self.marks.for_batch(&self.node, self.now_tick) };

        self.last_ticket = ticket;
        Append { ticket, hard_state, log_start, entries, committed }
    }

    /// A write that holds only a commit mark. It reuses the last ticket, so its completion changes
    /// nothing.
    fn append_mark(&self, committed: EntryId) -> Effect {
        Effect::Append(Append {
            ticket: self.last_ticket,
            hard_state: None,
            log_start: None,
            entries: Vec::new(),
            committed: Some(committed),
        })
    }

    /// The index of a read that Raft has confirmed, while the read waits for the store to apply
    /// that index.
    pub fn confirmed_read_index(&self, request: RequestId) -> Option<Index> {
        self.requests.confirmed_index(request)
    }

    /// Raft's state, for status reports, the owner of the log, and tests.
    pub fn node(&self) -> &Node {
        &self.node
    }
}

fn send(envelope: Envelope) -> Effect {
    Effect::Send(PeerMessage::Raft(envelope))
}
