//! Finds out which voters can reach each other. The leader sees only its own connections, so the
//! other members report theirs. A broken link names a peer that a member cannot reach.
//!
//! ```text
//!   voter: cannot reach another voter  -- broken links ------> leader: warns operators
//!   leader: may soon promote a learner -- peers to test -----> learner, voters: connect to them for a while
//!   learner: has finished the test     -- broken links ------> leader: decides whether to promote it
//! ```
//!
//! If all voters reach each other, nothing is sent. Otherwise a voter sends a report of less than 4
//! KB every 10 seconds. Only a few learners are tested at a time, regardless of the cluster's size.
//!
//! The leader turns the reports into input for autopilot and into conditions (problems shown to
//! operators), which also cover members that share a peer URL.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use solder_base::types::NodeId;
use solder_client::rpc::{Condition, conditions};
use solder_core::replica::PeerMessage;

use super::{Core, is_due};
use crate::peer::PeerReachability;

/// How long test connections are kept open.
const TEST_DURATION: Duration = Duration::from_secs(30);

/// A peer is reported once it has been unreachable for this long. A connection attempt takes
/// equally long to time out.
const UNREACHABLE_AFTER: Duration = Duration::from_secs(5);

/// How often voters check their connections. A learner under test checks at every tick, because the
/// leader is waiting.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// An unchanged report is repeated after this time.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);

/// How long a returning member needs to reconnect to the others: one retry delay, plus one attempt
/// that was already in progress. Earlier reports still describe the time when it was offline.
const RECONNECTED_AFTER: Duration = Duration::from_secs(10);

/// A report that is not repeated is dropped after this time.
const REPORT_TTL: Duration = Duration::from_secs(30);

/// A learner that does not respond within this time is promoted untested. Early builds of 0.1.0
/// never respond.
const TEST_TIMEOUT: Duration = Duration::from_secs(15);

/// The maximum number of broken links in a report. No cluster has more voters. Each reason is
/// limited to one line.
const BROKEN_LINKS_MAX: usize = 16;
const REASON_CHARS_MAX: usize = 200;

/// Peers that this member cannot reach, and why.
type BrokenLinks = Vec<(NodeId, String)>;

/// The connection test that this member is running, and its last report.
#[derive(Debug, Default)]
pub(super) struct ConnectionTest {
    peers: BTreeSet<NodeId>,
    started_at: Option<Instant>,
    until: Option<Instant>,
    /// The leader has asked for this test and wants the result.
    leader_requested: bool,
    checked_at: Option<Instant>,
    last_report: Option<SentReport>,
}

/// The last report sent to the leader.
#[derive(Debug)]
struct SentReport {
    at: Instant,
    to: NodeId,
    broken: Vec<NodeId>,
}

/// The other members' reports to the leader.
#[derive(Debug, Default)]
pub(super) struct LinkReports {
    by_member: BTreeMap<NodeId, (Instant, BrokenLinks)>,
    /// Since when this leader has been receiving responses from each member.
    online_since: BTreeMap<NodeId, Instant>,
    /// Learners that were asked to test their connections, and when.
    under_test: BTreeMap<NodeId, Instant>,
    requested_at: Option<Instant>,
    /// The broken links that were logged. Only a new one triggers a warning, because logging wears
    /// out SD cards.
    warned: BTreeSet<(NodeId, NodeId)>,
}

impl Core {
    /// Tries to reach the voters for a while, because a client has asked why there is no leader.
    pub(crate) fn test_voters(&mut self) {
        let leader_requested = false;
        self.test_peers(self.voters(), leader_requested);
    }

    /// Starts a test of these peers, or extends the running test if it has the same peers. Setting
    /// `table_dirty` sends the `peer` module a new member table, which makes it connect to them.
    fn test_peers(&mut self, peers: impl IntoIterator<Item = NodeId>, leader_requested: bool) {
        let peers: BTreeSet<NodeId> = peers.into_iter().take(BROKEN_LINKS_MAX).collect();
        let now = Instant::now();
        let test = &mut self.peers.connection_test;
        (test.until, test.leader_requested) = (Some(now + TEST_DURATION), leader_requested);
        if peers != test.peers {
            (test.peers, test.started_at, test.last_report) = (peers, Some(now), None);
            self.peers.table_dirty = true;
        }
    }

    /// Ends the test once its time is up. Called at each tick.
    pub(super) fn end_connection_test(&mut self, now: Instant) {
        let test = &mut self.peers.connection_test;
        if test.until.is_some_and(|until| now >= until) {
            *test = ConnectionTest {
                last_report: test.last_report.take(),
                ..ConnectionTest::default()
            };
            self.peers.table_dirty = true;
        }
    }

    /// Updates since when each member has been responding to this leader. Called at each tick.
    pub(super) fn record_online(&mut self, now: Instant) {
        let (node, online_since) = (self.replica.node(), &mut self.peers.link_reports.online_since);
        online_since.retain(|id, _| node.is_responsive(*id));
        for id in node.membership().members().filter(|id| node.is_responsive(*id)) {
            online_since.entry(id).or_insert(now);
        }
    }

    /// Returns whether this peer is under test, so that its connection stays open even if there is
    /// nothing to send.
    pub(super) fn is_under_test(&self, id: NodeId) -> bool {
        self.peers.connection_test.peers.contains(&id)
    }

    /// Returns whether it is time to check which peers this member can reach. Called at each tick.
    ///
    /// Only a member that follows a leader checks. It checks at every tick during a test that the
    /// leader requested. Otherwise only voters check, every `CHECK_INTERVAL`, and only if there is
    /// a third voter besides them and the leader. Returning true restarts the interval.
    pub(crate) fn is_link_report_due(&mut self) -> bool {
        let now = Instant::now();
        let follows_leader = self.leader().is_some_and(|leader| leader != self.id());
        let is_one_of_many_voters = self.membership().voters.len() > 2 && self.is_voter(self.id());
        let is_due = is_due(self.peers.connection_test.checked_at, CHECK_INTERVAL, now);
        let is_needed = follows_leader
            && (self.peers.connection_test.leader_requested || (is_one_of_many_voters && is_due));
        if is_needed {
            self.peers.connection_test.checked_at = Some(now);
        }
        is_needed
    }

    /// Reports to the leader which voters, and which of the peers under test, this member cannot
    /// reach.
    ///
    /// 1. A peer is relevant if it is under test, or if both it and this member are voters. The
    ///    leader never is.
    /// 2. In a test that the leader requested, the report waits until each relevant peer is
    ///    connected or has been unreachable for `UNREACHABLE_AFTER`, but no longer than twice that
    ///    time.
    /// 3. A report that differs from the last one to this leader is sent immediately. An unchanged
    ///    report is repeated every `REPORT_INTERVAL`.
    /// 4. Outside such a test, an empty report is sent only to withdraw an earlier report.
    pub(crate) fn report_links(&mut self, links: &[PeerReachability]) {
        let (now, me) = (Instant::now(), self.id());
        let Some(leader) = self.leader() else { return };
        let is_voter = self.is_voter(me);
        let is_relevant = |id: NodeId| {
            ![me, leader].contains(&id)
                && ((is_voter && self.is_voter(id)) || self.is_under_test(id))
        };
        let is_broken = |link: &&PeerReachability| link.tried_for >= Some(UNREACHABLE_AFTER);
        let has_result = |id: &NodeId| {
            links
                .iter()
                .any(|link| link.id == *id && (link.disconnected_for.is_none() || is_broken(&link)))
        };
        let test = &self.peers.connection_test;
        let leader_test_started_at = test.started_at.filter(|_| test.leader_requested);
        // Also true if the leader has requested no test.
        let is_wait_over = is_due(leader_test_started_at, 2 * UNREACHABLE_AFTER, now);
        if !is_wait_over && !test.peers.iter().filter(|id| is_relevant(**id)).all(has_result) {
            return;
        }
        let broken = links.iter().filter(|link| is_relevant(link.id)).filter(is_broken);
        let describe =
            |link: &PeerReachability| (link.id, truncate_reason(&self.describe_unreachable(link)));
        let broken: BrokenLinks = broken.take(BROKEN_LINKS_MAX).map(describe).collect();
        let ids: Vec<NodeId> = broken.iter().map(|(id, _)| *id).collect();
        let has_nothing_to_report = ids.is_empty() && leader_test_started_at.is_none();
        let skips_report = match test.last_report.as_ref().filter(|last| last.to == leader) {
            Some(last) if last.broken == ids => {
                has_nothing_to_report || !is_due(Some(last.at), REPORT_INTERVAL, now)
            }
            Some(_) => false,
            None => has_nothing_to_report,
        };
        if !skips_report {
            self.peers.connection_test.last_report =
                Some(SentReport { at: now, to: leader, broken: ids });
            self.outbox.to_peers.push(PeerMessage::LinkReport { from: me, to: leader, broken });
        }
    }

    /// On the leader: records which peers a member cannot reach.
    pub(super) fn receive_link_report(&mut self, from: NodeId, mut broken: BrokenLinks) {
        if !self.is_leader() {
            return;
        }

        broken.truncate(BROKEN_LINKS_MAX);
        for (_, reason) in &mut broken {
            *reason = truncate_reason(reason);
        }

        if self.membership().contains(from) {
            self.peers.link_reports.by_member.insert(from, (Instant::now(), broken));
            self.warn_broken_links();
        }
        if self.peers.link_reports.under_test.contains_key(&from) {
            self.schedule_member_check();
        }
    }

    /// Starts a test of the connections to these peers, if the request comes from the leader.
    pub(super) fn receive_link_test(&mut self, from: NodeId, peers: Vec<NodeId>) {
        if self.leader() == Some(from) {
            let leader_requested = true;
            self.test_peers(peers, leader_requested);
        }
    }

    /// On the leader: asks these learners to test their connections to the voters and to each
    /// other. The voters are asked to connect to the learners too, because a voter behind NAT can
    /// dial but cannot be dialled.
    ///
    /// The request goes out immediately if one of the learners is new, and is otherwise repeated
    /// every `UNREACHABLE_AFTER`. Learners that are not in the list are no longer under test.
    pub(super) fn request_link_tests(&mut self, learners: &[NodeId], now: Instant) {
        let reports = &mut self.peers.link_reports;
        let is_new = !learners.iter().all(|id| reports.under_test.contains_key(id));
        reports.under_test.retain(|id, _| learners.contains(id));
        learners.iter().for_each(|id| {
            reports.under_test.entry(*id).or_insert(now);
        });
        if learners.is_empty() || !(is_new || is_due(reports.requested_at, UNREACHABLE_AFTER, now))
        {
            return;
        }
        reports.requested_at = Some(now);
        let peers: Vec<NodeId> =
            self.voters().into_iter().chain(learners.iter().copied()).collect();
        let me = self.id();
        for tester in peers.iter().filter(|id| **id != me) {
            let others = peers.iter().copied().filter(|id| id != tester).collect();
            self.outbox.to_peers.push(PeerMessage::LinkTest {
                from: me,
                to: *tester,
                peers: others,
            });
        }
    }

    /// Called when the term or the leader has changed.
    pub(super) fn clear_link_reports(&mut self) {
        self.peers.link_reports = LinkReports::default();
    }

    /// Returns whether the learner has reported its test result, or has not responded within
    /// `TEST_TIMEOUT`.
    pub(super) fn is_test_done(&self, id: NodeId, now: Instant) -> bool {
        let reports = &self.peers.link_reports;
        let Some(&requested_at) = reports.under_test.get(&id) else { return false };
        let has_reported = reports.by_member.get(&id).is_some_and(|(at, _)| *at >= requested_at);
        has_reported || is_due(Some(requested_at), TEST_TIMEOUT, now)
    }

    /// The peers that a member has last reported as unreachable. Members that this leader does not
    /// reach either are left out.
    fn broken_links(&self, id: NodeId) -> impl Iterator<Item = &(NodeId, String)> {
        let node = self.replica.node();
        let is_online = move |id: NodeId| node.membership().contains(id) && node.is_responsive(id);
        let report = self.peers.link_reports.by_member.get(&id);
        let report = report.filter(|(at, _)| at.elapsed() < REPORT_TTL && is_online(id));
        report
            .into_iter()
            .flat_map(|(_, broken)| broken)
            .filter(move |(other, _)| is_online(*other))
    }

    /// Like `broken_links`, but for display to operators. Omits links of members that have just
    /// come back online.
    fn lasting_broken_links(&self, id: NodeId) -> impl Iterator<Item = &(NodeId, String)> {
        let reported_at = self.peers.link_reports.by_member.get(&id).map(|(at, _)| *at);
        let was_online = move |member: NodeId| {
            let times = self.peers.link_reports.online_since.get(&member).zip(reported_at);
            times.is_some_and(|(since, at)| {
                at.saturating_duration_since(*since) >= RECONNECTED_AFTER
            })
        };
        self.broken_links(id).filter(move |(other, _)| was_online(id) && was_online(*other))
    }

    /// The members that have no connection to member `id`, regardless of which side reported it.
    pub(super) fn disconnected_from(&self, id: NodeId) -> Vec<NodeId> {
        let reporters = self.peers.link_reports.by_member.keys().copied();
        let by_others = reporters.filter(|by| self.broken_links(*by).any(|(peer, _)| *peer == id));
        let broken: BTreeSet<_> =
            self.broken_links(id).map(|(peer, _)| *peer).chain(by_others).collect();
        broken.into_iter().collect()
    }

    /// Notes about a member's connections, such as
    /// `cannot reach attic (10.0.0.3:2380, timed out, for 40 s)`. Also notes whether other members
    /// have the same peer URL.
    pub(super) fn link_notes(&self, id: NodeId) -> Vec<String> {
        let describe =
            |(peer, reason): &(NodeId, String)| format!("{} ({reason})", self.display_name(*peer));
        let broken: Vec<String> = self.lasting_broken_links(id).map(describe).collect();
        let broken = (!broken.is_empty()).then(|| format!("cannot reach {}", broken.join(", ")));
        let shared = self.shared_peer_url(id);
        let shared =
            shared.map(|(url, others)| format!("has the same peer URL ({url}) as {others}"));
        broken.into_iter().chain(shared).collect()
    }

    /// A peer URL that member `id` shares with other members, and the names of those members.
    fn shared_peer_url(&self, id: NodeId) -> Option<(&str, String)> {
        let urls = |id| self.member_table.peer_urls(id);
        let is_online = |id| self.replica.node().is_responsive(id) || id == self.id();
        urls(id).iter().find_map(|url| {
            let members = self.membership().members();
            let others = members.filter(|other| *other != id && urls(*other).contains(url));
            let others = others.filter(|other| is_online(*other) && is_online(id));
            let others: Vec<String> = others.map(|other| self.display_name(other)).collect();
            (!others.is_empty()).then(|| (url.as_str(), others.join(", ")))
        })
    }

    /// The problems with the links between all members.
    ///
    /// There is one condition for each shared peer URL, and one for all broken links together.
    /// Links reported by a member with a shared URL are left out.
    pub(crate) fn link_conditions(&self) -> Vec<Condition> {
        let members = || self.membership().members();
        let mut shared = BTreeMap::<&str, Vec<String>>::new();
        for (id, (url, _)) in members().filter_map(|id| Some((id, self.shared_peer_url(id)?))) {
            shared.entry(url).or_default().push(self.display_name(id));
        }
        let shared = shared.iter().map(|(url, names)| {
            conditions::DUPLICATE_PEER_URL.with(
                format!("{} have the same peer URL, {url}", names.join(", ")),
                "give each member an address that the other members can reach. Run `solder member update \
                 NAME --peer-urls=URL`, or set --initial-advertise-peer-urls at the first start",
            )
        });
        let broken =
            members().flat_map(|id| self.lasting_broken_links(id).map(move |peer| (id, peer)));
        let broken = broken.filter(|(id, _)| self.shared_peer_url(*id).is_none());
        let broken: Vec<String> = broken
            .map(|(id, (peer, reason))| {
                format!(
                    "{} cannot reach {} ({reason})",
                    self.display_name(id),
                    self.display_name(*peer)
                )
            })
            .collect();
        let broken = (!broken.is_empty()).then(|| {
            let links = broken.join(", ");
            let risk = "Boards must reach each other to be voters together";
            let fix = "let these boards connect (guest Wi-Fi and NAT often prevent it), or lower the number of \
                       voters with `solder cluster set --voters N`";
            conditions::PEERS_DISCONNECTED.with(format!("{links}. {risk}"), fix)
        });
        shared.chain(broken).collect()
    }

    fn warn_broken_links(&mut self) {
        let pairs = |by: NodeId| {
            self.lasting_broken_links(by).map(move |(peer, _)| (by.min(*peer), by.max(*peer)))
        };
        let broken: BTreeSet<_> =
            self.peers.link_reports.by_member.keys().copied().flat_map(pairs).collect();
        if !broken.is_subset(&self.peers.link_reports.warned) {
            self.link_conditions().iter().for_each(|note| log::warn!("{note}"));
            self.peers.link_reports.warned.extend(broken);
        }
    }
}

fn truncate_reason(reason: &str) -> String {
    reason.chars().take(REASON_CHARS_MAX).collect()
}
