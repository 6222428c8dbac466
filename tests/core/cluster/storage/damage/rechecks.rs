//! Only a failed check condemns a database, and a single board salvages itself if it can prove that
//! it has lost nothing but history.

use std::fs;

use serde_json::json;
use test_support::client::{b64, number};
use test_support::fault::CRASH_AT;
use test_support::{Cli, Server, assert_contains, require, wait};

use super::card::Card;
use super::fixture::{
    CARD_FAILING, DAMAGED, NOTE, NOTE_KEY, REPAIRED, SETTINGS_PREFIX, assert_never_damaged,
    assert_writable, check_in_service, check_store, flush_settings, put_settings, read_local,
    settings, start_cluster_with, wait_until_intact,
};
use crate::cluster::helpers::requests::{next_message, open_watch};

/// The server logs this after each recheck that has failed.
pub(super) const RECHECK_FAILED: &str = "the database is still unusable";

const OUTDATED: &str = "an-outdated-value";

/// An ID that a test can find in the database.
const LEASE: i64 = i64::from_be_bytes(*b"\0leasing");

/// Starts a board with the settings, history, a lease and a user in its database.
fn start(server: Server) -> (Server, Card) {
    require::solder();
    let server = server.args("--bcrypt-cost=4").started();
    let card = Card(server.data_dir());
    let cli = server.cli();
    cli.ok(["put", NOTE_KEY, OUTDATED]);
    cli.ok("user add gardener:secret");
    server
        .client()
        .call("/v3/lease/grant", &json!({"ID": LEASE.to_string(), "TTL": "600"}))
        .unwrap();
    cli.ok(format!("put guest in --lease={LEASE:x}"));

    put_settings(server.address());
    flush_settings(server.address(), &card);
    cli.ok("put alarm only-in-the-wal");
    wait::until("the first check", || server.metric("solder_storage_checks_total") >= Some(1.0));
    (server, card)
}

#[track_caller]
fn wait_until_complete(server: &Server) {
    wait::until_ok(wait::TIMEOUT, || check_in_service(server.address()));
    assert_eq!(read_local(server.address(), SETTINGS_PREFIX).unwrap(), settings());

    let cli = server.cli();
    assert_eq!(cli.ok("get alarm --print-value-only"), "only-in-the-wal\n");
    assert_contains(&cli.ok(format!("lease timetolive {LEASE:x} --keys")), "guest");
    assert_contains(&cli.ok("user list"), "gardener");
    cli.ok("put tick 1");
}

/// Makes the board notice its damage, unless a check in the background has done so.
fn check(server: &Server) {
    let _ = check_store(server.address());
}

fn allow_read_errors(server: &mut Server) {
    require::preloading();
    require::programs(&["cc"]);
    fs::write(server.path("reads.c"), include_str!("read_errors.c")).unwrap();

    let dir = format!("-DDIR=\"{}\"", server.dir().display());
    let cc = Cli::new().program("cc").current_dir(server.dir());
    cc.ok(["-shared", "-fPIC", dir.as_str(), "-o", "reads.so", "reads.c"]);
    let library = server.path("reads.so");
    server.set_env("LD_PRELOAD", library.to_str().unwrap());
}

fn fail_one_read(server: &Server) {
    fs::write(server.path("fail-once"), "").unwrap();
    check(server);
    assert!(!server.path("fail-once").exists());
}

#[test]
#[ignore = "slow"]
fn a_single_board_serves_again_after_read_errors() {
    let mut server = Server::new();
    allow_read_errors(&mut server);
    let (mut server, card) = start(server);

    fail_one_read(&server);
    wait_until_complete(&server);

    server.kill();
    fs::write(server.path("fail"), "").unwrap();
    server.spawn();
    server.wait_for_log(RECHECK_FAILED);
    fs::remove_file(server.path("fail")).unwrap();

    wait_until_complete(&server);
    assert_never_damaged(server.address());
    assert!(!card.set_aside_database().exists());
}

#[test]
#[ignore = "slow"]
fn one_read_error_does_not_replace_a_members_database() {
    let cluster = start_cluster_with(|cluster| {
        for member in [0, 1] {
            allow_read_errors(cluster.server_mut(member));
        }
    });
    cluster.move_leader_to(0);

    for member in [1, 0] {
        fail_one_read(cluster.server(member));
        wait_until_intact(&cluster, member);
        assert_writable(&cluster, member);
        assert_never_damaged(cluster.address(member));
    }
}

#[test]
fn crashes_do_not_condemn_an_intact_database() {
    let (mut server, card) = start(Server::new());
    server.kill();

    fs::write(card.0.join("db/crashes"), [0; 3]).unwrap();
    server.spawn();

    wait_until_complete(&server);
    assert_never_damaged(server.address());
}

#[test]
fn lost_history_counts_as_compacted() {
    let (server, card) = start(Server::new());
    let revision = server.client().put(b"tick", b"0").unwrap();

    card.flip_in_database(OUTDATED);
    check(&server);

    wait_until_complete(&server);
    assert_contains(&server.wait_for_condition(REPAIRED).to_string(), "data.mdb.damaged");
    let create = json!({"key": b64(NOTE_KEY.as_bytes()), "start_revision": "2"});
    let message = next_message(&mut open_watch(server.address(), &create));
    assert!(number(&message["result"]["compact_revision"]).unwrap() >= revision, "{message}");
}

#[test]
fn a_compaction_finds_a_hidden_key_and_the_salvage_keeps_the_history() {
    let (server, card) = start(Server::new());
    let mut client = server.client();
    let revision = client.put(b"tick", b"0").unwrap();

    // Only the index ends a key with zeros.
    card.flip_in_database("settings/200\0\0");
    client.call("/v3/kv/compaction", &json!({"revision": "2"})).unwrap();

    server.wait_for_condition(REPAIRED);
    wait_until_complete(&server);
    server.cli().ok(format!("get tick --rev={}", revision - 1));
}

#[test]
fn flipped_bits_in_an_overwritten_value_a_user_and_a_lease_lose_nothing() {
    let (server, card) = start(Server::new());
    server.cli().ok(["put", NOTE_KEY, NOTE]);

    card.flip_in_database(NOTE);
    card.flip_in_database("gardener");
    card.flip_in_database("leasing");
    check(&server);

    wait_until_complete(&server);
}

#[test]
#[ignore = "slow"]
fn nothing_is_replaced_without_proof_or_without_auto_repair() {
    for (text, auto_repair) in [(NOTE, "true"), (OUTDATED, "false")] {
        let (server, card) = start(Server::new().env("SOLDER_AUTO_REPAIR", auto_repair));
        card.flip_in_database(text);
        check(&server);

        server.wait_for_log(RECHECK_FAILED);
        server.wait_for_condition(DAMAGED);
        assert!(!card.set_aside_database().exists() && !card.0.join("db/salvaged").exists());
    }
}

#[test]
#[ignore = "slow"]
fn a_salvage_survives_a_crash_at_each_step_and_keeps_the_damaged_file() {
    let (mut server, card) = start(Server::new());
    server.kill();
    card.flip_in_database(OUTDATED);
    let damaged = fs::read(card.database()).unwrap();

    for point in ["database created", "salvage set aside", "database salvaged"] {
        server.set_env(CRASH_AT, point);
        server.spawn();
        assert_eq!(server.wait_for_exit().code(), None, "at {point}");
    }

    server.set_env(CRASH_AT, "");
    for _ in 0..2 {
        server.spawn();
        wait_until_complete(&server);
        server.wait_for_condition(REPAIRED);
        assert!(server.conditions(CARD_FAILING).is_empty());
        assert!(server.terminate().success());
        assert!(fs::read(card.set_aside_database()).unwrap() == damaged, "the file has changed");
    }
}
