use solder_base::types::{Index, NodeId, Term};
use test_support::checkers::progress::*;

fn well(node: u64) -> Standing {
    let node = NodeId(node);
    Standing {
        node,
        term: Term(3),
        is_leader: node == NodeId(1),
        applied: Index(9),
        probe_acked: true,
    }
}

#[track_caller]
fn late(members: &[Standing], why: &str) {
    let deadline = Deadline::after_faults(100, 50);
    assert_eq!(deadline.check(150, members), Ok(false));
    let reason = deadline.check(151, members).unwrap_err();
    assert!(reason.contains("51 after the last fault"), "{reason}");
    assert!(reason.contains(why), "{reason}");
}

#[test]
fn a_cluster_in_order_has_recovered() {
    let deadline = Deadline::after_faults(100, 50);
    assert_eq!(deadline.check(100, &[well(1), well(2)]), Ok(true));
    assert_eq!(deadline.check(1000, &[well(1), well(2)]), Ok(true));
    // A leader of an older term does not matter, because it will learn of the newer one.
    let old = Standing { is_leader: true, term: Term(2), ..well(2) };
    assert_eq!(deadline.check(100, &[well(1), old]), Ok(true));
}

#[test]
fn each_missing_condition_is_reported() {
    late(&[], "no leader");
    late(&[well(2), well(3)], "no leader in term 3");
    late(&[well(1), Standing { term: Term(4), ..well(2) }], "no leader in term 4");
    late(&[well(1), Standing { probe_acked: false, ..well(2) }], "no write acknowledged at 2");
    late(&[well(1), Standing { applied: Index(8), ..well(2) }], "2 has applied 8 of 9");
}
