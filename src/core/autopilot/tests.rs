//! Scenario tests of autopilot's decisions, and a random test of the rules that hold for any
//! cluster.

use std::collections::BTreeSet;
use std::time::Duration;

use super::*;

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);

fn settings(voters_max: usize) -> AutopilotSettings {
    AutopilotSettings {
        voters_max,
        replace_after: 10 * MINUTE,
        stabilization: STABILIZATION_TIME,
        detection_delay: 2 * SECOND,
        bugs: Bugs::default(),
    }
}

/// Parses a cluster: `1 2 -3 | 4 5~ 6r -7` lists voters, then learners. `-`: unreachable, `~`:
/// catching up, `r`: a replica, `k`: has no CA key. `=b` after a member gives its hardware ID.
fn cluster(text: &str) -> Vec<Observation> {
    let (voters, learners) = text.split_once('|').unwrap_or((text, ""));
    let voters = voters.split_whitespace().map(|word| sighting(word, true));
    let mut members: Vec<Observation> =
        voters.chain(learners.split_whitespace().map(|word| sighting(word, false))).collect();
    members.sort_by_key(|member| member.id);
    members
}

fn sighting(word: &str, is_voter: bool) -> Observation {
    let (word, board) = word.split_once('=').unwrap_or((word, ""));
    let digits: String = word.chars().filter(char::is_ascii_digit).collect();
    let is_reachable = !word.starts_with('-');
    Observation {
        id: NodeId(digits.parse().expect("a number")),
        is_voter,
        is_replica: word.ends_with('r'),
        hardware_id: Bytes::from(board),
        is_reachable,
        is_caught_up: is_reachable && !word.ends_with('~'),
        has_ca_key: !word.ends_with('k'),
        is_tested: true,
        unreachable_peers: Vec::new(),
    }
}

/// A cluster led by member 1, which only autopilot changes.
struct World {
    autopilot: Autopilot,
    now: Duration,
    settings: AutopilotSettings,
    members: Vec<Observation>,
}

impl World {
    fn new(settings: AutopilotSettings, text: &str) -> World {
        World { autopilot: Autopilot::default(), now: SECOND, settings, members: cluster(text) }
    }

    fn look(&mut self) -> Advice {
        self.autopilot.advise(self.now, &self.settings, NodeId(1), &self.members)
    }

    /// Runs autopilot once a second. Returns the first change, and when it came.
    fn first(&mut self, within: Duration) -> Option<(MembershipStep, Duration)> {
        let begun = self.now;
        while self.now <= begun + within {
            if let Some((step, _)) = self.look().step {
                return Some((step, self.now - begun));
            }
            self.now += SECOND;
        }
        None
    }

    fn take(&mut self, step: MembershipStep) {
        let id = step.change().node();
        match step {
            MembershipStep::Remove(_) => self.members.retain(|member| member.id != id),
            MembershipStep::Promote(_) | MembershipStep::Demote(_) => {
                let member =
                    self.members.iter_mut().find(|member| member.id == id).expect("a member");
                let becomes_voter = matches!(step, MembershipStep::Promote(_));
                assert_ne!(member.is_voter, becomes_voter, "{step:?}");
                member.is_voter = becomes_voter;
            }
        }
    }

    /// All changes within the time, as `+4` (promoted), `-3` (demoted), `x3` (removed), with the
    /// second of each.
    fn story(&mut self, within: Duration) -> String {
        let end = self.now + within;
        let mut story = Vec::new();
        while let Some((step, _)) = self.first(end.saturating_sub(self.now)) {
            let sign = match step {
                MembershipStep::Promote(_) => '+',
                MembershipStep::Demote(_) => '-',
                MembershipStep::Remove(_) => 'x',
            };
            story.push(format!("{sign}{}@{}", step.change().node(), self.now.as_secs() - 1));
            self.take(step);
            assert!(story.len() < 100, "no end: {story:?}");
        }
        story.join(" ")
    }

    fn why(&mut self, id: u64) -> String {
        let reasons = self.look().reasons;
        let reason = reasons.into_iter().find(|reason| reason.id == NodeId(id)).expect("a member");

        let bytes = postcard::to_stdvec(&reason).expect("writing to a Vec cannot fail");
        assert_eq!(postcard::from_bytes(&bytes), Ok(reason.clone()), "followers see the same");
        reason.text
    }
}

#[track_caller]
fn tells(voters_max: usize, text: &str, story: &str) {
    assert_eq!(World::new(settings(voters_max), text).story(30 * MINUTE), story, "{text}");
}

#[test]
fn odd_numbers() {
    let odds: Vec<usize> = (0..8).map(round_down_to_odd).collect();
    assert_eq!(odds, [0, 1, 1, 3, 3, 5, 5, 7]);
}

#[test]
fn an_odd_number_votes() {
    tells(5, "1", "");
    tells(5, "1 | 2", "");
    tells(5, "1 | 2 3", "+2@5 +3@5");
    tells(5, "1 | 2 3 4", "+2@5 +3@5");
    tells(5, "1 | 2 3 4 5", "+2@5 +3@5 +4@5 +5@5");
    tells(5, "1 2 3 4 5 | 6 7", "");
    tells(3, "1 | 2 3 4 5", "+2@5 +3@5");
    tells(4, "1 | 2 3 4 5", "+2@5 +3@5");
    tells(1, "1 | 2 3", "");
}

#[test]
fn unfit_learners_do_not_vote() {
    tells(5, "1 | 2 3~", "");
    tells(5, "1 | 2 -3", "");
    tells(5, "1 | 2 3r", "");
    tells(5, "1 | 2 3r 4", "+2@5 +4@5");
    tells(5, "1 2 -3 | 4 5 6r", "-3@600 +4@600");
}

#[test]
fn a_cluster_in_formation_promotes_at_once() {
    let founding = AutopilotSettings { stabilization: Duration::ZERO, ..settings(5) };
    assert_eq!(World::new(founding, "1 | 2 3").story(MINUTE), "+2@0 +3@0");
}

#[test]
fn the_second_of_two_promotions_may_fail() {
    let mut world = World::new(settings(5), "1 | 2 3");
    assert_eq!(world.first(MINUTE), Some((MembershipStep::Promote(NodeId(2)), STABILIZATION_TIME)));
    world.take(MembershipStep::Promote(NodeId(2)));
    world.members[2].is_reachable = false;
    assert_eq!(world.look().step, None, "it may come back");
    assert_eq!(world.why(2), "voter: one of 2, an even number until another member can vote");
    assert_eq!(world.first(20 * MINUTE), Some((MembershipStep::Demote(NodeId(2)), 10 * MINUTE)));
    world.take(MembershipStep::Demote(NodeId(2)));
    assert_eq!(world.story(20 * MINUTE), "");
    world.members[2].is_reachable = true;
    assert_eq!(world.first(MINUTE), Some((MembershipStep::Promote(NodeId(2)), STABILIZATION_TIME)));
}

#[test]
fn a_dead_voter_is_replaced() {
    tells(3, "1 2 -3 | 4", "-3@600 +4@600");
    tells(3, "1 2 -3 | 4 5", "-3@600 +4@600");
    tells(5, "1 2 3 -4 -5 | 6 7", "-5@600 +6@600 -4@600 +7@600");
    // Two dead voters and one learner: the number that is left is odd.
    tells(5, "1 2 3 -4 -5 | 6", "-5@600 -4@600");
}

#[test]
fn a_dead_voter_stays_without_a_replacement() {
    tells(3, "1 2 -3", "");
    tells(3, "1 2 -3 | 4~ -5 6r", "");
    tells(5, "1 2 3 4 -5", "");
    // There is no quorum to commit a change.
    tells(3, "1 -2 -3 | 4 5", "");
    tells(5, "1 2 -3 -4 -5 | 6 7 8", "");
}

#[test]
fn none_are_added_while_a_voter_is_away() {
    tells(5, "1 2 -3 | 4 5", "-3@600 +4@600");
    tells(5, "1 2 -3 | 4 5 6", "-3@600 +4@600 +5@600 +6@600");
}

#[test]
fn a_replaced_voter_returns_as_a_learner() {
    let mut world = World::new(settings(3), "1 2 -3 | 4");
    assert_eq!(world.story(30 * MINUTE), "-3@600 +4@600");
    let three = world.members.iter_mut().find(|member| member.id == NodeId(3)).expect("a member");
    (three.is_reachable, three.is_caught_up) = (true, true);
    assert_eq!(world.story(60 * MINUTE), "");
    assert_eq!(world.why(3), "learner: the cluster has its maximum of 3 voters");
}

/// What the last leader saw of an unreachable member may be wrong by now.
#[test]
fn a_new_leader_waits_for_the_whole_time_again() {
    let mut world = World::new(settings(3), "1 2 -3 | 4");
    assert_eq!(world.story(9 * MINUTE), "");
    world.autopilot.reset_leader_view();
    assert_eq!(world.first(30 * MINUTE), Some((MembershipStep::Demote(NodeId(3)), 10 * MINUTE)));
}

#[test]
fn a_voter_that_returns_in_time_stays() {
    let mut world = World::new(settings(3), "1 2 -3 | 4");
    for _ in 0..10 {
        assert_eq!(world.story(9 * MINUTE), "");
        world.members[2].is_reachable = true;
        assert_eq!(world.story(SECOND), "");
        world.members[2].is_reachable = false;
    }
}

#[test]
fn an_unsteady_learner_is_never_fit() {
    let mut world = World::new(settings(3), "1 | 2 3");
    for _ in 0..100 {
        world.members[2].is_caught_up ^= true;
        assert_eq!(world.story(3 * SECOND), "");
    }
}

/// Voter 2 may be heard over a link that works in one direction only. Without voter 3, nothing
/// could be committed.
#[test]
fn no_reachable_voter_is_demoted_until_the_others_have_caught_up() {
    tells(1, "1 2~ 3~", "");
    tells(1, "1 2~ 3", "-2@0 -3@0");
}

#[test]
fn surplus_voters_are_demoted() {
    tells(3, "1 2 3 4 5", "-5@0 -4@0");
    tells(3, "1 2 -3 4 5", "-3@0 -5@0");
    tells(1, "1 2 3", "-3@0 -2@0");
    tells(1, "1 2~ 3", "-2@0 -3@0");
    tells(3, "1 -2 -3 4 5", "-3@0 -2@0");
    tells(3, "1 -2 -3 -4 5", "");
}

#[test]
fn an_even_number_of_voters_ends() {
    tells(5, "1 2", "-2@600");
    tells(5, "1 2 | 3", "+3@5");
    tells(5, "1 2 3 4 | 5~", "-4@600");
    tells(5, "1 2 3 -4", "-4@600");
    tells(5, "1 2 3 -4 | 5", "+5@5");
    tells(5, "1 -2", "");
}

#[test]
fn a_board_that_came_back_without_its_data() {
    // A member that was already present when this leader started may be another board with the same
    // hardware ID, so the leader waits for the full `replace_after`.
    tells(3, "1 2 -3=b | 4=b", "x3@600 +4@600");
    tells(3, "1 2 3 | -4=b 5=b", "x4@600");
    tells(3, "1 2 -3=b | 4~=b", "");
    tells(3, "1 -2 -3=b | 4=b", "");
    // A member that joins while the old one is unreachable is the same board.
    let mut world = World::new(settings(3), "1 2 -3=b");
    world.look();
    world.now += Duration::from_secs(1);
    world.members.extend(World::new(settings(3), "1 2 3 | 4=b").members.pop());
    assert_eq!(world.story(MINUTE), "x3@6 +4@6");
    tells(3, "1 2 -3=b | 4=c", "-3@600 +4@600");
}

/// Two members that report the same hardware but are reachable together, so they are two boards.
#[test]
fn boards_with_equal_marks() {
    let mut world = World::new(settings(3), "1 2 3 | 4=b 5=b 6=c");
    assert_eq!(world.look().distinct, []);
    assert_eq!(world.story(MINUTE), "");
    assert_eq!(
        world.look().distinct,
        [NodeId(4), NodeId(5)],
        "what their rows say is to count no more"
    );
    world.members[4].is_reachable = false;
    assert_eq!(world.story(60 * MINUTE), "", "this leader knows");
    // Later leaders see member rows without a hardware ID.
    world.autopilot.reset_leader_view();
    world.members[3].hardware_id = Bytes::default();
    world.members[4].hardware_id = Bytes::default();
    assert_eq!(world.story(60 * MINUTE), "");
    assert_eq!(world.look().distinct, []);
}

/// A member that has died counts as reachable for a moment, and its board may be back by then.
#[test]
fn a_board_that_returns_quickly_is_one_board() {
    let mut world = World::new(settings(3), "1 2 3=b | 4=b");
    let four = world.members.pop().expect("four");
    assert_eq!(world.story(SECOND), "");
    world.members.push(four);
    assert_eq!(world.story(2 * SECOND), "");
    world.members[2].is_reachable = false;
    assert_eq!(world.story(MINUTE), "x3@10 +4@10");
}

/// The old leader lost its data. No message tells the next leader which of the two members joined
/// first.
#[test]
fn a_new_leader_remembers_which_member_was_first() {
    let story = |before: [&str; 2]| {
        let mut world = World::new(settings(3), "1 2 -3=b | 4=b");
        for text in before {
            for _ in 0..10 {
                let members = cluster(text).into_iter();
                world.autopilot.record_members(
                    world.now,
                    members.map(|member| (member.id, member.is_reachable)),
                );
                world.now += SECOND;
            }
        }
        world.autopilot.reset_leader_view();
        world.story(30 * MINUTE)
    };
    assert_eq!(story(["1 2 3=b", "1 2 3=b"]), "x3@25 +4@25");
    assert_eq!(story(["1 2 3=b", "1 2 -3=b | 4=b"]), "x3@25 +4@25");
    assert_eq!(
        story(["1 2 -3=b", "1 2 -3=b | 4=b"]),
        "x3@25 +4@25",
        "this board has never reached it"
    );
    assert_eq!(story(["1 2 | 4=b", "1 2 -3=b | 4=b"]), "x3@620 +4@620", "four is perhaps another");
    assert_eq!(story(["1 2 -3=b | 4=b"; 2]), "x3@620 +4@620", "the join order is unknown");
    assert_eq!(story(["1 2 3=b", "1 2 3=b | 4=b"]), "x3@620 +4@620", "they were there together");
}

#[test]
fn only_a_voter_leads() {
    tells(3, "2 3 | 1 4", "");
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
    for (voters_max, text, id, why) in cases {
        let mut world = World::new(settings(voters_max), text);
        world.look();
        world.now += MINUTE;
        assert_eq!(world.why(id), why, "{text}");
    }
    let mut world = World::new(settings(5), "1 | 2 3");
    assert_eq!(world.why(2), "learner: caught up, but not for long enough yet");
    let mut world = World::new(settings(3), "1 2 -3");
    world.look();
    world.now += 180 * MINUTE;
    assert_eq!(
        world.why(3),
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
    for (voters_max, text, why) in cases {
        let mut world = World::new(settings(voters_max), text);
        world.look();
        world.now += 11 * MINUTE;
        assert_eq!(world.look().step.map(|(_, why)| why), Some(why.to_owned()), "{text}");
    }
}

/// Members go offline and return at random, and every change that autopilot advises is made.
#[test]
fn any_cluster_keeps_its_majority_and_comes_to_rest() {
    arbtest::arbtest(|source| {
        let count = source.int_in_range(1..=9)?;
        let mut members = Vec::new();
        for id in 1..=count {
            let mut member = sighting(&id.to_string(), id == 1 || source.ratio(1, 2)?);
            member.is_replica = !member.is_voter && source.ratio(1, 8)?;
            if source.ratio(1, 4)? {
                member.hardware_id = Bytes::from(["a", "b"][source.choose_index(2)?]);
            }
            members.push(member);
        }
        let settings = settings(source.int_in_range(1..=9)?);
        let mut world = World { autopilot: Autopilot::default(), now: SECOND, settings, members };
        for _ in 0..source.int_in_range(0..=40)? {
            let place = source.choose_index(world.members.len())?;
            if source.ratio(1, 2)? && world.members[place].id != NodeId(1) {
                let member = &mut world.members[place];
                member.is_reachable = source.arbitrary()?;
                member.is_caught_up = member.is_reachable && source.arbitrary()?;
            }
            world.now += Duration::from_secs(source.int_in_range(0..=700)?);
            step(&mut world);
        }
        rests(&mut world);
        Ok(())
    });
}

fn has_majority(members: &[Observation]) -> bool {
    let voters: Vec<&Observation> = members.iter().filter(|member| member.is_voter).collect();
    voters.iter().filter(|voter| voter.is_reachable).count() > voters.len() / 2
}

fn step(world: &mut World) -> Option<MembershipStep> {
    let before = world.members.clone();
    let (step, _) = world.look().step?;
    assert!(has_majority(&before), "{step:?} could not be committed: {before:?}");
    let member =
        before.iter().find(|member| member.id == step.change().node()).expect("of a member");
    match step {
        MembershipStep::Promote(_) => {
            assert!(member.is_reachable && member.is_caught_up && !member.is_replica, "{member:?}")
        }
        MembershipStep::Demote(id) => assert_ne!(id, NodeId(1), "the leader itself"),
        MembershipStep::Remove(_) => assert!(!member.is_reachable, "{member:?}"),
    }
    world.take(step);
    assert!(has_majority(&world.members), "{step:?} left no majority of {before:?}");
    Some(step)
}

/// Once nothing else changes, the changes end. By then the number of voters is odd and within the
/// limit, and a dead member does not vote if another can.
fn rests(world: &mut World) {
    let mut known: BTreeSet<String> = BTreeSet::new();
    for _ in 0..200 {
        world.now += MINUTE;
        if step(world).is_some() {
            let roles: Vec<_> =
                world.members.iter().map(|member| (member.id, member.is_voter)).collect();
            assert!(known.insert(format!("{roles:?}")), "to and fro: {:?}", world.members);
        }
    }
    assert_eq!(step(world), None, "no end: {:?}", world.members);
    if !has_majority(&world.members) {
        return;
    }
    let voters = world.members.iter().filter(|member| member.is_voter).count();
    assert!(
        voters % 2 == 1 && voters <= round_down_to_odd(world.settings.voters_max),
        "{:?}",
        world.members
    );
    let fit = |member: &&Observation| !member.is_voter && !member.is_replica && member.is_caught_up;
    let fit = world.members.iter().filter(fit).count();
    let is_one_gone = world.members.iter().any(|member| member.is_voter && !member.is_reachable);
    assert!(!is_one_gone || fit == 0, "{:?}", world.members);
    assert!(
        is_one_gone || fit < 2 || voters + 2 > world.settings.voters_max,
        "{:?}",
        world.members
    );
}

/// Learners are promoted in pairs, and only once both have the CA key. A learner with the key is
/// preferred to one that joined earlier.
#[test]
fn learners_without_the_ca_key_do_not_vote() {
    let keyless = |text: &str, minutes: u32| {
        let mut world = World::new(settings(5), text);
        assert_eq!(world.first(minutes * MINUTE), None, "{text}");
        world.look().need_ca_key.iter().map(|id| id.0).collect::<Vec<_>>()
    };
    assert_eq!(keyless("1 | 2k 3k 4k", 5), [2, 3]);
    assert_eq!(keyless("1 | 2k 3 4k", 5), [2]);
    assert_eq!(keyless("1 2 | 3k", 5), [3]);
    assert_eq!(keyless("1 2 3 | 4k", 5), [0; 0], "one more is not wanted");
    assert_eq!(keyless("1 2 3 | 4k 5~ 6r", 5), [0; 0], "they will not vote");
    assert_eq!(keyless("1 2 -3 | 4k", 30), [4], "it is to take the place of 3");
    tells(5, "1 2 3 | 4k 5 6", "+5@5 +6@5");
    tells(3, "1 | 2k 3 4", "+3@5 +4@5");
}

/// Cuts the connections between these pairs of members.
fn cut(world: &mut World, pairs: &[(u64, u64)]) {
    for member in &mut world.members {
        let id = member.id.0;
        let other = |(one, other): &(u64, u64)| match id {
            _ if id == *one => Some(NodeId(*other)),
            _ if id == *other => Some(NodeId(*one)),
            _ => None,
        };
        member.unreachable_peers = pairs.iter().filter_map(other).collect();
    }
}

#[test]
fn learners_that_reach_only_the_leader_stay_learners() {
    let story = |text: &str, pairs: &[(u64, u64)]| {
        let mut world = World::new(settings(5), text);
        cut(&mut world, pairs);
        world.story(30 * MINUTE)
    };
    assert_eq!(story("1 | 2 3", &[(2, 3)]), "");
    assert_eq!(story("1 | 2 3 4", &[(2, 3), (2, 4), (3, 4)]), "");
    assert_eq!(story("1 | 2 3 4", &[(2, 3), (2, 4)]), "+3@5 +4@5", "these two reach each other");
    assert_eq!(story("1 | 2 3 4", &[(2, 3)]), "+4@5 +2@5");
    assert_eq!(story("1 2 3 | 4 5", &[(4, 2), (4, 3), (5, 2), (5, 3), (4, 5)]), "");
    assert_eq!(
        story("1 2 3 | 4 5", &[(4, 5)]),
        "",
        "either could lead, and would cut off the other"
    );
    assert_eq!(story("1 2 3 | 4 5", &[(4, 2)]), "");
    assert_eq!(story("1 2 3 | 4 5 6", &[(4, 5)]), "+6@5 +4@5");
    assert_eq!(story("1 2 3 -4 | 5", &[(4, 5)]), "+5@5", "an offline voter blocks nothing");
    assert_eq!(story("1 2 3 -4 -5 | 6", &[(4, 6), (5, 6)]), "-5@600 -4@600");
    // Voters that were promoted before keep their role, and two good learners repair the cluster.
    assert_eq!(story("1 2 3", &[(2, 3)]), "");
    assert_eq!(story("1 2 3 | 4 5", &[(2, 3)]), "+4@5 +5@5");
    // A learner that is cut off does not make the number odd.
    assert_eq!(story("1 2 | 3", &[(2, 3)]), "-2@600");
    assert_eq!(story("1 2 -3 | 4", &[(2, 4)]), "", "it is no better than a dead one");
}

#[test]
fn a_disconnected_voter_is_replaced_only_by_a_better_learner() {
    let story = |voters_max, text: &str, pairs: &[(u64, u64)]| {
        let mut world = World::new(settings(voters_max), text);
        cut(&mut world, pairs);
        world.story(120 * MINUTE)
    };
    assert_eq!(story(3, "1 2 3 | 4", &[(2, 3)]), "-3@600 +4@600");
    assert_eq!(story(3, "1 2 3 | 4", &[(2, 3), (2, 4)]), "-2@600 +4@600", "4 can vote only with 3");
    assert_eq!(story(3, "1 2 3 | 4", &[(2, 3), (2, 4), (3, 4)]), "");
    assert_eq!(story(3, "1 2 3 | 4~ 5r -6 7k", &[(2, 3)]), "");
    assert_eq!(
        story(5, "1 2 3 4 5 | 6", &[(2, 3), (2, 4)]),
        "-2@600 +6@600",
        "2 lacks the most connections"
    );
    assert_eq!(story(3, "1 2 3 4 5", &[(2, 3), (2, 4)]), "-2@0 -5@0");
    assert_eq!(story(5, "1 2 3 4 -5 | 6 7", &[(2, 3)]), "-5@600 +6@600 -3@600 +7@600");
}

#[test]
fn a_connection_that_flaps_changes_no_roles() {
    let mut world = World::new(settings(3), "1 2 3 | 4");
    for _ in 0..10 {
        cut(&mut world, &[(2, 3)]);
        assert_eq!(world.story(9 * MINUTE), "");
        cut(&mut world, &[]);
        assert_eq!(world.story(SECOND), "");
    }
    cut(&mut world, &[(2, 3)]);
    assert_eq!(world.story(9 * MINUTE), "");
    assert_eq!(world.look().to_test, []);
    world.autopilot.reset_leader_view();
    assert_eq!(world.first(30 * MINUTE), Some((MembershipStep::Demote(NodeId(3)), 10 * MINUTE)));
    let why = "it cannot reach every voter, and a learner can replace it";
    assert_eq!(world.look().step.map(|(_, why)| why).as_deref(), Some(why));
}

#[test]
fn the_reason_for_a_learner_that_reaches_only_the_leader() {
    let mut world = World::new(settings(5), "1 | 2 3");
    cut(&mut world, &[(2, 3)]);
    world.look();
    world.now += MINUTE;
    assert_eq!(
        world.why(2),
        "learner: learners are promoted in pairs, and the two must reach each other"
    );
    let mut world = World::new(settings(5), "1 2 3 | 4 5");
    cut(&mut world, &[(3, 4)]);
    world.story(MINUTE);
    assert_eq!(world.why(4), "learner: it must reach every voter before it can vote");
    assert_eq!(
        world.why(5),
        "learner: with 4 voters the cluster would tolerate no more failures than with 3"
    );
    let mut world = World::new(settings(3), "1 2 3");
    cut(&mut world, &[(2, 3)]);
    assert_eq!(
        world.why(1),
        "voter: one of 3. If it fails, too few of the others can reach each other to elect a leader"
    );
    assert_eq!(world.why(2), "voter: one of 3", "the connection may be back in a moment");
    world.now += MINUTE;
    assert_eq!(
        world.why(2),
        "voter: one of 3, until a learner that reaches every voter can replace it"
    );
}

#[test]
fn learners_are_tested_before_they_vote() {
    let mut world = World::new(settings(3), "1 | 2 3 4 5 6 7 8 9");
    world.members[1..].iter_mut().for_each(|member| member.is_tested = false);
    assert_eq!(world.first(20 * MINUTE), None);
    assert_eq!(world.look().to_test, [2, 3, 4, 5, 6, 7].map(NodeId), "a few of them");
    world.members[3].is_tested = true;
    assert_eq!(world.look().step, None, "one alone makes an even number");
    world.members[5].is_tested = true;
    assert_eq!(world.look().step.map(|(step, _)| step), Some(MembershipStep::Promote(NodeId(4))));
    let mut world = World::new(settings(3), "1 2 3 | 4 5");
    world.first(MINUTE);
    assert_eq!(world.look().to_test, [], "as many vote as may");
}
