//! `Replica` is one member of the cluster, without I/O. For each event, `handle` does this:
//!
//! 1. `dispatch` passes the event to Raft, to `clients`, or to a store transfer.
//! 2. If the leader has changed, the waiting proposals and reads go to the new leader.
//! 3. `drain_ready` turns Raft's output into effects.
//! 4. If the proposals of earlier terms are now settled, the waiting proposals are submitted.
//! 5. The reads whose index is now applied get their response.
//!
//! Each WAL write has a *ticket*, a number that the WAL reports back once the write is durable.
//! Messages that depend on the write are held until then. A *commit mark* is a WAL record of the
//! commit index, which lets a restarted member apply entries before it has a leader. A member is
//! *catching up* while it receives a copy of the store (Raft's snapshot).

use std::collections::VecDeque;

use solder_base::types::{EntryId, HardState, NodeId, Term};
use solder_raft as raft;
use solder_raft::{Envelope, Node, Persist, Ready, RejectReason, Role, WriteTicket};

use super::boot::BootState;
use super::commit_marks::CommitMarks;
use super::pending_proposals::{PendingProposals, Proposal};
use super::reads::ReadBatcher;
use super::requests::PendingRequests;
use super::transfer_receiver::TransferReceiver;
use super::transfer_sender::TransferSender;
use super::{Append, Effect, Event, PeerMessage, TransferDone};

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
    pub(super) node: Node,
    pub(super) requests: PendingRequests,
    pub(super) pending_proposals: PendingProposals,
    /// The leader after the previous event, to detect a leader change.
    last_leader: Option<NodeId>,
    pub(super) reads: ReadBatcher,
    pub(super) limits: Limits,
    sender: TransferSender,
    receiver: TransferReceiver,
    /// In the order of their tickets.
    unsynced_messages: VecDeque<UnsyncedMessages>,
    /// The ticket of the last write that was handed out.
    last_ticket: WriteTicket,
    marks: CommitMarks,
    pub(super) now_tick: u64,
    /// The term of the last entry that was applied since the start.
    pub(super) term_applied: Term,
    free_space: FreeSpace,
    wal_restart: Option<WalRestart>,
}

/// What the first write after a loss must begin with, because it replaces the damaged WAL.
#[derive(Debug)]
struct WalRestart {
    hard_state: HardState,
    log_start: Option<EntryId>,
}

/// Messages that may be sent only once the WAL has synced `ticket`.
#[derive(Debug)]
struct UnsyncedMessages {
    ticket: WriteTicket,
    envelopes: Vec<Envelope>,
}

/// The limits from `Options` that the replica enforces itself.
#[derive(Debug)]
pub(super) struct Limits {
    /// An unanswered read is sent to the leader again after this time.
    pub(super) read_retry_ticks: u64,
    mark_idle_ticks: u64,
    pub(super) requests_max: usize,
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
        let has_loss = boot.restored.loss.is_some();
        let log_start = boot.restored.entries.is_empty().then_some(boot.restored.applied);
        let mut node = Node::new(options.raft, boot.restored, rng);
        node.record_committed(boot.committed);
        let wal_restart = has_loss.then(|| WalRestart { hard_state: node.hard_state(), log_start });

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
            wal_restart,
            node,
        }
    }

    /// Applies new timeouts. The length of a tick may have changed too.
    pub fn set_timeouts(&mut self, options: &Options) {
        self.node.set_election_ticks(options.raft.election_ticks);
        self.node.set_power_cut_ticks(options.raft.power_cut_ticks);
        self.node.set_relay_check_ticks(options.raft.relay_check_ticks);
        self.requests.set_timeout(options.request_timeout_ticks, self.now_tick);
        self.sender.set_timeouts(options);
        self.limits.read_retry_ticks = options.raft.election_ticks.into();
        self.limits.mark_idle_ticks = options.mark_idle_ticks;
    }

    /// Raises the memory limits for proposals, and for entries that are being replicated.
    pub fn raise_memory_limits(&mut self, extra_bytes: u64) {
        self.node.raise_memory_limits(extra_bytes);
        self.pending_proposals.raise_limit(extra_bytes);
    }

    /// See `Node::set_auto_repair`.
    pub fn set_auto_repair(&mut self, auto_repair: bool) {
        self.node.set_auto_repair(auto_repair);
    }

    /// Must be called before any event: returns the entries to apply that were committed before the
    /// start.
    pub fn start(&mut self) -> Vec<Effect> {
        let mut effects = Vec::new();
        self.drain_ready(&mut effects);
        self.check_invariants();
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
        self.handle_batch([event])
    }

    /// Like `handle`, for several events for which `Event::is_proposal` is true. Their entries
    /// share one WAL write and one message to each follower, which acknowledges them together.
    pub fn handle_proposals(&mut self, proposals: Vec<Event>) -> Vec<Effect> {
        assert!(proposals.iter().all(Event::is_proposal));
        self.handle_batch(proposals)
    }

    fn handle_batch(&mut self, events: impl IntoIterator<Item = Event>) -> Vec<Effect> {
        let mut effects = Vec::new();
        let could_submit = self.can_submit();
        for event in events {
            self.dispatch(event, &mut effects);

            if self.node.leader() != self.last_leader {
                self.last_leader = self.node.leader();
                self.submit_queued(&mut effects);
                self.retry_reads();
            }
        }
        self.drain_ready(&mut effects);

        // This comes after `drain_ready`, because a rejection can settle the last old proposal.
        if !could_submit && self.can_submit() {
            self.submit_queued(&mut effects);
            self.drain_ready(&mut effects);
        }

        // While a store catches up, it may lack what it had applied before. So reads wait until it
        // has finished.
        if !self.node.is_catching_up() && !self.node.has_history_conflict() {
            self.requests.release_reads(self.node.applied_index(), &mut effects);
        }
        if self.node.is_store_damaged() {
            self.fail_requests(&mut effects);
        }
        if self.node.role() != Role::Leader || self.node.is_caretaker() {
            self.sender.stop(&mut effects);
        }

        self.check_invariants();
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

    fn dispatch(&mut self, event: Event, effects: &mut Vec<Effect>) {
        match event {
            Event::Tick => self.tick(effects),
            Event::Received(message) => self.on_message(message, effects),
            Event::Handshake { by, memory } => self.node.on_handshake(by, memory),
            Event::History { by, report } => self.node.on_history_report(by, report),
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
            Event::DiskHung(is_hung) => self.node.set_disk_hung(is_hung),
            Event::FreshCopyFits => self.node.request_fresh_copy(),
            Event::StoreDamaged => self.node.store_damaged(),
            Event::StoreResumed { at, membership, lineage } => {
                self.node.store_resumed(at, membership, &lineage);
                self.receiver.on_store_resumed(&mut self.node);
            }
            Event::Applied { index, outcomes } => self.on_applied(index, outcomes, effects),
            Event::Transfer(done) => self.on_transfer_done(done, effects),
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
                if to == self.node.id() && from != to && !self.node.has_history_conflict() =>
            {
                // Each side ignores the messages for the other.
                self.sender.on_message(from, session, &message, &mut self.node, effects);
                self.receiver.on_message(from, session, message, &mut self.node, effects);
            }
            _ => {}
        }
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
        self.with_wal_restart(Append { ticket, hard_state, log_start, entries, committed })
    }

    fn with_wal_restart(&mut self, mut append: Append) -> Append {
        if let Some(restart) = self.wal_restart.take() {
            append.hard_state.get_or_insert(restart.hard_state);
            append.log_start = append.log_start.or(restart.log_start);
        }
        append
    }

    /// A write that holds only a commit mark. It reuses the last ticket, so its completion changes
    /// nothing.
    fn append_mark(&mut self, committed: EntryId) -> Effect {
        Effect::Append(self.with_wal_restart(Append {
            ticket: self.last_ticket,
            hard_state: None,
            log_start: None,
            entries: Vec::new(),
            committed: Some(committed),
        }))
    }

    /// The part of `check_invariants` that needs this file's private fields.
    pub(super) fn check_private_state(&self) {
        assert!(self.last_leader == self.node.leader(), "a leader change went unnoticed");
        if let Some(newest) = self.unsynced_messages.back() {
            assert!(newest.ticket == self.last_ticket, "messages wait for the wrong write");
        }
        let has_written = self.last_ticket > WriteTicket(0);
        assert!(self.wal_restart.is_none() || !has_written, "appended to a damaged WAL");

        self.marks.check_invariants(&self.node);
        self.sender.check_invariants(&self.node);
        self.receiver.check_invariants(&self.node);
    }

    /// Raft's state, for status reports, the owner of the log, and tests.
    pub fn node(&self) -> &Node {
        &self.node
    }
}

fn send(envelope: Envelope) -> Effect {
    Effect::Send(PeerMessage::Raft(envelope))
}
