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

use std::collections::BTreeSet;
use std::time::Duration;

use arbtest::arbitrary::{self, Unstructured};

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

        let bytes = postcard::to_stdvec(&reason).expect("writing to a Vec cannot fail");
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

#[test]
fn rounds_down_to_an_odd_number() {
    let odds: Vec<usize> = (0..8).map(round_down_to_odd).collect();
    assert_eq!(odds, [0, 1, 1, 3, 3, 5, 5, 7]);
}

#[test]
fn promotes_learners_up_to_an_odd_number_of_voters() {
    assert_changes(5, "1", "");
    assert_changes(5, "1 | 2", "");
    assert_changes(5, "1 | 2 3", "+2@5 +3@5");
    assert_changes(5, "1 | 2 3 4", "+2@5 +3@5");
    assert_changes(5, "1 | 2 3 4 5", "+2@5 +3@5 +4@5 +5@5");
    assert_changes(5, "1 2 3 4 5 | 6 7", "");
    assert_changes(3, "1 | 2 3 4 5", "+2@5 +3@5");
    assert_changes(4, "1 | 2 3 4 5", "+2@5 +3@5");
    assert_changes(1, "1 | 2 3", "");
}

#[test]
fn ineligible_learners_are_not_promoted() {
    assert_changes(5, "1 | 2 3~", "");
    assert_changes(5, "1 | 2 -3", "");
    assert_changes(5, "1 | 2 3r", "");
    assert_changes(5, "1 | 2 3r 4", "+2@5 +4@5");
    assert_changes(5, "1 2 -3 | 4 5 6r", "-3@600 +4@600");
}

#[test]
fn a_forming_cluster_promotes_immediately() {
    let forming = AutopilotSettings { stabilization: Duration::ZERO, ..settings(5) };
    assert_eq!(TestCluster::new(forming, "1 | 2 3").run_for(MINUTE), "+2@0 +3@0");
}

#[test]
fn the_second_of_two_promotions_may_fail() {
    let mut cluster = TestCluster::new(settings(5), "1 | 2 3");
    assert_eq!(
        cluster.wait_for_step(MINUTE),
        Some((MembershipStep::Promote(NodeId(2)), STABILIZATION_TIME))
    );
    cluster.apply(MembershipStep::Promote(NodeId(2)));

    cluster.member_mut(3).is_reachable = false;
    assert_eq!(cluster.advise().step, None, "it may come back");
    assert_eq!(
        cluster.role_reason(2),
        "voter: one of 2, an even number until another member can vote"
    );

    assert_eq!(
        cluster.wait_for_step(20 * MINUTE),
        Some((MembershipStep::Demote(NodeId(2)), 10 * MINUTE))
    );
    cluster.apply(MembershipStep::Demote(NodeId(2)));
    assert_eq!(cluster.run_for(20 * MINUTE), "");

    cluster.member_mut(3).is_reachable = true;
    assert_eq!(
        cluster.wait_for_step(MINUTE),
        Some((MembershipStep::Promote(NodeId(2)), STABILIZATION_TIME))
    );
}

#[test]
fn a_dead_voter_is_replaced() {
    assert_changes(3, "1 2 -3 | 4", "-3@600 +4@600");
    assert_changes(3, "1 2 -3 | 4 5", "-3@600 +4@600");
    assert_changes(5, "1 2 3 -4 -5 | 6 7", "-5@600 +6@600 -4@600 +7@600");

    // Two dead voters and one learner: the number that is left is odd.
    assert_changes(5, "1 2 3 -4 -5 | 6", "-5@600 -4@600");
}

#[test]
fn a_dead_voter_stays_without_a_replacement() {
    assert_changes(3, "1 2 -3", "");
    assert_changes(3, "1 2 -3 | 4~ -5 6r", "");
    assert_changes(5, "1 2 3 4 -5", "");

    // There is no quorum to commit a change.
    assert_changes(3, "1 -2 -3 | 4 5", "");
    assert_changes(5, "1 2 -3 -4 -5 | 6 7 8", "");
}

#[test]
fn no_voter_is_added_while_another_is_unreachable() {
    assert_changes(5, "1 2 -3 | 4 5", "-3@600 +4@600");
    assert_changes(5, "1 2 -3 | 4 5 6", "-3@600 +4@600 +5@600 +6@600");
}

#[test]
fn a_replaced_voter_returns_as_a_learner() {
    let mut cluster = TestCluster::new(settings(3), "1 2 -3 | 4");
    assert_eq!(cluster.run_for(30 * MINUTE), "-3@600 +4@600");

    let returned = cluster.member_mut(3);
    returned.is_reachable = true;
    returned.is_caught_up = true;

    assert_eq!(cluster.run_for(60 * MINUTE), "");
    assert_eq!(cluster.role_reason(3), "learner: the cluster has its maximum of 3 voters");
}

/// What the last leader saw of an unreachable member may be wrong by now.
#[test]
fn a_new_leader_waits_for_the_whole_time_again() {
    let mut cluster = TestCluster::new(settings(3), "1 2 -3 | 4");
    assert_eq!(cluster.run_for(9 * MINUTE), "");

    cluster.autopilot.reset_leader_view();
    assert_eq!(
        cluster.wait_for_step(30 * MINUTE),
        Some((MembershipStep::Demote(NodeId(3)), 10 * MINUTE))
    );
}

#[test]
fn a_voter_that_returns_in_time_stays() {
    let mut cluster = TestCluster::new(settings(3), "1 2 -3 | 4");
    for _ in 0..10 {
        assert_eq!(cluster.run_for(9 * MINUTE), "");
        cluster.member_mut(3).is_reachable = true;
        assert_eq!(cluster.run_for(SECOND), "");
        cluster.member_mut(3).is_reachable = false;
    }
}

#[test]
fn a_flapping_learner_is_never_promoted() {
    let mut cluster = TestCluster::new(settings(3), "1 | 2 3");
    for _ in 0..100 {
        let learner = cluster.member_mut(3);
        learner.is_caught_up = !learner.is_caught_up;
        assert_eq!(cluster.run_for(3 * SECOND), "");
    }
}

/// Voter 2 may be heard over a link that works in one direction only. Without voter 3, nothing
/// could be committed.
#[test]
fn no_reachable_voter_is_demoted_until_the_others_have_caught_up() {
    assert_changes(1, "1 2~ 3~", "");
    assert_changes(1, "1 2~ 3", "-2@0 -3@0");
}

#[test]
fn surplus_voters_are_demoted() {
    assert_changes(3, "1 2 3 4 5", "-5@0 -4@0");
    assert_changes(3, "1 2 -3 4 5", "-3@0 -5@0");
    assert_changes(1, "1 2 3", "-3@0 -2@0");
    assert_changes(1, "1 2~ 3", "-2@0 -3@0");
    assert_changes(3, "1 -2 -3 4 5", "-3@0 -2@0");
    assert_changes(3, "1 -2 -3 -4 5", "");
}

#[test]
fn an_even_number_of_voters_is_made_odd() {
    assert_changes(5, "1 2", "-2@20");
    assert_changes(5, "1 2 | 3r", "-2@20");
    assert_changes(5, "1 2 | 3~", "-2@600");
    assert_changes(5, "1 2 | 3", "+3@5");
    assert_changes(5, "1 2 3 4 | 5~", "-4@600");
    assert_changes(5, "1 2 3 -4", "-4@600");
    assert_changes(5, "1 2 3 -4 | 5", "+5@5");
    assert_changes(5, "1 -2", "");
}

/// The repair of the only voter promotes the learner. Each restart resets the leader's timers.
#[test]
fn two_boards_return_to_one_voter_despite_restarts_and_a_long_replace_after() {
    let settings = AutopilotSettings { replace_after: 30 * 24 * 60 * MINUTE, ..settings(5) };
    for text in ["1 2", "1 2~", "1 2k"] {
        let mut cluster = TestCluster::new(settings, text);
        for _ in 0..3 {
            cluster.autopilot = Autopilot::default();
            cluster.run_for(MINUTE);

            let roles: Vec<bool> = cluster.members.iter().map(|member| member.is_voter).collect();
            assert_eq!(roles, [true, false], "{text}");
        }
    }
}

#[test]
fn removes_the_old_member_of_a_board_that_rejoined() {
    // A member that was already present when this leader started may be another board with the same
    // hardware ID, so the leader waits for the full `replace_after`.
    assert_changes(3, "1 2 -3=b | 4=b", "x3@600 +4@600");
    assert_changes(3, "1 2 3 | -4=b 5=b", "x4@600");
    assert_changes(3, "1 2 -3=b | 4~=b", "");
    assert_changes(3, "1 -2 -3=b | 4=b", "");

    // A member that joins while the old one is unreachable is the same board.
    let mut cluster = TestCluster::new(settings(3), "1 2 -3=b");
    cluster.observe_for(SECOND);
    cluster.members.push(parse_member("4=b", false));
    assert_eq!(cluster.run_for(MINUTE), "x3@6 +4@6");

    assert_changes(3, "1 2 -3=b | 4=c", "-3@600 +4@600");
}

/// Two members that report the same hardware but are reachable together, so they are two boards.
#[test]
fn keeps_two_boards_that_share_a_hardware_id() {
    let mut cluster = TestCluster::new(settings(3), "1 2 3 | 4=b 5=b 6=c");
    assert_eq!(cluster.advise().distinct, []);
    assert_eq!(cluster.run_for(MINUTE), "");
    assert_eq!(
        cluster.advise().distinct,
        [NodeId(4), NodeId(5)],
        "their hardware IDs must be cleared"
    );

    cluster.member_mut(5).is_reachable = false;
    assert_eq!(cluster.run_for(60 * MINUTE), "", "this leader knows");

    // Later leaders see member rows without a hardware ID.
    cluster.autopilot.reset_leader_view();
    cluster.member_mut(4).hardware_id = Bytes::default();
    cluster.member_mut(5).hardware_id = Bytes::default();
    assert_eq!(cluster.run_for(60 * MINUTE), "");
    assert_eq!(cluster.advise().distinct, []);
}

/// A member that has died counts as reachable for a moment, and its board may be back by then.
#[test]
fn a_board_that_returns_quickly_is_one_board() {
    let mut cluster = TestCluster::new(settings(3), "1 2 3=b");
    assert_eq!(cluster.run_for(SECOND), "");

    cluster.members.push(parse_member("4=b", false));
    assert_eq!(cluster.run_for(2 * SECOND), "");

    cluster.member_mut(3).is_reachable = false;
    assert_eq!(cluster.run_for(MINUTE), "x3@10 +4@10");
}

/// Member 1 sees each of the `earlier` clusters for ten seconds as a follower, and then leads
/// `1 2 -3=b | 4=b`. Returns the changes that it makes.
fn changes_after_following(earlier: [&str; 2]) -> String {
    let mut cluster = TestCluster::new(settings(3), "1 2 -3=b | 4=b");
    for text in earlier {
        let members = parse_cluster(text);
        for _ in 0..10 {
            let reachability = members.iter().map(|member| (member.id, member.is_reachable));
            cluster.autopilot.record_members(cluster.now, reachability);
            cluster.now += SECOND;
        }
    }

    cluster.autopilot.reset_leader_view();
    cluster.run_for(30 * MINUTE)
}

/// The old leader lost its data. No message tells the next leader which of the two members joined
/// first.
#[test]
fn a_new_leader_remembers_which_member_was_first() {
    let cases = [
        (["1 2 3=b", "1 2 3=b"], "x3@25 +4@25", "4 joined after the election"),
        (["1 2 3=b", "1 2 -3=b | 4=b"], "x3@25 +4@25", "4 joined after 3 went offline"),
        (["1 2 -3=b", "1 2 -3=b | 4=b"], "x3@25 +4@25", "this board has never reached 3"),
        (["1 2 | 4=b", "1 2 -3=b | 4=b"], "x3@620 +4@620", "4 may be another board"),
        (["1 2 -3=b | 4=b"; 2], "x3@620 +4@620", "the join order is unknown"),
        (["1 2 3=b", "1 2 3=b | 4=b"], "x3@620 +4@620", "both were reachable together"),
    ];

    for (earlier, expected, description) in cases {
        assert_eq!(changes_after_following(earlier), expected, "{description}");
    }
}

#[test]
fn a_leader_that_is_not_a_voter_changes_nothing() {
    assert_changes(3, "2 3 | 1 4", "");
}

#[test]
fn roles_are_explained() {
    let cases = [
        (5, "1", 1, "voter: the only one"),
        (
            5,
            "1 | 2",
            2,
            "learner: with 2 voters the cluster would tolerate no more failures than with 1",
        ),
        (
            5,
            "1 2 3 | 4",
            4,
            "learner: with 4 voters the cluster would tolerate no more failures than with 3",
        ),
        (5, "1 2 3 | 4 -5", 5, "learner: not reached for 60 s"),
        (5, "1 2 3 | 4r", 4, "learner: a replica, which holds the data and never votes"),
        (5, "1 2 3 | 4~", 4, "learner: catching up"),
        (3, "1 2 3 | 4", 4, "learner: the cluster has its maximum of 3 voters"),
        (3, "1 2 3 | 4", 2, "voter: one of 3"),
        (3, "1 2 -3 | 4", 3, "voter: not reached for 60 s, will be replaced after 10 min"),
        (5, "1 2 -3 | 4", 4, "learner: no voter is added while another voter is unreachable"),
        (3, "1 -2 -3 | 4", 3, "voter: not reached for 60 s, and the cluster has no quorum"),
        (3, "1 2 3 4", 4, "voter: one of 4, but the limit is 3"),
        (5, "1 2 3 4", 4, "voter: one of 4, an even number until another member can vote"),
        (3, "1 -2=b -3 | 4=b", 2, "voter: not reached for 60 s, and the cluster has no quorum"),
        (3, "1 2 3 | -4=b 5=b", 4, "learner: not reached for 60 s"),
        (5, "1 | 2 3", 2, "learner: about to become a voter"),
    ];

    for (voters_max, text, id, reason) in cases {
        let mut cluster = TestCluster::new(settings(voters_max), text);
        cluster.observe_for(MINUTE);
        assert_eq!(cluster.role_reason(id), reason, "{text}");
    }

    let mut cluster = TestCluster::new(settings(5), "1 | 2 3");
    assert_eq!(cluster.role_reason(2), "learner: caught up, but not for long enough yet");

    let mut cluster = TestCluster::new(settings(3), "1 2 -3");
    cluster.observe_for(180 * MINUTE);
    assert_eq!(
        cluster.role_reason(3),
        "voter: not reached for 3 h, will be replaced as soon as a learner can vote"
    );
}

#[test]
fn changes_are_explained() {
    let cases = [
        (5, "1 | 2 3", "it is the first of two caught-up learners to be promoted, for 3 voters"),
        (5, "1 2 | 3", "it has caught up, and makes the number of voters odd (3)"),
        (3, "1 2 3 4 5", "the cluster has 5 voters, but the limit is 3"),
        (3, "1 2 -3 | 4", "it was unreachable for 11 min, and a learner can replace it"),
        (3, "1 2", "with 2 voters the cluster tolerates no more failures than with 1"),
        (3, "1 2 -3=b | 4=b", "its board has lost its data and joined again as member 4"),
    ];

    for (voters_max, text, reason) in cases {
        let mut cluster = TestCluster::new(settings(voters_max), text);
        cluster.observe_for(11 * MINUTE);
        assert_eq!(
            cluster.advise().step.map(|(_, reason)| reason),
            Some(reason.to_owned()),
            "{text}"
        );
    }
}

/// Members go offline and return at random, and every change that autopilot advises is made.
#[test]
fn any_cluster_keeps_its_quorum_and_converges() {
    arbtest::arbtest(|source| {
        let members = random_members(source)?;
        let voters_max = source.int_in_range(1..=9)?;
        let mut cluster = TestCluster::with_members(settings(voters_max), members);

        for _ in 0..source.int_in_range(0..=40)? {
            let index = source.choose_index(cluster.members.len())?;
            let member = &mut cluster.members[index];
            let changes_health = source.ratio(1, 2)?;
            if changes_health && member.id != LEADER {
                member.is_reachable = source.arbitrary()?;
                member.is_caught_up = member.is_reachable && source.arbitrary()?;
            }

            cluster.now += Duration::from_secs(source.int_in_range(0..=700)?);
            checked_step(&mut cluster);
        }

        assert_changes_end(&mut cluster);
        if has_majority(&cluster.members) {
            assert_voters_are_optimal(&cluster);
        }
        Ok(())
    });
}

fn random_members(source: &mut Unstructured<'_>) -> arbitrary::Result<Vec<Observation>> {
    let count: i32 = source.int_in_range(1..=9)?;
    let mut members = Vec::new();
    for id in 1..=count {
        let is_voter = id == 1 || source.ratio(1, 2)?;
        let mut member = parse_member(&id.to_string(), is_voter);
        member.is_permanent_learner = !is_voter && source.ratio(1, 8)?;
        if source.ratio(1, 4)? {
            member.hardware_id = Bytes::from(["a", "b"][source.choose_index(2)?]);
        }
        members.push(member);
    }
    Ok(members)
}

fn has_majority(members: &[Observation]) -> bool {
    let voters: Vec<&Observation> = members.iter().filter(|member| member.is_voter).collect();
    voters.iter().filter(|voter| voter.is_reachable).count() > voters.len() / 2
}

/// Makes the change that autopilot advises, if any, and checks that it is safe.
fn checked_step(cluster: &mut TestCluster) -> Option<MembershipStep> {
    let before = cluster.members.clone();
    let (step, _) = cluster.advise().step?;
    assert!(has_majority(&before), "{step:?} could not be committed: {before:?}");

    let member =
        before.iter().find(|member| member.id == step.change().node()).expect("of a member");
    match step {
        MembershipStep::Promote(_) => {
            assert!(
                member.is_reachable && member.is_caught_up && !member.is_permanent_learner,
                "{member:?}"
            )
        }
        MembershipStep::Demote(id) => assert_ne!(id, LEADER, "the leader itself"),
        MembershipStep::Remove(_) => assert!(!member.is_reachable, "{member:?}"),
    }

    cluster.apply(step);
    assert!(has_majority(&cluster.members), "{step:?} left no majority of {before:?}");
    Some(step)
}

/// Checks that autopilot stops changing an undisturbed cluster, and never repeats a set of roles.
fn assert_changes_end(cluster: &mut TestCluster) {
    let mut seen_roles = BTreeSet::new();
    for _ in 0..200 {
        cluster.now += MINUTE;
        let step = checked_step(cluster);
        if step.is_none() {
            continue;
        }

        let roles: Vec<_> =
            cluster.members.iter().map(|member| (member.id, member.is_voter)).collect();
        let is_new = seen_roles.insert(roles);
        assert!(is_new, "the roles flap: {:?}", cluster.members);
    }

    assert_eq!(checked_step(cluster), None, "the changes do not end: {:?}", cluster.members);
}

/// Checks that the number of voters is odd and within the limit, and that no learner is left that
/// could replace a dead voter or make the cluster grow.
fn assert_voters_are_optimal(cluster: &TestCluster) {
    let members = &cluster.members;
    let voters_max = cluster.settings.voters_max;
    let voters = members.iter().filter(|member| member.is_voter).count();
    assert_eq!(voters % 2, 1, "{members:?}");
    assert!(voters <= round_down_to_odd(voters_max), "{members:?}");

    let eligible = members
        .iter()
        .filter(|member| !member.is_voter && !member.is_permanent_learner && member.is_caught_up)
        .count();
    let has_dead_voter = members.iter().any(|member| member.is_voter && !member.is_reachable);
    if has_dead_voter {
        assert_eq!(eligible, 0, "{members:?}");
    } else {
        let could_grow = eligible >= 2 && voters + 2 <= voters_max;
        assert!(!could_grow, "{members:?}");
    }
}

#[test]
fn a_brief_stall_does_not_spread_the_ca_key() {
    let mut cluster = TestCluster::new(settings(3), "1 | 2k 3k 4k");
    assert_eq!(cluster.wait_for_step(MINUTE), None);
    assert_eq!(cluster.advise().need_ca_key, [NodeId(2), NodeId(3)]);

    cluster.member_mut(2).is_caught_up = false;
    assert_eq!(cluster.advise().need_ca_key, [NodeId(3)]);

    assert_eq!(cluster.wait_for_step(key_recipients::RESERVATION_TIME), None);
    assert_eq!(cluster.advise().need_ca_key, [NodeId(3), NodeId(4)]);
}

/// Learners are promoted in pairs, and only once both have the CA key. A learner with the key is
/// preferred to one that joined earlier.
#[test]
fn learners_without_the_ca_key_do_not_vote() {
    let need_ca_key = |text: &str, minutes: u32| {
        let mut cluster = TestCluster::new(settings(5), text);
        assert_eq!(cluster.wait_for_step(minutes * MINUTE), None, "{text}");
        cluster.advise().need_ca_key.iter().map(|id| id.0).collect::<Vec<_>>()
    };

    assert_eq!(need_ca_key("1 | 2k 3k 4k", 5), [2, 3]);
    assert_eq!(need_ca_key("1 | 2k 3 4k", 5), [2]);
    assert_eq!(need_ca_key("1 2 | 3k", 5), [3]);
    assert!(need_ca_key("1 2 3 | 4k", 5).is_empty(), "a fourth voter is not wanted");
    assert!(need_ca_key("1 2 3 | 4k 5~ 6r", 5).is_empty(), "they will not vote");
    assert_eq!(need_ca_key("1 2 -3 | 4k", 30), [4], "4 will replace 3");

    assert_changes(5, "1 2 3 | 4k 5 6", "+5@5 +6@5");
    assert_changes(3, "1 | 2k 3 4", "+3@5 +4@5");
}

#[test]
fn learners_that_reach_only_the_leader_stay_learners() {
    let changes = |text: &str, pairs: &[(u64, u64)]| {
        let mut cluster = TestCluster::new(settings(5), text);
        cluster.cut_links(pairs);
        cluster.run_for(30 * MINUTE)
    };

    assert_eq!(changes("1 | 2 3", &[(2, 3)]), "");
    assert_eq!(changes("1 | 2 3 4", &[(2, 3), (2, 4), (3, 4)]), "");
    assert_eq!(changes("1 | 2 3 4", &[(2, 3), (2, 4)]), "+3@5 +4@5", "these two reach each other");
    assert_eq!(changes("1 | 2 3 4", &[(2, 3)]), "+4@5 +2@5");

    assert_eq!(changes("1 2 3 | 4 5", &[(4, 2), (4, 3), (5, 2), (5, 3), (4, 5)]), "");
    assert_eq!(
        changes("1 2 3 | 4 5", &[(4, 5)]),
        "",
        "either could lead, and would cut off the other"
    );
    assert_eq!(changes("1 2 3 | 4 5", &[(4, 2)]), "");
    assert_eq!(changes("1 2 3 | 4 5 6", &[(4, 5)]), "+6@5 +4@5");

    assert_eq!(changes("1 2 3 -4 | 5", &[(4, 5)]), "+5@5", "an offline voter blocks nothing");
    assert_eq!(changes("1 2 3 -4 -5 | 6", &[(4, 6), (5, 6)]), "-5@600 -4@600");

    // Voters that were promoted before keep their role, and two good learners repair the cluster.
    assert_eq!(changes("1 2 3", &[(2, 3)]), "");
    assert_eq!(changes("1 2 3 | 4 5", &[(2, 3)]), "+4@5 +5@5");

    // A learner that is cut off does not make the number odd.
    assert_eq!(changes("1 2 | 3", &[(2, 3)]), "-2@600");
    assert_eq!(changes("1 2 -3 | 4", &[(2, 4)]), "", "it is no better than a dead one");
}

#[test]
fn a_disconnected_voter_is_replaced_only_by_a_better_learner() {
    let changes = |voters_max, text: &str, pairs: &[(u64, u64)]| {
        let mut cluster = TestCluster::new(settings(voters_max), text);
        cluster.cut_links(pairs);
        cluster.run_for(120 * MINUTE)
    };

    assert_eq!(changes(3, "1 2 3 | 4", &[(2, 3)]), "-3@600 +4@600");
    assert_eq!(
        changes(3, "1 2 3 | 4", &[(2, 3), (2, 4)]),
        "-2@600 +4@600",
        "4 can vote only with 3"
    );
    assert_eq!(changes(3, "1 2 3 | 4", &[(2, 3), (2, 4), (3, 4)]), "");
    assert_eq!(changes(3, "1 2 3 | 4~ 5r -6 7k", &[(2, 3)]), "");

    assert_eq!(
        changes(5, "1 2 3 4 5 | 6", &[(2, 3), (2, 4)]),
        "-2@600 +6@600",
        "2 lacks the most connections"
    );
    assert_eq!(changes(3, "1 2 3 4 5", &[(2, 3), (2, 4)]), "-2@0 -5@0");
    assert_eq!(changes(5, "1 2 3 4 -5 | 6 7", &[(2, 3)]), "-5@600 +6@600 -3@600 +7@600");
}

#[test]
fn a_connection_that_flaps_changes_no_roles() {
    let mut cluster = TestCluster::new(settings(3), "1 2 3 | 4");
    for _ in 0..10 {
        cluster.cut_links(&[(2, 3)]);
        assert_eq!(cluster.run_for(9 * MINUTE), "");
        cluster.cut_links(&[]);
        assert_eq!(cluster.run_for(SECOND), "");
    }

    cluster.cut_links(&[(2, 3)]);
    assert_eq!(cluster.run_for(9 * MINUTE), "");
    assert_eq!(cluster.advise().to_test, []);

    cluster.autopilot.reset_leader_view();
    assert_eq!(
        cluster.wait_for_step(30 * MINUTE),
        Some((MembershipStep::Demote(NodeId(3)), 10 * MINUTE))
    );

    let reason = "it cannot reach every voter, and a learner can replace it";
    assert_eq!(cluster.advise().step.map(|(_, reason)| reason).as_deref(), Some(reason));
}

#[test]
fn missing_connections_are_explained() {
    let mut cluster = TestCluster::new(settings(5), "1 | 2 3");
    cluster.cut_links(&[(2, 3)]);
    cluster.observe_for(MINUTE);

    assert_eq!(
        cluster.role_reason(2),
        "learner: learners are promoted in pairs, and the two must reach each other"
    );

    let mut cluster = TestCluster::new(settings(5), "1 2 3 | 4 5");
    cluster.cut_links(&[(3, 4)]);
    cluster.run_for(MINUTE);

    assert_eq!(cluster.role_reason(4), "learner: it must reach every voter before it can vote");
    assert_eq!(
        cluster.role_reason(5),
        "learner: with 4 voters the cluster would tolerate no more failures than with 3"
    );

    let mut cluster = TestCluster::new(settings(3), "1 2 3");
    cluster.cut_links(&[(2, 3)]);

    assert_eq!(
        cluster.role_reason(1),
        "voter: one of 3. If it fails, too few of the others can reach each other to elect a leader"
    );
    assert_eq!(cluster.role_reason(2), "voter: one of 3", "the connection may be back in a moment");

    cluster.now += MINUTE;
    assert_eq!(
        cluster.role_reason(2),
        "voter: one of 3, until a learner that reaches every voter can replace it"
    );
}

#[test]
fn learners_are_tested_before_they_vote() {
    let mut cluster = TestCluster::new(settings(3), "1 | 2 3 4 5 6 7 8 9");
    for learner in &mut cluster.members[1..] {
        learner.is_tested = false;
    }
    assert_eq!(cluster.wait_for_step(20 * MINUTE), None);
    assert_eq!(cluster.advise().to_test, [2, 3, 4, 5, 6, 7].map(NodeId), "a few of them");

    cluster.member_mut(4).is_tested = true;
    assert_eq!(cluster.advise().step, None, "one alone makes an even number");

    cluster.member_mut(6).is_tested = true;
    assert_eq!(
        cluster.advise().step.map(|(step, _)| step),
        Some(MembershipStep::Promote(NodeId(4)))
    );
}

#[test]
fn no_learner_is_tested_when_the_voters_are_at_the_limit() {
    let mut cluster = TestCluster::new(settings(3), "1 2 3 | 4 5");
    cluster.wait_for_step(MINUTE);

    assert_eq!(cluster.advise().to_test, []);
}
