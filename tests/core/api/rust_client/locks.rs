//! `Client::lock`.

use std::thread;
use std::time::Duration;

use solder_client::{Client, Error};
use test_support::{Cluster, Server, wait};

use super::{LONG_TTL, connect, finish, ok, value};

/// Waits until this many clients hold or wait for the lock `pump`.
fn wait_for_queue(client: &Client, length: usize) {
    wait::until("the queue has its length", || ok(client.kv().get_prefix("pump/")).len() == length);
}

#[test]
fn takes_turns_with_the_lock_command() {
    let server = Server::new().started();
    let client = connect(server.address());
    let first = ok(client.lock("pump", LONG_TTL));
    let first_revision = first.revision();
    assert!(first.is_held());
    let command = server.cli().spawn("lock pump");
    wait_for_queue(&client, 2);
    assert_eq!(command.stdout(), "");

    ok(first.unlock());
    command.wait_for_stdout(|text| text.starts_with("pump/"));

    let second = smol::spawn({
        let client = client.clone();
        async move { client.lock("pump", LONG_TTL).await }
    });
    wait_for_queue(&client, 2);
    assert!(!second.is_finished());
    command.terminate();
    assert!(ok(second).revision() > first_revision);
}

#[test]
fn keys_without_a_lease_neither_hold_a_lock_nor_hide_its_holder() {
    let server = Server::new().started();
    let client = connect(server.address());
    ok(client.kv().put("pump/state", "on"));
    server.cli().ok("lock pump -- true");

    let held = ok(client.lock("pump", LONG_TTL));
    for number in 0..20 {
        ok(client.kv().put_if_locked(format!("pump/{number}"), "", &held));
    }
    assert!(ok(client.try_lock("pump", LONG_TTL)).is_none());

    ok(held.unlock());
    assert!(ok(client.try_lock("pump", LONG_TTL)).unwrap().is_held());
}

#[test]
fn a_holder_whose_key_loses_its_lease_loses_the_lock() {
    let server = Server::new().started();
    let client = connect(server.address());
    let held = ok(client.lock("pump", LONG_TTL));
    let waiter = smol::spawn({
        let client = client.clone();
        async move { client.lock("pump", LONG_TTL).await }
    });
    wait_for_queue(&client, 2);

    ok(client.kv().put(held.key(), "mine"));

    assert!(ok(waiter).is_held());
    assert_eq!(finish(client.kv().put_if_locked("a", "1", &held)), Err(Error::LockLost));
    assert_eq!(finish(held.lost()), Error::LockLost);
}

#[test]
fn a_failed_try_leaves_no_key_in_the_queue() {
    let server = Server::new().started();
    let client = connect(server.address());
    let _held = ok(client.try_lock("pump", LONG_TTL)).unwrap();

    assert!(ok(client.try_lock("pump", LONG_TTL)).is_none());

    assert_eq!(ok(client.kv().get_prefix("pump/")).len(), 1);
}

#[test]
fn the_candidates_and_observers_of_an_election_ignore_keys_without_a_lease() {
    let server = Server::new().started();
    let cli = server.cli();
    cli.ok("put pump/state on");
    let observer = cli.spawn("elect --listen pump");

    let _candidate = cli.spawn("elect pump hall");

    let leaders = observer.wait_for_stdout(|text| text.ends_with("hall\n"));
    assert!(!leaders.contains("pump/state"), "{leaders}");
}

#[test]
fn dropping_a_pending_or_held_lock_releases_it() {
    let server = Server::new().started();
    let client = connect(server.address());
    let held = ok(client.lock("pump", LONG_TTL));
    let pending = smol::spawn({
        let client = client.clone();
        async move { client.lock("pump", LONG_TTL).await }
    });
    wait_for_queue(&client, 2);

    drop(pending);
    wait_for_queue(&client, 1);
    drop(held);
    wait_for_queue(&client, 0);
}

#[test]
fn a_holder_whose_key_is_deleted_learns_it_and_cannot_write() {
    let server = Server::new().started();
    let client = connect(server.address());
    let lock = ok(client.lock("pump", LONG_TTL));
    ok(client.kv().put_if_locked("a", "1", &lock));

    ok(client.kv().delete(lock.key()));

    assert_eq!(finish(client.kv().put_if_locked("a", "2", &lock)), Err(Error::LockLost));
    assert_eq!(value(&client, "a").unwrap(), "1");
    assert_eq!(finish(lock.lost()), Error::LockLost);
    assert!(!lock.is_held());
}

#[test]
#[ignore = "slow"]
fn an_outage_takes_the_lock_from_its_holder_but_not_from_a_waiter() {
    const TTL: Duration = Duration::from_secs(5);
    let server = Server::new().started();
    let client = connect(server.address());
    let held = ok(client.lock("pump", TTL));
    let waiter = smol::spawn({
        let client = client.clone();
        async move { client.lock("pump", TTL).await }
    });
    wait_for_queue(&client, 2);

    server.pause();
    // The lease was last renewed before the pause.
    thread::sleep(TTL);
    assert!(!held.is_held());
    assert_eq!(finish(held.lost()), Error::LockLost);

    server.resume();
    assert!(ok(waiter).revision() > held.revision());
}

#[test]
#[ignore = "slow"]
fn a_holder_keeps_the_lock_when_the_leader_dies() {
    const TTL: Duration = Duration::from_secs(12);
    let mut cluster = Cluster::with_voters(3);
    let leader = cluster.leader();
    let client = connect(cluster.address(leader));
    let lock = ok(client.lock("pump", TTL));

    cluster.kill(leader);
    thread::sleep(TTL);

    assert!(lock.is_held());
    ok(client.kv().put_if_locked("a", "1", &lock));
}
