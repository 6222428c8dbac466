//! The founder, which is the first board to register with a discovery URL, crashes, moves or loses
//! its disk while the cluster forms. One URL must never lead to two clusters.
//!
//! The founder creates the cluster and admits the other boards. The cluster accepts no writes until
//! it has the number of members that the URL was created for.
//!
//! Each board is a real server on a simulated LAN. Board 0 is `n1` at 10.77.0.1, board 1 is `n2`,
//! and so on.

use std::net::Ipv4Addr;
use std::time::Duration;
use std::{fs, thread};

use test_support::wait;

use crate::cluster::joining::fixture::log::CREATING_CLUSTER;
use crate::cluster::joining::fixture::{LanFixture, Voters, discovery_token};

const LOG_WAITING_FOR_FOUNDER: &str = "waiting for board n1";
const LOG_FOUNDER_HAD_OTHER_KEY: &str = "this board's address and a different key";
const LOG_NEW_TOKEN_ADVICE: &str = "If its data is lost, run `solder discovery new`";

fn clusters_founded_by(lan: &LanFixture, board: usize) -> usize {
    lan.log(board).matches(CREATING_CLUSTER).count()
}

/// Kills the founder as soon as `has_reached_step` holds for the fixture and the discovery URL. The
/// other boards start while it is down.
fn check_founder_crash(has_reached_step: impl Fn(&LanFixture, &str) -> bool) {
    let mut lan = LanFixture::with_boards(3);
    let url = lan.new_discovery_url_of_size(3);
    lan.spawn_joining([0], &url);
    wait::until("the founder reaches the step", || has_reached_step(&lan, &url));
    lan.kill(0);

    // Give the other boards time to do something wrong.
    lan.spawn_joining([1, 2], &url);
    thread::sleep(Duration::from_millis(500));
    let put = lan.client(1).with_timeout(Duration::from_millis(200)).put(b"early", b"");
    assert!(put.is_err(), "a board accepted a write without the founder");

    lan.spawn(0);
    lan.assert_one_healthy_cluster(Voters(3));
    assert_eq!(clusters_founded_by(&lan, 1), 0);
    assert_eq!(clusters_founded_by(&lan, 2), 0);
}

#[test]
#[ignore = "needs root"]
fn the_founder_crashes_after_registering() {
    check_founder_crash(|lan, url| lan.registration_count(url) == 1);
}

#[test]
#[ignore = "needs root"]
fn the_founder_crashes_while_creating_the_cluster() {
    check_founder_crash(|lan, _| clusters_founded_by(lan, 0) == 1);
}

#[test]
#[ignore = "needs root"]
fn the_founder_crashes_while_waiting_for_the_others() {
    check_founder_crash(|lan, _| {
        // The founder has elected itself. A leader ID of 0 means that there is no leader.
        lan.status(0).is_some_and(|status| status.leader != 0 && status.leader == status.id)
    });
}

/// The founder deletes `formation.toml` once the cluster is formed, but a power cut can undo that.
/// The founder must not wait for the original number of boards again. The file holds the URL's
/// token, secret and size.
#[test]
#[ignore = "needs root"]
fn the_founder_ignores_a_leftover_formation_file() {
    let mut lan = LanFixture::with_boards(3);
    let url = lan.new_discovery_url_of_size(3);
    lan.spawn_joining(0..3, &url);
    lan.assert_one_healthy_cluster(Voters(3));
    let founder = (0..3).find(|&board| clusters_founded_by(&lan, board) == 1).unwrap();
    let remaining = (founder + 1) % 3;
    let removed = (founder + 2) % 3;

    // As in etcd, this fails until the members have been connected for a while.
    lan.cli(founder).retry(format!("member remove {:x}", lan.id(removed)));

    lan.kill(founder);
    let file = lan.tls_dir(founder).join("formation.toml");
    assert!(!file.exists());
    let token = discovery_token(&url);
    let (_, secret) = url.split_once('#').unwrap();
    fs::write(&file, format!("token = {token:?}\nsecret = {secret:?}\nsize = 3\n")).unwrap();
    lan.spawn(founder);

    // The leader keeps an even number of voters as long as all of them are online.
    lan.assert_one_healthy_cluster_of(&[founder, remaining], Voters(2));
    wait::until("the file is deleted", || !file.exists());
}

/// The service still has the founder's old address, but its host name resolves to the new one.
#[test]
#[ignore = "needs root"]
fn boards_find_a_founder_whose_address_has_changed() {
    let mut lan = LanFixture::with_boards(3);
    lan.update_hosts_files();
    let url = lan.new_discovery_url_of_size(3);
    lan.spawn_joining([0], &url);
    lan.wait_for_log(0, CREATING_CLUSTER);

    lan.move_board(0, Ipv4Addr::new(10, 77, 0, 101));
    lan.update_hosts_files();
    lan.spawn_joining([1, 2], &url);

    lan.assert_one_healthy_cluster(Voters(3));
}

/// No board can know whether others have joined the lost cluster, so none may found another one.
#[test]
#[ignore = "needs root"]
fn boards_need_a_new_url_if_the_founder_loses_its_disk() {
    let mut lan = LanFixture::with_boards(3);
    let url = lan.new_discovery_url_of_size(3);
    lan.spawn_joining([0], &url);
    lan.wait_for_log(0, CREATING_CLUSTER);
    lan.kill(0);
    lan.wipe(0);

    // All boards keep waiting, and log why.
    lan.spawn_joining([1], &url);
    lan.wait_for_log(1, LOG_WAITING_FOR_FOUNDER);
    lan.spawn(0);
    lan.wait_for_log(0, LOG_FOUNDER_HAD_OTHER_KEY);
    lan.spawn_joining([2], &url);
    lan.wait_for_log(2, LOG_NEW_TOKEN_ADVICE);
    for board in &mut lan.boards {
        assert_eq!(board.exit_status(), None);
    }
    // The log survives the wipe, so it still shows the cluster that board 0 founded before.
    assert_eq!([0, 1, 2].map(|board| clusters_founded_by(&lan, board)), [1, 0, 0]);

    let new_url = lan.new_discovery_url_of_size(3);
    lan.kill_all();
    lan.spawn_joining(0..3, &new_url);
    lan.assert_one_healthy_cluster(Voters(3));
}
