//! Watch and keep-alive streams outlive the request that opened them, so the server checks the
//! user's permissions again while they run.
//!
//! The server has the etcd users root and alice. `log_in` returns a user's auth token, and
//! `call_as` makes a JSON call with it that must succeed. Renewing a lease needs write permission
//! for all keys that are attached to the lease.

use std::thread;
use std::time::Duration;

use serde_json::{Value, json};
use test_support::client::b64;

use super::setup::{
    PASSWORD, authorization, basic, enable_auth, fast_auth, log_in, server_with_auth_options,
};
use crate::api::handlers::client::{prefix_range, with_fields};
use crate::api::handlers::fixture::ApiFixture;
use crate::api::handlers::websocket_client::WebSocketClient;

/// The key that switches a GPIO output. When a user writes it, the server also records the user's
/// name in `devices/shed/pump/asked`, on the same lease.
const PUMP_COMMAND: &[u8] = b"devices/shed/pump/set";

/// Starts a server on which alice's role, `limited`, may use `a`, `b` and the pump.
fn server_with_users() -> ApiFixture {
    let server = server_with_auth_options(fast_auth());
    enable_auth(&server, &[b"a", b"b", PUMP_COMMAND].map(|key| json!({"key": b64(key)})));
    server
}

#[test]
fn each_renewal_needs_write_permission_for_the_keys_of_the_lease() {
    let server = server_with_users();
    let root = log_in(&server, "root");
    let alice = log_in(&server, "alice");
    server.call_as(&alice, "/v3/lease/grant", json!({"ID": 7, "TTL": 600}));
    // The server attaches the pump's `asked` key to the lease too, which alice may not write.
    let command = json!({"key": b64(PUMP_COMMAND), "value": b64(b"on"), "lease": 7});
    server.call_as(&alice, "/v3/kv/put", command);

    let mut renewals = WebSocketClient::open_with_headers(
        &server,
        "/v3/lease/keepalive",
        &[&authorization(&alice)],
    );
    renewals.send(json!({"ID": 7}));
    assert_eq!(renewals.receive()["result"]["TTL"], "600");

    // Any other key that alice may not write does block her next renewal.
    server.call_as(&root, "/v3/kv/put", json!({"key": b64(b"private"), "lease": 7}));
    renewals.send(json!({"ID": 7}));
    assert_eq!(renewals.receive()["error"]["message"], "etcdserver: permission denied");
}

#[test]
fn a_denied_renewal_ends_the_stream_after_the_earlier_responses() {
    let server = server_with_users();
    let root = log_in(&server, "root");
    for (id, key) in [(1, "a"), (2, "b"), (3, "private")] {
        server.call_as(&root, "/v3/lease/grant", json!({"ID": id, "TTL": 600}));
        server.call_as(&root, "/v3/kv/put", json!({"key": b64(key.as_bytes()), "lease": id}));
    }

    let alice = log_in(&server, "alice");
    let requests = [1, 2, 9, 2, 1, 3, 1].map(|id| json!({"ID": id}).to_string()).concat();
    let response = server.send_as(&alice, "POST", "/v3/lease/keepalive", requests.as_str());

    let mut messages = serde_json::Deserializer::from_slice(&response.body).into_iter::<Value>();
    for id in ["1", "2", "9", "2", "1"] {
        assert_eq!(messages.next().unwrap().unwrap()["result"]["ID"], id);
    }
    let last = messages.next().unwrap().unwrap();
    assert_eq!(last["error"]["message"], "etcdserver: permission denied");
    assert!(messages.next().is_none());
}

#[test]
fn a_renewal_checks_the_last_of_many_keys() {
    let server = server_with_users();
    let root = log_in(&server, "root");
    let permission = with_fields(prefix_range("k/"), json!({"permType": "WRITE"}));
    server.call_as(&root, "/v3/auth/role/grant", json!({"name": "limited", "perm": permission}));
    server.call_as(&root, "/v3/lease/grant", json!({"ID": 7, "TTL": 600}));
    // Attach 1100 keys that alice may write. The forbidden key `z` below sorts after all of them.
    // The server reads a lease's keys in pages of 1000, so it finds `z` only on the second page.
    for batch in 0..11 {
        let keys = (0..100).map(|index| b64(format!("k/{batch}/{index}").as_bytes()));
        let puts: Value =
            keys.map(|key| json!({"request_put": {"key": key, "lease": 7}})).collect();
        server.call_as(&root, "/v3/kv/txn", json!({"success": puts}));
    }

    let alice = log_in(&server, "alice");
    let renew = || server.send_as(&alice, "POST", "/v3/lease/keepalive", r#"{"ID":7}"#).status;
    assert_eq!(renew(), 200);

    server.call_as(&root, "/v3/kv/put", json!({"key": b64(b"z"), "lease": 7}));
    assert_eq!(renew(), 403);
}

#[test]
fn a_stream_no_longer_needs_the_permission_for_a_canceled_watch() {
    let server = server_with_users();
    let root = log_in(&server, "root");
    let alice = log_in(&server, "alice");
    let mut watches =
        WebSocketClient::open_with_headers(&server, "/v3/watch", &[&authorization(&alice)]);
    for key in [b"a", b"b"] {
        watches.send(json!({"create_request": {"key": b64(key)}}));
        assert_eq!(watches.receive()["result"]["created"], true);
    }
    // Watch IDs start at 0, so this cancels the watch of `a`.
    watches.send(json!({"cancel_request": {"watch_id": 0}}));
    assert_eq!(watches.receive()["result"]["canceled"], true);

    server.call_as(&root, "/v3/auth/role/revoke", json!({"role": "limited", "key": b64(b"a")}));
    server.call_as(&root, "/v3/kv/put", json!({"key": b64(b"b")}));

    // Losing the permission for a key that is still watched would have aborted the whole stream.
    assert_eq!(watches.receive()["result"]["events"][0]["kv"]["key"], b64(b"b"));
}

#[test]
fn a_watch_is_aborted_when_its_user_loses_the_permission() {
    let server = server_with_users();
    let root = log_in(&server, "root");
    let alice = log_in(&server, "alice");
    let put =
        |value| server.call_as(&root, "/v3/kv/put", json!({"key": b64(b"a"), "value": b64(value)}));
    let request = json!({"create_request": {"key": b64(b"a")}});
    let mut watch = server.open_stream("POST", "/v3/watch", &[&authorization(&alice)], request);
    assert_eq!(watch.message()["result"]["created"], true);
    put(b"1");
    assert_eq!(watch.message()["result"]["events"][0]["kv"]["value"], b64(b"1"));

    // An unrelated change to the roles does not affect the watch.
    server.call_as(&root, "/v3/auth/role/add", json!({"name": "other"}));
    put(b"2");
    assert_eq!(watch.message()["result"]["events"][0]["kv"]["value"], b64(b"2"));

    // The connection closes without the event, and without the last chunk of a complete response.
    server.call_as(&root, "/v3/auth/user/revoke", json!({"name": "alice", "role": "limited"}));
    put(b"3");
    assert!(watch.is_closed());
}

#[test]
fn disabling_authentication_takes_nothing_from_a_stream() {
    let server = server_with_users();
    let root = log_in(&server, "root");
    let alice = log_in(&server, "alice");
    let mut watches =
        WebSocketClient::open_with_headers(&server, "/v3/watch", &[&authorization(&alice)]);
    watches.send(json!({"create_request": {"key": b64(b"a")}}));
    assert_eq!(watches.receive()["result"]["created"], true);

    server.call_as(&root, "/v3/auth/disable", json!({}));
    server.put("a", "1");
    assert_eq!(watches.receive()["result"]["events"][0]["kv"]["key"], b64(b"a"));

    // Like any other client, alice may now read every key.
    watches.send(json!({"create_request": {"key": b64(b"private")}}));
    assert_eq!(watches.receive()["result"]["canceled"], Value::Null);
}

#[test]
fn a_stream_ends_when_authentication_is_enabled_again() {
    let server = server_with_users();
    let root = log_in(&server, "root");
    let request = json!({"create_request": {"key": b64(b"a")}});
    let mut watch = server.open_stream("POST", "/v3/watch", &[&authorization(&root)], request);
    assert_eq!(watch.message()["result"]["created"], true);

    server.call_as(&root, "/v3/auth/disable", json!({}));
    server.call("/v3/auth/enable", "{}");

    assert!(watch.is_closed());
}

/// As in etcd, receiving events does not count as using the login.
#[test]
#[ignore = "slow"]
fn an_unused_login_keeps_its_watches_but_starts_no_others() {
    let token_ttl = Duration::from_secs(2);
    let server = server_with_auth_options(solder_auth::Options { token_ttl, ..fast_auth() });
    enable_auth(&server, &[json!({"key": b64(b"a")})]);
    let login = authorization(&log_in(&server, "alice"));
    let mut renewals =
        WebSocketClient::open_with_headers(&server, "/v3/lease/keepalive", &[&login]);
    let mut watches = WebSocketClient::open_with_headers(&server, "/v3/watch", &[&login]);
    let create = json!({"create_request": {"key": b64(b"a")}});
    watches.send(create.clone());
    assert_eq!(watches.receive()["result"]["canceled"], Value::Null);

    // Any request that would show the expiry would also put it off.
    thread::sleep(token_ttl);

    server.call_as(&basic("root", PASSWORD), "/v3/kv/put", json!({"key": b64(b"a")}));
    assert_eq!(watches.receive()["result"]["events"][0]["kv"]["key"], b64(b"a"));
    watches.send(create);
    let reason = "rpc error: code = Unauthenticated desc = etcdserver: invalid auth token";
    assert_eq!(watches.receive()["result"]["cancel_reason"], reason);
    renewals.send(json!({"ID": 7}));
    assert_eq!(renewals.receive()["error"]["message"], "etcdserver: invalid auth token");
}

/// The current revision would reveal when something changes.
#[test]
fn a_watch_without_a_credential_does_not_reveal_the_revision() {
    let server = server_with_users();
    server.call_as(&log_in(&server, "root"), "/v3/kv/put", json!({"key": b64(b"b")}));

    let mut watch = server.watch(&[json!({"create_request": {"key": b64(b"a")}})]);

    let result = &watch.message()["result"];
    assert_eq!(result["canceled"], true);
    // The put has raised the real revision to 2.
    assert_eq!(result["header"]["revision"], "1");
}
