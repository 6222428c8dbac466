//! The receiving side of a store transfer.
//!
//! A *transfer* copies the leader's store to a member that is too far behind for the log. The
//! *cursor* (`after`) is the position in the store's history up to which the receiver has all
//! records. `catch_up` has the protocol.
//!
//! ```text
//!   Idle --Offer--> Working --job done: send Want--> Waiting
//!    ^               |   ^----------- Slice -----------'
//!    '---------------' last chunk stored: send Done
//! ```
//!
//! The receiver has no timers, because the sender repeats its offers and probes. `Want` and
//! `Decline` also name a committed entry, because a new leader may not know yet that it is
//! committed.

use solder_base::types::{EntryId, KeyRev, NodeId};
use solder_mvcc::store::TransferBase;
use solder_raft::Node;

use super::{
    Effect, PeerMessage, TransferChunk, TransferDone, TransferJob, TransferMessage, TransferSession,
};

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
    /// The store is checking what it has received.
    Verifying {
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
            | TransferMessage::Verifying
            | TransferMessage::Done
            | TransferMessage::Decline { .. } => {}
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
            ReceiveState::Working { .. } | ReceiveState::Verifying { .. } => return,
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
        if node.awaits_manual_repair() {
            return;
        }

        let wants_fresh_copy = node.take_fresh_copy_request();
        let job = if wants_fresh_copy && node.would_advance_to(base.applied.index) {
            TransferJob::BeginFresh { session, base }
        } else if needs_transfer(node, base.applied) {
            TransferJob::Begin { session, base }
        } else {
            effects.push(self.decline(from, session, node));
            return;
        };

        node.begin_catch_up();
        node.record_committed(base.applied);
        self.stage = ReceiveState::Working { session, sender: from };
        effects.push(Effect::Transfer(job));
    }

    /// Stores the chunk if it is the one that was requested, and if a last chunk would leave the
    /// store ahead of this member. Otherwise repeats the response that the sender has missed,
    /// declines a forgotten transfer, or ignores the chunk.
    fn on_chunk(
        &mut self,
        from: NodeId,
        session: TransferSession,
        mut chunk: Box<TransferChunk>,
        node: &mut Node,
        effects: &mut Vec<Effect>,
    ) {
        let is_requested =
            self.stage == ReceiveState::Waiting { session, sender: from, after: chunk.slice.after };
        // A sender that was ahead of this member never finishes behind it.
        let is_ahead = chunk.tail.as_ref().is_none_or(|tail| node.would_advance_to(tail.at.index));

        if is_requested && is_ahead && !chunk.is_probe() {
            node.record_committed(chunk.slice.applied);
            chunk.sender_lineage = node.lineage_of(from);
            self.stage = ReceiveState::Working { session, sender: from };
            effects.push(Effect::Transfer(TransferJob::Store { session, piece: chunk }));
        } else if let ReceiveState::Waiting { session: current, after, .. } = self.stage
            && current == session
        {
            effects.push(self.request_next(from, session, after));
        } else if self.stage == (ReceiveState::Verifying { session, sender: from }) {
            effects.push(self.send_effect(from, session, TransferMessage::Verifying));
        } else if self.finished == Some(session) {
            effects.push(self.send_effect(from, session, TransferMessage::Done));
        } else if matches!(self.stage, ReceiveState::Idle | ReceiveState::Waiting { .. })
            && node.leader() == Some(from)
        {
            // This member has restarted, or has since accepted a delayed offer. Declining leads to
            // a new offer, which resumes from the cursor if possible.
            effects.push(self.decline(from, session, node));
        }
    }

    /// A transfer whose first job has waited for a recheck continues as an ordinary catch-up.
    pub(super) fn on_store_resumed(&self, node: &mut Node) {
        if self.stage != ReceiveState::Idle {
            node.begin_catch_up();
        }
    }

    /// The store has finished a job.
    pub(super) fn on_job_done(
        &mut self,
        done: TransferDone,
        node: &mut Node,
        effects: &mut Vec<Effect>,
    ) {
        let (ReceiveState::Working { session: current, sender }
        | ReceiveState::Verifying { session: current, sender }) = self.stage
        else {
            return;
        };

        match done {
            TransferDone::Begun { session, after, committed }
            | TransferDone::Stored { session, after, committed } => {
                assert_eq!(session, current, "one job at a time");
                self.committed = committed;
                self.stage = ReceiveState::Waiting { session, sender, after };
                effects.push(self.request_next(sender, session, after));
            }
            TransferDone::Overflowed { session } => {
                assert_eq!(session, current, "one job at a time");
                self.stage = ReceiveState::Idle;
                node.suspend_catch_up();
                effects.push(self.decline(sender, session, node));
            }
            TransferDone::Verifying { session } => {
                self.stage = ReceiveState::Verifying { session, sender };
                effects.push(Effect::Transfer(TransferJob::Verify { session }));
            }
            TransferDone::Rejected { session } | TransferDone::Failed { session } => {
                // Declining leads to a new offer.
                self.stage = ReceiveState::Idle;
                effects.push(self.decline(sender, session, node));
            }
            TransferDone::Finished { session, at, membership, lineage } => {
                assert_eq!(session, current, "one job at a time");
                self.stage = ReceiveState::Idle;
                self.finished = Some(session);
                node.finish_catch_up(at, membership, &lineage);
                effects.push(self.send_effect(sender, session, TransferMessage::Done));
            }
            // These are for `TransferSender`.
            TransferDone::Checking { .. }
            | TransferDone::Opened { .. }
            | TransferDone::Read { .. } => {}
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

    pub(super) fn check_invariants(&self, node: &Node) {
        let is_idle = self.stage == ReceiveState::Idle;
        assert!(is_idle || node.is_catching_up(), "applies entries while it receives a store");
    }
}

/// Returns whether `node` needs a store that has applied the entries up to `offered`.
///
/// The node must have a use for it. If the log has the offered entry, Appends can continue from
/// there, unless a catch-up has already begun. A longer log with a different entry at that index
/// has diverged from the leader's.
fn needs_transfer(node: &Node, offered: EntryId) -> bool {
    let is_in_log = node.term_at(offered.index) == Some(offered.term);
    node.would_advance_to(offered.index) && (node.is_catching_up() || !is_in_log)
}
