//! A learner that reaches every voter except the leader, as if both were behind NAT.

use test_support::wait;

use crate::cluster::joining::fixture::LanFixture;

const LEARNER: usize = 3;

#[test]
#[ignore = "needs root"]
fn leadership_moves_to_a_voter_that_the_learner_reaches() {
    let mut lan = LanFixture::with_boards(4);
    let url = lan.start_first_board_and_invite(&[]);
    lan.join(1, &url);
    lan.join(2, &url);
    wait::until("three boards vote", || lan.voter_ids(0).len() == 3);
    lan.join(LEARNER, &url);

    let leader = lan.leader();
    lan.net().cut_both(leader, LEARNER);

    lan.wait_for_log(leader, "moving the leadership to");
    lan.cli(LEARNER).retry("put lamp on");
}
