//! Starts from a data directory of version 0.3.0, whose database has no digests.
//! `tests/data/README.md` lists its contents.

#![cfg(all(target_pointer_width = "64", target_endian = "little"))]

use std::fs;

use test_support::{Cli, Server, assert_contains, repo_path, require};

use super::card::Card;
use super::fixture::{DAMAGED, assert_never_damaged, check_store};

/// What `solder endpoint hashkv` of version 0.3.0 reports for the sample.
const RELEASED_HASH: u32 = 2_588_532_491;

fn unpack_sample() -> Server {
    require::solder();
    if rustix::param::page_size() != 4096 {
        require::missing_kernel_feature("4 KiB pages");
    }

    let server = Server::new().args("--name=kitchen");
    let archive = repo_path("tests/data/0.3.0/data.tar.gz");
    Cli::new().program("tar").current_dir(server.dir()).ok(["-xzf", archive.to_str().unwrap()]);
    server
}

#[test]
#[ignore = "needs 4 KiB pages"]
fn released_data_is_complete_and_passes_the_check() {
    let mut server = unpack_sample();

    for _ in 0..2 {
        server.start();
        let cli = server.cli();
        assert_eq!(cli.ok("get app/ --prefix --print-value-only"), "40\nyes\nyes\n");
        assert_eq!(cli.ok("role list"), "reader\n");
        assert_eq!(check_store(server.address()).unwrap()["hash"], RELEASED_HASH);
        assert_never_damaged(server.address());
        server.terminate();
    }
}

#[test]
#[ignore = "needs 4 KiB pages"]
fn the_first_check_finds_damage_from_before_the_upgrade() {
    let mut server = unpack_sample();
    Card(server.data_dir()).flip_in_database(&"x".repeat(10_000));

    server.spawn();

    server.wait_for_condition(DAMAGED);
}

#[test]
#[ignore = "needs 4 KiB pages"]
fn data_that_cannot_be_upgraded_stays_unchanged_while_the_server_reports_why() {
    let mut server = unpack_sample();
    let card = Card(server.data_dir());
    let before = card.image();
    let obstacle = server.data_dir().join("member.toml.new");
    fs::create_dir(&obstacle).unwrap();

    server.spawn();
    let condition = server.wait_for_condition(DAMAGED);
    assert_contains(condition["details"].as_str().unwrap(), "cannot upgrade the data");
    assert!(server.terminate().success());
    assert!(card.image() == before, "the files have changed");

    fs::remove_dir(obstacle).unwrap();
    server.start();
    assert_eq!(check_store(server.address()).unwrap()["hash"], RELEASED_HASH);
}
