//! Starts from the data directories of releases. Up to 0.3.0, the database has no digests.
//! `tests/data/README.md` lists their contents.

#![cfg(all(target_pointer_width = "64", target_endian = "little"))]

use std::fs;

use test_support::{Server, assert_contains};

use super::card::Card;
use super::fixture::{DAMAGED, assert_never_damaged, check_store};
use crate::devices::fixture::{
    output_config, run_fail_safe_with_flags, set_config, unpack_release,
};

/// What `solder endpoint hashkv` of version 0.3.0 reports for the sample.
const RELEASED_HASH: u32 = 2_588_532_491;

fn unpack_sample() -> Server {
    unpack_release("0.3.0/data.tar.gz", "kitchen")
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
        assert_contains(&cli.ok("endpoint hashkv"), &RELEASED_HASH.to_string());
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

fn unpack_outputs(version: &str) -> Server {
    let mut server = unpack_release(&format!("{version}/outputs.tar.gz"), "m0");
    let outputs =
        [("lamp", 17), ("pump", 18), ("heater", 22)].map(|(name, line)| output_config(name, line));
    set_config(&mut server, &format!("gpio = 'simulated'\n{}", outputs.concat()));
    server
}

#[track_caller]
fn assert_guarded(server: &Server) {
    assert_eq!(run_fail_safe_with_flags(server, "--list-guards"), "limit heater\noff pump\n");
    server.cli().retry("gpio set m0/lamp on");
    assert_contains(&server.cli().fails("gpio set m0/heater on"), "m0/lamp");
    assert_eq!(server.cli().ok("gpio get m0/pump"), "off\n");
}

#[test]
#[ignore = "needs 4 KiB pages"]
fn every_release_keeps_its_outputs_limits_and_overrides() {
    for (version, has_guards) in
        [("0.2.0", false), ("0.3.0", true), ("0.4.0", true), ("0.5.0", true), ("0.6.0", true)]
    {
        let mut server = unpack_outputs(version).started();

        server.cli().wait_for("gpio get m0/lamp", |stdout| stdout == "on\n");
        server.cli().retry("service resolve web");
        if has_guards {
            assert_guarded(&server);
        }
        assert_never_damaged(server.address());
        server.terminate();
    }
}

/// Each obstacle leaves the files as a power cut before that write would.
#[test]
#[ignore = "needs 4 KiB pages"]
fn limits_and_overrides_apply_at_each_step_of_the_conversion() {
    let mut server = unpack_outputs("0.4.0");

    for file in ["member.toml", "past/guards.json"] {
        let obstacle = server.data_dir().join(format!("{file}.new"));
        fs::create_dir(&obstacle).unwrap();
        server.spawn();
        assert_guarded(&server);
        server.kill();
        fs::remove_dir(obstacle).unwrap();
    }

    server.start();
    assert_guarded(&server);
    assert_never_damaged(server.address());
    assert!(
        fs::read(server.data_dir().join("past/guards.json")).unwrap().starts_with(b"# checksum")
    );
}
