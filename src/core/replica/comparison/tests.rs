use solder_base::types::Revision;

use super::Verdict::{Disputed, Outvoted, Trusted};
use super::*;

/// All members agree before this entry.
const FORK: u64 = 10;

const KEYS: DigestScope = DigestScope::Keys { revision: Revision(5), compacted: Revision(5) };

/// A member that has applied `last` entries. From `FORK` on, they have this term and checksum.
fn member_at(last: u64, term: u64, hash: u32) -> Comparison {
    let mut member = Comparison::default();
    for index in 1..=last {
        let (term, hash) = if index < FORK { (1, 0) } else { (term, hash) };
        member.record_applied(&[(EntryId::new(term, index), hash)]);
    }
    member
}

fn members(hashes: &[u32]) -> Vec<Comparison> {
    hashes.iter().map(|&hash| member_at(FORK, 1, hash)).collect()
}

fn exchange(members: &mut [Comparison]) -> Vec<Verdict> {
    for from in 0..members.len() {
        let report = members[from].report().clone();
        for (_, member) in members.iter_mut().enumerate().filter(|(to, _)| *to != from) {
            member.receive(NodeId(from as u64), report.clone());
        }
    }
    members.iter().map(|member| member.verdict(None, false)).collect()
}

/// The verdicts after all stores have passed their checks.
fn settle(members: &mut [Comparison]) -> Vec<Verdict> {
    exchange(members);
    for member in members.iter_mut().filter(|member| member.needs_check()) {
        member.record_passed_check();
    }
    exchange(members)
}

#[test]
fn only_a_larger_side_of_at_least_two_outvotes_a_member() {
    assert_eq!(settle(&mut members(&[5, 5])), [Trusted; 2]);
    assert_eq!(settle(&mut members(&[5, 6])), [Disputed; 2]);
    assert_eq!(settle(&mut members(&[5, 6, 7])), [Disputed; 3]);
    assert_eq!(settle(&mut members(&[5, 5, 6, 6])), [Disputed; 4]);
    assert_eq!(settle(&mut members(&[5, 6, 6])), [Outvoted, Trusted, Trusted]);
}

#[test]
fn two_members_with_the_same_damage_do_not_outvote_an_intact_member() {
    let mut members = members(&[5, 6, 6]);
    exchange(&mut members);
    members[0].record_passed_check();
    assert_eq!(exchange(&mut members)[0], Disputed);

    members[0].retain(|_| false);
    assert_eq!(members[0].verdict(None, false), Trusted);
}

#[test]
fn member_with_entries_that_the_others_lack_is_never_outvoted() {
    let mut other_terms = [member_at(20, 1, 5), member_at(20, 2, 6), member_at(20, 2, 6)];
    assert_eq!(settle(&mut other_terms)[0], Disputed);

    let mut reused_term = members(&[5, 6, 6]);
    settle(&mut reused_term);
    assert_eq!(reused_term[0].verdict(None, true), Disputed);
}

#[test]
fn member_is_not_replaced_from_a_leader_with_the_same_data() {
    let mut members = members(&[5, 5, 6, 6, 6]);
    settle(&mut members);

    assert_eq!(members[0].verdict(Some(NodeId(1)), false), Disputed);
    assert_eq!(members[0].verdict(Some(NodeId(2)), false), Outvoted);
}

#[test]
fn member_that_has_not_reached_the_mismatch_takes_no_side() {
    let mut members = [member_at(FORK, 1, 5), member_at(FORK, 1, 6), member_at(FORK - 1, 1, 6)];
    assert_eq!(settle(&mut members), [Disputed, Disputed, Trusted]);
}

#[test]
fn members_at_different_entries_are_compared() {
    for lag in [1, 7, 100, 999] {
        let mut members =
            [member_at(5001, 1, 5), member_at(5001 + lag, 1, 6), member_at(5001 - lag, 1, 6)];
        assert_eq!(settle(&mut members), [Outvoted, Trusted, Trusted], "{lag} entries apart");
    }
}

#[test]
fn dispute_lasts_until_the_other_member_agrees_beyond_the_mismatch() {
    let mut members = members(&[5, 6]);
    settle(&mut members);

    members[1] = member_at(FORK - 1, 1, 5);
    assert_eq!(settle(&mut members)[0], Disputed);

    members[1] = member_at(FORK, 1, 5);
    assert_eq!(settle(&mut members), [Trusted; 2]);
}

#[test]
fn keys_are_compared_although_the_results_agree() {
    let mut members = members(&[5, 5, 5]);
    for (member, hash) in members.iter_mut().zip([1, 2, 2]) {
        member.record_keys(KEYS, hash);
    }

    assert_eq!(settle(&mut members), [Outvoted, Trusted, Trusted]);
}
