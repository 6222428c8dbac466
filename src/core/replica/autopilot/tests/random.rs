//! The rules that hold for any cluster.

use arbtest::arbitrary::{self, Unstructured};

use super::*;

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
