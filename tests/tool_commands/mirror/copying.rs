//! `solder mirror` copies every change of a prefix exactly once, keeps transactions whole, and
//! deletes no key that another client has written at the target cluster.
//!
//! A mirror first *compares* both sides and writes the differences. Then it follows the source's
//! changes. It stores a *checkpoint* at the target, from which the next run replays the changes
//! that it has missed. The tests mirror the prefix `s/`, and run the command at the target.

use serde_json::{Value, json};
use test_support::{Server, assert_contains, assert_fields, golden, wait};

use super::{
    Batch, NO_LEASE, client_url, compact_history, mirror_once_with_flags, mirrored_keys,
    spawn_mirror, wait_for_event,
};
use crate::cli::access::{create_token_for_prefix, start_kitchen_board};
use crate::cli::inspect::{
    line_containing, status_condition_details, wait_for_end_of_condition, wait_for_status_condition,
};

#[track_caller]
fn wait_for_value(server: &Server, key: &str, value: &str) {
    wait::until(&format!("{key} is {value}"), || {
        let kvs = server.client().get(key.as_bytes()).unwrap().kvs;
        kvs.first().is_some_and(|kv| kv.value == value.as_bytes())
    });
}

/// Writes several pages of keys below `s/many/`, and a value that just fits in a request.
fn write_many_keys(server: &Server) {
    let mut client = server.client();
    for batch in 0..3 {
        let dir = format!("s/many/{batch}");
        Batch { dir: &dir, key_count: 128, value: "x", lease: NO_LEASE }.put(&mut client).unwrap();
    }
    // By default, a request may have 1,572,864 bytes (1.5 MiB).
    client.put(b"s/many/largest", &vec![b'x'; 1_572_000]).unwrap();
}

/// To know which keys it may delete, the mirror records in its checkpoint the ranges of target
/// revisions that other clients wrote. It keeps at most 32 ranges, and this count exceeds that.
const UPDATES: i64 = 40;

#[test]
#[ignore = "slow"]
fn resumes_from_its_checkpoint_and_compares_again_after_a_compaction() {
    let source = Server::new().started();
    let target = Server::new().started();
    write_many_keys(&source);

    check_copying_and_following(&source, &target);
    check_replay_of_missed_changes(&source, &target);
    check_comparison_after_compaction(&source, &target);
}

fn check_copying_and_following(source: &Server, target: &Server) {
    // Two mirrors may run concurrently.
    let mirrors = [spawn_mirror(source, target), spawn_mirror(source, target)];
    for mirror in &mirrors {
        wait_for_event(mirror, "synced");
    }
    assert!(mirrored_keys(source) == mirrored_keys(target));

    // Alternate between mirrored changes and the target's own writes.
    target.cli().ok("put s/own kept");
    for update in 0..UPDATES {
        source.client().put(b"s/a", update.to_string().as_bytes()).unwrap();
        wait_for_value(target, "s/a", &update.to_string());
        target.client().put(b"other", b"").unwrap();
    }

    // Dropping a process kills it.
    drop(mirrors);
}

/// Changes the source while no mirror runs, and then starts one.
fn check_replay_of_missed_changes(source: &Server, target: &Server) {
    source.cli().ok("del --prefix s/many/");
    for key in ["s/a", "s/a", "s/b", "s/c"] {
        source.cli().ok(["put", key, "1"]);
    }
    let mirror = spawn_mirror(source, target);
    wait_for_value(target, "s/c", "1");
    assert_eq!(mirrored_keys(target), "s/a=1 s/b=1 s/c=1 s/own=kept");
    // The version counts the puts of a key, so each put of `s/a` was copied exactly once.
    assert_eq!(target.client().get(b"s/a").unwrap().kvs[0].version, UPDATES + 2);
    assert!(mirror.terminate().is_success());
}

/// Without the source's history, a new mirror writes only the differences.
fn check_comparison_after_compaction(source: &Server, target: &Server) {
    source.cli().ok("del s/a");
    source.cli().ok("put s/b 2");
    compact_history(source);
    let mirror = spawn_mirror(source, target);
    assert_fields(&wait_for_event(&mirror, "compared"), &json!({"written": 1, "deleted": 1}));
    assert_eq!(mirrored_keys(target), "s/b=2 s/c=1 s/own=kept");

    // The comparison also warns about the key that only the target has.
    let stderr = mirror.wait_for_stderr(|text| text.contains("s/own") && text.ends_with('\n'));
    golden::assert_message("warning", line_containing(&stderr, "s/own"));
}

#[test]
#[ignore = "slow"]
fn the_status_of_the_target_reports_a_lost_source() {
    let mut source = Server::new().started();
    let target = Server::new().started();
    let mirror = spawn_mirror(&source, &target);
    wait_for_event(&mirror, "synced");

    source.kill();

    let condition = wait_for_status_condition(&target.cli(), "task-failed");
    assert_contains(condition["details"].as_str().unwrap(), "mirror of \"s/\"");
}

#[test]
#[ignore = "slow"]
fn the_status_of_the_target_reports_a_silent_mirror() {
    let source = Server::new().started();
    let target = Server::new().started();
    let push = format!("mirror {} --to --prefix=s/ -w json", client_url(&target));
    let start_mirror = || {
        let mirror = source.cli().spawn(&push);
        wait_for_event(&mirror, "synced");
        wait_for_end_of_condition(&target.cli(), "mirror-silent");
        mirror
    };
    // This saves waiting for the lease to expire.
    let expire_lease = || {
        let checkpoint = target.client().get(b"solder/mirror/s/").unwrap().kvs.remove(0).value;
        let checkpoint: Value = serde_json::from_slice(&checkpoint).unwrap();
        target.cli().ok(format!("lease revoke {:x}", checkpoint["lease"].as_i64().unwrap()));
    };

    for _ in 0..2 {
        drop(start_mirror());
        expire_lease();
        let condition = wait_for_status_condition(&target.cli(), "mirror-silent");
        assert_eq!(condition["subject"], r#"mirror of "s/""#);
    }

    // Nobody expects a mirror back after its last copy.
    source.cli().ok(format!("{push} --once"));
    assert_eq!(status_condition_details(&target.cli(), "mirror-silent"), None);
}

#[test]
#[ignore = "slow"]
fn transactions_stay_whole_while_a_mirror_catches_up() {
    let source = Server::new().started();
    let target = Server::new().started();

    // Store a checkpoint, so that the next mirror replays changes instead of comparing.
    source.cli().ok("put s/first ''");
    wait_for_event(&spawn_mirror(&source, &target), "synced");

    let value = "x".repeat(2000);
    for batch in 0..20 {
        let dir = format!("s/{batch}");
        Batch { dir: &dir, key_count: 100, value: &value, lease: NO_LEASE }
            .put(&mut source.client())
            .unwrap();
    }
    let _mirror = spawn_mirror(&source, &target);
    wait_for_value(&target, "s/19/99", &value);

    for batch in 0..20 {
        let kvs = target.client().get_prefix(format!("s/{batch}/").as_bytes()).unwrap().kvs;
        assert_eq!(kvs.len(), 100, "batch {batch}");
        assert!(kvs.iter().all(|kv| kv.mod_revision == kvs[0].mod_revision), "batch {batch}");
    }
}

#[test]
#[ignore = "slow"]
fn existing_keys_at_the_target_need_merge_or_overwrite() {
    let source = Server::new().started();
    let target = Server::new().started();
    source.cli().ok("put s/a 1");
    target.cli().ok("put s/own 2");

    golden::assert_message(
        "no flag",
        &target.cli().fails(mirror_once_with_flags(&source, "--prefix=s/")),
    );

    // After a merge, a key that both sides had belongs to the mirror. The target's own key stays.
    source.cli().ok("put s/both 3");
    target.cli().ok("put s/both 3");
    let merged = target.cli().run(mirror_once_with_flags(&source, "--prefix=s/ --merge"));
    assert!(merged.is_success() && merged.stderr.is_empty(), "{merged:?}");
    source.cli().ok("del s/both");
    target.cli().ok(mirror_once_with_flags(&source, "--prefix=s/"));
    assert_eq!(mirrored_keys(&target), "s/a=1 s/own=2");

    let result = target.cli().json(mirror_once_with_flags(&source, "--prefix=s/ --overwrite"));
    assert_fields(&result, &json!({"written": 0, "deleted": 1}));
    assert_eq!(mirrored_keys(&target), "s/a=1");
}

#[test]
#[ignore = "slow"]
fn an_access_token_for_the_prefix_is_enough_in_both_directions() {
    let local = Server::new().started();
    let remote = start_kitchen_board();
    let token = create_token_for_prefix(&remote, "s/");
    let cli = local.cli();
    cli.ok("put s/out/a 1");
    remote.cli().ok("put s/in/b 2");

    // The token is a URL for `remote`. With `--to`, that URL is the target instead of the source.
    cli.ok(["mirror", "--to", &token, "--once", "--prefix=s/out/"]);
    cli.ok(["mirror", &token, "--once", "--prefix=s/in/"]);
    assert_eq!(mirrored_keys(&local), "s/in/b=2 s/out/a=1");
    assert_eq!(mirrored_keys(&remote), "s/in/b=2 s/out/a=1");

    // The first run above mirrored `s/out/` to `remote`, so mirroring it back would form a cycle.
    // The mirror detects that from the checkpoint on `remote`, which the token can also read.
    let stderr = cli.fails(["mirror", &token, "--once", "--prefix=s/out/", "--overwrite"]);
    golden::assert_message("cycle", &stderr);

    // This prefix is outside the token's prefix.
    let stderr = cli.fails(["mirror", &token, "--once", "--prefix=t/"]);
    assert_contains(&stderr, "permission denied");
    assert!(!stderr.contains("/access/"), "the error shows the token's URL: {stderr}");
}
