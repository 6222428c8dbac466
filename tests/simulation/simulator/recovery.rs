//! The second phase of a run: repairs all faults, waits for the cluster to recover, and makes the
//! final checks.
//!
//! The cluster has recovered when it has a leader, every member has acknowledged a new write (a
//! probe) and has caught up, all watchers have caught up, and autopilot has chosen valid voters.
//!
//! A run is one simulation of a cluster, in virtual time. In its first phase, clients sent requests
//! while faults were injected. Autopilot is the part of Solder that chooses which members are
//! voters. The event log is the simulator's record of all committed changes.

use solder_base::types::NodeId;
use test_support::checkers::linearizability;
use test_support::checkers::liveness::{MemberStatus, RecoveryDeadline};
use test_support::checkers::raft_safety::RaftState;

use super::config::{DiskConfig, NetworkConfig};
use super::node::StoreContents;
use super::simulation::{Phase, Simulation};
use super::{MILLI, Micros, SECOND, SimResult};

/// Elections, retried requests and snapshots in small chunks need at most a quarter of this time.
const RECOVERY_TIMEOUT: Micros = 120 * SECOND;

const POLL_INTERVAL: Micros = 100 * MILLI;

/// The longest request timeout (100 ticks), plus rounding for when the timeouts change.
const REQUEST_TICKS_MAX: u64 = 110;

impl Simulation {
    pub fn run_recovery(&mut self) -> SimResult {
        self.repair_all_faults()?;

        // Nodes behind NAT cannot reach each other. Give autopilot time to choose voters that can.
        if !self.network.behind_nat.is_empty() {
            self.run_until(self.now + RECOVERY_TIMEOUT / 2)?;
            self.check_voters_are_connected()?;
            // A leader behind NAT cannot reach the other nodes behind NAT, so they cannot recover.
            self.network.behind_nat.clear();
        }
        self.wait_for_recovery()?;

        let members = self.member_statuses();
        self.check_stores_are_equal(&members)?;
        self.check_everything_is_applied(&members)?;
        self.check_no_request_is_stuck()?;
        linearizability::check(&self.checkers.history, Some(&self.checkers.event_log))?;
        Ok(())
    }

    /// Repairs the network and the disks, and restarts every node that still has a disk.
    fn repair_all_faults(&mut self) -> SimResult {
        self.phase = Phase::Recovery;
        self.config.network = NetworkConfig::healthy();
        self.config.disk = DiskConfig::healthy();
        self.network.heal();

        for node in self.nodes.values_mut() {
            node.clear_faults(self.now);
        }
        // Finish any change of the timeouts, so that all nodes use the same values.
        for id in self.node_ids() {
            self.update_timeouts(id);
        }
        self.start_all_nodes()
    }

    fn wait_for_recovery(&mut self) -> SimResult {
        let started = self.now;
        let deadline = RecoveryDeadline::new(started, RECOVERY_TIMEOUT);
        loop {
            self.run_until(self.now + POLL_INTERVAL)?;

            let members = self.member_statuses();
            let members_have_recovered = deadline
                .poll(self.now, &members)
                .map_err(|violation| format!("{violation}\n{}", self.dump_replicas()))?;
            if members_have_recovered && self.watchers_have_caught_up()? {
                match self.check_roles() {
                    Ok(()) => return Ok(()),
                    Err(reason) if self.now > started + RECOVERY_TIMEOUT => return Err(reason),
                    // Autopilot may need more time.
                    Err(_) => {}
                }
            }

            for member in members.iter().filter(|member| !member.probe_acked) {
                self.send_probe(member.node);
            }
        }
    }

    /// Returns the status of the running nodes, except those that the leader has removed.
    fn member_statuses(&self) -> Vec<MemberStatus> {
        let leader = self.leader();
        let membership = self.leader_membership();

        let mut statuses = Vec::new();
        for node in self.nodes.values() {
            let Some(process) = &node.process else { continue };
            if membership.is_none_or(|membership| membership.contains(node.id)) {
                statuses.push(MemberStatus {
                    node: node.id,
                    term: process.raft().term(),
                    is_leader: leader == Some(node.id),
                    applied: process.store.applied().index,
                    probe_acked: node.probe.is_acked,
                });
            }
        }
        statuses
    }

    /// Formats the internal state of all replicas, for a failure message.
    fn dump_replicas(&self) -> String {
        let mut dump = String::new();
        for process in self.processes() {
            // The receive mark is set while the store has an unfinished snapshot transfer.
            dump += &format!("{:?}\n{:?}\n", process.replica, process.store.receive_mark());
        }
        dump
    }

    fn check_stores_are_equal(&self, members: &[MemberStatus]) -> SimResult {
        let Some((first, others)) = members.split_first() else { return Ok(()) };

        // The store applies a large command in several parts, and may be between two of them.
        // A partly applied command may already have changed which keys are attached to a lease.
        let compare_lease_keys =
            self.processes().all(|process| process.store.partly_applied().is_none());
        let read = |id: NodeId| {
            StoreContents::read(&self.process(id).store, compare_lease_keys)
                .map_err(|error| format!("{id} cannot read its store: {error}"))
        };

        let expected = read(first.node)?;
        for other in others {
            let actual = read(other.node)?;
            if actual != expected {
                let (a, b) = (first.node, other.node);
                return Err(format!("the stores of {a} and {b} differ:\n{expected:?}\n{actual:?}"));
            }
        }
        Ok(())
    }

    /// Checks that every member has applied all acknowledged entries, and is at the last revision.
    fn check_everything_is_applied(&self, members: &[MemberStatus]) -> SimResult {
        let mut states = Vec::new();
        for member in members {
            let state = self.process(member.node).raft_state();
            // Use the store's applied index, because Raft learns of it only after a delay.
            states.push(RaftState { applied: member.applied, ..state });
        }
        self.checkers.raft_safety.check_all_applied(&states)?;

        let expected = self.checkers.event_log.last_revision();
        for member in members {
            let revision = self.process(member.node).store.revision();
            if revision != expected {
                return Err(format!("{} is at revision {revision}, not {expected}", member.node));
            }
        }

        // The checker remembers a limited number of entries, and counts reports about older ones.
        match self.checkers.raft_safety.unchecked_reports() {
            0 => Ok(()),
            count => Err(format!("{count} entries were reported too late to be checked")),
        }
    }

    /// A running node must respond to every request by its timeout, if only with "result unknown".
    fn check_no_request_is_stuck(&self) -> SimResult {
        for request in self.workload.pending.values() {
            let ticks = self.nodes[&request.node].ticks - request.received_at_tick;
            if ticks > REQUEST_TICKS_MAX {
                return Err(format!("{} has not responded in {ticks} ticks", request.node));
            }
        }
        Ok(())
    }
}
