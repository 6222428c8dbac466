//! The store transfer protocol. A member that needs entries older than the leader's log gets a copy
//! of the store.
//!
//! ```text
//!   leader (Sender)                           member (Receiver)
//!   Open: stop removing compacted records
//!        -- Offer { base } ------------------>
//!                                             Begin: mark the store as catching up, durably
//!        <-------------- Want { after } ------  (its own last revision, or 0 after a wipe)
//!   Read: what comes after `after`;
//!   from now on keep only that
//!        -- Slice { after, records } -------->
//!                                             Store: one synced transaction with the new cursor
//!        <-------------- Want { after } ------
//!        ...
//!        -- Slice { after, records, tail } -->
//!                                             Store: small tables, applied entry, mark cleared
//!        <-------------- Done ----------------
//! ```
//!
//! Invariants
//! - The receiver's cursor is durable before it is sent, and the sender removes nothing beyond the
//!   last cursor that it has received. So no tombstone can vanish between a put that was sent and
//!   the cursor.
//! - The sender sends only applied state. That state is committed, whichever member is the leader
//!   now.
//! - The receiver's store runs one job at a time, and no other job starts during a catch-up.
//! - Each side holds at most one chunk in memory.
//!
//! This module does no I/O. The store operations are in `jobs`.
//!
//! The *cursor* (`after`) is the position in the store's history up to which the receiver has all
//! records. `base` describes the sender's store when the transfer opens. A *chunk* (or `piece`) is
//! the content of one `Slice` message. Only the last chunk has a `tail`, which holds the rest of
//! the store's state. A receiver that needs no transfer, or has forgotten it, sends `Decline`.
//! `Want` and `Decline` also name a committed entry, because a new leader may not know yet that it
//! is committed.

use std::collections::{BTreeMap, BTreeSet};

use solder_base::types::{EntryId, KeyRev, NodeId};

use super::{
    Effect, Options, PeerMessage, TransferChunk, TransferDone, TransferJob, TransferMessage,
    TransferSession,
};
use crate::raft::Node;
use crate::store::TransferBase;

/// The leader's side: the members that it brings up to date.
#[derive(Debug)]
pub(super) struct TransferSender {
    id: NodeId,
    transfers: BTreeMap<NodeId, OutgoingTransfer>,
    /// Members that need a transfer but must wait, because `transfers_max` are already running.
    queue: BTreeSet<NodeId>,
    transfers_max: usize,
    resend_ticks: u64,
    give_up_ticks: u64,
    rng: fastrand::Rng,
}

#[derive(Debug)]
struct OutgoingTransfer {
    session: TransferSession,
    stage: SendState,
    /// Ticks since the receiver's cursor moved.
    stuck_ticks: u64,
    /// Ticks since anything was sent, or requested from the store.
    silent_ticks: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SendState {
    /// The store was asked for its state.
    Opening,
    /// The offer was sent.
    Offered { base: TransferBase },
    /// The store is reading what comes after the cursor.
    Reading(KeyRev),
    /// The chunk after the cursor was sent, or the store had nothing to send yet.
    Sent(KeyRev),
}

impl OutgoingTransfer {
    /// Returns whether the receiver has already asked for this cursor, or for a later one.
    fn has_reached(&self, after: KeyRev) -> bool {
        match self.stage {
            SendState::Reading(cursor) | SendState::Sent(cursor) => cursor >= after,
            SendState::Opening | SendState::Offered { .. } => false,
        }
    }

    /// Enters the `Reading` stage, and returns the job that reads the chunk after the cursor.
    fn start_read(&mut self, peer: NodeId, after: KeyRev) -> Effect {
        self.stage = SendState::Reading(after);
        self.silent_ticks = 0;
        Effect::Transfer(TransferJob::Read { peer, session: self.session, after })
    }
}

impl TransferSender {
    pub(super) fn new(id: NodeId, options: &Options, rng: fastrand::Rng) -> TransferSender {
        TransferSender {
            id,
            transfers: BTreeMap::new(),
            queue: BTreeSet::new(),
            transfers_max: options.transfers_max,
            resend_ticks: options.transfer_resend_ticks,
            give_up_ticks: options.transfer_give_up_ticks,
            rng,
        }
    }

    pub(super) fn set_timeouts(&mut self, options: &Options) {
        self.resend_ticks = options.transfer_resend_ticks;
        self.give_up_ticks = options.transfer_give_up_ticks;
    }

    /// Starts or queues a transfer to a peer that needs entries older than the log.
    pub(super) fn start(&mut self, peer: NodeId, effects: &mut Vec<Effect>) {
        if self.transfers.contains_key(&peer) {
            return;
        }
        if self.transfers.len() >= self.transfers_max {
            self.queue.insert(peer);
            return;
        }

        let session = TransferSession(self.rng.u64(..));
        let transfer = OutgoingTransfer {
            session,
            stage: SendState::Opening,
            stuck_ticks: 0,
            silent_ticks: 0,
        };
        self.transfers.insert(peer, transfer);
        effects.push(Effect::Transfer(TransferJob::Open { peer, session }));
    }

    /// Cancels all transfers after a loss of leadership. The next leader resumes from each
    /// receiver's cursor.
    pub(super) fn stop(&mut self, effects: &mut Vec<Effect>) {
        self.queue.clear();
        while let Some((peer, _)) = self.transfers.pop_first() {
            effects.push(Effect::Transfer(TransferJob::Close { peer }));
        }
    }

    /// Abandons the transfers that make no progress, and repeats messages that may have been lost.
    pub(super) fn tick(&mut self, node: &mut Node, effects: &mut Vec<Effect>) {
        let peers: Vec<NodeId> = self.transfers.keys().copied().collect();
        for peer in peers {
            let transfer = self.transfers.get_mut(&peer).expect("listed above");
            transfer.stuck_ticks += 1;
            transfer.silent_ticks += 1;

            if transfer.stuck_ticks >= self.give_up_ticks || !node.membership().contains(peer) {
                self.close(peer, node, effects);
            } else if transfer.silent_ticks >= self.resend_ticks {
                self.resend(peer, effects);
            }
        }
    }

    /// Repeats the last message when no answer has come. A chunk is read again rather than kept in
    /// memory.
    fn resend(&mut self, peer: NodeId, effects: &mut Vec<Effect>) {
        let Some(transfer) = self.transfers.get_mut(&peer) else { return };
        let session = transfer.session;

        match transfer.stage {
            SendState::Opening | SendState::Reading(_) => {}
            SendState::Offered { base } => {
                transfer.silent_ticks = 0;
                effects.push(self.send_effect(peer, session, TransferMessage::Offer { base }));
            }
            SendState::Sent(after) => {
                let job = transfer.start_read(peer, after);
                effects.push(job);
            }
        }
    }

    pub(super) fn on_message(
        &mut self,
        from: NodeId,
        session: TransferSession,
        message: &TransferMessage,
        node: &mut Node,
        effects: &mut Vec<Effect>,
    ) {
        let Some(transfer) = self.current(from, session) else { return };

        match *message {
            TransferMessage::Want { after, committed } => {
                node.learn_committed(committed);
                if !transfer.has_reached(after) {
                    transfer.stuck_ticks = 0;
                    let job = transfer.start_read(from, after);
                    effects.push(job);
                }
            }
            TransferMessage::Decline { committed } => {
                node.learn_committed(committed);
                self.close(from, node, effects);
            }
            TransferMessage::Done => self.close(from, node, effects),
            // These are for `TransferReceiver`.
            TransferMessage::Offer { .. } | TransferMessage::Slice(_) => {}
        }
    }

    /// The store has finished a job.
    pub(super) fn on_job_done(
        &mut self,
        done: &TransferDone,
        node: &mut Node,
        effects: &mut Vec<Effect>,
    ) {
        match *done {
            TransferDone::Opened { peer, session, base } => {
                if let Some(transfer) = self.current(peer, session) {
                    transfer.stage = SendState::Offered { base };
                    effects.push(self.send_effect(peer, session, TransferMessage::Offer { base }));
                }
            }
            TransferDone::Read { peer, session, ref piece } => {
                self.on_chunk_read(peer, session, piece.as_deref(), node, effects);
            }
            // These are for `TransferReceiver`.
            TransferDone::Begun { .. }
            | TransferDone::Stored { .. }
            | TransferDone::Finished { .. } => {}
        }
    }

    /// Sends the chunk that the store has read. If it had none yet, `resend` asks it again later.
    fn on_chunk_read(
        &mut self,
        peer: NodeId,
        session: TransferSession,
        chunk: Option<&TransferChunk>,
        node: &mut Node,
        effects: &mut Vec<Effect>,
    ) {
        let Some(transfer) = self.current(peer, session) else { return };
        let SendState::Reading(cursor) = transfer.stage else { return };
        transfer.stage = SendState::Sent(cursor);
        transfer.silent_ticks = 0;

        let Some(chunk) = chunk else { return };
        if let Some(tail) = &chunk.tail {
            // After the last chunk, the peer continues from the log, so keep the later entries.
            node.pin_log_for(peer, tail.at.index);
        }

        let message = TransferMessage::Slice(Box::new(chunk.clone()));
        effects.push(self.send_effect(peer, session, message));
    }

    /// The transfer to `peer`, unless `session` belongs to an earlier one.
    fn current(&mut self, peer: NodeId, session: TransferSession) -> Option<&mut OutgoingTransfer> {
        self.transfers.get_mut(&peer).filter(|transfer| transfer.session == session)
    }

    /// Ends a transfer, and starts the next one in the queue.
    fn close(&mut self, peer: NodeId, node: &mut Node, effects: &mut Vec<Effect>) {
        self.transfers.remove(&peer);
        effects.push(Effect::Transfer(TransferJob::Close { peer }));
        node.catch_up_ended(peer);

        if let Some(next) = self.queue.pop_first() {
            self.start(next, effects);
        }
    }

    fn send_effect(
        &self,
        to: NodeId,
        session: TransferSession,
        message: TransferMessage,
    ) -> Effect {
        Effect::Send(PeerMessage::Transfer { from: self.id, to, session, message })
    }
}

/// The side of the member that catches up.
#[derive(Debug)]
pub(super) struct TransferReceiver {
    id: NodeId,
    stage: ReceiveState,
    /// The last entry that is known to be committed, by this board or by the members that sent what
    /// it holds.
    committed: EntryId,
    /// The last successful transfer, kept to answer a sender that missed the `Done`.
    finished: Option<TransferSession>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ReceiveState {
    Idle,
    /// The store is working for this session.
    Working {
        session: TransferSession,
        sender: NodeId,
    },
    /// The next data has been requested from the sender.
    Waiting {
        session: TransferSession,
        sender: NodeId,
        after: KeyRev,
    },
}

impl TransferReceiver {
    pub(super) fn new(id: NodeId, committed: EntryId) -> TransferReceiver {
        TransferReceiver { id, stage: ReceiveState::Idle, committed, finished: None }
    }

    pub(super) fn on_message(
        &mut self,
        from: NodeId,
        session: TransferSession,
        message: TransferMessage,
        node: &mut Node,
        effects: &mut Vec<Effect>,
    ) {
        match message {
            TransferMessage::Offer { base } => self.on_offer(from, session, base, node, effects),
            TransferMessage::Slice(chunk) => self.on_chunk(from, session, chunk, node, effects),
            // These are for `TransferSender`.
            TransferMessage::Want { .. }
            | TransferMessage::Done
            | TransferMessage::Decline { .. } => {}
        }
    }

    /// Stores the chunk if it is the one that was requested, and if a last chunk would leave the
    /// store ahead of this member. Otherwise repeats `Done` for a finished transfer, declines a
    /// forgotten one, or ignores the chunk.
    fn on_chunk(
        &mut self,
        from: NodeId,
        session: TransferSession,
        chunk: Box<TransferChunk>,
        node: &Node,
        effects: &mut Vec<Effect>,
    ) {
        let is_requested =
            self.stage == ReceiveState::Waiting { session, sender: from, after: chunk.slice.after };
        // A sender that was ahead of this member never finishes behind it.
        let is_ahead = chunk.tail.as_ref().is_none_or(|tail| node.would_advance_to(tail.at.index));

        if is_requested && is_ahead {
            self.stage = ReceiveState::Working { session, sender: from };
            effects.push(Effect::Transfer(TransferJob::Store { session, piece: chunk }));
        } else if self.finished == Some(session) {
            effects.push(self.send_effect(from, session, TransferMessage::Done));
        } else if self.stage == ReceiveState::Idle && node.leader() == Some(from) {
            // This member has restarted. Declining leads to a new offer, which resumes from the
            // cursor if possible.
            effects.push(self.decline(from, session, node));
        }
    }

    /// Starts a transfer, or declines it. A repeated offer of the current transfer gets the last
    /// `Want` again.
    fn on_offer(
        &mut self,
        from: NodeId,
        session: TransferSession,
        base: TransferBase,
        node: &mut Node,
        effects: &mut Vec<Effect>,
    ) {
        if !node.is_leader_confirmed() {
            // This member may have lost synced data, so it cannot yet tell whether the offer is an
            // old message. The sender will repeat a valid one.
            return;
        }

        match self.stage {
            // The store does one job at a time; the sender will repeat its offer.
            ReceiveState::Working { .. } => return,
            ReceiveState::Waiting { session: current, after, .. } if current == session => {
                effects.push(self.request_next(from, session, after));
                return;
            }
            ReceiveState::Waiting { .. } | ReceiveState::Idle => {}
        }

        // Only the current leader may start a catch-up, because a deposed leader does not know this
        // member's progress.
        if node.leader() != Some(from) {
            return;
        }

        if needs_transfer(node, base.applied) {
            node.begin_catch_up();
            self.stage = ReceiveState::Working { session, sender: from };
            effects.push(Effect::Transfer(TransferJob::Begin { session, base }));
        } else {
            effects.push(self.decline(from, session, node));
        }
    }

    /// The store has finished a job.
    pub(super) fn on_job_done(
        &mut self,
        done: TransferDone,
        node: &mut Node,
        effects: &mut Vec<Effect>,
    ) {
        let ReceiveState::Working { session: current, sender } = self.stage else { return };

        match done {
            TransferDone::Begun { session, after, committed }
            | TransferDone::Stored { session, after, committed } => {
                assert_eq!(session, current, "one job at a time");
                self.committed = committed;
                self.stage = ReceiveState::Waiting { session, sender, after };
                effects.push(self.request_next(sender, session, after));
            }
            TransferDone::Finished { session, at, membership } => {
                assert_eq!(session, current, "one job at a time");
                self.stage = ReceiveState::Idle;
                self.finished = Some(session);
                node.finish_catch_up(at, membership);
                effects.push(self.send_effect(sender, session, TransferMessage::Done));
            }
            // These are for `TransferSender`.
            TransferDone::Opened { .. } | TransferDone::Read { .. } => {}
        }
    }

    fn send_effect(
        &self,
        to: NodeId,
        session: TransferSession,
        message: TransferMessage,
    ) -> Effect {
        Effect::Send(PeerMessage::Transfer { from: self.id, to, session, message })
    }

    /// The newest entry that is known to be committed: the last applied entry, or a later one from
    /// a transfer.
    fn committed(&self, node: &Node) -> EntryId {
        let index = node.applied_index();
        if index <= self.committed.index {
            return self.committed;
        }

        let term = node
            .term_at(index)
            .expect("the log in memory begins no later than the first unapplied entry");
        EntryId { term, index }
    }

    fn request_next(&self, to: NodeId, session: TransferSession, after: KeyRev) -> Effect {
        self.send_effect(to, session, TransferMessage::Want { after, committed: self.committed })
    }

    fn decline(&self, to: NodeId, session: TransferSession, node: &Node) -> Effect {
        self.send_effect(to, session, TransferMessage::Decline { committed: self.committed(node) })
    }
}

/// Returns whether `node` needs a store that has applied the entries up to `offered`.
///
/// The offer must be ahead of the node. If the log has the offered entry, Appends can continue from
/// there, unless a catch-up has already begun. A longer log with a different entry at that index
/// has diverged from the leader's.
fn needs_transfer(node: &Node, offered: EntryId) -> bool {
    let is_in_log = node.term_at(offered.index) == Some(offered.term);
    node.would_advance_to(offered.index) && (node.is_catching_up() || !is_in_log)
}
