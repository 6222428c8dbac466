//! Members *move* to new IP addresses, and find each other again by host name or with mDNS. A
//! member that has moved must update its own peer URL in the member list.
//!
//! Each board is a real server on a simulated LAN. Board 0 is `n1` at 10.77.0.1, board 1 is `n2`,
//! and so on. Their `/etc/hosts` files stand in for a router's DNS.

use std::net::Ipv4Addr;
use std::thread;
use std::time::{Duration, Instant};

use test_support::cluster::name;
use test_support::{random, wait};

use crate::cluster::joining::fixture::{InviteUrl, LanFixture, PEER_PORT, Voters};

/// Starts a cluster of three voters, whose invite URL has the host names of all boards.
fn start_with_host_names(boards: usize) -> LanFixture {
    let mut lan = LanFixture::with_boards(boards);
    lan.update_hosts_files();
    let hosts: Vec<_> = (0..boards).map(|board| format!("{}:{PEER_PORT}", name(board))).collect();
    let url = InviteUrl::parse(&lan.start_first_board_and_invite(&[])).with_hosts(&hosts);

    // Restart board 0 with the URL too, so that every board knows the host names.
    lan.kill(0);
    lan.spawn_joining(0..boards, &url);
    lan.assert_one_healthy_cluster(Voters(3));
    lan
}

/// Returns 10.`subnet`.0.`host`. The boards start in subnet 77.
fn ip_in_subnet(subnet: u8, host: usize) -> Ipv4Addr {
    Ipv4Addr::new(10, subnet, 0, host.try_into().unwrap())
}

/// Moves all boards to another subnet, as a new router would.
fn move_all_to_subnet(lan: &mut LanFixture, subnet: u8) {
    for board in lan.all() {
        lan.move_board(board, ip_in_subnet(subnet, 50 - board));
    }
    lan.update_hosts_files();
}

/// Waits until the cluster accepts writes again, and all members know the new addresses.
#[track_caller]
fn assert_recovers(lan: &LanFixture) {
    wait::until("a board accepts a write", || (0..lan.size()).any(|board| can_write(lan, board)));
    lan.assert_one_healthy_cluster(Voters(3));
}

fn can_write(lan: &LanFixture, board: usize) -> bool {
    lan.client(board).with_timeout(Duration::from_secs(3)).put(b"moved", b"").is_ok()
}

#[test]
#[ignore = "needs root"]
fn a_learner_a_follower_and_the_leader_move_in_turn() {
    let mut lan = start_with_host_names(4);
    let leader = lan.newest_leader();
    let learner = (0..4).find(|&board| lan.wait_for_status(board).is_learner).unwrap();
    let follower = (0..4).find(|&board| board != leader && board != learner).unwrap();

    // No member can find the learner at its new address, so the learner must connect to them.
    for (board, host) in [(learner, 101), (follower, 102), (leader, 103)] {
        lan.move_board(board, ip_in_subnet(77, host));
        lan.update_hosts_files();
        assert_recovers(&lan);
    }

    // The members have stored the new addresses.
    lan.kill_all();
    lan.spawn_or_resume_all();
    assert_recovers(&lan);
}

#[test]
#[ignore = "needs root"]
fn all_members_move_while_running() {
    let mut lan = start_with_host_names(3);

    move_all_to_subnet(&mut lan, 78);

    assert_recovers(&lan);
}

/// `resolv.conf` still names the old router, so each lookup takes ten seconds.
#[test]
#[ignore = "needs root"]
fn all_members_move_while_powered_off_and_lose_their_name_server() {
    let mut lan = start_with_host_names(3);

    lan.kill_all();
    move_all_to_subnet(&mut lan, 80);
    for board in lan.all() {
        lan.net().break_name_server(board);
    }
    lan.spawn_or_resume_all();

    assert_recovers(&lan);
}

#[test]
#[ignore = "needs root"]
fn members_without_host_names_find_each_other_with_mdns() {
    let mut lan = LanFixture::with_boards(3);
    // `--discovery mdns` makes the first board announce itself with mDNS.
    lan.start_first_board_and_invite(&["--discovery", "mdns"]);
    let url = lan.invite_for_mdns(0);
    lan.join(1, &url);
    lan.join(2, &url);
    lan.assert_one_healthy_cluster(Voters(3));

    // They move while running. Unlike `move_board`, `change_address` leaves a board without a
    // default route. Only board 1 gets a new route, so mDNS must work both with and without it.
    for board in lan.all() {
        lan.net_mut().change_address(board, ip_in_subnet(78, 70 - board));
    }
    lan.net().add_default_route(1);
    assert_recovers(&lan);

    // They move while powered off.
    lan.kill_all();
    for board in lan.all() {
        lan.net_mut().change_address(board, ip_in_subnet(79, 80 - board));
    }
    lan.spawn_or_resume_all();
    assert_recovers(&lan);
}

#[test]
#[ignore = "needs root"]
fn random_members_move() {
    const DEFAULT_ROUNDS: u64 = 1;
    for _ in 0..random::rounds(DEFAULT_ROUNDS, DEFAULT_ROUNDS) {
        let mut rng = fastrand::Rng::with_seed(random::seed());
        let mut lan = start_with_host_names(4);
        let mut subnet = 77;

        for step in 0..3 {
            let mut moving = lan.all();
            rng.shuffle(&mut moving);
            moving.truncate(rng.usize(1..=4));
            let is_powered_off = rng.u8(..4) == 0;

            // Subnets cannot reach each other, so the boards change subnet only all together.
            if moving.len() == lan.size() {
                subnet += 1;
            }
            if is_powered_off {
                for &board in &moving {
                    lan.kill(board);
                }
            }
            for &board in &moving {
                // Each step has its own range of addresses, so no address is used twice.
                lan.move_board(board, ip_in_subnet(subnet, 20 + 10 * step + board));
            }
            lan.update_hosts_files();
            lan.spawn_or_resume_all();

            assert_recovers(&lan);
        }
    }
}

#[test]
#[ignore = "needs root"]
fn a_peer_url_set_by_hand_stays_until_the_member_moves() {
    let mut lan = start_with_host_names(3);
    let id = lan.id(1);
    let url = "https://n2:2380";
    let has_url = || lan.members(1).iter().any(|member| member.id == id && member.peer_url == url);

    lan.cli(0).ok(format!("member update {id:x} --peer-urls {url}"));
    wait::until("the member has the new peer URL", has_url);

    // A board checks its own addresses every three seconds.
    let start = Instant::now();
    while start.elapsed() < Duration::from_secs(8) {
        assert!(has_url(), "{:?}", lan.members(1));
        thread::sleep(Duration::from_millis(100));
    }

    // The check at the end expects an IP address in every peer URL again.
    lan.move_board(1, ip_in_subnet(77, 101));
    lan.update_hosts_files();
    assert_recovers(&lan);
}
