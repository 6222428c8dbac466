//! Locks: the order of the queue, and waiters that leave it.
//!
//! Each client that holds or waits for the lock `door` owns the key `door/LEASE_ID`. The oldest key
//! holds the lock.
//!
//! A lock call blocks until it has the lock. `is_quiet` checks that no response arrives for 150 ms.
//! As in etcd, a failed lock call has status 500.

use std::fmt::Display;

use serde_json::{Value, json};
use test_support::client::b64;
use test_support::http::Connection;
use test_support::wait;

use super::client::{JsonResponse, decode_text, int64};
use super::fixture::ApiFixture;
use super::websocket_client::WebSocketClient;

const LOCK: &str = "/v3/lock/lock";

/// Starts a server that has the leases 1 to `count`.
pub(super) fn server_with_leases(count: i64) -> ApiFixture {
    let server = ApiFixture::start();
    for id in 1..=count {
        server.grant_lease(id, 1000);
    }
    server
}

/// Starts a call that must block, and waits until it has added its key to the queue of `door`.
pub(super) fn enqueue(server: &ApiFixture, path: &str, request: impl Display) -> Connection {
    let keys_before = queue(server);
    let mut client = server.start_request("POST", path, &[], request);
    wait::until("the call is queued", || {
        queue(server).iter().any(|key| !keys_before.contains(key))
    });
    assert!(client.is_quiet());
    client
}

fn queue(server: &ApiFixture) -> Vec<String> {
    server.keys_with_prefix("door/")
}

fn lock_request(lease: i64) -> Value {
    json!({"name": b64(b"door"), "lease": lease.to_string()})
}

fn unlock(server: &ApiFixture, lease: i64) {
    server.call("/v3/lock/unlock", json!({"key": b64(format!("door/{lease:x}").as_bytes())}));
}

#[track_caller]
fn assert_session_expired(response: JsonResponse) {
    assert_eq!(response.status, 500);
    assert_eq!(response.body["message"], "mutex: session is expired");
}

/// etcd only reports the error when the waiter reaches the front of the queue.
#[test]
#[ignore = "slow"]
fn a_waiter_fails_as_soon_as_its_lease_is_revoked_or_expires() {
    let server = server_with_leases(2);
    server.call(LOCK, lock_request(1));

    let mut waiter = enqueue(&server, LOCK, lock_request(2));
    server.revoke_lease(2);
    assert_session_expired(waiter.receive().into());

    // The TTL must outlast the start of the call, which would otherwise fail with another error.
    // Lease 3 expires after four seconds, while the call waits.
    server.grant_lease(3, 4);
    assert_session_expired(server.try_call(LOCK, lock_request(3)));

    assert_eq!(queue(&server), ["door/1"]);
}

#[test]
#[ignore = "slow"]
fn waiters_get_the_lock_in_the_order_of_arrival() {
    let server = server_with_leases(5);
    server.call(LOCK, lock_request(3));
    let [first, mut second, third, fourth] =
        [5, 1, 4, 2].map(|lease| enqueue(&server, LOCK, lock_request(lease)));

    // When a waiter leaves the middle of the queue, the waiters behind it must keep waiting.
    server.revoke_lease(1);
    assert_eq!(second.receive().status, 500);

    let mut holder = 3;
    let mut previous_revision = 0;
    for (lease, mut waiter) in [(5, first), (4, third), (2, fourth)] {
        assert!(waiter.is_quiet(), "{lease} got the lock while {holder} held it");
        unlock(&server, holder);

        let response = JsonResponse::from(waiter.receive());
        assert_eq!(response.status, 200);
        assert_eq!(decode_text(&response.body["key"]), format!("door/{lease:x}"));
        // Clients use the revision as a fencing token.
        let revision = int64(&response.body["header"]["revision"]);
        assert!(revision > previous_revision);

        holder = lease;
        previous_revision = revision;
    }
}

/// As in etcd, the waiter's key is deleted although its lease still exists.
#[test]
fn a_waiter_that_disconnects_leaves_the_queue() {
    let server = server_with_leases(4);
    server.call(LOCK, lock_request(1));
    let http_waiter = enqueue(&server, LOCK, lock_request(2));
    let mut websocket_waiter = WebSocketClient::open(&server, LOCK);
    websocket_waiter.send(lock_request(3));
    wait::until("both waiters are queued", || queue(&server).len() == 3);
    let mut last_waiter = enqueue(&server, LOCK, lock_request(4));

    drop(http_waiter);
    drop(websocket_waiter);

    wait::until("both waiters have left", || queue(&server) == ["door/1", "door/4"]);
    unlock(&server, 1);
    assert_eq!(last_waiter.receive().status, 200);
}

#[test]
fn an_abandoned_call_does_not_leak_its_implicit_lease() {
    let server = server_with_leases(1);
    server.call(LOCK, lock_request(1));

    // The server grants a lease for a request that has none.
    let waiter = enqueue(&server, LOCK, json!({"name": b64(b"door")}));
    assert_eq!(queue(&server).len(), 2);
    assert_eq!(server.lease_ids().len(), 2);

    drop(waiter);
    wait::until("the lease is revoked", || {
        server.lease_ids() == [1] && queue(&server) == ["door/1"]
    });
}

/// The client can then retry on another member with the same lease, and keep its queue position.
#[test]
fn waiters_get_unavailable_when_the_server_stops() {
    let server = server_with_leases(2);
    server.call(LOCK, lock_request(1));
    let mut waiter = enqueue(&server, LOCK, lock_request(2));

    drop(server);

    let response = JsonResponse::from(waiter.receive());
    assert_eq!(response.status, 503);
    assert_eq!(response.body["message"], "etcdserver: server stopped");
}
