//! Runs and checks autopilot, the part of Solder that chooses which members are voters.
//!
//! Once per second, the leader passes its view of the members to the real [`Autopilot`], and
//! requests the promotion or demotion that it advises. The leader's view can be outdated. The
//! simulator knows the true state of the nodes and the network, and checks each step against that.
//!
//! This file is part of the simulator, which runs a whole cluster in one thread, in virtual time. A
//! learner is a member that receives the log, but does not vote. A step is one promotion of a
//! learner, or one demotion of a voter. The view says which members the leader believes to be
//! reachable and caught up. A relay is a member that forwards entries to learners in place of the
//! leader.
//!
//! A learner is *better connected* than a voter if that voter cannot reach all other voters, but
//! the learner can. The *recovery phase* is the last part of a run, after the faults have stopped.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use solder_base::types::{Bytes, NodeId, RoleChange, Term};
use solder_core::autopilot::{Autopilot, AutopilotSettings, MembershipStep, Observation};
use solder_core::replica::Event;
use test_support::checkers::roles::{self, RoleCounts, Topology};

use super::config::AutopilotConfig;
use super::simulation::Simulation;
use super::{Micros, SECOND, SimResult};

const RUN_INTERVAL: Micros = SECOND;

/// The leader considers a voter reachable for this long after its last message.
const CONTACT_TIMEOUT: Micros = 2 * SECOND;

/// How outdated the leader's view of a voter can be: the sum of a delayed message, a pause and
/// `CONTACT_TIMEOUT`.
pub const VIEW_AGE_MAX: Micros = 12 * SECOND;

/// One process's autopilot, and the data that a real server collects for it.
#[derive(Default)]
pub struct AutopilotDriver {
    autopilot: Autopilot,
    /// When each peer's last message arrived. `seems_reachable` reads it.
    last_contact_at: BTreeMap<NodeId, Micros>,
    /// The term in which this node is the leader.
    leader_term: Option<Term>,
    /// When `leader_term` last changed. A new leader must wait before it replaces a voter.
    leader_since: Micros,
    last_run_at: Option<Micros>,
}

impl AutopilotDriver {
    pub fn record_contact(&mut self, peer: NodeId, now: Micros) {
        self.last_contact_at.insert(peer, now);
    }

    /// Tracks changes of leadership, and returns whether autopilot should run now.
    fn poll(&mut self, leader_term: Option<Term>, now: Micros) -> bool {
        if self.leader_term != leader_term {
            self.leader_term = leader_term;
            self.leader_since = now;
            self.last_run_at = None;
            self.autopilot.reset_leader_view();
        }

        let ran_recently = self.last_run_at.is_some_and(|at| now - at < RUN_INTERVAL);
        let is_due = leader_term.is_some() && !ran_recently;
        if is_due {
            self.last_run_at = Some(now);
        }
        is_due
    }
}

impl Simulation {
    /// Called after each tick of a node.
    pub fn tick_autopilot(&mut self, id: NodeId) -> SimResult {
        let Some(config) = self.config.autopilot else { return Ok(()) };
        self.record_connections(id);

        let now = self.now;
        let Some(process) = &mut self.node_mut(id).process else { return Ok(()) };
        let leader_term = process.is_leader().then(|| process.raft().term());
        if !process.autopilot.poll(leader_term, now) {
            return Ok(());
        }

        let settings = AutopilotSettings {
            voters_max: config.voters_max,
            replace_after: Duration::from_micros(config.replace_after),
            // How long a learner must be reachable and caught up before it may be promoted.
            stabilization: Duration::from_secs(2),
            // How long a member that has died may still appear reachable.
            detection_delay: Duration::from_secs(4),
            bugs: self.bugs,
        };
        let view = self.observe_members(id);
        let autopilot = &mut self.process_mut(id).autopilot.autopilot;
        let advice = autopilot.advise(Duration::from_micros(now), &settings, id, &view);
        let Some((step, why)) = advice.step else { return Ok(()) };

        let context = |reason| format!("{id} requests {step:?} ({why}): {reason}");
        self.check_step_fits_topology(id, step, &view, config).map_err(context)?;
        self.check_step_keeps_quorum(id, step).map_err(context)?;
        self.request_step(id, step, why)
    }

    fn request_step(&mut self, leader: NodeId, step: MembershipStep, why: String) -> SimResult {
        self.stats.autopilot_changes += 1;
        self.stats.autopilot_demotions += u64::from(matches!(step, MembershipStep::Demote(_)));

        let request = self.register_unchecked_request(leader);
        let info = RoleChange { since_s: self.now / SECOND, why }.encode();
        self.step_replica(leader, Event::ChangeMembers { request, change: step.change(), info })
    }

    /// Returns the leader's view of all members.
    fn observe_members(&self, leader: NodeId) -> Vec<Observation> {
        let raft = self.process(leader).raft();
        let membership = raft.membership();
        let followers: Vec<NodeId> = membership
            .members()
            .filter(|&id| id != leader && self.seems_reachable(leader, id))
            .collect();

        let mut view = Vec::new();
        for id in membership.members() {
            // Followers report which other followers they cannot connect to.
            let is_reachable_follower = followers.contains(&id);
            let mut unreachable_peers = Vec::new();
            if is_reachable_follower {
                let is_disconnected = |peer: &NodeId| !self.network.are_connected(id, *peer);
                unreachable_peers.extend(followers.iter().copied().filter(is_disconnected));
            }
            view.push(Observation {
                id,
                is_voter: membership.voters.contains(&id),
                is_reachable: id == leader || is_reachable_follower,
                is_caught_up: id == leader || (is_reachable_follower && raft.is_caught_up(id)),
                unreachable_peers,
                // The simulator does not model the remaining conditions for becoming a voter, so
                // every member meets them. A replica only holds data and never votes. `is_tested`
                // means that the member has tested its connections to the other members.
                is_replica: false,
                hardware_id: Bytes::new(),
                has_ca_key: true,
                is_tested: true,
            });
        }
        view
    }

    /// Returns whether the leader believes that it can reach a follower.
    fn seems_reachable(&self, leader: NodeId, id: NodeId) -> bool {
        let process = self.process(leader);
        let raft = process.raft();
        // The leader tracks no progress for such a learner, and rarely hears from it directly.
        let is_served_by_relay = raft.is_responsive(id) && raft.progress_of(id).is_none();

        let mut timeout = CONTACT_TIMEOUT;
        // The leader contacts a learner less often than a voter, so its responses are rarer too.
        if !raft.membership().voters.contains(&id) {
            timeout += self.nodes[&leader].learner_heartbeat_interval();
        }
        let last_contact_at = process.autopilot.last_contact_at.get(&id);
        let has_recent_contact = last_contact_at.is_some_and(|at| self.now - at <= timeout);

        // A peer whose storage was restored from an old backup does not count until it recovers.
        is_served_by_relay || (has_recent_contact && !raft.is_peer_rolled_back(id))
    }

    /// Records the peers that a node could really exchange messages with now, for
    /// `check_step_keeps_quorum`.
    fn record_connections(&mut self, id: NodeId) {
        for peer in self.node_ids() {
            let is_up = self.is_running(peer) && !self.is_paused(peer);
            if peer != id && is_up && self.network.are_connected(id, peer) {
                self.network.last_connected_at.insert((id, peer), self.now);
            }
        }
    }

    /// A promoted learner must be connected to the voters. A reachable voter may only be replaced
    /// after the waiting time, and only if a learner is better connected.
    fn check_step_fits_topology(
        &mut self,
        leader: NodeId,
        step: MembershipStep,
        view: &[Observation],
        config: AutopilotConfig,
    ) -> SimResult {
        let membership = self.process(leader).raft().membership();
        // The topology has only the followers that the leader believes to be reachable. So the
        // demotion of an unreachable voter, which is not in `topology.voters`, passes unchecked
        // here.
        let followers = view.iter().filter(|member| member.is_reachable && member.id != leader);
        let (voters, learners) =
            followers.map(|member| member.id).partition(|id| membership.voters.contains(id));
        let are_connected = |a, b| self.network.are_connected(a, b);
        let topology = Topology { voters, learners, are_connected: &are_connected };

        // Autopilot keeps the number of voters odd and at most `voters_max`. If the number is even
        // or too high, it may demote a healthy voter, so the rules for a demotion do not apply.
        let voter_count = membership.voters.len();
        let has_valid_count = voter_count % 2 == 1 && voter_count <= config.voters_max;
        let time_as_leader = self.now - self.process(leader).autopilot.leader_since;

        match step {
            MembershipStep::Promote(id) if !topology.reaches_voters(id, None) => {
                return Err("the learner cannot reach all voters".into());
            }
            MembershipStep::Demote(id) if has_valid_count && topology.voters.contains(&id) => {
                if time_as_leader < config.replace_after {
                    return Err("the leader has not waited long enough".into());
                }
                if !topology.has_better_learner(id) {
                    return Err("no learner is better connected than the voter".into());
                }
                self.stats.disconnected_voters_demoted += 1;
            }
            _ => {}
        }
        Ok(())
    }

    /// Checks that the step keeps a quorum of voters that were really available recently. The
    /// leader cannot know of a failure immediately, so a member counts as available if it was
    /// connected to the leader at any time within the age that the leader's view can have.
    fn check_step_keeps_quorum(&self, leader: NodeId, step: MembershipStep) -> SimResult {
        let before = self.process(leader).raft().membership();
        let Some(after) = before.with_change(step.change()) else {
            return Err(format!("the change is invalid for {before:?}"));
        };

        let mut view_age_max = VIEW_AGE_MAX;
        // The leader contacts learners less often, so its view of a learner can be older.
        if let MembershipStep::Promote(_) = step {
            view_age_max += self.nodes[&leader].learner_heartbeat_interval();
        }
        let was_available = |id| {
            let connected_at = self.network.last_connected_at.get(&(leader, id));
            id == leader || connected_at.is_some_and(|at| self.now - at <= view_age_max)
        };
        roles::check_quorum_kept(&before.voters, &after.voters, was_available)?;
        Ok(())
    }

    /// In the recovery phase: checks that no learner is better connected than a voter.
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

    /// In the recovery phase: checks that autopilot has chosen the right number of voters, and has
    /// replaced the voters that lost their disks.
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
