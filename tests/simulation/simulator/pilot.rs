//! Autopilot in the simulated clusters. Each leader checks the members and requests the changes
//! that autopilot advises. A judge compares them with the real state of the network and the boards,
//! which no leader knows exactly.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use solder_base::types::{Bytes, Membership, NodeId, RoleChange, Term};
use solder_core::autopilot::{Advice, Autopilot, AutopilotSettings, MembershipStep, Observation};
use solder_core::raft::{Node, Role};
use solder_core::replica::Event;

use super::Micros;
use super::Verdict;
use super::boards::Board;
use super::checkers::roles::{self, RoleCounts, Topology};
use super::clients::Asker;
use super::knobs::SECOND;
use super::network::Wires;
use super::world::World;

/// A member counts as reachable if it was heard from within this time. Learners that have caught up
/// are contacted rarely (`Board::seldom`), so they have that much longer.
const HEARD_WITHIN: Micros = 2 * SECOND;

/// The greatest age of a leader's information about voters: the sum of a slow message, a pause, and
/// `HEARD_WITHIN`.
pub(super) const BLIND_MAX: Micros = 12 * SECOND;

const LOOK_EVERY: Micros = SECOND;

/// What a board knows about the others since it has started.
#[derive(Default)]
pub(super) struct Pilot {
    autopilot: Autopilot,
    term: Option<Term>,
    term_since: Micros,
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

fn sightings(
    node: &Node,
    pilot: &Pilot,
    wires: &Wires,
    now: Micros,
    seldom: Micros,
) -> Vec<Observation> {
    let members = node.membership();
    let sighting = |id| {
        let is_me = id == node.id();
        let within =
            if members.voters.contains(&id) { HEARD_WITHIN } else { HEARD_WITHIN + seldom };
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
    let mut seen: Vec<Observation> = members.members().map(sighting).collect();
    // Members report their missing connections, except those to the leader.
    let followers = seen.iter().filter(|member| member.is_reachable && member.id != node.id());
    let followers: Vec<NodeId> = followers.map(|member| member.id).collect();
    for member in seen.iter_mut().filter(|member| followers.contains(&member.id)) {
        let missing = followers.iter().filter(|other| !wires.are_connected(member.id, **other));
        member.unreachable_peers = missing.copied().collect();
    }
    seen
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
            (pilot.term, pilot.term_since, pilot.looked_at) = (term, now, None);
            pilot.autopilot.reset_leader_view();
        }
        if term.is_none() || pilot.looked_at.is_some_and(|at| now - at < LOOK_EVERY) {
            return Ok(());
        }
        pilot.looked_at = Some(now);
        let seen = sightings(node, pilot, &self.wires, now, seldom);
        let members = node.membership().clone();
        let Advice { step, .. } =
            pilot.autopilot.advise(Duration::from_micros(now), &settings, id, &seen);
        match step {
            Some((step, why)) => {
                let has_waited = now - pilot.term_since >= knobs.replace_after;
                let is_replacement =
                    members.voters.len() % 2 == 1 && members.voters.len() <= knobs.voters_max;
                self.check_connections(id, &seen, step, is_replacement, has_waited)
                    .map_err(|reason| format!("{id} asks for {step:?} ({why}): {reason}"))?;
                let blind = if matches!(step, MembershipStep::Promote(_)) {
                    BLIND_MAX + seldom
                } else {
                    BLIND_MAX
                };
                self.take_step(id, &members, step, why, blind)
            }
            None => Ok(()),
        }
    }

    /// Checks a step against the connections between the followers that the leader reaches.
    /// `is_replacement` is false if the number of voters is a reason for a demotion.
    fn check_connections(
        &mut self,
        leader: NodeId,
        seen: &[Observation],
        step: MembershipStep,
        is_replacement: bool,
        has_waited: bool,
    ) -> Verdict {
        let followers = |is_voter| {
            let reached = seen.iter().filter(|member| member.is_reachable && member.id != leader);
            reached.filter(|member| member.is_voter == is_voter).map(|member| member.id).collect()
        };
        let are_connected = |one, other| self.wires.are_connected(one, other);
        let mesh = Topology {
            voters: followers(true),
            learners: followers(false),
            are_connected: &are_connected,
        };
        match step {
            MembershipStep::Promote(id) if !mesh.reaches_voters(id, None) => {
                Err("it cannot reach a voter".into())
            }
            MembershipStep::Demote(id) if is_replacement && mesh.voters.contains(&id) => {
                self.report.disconnected_replaced += 1;
                let is_right = has_waited && mesh.has_better_learner(id);
                is_right
                    .then_some(())
                    .ok_or_else(|| "it is too early, or no learner is better".into())
            }
            _ => Ok(()),
        }
    }

    /// Leaves out the first voter, so that the cluster can elect its first leader.
    pub(super) fn put_behind_nat(&mut self) {
        let Some(knobs) = self.knobs.autopilot.filter(|knobs| knobs.behind_nat > 0) else { return };
        self.wires.behind_nat =
            self.rng.choose_multiple(self.genesis.members().skip(1), knobs.behind_nat);
    }

    /// Long after the faults have stopped: checks that no voter lacks a connection that a learner
    /// in its place would have.
    pub(super) fn voters_are_connected(&self) -> Verdict {
        let leader = self.newest_leader().ok_or("no leader")?;
        let members =
            self.boards[&leader].running.as_ref().expect("it leads").replica.node().membership();
        let are_connected = |one, other| self.wires.are_connected(one, other);
        let reached = |ids: &BTreeSet<NodeId>| {
            ids.iter().copied().filter(|id| are_connected(leader, *id)).collect()
        };
        let (voters, learners) = (reached(&members.voters), reached(&members.learners));
        let mesh = Topology { voters, learners, are_connected: &are_connected };
        match mesh.voters.iter().find(|id| mesh.has_better_learner(**id)) {
            Some(id) => Err(format!(
                "{id} still votes: {members:?}, behind NAT: {:?}",
                self.wires.behind_nat
            )),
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
        let was_there = |id| {
            id == leader || links.get(&(leader, id)).is_some_and(|linked_at| *linked_at >= since)
        };
        let change = step.change();
        let after = members
            .with_change(change)
            .ok_or_else(|| format!("{change:?} does not fit {members:?}"))?;
        roles::check_quorum_kept(&members.voters, &after.voters, was_there)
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
        let linked =
            others.map(|board| board.id).filter(|other| self.wires.are_connected(id, *other));
        let linked: Vec<NodeId> = linked.collect();
        self.links.extend(linked.into_iter().map(|other| ((id, other), self.now)));
    }

    /// After the faults have stopped: checks that the roles are right.
    pub(super) fn roles_are_settled(&self) -> Result<(), String> {
        let Some(knobs) = self.knobs.autopilot else { return Ok(()) };
        let nodes =
            self.boards.values().filter_map(|board| Some(board.running.as_ref()?.replica.node()));
        let leaders = nodes.filter(|node| node.role() == Role::Leader);
        let Some(leader) = leaders.max_by_key(|node| node.term()) else {
            return Err("no leader".into());
        };
        let members = leader.membership();
        let is_lost = |id: &&NodeId| self.boards.get(*id).is_none_or(|board| board.lost);
        let roles = RoleCounts {
            voters: members.voters.len(),
            dead_voters: members.voters.iter().filter(is_lost).count(),
            learners: members.learners.iter().filter(|id| !is_lost(id)).count(),
            voters_max: knobs.voters_max,
        };
        roles.check().map_err(|reason| format!("{reason}: {members:?}"))
    }
}
