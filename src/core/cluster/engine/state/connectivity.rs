//! Finds out which voters can reach each other. The leader sees only its own connections, so the
//! other members report theirs. A broken link names a peer that a member cannot reach.
//!
//! - A voter that cannot reach another voter reports the broken link. The leader warns operators.
//! - Before the leader promotes a learner, it requests a *test*: the learner and the voters connect
//!   to each other for a while. The leader decides once the learner has reported the result.
//! - A leader that cannot reach a voter also requests a test, to learn whether another voter can.
//!
//! If all voters reach each other, nothing is sent. Otherwise a voter sends a report of less than 4
//! KB every 10 seconds. Only a few learners are tested at a time, regardless of the cluster's size.
//!
//! This file runs the tests and sends the reports. `link_reports` is the leader's side.
//!
//! A learner is promoted only if it is connected to every voter that is online, whichever side
//! opened the connection. If two voters stay unconnected for `--replace-after`, a learner replaces
//! one of them.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use solder_base::types::NodeId;
use solder_peer::PeerReachability;
use solder_replica::PeerMessage;

use super::{EngineState, is_due};

/// How long test connections are kept open.
const TEST_DURATION: Duration = Duration::from_secs(30);

/// How often voters check their connections. A learner under test checks at every tick, because the
/// leader is waiting.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// An unchanged report is repeated after this time.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);

/// The maximum number of broken links in a report. No cluster has more voters.
pub(super) const BROKEN_LINKS_MAX: usize = 16;

/// Limits the reason for a broken link to one line.
const REASON_CHARS_MAX: usize = 200;

/// Peers that a member cannot reach, and why.
pub(super) type BrokenLinks = Vec<(NodeId, String)>;

/// The test that this member is running. The default value means that there is none.
#[derive(Debug, Default)]
pub(super) struct ConnectionTest {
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
pub(super) struct ReportSchedule {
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
impl EngineState {
    /// Starts a test of the connections to these peers, if the request comes from the leader.
    pub(super) fn receive_link_test(&mut self, from: NodeId, peers: Vec<NodeId>) {
        if self.leader() == Some(from) {
            self.test_peers(peers, Requester::Leader);
        }
    }

    /// Tries to reach the voters for a while, because a client has asked why there is no leader.
    pub(crate) fn test_voters(&mut self) {
        self.test_peers(self.voters(), Requester::ThisMember);
    }

    /// Starts a test of these peers, or extends the running test if it has the same peers. Setting
    /// `table_dirty` sends the `peer` crate a new member table, which makes it connect to them.
    fn test_peers(&mut self, peers: impl IntoIterator<Item = NodeId>, requester: Requester) {
        let peers: BTreeSet<NodeId> = peers.into_iter().take(BROKEN_LINKS_MAX).collect();
        let now = Instant::now();

        let test = &mut self.peers.connection_test;
        test.until = Some(now + TEST_DURATION);
        test.requester = requester;

        if peers != test.peers {
            test.peers = peers;
            test.started_at = Some(now);
            self.peers.report_schedule.last_report = None;
            self.peers.table_dirty = true;
        }
    }

    /// Ends the test once its time is up. Called at each tick.
    pub(super) fn end_connection_test(&mut self, now: Instant) {
        let test = &mut self.peers.connection_test;
        if test.until.is_some_and(|until| now >= until) {
            *test = ConnectionTest::default();
            self.peers.report_schedule.checked_at = None;
            self.peers.table_dirty = true;
        }
    }

    /// Returns whether this peer is under test, so that its connection stays open even if there is
    /// nothing to send.
    pub(super) fn is_under_test(&self, id: NodeId) -> bool {
        self.peers.connection_test.peers.contains(&id)
    }
}

/// Reporting to the leader.
impl EngineState {
    /// Returns whether it is time to check which peers this member can reach. Called at each tick.
    ///
    /// Only a member that follows a leader checks. It checks at every tick during a test that the
    /// leader requested. Otherwise only voters check, every `CHECK_INTERVAL`, and only if there is
    /// a third voter besides them and the leader. Returning true restarts the interval.
    pub(crate) fn is_link_report_due(&mut self) -> bool {
        let follows_leader = self.leader().is_some_and(|leader| leader != self.id());
        if !follows_leader {
            return false;
        }

        let now = Instant::now();
        let is_one_of_many_voters = self.membership().voters.len() > 2 && self.is_voter(self.id());
        let is_leader_waiting = self.peers.connection_test.requester == Requester::Leader;
        let schedule = &mut self.peers.report_schedule;
        let is_periodic_check =
            is_one_of_many_voters && is_due(schedule.checked_at, CHECK_INTERVAL, now);
        if !is_leader_waiting && !is_periodic_check {
            return false;
        }

        schedule.checked_at = Some(now);
        true
    }

    /// Reports to the leader which voters, and which of the peers under test, this member cannot
    /// reach.
    pub(crate) fn report_links(&mut self, links: &[PeerReachability]) {
        let now = Instant::now();
        let Some(leader) = self.leader() else { return };
        if self.awaits_test_results(links, now) {
            return;
        }

        let broken: BrokenLinks = links
            .iter()
            .filter(|link| self.is_reportable(link.id) && self.is_broken(link))
            .take(BROKEN_LINKS_MAX)
            .map(|link| (link.id, truncate_reason(&self.describe_unreachable(link))))
            .collect();
        let ids: Vec<NodeId> = broken.iter().map(|(id, _)| *id).collect();

        let is_leader_waiting = self.peers.connection_test.leader_test_started_at().is_some();
        let is_wanted = !ids.is_empty() || is_leader_waiting;
        let schedule = &mut self.peers.report_schedule;
        if schedule.is_report_due(leader, &ids, is_wanted, now) {
            schedule.last_report = Some(SentReport { at: now, to: leader, broken: ids });
            let report = PeerMessage::LinkReport { from: self.id(), to: leader, broken };
            self.outbox.to_peers.push(report);
        }
    }

    /// Returns whether the leader needs to know about this member's link to `peer`.
    fn is_reportable(&self, peer: NodeId) -> bool {
        if peer == self.id() || Some(peer) == self.leader() {
            return false;
        }

        let are_both_voters = self.is_voter(self.id()) && self.is_voter(peer);
        are_both_voters || self.is_under_test(peer)
    }

    /// In a test that the leader requested, the report waits until each peer is connected or has
    /// been unreachable for as long as a handshake may take, but no longer than twice that time.
    fn awaits_test_results(&self, links: &[PeerReachability], now: Instant) -> bool {
        let test = &self.peers.connection_test;
        let Some(started_at) = test.leader_test_started_at() else { return false };
        if now.saturating_duration_since(started_at) >= 2 * self.call_timeouts().handshake {
            return false;
        }

        let is_decided =
            |link: &PeerReachability| link.disconnected_for.is_none() || self.is_broken(link);
        let has_result = |peer| links.iter().any(|link| link.id == peer && is_decided(link));
        test.peers.iter().any(|&peer| self.is_reportable(peer) && !has_result(peer))
    }

    /// A peer is reported once an attempt to connect has had the time to fail.
    fn is_broken(&self, link: &PeerReachability) -> bool {
        link.tried_for.is_some_and(|tried_for| tried_for >= self.call_timeouts().handshake)
    }
}

pub(super) fn truncate_reason(reason: &str) -> String {
    reason.chars().take(REASON_CHARS_MAX).collect()
}
