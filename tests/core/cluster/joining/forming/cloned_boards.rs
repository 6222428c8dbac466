//! Boards that look alike, because their SD cards are copies or their hardware IDs are equal.
//!
//! Boards that start with the same discovery URL register with a discovery service, and form a
//! cluster. A board creates its private key before it registers, and the key identifies it. Its
//! hardware ID comes from its MAC address.
//!
//! Each board is a real server on a simulated LAN. The number of voters stays odd, so two boards
//! have one voter.

use std::fs;

use test_support::{Cli, wait};

use crate::cluster::joining::fixture::{LanFixture, Voters, assert_golden, log};

const LOG_KEY_REPLACED: &str = "was copied from another board";
const LOG_MEMBER_MOVED: &str = "has the data of a member that ran on another board";

fn copy_data_dir(lan: &LanFixture, from: usize, to: usize) {
    Cli::new().program("cp").ok(format!("-a {:?} {:?}", lan.data_dir(from), lan.data_dir(to)));
}

/// Runs board 0 just long enough to create its key, but not to register.
fn boot_once_without_service(lan: &mut LanFixture, url: &str) {
    lan.discovery_service.kill();
    lan.spawn_joining([0], url);
    lan.wait_for_log(0, log::DISCOVERY_UNREACHABLE);
    lan.kill(0);
    lan.start_discovery_service();
}

/// None of these boards may be mistaken for another board that has lost its data.
#[test]
#[ignore = "needs root"]
fn boards_with_equal_host_names_and_mac_addresses_form_a_cluster() {
    let mut lan = LanFixture::with_host_names(&["same"; 3]);
    for board in lan.all() {
        lan.net().add_interface_with_mac(board, "00:11:22:33:44:55");
    }

    let url = lan.new_discovery_url_of_size(3);
    lan.spawn_joining(0..3, &url);

    // This also checks that the members have different names.
    lan.assert_one_healthy_cluster(Voters(3));
}

#[test]
#[ignore = "needs root"]
fn a_board_replaces_a_copied_key_unless_it_belongs_to_a_member() {
    let mut lan = LanFixture::with_boards(3);
    let url = lan.new_discovery_url_of_size(3);
    boot_once_without_service(&mut lan, &url);

    copy_data_dir(&lan, 0, 1);
    copy_data_dir(&lan, 0, 2);
    lan.spawn_joining(0..3, &url);

    lan.assert_one_healthy_cluster(Voters(3));
    // Boards 1 and 2 notice that the key was created on other hardware, and create their own keys.
    let has_new_key = [0, 1, 2].map(|board| lan.log(board).contains(LOG_KEY_REPLACED));
    assert_eq!(has_new_key, [false, true, true]);

    // With a member's SD card, another board continues as that member, and logs a warning.
    lan.kill(1);
    lan.kill(2);
    lan.wipe(2);
    copy_data_dir(&lan, 1, 2);
    lan.spawn(2);
    lan.wait_for_log(2, LOG_MEMBER_MOVED);
    lan.wait_until_serving(2);
}

#[test]
#[ignore = "needs root"]
fn rejects_a_copied_key_that_the_board_cannot_detect_itself() {
    let mut lan = LanFixture::with_boards(2);
    let url = lan.new_discovery_url_of_size(2);
    boot_once_without_service(&mut lan, &url);
    // This file records the hardware on which the key was created. Without it, board 1 cannot tell
    // that its key is a copy, and finds out only because that key has already registered.
    fs::remove_file(lan.tls_dir(0).join("origin.toml")).unwrap();
    copy_data_dir(&lan, 0, 1);
    lan.spawn(0);
    wait::until("the original has registered", || lan.registration_count(&url) >= 1);

    assert_golden("copy", &lan.expect_rejection_and_wipe(1, &["--discovery", &url]));

    // The copy has been wiped, so it creates a new key.
    lan.spawn(1);
    lan.assert_one_healthy_cluster(Voters(1));
}
