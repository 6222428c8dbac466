//! `follow` and `follow_prefix`.

use std::fs;

use smol::future::poll_once;
use solder_client::rpc::WatchCreateRequest;
use test_support::{Cluster, Server, wait};

use super::{assert_changes, connect, describe, finish, ok};

#[test]
fn reports_the_current_values_and_then_the_changes() {
    let mut server = Server::new().started();
    let kv = connect(server.address()).kv();
    let mut missing = kv.follow("b");
    assert_changes(&mut missing, &["synced"]);
    let mut prefix = kv.follow_prefix("a/");
    for number in 10..30 {
        ok(kv.put(format!("a/{number}"), "old"));
    }

    // A write between two pages belongs to the changes.
    assert_changes(&mut prefix, &["a/10=old"]);
    ok(kv.put("a/29", "new"));
    for number in 11..30 {
        assert_changes(&mut prefix, &[&format!("a/{number}=old")]);
    }
    assert_changes(&mut prefix, &["synced", "a/29=new"]);

    server.kill();
    server.start();
    ok(kv.delete("a/10"));
    ok(kv.put("b", "1"));
    assert_changes(&mut prefix, &["a/10 deleted"]);
    assert_changes(&mut missing, &["b=1"]);
}

#[test]
fn a_watch_that_is_up_to_date_gets_the_progress_that_it_requests() {
    let server = Server::new().started();
    let client = connect(server.address());
    let mut watch = client.watch(WatchCreateRequest { key: "a".into(), ..Default::default() });
    let created = finish(watch.next()).unwrap();

    watch.request_progress();
    let progress = finish(watch.next()).unwrap();

    assert!(!progress.created && progress.events.is_empty(), "{progress:?}");
    assert_eq!(progress.header, created.header);
}

#[test]
fn reports_only_the_differences_after_a_compaction() {
    let server = Server::new().started();
    let kv = connect(server.address()).kv();
    for key in ["a/changed", "a/deleted", "a/same"] {
        ok(kv.put(key, "1"));
    }
    let mut follow = kv.follow_prefix("a/");
    assert_changes(&mut follow, &["a/changed=1", "a/deleted=1", "a/same=1", "synced"]);

    // The watch starts only at the next call.
    ok(kv.delete("a/deleted"));
    ok(kv.put("a/changed", "2"));
    ok(kv.put("a/changed", "3"));
    server.cli().ok(format!("compaction {}", ok(kv.get("a/changed")).unwrap().revision()));

    assert_changes(&mut follow, &["a/changed=3", "a/deleted deleted", "synced"]);
    ok(kv.put("a/same", "2"));
    assert_changes(&mut follow, &["a/same=2"]);
}

#[test]
fn returns_to_the_values_of_a_restored_backup() {
    let mut server = Server::new().started();
    let cli = server.cli().current_dir(server.dir());
    let kv = connect(server.address()).kv();
    ok(kv.put("a/1", "saved"));
    cli.ok("snapshot save backup");
    let mut follow = kv.follow_prefix("a/");
    assert_changes(&mut follow, &["a/1=saved", "synced"]);
    ok(kv.put("a/1", "lost"));
    ok(kv.put("a/2", "lost"));
    assert_changes(&mut follow, &["a/1=lost", "a/2=lost"]);

    server.kill();
    fs::remove_dir_all(server.data_dir()).unwrap();
    cli.ok("snapshot restore backup --data-dir data");
    server.start();

    assert_changes(&mut follow, &["a/1=saved", "a/2 deleted", "synced"]);
}

#[test]
fn makes_progress_although_every_call_is_canceled() {
    let server = Server::new().started();
    let kv = connect(server.address()).kv();
    ok(kv.put("a", "1"));
    let mut follow = kv.follow("a");
    let mut next = || {
        wait::until_ok(wait::TIMEOUT, || match finish(poll_once(follow.next())) {
            Some(change) => Ok(describe(&change.unwrap())),
            None => Err("no change yet"),
        })
    };

    assert_eq!([next(), next()], ["a=1", "synced"]);
    ok(kv.put("a", "2"));
    assert_eq!(next(), "a=2");
}

#[test]
fn fails_for_an_invalid_key() {
    let server = Server::new().started();

    let error = finish(connect(server.address()).kv().follow("").next()).unwrap_err();

    assert!(!error.is_transient(), "{error}");
}

#[test]
#[ignore = "slow"]
fn leaves_a_board_that_keeps_the_connection_but_has_stopped() {
    let cluster = Cluster::with_voters(3);
    let leader = cluster.leader();
    let stopped = cluster.all_but(leader)[0];
    let mut follow = connect(cluster.address(stopped)).kv().follow("a");
    assert_changes(&mut follow, &["synced"]);
    cluster.put(leader, "a", "1");
    assert_changes(&mut follow, &["a=1"]);

    cluster.pause(stopped);
    cluster.put(leader, "a", "2");

    assert_changes(&mut follow, &["a=2"]);
}
