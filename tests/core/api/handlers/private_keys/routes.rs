//! No route reveals or changes the private keys below `/_solder/`, or their leases.
//!
//! Private keys hold Solder's own data. `server_with_private_key` stores one at revision 2:
//! `INVITATION_KEY`, an invitation for a new board to join, attached to `INVITATION_LEASE`. It then
//! stores the six `PUBLIC_KEYS`, which include the similar names `/_solder`, `/_solder.` and
//! `/_solder0`. A request for only private keys is denied, and a wider range skips them.

use serde_json::{Value, json};
use test_support::assert_contains;
use test_support::client::{b64, unb64};

use super::{PUBLIC_KEYS, all_keys, invitation_is_intact, server_with_private_key};
use crate::api::handlers::client::{items, prefix_range, unary_calls, with_fields};
use crate::api::handlers::fixture::{INVITATION_KEY, INVITATION_LEASE};

#[track_caller]
fn assert_has_no_private_key(json: &str) {
    // The prefix has nine bytes, so its base64 is also a prefix of the base64 of each private key.
    assert!(!json.contains(&b64(b"/_solder/")), "{json}");
}

fn in_nested_txn(operation: Value) -> Value {
    json!({"success": [{"request_txn": {"success": [operation]}}]})
}

/// Returns requests that try to reach private keys through a route, each with its expected status.
fn requests_for(path: &str) -> Vec<(Value, u16)> {
    let all = |options| with_fields(all_keys(), options);
    let private_range = |options| with_fields(prefix_range("/_solder/"), options);
    let private_key = |options| with_fields(json!({"key": b64(b"/_solder/join/a")}), options);

    match path {
        "/v3/kv/range" => vec![
            (all(json!({})), 200),
            (all(json!({"keys_only": true})), 200),
            (all(json!({"serializable": true})), 200),
            (private_range(json!({})), 403),
            (private_range(json!({"count_only": true})), 403),
            (private_key(json!({"serializable": true, "revision": "2"})), 403),
        ],
        "/v3/kv/put" => vec![
            (private_key(json!({})), 403),
            (private_key(json!({"prev_kv": true, "ignore_value": true})), 403),
        ],
        "/v3/kv/deleterange" => vec![
            (private_key(json!({"prev_kv": true})), 403),
            (private_range(json!({"prev_kv": true})), 403),
            (all(json!({"prev_kv": true})), 200),
        ],
        "/v3/kv/txn" => vec![
            (json!({"compare": [private_key(json!({"target": "VALUE", "value": ""}))]}), 403),
            (json!({"compare": [private_range(json!({"target": "VERSION"}))]}), 403),
            (in_nested_txn(json!({"request_range": private_range(json!({}))})), 403),
            (in_nested_txn(json!({"request_put": private_key(json!({}))})), 403),
            (in_nested_txn(json!({"request_delete_range": private_key(json!({}))})), 403),
            (in_nested_txn(json!({"request_range": all(json!({}))})), 200),
            (in_nested_txn(json!({"request_delete_range": all(json!({"prev_kv": true}))})), 200),
        ],
        "/v3/lease/leases" | "/v3/kv/lease/leases" => vec![(json!({}), 200)],
        // As in etcd, locks and elections report errors with status 500.
        "/v3/lock/lock"
        | "/v3/election/campaign"
        | "/v3/election/leader"
        | "/v3/election/observe" => vec![
            // A lock or election uses the keys below `NAME/`, so this name means private keys.
            (json!({"name": b64(b"/_solder")}), 500),
            (json!({"name": b64(b"/_solder/join/a"), "lease": INVITATION_LEASE.0}), 500),
        ],
        "/v3/lock/unlock" => vec![(private_key(json!({})), 500)],
        "/v3/election/proclaim" | "/v3/election/resign" => {
            vec![(json!({"leader": private_key(json!({"rev": "2"})), "value": b64(b"a")}), 500)]
        }
        _ => vec![],
    }
}

#[test]
#[ignore = "slow"]
fn calls_that_take_keys_cannot_reach_private_keys() {
    for path in solder_api::paths() {
        let requests = requests_for(path);
        if requests.is_empty() {
            continue;
        }

        let server = server_with_private_key();
        for (request, status) in requests {
            let response = server.send("POST", path, &[], request.to_string());
            assert_eq!(response.status, status, "{path} {request}: {}", response.text());
            assert_has_no_private_key(response.text());
        }
        assert!(invitation_is_intact(&server), "{path}");
    }
}

/// This also covers calls that are added later.
#[test]
fn other_unary_calls_do_not_reveal_private_keys() {
    let server = server_with_private_key();

    for call in unary_calls() {
        if requests_for(call.target.path).is_empty() {
            assert_has_no_private_key(server.send("POST", call.target.path, &[], "{}").text());
        }
    }

    assert!(invitation_is_intact(&server));
}

#[test]
fn kv_routes_deny_requests_for_private_keys() {
    let server = server_with_private_key();
    let invitation = format!("/kv/{INVITATION_KEY}");

    for (method, path) in [
        ("GET", invitation.as_str()),
        ("GET", &format!("{invitation}?watch")),
        ("GET", "/kv//_solder/?prefix"),
        ("GET", "/kv/%2F_solder%2F?prefix"),
        ("GET", "/kv//_solder/?watch&prefix"),
        ("GET", "/kv//_solder/?watch&prefix&now"),
        ("PUT", &invitation),
        ("PUT", &format!("{invitation}?ttl=10s")),
        ("DELETE", &invitation),
        ("DELETE", "/kv//_solder/?prefix"),
    ] {
        let response = server.send(method, path, &[], "x");
        assert_eq!(response.status, 403, "{method} {path}: {}", response.text());
        assert_contains(response.text(), "solder invite");
    }

    assert!(invitation_is_intact(&server));
}

#[test]
fn kv_routes_skip_private_keys_in_a_wider_prefix() {
    let server = server_with_private_key();

    let mut keys = Vec::new();
    for line in server.get("/kv//_solder?prefix").text().lines() {
        keys.push(serde_json::from_str::<Value>(line).unwrap()["key"].take());
    }
    assert_eq!(keys, ["/_solder", "/_solder.", "/_solder0"]);

    let delete_if_any_exists = || server.send("DELETE", "/kv/?prefix", &["If-Match: *"], "");
    let response = delete_if_any_exists();
    assert_eq!(response.status, 200);
    assert_eq!(response.text(), "{\"deleted\":6}\n");
    assert!(invitation_is_intact(&server));
    // Only the private key is left, and it does not satisfy `If-Match: *`.
    assert_eq!(delete_if_any_exists().status, 412);
}

#[test]
fn watches_omit_old_and_new_events_of_private_keys() {
    let server = server_with_private_key();
    let mut stream = server.watch(&[
        json!({"create_request": prefix_range("/_solder/")}),
        json!({"create_request": with_fields(all_keys(), json!({"start_revision": "1", "prev_kv": true}))}),
    ]);

    let denied = &stream.message()["result"];
    assert_eq!(denied["canceled"], true);
    assert_eq!(denied["watch_id"], "-1");
    assert_contains(denied["cancel_reason"].as_str().unwrap(), "permission denied");
    assert_eq!(stream.message()["result"]["created"], true);

    // The setup writes the first public key once, the second twice, and so on.
    let public_put_count: usize = (1..=PUBLIC_KEYS.len()).sum();
    let mut event_count = 0;
    while event_count < public_put_count {
        let message = stream.message();
        assert_has_no_private_key(&message.to_string());
        event_count += items(&message["result"]["events"]).len();
    }
    assert_eq!(event_count, public_put_count);

    // Deleting the invitation causes no event, so the next event is the put.
    // This ID is the last part of `INVITATION_KEY`.
    server.call("/v3/cluster/invite/revoke", json!({"id": "0123456789abcdef"}));
    assert!(!invitation_is_intact(&server));
    server.put("c", "last");
    assert_eq!(stream.message()["result"]["events"][0]["kv"]["key"], b64(b"c"));
}

#[test]
fn the_lease_of_a_private_key_appears_not_to_exist() {
    let server = server_with_private_key();
    let hidden = INVITATION_LEASE.0;
    let own = 5;
    server.grant_lease(own, 100);
    assert_eq!(server.lease_ids(), [own]);

    let lease = server.call("/v3/lease/timetolive", json!({"ID": hidden, "keys": true}));
    // As in etcd, an unknown lease has a TTL of -1 here, and no TTL in the response to a renewal.
    assert_eq!(lease["TTL"], "-1");
    assert_eq!(lease.get("keys"), None);
    let renewal = server.call("/v3/lease/keepalive", json!({"ID": hidden}));
    assert_eq!(renewal["result"].get("TTL"), None);
    assert_eq!(server.try_call("/v3/lease/revoke", json!({"ID": hidden})).status, 404);

    let put = json!({"key": b64(b"c"), "lease": hidden});
    let response = server.try_call("/v3/kv/put", &put);
    assert_eq!(response.status, 404);
    assert_eq!(response.body["message"], "etcdserver: requested lease not found");
    assert_eq!(
        server.try_call("/v3/kv/txn", json!({"success": [{"request_put": put}]})).status,
        404
    );
    assert!(invitation_is_intact(&server));

    // The client's own lease works as usual.
    server.call("/v3/kv/put", json!({"key": b64(b"c"), "lease": own}));
    let lease = server.call("/v3/lease/timetolive", json!({"ID": own, "keys": true}));
    assert_eq!(lease["keys"], json!([b64(b"c")]));
}

#[test]
fn snapshots_omit_private_keys() {
    let server = server_with_private_key();

    let mut snapshot = Vec::new();
    for line in server.send_ok("POST", "/v3/maintenance/snapshot", "{}").lines() {
        let message: Value = serde_json::from_str(line).unwrap();
        snapshot.extend(unb64(&message["result"]["blob"]).unwrap());
    }

    let snapshot = String::from_utf8_lossy(&snapshot);
    assert!(snapshot.contains("/_solder0"));
    assert!(!snapshot.contains("/_solder/"));

    // A full snapshot needs proof that the caller has the CA key. This proof is invalid.
    let response = server.send("POST", "/v3/maintenance/snapshot", &[], r#"{"authority":"AAAA"}"#);
    assert_ne!(response.status, 200, "{}", response.text());
}
