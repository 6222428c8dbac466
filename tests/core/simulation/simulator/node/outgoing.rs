//! Inspects each Raft message that a node of the simulated cluster is about to send.
//!
//! Raft requires that a vote or an entry is on disk before the node confirms it to a peer. An `Err`
//! reports a message that breaks a rule, and ends the run. Some rare messages are also counted, so
//! that the tests can require that their runs produce them.

use solder_base::types::{EntryId, HardState, NodeId};
use solder_raft::{Envelope, Message, RelayMessage};
use test_support::checkers::CheckResult;

use super::NodeProcess;
use crate::simulator::SimResult;
use crate::simulator::simulation::Simulation;

/// The vote on the disk of a rolled-back node. It allows only a vote for the other of two voters.
const ROLLED_BACK: NodeId = NodeId(u64::MAX);

impl Simulation {
    pub(super) fn check_outgoing_message(&self, sender: NodeId, envelope: &Envelope) -> SimResult {
        let process = self.process(sender);
        process.check_is_durable(envelope).map_err(|violation| format!("{sender} {violation}"))
    }

    pub(super) fn count_outgoing_message(&mut self, sender: NodeId, message: &Message) {
        let process = self.process(sender);
        match message {
            // A leader sends `TimeoutNow` to hand over its leadership.
            Message::TimeoutNow if process.is_out_of_space() => {
                self.stats.handovers_by_full_leaders += 1;
            }
            Message::TimeoutNow if process.raft().is_caretaker() => {
                self.stats.handovers_by_caretakers += 1
            }
            Message::VoteResponse { pre: false, granted: true }
                if process.raft().is_rolled_back() =>
            {
                self.stats.votes_for_partners += 1
            }
            Message::Relay(RelayMessage::Entries { entries, .. }) => {
                if process.raft().membership().learners.contains(&sender) {
                    self.stats.entries_relayed_by_learners += entries.len() as u64;
                }
                self.stats.entries_relayed += entries.len() as u64;
            }
            // A learner reports that its relay delivers nothing, so the leader takes over again.
            Message::Relay(RelayMessage::Position { is_fed: false, .. }) => {
                self.stats.fallbacks_from_relay_to_leader += 1;
            }
            _ => {}
        }
    }
}

impl NodeProcess {
    fn is_out_of_space(&self) -> bool {
        !self.engine.status().has_disk_space()
    }

    /// Checks that the vote or the entries that a message confirms are already on disk.
    fn check_is_durable(&self, envelope: &Envelope) -> CheckResult {
        let durability = &self.wal_thread.durability;
        match envelope.message {
            // A pre-vote promises nothing, so only a real vote must be on disk.
            Message::VoteResponse { pre: false, granted: true } => {
                let check = |vote| {
                    durability.check_vote(HardState { term: envelope.term, vote: Some(vote) })
                };
                check(ROLLED_BACK).or_else(|_| check(envelope.to))
            }
            // The message has only the index `matched`, so the entry's term must come from the log
            // in memory. If the node has since moved to a newer term, that term's leader may have
            // overwritten the entry, and the acknowledgement cannot be checked.
            Message::AppendAccepted { .. } if envelope.term < self.raft().term() => Ok(()),
            Message::AppendAccepted { matched } => match self.raft().term_at(matched) {
                Some(term) => durability.check_ack(EntryId { term, index: matched }, envelope.term),
                // Only durable entries are dropped from memory.
                None => Ok(()),
            },
            _ => Ok(()),
        }
    }
}
