//! The reasons that operators see for roles and changes.

use super::*;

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
