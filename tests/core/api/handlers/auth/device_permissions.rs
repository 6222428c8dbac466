//! Permissions for the keys below `devices/BOARD/DEVICE/`.
//!
//! A limited credential may send commands and configure devices, but may not write the state that a
//! board reports. The key `OUTPUT/wire/INPUT` is a wire, which makes an output follow an input. The
//! output then reveals the input, so creating a wire also needs permission to read the input.
//!
//! Each table row lists the credentials that are allowed. All other credentials must be denied.
//!
//! A device is a GPIO input or output of a board. Here the boards are `kitchen` and `hall`. The
//! keys `set` and `press` are commands, and `label` and `schedule` are configuration. The board or
//! the server writes the device's own key, `info`, `reason` and `asked`. The credential `full` has
//! no limits, `devices` has the prefix `devices/`, and `kitchen` and `read-kitchen` have the prefix
//! `devices/kitchen/`. "Allowed" only means that a request passes the permission check.

use serde_json::json;
use test_support::assert_contains;
use test_support::client::b64;

use super::matrix::{Allowed, Credential, Rule, check_requires_token, check_rule};
use super::setup::{enable_auth, log_in};
use crate::api::handlers::client::prefix_range;
use crate::api::handlers::fixture::ApiFixture;

const FULL_ONLY: Allowed = &["full"];
const ALL_DEVICES: Allowed = &["full", "devices"];
const KITCHEN_WRITERS: Allowed = &["full", "devices", "kitchen"];
const KITCHEN_READERS: Allowed = &["full", "devices", "kitchen", "read-kitchen"];

/// The method, and the path below `/kv/devices/`.
const KV_ROUTES: &[(&str, &str, Allowed)] = &[
    ("PUT", "kitchen/lamp/set", KITCHEN_WRITERS),
    ("PUT", "kitchen/button/press", KITCHEN_WRITERS),
    ("PUT", "hall/lamp/set", ALL_DEVICES),
    ("PUT", "kitchen/lamp/label", KITCHEN_WRITERS),
    ("PUT", "kitchen/lamp/schedule", KITCHEN_WRITERS),
    ("PUT", "hall/lamp/schedule", ALL_DEVICES),
    // Wires.
    ("PUT", "kitchen/lamp/wire/kitchen/button", KITCHEN_WRITERS),
    ("PUT", "kitchen/lamp/wire/hall/motion", ALL_DEVICES),
    ("PUT", "hall/lamp/wire/kitchen/button", ALL_DEVICES),
    // `hall` alone is not a device, so this key is not a wire.
    ("PUT", "kitchen/lamp/wire/hall", FULL_ONLY),
    // State that boards report.
    ("PUT", "kitchen", FULL_ONLY),
    ("PUT", "kitchen/motion", FULL_ONLY),
    ("PUT", "kitchen/motion/info", FULL_ONLY),
    ("PUT", "kitchen/lamp/reason", FULL_ONLY),
    ("PUT", "kitchen/lamp/asked", FULL_ONLY),
    ("PUT", "kitchen/ghost/colour", FULL_ONLY),
    ("DELETE", "kitchen/motion/info", FULL_ONLY),
    // Deleting a wire reveals nothing, so it needs no permission for the input.
    ("DELETE", "kitchen/lamp/wire/hall/motion", KITCHEN_WRITERS),
    ("DELETE", "kitchen/lamp/wire/?prefix", KITCHEN_WRITERS),
    // These two ranges also cover state that a board reports.
    ("DELETE", "kitchen/lamp/?prefix", FULL_ONLY),
    ("DELETE", "?prefix", FULL_ONLY),
    ("GET", "kitchen/motion/info", KITCHEN_READERS),
    ("GET", "hall/motion/info", ALL_DEVICES),
];

/// The path and body of JSON calls. `<text>` stands for the base64 of `text`.
const CALLS: &[(&str, &str, Allowed)] = &[
    // Lease 9 holds reported state.
    ("/v3/lease/keepalive", r#"{"ID":"9"}"#, FULL_ONLY),
    ("/v3/lease/revoke", r#"{"ID":"9"}"#, FULL_ONLY),
    ("/v3/kv/put", r#"{"key":"<devices/kitchen/motion/info>","value":"<1>"}"#, FULL_ONLY),
    ("/v3/kv/put", r#"{"key":"<devices/kitchen/lamp/wire/hall/motion>"}"#, ALL_DEVICES),
    ("/v3/kv/deleterange", r#"{"key":"<devices/kitchen/motion/info>"}"#, FULL_ONLY),
    (
        "/v3/kv/txn",
        r#"{"failure":[{"request_put":{"key":"<devices/kitchen/motion/info>","value":"<1>"}}]}"#,
        FULL_ONLY,
    ),
    (
        "/v3/kv/txn",
        r#"{"success":[{"request_txn":{"success":[{"request_put":{"key":"<devices/kitchen/lamp/wire/hall/motion>"}}]}}]}"#,
        ALL_DEVICES,
    ),
    (
        "/v3/kv/txn",
        r#"{"failure":[{"request_txn":{"failure":[{"request_txn":{"success":[{"request_delete_range":{"key":"<devices/kitchen/lamp/limit>"}}]}}]}}]}"#,
        FULL_ONLY,
    ),
    // Locks and elections take any key for their own.
    ("/v3/lock/unlock", r#"{"key":"<devices/kitchen/lamp/limit>"}"#, FULL_ONLY),
    ("/v3/election/resign", r#"{"leader":{"key":"<devices/kitchen/lamp/limit>"}}"#, FULL_ONLY),
    ("/v3/election/proclaim", r#"{"leader":{"key":"<devices/kitchen/lamp/limit>"}}"#, FULL_ONLY),
    (
        "/v3/election/proclaim",
        r#"{"leader":{"key":"<devices/kitchen/lamp/schedule>"},"value":"<1 to 2 while hall/door on>"}"#,
        ALL_DEVICES,
    ),
    // These calls would create the key `NAME/8`, which is a wire from the device `hall/8`.
    ("/v3/lock/lock", r#"{"name":"<devices/kitchen/lamp/wire/hall>","lease":"8"}"#, FULL_ONLY),
    (
        "/v3/election/campaign",
        r#"{"name":"<devices/kitchen/lamp/wire/hall>","lease":"8"}"#,
        FULL_ONLY,
    ),
];

/// Schedules and wires with a `while` condition, which reveals the state of another device. Each
/// row has a key below `devices/kitchen/lamp/` and its value.
/// Only the device after `while` matters here, and not the times or thresholds before it.
const CONDITIONAL_RULES: &[(&str, &str, Allowed)] = &[
    ("schedule", "1 to 2 while kitchen/door on", KITCHEN_WRITERS),
    ("schedule", "1 to 2 while hall/door on", ALL_DEVICES),
    ("wire/kitchen/temp", "below 1 until 2 while kitchen/door on", KITCHEN_WRITERS),
    ("wire/kitchen/temp", "below 1 until 2 while hall/door on", ALL_DEVICES),
];

fn all_rules() -> Vec<Rule> {
    let mut rules = Vec::new();
    for &(path, body, allowed) in CALLS {
        rules.push(Rule::call(path, body, allowed));
    }
    for &(key, value, allowed) in CONDITIONAL_RULES {
        let key = format!("devices/kitchen/lamp/{key}");
        rules.push(Rule { method: "PUT", path: format!("/kv/{key}"), body: value.into(), allowed });

        let put = json!({"key": b64(key.as_bytes()), "value": b64(value.as_bytes())});
        let txn = json!({"success": [{"request_put": put}]});
        rules.push(Rule::call("/v3/kv/txn", &txn.to_string(), allowed));
    }
    for &(method, key, allowed) in KV_ROUTES {
        rules.push(Rule::route(method, &format!("/kv/devices/{key}"), allowed));
    }
    rules
}

/// Starts a server that has the reported state of a sensor, attached to lease 9.
fn server_with_sensor() -> ApiFixture {
    let server = ApiFixture::with_https();
    server.grant_lease(9, 1000);
    server.call("/v3/kv/put", json!({"key": b64(b"devices/kitchen/motion/info"), "lease": 9}));
    server
}

#[test]
#[ignore = "slow"]
fn limited_tokens_can_control_devices_but_not_forge_their_state() {
    let server = server_with_sensor();
    let kitchen = b64(b"devices/kitchen/");
    let tokens = [
        Credential::access_token(&server, "full", json!({})),
        Credential::access_token(&server, "kitchen", json!({"prefix": kitchen})),
        Credential::access_token(
            &server,
            "read-kitchen",
            json!({"prefix": kitchen, "readOnly": true}),
        ),
        Credential::access_token(&server, "devices", json!({"prefix": b64(b"devices/")})),
        Credential::access_token(&server, "unrelated", json!({"prefix": b64(b"hall/")})),
    ];

    for rule in all_rules() {
        // A `Rule` is one request and its allowed credentials. Without a valid token, the request
        // must get status 401. `check_rule` then sends it with each token. The denied tokens go
        // first, because an allowed request takes effect, and may for example revoke lease 9.
        check_requires_token(&server, &rule);
        check_rule(&server, &tokens, &rule);
    }
}

#[test]
#[ignore = "slow"]
fn users_have_the_same_device_permissions_as_tokens() {
    let server = server_with_sensor();
    // This creates the etcd users root and alice. Alice may read and write only this prefix.
    enable_auth(&server, &[prefix_range("devices/kitchen/")]);
    let users = [
        Credential { name: "full", token: log_in(&server, "root") },
        Credential { name: "kitchen", token: log_in(&server, "alice") },
    ];

    for rule in all_rules() {
        check_rule(&server, &users, &rule);
    }
}

#[test]
fn a_denied_write_names_the_key_and_suggests_set() {
    let server = server_with_sensor();
    let token =
        server.create_access_token(json!({"name": "app", "prefix": b64(b"devices/kitchen/")}));

    let response = server.send_https_as(&token, "PUT", "/kv/devices/kitchen/motion/info", "");

    assert_contains(&response.body, "devices/kitchen/motion/info");
    assert_contains(&response.body, "`set`");
}

#[test]
fn proclaim_has_the_rules_of_a_put() {
    let server = ApiFixture::with_https();
    let token =
        server.create_access_token(json!({"name": "app", "prefix": b64(b"devices/kitchen/")}));
    let key = b64(b"devices/kitchen/lamp/rule/mine");
    let created = server.call("/v3/kv/put", json!({"key": key}))["header"]["revision"].clone();
    let proclaim = |value: &str| {
        let body = json!({"leader": {"key": key, "rev": created}, "value": b64(value.as_bytes())});
        server.send_https_as(&token, "POST", "/v3/election/proclaim", &body.to_string())
    };

    assert_eq!(proclaim("on while kitchen/door on").status, 200);

    assert_contains(&proclaim("on while hall/door on").body, "permission denied");
    assert_contains(&proclaim(&"0".repeat(5000)).body, "1024 bytes");
    assert_eq!(server.get("/kv/devices/kitchen/lamp/rule/mine").text(), "on while kitchen/door on");
}

#[test]
fn proclaim_cannot_give_a_limit_a_lease() {
    let server = server_with_sensor();
    let key = b64(b"devices/kitchen/pump/limit");
    let created = server.call("/v3/kv/put", json!({"key": key}))["header"]["revision"].clone();

    let leader = json!({"key": key, "rev": created, "lease": 9});
    let response = server.try_call("/v3/election/proclaim", json!({"leader": leader}));

    assert_contains(&response.body.to_string(), "a limit cannot have a lease");
}

/// A cluster that does not use devices behaves like etcd.
#[test]
fn a_limited_token_may_delete_a_range_that_covers_devices_only_if_there_are_none() {
    let server = server_with_sensor();
    server.put("devices/kitchen", "x");
    let token = server.create_access_token(json!({"name": "app", "prefix": b64(b"d")}));
    let delete_range = || server.send_https_as(&token, "DELETE", "/kv/d?prefix", "").status;

    assert_eq!(delete_range(), 403);

    server.send_ok("DELETE", "/kv/devices/?prefix", "");
    assert_eq!(delete_range(), 200);
}
