//! Finds out which voters can reach each other. The leader sees only its own connections, so the other members report
//! theirs. A broken link names a peer that a member cannot reach. All messages are unsolicited replies (`UNASKED`).
//!
//! ```text
//!   voter: cannot reach another voter  -- broken links ------> leader: warns operators
//!   leader: may soon promote a learner -- peers to test -----> learner: connects to them for a while
//!   learner: has finished the test     -- broken links ------> leader: decides whether to promote it
//! ```
//!
//! If all voters reach each other, nothing is sent. Otherwise a voter sends a report of less than 4 KB every 10
//! seconds. Only a few learners are tested at a time, regardless of the cluster's size.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use solder_base::types::NodeId;
use solder_client::rpc::{Condition, conditions};
use solder_core::replica::{PeerMessage, Reply, UNASKED};

use super::{Core, is_due};
use crate::peer::PeerReach;

/// How long test connections are kept open.
const TRY_FOR: Duration = Duration::from_secs(30);

/// A peer is reported once it has been unreachable for this long. A connection attempt takes equally long to time out.
const CUT_AFTER: Duration = Duration::from_secs(5);

/// How often voters check their connections. A learner under test checks at every tick, because the leader is waiting.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// An unchanged report is repeated after this time.
const TELL_EVERY: Duration = Duration::from_secs(10);

/// How long a returning member needs to reconnect to the others: one retry delay, plus one attempt that was already in
/// progress. Earlier reports still describe the time when it was offline.
const RECONNECTED_AFTER: Duration = Duration::from_secs(10);

/// A report that is not repeated is dropped after this time.
const FORGET_AFTER: Duration = Duration::from_secs(30);

/// A learner that does not respond within this time is promoted untested. Early builds of 0.1.0 never respond.
const ANSWER_MAX: Duration = Duration::from_secs(15);

/// The maximum number of broken links in a report. No cluster has more voters. Each reason is limited to one line.
const CUTS_MAX: usize = 16;
const REASON_CHARS_MAX: usize = 200;

/// Peers that this member cannot reach, and why.
type Cuts = Vec<(NodeId, String)>;

/// The connection test that this member is running, and its last report.
#[derive(Debug, Default)]
pub(super) struct ConnectionTest {
    peers: BTreeSet<NodeId>,
    begun: Option<Instant>,
    until: Option<Instant>,
    /// The leader has asked for this test and wants the result.
    is_led: bool,
    looked_at: Option<Instant>,
    told: Option<Told>,
}

/// The last report sent to the leader.
#[derive(Debug)]
struct Told {
    at: Instant,
    to: NodeId,
    cuts: Vec<NodeId>,
}

/// The other members' reports to the leader.
#[derive(Debug, Default)]
pub(super) struct ReachReports {
    by: BTreeMap<NodeId, (Instant, Cuts)>,
    /// Since when this leader has been receiving responses from each member.
    heard_since: BTreeMap<NodeId, Instant>,
    /// Learners that were asked to test their connections, and when.
    tried: BTreeMap<NodeId, Instant>,
    asked_at: Option<Instant>,
    /// The broken links that were logged. Only a new one triggers a warning, because logging wears out SD cards.
    warned: BTreeSet<(NodeId, NodeId)>,
}

impl Core {
    /// Tries to reach the voters for a while, because a client has asked why there is no leader.
    pub(crate) fn try_voters(&mut self) {
        self.try_peers(self.voters(), false);
    }

    fn try_peers(&mut self, peers: impl IntoIterator<Item = NodeId>, is_led: bool) {
        let peers: BTreeSet<NodeId> = peers.into_iter().take(CUTS_MAX).collect();
        let now = Instant::now();
        let test = &mut self.peers.connection_test;
        (test.until, test.is_led) = (Some(now + TRY_FOR), is_led);
        if peers != test.peers {
            (test.peers, test.begun, test.told) = (peers, Some(now), None);
            self.peers.peer_table_is_old = true;
        }
    }

    /// Called at each tick.
    pub(super) fn end_connection_test(&mut self, now: Instant) {
        if self.peers.connection_test.until.is_some_and(|until| now >= until) {
            self.peers.connection_test =
                ConnectionTest { told: self.peers.connection_test.told.take(), ..ConnectionTest::default() };
            self.peers.peer_table_is_old = true;
        }
    }

    /// Called at each tick.
    pub(super) fn note_presence(&mut self, now: Instant) {
        let (node, heard_since) = (self.replica.node(), &mut self.peers.reach_reports.heard_since);
        heard_since.retain(|id, _| node.hears(*id));
        for id in node.membership().members().filter(|id| node.hears(*id)) {
            heard_since.entry(id).or_insert(now);
        }
    }

    /// Returns whether this peer is under test, so that its connection stays open even if there is nothing to send.
    pub(super) fn is_tried(&self, id: NodeId) -> bool {
        self.peers.connection_test.peers.contains(&id)
    }

    /// Returns whether it is time to check which peers this member can reach. Called at each tick.
    pub(crate) fn wants_reach(&mut self) -> bool {
        let now = Instant::now();
        let is_led = self.leader().is_some_and(|leader| leader != self.me());
        let votes = self.membership().voters.len() > 2 && self.is_voter(self.me());
        let is_due = is_due(self.peers.connection_test.looked_at, LOOK_EVERY, now);
        let wants = is_led && (self.peers.connection_test.is_led || votes && is_due);
        if wants {
            self.peers.connection_test.looked_at = Some(now);
        }
        wants
    }

    /// Reports to the leader which voters, and which of the peers under test, this member cannot reach.
    pub(crate) fn tell_reach(&mut self, reach: &[PeerReach]) {
        let (now, me) = (Instant::now(), self.me());
        let Some(leader) = self.leader() else { return };
        let votes = self.is_voter(me);
        let is_asked =
            |id: NodeId| ![me, leader].contains(&id) && (votes && self.is_voter(id) || self.is_tried(id));
        let is_cut = |reach: &&PeerReach| reach.tried_for.is_some_and(|time| time >= CUT_AFTER);
        let is_tried = |id: &NodeId| {
            reach.iter().any(|reach| reach.id == *id && (reach.unreached_for.is_none() || is_cut(&reach)))
        };
        let begun = self.peers.connection_test.begun.filter(|_| self.peers.connection_test.is_led);
        let is_over = begun.is_none_or(|begun| now.saturating_duration_since(begun) >= 2 * CUT_AFTER);
        if !is_over && !self.peers.connection_test.peers.iter().filter(|id| is_asked(**id)).all(is_tried) {
            return;
        }
        let cut = reach.iter().filter(|reach| is_asked(reach.id)).filter(is_cut).take(CUTS_MAX);
        let cuts: Cuts = cut.map(|reach| (reach.id, short(&self.how_unreached(reach)))).collect();
        let ids: Vec<NodeId> = cuts.iter().map(|(id, _)| *id).collect();
        let is_quiet = ids.is_empty() && begun.is_none();
        let is_known = match self.peers.connection_test.told.as_ref().filter(|told| told.to == leader) {
            Some(told) if told.cuts == ids => is_quiet || !is_due(Some(told.at), TELL_EVERY, now),
            Some(_) => false,
            None => is_quiet,
        };
        if !is_known {
            self.peers.connection_test.told = Some(Told { at: now, to: leader, cuts: ids });
            self.tell_unasked(leader, cuts);
        }
    }

    fn tell_unasked(&mut self, to: NodeId, cuts: Cuts) {
        let (from, reply) = (self.me(), Reply::Roles(cuts));
        self.outbox.to_peers.push(PeerMessage::Reply { from, to, number: UNASKED, reply });
    }

    /// Handles a report (on the leader) or a test request from the leader (on any other member).
    pub(super) fn hear_unasked(&mut self, from: NodeId, mut cuts: Cuts) {
        cuts.truncate(CUTS_MAX);
        if self.is_leader() {
            cuts.iter_mut().for_each(|(_, why)| *why = short(why));
            if self.membership().contains(from) {
                self.peers.reach_reports.by.insert(from, (Instant::now(), cuts));
                self.warn_of_cuts();
            }
            if self.peers.reach_reports.tried.contains_key(&from) {
                self.look_again();
            }
        } else if self.leader() == Some(from) {
            self.try_peers(cuts.into_iter().map(|(id, _)| id), true);
        }
    }

    /// On the leader: asks these learners to test their connections to the voters and to each other.
    pub(super) fn ask_to_try(&mut self, learners: &[NodeId], now: Instant) {
        let reach_reports = &mut self.peers.reach_reports;
        let is_new = !learners.iter().all(|id| reach_reports.tried.contains_key(id));
        reach_reports.tried.retain(|id, _| learners.contains(id));
        learners.iter().for_each(|id| {
            reach_reports.tried.entry(*id).or_insert(now);
        });
        if learners.is_empty() || !(is_new || is_due(reach_reports.asked_at, CUT_AFTER, now)) {
            return;
        }
        reach_reports.asked_at = Some(now);
        let peers: Vec<NodeId> = self.voters().into_iter().chain(learners.iter().copied()).collect();
        for learner in learners {
            let others = peers.iter().filter(|id| *id != learner);
            self.tell_unasked(*learner, others.map(|id| (*id, String::new())).collect());
        }
    }

    /// Called when the term or the leader has changed.
    pub(super) fn forget_reach_reports(&mut self) {
        self.peers.reach_reports = ReachReports::default();
    }

    /// Returns whether the learner has reported its test result, or has not responded within `ANSWER_MAX`.
    pub(super) fn has_tried(&self, id: NodeId, now: Instant) -> bool {
        let asked = self.peers.reach_reports.tried.get(&id);
        let has_told =
            |asked: &Instant| self.peers.reach_reports.by.get(&id).is_some_and(|(at, _)| at >= asked);
        asked.is_some_and(|asked| has_told(asked) || now.saturating_duration_since(*asked) >= ANSWER_MAX)
    }

    /// The peers that a member has last reported as unreachable. Members that this leader does not reach either are left out.
    fn cuts_by(&self, id: NodeId) -> impl Iterator<Item = &(NodeId, String)> {
        let node = self.replica.node();
        let is_there = move |id: NodeId| node.membership().contains(id) && node.hears(id);
        let report = self.peers.reach_reports.by.get(&id);
        let report = report.filter(|(at, _)| at.elapsed() < FORGET_AFTER && is_there(id));
        report.into_iter().flat_map(|(_, cuts)| cuts).filter(move |(other, _)| is_there(*other))
    }

    /// Like `cuts_by`, but for display to operators. Omits links of members that have just come back online.
    fn lasting_cuts_by(&self, id: NodeId) -> impl Iterator<Item = &(NodeId, String)> {
        let told = self.peers.reach_reports.by.get(&id).map(|(at, _)| *at);
        let was_there = move |member: NodeId| {
            let since = self.peers.reach_reports.heard_since.get(&member);
            told.zip(since)
                .is_some_and(|(told, since)| told.saturating_duration_since(*since) >= RECONNECTED_AFTER)
        };
        self.cuts_by(id).filter(move |(other, _)| was_there(id) && was_there(*other))
    }

    /// The members that have no connection to member `id`, regardless of which side reported it.
    pub(super) fn cut_from(&self, id: NodeId) -> Vec<NodeId> {
        let by_others =
            self.peers.reach_reports.by.keys().filter(|by| self.cuts_by(**by).any(|(cut, _)| *cut == id));
        let cuts: BTreeSet<NodeId> =
            self.cuts_by(id).map(|(cut, _)| *cut).chain(by_others.copied()).collect();
        cuts.into_iter().collect()
    }

    /// Notes about a member's connections, such as `cannot reach attic (10.0.0.3:2380, timed out, for 40 s)`. Also
    /// notes whether other members have the same peer URL.
    pub(super) fn links_of(&self, id: NodeId) -> Vec<String> {
        let cuts: Vec<String> =
            self.lasting_cuts_by(id).map(|(cut, why)| format!("{} ({why})", self.name_of(*cut))).collect();
        let cuts = (!cuts.is_empty()).then(|| format!("cannot reach {}", cuts.join(", ")));
        let shared =
            self.namesakes(id).map(|(url, others)| format!("it has the same peer URL as {others}, {url}"));
        cuts.into_iter().chain(shared).collect()
    }

    /// A peer URL that member `id` shares with other members, and the names of those members.
    fn namesakes(&self, id: NodeId) -> Option<(&str, String)> {
        let urls = |id| self.member_table.peer_urls(id);
        let is_there = |id| self.replica.node().hears(id) || id == self.me();
        urls(id).iter().find_map(|url| {
            let members = self.membership().members();
            let others = members.filter(|other| *other != id && urls(*other).contains(url));
            let others = others.filter(|other| is_there(*other) && is_there(id));
            let others: Vec<String> = others.map(|other| self.name_of(other)).collect();
            (!others.is_empty()).then(|| (url.as_str(), others.join(", ")))
        })
    }

    /// The problems with the links between all members.
    pub(super) fn link_conditions(&self) -> Vec<Condition> {
        let members = || self.membership().members();
        let mut shared = BTreeMap::<&str, Vec<String>>::new();
        for (id, (url, _)) in members().filter_map(|id| Some((id, self.namesakes(id)?))) {
            shared.entry(url).or_default().push(self.name_of(id));
        }
        let shared = shared.iter().map(|(url, names)| {
            conditions::DUPLICATE_PEER_URL.with(
                format!("{} have the same peer URL, {url}", names.join(", ")),
                "give each the address at which the others reach it, with `solder member update NAME --peer-urls=URL`, or \
                 --initial-advertise-peer-urls at the first start",
            )
        });
        let cuts = members().flat_map(|id| self.lasting_cuts_by(id).map(move |cut| (id, cut)));
        let cuts = cuts.filter(|(id, _)| self.namesakes(*id).is_none());
        let cuts: Vec<String> = cuts
            .map(|(id, (cut, why))| {
                format!("{} cannot reach {} ({why})", self.name_of(id), self.name_of(*cut))
            })
            .collect();
        let cuts = (!cuts.is_empty()).then(|| {
            conditions::PEERS_DISCONNECTED.with(
                format!(
                    "{}: if this leader fails, members that cannot reach each other cannot elect another",
                    cuts.join(", ")
                ),
                "check that the network lets them connect (guest Wi-Fi often keeps devices apart)",
            )
        });
        shared.chain(cuts).collect()
    }

    fn warn_of_cuts(&mut self) {
        let pairs = |by: NodeId| self.lasting_cuts_by(by).map(move |(cut, _)| (by.min(*cut), by.max(*cut)));
        let cuts: BTreeSet<(NodeId, NodeId)> =
            self.peers.reach_reports.by.keys().copied().flat_map(pairs).collect();
        if !cuts.is_subset(&self.peers.reach_reports.warned) {
            self.link_conditions().iter().for_each(|note| log::warn!("{note}"));
            self.peers.reach_reports.warned.extend(cuts);
        }
    }
}

fn short(reason: &str) -> String {
    reason.chars().take(REASON_CHARS_MAX).collect()
}
