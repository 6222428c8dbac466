//! The send queue of one lane, and its policy for dropping messages. It does no I/O.
//!
//! ```text
//!   push --> control  heartbeats, votes, responses: small, sent first   -- pop -->
//!        \-> data     entries, proposals, chunks of a transfer
//! ```
//!
//! Raft tolerates the loss of any message, so the queue drops the messages whose loss costs least.
//!
//! - A message replaces a queued message that it supersedes (`supersedes`). A peer that was
//!   unreachable for a while gets the newest heartbeat, not two hundred.
//! - Control messages overtake data. They never depend on earlier data: a heartbeat refers only to
//!   acknowledged entries, and Raft tolerates reordering. An empty Append stays behind queued data,
//!   because the peer would otherwise reject it, and the leader would send that data again.
//! - If there are too many control messages, the oldest is dropped. Its sender has repeated it
//!   since.
//! - If there is too much data, the newest message is dropped. The data is a contiguous run of
//!   entries, and the peer would reject the rest without its beginning. The limit is above Raft's
//!   window, so a leader reaches it only by retransmitting.
//! - If the connection is lost, all data is dropped. Raft probes, and continues from the index that
//!   the peer reports.
//! - While a peer is unreachable, the queue keeps no data, and only the newest control message of
//!   each kind.
//!
//! Raft's flow control need not know how full this queue is. Its window counts all unacknowledged
//! data, including what is queued here.

use std::collections::VecDeque;
use std::mem::{self, discriminant};

use solder_raft::{Envelope, Message, RelayMessage};
use solder_replica::{PeerMessage, TransferMessage};

use crate::protocol::wire_bytes;

/// The most queued control messages. They are small, so this is about 32 KB.
const CONTROL_MAX: usize = 256;

/// Forwarded proposals may exceed the limit on data by this much. Raft does not send them again, so
/// dropping one makes its client time out. This covers a member's memory for request bodies.
const PROPOSALS_EXTRA_BYTES: u64 = 16 << 20;

/// A bounded send queue in which control messages have priority over data.
#[derive(Debug, Default)]
pub(crate) struct SendQueue {
    control: VecDeque<PeerMessage>,
    data: VecDeque<QueuedData>,
    data_bytes: u64,
    data_bytes_max: u64,
    /// The last attempt to connect failed.
    is_down: bool,
    dropped: u64,
}

#[derive(Debug)]
struct QueuedData {
    message: PeerMessage,
    /// The size of the encoded message.
    bytes: u64,
}

impl SendQueue {
    pub(super) fn new(data_bytes_max: u64) -> SendQueue {
        SendQueue { data_bytes_max, ..SendQueue::default() }
    }

    pub(crate) fn push(&mut self, message: PeerMessage) {
        let follows_data = is_append(&message) && !self.data.is_empty();
        if is_control(&message) && !follows_data {
            self.push_control(message);
        } else {
            self.push_data(message);
        }
    }

    fn push_control(&mut self, message: PeerMessage) {
        let is_down = self.is_down;
        let is_superseded =
            |old: &PeerMessage| supersedes(&message, old) || (is_down && same_kind(&message, old));
        if let Some(old) = self.control.iter_mut().rev().find(|old| is_superseded(old)) {
            *old = message;
            return;
        }

        if self.control.len() >= CONTROL_MAX {
            self.control.pop_front();
            self.dropped += 1;
        }
        self.control.push_back(message);
    }

    fn push_data(&mut self, message: PeerMessage) {
        if self.is_down {
            self.dropped += 1;
            return;
        }

        let bytes = wire_bytes(&message);
        if let Some(old) = self.data.iter_mut().rfind(|old| supersedes(&message, &old.message)) {
            self.data_bytes = self.data_bytes - old.bytes + bytes;
            *old = QueuedData { message, bytes };
            return;
        }

        let bytes_max = match &message {
            PeerMessage::Raft(Envelope { message: Message::Propose { .. }, .. }) => {
                self.data_bytes_max + PROPOSALS_EXTRA_BYTES
            }
            _ => self.data_bytes_max,
        };

        // A single message is accepted, however large it is.
        if self.data_bytes > 0 && self.data_bytes + bytes > bytes_max {
            self.dropped += 1;
            return;
        }

        self.data_bytes += bytes;
        self.data.push_back(QueuedData { message, bytes });
    }

    pub(super) fn pop(&mut self) -> Option<PeerMessage> {
        if let Some(message) = self.control.pop_front() {
            return Some(message);
        }

        let QueuedData { message, bytes } = self.data.pop_front()?;
        self.data_bytes -= bytes;
        Some(message)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.control.is_empty() && self.data.is_empty()
    }

    /// Called when a connection is established or a new attempt begins.
    pub(crate) fn mark_up(&mut self) {
        self.is_down = false;
    }

    /// Drops the queued data after a lost connection. Earlier data did not arrive, so the peer
    /// would reject it.
    pub(crate) fn drop_data(&mut self) {
        self.dropped += self.data.len() as u64;
        self.data.clear();
        self.data_bytes = 0;
    }

    /// Called when an attempt to connect has failed.
    pub(super) fn mark_down(&mut self) {
        self.drop_data();
        self.is_down = true;

        // Queueing the control messages again keeps only the newest of each kind.
        for message in mem::take(&mut self.control) {
            self.push_control(message);
        }
    }

    pub(super) fn is_down(&self) -> bool {
        self.is_down
    }

    pub(super) fn dropped(&self) -> u64 {
        self.dropped
    }
}

/// Tells whether a message always has only a few bytes.
fn is_control(message: &PeerMessage) -> bool {
    let PeerMessage::Raft(envelope) = message else { return false };
    match &envelope.message {
        Message::Append { entries, .. } | Message::Relay(RelayMessage::Entries { entries, .. }) => {
            entries.is_empty()
        }
        Message::Propose { .. } | Message::ChangeMembers { .. } => false,
        _ => true,
    }
}

fn is_append(message: &PeerMessage) -> bool {
    matches!(message, PeerMessage::Raft(Envelope { message: Message::Append { .. }, .. }))
}

fn same_kind(new: &PeerMessage, old: &PeerMessage) -> bool {
    let (PeerMessage::Raft(new), PeerMessage::Raft(old)) = (new, old) else { return false };
    new.message.is_same_kind(&old.message)
}

/// Tells whether a peer that gets `new` no longer needs `old`.
fn supersedes(new: &PeerMessage, old: &PeerMessage) -> bool {
    match (new, old) {
        (PeerMessage::Raft(new), PeerMessage::Raft(old)) => supersedes_raft(new, old),
        (
            PeerMessage::Transfer { session: new_session, message: new, .. },
            PeerMessage::Transfer { session: old_session, message: old, .. },
        ) => new_session == old_session && supersedes_transfer(new, old),
        _ => false,
    }
}

/// A transfer has only one chunk in flight, so a newer message of the same kind is for that chunk
/// or a later one. But a probe must stay behind its chunk.
fn supersedes_transfer(new: &TransferMessage, old: &TransferMessage) -> bool {
    match (new, old) {
        (TransferMessage::Slice(new), TransferMessage::Slice(old)) => {
            !new.is_probe() || old.is_probe()
        }
        _ => discriminant(new) == discriminant(old),
    }
}

/// Tells whether `new` makes `old` useless. A message from an older term never does.
///
/// A leader numbers its heartbeats in *rounds*, and a linearizable read waits until a quorum has
/// acknowledged its round or a later one. `CommitUpdate` is a heartbeat without a round, and
/// `Alive` is an acknowledgement without a round.
fn supersedes_raft(new: &Envelope, old: &Envelope) -> bool {
    if new.term < old.term {
        return false;
    }

    let is_newer_term = new.term > old.term;
    match (&new.message, &old.message) {
        (Message::Heartbeat { round: new, .. }, Message::Heartbeat { round: old, .. })
        | (Message::HeartbeatAck { round: new, .. }, Message::HeartbeatAck { round: old, .. }) => {
            is_newer_term || new >= old
        }
        (Message::CommitUpdate { .. }, Message::CommitUpdate { .. })
        | (Message::Alive { .. }, Message::Alive { .. }) => true,
        // A message without a round confirms no read, so both are needed within a term.
        (Message::Heartbeat { .. }, Message::CommitUpdate { .. })
        | (Message::CommitUpdate { .. }, Message::Heartbeat { .. })
        | (Message::HeartbeatAck { .. }, Message::Alive { .. })
        | (Message::Alive { .. }, Message::HeartbeatAck { .. }) => is_newer_term,
        (Message::AppendAccepted { matched: new }, Message::AppendAccepted { matched: old }) => {
            is_newer_term || new >= old
        }
        // The same Append repeated, possibly with newer entries.
        (
            Message::Append { prev: new_prev, entries: new, .. },
            Message::Append { prev: old_prev, entries: old, .. },
        ) => new_prev == old_prev && new.is_empty() == old.is_empty() && new.len() >= old.len(),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use solder_base::types::{
        Bytes, Entry, EntryId, Index, KeyRev, LeaseId, NodeId, Payload, ProposalId, Revision, Term,
    };
    use solder_mvcc::store::RevRecord;
    use solder_replica::{TransferChunk, TransferSession};

    use super::*;

    #[track_caller]
    fn assert_only_control(queue: &SendQueue, messages: usize) {
        assert_eq!(queue.control.len(), messages);
        assert_eq!(queue.data.len(), 0);
        assert_eq!(queue.data_bytes, 0);
    }

    fn raft(term: u64, message: Message) -> PeerMessage {
        PeerMessage::Raft(Envelope { from: NodeId(1), to: NodeId(2), term: Term(term), message })
    }

    fn heartbeat(term: u64, round: u64) -> PeerMessage {
        raft(term, Message::Heartbeat { commit: Index(round), round })
    }

    fn commit_update(term: u64) -> PeerMessage {
        raft(term, Message::CommitUpdate { commit: Index(0) })
    }

    fn append(prev: u64, entries: u64, bytes: usize) -> PeerMessage {
        let entry = |index| Entry {
            id: EntryId::new(1, index),
            payload: Payload::Command {
                id: ProposalId::default(),
                data: Bytes::from(vec![7; bytes]),
            },
        };
        let entries = (prev + 1..=prev + entries).map(entry).collect();
        raft(1, Message::Append { prev: EntryId::new(1, prev), entries, commit: Index(0) })
    }

    fn want(session: u64, revision: i64) -> PeerMessage {
        let message = TransferMessage::Want {
            after: KeyRev::new(revision, 0),
            committed: EntryId::default(),
        };
        PeerMessage::Transfer {
            from: NodeId(1),
            to: NodeId(2),
            session: TransferSession(session),
            message,
        }
    }

    fn drain(queue: &mut SendQueue) -> Vec<String> {
        std::iter::from_fn(|| queue.pop()).map(|message| describe(&message)).collect()
    }

    fn describe(message: &PeerMessage) -> String {
        match message {
            PeerMessage::Raft(envelope) => match &envelope.message {
                Message::Heartbeat { round, .. } => format!("heartbeat {round}@{}", envelope.term),
                Message::CommitUpdate { .. } => format!("commit update@{}", envelope.term),
                Message::Append { prev, entries, .. } => {
                    format!("append {}+{}", prev.index, entries.len())
                }
                Message::AppendAccepted { matched } => format!("accepted {matched}"),
                Message::VoteRequest { last, .. } => format!("vote {last}"),
                other => format!("{other:?}"),
            },
            PeerMessage::Transfer { session, .. } => format!("transfer {}", session.0),
            other => format!("{other:?}"),
        }
    }

    fn filled(messages: impl IntoIterator<Item = PeerMessage>) -> SendQueue {
        let mut queue = SendQueue::new(1 << 20);
        for message in messages {
            queue.push(message);
        }
        queue
    }

    #[test]
    fn newer_state_replaces_older() {
        let mut queue = filled([
            heartbeat(1, 1),
            heartbeat(1, 2),
            commit_update(1),
            heartbeat(2, 3),
            commit_update(2),
        ]);
        assert_eq!(drain(&mut queue), ["commit update@2", "heartbeat 3@2"]);

        let mut queue = filled([heartbeat(2, 9), heartbeat(1, 10)]);
        assert_eq!(drain(&mut queue), ["heartbeat 9@2", "heartbeat 10@1"], "nothing older wins");

        let mut queue = filled([heartbeat(2, 9), heartbeat(2, 8)]);
        assert_eq!(drain(&mut queue), ["heartbeat 9@2", "heartbeat 8@2"], "nor anything smaller");

        let accepted = |matched| raft(1, Message::AppendAccepted { matched: Index(matched) });
        let mut queue = filled([accepted(4), accepted(7), accepted(5)]);
        assert_eq!(drain(&mut queue), ["accepted 7", "accepted 5"]);

        let mut queue = filled([want(1, 1), want(1, 2), want(2, 1)]);
        assert_eq!(drain(&mut queue), ["transfer 1", "transfer 2"]);
        assert_eq!(queue.dropped(), 0, "nothing of use was lost");
    }

    #[test]
    fn control_messages_overtake_data() {
        let mut queue = filled([append(0, 2, 10), append(2, 1, 10), heartbeat(1, 1)]);

        assert_eq!(drain(&mut queue), ["heartbeat 1@1", "append 0+2", "append 2+1"]);
        assert_only_control(&queue, 0);
    }

    #[test]
    fn a_repeated_append_is_queued_once() {
        let mut queue =
            filled([append(0, 2, 10), append(0, 3, 10), append(0, 1, 10), append(0, 0, 0)]);

        assert_eq!(drain(&mut queue), ["append 0+3", "append 0+1", "append 0+0"]);
        assert_eq!(queue.data_bytes, 0);
    }

    #[test]
    fn a_probe_does_not_replace_its_chunk() {
        let probe = TransferChunk::probe(KeyRev::default());
        let mut chunk = probe.clone();
        chunk.slice.records.push(RevRecord {
            rev: KeyRev::new(2, 0),
            key: Bytes::from(vec![1]),
            value: Bytes::new(),
            create: Revision(2),
            version: 1,
            lease: LeaseId::NONE,
            tombstone: false,
        });

        let (from, to, session) = (NodeId(1), NodeId(2), TransferSession(1));
        let mut queue = filled([chunk, probe.clone(), probe].map(|chunk| {
            let message = TransferMessage::Slice(Box::new(chunk));
            PeerMessage::Transfer { from, to, session, message }
        }));

        assert_eq!(drain(&mut queue), ["transfer 1", "transfer 1"]);
    }

    #[test]
    fn a_full_queue_keeps_the_beginning_of_the_run() {
        let mut queue = SendQueue::new(1000);
        for prev in 0..10 {
            queue.push(append(prev, 1, 300));
        }
        assert_eq!(queue.dropped(), 7);

        queue.push(heartbeat(1, 1));
        assert_eq!(drain(&mut queue), ["heartbeat 1@1", "append 0+1", "append 1+1", "append 2+1"]);

        queue.push(append(0, 1, 5000));
        queue.push(append(1, 1, 1));
        assert_eq!(drain(&mut queue), ["append 0+1"], "an oversized message is queued alone");
    }

    #[test]
    fn too_many_control_messages_drop_the_oldest() {
        let vote = |number| {
            let last = EntryId::new(1, number);
            raft(1, Message::VoteRequest { pre: false, last, transfer: false })
        };

        let mut queue = filled((0..CONTROL_MAX as u64 + 3).map(vote));

        assert_eq!(queue.dropped(), 3);
        assert_eq!(queue.control.len(), CONTROL_MAX);
        assert_eq!(describe(&queue.pop().expect("full")), "vote 3@1");
    }

    #[test]
    fn an_unreachable_peer_gets_the_newest_of_each_kind() {
        let vote = |term| {
            let last = EntryId::default();
            raft(term, Message::VoteRequest { pre: true, last, transfer: false })
        };
        let mut queue = filled([append(0, 1, 10), vote(1), vote(2), heartbeat(2, 1)]);

        queue.mark_down();
        assert_only_control(&queue, 2);

        for round in 2..500 {
            queue.push(heartbeat(2, round));
            queue.push(append(round, 1, 10));
            queue.push(vote(round));
        }
        assert_only_control(&queue, 2);

        queue.mark_up();
        queue.push(append(0, 1, 10));
        assert_eq!(drain(&mut queue), ["vote 0@0", "heartbeat 499@2", "append 0+1"]);
    }

    #[test]
    fn a_lost_connection_drops_the_data() {
        let mut queue = filled([append(0, 1, 10), heartbeat(1, 1)]);

        queue.drop_data();

        assert_only_control(&queue, 1);
        assert_eq!(queue.dropped(), 1);
    }
}
