//! A member's side of the link tests: it keeps connections to the peers under test, and reports
//! its broken links to the leader.

use std::collections::BTreeSet;
use std::mem;
use std::time::{Duration, Instant};

use solder_base::types::NodeId;
use solder_peer::PeerReachability;
use solder_replica::PeerMessage;

use super::{BROKEN_LINKS_MAX, BrokenLinks, truncate_reason};
use crate::policy::is_due;
use crate::view::View;

/// How long test connections are kept open.
const TEST_DURATION: Duration = Duration::from_secs(30);

/// How often voters check their connections. A learner under test checks at every tick, because the
/// leader is waiting.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// An unchanged report is repeated after this time.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(crate) struct LinkTester {
    test: ConnectionTest,
    schedule: ReportSchedule,
    /// The peers under test have changed since `take_peers_changed`.
    has_new_peers: bool,
}

/// The test that this member is running. The default value means that there is none.
#[derive(Debug, Default)]
struct ConnectionTest {
    peers: BTreeSet<NodeId>,
    started_at: Option<Instant>,
    until: Option<Instant>,
    requester: Requester,
}

#[derive(Clone, Copy, Debug, Default, PartialEq)]
enum Requester {
    #[default]
    ThisMember,
    /// The leader wants a report even if no link is broken.
    Leader,
}

impl ConnectionTest {
    /// When the running test started, if the leader has requested it.
    fn leader_test_started_at(&self) -> Option<Instant> {
        if self.requester == Requester::Leader { self.started_at } else { None }
    }
}

/// Limits how often this member checks and reports its links.
#[derive(Debug, Default)]
struct ReportSchedule {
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

impl ReportSchedule {
    /// A change since the last report to this leader is sent immediately. Otherwise only a report
    /// that `is_wanted` is sent, and is repeated every `REPORT_INTERVAL`.
    fn is_report_due(
        &self,
        leader: NodeId,
        broken: &[NodeId],
        is_wanted: bool,
        now: Instant,
    ) -> bool {
        match &self.last_report {
            Some(last) if last.to == leader => {
                let has_changed = last.broken != broken;
                has_changed || (is_wanted && is_due(Some(last.at), REPORT_INTERVAL, now))
            }
            _ => is_wanted,
        }
    }
}

/// Running a test.
impl LinkTester {
    /// Starts a test of the connections to these peers, if the request comes from the leader.
    pub(crate) fn on_test_request(&mut self, view: &View, from: NodeId, peers: Vec<NodeId>) {
        if view.leader() == Some(from) {
            self.test_peers(view, peers, Requester::Leader);
        }
    }

    /// Tries to reach the voters for a while, because a client has asked why there is no leader.
    pub(crate) fn test_voters(&mut self, view: &View) {
        self.test_peers(view, view.voters(), Requester::ThisMember);
    }

    /// Starts a test of these peers, or extends the running test if it has the same peers.
    fn test_peers(
        &mut self,
        view: &View,
        peers: impl IntoIterator<Item = NodeId>,
        requester: Requester,
    ) {
        let peers: BTreeSet<NodeId> = peers.into_iter().take(BROKEN_LINKS_MAX).collect();
        let now = view.now;

        let test = &mut self.test;
        test.until = Some(now + TEST_DURATION);
        test.requester = requester;

        if peers != test.peers {
            test.peers = peers;
            test.started_at = Some(now);
            self.schedule.last_report = None;
            self.has_new_peers = true;
        }
    }

    /// Ends the test once its time is up.
    pub(crate) fn on_tick(&mut self, view: &View) {
        let test = &mut self.test;
        if test.until.is_some_and(|until| view.now >= until) {
            *test = ConnectionTest::default();
            self.schedule.checked_at = None;
            self.has_new_peers = true;
        }
    }

    /// Returns whether the `peer` crate needs a new member table, which makes it connect to the
    /// peers under test.
    pub(crate) fn take_peers_changed(&mut self) -> bool {
        mem::take(&mut self.has_new_peers)
    }

    /// Returns whether this peer is under test, so that its connection stays open even if there is
    /// nothing to send.
    pub(crate) fn is_under_test(&self, id: NodeId) -> bool {
        self.test.peers.contains(&id)
    }
}

/// Reporting to the leader.
impl LinkTester {
    /// Returns whether it is time to check which peers this member can reach.
    ///
    /// Only a member that follows a leader checks. It checks at every tick during a test that the
    /// leader requested. Otherwise only voters check, every `CHECK_INTERVAL`, and only if there is
    /// a third voter besides them and the leader.
    pub(crate) fn is_check_due(&self, view: &View) -> bool {
        let follows_leader = view.leader().is_some_and(|leader| leader != view.id());
        if !follows_leader {
            return false;
        }

        let is_one_of_many_voters = view.membership.voters.len() > 2 && view.is_voter(view.id());
        let is_leader_waiting = self.test.requester == Requester::Leader;
        let is_periodic_check = is_due(self.schedule.checked_at, CHECK_INTERVAL, view.now);
        is_leader_waiting || (is_one_of_many_voters && is_periodic_check)
    }

    /// The report to send now, if one is due. It tells the leader which voters, and which of the
    /// peers under test, this member cannot reach.
    pub(crate) fn take_report(
        &mut self,
        view: &View,
        links: &[PeerReachability],
    ) -> Option<PeerMessage> {
        self.schedule.checked_at = Some(view.now);
        let leader = view.leader()?;
        if self.awaits_test_results(view, links) {
            return None;
        }

        let broken: BrokenLinks = links
            .iter()
            .filter(|link| self.is_reportable(view, link.id) && is_broken(view, link))
            .take(BROKEN_LINKS_MAX)
            .map(|link| (link.id, truncate_reason(&view.describe_unreachable(link))))
            .collect();
        let ids: Vec<NodeId> = broken.iter().map(|(id, _)| *id).collect();

        let is_leader_waiting = self.test.leader_test_started_at().is_some();
        let is_wanted = !ids.is_empty() || is_leader_waiting;
        if !self.schedule.is_report_due(leader, &ids, is_wanted, view.now) {
            return None;
        }

        self.schedule.last_report = Some(SentReport { at: view.now, to: leader, broken: ids });
        Some(PeerMessage::LinkReport { from: view.id(), to: leader, broken })
    }

    /// Returns whether the leader needs to know about this member's link to `peer`.
    fn is_reportable(&self, view: &View, peer: NodeId) -> bool {
        if peer == view.id() || Some(peer) == view.leader() {
            return false;
        }

        let are_both_voters = view.is_voter(view.id()) && view.is_voter(peer);
        are_both_voters || self.is_under_test(peer)
    }

    /// In a test that the leader requested, the report waits until each peer is connected or has
    /// been unreachable for as long as a handshake may take, but no longer than twice that time.
    fn awaits_test_results(&self, view: &View, links: &[PeerReachability]) -> bool {
        let test = &self.test;
        let Some(started_at) = test.leader_test_started_at() else { return false };
        if view.now.saturating_duration_since(started_at) >= 2 * view.timing.calls().handshake {
            return false;
        }

        let is_decided =
            |link: &PeerReachability| link.disconnected_for.is_none() || is_broken(view, link);
        let has_result = |peer| links.iter().any(|link| link.id == peer && is_decided(link));
        test.peers.iter().any(|&peer| self.is_reportable(view, peer) && !has_result(peer))
    }
}

/// A peer is reported once an attempt to connect has had the time to fail.
fn is_broken(view: &View, link: &PeerReachability) -> bool {
    link.tried_for.is_some_and(|tried_for| tried_for >= view.timing.calls().handshake)
}
