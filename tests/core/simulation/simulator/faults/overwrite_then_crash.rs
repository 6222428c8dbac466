//! `Fault::OverwriteThenCrash` is a fault of the cluster simulator, in three steps. It makes a node
//! overwrite entries while its disk is still syncing them, and then tests what has really become
//! durable.
//!
//! 1. The leader is isolated, and its disk becomes slow. It keeps appending entries.
//! 2. When a new leader has been elected, the two leaders are connected only to each other. The new
//!    leader overwrites the old leader's entries.
//! 3. All nodes crash. The new leader usually restarts last, so the others elect without it.
//!
//! Each function performs one step in the simulated cluster, and schedules the next. This file
//! asserts nothing: the simulator's checkers detect a lost entry.

use solder_base::types::NodeId;

use super::Fault;
use crate::simulator::queue::SimEvent;
use crate::simulator::simulation::Simulation;
use crate::simulator::{MILLI, Micros, SECOND};

const ELECTION_POLL_INTERVAL: Micros = 100 * MILLI;

impl Simulation {
    pub(super) fn isolate_leader_with_slow_disk(&mut self) {
        let Some(old_leader) = self.leader() else { return };
        self.stats.slow_leaders_isolated += 1;
        self.isolate(&[old_leader]);
        self.node_mut(old_leader).slow_disk_until = self.now + 8 * SECOND;
        self.schedule_reconnect(old_leader);
    }

    fn schedule_reconnect(&mut self, old_leader: NodeId) {
        let next_step = Fault::ReconnectOldLeader { old_leader };
        self.schedule(ELECTION_POLL_INTERVAL, SimEvent::Fault(next_step));
    }

    pub(super) fn reconnect_old_leader(&mut self, old_leader: NodeId) {
        let Some(new_leader) = self.leader().filter(|&leader| leader != old_leader) else {
            self.schedule_reconnect(old_leader);
            return;
        };
        self.network.heal();
        self.isolate(&[old_leader, new_leader]);

        let delay = self.rng.u64(50 * MILLI..2 * SECOND);
        self.schedule(delay, SimEvent::Fault(Fault::CrashAfterOverwrite { new_leader }));
    }

    pub(super) fn crash_after_overwrite(&mut self, new_leader: NodeId) {
        self.network.heal();
        for id in self.nodes_with_disk() {
            self.crash_node(id);
            let downtime_max = if id == new_leader { 6 * SECOND } else { 50 * MILLI };
            self.schedule_restart(id, downtime_max);
        }
    }
}
