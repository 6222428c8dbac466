//! Decides when a leader hands over to a better connected voter. This applies to every cluster,
//! even if its voters are chosen manually.
//!
//! ```text
//!   leader --- hub --- voter      The leader keeps its quorum, so Raft holds no election,
//!      '------- x -------'        and the voter stays cut off until the hub leads.
//! ```
//!
//! A *hub* is a follower that reaches every voter that is known to be online, including a voter
//! that the leader does not reach. Leadership does not flap:
//!
//! - A hub reaches more voters than the leader, so leadership cannot return while the links stay
//!   as they are.
//! - The link must be down, and the hub's links up, for some time without a break.
//! - Each handover makes this board pause for longer before its next. That limits the effect of
//!   links that fail in turns, of wrong reports, and of a hub that fails to take over.

use std::collections::BTreeMap;
use std::time::Duration;

use solder_base::types::NodeId;

use super::stopwatch::Stopwatch;

/// A voter is cut off once it has not responded for this long. Together with `HUB_STABLE_AFTER`,
/// this exceeds the 16 s that a follower may need to report a board that has lost power.
const CUT_OFF_AFTER: Duration = Duration::from_secs(10);

/// A board that returns may connect to a follower this much sooner than to the leader.
const HUB_STABLE_AFTER: Duration = Duration::from_secs(10);

/// The longest delay of a demotion. A follower may never report, or never be able to lead.
const DEMOTION_DELAY_MAX: Duration = Duration::from_secs(40);

/// The pauses after consecutive handovers are 1, 4, 16 and then 60 minutes.
const PAUSE_MIN: Duration = Duration::from_secs(60);
const PAUSE_MAX: Duration = Duration::from_hours(1);
const PAUSE_GROWTH: u32 = 4;

/// What the leader knows about another voter.
#[derive(Clone, Debug)]
pub struct VoterLinks {
    pub id: NodeId,
    /// The voter responds to the leader.
    pub is_reachable: bool,
    /// The voter is up to date, and its storage is healthy.
    pub can_lead: bool,
    /// The peers that the voter cannot reach. `None`: it has not reported recently.
    pub broken: Option<Vec<NodeId>>,
}

impl VoterLinks {
    /// Whether this voter reaches `peer`. `None` if the leader does not know.
    fn reaches(&self, peer: NodeId) -> Option<bool> {
        let broken = self.broken.as_ref().filter(|_| self.is_reachable)?;
        Some(!broken.contains(&peer))
    }
}

/// What the leader should do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HandoverStep {
    /// Ask the voters to report their links.
    TestLinks,
    /// Transfer leadership to `to`, which reaches the voter `cut_off`.
    Transfer { to: NodeId, cut_off: NodeId },
}

/// Chooses the handovers of one board. One instance lives as long as the process.
#[derive(Debug, Default)]
pub struct Handover {
    timers: BTreeMap<NodeId, VoterTimers>,
    /// Runs while some follower may be a hub.
    search: Stopwatch,
    /// The pause after the last handover. It outlasts the term.
    pause: Duration,
    paused_until: Duration,
}

#[derive(Debug, Default)]
struct VoterTimers {
    unreachable: Stopwatch,
    /// Runs while the voter is a hub, and reports that it reaches a voter that is cut off.
    hub: Stopwatch,
}

impl Handover {
    /// Call this when this board gains or loses leadership.
    pub fn reset_leader_view(&mut self) {
        self.timers.clear();
        self.search = Stopwatch::default();
    }

    /// Records the state of all voters other than the leader, and returns the next step. `now` is a
    /// monotonic time with any origin.
    pub fn advise(&mut self, now: Duration, voters: &[VoterLinks]) -> Option<HandoverStep> {
        let cut_off = self.track_unreachable(now, voters);
        let transfer = self.track_hubs(now, voters, &cut_off);

        let is_searching =
            now >= self.paused_until && voters.iter().any(|voter| may_be_hub(voter, voters));
        self.search.update(now, is_searching);
        if !is_searching || cut_off.is_empty() {
            return None;
        }

        if transfer.is_some() {
            self.begin_pause(now);
        }
        transfer.or(Some(HandoverStep::TestLinks))
    }

    /// Returns whether a handover may soon reconnect an unreachable voter, which should therefore
    /// not be demoted yet.
    pub fn is_pending(&self, now: Duration) -> bool {
        self.search.elapsed(now).is_some_and(|elapsed| elapsed < DEMOTION_DELAY_MAX)
    }

    /// Returns whether a handover for another reason may begin now, and starts the pause if so.
    pub fn try_begin(&mut self, now: Duration) -> bool {
        let is_allowed = now >= self.paused_until;
        if is_allowed {
            self.begin_pause(now);
        }
        is_allowed
    }

    /// Returns the voters that are cut off.
    fn track_unreachable(&mut self, now: Duration, voters: &[VoterLinks]) -> Vec<NodeId> {
        self.timers.retain(|id, _| voters.iter().any(|voter| voter.id == *id));

        let mut cut_off = Vec::new();
        for voter in voters {
            let unreachable = &mut self.timers.entry(voter.id).or_default().unreachable;
            unreachable.update(now, !voter.is_reachable);
            if unreachable.has_run_for(now, CUT_OFF_AFTER) {
                cut_off.push(voter.id);
            }
        }
        cut_off
    }

    /// Returns the transfer to the first stable hub that can lead.
    fn track_hubs(
        &mut self,
        now: Duration,
        voters: &[VoterLinks],
        cut_off: &[NodeId],
    ) -> Option<HandoverStep> {
        let mut transfer = None;
        for voter in voters {
            let reached = cut_off.iter().copied().find(|&id| voter.reaches(id) == Some(true));
            let hub = &mut self.timers.entry(voter.id).or_default().hub;
            hub.update(now, reached.is_some() && may_be_hub(voter, voters));

            if transfer.is_none() && voter.can_lead && hub.has_run_for(now, HUB_STABLE_AFTER) {
                transfer = reached.map(|cut_off| HandoverStep::Transfer { to: voter.id, cut_off });
            }
        }
        transfer
    }

    fn begin_pause(&mut self, now: Duration) {
        let was_quiet = now >= self.paused_until + PAUSE_MAX;
        let pause = if was_quiet { PAUSE_MIN } else { self.pause * PAUSE_GROWTH };

        self.pause = pause.clamp(PAUSE_MIN, PAUSE_MAX);
        self.paused_until = now + self.pause;
    }
}

/// Returns whether `hub` is a hub, assuming that each of its links works unless one end has
/// reported otherwise.
fn may_be_hub(hub: &VoterLinks, voters: &[VoterLinks]) -> bool {
    let has_link = |peer: &VoterLinks| {
        hub.reaches(peer.id) != Some(false) && peer.reaches(hub.id) != Some(false)
    };
    let is_online = |peer: &VoterLinks| {
        peer.is_reachable || voters.iter().any(|voter| voter.reaches(peer.id) == Some(true))
    };

    hub.is_reachable
        && voters.iter().any(|peer| !peer.is_reachable && has_link(peer))
        && voters.iter().all(|peer| has_link(peer) || !is_online(peer))
}
