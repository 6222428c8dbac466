//! `put`, `get`, `del` and `ls` against a real server. `etcdctl.rs` covers the options that etcdctl
//! also has, so these tests are mostly about Solder's additions.
//!
//! A new store is at revision 1, and each write adds one. `--if-rev` compares the revision at which
//! the key was last changed.

use std::process::Stdio;

use test_support::golden::assert_message;
use test_support::{Server, assert_contains};

use super::helpers::txn_input;
use super::inspect::current_revision;

#[test]
fn a_conditional_write_applies_only_if_its_condition_holds() {
    let server = Server::new().started();
    let cli = server.cli();
    assert_eq!(cli.ok("put k 1 --if-absent"), "OK\n");
    assert_eq!(current_revision(&cli), 2);

    // Each error reports the key's current value and revision.
    for command in ["put k 2 --if-absent", "put k 2 --if-value 0", "del k --if-rev 1"] {
        assert_message(command, &cli.fails(command));
    }

    assert_eq!(cli.ok("put k 2 --if-value 1 --prev-kv"), "OK\nk\n1\n");
    assert_eq!(cli.ok("put k 3 --if-rev 3"), "OK\n");
    assert_eq!(cli.ok("del k --if-value 3 --prev-kv"), "1\nk\n3\n");
    assert_message("deleted key", &cli.fails("del k --if-value 3"));
}

#[test]
fn put_in_order_creates_ascending_keys() {
    let server = Server::new().started();
    let cli = server.cli();

    let mut keys = Vec::new();
    for _ in 0..5 {
        keys.push(cli.ok("put --in-order /jobs x").trim().to_owned());
    }

    assert!(keys.is_sorted(), "{keys:?}");
    assert!(keys.iter().all(|key| key.starts_with("/jobs/0")), "{keys:?}");
    assert_eq!(Vec::from_iter(cli.ok("ls /jobs").lines()), keys);
}

#[test]
#[ignore = "slow"]
fn ls_shows_keys_as_a_tree() {
    let server = Server::new().started();
    let cli = server.cli();
    for key in ["a", "a/b", "/c/d/e", "/c/f", "/c/d", "/jobs/1"] {
        cli.ok(["put", key, "v"]);
    }

    // A name that ends in `/` is a directory. `a` is both a key and a directory, so it appears
    // twice.
    assert_eq!(cli.ok("ls"), "/c/\n/jobs/\na\na/\n");
    assert_eq!(cli.ok("ls /c"), "/c/d\n/c/d/\n/c/f\n");
    assert_eq!(cli.ok("ls -r /c/"), "/c/d\n/c/d/e\n/c/f\n");
    assert_eq!(cli.ok("ls /none"), "");
}

#[test]
#[ignore = "slow"]
fn a_key_that_ends_in_a_slash_hides_no_other_keys() {
    let server = Server::new().started();
    let cli = server.cli();
    for key in ["/", "/x", "a/", "a/b", "a/c/", "a/c/d"] {
        cli.ok(["put", key, "v"]);
    }

    assert_eq!(cli.ok("ls"), "/\n/x\na/\n");
    assert_eq!(cli.ok("ls a"), "a/\na/b\na/c/\n");
    assert_eq!(cli.ok("ls -r"), "/\n/x\na/\na/b\na/c/\na/c/d\n");
}

#[test]
#[ignore = "slow"]
fn ls_reads_a_tree_of_several_pages() {
    let server = Server::new().started();
    let cli = server.cli();
    // `ls` reads 500 keys per request. With three directories of 400 keys, a page ends inside a
    // directory. The batches stay below the limit of 128 operations in a transaction.
    let mut keys = Vec::new();
    for number in 0..1200 {
        let directory = number / 400;
        keys.push(format!("/t/{directory:02}/{number:04}"));
    }
    for batch in keys.chunks(100) {
        let puts: String = batch.iter().map(|key| format!("put {key} v\n")).collect();
        server.cli().stdin(txn_input(&puts)).ok("txn");
    }

    assert_eq!(cli.ok("ls /t"), "/t/00/\n/t/01/\n/t/02/\n");
    assert_eq!(Vec::from_iter(cli.ok("ls -r").lines()), keys);
}

#[test]
fn a_value_may_contain_any_byte() {
    let server = Server::new().started();
    let value: Vec<u8> = (0..=255).collect();

    server.cli().stdin(&value).ok("put bytes");

    // `Cli::ok` would convert the binary output to text.
    let output = server.cli().command("get bytes --print-value-only").output().unwrap();
    assert_eq!(output.stdout, [value, b"\n".to_vec()].concat());
}

#[test]
fn put_with_a_ttl_attaches_a_new_lease() {
    let server = Server::new().started();
    let cli = server.cli();

    cli.ok("put brief v --ttl 90s");

    let leases = cli.ok("lease list");
    let lease_id = leases.lines().nth(1).unwrap();
    assert_contains(&cli.ok(["lease", "timetolive", lease_id, "--keys"]), "TTL(90s)");
    cli.ok(["lease", "revoke", lease_id]);
    assert_eq!(cli.ok("get brief"), "");
}

#[test]
fn a_rejected_put_with_a_ttl_leaves_no_lease() {
    let server = Server::new().started();

    server.cli().fails("put missing v --ttl 90s --if-value x");

    assert_eq!(server.cli().ok("lease list"), "found 0 leases\n");
}

#[test]
#[ignore = "slow"]
fn rejects_a_value_that_is_too_large() {
    let server = Server::new().started();

    // By default, a request may have 1.5 MiB, which is printed as 1.6 MB.
    let stderr = server.cli().stdin("x".repeat(12_000_000)).fails("put k");

    // The server's error may arrive before the client has sent the whole request. Otherwise the
    // connection breaks, and the client explains the limit itself.
    let has_server_error = stderr.contains("request is too large");
    let has_sizes = stderr.contains("12 MB") && stderr.contains("1.6 MB");
    assert!(has_server_error || has_sizes, "{stderr}");

    // The server reads all of a request that is only slightly too large.
    let stderr = server.cli().stdin("x".repeat(1_600_000)).fails("put k");
    assert!(stderr.contains("max-request-bytes"), "{stderr}");
}

/// This happens in `solder get ... | head`.
#[test]
#[ignore = "slow"]
fn exits_quietly_when_standard_output_is_closed() {
    let server = Server::new().started();
    // The output must be larger than a pipe's buffer of 64 KiB.
    for n in 0..60 {
        server.cli().ok(["put", &format!("k{n}"), &"v".repeat(2000)]);
    }

    let mut command = server.cli().command("get k --prefix");
    let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    drop(child.stdout.take());
    let output = child.wait_with_output().unwrap();

    assert_eq!(output.status.code(), Some(1));
    assert_eq!(output.stderr, b"");
}
