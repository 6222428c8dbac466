//! Reads, writes and leases.

use std::thread;
use std::time::Duration;

use solder_client::internal::KeepAlive;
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
        sendable((
            client.watch(WatchCreateRequest::default()).next(),
            KeepAlive::new(client, 1).next(),
        ));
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
fn a_revision_shows_a_key_that_was_changed_and_changed_back() {
    let server = Server::new().started();
    let kv = connect(server.address()).kv();

    let created = ok(kv.put_if_revision("a", "1", 0)).unwrap();
    assert_eq!(ok(kv.put_if_revision("a", "1", 0)), None);
    let rewritten = ok(kv.put_returning_revision("a", "1"));

    assert_eq!(ok(kv.get("a")).unwrap().revision(), rewritten);
    assert_eq!(ok(kv.put_if_revision("a", "2", created)), None);
    assert_eq!(ok(kv.put_if_revision("a", "2", rewritten)), Some(rewritten + 1));
}

#[test]
fn a_transaction_changes_all_keys_or_none() {
    let server = Server::new().started();
    let client = connect(server.address());
    let lease = ok(client.lease(LONG_TTL));
    ok(client.kv().put("from", "job"));
    let moving = client.kv().transaction().if_value("from", "job").if_absent("to");
    let moving = moving.delete("from").put_with_lease("to", "job", &lease);

    assert_eq!(ok(moving.clone().if_value("other", "").commit()), None);
    let duplicate = finish(moving.clone().put("to", "twice").commit()).unwrap_err();
    assert!(!duplicate.may_have_applied() && !duplicate.is_transient(), "{duplicate}");
    assert_eq!((value(&client, "from").is_some(), value(&client, "to")), (true, None));

    let revision = ok(moving.commit()).unwrap();
    assert_eq!(value(&client, "from"), None);
    assert_eq!(ok(client.kv().get("to")).unwrap().revision(), revision);

    ok(lease.revoke());
    assert_eq!(value(&client, "to"), None);
}

#[test]
fn deletes_a_prefix_but_not_everything() {
    let server = Server::new().started();
    let kv = connect(server.address()).kv();
    for key in ["a", "a/1", "a/2", "a0"] {
        ok(kv.put(key, ""));
    }

    assert!(matches!(finish(kv.delete_prefix("")), Err(Error::Invalid(_))));
    assert_eq!(ok(kv.delete_prefix("a/")), 2);
    assert_eq!(ok(kv.get_prefix("a")).len(), 2);
}

#[test]
fn an_error_tells_whether_a_write_may_have_been_applied() {
    let mut server = Server::new().started();
    let builder = Client::builder().timeout(Duration::from_secs(2));
    let connect = || finish(builder.clone().connect(server.address().to_string()));
    let kv = wait::until_ok(wait::TIMEOUT, connect).kv();

    server.pause();
    let error = finish(kv.put("a", "1")).unwrap_err();
    assert!(error.is_transient() && error.may_have_applied(), "{error}");

    server.kill();
    let error = finish(kv.put("a", "1")).unwrap_err();
    assert!(error.is_transient() && !error.may_have_applied(), "{error}");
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

#[test]
fn a_value_that_the_server_stops_reading_is_rejected_for_good() {
    let server = Server::new().started();
    let kv = connect(server.address()).kv();

    let error = finish(kv.put("big", vec![0; 20 << 20])).unwrap_err();

    assert!(!error.is_transient() && !error.may_have_applied(), "{error:?}");
    ok(kv.put("small", "1"));
}
