//! The leader's side of store transfers.
//!
//! A *transfer* copies the leader's store to a member that is too far behind for the log. The
//! *cursor* (`after`) is the position in the store's history up to which the receiver has all
//! records. `catch_up` has the protocol.
//!
//! ```text
//!   Opening --store ready--> Offered --Want--> Reading --chunk read--> Sent --Done--> closed
//!                                                 ^----------- Want ------------'
//! ```
//!
//! A chunk can take many seconds on a slow link, so silence does not show that it is lost. The
//! sender repeats a small [probe](TransferChunk::probe) instead, which travels behind the chunk. It
//! sends the chunk again only if the receiver then asks for it again.
//!
//! The store is checked before the offer and before the last chunk, which may take many jobs.
//! The store does its work as a `TransferJob`, and the result returns through `on_job_done`.

use std::collections::{BTreeMap, BTreeSet};

use solder_base::types::{KeyRev, NodeId};
use solder_mvcc::store::TransferBase;
use solder_raft::{Node, Role};

use super::{
    Effect, Options, PeerMessage, TransferChunk, TransferDone, TransferJob, TransferMessage,
    TransferSession,
};

/// A check of the store also serves later steps and transfers, for this many times as long as it
/// took. A leader with many learners to catch up then spends about a tenth of its time on checks.
const CHECK_REUSE_FACTOR: u64 = 10;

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
    /// For how long transfers can rely on the last check.
    check_valid_ticks: u64,
    rng: fastrand::Rng,
}

#[derive(Debug)]
struct OutgoingTransfer {
    session: TransferSession,
    stage: SendState,
    /// Ticks since the receiver's cursor moved, or a check made progress.
    stuck_ticks: u64,
    /// Ticks since anything was sent, or requested from the store.
    silent_ticks: u64,
    /// The check before the last chunk has passed. A busy store has more chunks by then.
    has_final_check: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SendState {
    /// The store was asked for its state.
    Opening,
    /// The store is being checked before the offer.
    Checking,
    /// The offer was sent.
    Offered { base: TransferBase },
    /// The store is reading what comes after the cursor.
    Reading(KeyRev),
    /// The store is still behind the cursor, so it had nothing to send.
    Behind(KeyRev),
    /// The chunk after the cursor was sent.
    Sent(KeyRev),
    /// A probe has followed that chunk.
    Probed(KeyRev),
    /// The store is being checked before the last chunk, which follows the cursor.
    Rechecking(KeyRev),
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
            check_valid_ticks: 0,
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
            has_final_check: false,
        };
        self.transfers.insert(peer, transfer);
        let was_checked_recently = self.check_valid_ticks > 0;
        effects.push(Effect::Transfer(TransferJob::Open { peer, session, was_checked_recently }));
    }

    /// Cancels all transfers after a loss of leadership. The next leader resumes from each
    /// receiver's cursor.
    pub(super) fn stop(&mut self, effects: &mut Vec<Effect>) {
        self.queue.clear();
        self.check_valid_ticks = 0;
        while let Some((peer, _)) = self.transfers.pop_first() {
            effects.push(Effect::Transfer(TransferJob::Close { peer }));
        }
    }

    /// Abandons the transfers that make no progress, and follows up on messages without a response.
    pub(super) fn tick(&mut self, node: &mut Node, effects: &mut Vec<Effect>) {
        self.check_valid_ticks = self.check_valid_ticks.saturating_sub(1);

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

    /// Repeats an offer, or probes for a chunk, when no response has come.
    fn resend(&mut self, peer: NodeId, effects: &mut Vec<Effect>) {
        let Some(transfer) = self.transfers.get_mut(&peer) else { return };
        let session = transfer.session;

        match transfer.stage {
            SendState::Opening
            | SendState::Checking
            | SendState::Reading(_)
            | SendState::Rechecking(_) => {}
            SendState::Offered { base } => {
                transfer.silent_ticks = 0;
                effects.push(self.send_effect(peer, session, TransferMessage::Offer { base }));
            }
            SendState::Behind(after) => self.start_read(peer, after, effects),
            SendState::Sent(after) | SendState::Probed(after) => {
                transfer.stage = SendState::Probed(after);
                transfer.silent_ticks = 0;

                let probe = TransferMessage::Slice(Box::new(TransferChunk::probe(after)));
                effects.push(self.send_effect(peer, session, probe));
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
                    self.start_read(from, after, effects);
                } else if transfer.stage == SendState::Probed(after) {
                    // The chunk was lost. It is read again rather than kept in memory.
                    self.start_read(from, after, effects);
                }
            }
            TransferMessage::Decline { committed } => {
                node.learn_committed(committed);
                self.close(from, node, effects);
            }
            TransferMessage::Verifying => transfer.stuck_ticks = 0,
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
            TransferDone::Checking { peer, session, ticket } => {
                if let Some(transfer) = self.current(peer, session) {
                    transfer.stage = match transfer.stage {
                        SendState::Opening => SendState::Checking,
                        SendState::Reading(after) => SendState::Rechecking(after),
                        stage => stage,
                    };
                    transfer.stuck_ticks = 0;
                    effects.push(Effect::Transfer(TransferJob::Check { peer, session, ticket }));
                }
            }
            TransferDone::Opened { peer, session, base } => {
                self.on_store_ready(peer, session, base, effects)
            }
            TransferDone::Read { peer, session, ref piece } => {
                self.on_chunk_read(peer, session, piece.as_deref(), node, effects);
            }
            // These are for `TransferReceiver`.
            TransferDone::Begun { .. }
            | TransferDone::Stored { .. }
            | TransferDone::Overflowed { .. }
            | TransferDone::Verifying { .. }
            | TransferDone::Rejected { .. }
            | TransferDone::Failed { .. }
            | TransferDone::Finished { .. } => {}
        }
    }

    /// Sends the offer, or continues with the last chunk.
    fn on_store_ready(
        &mut self,
        peer: NodeId,
        session: TransferSession,
        base: TransferBase,
        effects: &mut Vec<Effect>,
    ) {
        let Some(transfer) = self.current(peer, session) else { return };
        let check_ticks =
            if transfer.stage == SendState::Opening { 0 } else { transfer.silent_ticks };

        match transfer.stage {
            SendState::Opening | SendState::Checking => {
                transfer.stage = SendState::Offered { base };
                effects.push(self.send_effect(peer, session, TransferMessage::Offer { base }));
            }
            SendState::Rechecking(after) => {
                transfer.has_final_check = true;
                self.start_read(peer, after, effects);
            }
            // A late `Want` has interrupted the check.
            SendState::Offered { .. }
            | SendState::Reading(_)
            | SendState::Behind(_)
            | SendState::Sent(_)
            | SendState::Probed(_) => return,
        }
        self.check_valid_ticks = self.check_valid_ticks.max(CHECK_REUSE_FACTOR * check_ticks);
    }

    /// Asks the store for the chunk after the cursor.
    fn start_read(&mut self, peer: NodeId, after: KeyRev, effects: &mut Vec<Effect>) {
        let Some(transfer) = self.transfers.get_mut(&peer) else { return };
        transfer.stage = SendState::Reading(after);
        transfer.silent_ticks = 0;

        let was_checked_recently = transfer.has_final_check || self.check_valid_ticks > 0;
        let job =
            TransferJob::Read { peer, session: transfer.session, after, was_checked_recently };
        effects.push(Effect::Transfer(job));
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
        transfer.silent_ticks = 0;
        let Some(chunk) = chunk else {
            transfer.stage = SendState::Behind(cursor);
            return;
        };

        transfer.stage = SendState::Sent(cursor);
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

    pub(super) fn check_invariants(&self, node: &Node) {
        let running = self.transfers.len();
        assert!(running <= self.transfers_max, "too many transfers");
        assert!(self.queue.is_empty() || running == self.transfers_max, "a peer waits needlessly");

        let may_send = node.role() == Role::Leader && !node.is_caretaker();
        assert!(running == 0 || may_send, "only a leader with a usable store sends it");
    }
}

impl OutgoingTransfer {
    /// Returns whether the receiver has already asked for this cursor, or for a later one.
    fn has_reached(&self, after: KeyRev) -> bool {
        match self.stage {
            SendState::Reading(cursor)
            | SendState::Behind(cursor)
            | SendState::Sent(cursor)
            | SendState::Probed(cursor)
            | SendState::Rechecking(cursor) => cursor >= after,
            SendState::Opening | SendState::Checking | SendState::Offered { .. } => false,
        }
    }
}
