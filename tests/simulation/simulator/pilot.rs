//! Autopilot in the simulated clusters. Each leader checks the members and requests the changes that autopilot advises. A judge
//! compares them with the real state of the network and the boards, which no leader knows exactly.

use std::{collections::BTreeMap, time::Duration};

use solder_base::types::{Bytes, Membership, NodeId, RoleChange, Term};
use solder_core::{
    autopilot::{Advice, Autopilot, AutopilotSettings, MembershipStep, Observation},
    raft::{Node, Role},
    replica::Event,
};

use super::{
    Micros,
    boards::Board,
    checkers::{
        Verdict,
        roles::{self, Roles},
    },
    clients::Asker,
    knobs::SECOND,
    world::World,
};

/// A member counts as reachable if it was heard from within this time. Learners that have caught up are contacted rarely
/// (`Board::seldom`), so they have that much longer.
const HEARD_WITHIN: Micros = 2 * SECOND;

/// The greatest age of a leader's information about voters: the sum of a slow message, a pause, and `HEARD_WITHIN`.
pub(super) const BLIND_MAX: Micros = 12 * SECOND;

const LOOK_EVERY: Micros = SECOND;

/// What a board knows about the others since it has started.
#[derive(Default)]
pub(super) struct Pilot {
    autopilot: Autopilot,
    term: Option<Term>,
    looked_at: Option<Micros>,
    heard: BTreeMap<NodeId, Micros>,
}

impl Pilot {
    pub(super) fn hears(&mut self, from: NodeId, now: Micros) {
        self.heard.insert(from, now);
    }

    fn reaches(&self, id: NodeId, now: Micros, within: Micros) -> bool {
        self.heard.get(&id).is_some_and(|at| now - at <= within)
    }
}

fn sightings(node: &Node, pilot: &Pilot, now: Micros, seldom: Micros) -> Vec<Observation> {
    let members = node.membership();
    let sighting = |id| {
        let is_me = id == node.id();
        let within = if members.voters.contains(&id) { HEARD_WITHIN } else { HEARD_WITHIN + seldom };
        let has_source = node.is_responsive(id) && node.progress_of(id).is_none();
        let is_reachable =
            is_me || has_source || pilot.reaches(id, now, within) && !node.is_peer_rolled_back(id);
        Observation {
            id,
            is_voter: members.voters.contains(&id),
            is_replica: false,
            hardware_id: Bytes::new(),
            is_reachable,
            is_caught_up: is_me || is_reachable && node.is_caught_up(id),
            has_ca_key: true,
            is_tested: true,
            unreachable_peers: Vec::new(),
        }
    };
    members.members().map(sighting).collect()
}

impl World {
    /// Called at each tick of a board.
    pub(super) fn pilot(&mut self, id: NodeId) -> Verdict {
        let Some(knobs) = self.knobs.autopilot else { return Ok(()) };
        self.note_links(id);
        let (now, bugs) = (self.now, self.bugs);
        let settings = AutopilotSettings {
            voters_max: knobs.voters_max,
            replace_after: Duration::from_micros(knobs.replace_after),
            stabilization: Duration::from_secs(2),
            detection_delay: Duration::from_secs(4),
            bugs,
        };
        let Some(board) = self.boards.get_mut(&id) else { return Ok(()) };
        let seldom = board.seldom();
        let Some(running) = board.running.as_mut() else { return Ok(()) };
        let (node, pilot) = (running.replica.node(), &mut running.pilot);
        let term = (node.role() == Role::Leader).then(|| node.term());
        if pilot.term != term {
            (pilot.term, pilot.looked_at) = (term, None);
            pilot.autopilot.reset_leader_view();
        }
        if term.is_none() || pilot.looked_at.is_some_and(|at| now - at < LOOK_EVERY) {
            return Ok(());
        }
        pilot.looked_at = Some(now);
        let seen = sightings(node, pilot, now, seldom);
        let members = node.membership().clone();
        let Advice { step, .. } = pilot.autopilot.advise(Duration::from_micros(now), &settings, id, &seen);
        match step {
            Some((step, why)) => {
                let blind =
                    if matches!(step, MembershipStep::Promote(_)) { BLIND_MAX + seldom } else { BLIND_MAX };
                self.take_step(id, &members, step, why, blind)
            }
            None => Ok(()),
        }
    }

    fn take_step(
        &mut self,
        leader: NodeId,
        members: &Membership,
        step: MembershipStep,
        why: String,
        blind: Micros,
    ) -> Verdict {
        let since = self.now.saturating_sub(blind);
        let links = &self.links;
        let was_there =
            |id| id == leader || links.get(&(leader, id)).is_some_and(|linked_at| *linked_at >= since);
        let change = step.change();
        let after =
            members.with_change(change).ok_or_else(|| format!("{change:?} does not fit {members:?}"))?;
        roles::step(&members.voters, &after.voters, was_there)
            .map_err(|reason| format!("{leader} asks for {change:?} ({why}): {reason}"))?;
        self.report.roles_changed += 1;
        self.report.demoted += u64::from(matches!(step, MembershipStep::Demote(_)));
        let request = self.take(leader, Asker::Operator, None);
        let info = RoleChange { since_s: self.now / SECOND, why }.encode();
        self.feed(leader, Event::ChangeMembers { request, change, info })
    }

    /// Notes with which boards this one could exchange messages now, in both directions.
    fn note_links(&mut self, id: NodeId) {
        let is_up = |board: &Board| board.running.is_some() && board.paused_until <= self.now;
        let others = self.boards.values().filter(|board| board.id != id && is_up(board));
        let linked = others
            .map(|board| board.id)
            .filter(|other| !self.wires.is_cut(id, *other) && !self.wires.is_cut(*other, id));
        let linked: Vec<NodeId> = linked.collect();
        self.links.extend(linked.into_iter().map(|other| ((id, other), self.now)));
    }

    /// After the faults have stopped: checks that the roles are right.
    pub(super) fn roles_are_settled(&self) -> Result<(), String> {
        let Some(knobs) = self.knobs.autopilot else { return Ok(()) };
        let nodes = self.boards.values().filter_map(|board| Some(board.running.as_ref()?.replica.node()));
        let leaders = nodes.filter(|node| node.role() == Role::Leader);
        let Some(leader) = leaders.max_by_key(|node| node.term()) else { return Err("no leader".into()) };
        let members = leader.membership();
        let is_lost = |id: &&NodeId| self.boards.get(*id).is_none_or(|board| board.lost);
        let roles = Roles {
            voters: members.voters.len(),
            lost_voters: members.voters.iter().filter(is_lost).count(),
            learners: members.learners.iter().filter(|id| !is_lost(id)).count(),
            voters_max: knobs.voters_max,
        };
        roles.check().map_err(|reason| format!("{reason}: {members:?}"))
    }
}
