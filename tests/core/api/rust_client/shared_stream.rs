//! All followers of a client share one watch stream, without affecting each other.

use std::thread;

use futures_lite::StreamExt as _;
use serde_json::json;
use smol::future::poll_once;
use solder_client::client::Options;
use solder_client::{Change, Client, Follow};
use test_support::{Server, assert_contains, wait};

use super::{assert_changes, connect, describe, finish, ok};
use crate::cli::mock_server::{MockServer, Reply};

const STREAMS: &str = "etcd_debugging_mvcc_watch_stream_total";

#[test]
fn more_followers_than_the_board_has_connections_share_one() {
    let mut server = Server::new().args("--max-connections=32").started();
    let kv = connect(server.address()).kv();
    let idle_streams = server.metric(STREAMS).unwrap();

    let followers = (0..100).map(|number| {
        let mut follow = kv.follow(format!("a/{number}"));
        smol::spawn(async move {
            while !matches!(follow.next().await.unwrap(), Change::Put(_)) {}
            let change = follow.next().await.unwrap();
            (follow, change)
        })
    });
    let followers = Vec::from_iter(followers);

    let puts = (0..100).map(|number| format!("a/{number}"));
    ok(puts.fold(kv.transaction(), |transaction, key| transaction.put(key, "1")).commit());
    let mut follows = Vec::new();
    for (number, follower) in followers.into_iter().enumerate() {
        ok(kv.put(format!("a/{number}"), "2"));
        follows.push(finish(follower).0);
    }

    server.kill();
    server.start();
    assert_eq!(ok(kv.delete_prefix("a/")), 100);
    let deletions = follows.into_iter().map(|mut follow| {
        smol::spawn(async move {
            while !matches!(follow.next().await.unwrap(), Change::Delete(_)) {}
            follow
        })
    });
    let follows: Vec<Follow> = Vec::from_iter(deletions).into_iter().map(finish).collect();
    wait::until("there is one stream", || server.metric(STREAMS) == Some(idle_streams + 1.0));

    drop(follows);
    wait::until("the stream is closed", || server.metric(STREAMS) == Some(idle_streams));
}

#[test]
#[ignore = "slow"]
fn followers_beyond_the_limit_of_a_stream_fail_and_the_others_work() {
    const LIMIT: usize = 4096;
    const EXCESS: usize = 500;
    let server = Server::new().started();
    let kv = connect(server.address()).kv();
    ok(kv.put("a", "1"));

    let (sender, results) = smol::channel::unbounded();
    let mut tasks = Vec::new();
    for _ in 0..LIMIT + EXCESS {
        let sender = sender.clone();
        let changes = kv.follow("a").filter(|change| change != &Ok(Change::Synced));
        tasks.push(smol::spawn(changes.for_each(move |change| drop(sender.try_send(change)))));
    }

    // Every follower reads the key before it watches. Each result has a separate timeout,
    // because all of them together take long on a busy machine.
    let mut rejections = 0;
    for _ in 0..(LIMIT + EXCESS) + EXCESS {
        match finish(results.recv()).unwrap() {
            Ok(change) => assert_eq!(describe(&change), "a=1"),
            Err(error) => {
                assert_contains(&error.to_string(), "too many watches");
                rejections += 1;
            }
        }
    }
    assert_eq!(rejections, EXCESS);

    ok(kv.put("a", "2"));
    for _ in 0..LIMIT {
        assert_eq!(describe(&finish(results.recv()).unwrap().unwrap()), "a=2");
    }
}

#[test]
fn no_change_is_lost_or_repeated_while_other_followers_come_go_and_stall() {
    const CHANGES: usize = 150;
    let server = Server::new().started();
    let kv = connect(server.address()).kv();
    // Together, the changes overflow the queue of a follower several times.
    let value = |number: usize| format!("{number:8000}");

    let mut follows = [kv.follow("a"), kv.follow("a")];
    ok(kv.put("a", "first"));
    for follow in &mut follows {
        assert_changes(follow, &["a=first", "synced"]);
    }
    ok(kv.put("a", "second"));
    let [prompt, stalled] = &mut follows;
    assert_changes(prompt, &["a=second"]);
    assert_changes(stalled, &["a=second"]);

    thread::scope(|scope| {
        scope.spawn(|| {
            for number in 0..CHANGES {
                ok(kv.put("a", value(number)));
            }
        });

        for number in 0..CHANGES {
            if number % 15 == 0 {
                let mut newcomer = kv.follow("b");
                assert_changes(&mut newcomer, &["synced"]);
                assert!(finish(poll_once(newcomer.next())).is_none());
            }
            assert_changes(prompt, &[&format!("a={}", value(number))]);
        }
    });

    for number in 0..CHANGES {
        assert_changes(stalled, &[&format!("a={}", value(number))]);
    }
    assert_eq!(stalled.health().error(), None);
}

#[test]
fn a_rejected_watch_ends_only_its_own_follower() {
    let server = Server::new().started();
    let cli = server.cli();
    for command in [
        "user add root:secret",
        "user grant-role root root",
        "user add app:secret",
        "role add app",
        "user grant-role app app",
        "role grant-permission app readwrite kept",
        "role grant-permission app readwrite lost",
        "auth enable",
    ] {
        cli.ok(command);
    }
    let kv =
        ok(Client::builder().password("app", "secret").connect(server.address().to_string())).kv();
    let (mut lost, mut kept) = (kv.follow("lost"), kv.follow("kept"));
    for (follow, key) in [(&mut lost, "lost"), (&mut kept, "kept")] {
        assert_changes(follow, &["synced"]);
        ok(kv.put(key, "1"));
        assert_changes(follow, &[&format!("{key}=1")]);
    }

    cli.ok("--user root:secret role revoke-permission app lost");

    let results: Vec<_> = finish(lost.collect());
    assert!(matches!(&results[..], [Err(error)] if error.is_denied()), "{results:?}");
    ok(kv.put("kept", "2"));
    assert_changes(&mut kept, &["kept=2"]);
}

#[test]
fn a_follower_outlasts_the_errors_of_a_proxy_and_reports_them() {
    let page = |status| Reply::Response { status, body: "<h1>Sorry</h1>".to_owned() };
    let keys = json!({"header": {"revision": "2"}, "kvs": [{"key": "YQ==", "mod_revision": "2"}]});
    let server = MockServer::with_replies(vec![page(502), page(503), page(504), Reply::ok(keys)]);
    let client = Client::new(Options::new(vec![server.address.to_string().parse().unwrap()]));
    let mut follow = client.kv().follow("a");
    let health = follow.health();

    let following = smol::spawn(async move { follow.next().await });
    assert!(finish(health.failing()).is_transient());

    assert_eq!(describe(&ok(following)), "a=");
    assert_eq!(health.error(), None);
}
