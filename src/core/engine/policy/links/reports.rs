//! The leader's view of the connections between the other members.
//!
//! The members report their *broken links*: the peers that they cannot reach (see `tester`).
//! Before the leader promotes a learner, it asks the learner to *test* its links and report them.
//!
//! Autopilot, which chooses the voters, uses `is_test_done` and `disconnected_from`.
//! `conditions` shows the `lasting_broken_links` to operators. `handover` uses the
//! reports to find a better connected leader.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use solder_base::types::NodeId;
use solder_replica::PeerMessage;

use super::{BROKEN_LINKS_MAX, BrokenLinks, conditions, truncate_reason};
use crate::policy::is_due;
use crate::view::View;

/// How long a returning member needs to reconnect to the others: one retry delay, plus one attempt
/// that was already in progress. Earlier reports still describe the time when it was offline.
const RECONNECTED_AFTER: Duration = Duration::from_secs(10);

/// A report that is not repeated is dropped after this time.
const REPORT_TTL: Duration = Duration::from_secs(30);

/// A learner that does not respond to this many requests is promoted untested.
const TEST_REQUESTS: u32 = 3;

#[derive(Debug)]
struct LinkReport {
    received_at: Instant,
    broken: BrokenLinks,
}

/// The other members' reports to the leader.
#[derive(Debug, Default)]
pub(crate) struct LinkReports {
    by_member: BTreeMap<NodeId, LinkReport>,
    /// Since when this leader has been receiving responses from each member.
    online_since: BTreeMap<NodeId, Instant>,
    /// Learners that were asked to test their connections, and when.
    under_test: BTreeMap<NodeId, Instant>,
    /// When tests were last requested.
    requested_at: Option<Instant>,
    /// The broken links that were logged. Only a new one triggers a warning, because logging wears
    /// out SD cards.
    warned: BTreeSet<(NodeId, NodeId)>,
}

impl LinkReports {
    /// Updates since when each member has been responding to this leader.
    pub(crate) fn on_tick(&mut self, view: &View) {
        let node = view.node();
        let online_since = &mut self.online_since;

        online_since.retain(|id, _| node.is_responsive(*id));
        for id in node.membership().members().filter(|id| node.is_responsive(*id)) {
            online_since.entry(id).or_insert(view.now);
        }
    }

    /// Records which peers a member cannot reach. Returns whether the report is the result of a
    /// test that autopilot is waiting for.
    pub(crate) fn on_report(&mut self, view: &View, from: NodeId, mut broken: BrokenLinks) -> bool {
        if !view.is_leader() {
            return false;
        }

        broken.truncate(BROKEN_LINKS_MAX);
        for (_, reason) in &mut broken {
            *reason = truncate_reason(reason);
        }

        if view.membership.contains(from) {
            let report = LinkReport { received_at: view.now, broken };
            self.by_member.insert(from, report);
            self.warn_broken_links(view);
        }

        self.under_test.contains_key(&from)
    }

    /// Asks these learners to test their connections to the voters and to each other. The voters
    /// are asked to connect to the learners too, because a voter behind NAT can dial but cannot be
    /// dialled.
    ///
    /// The request goes out immediately if one of the learners is new, and is otherwise repeated
    /// at intervals. Learners that are not in the list are no longer under test.
    pub(crate) fn test_learners(&mut self, view: &View, learners: &[NodeId]) -> Vec<PeerMessage> {
        let has_new_learner = learners.iter().any(|id| !self.under_test.contains_key(id));
        self.under_test.retain(|id, _| learners.contains(id));
        for &id in learners {
            self.under_test.entry(id).or_insert(view.now);
        }

        if has_new_learner {
            self.requested_at = None;
        }
        if learners.is_empty() { Vec::new() } else { self.request_tests(view) }
    }

    /// Asks the voters and the learners under test for reports, unless they were asked recently.
    pub(crate) fn request_tests(&mut self, view: &View) -> Vec<PeerMessage> {
        if !is_due(self.requested_at, view.timing.calls().handshake, view.now) {
            return Vec::new();
        }
        self.requested_at = Some(view.now);

        let me = view.id();
        let mut testers = view.voters();
        testers.extend(self.under_test.keys());

        let mut requests = Vec::new();
        for &to in testers.iter().filter(|id| **id != me) {
            let peers = testers.iter().copied().filter(|id| *id != to).collect();
            requests.push(PeerMessage::LinkTest { from: me, to, peers });
        }
        requests
    }

    /// Returns whether the learner has reported its test result, or has not responded within
    /// `TEST_REQUESTS` intervals.
    pub(crate) fn is_test_done(&self, view: &View, id: NodeId) -> bool {
        let Some(&requested_at) = self.under_test.get(&id) else { return false };

        let report = self.by_member.get(&id);
        let has_reported = report.is_some_and(|report| report.received_at >= requested_at);
        let timeout = TEST_REQUESTS * view.timing.calls().handshake;
        has_reported || is_due(Some(requested_at), timeout, view.now)
    }

    /// A member's last report, unless it has expired.
    pub(super) fn recent_report(&self, view: &View, id: NodeId) -> Option<&BrokenLinks> {
        let report = self.by_member.get(&id)?;
        (view.now - report.received_at < REPORT_TTL).then_some(&report.broken)
    }

    /// The peers that a member has last reported as unreachable. Members that this leader does not
    /// reach either are left out.
    fn broken_links(&self, view: &View, id: NodeId) -> impl Iterator<Item = &(NodeId, String)> {
        let node = view.node();
        let responds = move |id: NodeId| node.membership().contains(id) && node.is_responsive(id);

        let broken = match self.recent_report(view, id) {
            Some(broken) if responds(id) => broken.as_slice(),
            _ => &[],
        };
        broken.iter().filter(move |(peer, _)| responds(*peer))
    }

    /// Like `broken_links`, but for display to operators. Omits links of members that have just
    /// come back online.
    pub(super) fn lasting_broken_links(
        &self,
        view: &View,
        reporter: NodeId,
    ) -> impl Iterator<Item = &(NodeId, String)> {
        self.broken_links(view, reporter).filter(move |(peer, _)| {
            let link_ends = [reporter, *peer];
            link_ends.into_iter().all(|end| self.had_time_to_reconnect(end, reporter))
        })
    }

    /// Returns whether `member` had had time to reconnect when the last report from `reporter`
    /// arrived.
    fn had_time_to_reconnect(&self, member: NodeId, reporter: NodeId) -> bool {
        let Some(report) = self.by_member.get(&reporter) else { return false };
        let Some(&online_since) = self.online_since.get(&member) else { return false };

        report.received_at.saturating_duration_since(online_since) >= RECONNECTED_AFTER
    }

    /// The members that have no connection to member `id`, regardless of which side reported it.
    pub(crate) fn disconnected_from(&self, view: &View, id: NodeId) -> Vec<NodeId> {
        let mut peers: BTreeSet<NodeId> =
            self.broken_links(view, id).map(|(peer, _)| *peer).collect();
        for &reporter in self.by_member.keys() {
            if self.broken_links(view, reporter).any(|(peer, _)| *peer == id) {
                peers.insert(reporter);
            }
        }
        peers.into_iter().collect()
    }

    /// Logs the problems with links if a broken link has not been logged before.
    fn warn_broken_links(&mut self, view: &View) {
        // Each pair is sorted, so that a link is the same whichever side reports it.
        let mut broken = BTreeSet::new();
        for &reporter in self.by_member.keys() {
            for &(peer, _) in self.lasting_broken_links(view, reporter) {
                broken.insert((reporter.min(peer), reporter.max(peer)));
            }
        }
        if broken.is_subset(&self.warned) {
            return;
        }

        for condition in conditions::all(view, self) {
            log::warn!("{condition}");
        }
        self.warned.extend(broken);
    }
}
