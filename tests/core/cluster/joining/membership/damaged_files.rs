//! Boards that start with a damaged key, certificate or `member.toml`.
//!
//! Each board is a real server on a simulated LAN. The number of voters stays odd, so two boards
//! have one voter.

use std::fs;

use test_support::{assert_contains, wait};

use crate::cluster::joining::fixture::{LanFixture, Voters};

const LAMP: &str = "gpio = 'simulated'\ndevices.lamp = { line = 'GPIO17', direction = 'output' }\n";

fn start_cluster(boards: usize) -> (LanFixture, String) {
    let mut lan = LanFixture::with_boards(boards);
    let url = lan.start_first_board_and_invite(&[]);
    lan.spawn_joining(1..boards, &url);
    lan.assert_one_healthy_cluster(Voters::default_for(boards));
    (lan, url)
}

fn erase(lan: &LanFixture, board: usize, files: &[&str]) {
    for file in files {
        fs::write(lan.data_dir(board).join(file), [0; 200]).unwrap();
    }
}

fn read_ca(lan: &LanFixture, board: usize) -> [Vec<u8>; 2] {
    ["ca.crt", "ca.key"].map(|name| fs::read(lan.tls_dir(board).join(name)).unwrap())
}

#[test]
#[ignore = "needs root"]
fn a_board_runs_its_devices_alone_and_repairs_its_ca_when_its_peers_return() {
    let (mut lan, url) = start_cluster(3);
    let ca = read_ca(&lan, 0);
    let config = lan.dir(0).join("solder.toml");
    fs::write(&config, LAMP).unwrap();
    lan.kill_all();

    erase(&lan, 0, &["tls/ca.crt", "tls/ca.key"]);
    let damaged = read_ca(&lan, 0);
    lan.spawn_with(0, &["--config-file", config.to_str().unwrap(), "--discovery", &url]);
    lan.cli(0).retry("gpio set n1/lamp on");
    assert_eq!(read_ca(&lan, 0), damaged);

    lan.spawn(1);
    lan.spawn(2);
    wait::until("the CA is repaired", || read_ca(&lan, 0) == ca);
    lan.assert_one_healthy_cluster(Voters(3));
}

#[test]
#[ignore = "needs root"]
fn a_voter_and_a_learner_repair_each_other() {
    let (mut lan, _) = start_cluster(2);

    for board in [0, 1] {
        let id = lan.id(board);
        lan.stop(board);
        erase(&lan, board, &["tls/ca.crt", "tls/member.crt", "member.toml"]);
        lan.restart(board);

        lan.assert_one_healthy_cluster(Voters(1));
        assert_eq!(lan.id(board), id);
    }
    assert!(!lan.tls_dir(1).join("ca.key").exists());
}

#[test]
#[ignore = "needs root"]
fn the_only_voter_keeps_its_data_and_ca_after_losing_its_key() {
    let mut lan = LanFixture::with_boards(2);
    lan.start_first_board_and_invite(&[]);
    let ca = read_ca(&lan, 0);
    lan.kill(0);

    erase(&lan, 0, &["tls/member.key"]);
    lan.spawn(0);
    assert_contains(&lan.wait_for_exit_error(0), "--force-new-cluster");

    lan.start_with(0, &["--force-new-cluster"]);
    let url = lan.invite(0, &[]);
    lan.join(1, &url);
    lan.assert_one_healthy_cluster(Voters(1));
    assert_eq!(read_ca(&lan, 0), ca);
}
