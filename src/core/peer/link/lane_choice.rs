//! Chooses the connection on which a message travels to a peer.
//!
//! A heartbeat must not wait behind megabytes of data. So large messages and store transfers use
//! the bulk [lane](crate#behaviour), and small messages use the urgent lane.
//!
//! Raft's Appends must arrive in order, or the peer rejects them and the leader has to probe for
//! its position. A small Append must therefore not overtake a large one:
//!
//! ```text
//!   large Append        bulk     gets number 0
//!   small Append        bulk     gets number 1, because Append 0 may still be on its way
//!   the queue is empty  bulk     ping 1
//!   pong 1 arrives               the peer has received both
//!   small Append        urgent
//! ```

use std::cell::Cell;

use solder_raft::Message;
use solder_replica::PeerMessage;

use super::Peer;
use super::connection::Connection;
use crate::protocol::{Purpose, URGENT_BYTES_MAX, wire_bytes};

/// Numbers the Appends in the bulk lane.
#[derive(Default)]
pub(super) struct BulkAppends {
    /// While this is set, small Appends use the bulk lane too.
    last_unconfirmed: Cell<Option<u64>>,
    next_number: Cell<u64>,
}

impl Peer {
    /// Queues a message in the lane that suits it.
    pub(crate) fn send(&self, message: PeerMessage) {
        if is_heartbeat_or_vote_request(&message) {
            self.probe_if_silent();
        }

        let purpose = self.choose_lane(&message);
        self.lane(purpose).push(message);
    }

    /// Large messages go by bulk and small ones by the urgent lane, with three exceptions:
    ///
    /// - A transfer always goes by bulk.
    /// - Raft messages that carry no entries or proposals always go by the urgent lane.
    /// - A small Append goes by bulk while an earlier Append there is unconfirmed.
    ///
    /// An Append that goes by bulk is also numbered and recorded in
    /// `bulk_appends.last_unconfirmed`.
    fn choose_lane(&self, message: &PeerMessage) -> Purpose {
        match message {
            PeerMessage::Transfer { .. } => Purpose::Bulk,
            PeerMessage::Raft(envelope) => match envelope.message {
                Message::Append { .. } => self.choose_append_lane(message),
                Message::Propose { .. } | Message::ChangeMembers { .. } | Message::Relay(_) => {
                    lane_by_size(message)
                }
                _ => Purpose::Urgent,
            },
            _ => lane_by_size(message),
        }
    }

    fn choose_append_lane(&self, append: &PeerMessage) -> Purpose {
        let follows_bulk_append = self.bulk_appends.last_unconfirmed.get().is_some();
        if lane_by_size(append) == Purpose::Urgent && !follows_bulk_append {
            return Purpose::Urgent;
        }

        // While the bulk lane is down, a large Append is dropped, so the following ones need not go
        // by bulk.
        if !self.lane(Purpose::Bulk).queue.borrow().is_down() {
            let number = self.bulk_appends.next_number.get();
            self.bulk_appends.next_number.set(number + 1);
            self.bulk_appends.last_unconfirmed.set(Some(number));
        }
        Purpose::Bulk
    }

    /// Called when the bulk queue is drained. Sends a ping, whose pong confirms that the Appends
    /// have arrived.
    pub(super) fn on_bulk_drained(&self, connection: &Connection) {
        if let Some(number) = self.bulk_appends.last_unconfirmed.get() {
            connection.queue_ping(number);
        }
    }

    /// Called when the peer has received all bulk Appends up to `number`.
    pub(super) fn on_bulk_acked(&self, number: u64) {
        if self.bulk_appends.last_unconfirmed.get() == Some(number) {
            self.bulk_appends.last_unconfirmed.set(None);
        }
    }

    /// Called when in-flight bulk Appends are lost. Raft will probe anyway, so Appends may use the
    /// urgent lane again.
    pub(super) fn on_bulk_lost(&self) {
        self.bulk_appends.last_unconfirmed.set(None);
    }
}

fn lane_by_size(message: &PeerMessage) -> Purpose {
    if wire_bytes(message) > URGENT_BYTES_MAX { Purpose::Bulk } else { Purpose::Urgent }
}

fn is_heartbeat_or_vote_request(message: &PeerMessage) -> bool {
    let PeerMessage::Raft(envelope) = message else { return false };
    matches!(
        envelope.message,
        Message::Heartbeat { .. } | Message::CommitUpdate { .. } | Message::VoteRequest { .. }
    )
}

#[cfg(test)]
mod tests {
    use solder_base::types::{Bytes, Entry, EntryId, Index, NodeId, Payload, ProposalId, Term};
    use solder_raft::Envelope;

    use super::*;

    fn raft(message: Message) -> PeerMessage {
        PeerMessage::Raft(Envelope { from: NodeId(1), to: NodeId(2), term: Term(1), message })
    }

    fn append(bytes: usize) -> PeerMessage {
        let payload =
            Payload::Command { id: ProposalId::default(), data: Bytes::from(vec![0; bytes]) };
        let entries = vec![Entry { id: EntryId::new(1, 1), payload }];
        raft(Message::Append { prev: EntryId::default(), entries, commit: Index(0) })
    }

    #[test]
    fn appends_leave_a_lane_only_when_it_is_empty() {
        let peer = Peer::new(NodeId(2), NodeId(1), 1 << 20);
        let large = URGENT_BYTES_MAX as usize;
        assert_eq!(peer.choose_lane(&append(10)), Purpose::Urgent);

        // Later Appends follow a large Append, but heartbeats do not.
        assert_eq!(peer.choose_lane(&append(large)), Purpose::Bulk, "number 0");
        assert_eq!(peer.choose_lane(&append(10)), Purpose::Bulk, "number 1");
        let heartbeat = raft(Message::Heartbeat { commit: Index(0), round: 1 });
        assert_eq!(peer.choose_lane(&heartbeat), Purpose::Urgent);

        // Appends return to the urgent lane once the last bulk Append is confirmed.
        peer.on_bulk_acked(0);
        assert_eq!(peer.choose_lane(&append(10)), Purpose::Bulk, "number 2: 1 may be under way");
        peer.on_bulk_acked(2);
        assert_eq!(peer.choose_lane(&append(10)), Purpose::Urgent);

        // Appends do not follow a large proposal.
        let propose =
            raft(Message::Propose { id: ProposalId::default(), data: vec![0; large].into() });
        assert_eq!(peer.choose_lane(&propose), Purpose::Bulk);
        assert_eq!(peer.choose_lane(&append(10)), Purpose::Urgent);

        // Nor do they follow a large Append that is dropped because the bulk lane is down.
        peer.lane(Purpose::Bulk).queue.borrow_mut().mark_down();
        assert_eq!(peer.choose_lane(&append(large)), Purpose::Bulk);
        assert_eq!(peer.choose_lane(&append(10)), Purpose::Urgent);
    }
}
