//! Reads, writes and leases.

use std::thread;
use std::time::Duration;

use solder_client::rpc::WatchCreateRequest;
use solder_client::{Client, Error, Follow, Kv, Lease, Lock};
use test_support::{Server, wait};

use super::{LONG_TTL, connect, finish, ok, value};

#[test]
fn handles_and_futures_can_move_between_threads() {
    fn shared<T: Send + Sync + 'static>() {}
    fn sendable(_: impl Send) {}

    fn futures(client: &Client, lock: &Lock, lease: Lease) {
        let kv = client.kv();
        sendable(Client::connect("localhost"));
        sendable((kv.get("a"), kv.get_prefix("a"), kv.put("a", "1"), kv.delete("a")));
        sendable((kv.compare_and_swap("a", "1", "2"), kv.follow("a").next()));
        sendable((client.lock("a", LONG_TTL), lock.lost(), client.lease(LONG_TTL), lease.revoke()));
        sendable((client.status(), client.members(), client.why(), client.snapshot()));
        sendable((client.watch(WatchCreateRequest::default()).next(), client.keep_alive(1).next()));
    }

    let _ = futures;
    shared::<(Client, Kv, Follow, Lease, Lock, Error)>();
}

#[test]
fn reads_and_writes_text_and_bytes() {
    let server = Server::new().started();
    let kv = connect(server.address()).kv();

    ok(kv.put("text", String::from("grün")));
    ok(kv.put(b"bytes", vec![0xff, 0]));

    assert_eq!(ok(kv.get("text")).unwrap().value_str(), Ok("grün"));
    let bytes = ok(kv.get("bytes")).unwrap();
    assert_eq!(bytes.value(), [0xff, 0]);
    assert_eq!(bytes.value_str(), Err(Error::NotText { key: "bytes".to_owned() }));
    assert!(ok(kv.delete("text")));
    assert!(!ok(kv.delete("text")));
    assert_eq!(ok(kv.get("text")), None);
}

#[test]
fn reads_a_prefix_of_several_pages() {
    let server = Server::new().started();
    let kv = connect(server.address()).kv();
    let keys: Vec<String> = (10..40).map(|number| format!("lamp/{number}")).collect();
    for key in keys.iter().map(String::as_str).chain(["lamp", "lamp0"]) {
        ok(kv.put(key, "on"));
    }

    let entries = ok(kv.get_prefix("lamp/"));

    assert_eq!(entries.iter().map(|entry| entry.key_str().unwrap()).collect::<Vec<_>>(), keys);
}

#[test]
fn threads_that_compare_and_swap_lose_no_update() {
    const THREADS: u32 = 6;
    const INCREMENTS: u32 = 4;
    let server = Server::new().started();
    let client = connect(server.address());
    assert!(!ok(client.kv().compare_and_swap("count", "", "0")));
    assert!(ok(client.kv().put_if_absent("count", "0")));
    assert!(!ok(client.kv().put_if_absent("count", "7")));

    let try_increment = || {
        let old = value(&client, "count").unwrap();
        let new = old.parse::<u32>().unwrap() + 1;
        ok(client.kv().compare_and_swap("count", old, new.to_string()))
    };
    thread::scope(|scope| {
        for _ in 0..THREADS {
            scope.spawn(|| {
                for _ in 0..INCREMENTS {
                    wait::until("the count is incremented", try_increment);
                }
            });
        }
    });

    assert_eq!(value(&client, "count"), Some((THREADS * INCREMENTS).to_string()));
}

#[test]
fn dropping_a_lease_deletes_its_keys() {
    let server = Server::new().started();
    let client = connect(server.address());
    let lease = ok(client.lease(LONG_TTL));
    ok(client.kv().put_with_lease("a", "1", &lease));

    drop(lease);

    wait::until("the key is deleted", || value(&client, "a").is_none());
}

#[test]
#[ignore = "slow"]
fn a_lease_outlasts_an_outage_without_being_polled_until_it_is_revoked() {
    const TTL: Duration = Duration::from_secs(5);
    let mut server = Server::new().started();
    let client = connect(server.address());
    let lease = ok(client.lease(TTL));
    ok(client.kv().put_with_lease("a", "1", &lease));

    // Both periods must be longer than the TTL.
    server.kill();
    thread::sleep(TTL + TTL / 4);
    server.start();
    thread::sleep(TTL + TTL / 2);
    assert_eq!(value(&client, "a").unwrap(), "1");

    server.cli().ok(format!("lease revoke {:x}", lease.id()));
    assert_eq!(finish(lease.lost()), Error::LeaseLost);
    assert_eq!(finish(client.kv().put_with_lease("a", "1", &lease)), Err(Error::LeaseLost));
}
