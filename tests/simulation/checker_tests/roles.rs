use std::collections::BTreeSet;

use solder_base::types::NodeId;
use test_support::checkers::roles::*;

fn ids(ids: &[u64]) -> BTreeSet<NodeId> {
    ids.iter().copied().map(NodeId).collect()
}

#[test]
fn a_change_keeps_the_majority() {
    let alive = |id: NodeId| id.0 <= 2;
    assert!(step(&ids(&[1, 2, 3]), &ids(&[1, 2]), alive).is_ok());
    assert!(step(&ids(&[1, 2, 3]), &ids(&[1, 3]), alive).is_err());
    assert!(step(&ids(&[1, 2, 3]), &ids(&[1, 2, 3, 4]), alive).is_err());
    // There was no majority before.
    assert!(step(&ids(&[1, 3, 4]), &ids(&[3, 4]), alive).is_ok());
}

#[test]
fn roles_at_the_end_are_checked() {
    let rest = Roles { voters: 3, lost_voters: 0, learners: 1, voters_max: 5 };
    assert_eq!(rest.check(), Ok(()));
    assert!(Roles { voters: 2, ..rest }.check().is_err());
    assert!(Roles { voters_max: 2, ..rest }.check().is_err());
    assert!(Roles { lost_voters: 1, ..rest }.check().is_err());
    assert!(Roles { learners: 2, ..rest }.check().is_err());
    assert_eq!(Roles { learners: 2, voters_max: 3, ..rest }.check(), Ok(()));
    assert_eq!(Roles { lost_voters: 1, learners: 0, ..rest }.check(), Ok(()));
}
