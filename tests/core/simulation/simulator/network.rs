//! The network between the nodes. It can be partitioned, and it drops, duplicates and delays
//! messages at the rates in [`NetworkConfig`]. Random delays also reorder messages.
//!
//! The cluster simulator has no connections: sending a message schedules its arrival in virtual
//! time. A partition affects only the messages that are sent while it exists.

use std::collections::{BTreeMap, BTreeSet};

use fastrand::Rng;
use solder_base::types::{Membership, NodeId};
use solder_peer::PeerEvent;
use solder_replica::PeerMessage;

use super::config::NetworkConfig;
use super::queue::SimEvent;
use super::rng::RngExt;
use super::simulation::Simulation;
use super::{Micros, SECOND, SimResult};

/// Which nodes can reach each other. A link is one direction between two nodes: `(from, to)`.
#[derive(Default)]
pub struct Network {
    cut_links: BTreeSet<(NodeId, NodeId)>,
    /// These nodes can reach all other nodes, but not each other. `heal` does not change that.
    pub behind_nat: Vec<NodeId>,
    /// When two nodes were last both running and connected. It is recorded only in runs with
    /// autopilot (the automatic choice of voters), whose changes must keep a quorum of recently
    /// connected voters.
    pub last_connected_at: BTreeMap<(NodeId, NodeId), Micros>,
    /// Likewise, when two nodes were last unable to exchange messages.
    pub last_apart_at: BTreeMap<(NodeId, NodeId), Micros>,
}

impl Network {
    fn is_cut(&self, from: NodeId, to: NodeId) -> bool {
        let both_behind_nat = self.behind_nat.contains(&from) && self.behind_nat.contains(&to);
        self.cut_links.contains(&(from, to)) || (from != to && both_behind_nat)
    }

    /// A connection needs both directions.
    pub fn are_connected(&self, a: NodeId, b: NodeId) -> bool {
        !self.is_cut(a, b) && !self.is_cut(b, a)
    }

    pub fn are_all_connected(&self, nodes: &BTreeSet<NodeId>) -> bool {
        nodes.iter().all(|&from| nodes.iter().all(|&to| !self.is_cut(from, to)))
    }

    pub fn heal(&mut self) {
        self.cut_links.clear();
    }

    /// Adds a partition of a random shape to the existing partitions.
    pub fn partition_randomly(&mut self, nodes: &[NodeId], rng: &mut Rng) {
        if nodes.len() < 2 {
            return;
        }
        let victim = [rng.pick(nodes)];
        let peer = [rng.pick(nodes)];
        match rng.u32(..5) {
            0 => {
                let (left, right): (Vec<NodeId>, Vec<NodeId>) =
                    nodes.iter().partition(|_| rng.bool());
                self.cut_both_ways(&left, &right);
            }
            1 => self.cut_both_ways(&victim, nodes),
            // The victim can send, but not receive.
            2 => self.cut_one_way(nodes, &victim),
            // The victim can receive, but not send.
            3 => self.cut_one_way(&victim, nodes),
            _ => self.cut_both_ways(&victim, &peer),
        }
    }

    pub fn cut_both_ways(&mut self, left: &[NodeId], right: &[NodeId]) {
        self.cut_one_way(left, right);
        self.cut_one_way(right, left);
    }

    fn cut_one_way(&mut self, senders: &[NodeId], receivers: &[NodeId]) {
        for &from in senders {
            for &to in receivers {
                if from != to {
                    self.cut_links.insert((from, to));
                }
            }
        }
    }
}

impl Simulation {
    /// Schedules the arrival of zero, one or two copies of a message.
    pub fn send_message(&mut self, message: &PeerMessage) {
        let (from, to) = message.endpoints();
        if self.network.is_cut(from, to) || self.rng.per_mille(self.config.network.loss_per_mille) {
            return;
        }

        // Encoding drops the fields that a real connection does not carry.
        let bytes = postcard::to_vec(message).unwrap();
        let is_duplicated = self.rng.per_mille(self.config.network.duplicate_per_mille);
        let copies = if is_duplicated { 2 } else { 1 };
        for _ in 0..copies {
            let delay = random_delay(&self.config.network, &mut self.rng);
            let copy = postcard::from_bytes(&bytes).unwrap();
            self.schedule(delay, SimEvent::Message(Box::new(copy)));
        }
    }

    pub fn receive_message(&mut self, message: PeerMessage) -> SimResult {
        let (from, to) = message.endpoints();
        self.maybe_evict(from, to)?;
        self.open_connection(from, to)?;
        if self.config.may_fork() {
            self.record_meeting(to, from);
        }
        self.send_peer_event(to, PeerEvent::Received(message))
    }

    /// Cuts all links between a group of nodes and the rest of the cluster.
    pub fn isolate(&mut self, group: &[NodeId]) {
        let mut rest = self.nodes_with_disk();
        rest.retain(|id| !group.contains(id));
        self.network.cut_both_ways(group, &rest);
    }

    pub fn put_nodes_behind_nat(&mut self, membership: &Membership) {
        let count = self.config.nodes_behind_nat;
        if count > 0 {
            // The first voter stays reachable, so that the cluster can elect its first leader.
            let candidates = membership.members().skip(1);
            self.network.behind_nat = self.rng.choose_multiple(candidates, count);
        }
    }
}

fn random_delay(config: &NetworkConfig, rng: &mut Rng) -> Micros {
    if rng.per_mille(config.straggler_per_mille) {
        rng.u64(config.delay_max..=config.delay_max + 3 * SECOND)
    } else {
        rng.u64(config.delay_min..=config.delay_max)
    }
}
