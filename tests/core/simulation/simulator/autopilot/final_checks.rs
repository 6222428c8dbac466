//! Checks the voters of a simulated cluster after all faults have stopped.
//!
//! Autopilot is the part of Solder that promotes learners to voters, and demotes voters. Given
//! time, it must arrive at an odd number of live, well-connected voters.

use std::collections::BTreeSet;

use solder_base::types::NodeId;
use test_support::checkers::roles::{RoleCounts, Topology};

use crate::simulator::SimResult;
use crate::simulator::simulation::Simulation;

impl Simulation {
    /// A voter that cannot reach all other voters must have been replaced, if a learner can.
    pub fn check_voters_are_connected(&self) -> SimResult {
        let leader = self.leader().ok_or("there is no leader")?;
        let membership = self.process(leader).raft().membership();
        let are_connected = |a, b| self.network.are_connected(a, b);
        let reachable = |ids: &BTreeSet<NodeId>| {
            ids.iter().copied().filter(|&id| are_connected(leader, id)).collect()
        };
        let topology = Topology {
            voters: reachable(&membership.voters),
            learners: reachable(&membership.learners),
            are_connected: &are_connected,
        };

        match topology.voters.iter().find(|&&id| topology.has_better_learner(id)) {
            Some(id) => Err(format!(
                "{id} should have been replaced: {membership:?}, behind NAT: {:?}",
                self.network.behind_nat
            )),
            None => Ok(()),
        }
    }

    /// Checks that autopilot has chosen the right number of voters, and has replaced the
    /// voters that lost their disks.
    pub fn check_roles(&self) -> SimResult {
        let Some(config) = self.config.autopilot else { return Ok(()) };
        let membership = self.leader_membership().ok_or("there is no leader")?;
        let alive = self.nodes_with_disk();
        let counts = RoleCounts {
            voters: membership.voters.len(),
            dead_voters: membership.voters.iter().filter(|id| !alive.contains(id)).count(),
            learners: membership.learners.iter().filter(|id| alive.contains(id)).count(),
            voters_max: config.voters_max,
        };
        counts.check().map_err(|violation| format!("{violation}: {membership:?}"))
    }
}
