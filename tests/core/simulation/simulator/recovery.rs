//! The second phase of a simulated run: repairs all faults that the first phase injected, and
//! checks that the cluster recovers within a limit of virtual time.
//!
//! The cluster has recovered when:
//!
//! - it has a leader, and every member has acknowledged a new write (a probe) and has caught up,
//! - every request has its result, and no member has a wrong result,
//! - all watch clients have received every change, and
//! - autopilot, the part of Solder that chooses the voters, has chosen valid voters.

use test_support::checkers::liveness::{MemberStatus, RecoveryDeadline};

use super::config::{DiskConfig, NetworkConfig};
use super::simulation::{Phase, Simulation};
use super::workload::conditions;
use super::{MILLI, Micros, SECOND, SimResult, trace};

/// Elections, retried requests and snapshots in small chunks need at most a quarter of this time.
const RECOVERY_TIMEOUT: Micros = 120 * SECOND;

/// A cluster with too much damage runs this long, to show that it does nothing unsafe.
const STUCK_TIMEOUT: Micros = 15 * SECOND;

/// A cluster that may have forked runs this long, so that all its members meet.
const MEETING_TIME: Micros = 2 * SECOND;

const POLL_INTERVAL: Micros = 100 * MILLI;

impl Simulation {
    pub fn run_recovery(&mut self) -> SimResult {
        if self.config.may_fork() {
            return self.let_histories_meet();
        }

        self.ensure_damage();
        self.repair_all_faults()?;

        // Nodes behind NAT cannot reach each other. Give autopilot time to choose voters that can.
        if !self.network.behind_nat.is_empty() {
            self.run_until(self.now + RECOVERY_TIMEOUT / 2)?;
            self.check_voters_are_connected()?;
            // A leader behind NAT cannot reach the other nodes behind NAT, so they cannot recover.
            self.network.behind_nat.clear();
        }
        self.wait_for_recovery()
    }

    fn let_histories_meet(&mut self) -> SimResult {
        self.repair_all_faults()?;
        self.run_until(self.now + MEETING_TIME)?;

        let has_conflict = self.processes().any(|process| process.raft().has_history_conflict());
        self.stats.runs_with_conflict += u64::from(has_conflict);
        self.stats.runs_with_leader += u64::from(self.leader().is_some());
        self.check_equal_histories_have_equal_data()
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
        self.start_all_nodes()
    }

    fn wait_for_recovery(&mut self) -> SimResult {
        let started = self.now;
        let deadline = RecoveryDeadline::new(started, RECOVERY_TIMEOUT);
        loop {
            self.run_until(self.now + POLL_INTERVAL)?;

            if self.now > started + STUCK_TIMEOUT {
                if self.is_stopped_by_conflict() {
                    self.stats.runs_in_conflict += 1;
                    return self.check_history();
                }
                if self.is_beyond_repair() {
                    self.stats.stuck_runs += 1;
                    return self.check_history();
                }
                self.deliver_delayed_handshakes()?;
            }

            let members = self.member_statuses();
            let members_have_recovered = deadline
                .poll(self.now, &members)
                .map_err(|violation| format!("{violation}\n{}", self.dump_replicas()))?;
            if members_have_recovered {
                match self.check_settled(&members) {
                    Ok(()) => return self.check_final_state(&members),
                    Err(reason) if self.now > started + RECOVERY_TIMEOUT => return Err(reason),
                    // A repair, a watcher or autopilot may need more time.
                    Err(_) => {}
                }
            }

            for member in members.iter().filter(|member| !member.probe_acked) {
                self.send_probe(member.node)?;
            }
        }
    }

    /// Fails while something is still in progress.
    fn check_settled(&self, members: &[MemberStatus]) -> SimResult {
        let committed = self.checkers.raft_safety.commit_index();
        for &MemberStatus { node, applied, .. } in members {
            if applied < committed || !self.process(node).waiters.is_empty() {
                return Err(format!("{node} is still busy"));
            }
        }

        self.check_members_are_repaired()?;
        self.check_results_agree()?;
        self.check_roles()?;
        self.check_watchers_have_caught_up()
    }

    /// Returns the status of the running nodes, except those that the leader has removed.
    fn member_statuses(&self) -> Vec<MemberStatus> {
        let leader = self.leader();
        let membership = self.leader_membership();

        let mut statuses = Vec::new();
        for node in self.nodes.values() {
            let Some(process) = node.process.as_ref().filter(|it| !it.is_halted) else { continue };
            if membership.is_none_or(|membership| membership.contains(node.id)) {
                statuses.push(MemberStatus {
                    node: node.id,
                    term: process.raft().term(),
                    is_leader: leader == Some(node.id),
                    applied: process.store().applied().index,
                    probe_acked: node.probe.is_acked,
                });
            }
        }
        statuses
    }

    /// Formats the state and the problems of all members, for a failure message.
    fn dump_replicas(&self) -> String {
        let mut dump = String::new();
        for process in self.processes() {
            let raft = process.raft();
            dump += &format!("{}: {}, {:?}\n", raft.id(), trace::describe(raft), raft.membership());
            dump += &format!("    {:?}\n", conditions(&process.engine));
        }
        dump
    }
}
