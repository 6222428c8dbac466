//! The network of the random Raft test. It reorders, duplicates and loses messages, and can be
//! partitioned.

use std::collections::BTreeSet;

use fastrand::Rng;
use solder_base::types::NodeId;
use solder_raft::Envelope;

use super::workload::Workload;

/// The next message to arrive is one of this many oldest messages.
const REORDER_WINDOW: usize = 12;
/// The share of all one-way links that a partition breaks.
const BROKEN_LINKS_PERCENT: u32 = 35;

pub(super) struct Network {
    /// Oldest first.
    in_flight: Vec<Envelope>,
    /// Links that drop all messages, as (sender, receiver).
    broken_links: BTreeSet<(NodeId, NodeId)>,
    loss_percent: u32,
    duplication_percent: u32,
}

impl Network {
    pub(super) fn new(workload: &Workload) -> Network {
        Network {
            in_flight: Vec::new(),
            broken_links: BTreeSet::new(),
            loss_percent: workload.message_loss_percent,
            duplication_percent: workload.message_duplication_percent,
        }
    }

    pub(super) fn send(&mut self, messages: Vec<Envelope>) {
        self.in_flight.extend(messages);
    }

    /// Returns all messages in flight, in order and without faults.
    pub(super) fn take_all(&mut self) -> Vec<Envelope> {
        std::mem::take(&mut self.in_flight)
    }

    /// Returns the next few messages that arrive. There are more of them when many are in flight,
    /// because otherwise none would arrive in time.
    pub(super) fn take_some(&mut self, rng: &mut Rng) -> Vec<Envelope> {
        let attempts = 1 + self.in_flight.len() / 8;
        (0..attempts).filter_map(|_| self.take_one(rng)).collect()
    }

    /// Returns `None` if no message is in flight, or if the chosen message is lost.
    fn take_one(&mut self, rng: &mut Rng) -> Option<Envelope> {
        if self.in_flight.is_empty() {
            return None;
        }

        let position = rng.usize(..self.in_flight.len().min(REORDER_WINDOW));
        let is_duplicated = percent_chance(rng, self.duplication_percent);
        // A duplicated message stays in flight, so a later call picks it again.
        let envelope = if is_duplicated {
            self.in_flight[position].clone()
        } else {
            self.in_flight.remove(position)
        };

        let is_lost = percent_chance(rng, self.loss_percent);
        if is_lost || self.broken_links.contains(&(envelope.from, envelope.to)) {
            return None;
        }
        Some(envelope)
    }

    /// Breaks random one-way links between these nodes.
    pub(super) fn partition(&mut self, nodes: &[NodeId], rng: &mut Rng) {
        for &from in nodes {
            for &to in nodes {
                if percent_chance(rng, BROKEN_LINKS_PERCENT) {
                    self.broken_links.insert((from, to));
                }
            }
        }
    }

    pub(super) fn heal(&mut self) {
        self.broken_links.clear();
    }
}

fn percent_chance(rng: &mut Rng, percent: u32) -> bool {
    rng.u32(..100) < percent
}
