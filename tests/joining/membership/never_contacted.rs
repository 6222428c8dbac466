//! Boards that were admitted, but that no member has connected to yet. Such a board has an ID, and
//! knows the cluster only through its URL.

use test_support::assert_contains;

use crate::joining::fixture::{LanFixture, Voters, log};

const LOG_STARTED: &str = "serving clients at";
const LOG_NOT_CONTACTED: &str = "no member has connected to it";

/// Admits board 1 with a peer URL that no machine has, and then kills it.
fn admit_with_wrong_address(lan: &mut LanFixture, url: &str) {
    let wrong_address = "--initial-advertise-peer-urls=https://10.77.0.200:2380";
    lan.spawn_with(1, &["--discovery", url, wrong_address]);
    lan.wait_for_log(1, LOG_STARTED);
    lan.kill(1);
    assert_eq!(lan.members(0).len(), 2);
}

#[test]
fn completes_joining_from_a_new_address() {
    let Some(mut lan) = LanFixture::new(2) else { return };
    let url = lan.start_and_invite(&[]);
    admit_with_wrong_address(&mut lan, &url);

    lan.spawn_joining([1], &url);

    lan.assert_one_cluster(Voters(1));
}

#[test]
fn learns_that_it_was_removed() {
    let Some(mut lan) = LanFixture::new(2) else { return };
    let url = lan.start_and_invite(&[]);
    admit_with_wrong_address(&mut lan, &url);
    let members = lan.members(0);
    let learner = members.iter().find(|member| !member.is_voter).unwrap();
    lan.cli(0).ok(format!("member remove {:x}", learner.id));

    let error = lan.start_rejected(1, &["--discovery", &url]);
    assert_contains(&error, log::REMOVED);
    assert_contains(&error, "solder invite");

    lan.join(1, &url);
    lan.assert_one_cluster(Voters(1));
}

#[test]
fn warns_while_no_member_connects() {
    let Some(mut lan) = LanFixture::new(2) else { return };
    let url = lan.start_and_invite(&[]);
    admit_with_wrong_address(&mut lan, &url);

    lan.kill(0);
    lan.spawn_joining([1], &url);
    lan.wait_for_log(1, LOG_NOT_CONTACTED);

    lan.spawn(0);
    lan.wait_until_serving(1);
}
