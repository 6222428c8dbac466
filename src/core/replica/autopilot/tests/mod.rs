//! Scenario tests of autopilot's decisions, and a random test of the rules that hold for any
//! cluster.
//!
//! A cluster is written as its voters, a bar, and its learners: `1 2 -3 | 4 5~`. Member 1 leads.
//!
//! - `-3` is unreachable.
//! - `3~` is catching up.
//! - `3r` is a permanent learner, which never votes.
//! - `3k` has no CA key.
//! - `3=b` has the hardware ID `b`.
//!
//! Changes are written as `+4@600` (member 4 is promoted after 600 seconds), `-3@600` (demoted) and
//! `x3@600` (removed).

mod explanations;
mod links;
mod random;
mod roles;

use std::collections::BTreeSet;
use std::time::Duration;

use super::*;

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);

const LEADER: NodeId = NodeId(1);

/// The clock's value when a simulation starts.
const START_TIME: Duration = SECOND;

fn settings(voters_max: usize) -> AutopilotSettings {
    AutopilotSettings {
        voters_max,
        replace_after: 10 * MINUTE,
        stabilization: STABILIZATION_TIME,
        detection_delay: 2 * SECOND,
        bugs: Bugs::default(),
    }
}

/// Parses the notation described at the top of this file.
fn parse_cluster(text: &str) -> Vec<Observation> {
    let (voters, learners) = text.split_once('|').unwrap_or((text, ""));
    let voters = voters.split_whitespace().map(|word| parse_member(word, true));
    let learners = learners.split_whitespace().map(|word| parse_member(word, false));

    let mut members: Vec<Observation> = voters.chain(learners).collect();
    members.sort_by_key(|member| member.id);
    members
}

fn parse_member(word: &str, is_voter: bool) -> Observation {
    let (word, hardware_id) = word.split_once('=').unwrap_or((word, ""));
    let digits: String = word.chars().filter(char::is_ascii_digit).collect();
    let is_reachable = !word.starts_with('-');

    Observation {
        id: NodeId(digits.parse().expect("a number")),
        is_voter,
        is_permanent_learner: word.ends_with('r'),
        hardware_id: Bytes::from(hardware_id),
        is_reachable,
        is_caught_up: is_reachable && !word.ends_with('~'),
        has_ca_key: !word.ends_with('k'),
        is_tested: true,
        unreachable_peers: Vec::new(),
    }
}

/// A cluster led by member 1, which only autopilot changes.
struct TestCluster {
    autopilot: Autopilot,
    now: Duration,
    settings: AutopilotSettings,
    members: Vec<Observation>,
}

impl TestCluster {
    fn new(settings: AutopilotSettings, text: &str) -> TestCluster {
        TestCluster::with_members(settings, parse_cluster(text))
    }

    fn with_members(settings: AutopilotSettings, members: Vec<Observation>) -> TestCluster {
        TestCluster { autopilot: Autopilot::default(), now: START_TIME, settings, members }
    }

    fn member_mut(&mut self, id: u64) -> &mut Observation {
        self.members.iter_mut().find(|member| member.id == NodeId(id)).expect("a member")
    }

    /// Cuts the connections between these pairs of members, and restores all others.
    fn cut_links(&mut self, pairs: &[(u64, u64)]) {
        for member in &mut self.members {
            member.unreachable_peers.clear();
        }
        for &(a, b) in pairs {
            self.member_mut(a).unreachable_peers.push(NodeId(b));
            self.member_mut(b).unreachable_peers.push(NodeId(a));
        }
    }

    /// Lets autopilot observe the cluster, and then advances the clock without making changes.
    fn observe_for(&mut self, duration: Duration) {
        self.advise();
        self.now += duration;
    }

    fn advise(&mut self) -> Advice {
        self.autopilot.advise(self.now, &self.settings, LEADER, &self.members)
    }

    /// Runs autopilot once a second. Returns the first change, and when it came.
    fn wait_for_step(&mut self, within: Duration) -> Option<(MembershipStep, Duration)> {
        let start = self.now;
        while self.now <= start + within {
            if let Some((step, _)) = self.advise().step {
                return Some((step, self.now - start));
            }
            self.now += SECOND;
        }
        None
    }

    fn apply(&mut self, step: MembershipStep) {
        let id = step.change().node();
        match step {
            MembershipStep::Remove(_) => self.members.retain(|member| member.id != id),
            MembershipStep::Promote(_) | MembershipStep::Demote(_) => {
                let member = self.member_mut(id.0);
                let becomes_voter = matches!(step, MembershipStep::Promote(_));
                assert_ne!(member.is_voter, becomes_voter, "{step:?}");
                member.is_voter = becomes_voter;
            }
        }
    }

    /// Makes every change that autopilot advises within this time, and returns the changes as text.
    fn run_for(&mut self, within: Duration) -> String {
        let end = self.now + within;
        let mut changes = Vec::new();
        while let Some((step, _)) = self.wait_for_step(end.saturating_sub(self.now)) {
            let sign = match step {
                MembershipStep::Promote(_) => '+',
                MembershipStep::Demote(_) => '-',
                MembershipStep::Remove(_) => 'x',
            };
            let seconds = (self.now - START_TIME).as_secs();
            changes.push(format!("{sign}{}@{seconds}", step.change().node()));

            self.apply(step);
            assert!(changes.len() < 100, "the changes do not end: {changes:?}");
        }
        changes.join(" ")
    }

    fn role_reason(&mut self, id: u64) -> String {
        let reasons = self.advise().reasons;
        let reason = reasons.into_iter().find(|reason| reason.id == NodeId(id)).expect("a member");

        let bytes = postcard::to_vec(&reason).expect("writing to a Vec cannot fail");
        assert_eq!(postcard::from_bytes(&bytes), Ok(reason.clone()), "followers see the same");
        reason.text
    }
}

/// Checks the changes that autopilot makes to a cluster within half an hour.
#[track_caller]
fn assert_changes(voters_max: usize, text: &str, expected: &str) {
    let mut cluster = TestCluster::new(settings(voters_max), text);
    assert_eq!(cluster.run_for(30 * MINUTE), expected, "{text}");
}
