//! Runs autopilot: once a second, the leader checks the members and proposes at most one membership change.
//!
//! This module also tracks cluster formation. The cluster accepts no writes until all founding boards have joined.

use std::{
    collections::{BTreeMap, BTreeSet},
    iter,
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

use solder_base::types::{
    AutopilotChange, Bytes, Command, Error, MemberRow, MembershipChange, NodeId, Payload, RoleChange, Term,
    notes::WAITING_FOR, scaled,
};
use solder_core::{
    autopilot::{self, Advice, Autopilot, Contact, STEADY, Sighting, Step, awaited},
    replica::{Answer, Event},
};

use super::{Append, Core, Waiter, is_due};

/// How often the leader checks the members. Boards fail on longer timescales, and each check costs CPU time.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// The default for the cluster setting `replace_after_s`.
pub(crate) const REPLACE_AFTER_S: u32 = 600;

/// The feature level that introduced autopilot.
pub(crate) const LEVEL: u32 = 2;

/// If a learner cannot be given the CA key for this long, it is promoted anyway. Its vote matters more than the key.
const KEY_PATIENCE: Duration = Duration::from_secs(60);

/// This member's state for autopilot.
#[derive(Debug, Default)]
pub(super) struct Pilot {
    autopilot: Autopilot,
    /// The term in which this member leads.
    term: Option<Term>,
    term_since: Option<Instant>,
    looked_at: Option<Instant>,
    /// The first voters are being chosen, and no client uses the cluster yet.
    is_founding: bool,
    /// The reason for each member's role, as shown to operators.
    whys: Vec<(NodeId, String)>,
    /// This board has the CA key and can send it to others.
    gives_key: bool,
    /// The members that are known to have the CA key.
    has_key: BTreeSet<NodeId>,
    /// The learners that must have the CA key before they become voters.
    keyless: Vec<NodeId>,
    /// When each of those learners was first seen without the key in this term.
    keyless_since: BTreeMap<NodeId, Instant>,
    /// Different boards that report the same hardware id. The leader proposes to clear the id in their rows.
    distinct: Vec<NodeId>,
    /// This board was a voter at the previous tick.
    was_voter: bool,
    /// Why this board is being demoted.
    demoted_because: String,
    /// This process has received the cluster's state from a leader.
    has_heard: bool,
}

impl Pilot {
    /// `was_voter` is the role stored on disk. The caller passes it because the log may change the role before the
    /// first tick.
    pub(super) fn new(was_voter: bool) -> Pilot {
        Pilot { was_voter, ..Pilot::default() }
    }

    fn is_due(&self, now: Instant) -> bool {
        is_due(self.looked_at, LOOK_EVERY, now)
    }

    /// Resets the leader's state whenever the term changes.
    fn leads_in(&mut self, term: Option<Term>, now: Instant) {
        if self.term != term {
            (self.term, self.term_since) = (term, Some(now));
            self.autopilot.begin_reign();
            self.looked_at = None;
            self.whys.clear();
            self.keyless.clear();
            self.keyless_since.clear();
            self.distinct.clear();
        }
    }
}

impl Core {
    /// Called at each tick.
    pub(super) fn run_autopilot(&mut self, now: Instant) {
        self.tell_own_role();
        let term = self.leader_term();
        if term != self.autopilot.term {
            self.forget_reach_reports();
        }
        self.autopilot.leads_in(term, now);
        if !self.chooses_voters() {
            self.autopilot.whys.clear();
            self.note_keyless(Vec::new(), now);
        } else if self.autopilot.is_due(now) {
            self.look_at_members(now);
        }
    }

    /// Returns whether this member is the leader and autopilot is enabled.
    fn chooses_voters(&self) -> bool {
        self.is_leader() && self.member_table.cluster.voters_max > 0
    }

    /// Returns whether it is time to check which peers are connected. A leader that runs autopilot skips this check,
    /// because it can tell from the peers' responses.
    pub(crate) fn wants_links(&self) -> bool {
        !self.chooses_voters() && self.has_others() && self.autopilot.is_due(Instant::now())
    }

    /// Every member remembers how long the others have been connected, because it may be the next leader.
    pub(crate) fn note_links(&mut self, connected: &[NodeId]) {
        let now = Instant::now();
        let node = self.replica.node();
        let is_reached = |id| id == node.id() || node.leader() == Some(id) || connected.contains(&id);
        let members: Vec<_> = node.membership().members().map(|id| (id, is_reached(id))).collect();
        self.autopilot.looked_at = Some(now);
        self.autopilot.autopilot.notice(now.saturating_duration_since(self.peers.started_at), members);
    }

    fn look_at_members(&mut self, now: Instant) {
        self.autopilot.looked_at = Some(now);
        self.autopilot.is_founding |= self.member_table.cluster.forming > 0;
        let (me, sightings, settings) = (self.me(), self.sightings(now), self.autopilot_settings());
        let since = now.saturating_duration_since(self.peers.started_at);
        let Advice { step, whys, keyless, tried, distinct } =
            self.autopilot.autopilot.look(since, &settings, me, &sightings);
        self.autopilot.whys = whys;
        self.note_keyless(keyless, now);
        self.ask_to_try(&tried, now);
        self.note_distinct(distinct);
        match step {
            Some((step, why)) => self.propose_step(step, why),
            None => {
                let are_all_there = sightings.iter().all(|sighting| sighting.is_caught_up);
                let is_formed = self.member_table.cluster.forming == 0 && are_all_there;
                self.autopilot.is_founding &= !is_formed;
            }
        }
    }

    fn note_keyless(&mut self, keyless: Vec<NodeId>, now: Instant) {
        let autopilot = &mut self.autopilot;
        if keyless == autopilot.keyless {
            return;
        }
        keyless.iter().for_each(|id| {
            autopilot.keyless_since.entry(*id).or_insert(now);
        });
        autopilot.keyless = keyless;
        // Peers are told which members may receive the key.
        self.peers.peer_table_is_old = true;
    }

    /// The members to which this leader must send the CA key.
    pub(crate) fn keyless(&self) -> &[NodeId] {
        if self.is_leader() { &self.autopilot.keyless } else { &[] }
    }

    /// Records whether the member now has the CA key. If it does not, it moves to the end of the queue.
    pub(crate) fn note_key(&mut self, id: NodeId, has_key: bool) {
        if has_key {
            self.autopilot.has_key.insert(id);
            self.autopilot.keyless.retain(|keyless| *keyless != id);
            self.peers.peer_table_is_old = true;
            // Autopilot may have been waiting for the key, so check again at the next tick.
            self.autopilot.looked_at = None;
        } else if let Some(place) = self.autopilot.keyless.iter().position(|keyless| *keyless == id) {
            let id = self.autopilot.keyless.remove(place);
            self.autopilot.keyless.push(id);
        }
    }

    pub(crate) fn set_gives_key(&mut self, gives_key: bool) {
        self.autopilot.gives_key = gives_key;
    }

    /// Returns whether the member has the CA key, or there is no point in waiting for it any longer.
    fn has_key(&self, id: NodeId, now: Instant) -> bool {
        let autopilot = &self.autopilot;
        let is_late = |since: &Instant| now.saturating_duration_since(*since) >= KEY_PATIENCE;
        !autopilot.gives_key
            || autopilot.has_key.contains(&id)
            || autopilot.keyless_since.get(&id).is_some_and(is_late)
    }

    fn note_distinct(&mut self, distinct: Vec<NodeId>) {
        if !distinct.is_empty() && distinct != self.autopilot.distinct {
            let ids: Vec<String> = distinct.iter().map(NodeId::to_string).collect();
            log::warn!(
                "members {} are different boards with the same serial number or network address: if one of them loses its data, \
                 remove its old member with `solder member remove`",
                ids.join(" and ")
            );
        }
        self.autopilot.distinct = distinct;
    }

    /// Makes autopilot check the members at the next tick, because something it was waiting for has happened.
    pub(super) fn look_again(&mut self) {
        self.autopilot.looked_at = None;
    }

    fn sightings(&self, now: Instant) -> Vec<Sighting> {
        let node = self.replica.node();
        let membership = node.membership();
        let sighting = |id| {
            let is_me = id == node.id();
            let row = self.member_table.row(id);
            let is_reached = is_me || node.hears(id) && !node.is_known_old(id);
            Sighting {
                id,
                is_voter: membership.voters.contains(&id),
                is_replica: row.is_some_and(|row| row.is_replica),
                board: row.map_or_else(Bytes::new, |row| row.board.clone()),
                is_reached,
                is_caught_up: is_me
                    || is_reached && row.is_some_and(MemberRow::has_served) && node.keeps_up(id),
                has_key: self.has_key(id, now),
                is_tried: self.has_tried(id, now),
                cut_from: self.cut_from(id),
            }
        };
        membership.members().map(sighting).collect()
    }

    fn autopilot_settings(&self) -> autopilot::Settings {
        let row = &self.member_table.cluster;
        let replace_after_s = if row.replace_after_s == 0 { REPLACE_AFTER_S } else { row.replace_after_s };
        autopilot::Settings {
            voters_max: row.voters_max as usize,
            replace_after: Duration::from_secs(replace_after_s.into()),
            steady: if self.autopilot.is_founding { Duration::ZERO } else { scaled(STEADY) },
            blind: self.silence_max(),
            bugs: self.options.bugs,
        }
    }

    fn propose_step(&mut self, step: Step, why: String) {
        let change = step.change();
        let info = RoleChange { since_s: now_s(), why: why.clone() }.encode();
        self.submit(Waiter::Autopilot(step, why), |request| Event::ChangeMembers { request, change, info });
    }

    /// Handles the result of a proposed change. A rejected change is reconsidered at the next check, a second later.
    pub(super) fn answer_step(&mut self, step: Step, why: &str, answer: &Answer) {
        if matches!(answer, Answer::Applied(_) | Answer::Refused(Error::MembershipBusy)) {
            // Check again at the next tick, so that an even number of voters does not last. A learner that received its
            // entries through a relay is ready after one round trip.
            self.autopilot.looked_at = None;
        }
        let id = step.change().node();
        match (answer, step) {
            (Answer::Applied(_), Step::Promote(_)) => {
                log::info!("member {id} is a voter now: {why}")
            }
            (Answer::Applied(_), Step::Demote(_)) => log::info!("member {id} is a learner now: {why}"),
            (Answer::Applied(_), Step::Remove(_)) => log::info!("member {id} was removed: {why}"),
            (answer, _) => log::debug!("autopilot: {step:?} failed: {answer:?}"),
        }
    }

    /// Logs a warning if this board is no longer a voter. If the demotion arrived with a store transfer from the
    /// leader, its reason is unknown.
    fn tell_own_role(&mut self) {
        if self.autopilot.was_voter && self.is_learner(self.me()) {
            let why = match &*self.autopilot.demoted_because {
                "" => "the cluster changed its role while it was away",
                why => why,
            };
            log::warn!("this board is a learner now: {why}");
        }
        self.autopilot.was_voter = self.is_voter(self.me());
    }

    pub(super) fn note_demotion(&mut self, append: &Append) {
        let me = self.me();
        for entry in &append.entries {
            if let Payload::Membership { change: MembershipChange::Demote(id), info, .. } = &entry.payload
                && *id == me
            {
                self.autopilot.demoted_because =
                    RoleChange::decode(info).map(|role| role.why).unwrap_or_default();
            }
        }
    }

    /// A member that has not responded to the leader for this long counts as unreachable (`Node::hears`).
    fn silence_max(&self) -> Duration {
        self.options.election * 2
    }

    /// Returns whether this member became the leader so recently that the others may not have responded yet.
    pub(crate) fn leads_newly(&self) -> bool {
        let is_noticed = self.autopilot.term == self.leader_term();
        let is_recent = self.autopilot.term_since.is_some_and(|since| since.elapsed() < self.silence_max());
        self.is_leader() && (!is_noticed || is_recent)
    }

    /// The reason for each member's role, or `None` if this member is not the leader.
    pub(crate) fn whys(&self) -> Option<Vec<(NodeId, String)>> {
        let (note, is_new) = (self.founding_note(), self.leads_newly());
        let why = |(id, why): &(NodeId, String)| {
            let why =
                if is_new && Contact::told_in(why) == Contact::Lost { awaited(why) } else { why.clone() };
            let note = note.clone().filter(|_| *id == self.me());
            let parts = iter::once(why).chain(note).chain(self.links_of(*id));
            (*id, parts.collect::<Vec<_>>().join("; "))
        };
        self.is_leader().then(|| self.autopilot.whys.iter().map(why).collect())
    }

    /// A status message that says how many founding boards are still missing.
    pub(super) fn founding_note(&self) -> Option<String> {
        let awaited = self.awaited_boards().filter(|(missing, size)| (1..=*size).contains(missing));
        awaited.map(|(missing, size)| format!("{WAITING_FOR}{missing} more of {size} boards"))
    }

    /// The autopilot settings of a board that founds a cluster alone. Returns `None` once the cluster has stored its
    /// own.
    pub(crate) fn founding(&self) -> Option<AutopilotChange> {
        self.options.autopilot.filter(|_| self.member_table.cluster.voters_max == 0 && self.is_alone())
    }

    /// The next change of the cluster's settings that the leader has to propose.
    pub(super) fn autopilot_news(&self) -> Option<Command> {
        if self.member_table.cluster.level < LEVEL {
            return None;
        }
        if let Some(change) = self.founding() {
            return Some(Command::Autopilot(change));
        }
        if !self.autopilot.distinct.is_empty() {
            let members = self.autopilot.distinct.clone();
            return Some(Command::Amend { members, since_s: None, board: Some(Bytes::default()) });
        }
        let forming = self.member_table.cluster.forming;
        let change = AutopilotChange { forming: Some(0), ..AutopilotChange::default() };
        (forming > 0 && self.boards_count() >= forming).then_some(Command::Autopilot(change))
    }

    /// Counts the boards that have served. Being admitted is not enough, because a board may never start, or may return
    /// as a different member. Two members with the same hardware id count as two boards only while both are connected.
    fn boards_count(&self) -> u32 {
        let (node, mut boards) = (self.replica.node(), BTreeMap::<Bytes, u32>::new());
        let mut unknown = 0;
        for id in node.membership().members() {
            let Some(row) = self.member_table.row(id).filter(|row| row.has_served()) else { continue };
            let is_there = id == node.id() || node.hears(id);
            if row.board.is_empty() {
                unknown += 1
            } else {
                *boards.entry(row.board.clone()).or_default() += u32::from(is_there)
            }
        }
        unknown + boards.into_values().map(|there| there.max(1)).sum::<u32>()
    }

    /// The number of missing founding boards, and their total number. Returns `None` once the cluster has formed.
    pub(crate) fn awaited_boards(&self) -> Option<(u32, u32)> {
        let size = match self.founding() {
            Some(change) => change.forming.unwrap_or(0),
            None => self.member_table.cluster.forming,
        };
        (size > 0).then(|| (size.saturating_sub(self.boards_count()), size))
    }

    pub(crate) fn knows_cluster(&self) -> bool {
        self.autopilot.has_heard || self.member_table.cluster.level > 0
    }

    pub(crate) fn heard_of_cluster(&mut self) {
        self.autopilot.has_heard = true;
    }
}

/// Seconds since 1970 by this board's clock. Only for display.
pub(crate) fn now_s() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs()
}
