//! Network and process faults: partitions, crashes, pauses, closed connections and changed
//! timeouts.
//!
//! The cluster simulator calls one of these methods when its fault is due. The method starts the
//! fault, and schedules its end in virtual time. `target` is the node that the fault is aimed at.
//! If it is `None`, `choose_victim` picks a node at random.

use solder_base::types::{self, ClusterChange, Command, NodeId};

use super::Fault;
use crate::simulator::config::Timeouts;
use crate::simulator::queue::SimEvent;
use crate::simulator::rng::RngExt;
use crate::simulator::simulation::Simulation;
use crate::simulator::{MILLI, Micros, SECOND, SimResult};

impl Simulation {
    pub(super) fn partition(&mut self, target: Option<NodeId>) {
        self.stats.partitions += 1;
        // In the other half of the cases, partitions accumulate.
        if self.rng.bool() {
            self.network.heal();
        }

        let duration = if let Some(target) = target {
            self.isolate(&[target]);
            self.rng.u64(500 * MILLI..4 * SECOND)
        } else {
            let nodes = self.nodes_with_disk();
            self.network.partition_randomly(&nodes, &mut self.rng);
            self.rng.u64(200 * MILLI..8 * SECOND)
        };
        self.schedule(duration, SimEvent::Fault(Fault::HealNetwork));
    }

    pub(super) fn crash_one_or_all(&mut self, target: Option<NodeId>) {
        let crash_all = self.rng.one_in(6);
        let victims =
            if crash_all { self.nodes_with_disk() } else { vec![self.choose_victim(target)] };

        for victim in victims {
            self.crash_node(victim);
            // After the short downtime, the node is back before its peers have noticed.
            let downtime_max = if self.rng.bool() { 50 * MILLI } else { 4 * SECOND };
            self.schedule_restart(victim, downtime_max);
        }
    }

    pub(super) fn schedule_restart(&mut self, id: NodeId, downtime_max: Micros) {
        let downtime = self.rng.u64(..downtime_max);
        self.schedule(downtime, SimEvent::StartNode(id));
    }

    pub(super) fn pause(&mut self, target: Option<NodeId>) {
        let victim = self.choose_victim(target);
        let duration = self.rng.u64(100 * MILLI..5 * SECOND);
        self.pause_node(victim, duration);
    }

    pub fn pause_node(&mut self, id: NodeId, duration: Micros) {
        self.stats.pauses += 1;
        self.node_mut(id).paused_until = self.now + duration;
    }

    pub(super) fn reset_connections(&mut self, target: Option<NodeId>) {
        self.stats.connection_resets += 1;
        let victim = self.choose_victim(target);
        self.notify_peers_of_disconnect(victim);
        if self.config.has_unrecorded_starts {
            self.repeat_handshakes(victim);
        }
    }

    /// Each node adopts the timeouts when it applies the change, so they differ for a while.
    pub(super) fn change_timeouts(&mut self) -> SimResult {
        let Timeouts { tick, election_ticks } = Timeouts::random(&mut self.rng);
        let heartbeat_ms = (tick / MILLI) as u32;
        let election_ms = heartbeat_ms * election_ticks;
        let timeouts = types::Timeouts { heartbeat_ms, election_ms, is_automatic: false };

        let change = ClusterChange { timeouts: Some(timeouts), level: None };
        let node = self.random_node();
        self.propose(node, Command::UpdateCluster(change), |sim, result| {
            sim.stats.timeout_updates += u64::from(result.is_ok());
            Ok(())
        })
    }
}
