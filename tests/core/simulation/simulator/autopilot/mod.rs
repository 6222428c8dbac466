//! Runs autopilot in the simulated cluster. Autopilot is the part of Solder that chooses which
//! members are voters, and which are learners.
//!
//! Once per second, the leader passes its [`view`] of the members to the real [`Autopilot`], which
//! may advise one step: a promotion or a demotion. The simulator checks the step against the true
//! state of the network ([`step_checks`]), and then has the leader request it.

mod final_checks;
mod step_checks;
mod view;

use std::collections::BTreeMap;
use std::time::Duration;

use solder_base::types::{NodeId, RoleChange, Term};
use solder_replica::Event;
use solder_replica::autopilot::{Autopilot, AutopilotSettings, MembershipStep};

pub use self::view::VIEW_AGE_MAX;
use super::config::AutopilotConfig;
use super::simulation::Simulation;
use super::{Micros, SECOND, SimResult};

const RUN_INTERVAL: Micros = SECOND;

/// One process's autopilot, and the data that a real server collects for it.
#[derive(Default)]
pub struct AutopilotDriver {
    planner: Autopilot,
    /// When each peer's last message arrived.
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
            self.planner.reset_leader_view();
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
        let leader_term =
            (process.is_leader() && !process.raft().is_caretaker()).then(|| process.raft().term());
        if !process.autopilot.poll(leader_term, now) {
            return Ok(());
        }

        let settings = self.autopilot_settings(config);
        let view = self.observe_members(id);
        let planner = &mut self.process_mut(id).autopilot.planner;
        let advice = planner.advise(Duration::from_micros(now), &settings, id, &view);
        let Some((step, why)) = advice.step else { return Ok(()) };

        let context = |reason| format!("{id} requests {step:?} ({why}): {reason}");
        self.check_step_fits_topology(id, step, &view, config).map_err(context)?;
        self.check_step_keeps_quorum(id, step).map_err(context)?;
        self.request_step(id, step, why)
    }

    fn autopilot_settings(&self, config: AutopilotConfig) -> AutopilotSettings {
        AutopilotSettings {
            voters_max: config.voters_max,
            replace_after: Duration::from_micros(config.replace_after),
            // How long a learner must be reachable and caught up before it may be promoted.
            stabilization: Duration::from_secs(2),
            // How long a member that has died may still appear reachable.
            detection_delay: Duration::from_secs(4),
            bugs: self.bugs,
        }
    }

    fn request_step(&mut self, leader: NodeId, step: MembershipStep, why: String) -> SimResult {
        self.stats.autopilot_changes += 1;
        self.stats.autopilot_demotions += u64::from(matches!(step, MembershipStep::Demote(_)));

        let request = self.register_unchecked_request(leader);
        let info = RoleChange { since_s: self.now / SECOND, why }.encode();
        self.step_replica(leader, Event::ChangeMembers { request, change: step.change(), info })
    }
}
