//! What a user's roles permit on keep-alive and watch streams.

use serde_json::{Value, json};
use test_support::client::b64;

use super::server::Server;
use super::sockets::Socket;

const PUMP_COMMAND: &[u8] = b"devices/shed/pump/set";

fn call(server: &Server, headers: &[&str], path: &str, body: Value) -> Value {
    let response = server.send("POST", path, headers, body.to_string().as_bytes());
    assert_eq!(response.status, 200, "{path}: {}", response.text());
    serde_json::from_str(response.text()).unwrap()
}

/// Starts a server on which alice may use `a`, `b` and the pump.
fn server_with_users() -> Server {
    let mut options = solder_server::api::Options::default();
    options.auth.bcrypt_cost = 4;
    let server = Server::with(options);
    let auth = |path: &str, body| call(&server, &[], &format!("/v3/auth/{path}"), body);

    for name in ["root", "alice"] {
        auth("user/add", json!({"name": name, "password": "secret"}));
        auth("role/add", json!({"name": name}));
        auth("user/grant", json!({"user": name, "role": name}));
    }
    for key in [b"a", b"b", PUMP_COMMAND] {
        let permission = json!({"permType": "READWRITE", "key": b64(key)});
        auth("role/grant", json!({"name": "alice", "perm": permission}));
    }
    auth("enable", json!({}));
    server
}

/// Returns the header that identifies the user.
fn log_in(server: &Server, name: &str) -> String {
    let request = json!({"name": name, "password": "secret"});
    let response = call(server, &[], "/v3/auth/authenticate", request);
    format!("Authorization: {}", response["token"].as_str().unwrap())
}

#[test]
fn each_renewal_needs_write_permission_for_the_keys_of_the_lease() {
    let server = server_with_users();
    let root = log_in(&server, "root");
    let alice = log_in(&server, "alice");
    call(&server, &[&alice], "/v3/lease/grant", json!({"ID": 7, "TTL": 600}));
    // The server attaches the pump's `asked` key to the lease too, which alice may not write.
    let command = json!({"key": b64(PUMP_COMMAND), "value": b64(b"on"), "lease": 7});
    call(&server, &[&alice], "/v3/kv/put", command);

    let (mut renewals, _) = Socket::open_with(&server, "/v3/lease/keepalive", &[&alice]);
    renewals.say(json!({"ID": 7}));
    assert_eq!(renewals.hear()["result"]["TTL"], "600");

    call(&server, &[&root], "/v3/kv/put", json!({"key": b64(b"private"), "lease": 7}));
    renewals.say(json!({"ID": 7}));
    assert_eq!(renewals.hear()["error"]["message"], "etcdserver: permission denied");
}

#[test]
fn a_renewal_checks_the_last_of_many_keys() {
    let server = server_with_users();
    let root = log_in(&server, "root");
    let as_root = |path: &str, body| call(&server, &[&root], path, body);
    let permission = json!({"permType": "WRITE", "key": b64(b"k/"), "range_end": b64(b"k0")});
    as_root("/v3/auth/role/grant", json!({"name": "alice", "perm": permission}));
    as_root("/v3/lease/grant", json!({"ID": 7, "TTL": 600}));
    for batch in 0..11 {
        let keys = (0..100).map(|index| b64(format!("k/{batch}/{index}").as_bytes()));
        let puts: Value =
            keys.map(|key| json!({"request_put": {"key": key, "lease": 7}})).collect();
        as_root("/v3/kv/txn", json!({"success": puts}));
    }

    let alice = log_in(&server, "alice");
    let renew = || server.send("POST", "/v3/lease/keepalive", &[&alice], br#"{"ID":7}"#).status;
    assert_eq!(renew(), 200);

    as_root("/v3/kv/put", json!({"key": b64(b"z"), "lease": 7}));
    assert_eq!(renew(), 403);
}

#[test]
fn a_stream_no_longer_needs_the_permission_for_a_canceled_watch() {
    let server = server_with_users();
    let root = log_in(&server, "root");
    let (mut watches, _) = Socket::open_with(&server, "/v3/watch", &[&log_in(&server, "alice")]);
    for key in [b"a", b"b"] {
        watches.say(json!({"create_request": {"key": b64(key)}}));
        assert_eq!(watches.hear()["result"]["created"], true);
    }
    watches.say(json!({"cancel_request": {"watch_id": 0}}));
    assert_eq!(watches.hear()["result"]["canceled"], true);

    call(&server, &[&root], "/v3/auth/role/revoke", json!({"role": "alice", "key": b64(b"a")}));
    call(&server, &[&root], "/v3/kv/put", json!({"key": b64(b"b")}));

    assert_eq!(watches.hear()["result"]["events"][0]["kv"]["key"], b64(b"b"));
}
