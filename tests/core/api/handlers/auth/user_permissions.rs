//! Which etcd users may use which route, over plain HTTP with authentication enabled.
//!
//! Each request is sent anonymously, as alice and as root. Each table row lists the allowed
//! clients. All others must be denied. An allowed request may still fail for another reason.
//!
//! Alice has the role `limited`, which may use the keys below `hall/`. Lease 7 holds the key
//! `attic`.
//!
//! The rows run in order on one server. Many use invalid arguments on purpose, such as the unknown
//! member 9 or lease 99, so that an allowed request changes nothing.

use test_support::http::Response;

use super::matrix::{Allowed, Rule};
use super::setup::{enable_auth_for_hall, fast_auth, log_in, server_with_auth_options};
use crate::api::handlers::client::unary_calls;

const ANYONE: Allowed = &["anonymous", "alice", "root"];
const ANY_USER: Allowed = &["alice", "root"];
const ROOT_ONLY: Allowed = &["root"];

/// The path and body of each JSON call. `<text>` stands for the base64 of `text`.
const CALLS: &[(&str, &str, Allowed)] = &[
    ("/v3/kv/range", r#"{"key":"<hall/lamp>"}"#, ANY_USER),
    ("/v3/kv/range", r#"{"key":"<attic>"}"#, ROOT_ONLY),
    ("/v3/kv/range", r#"{"key":"<\0>","range_end":"<\0>"}"#, ROOT_ONLY),
    ("/v3/kv/put", r#"{"key":"<hall/lamp>"}"#, ANY_USER),
    ("/v3/kv/put", r#"{"key":"<attic>","lease":"7"}"#, ROOT_ONLY),
    // Using a lease needs write permission for all keys that are already attached to it.
    ("/v3/kv/put", r#"{"key":"<hall/lamp>","lease":"7"}"#, ROOT_ONLY),
    ("/v3/kv/deleterange", r#"{"key":"<hall/no>"}"#, ANY_USER),
    ("/v3/kv/deleterange", r#"{"key":"<attic/no>"}"#, ROOT_ONLY),
    (
        "/v3/kv/txn",
        r#"{"success":[{"request_txn":{"failure":[{"request_put":{"key":"<attic>"}}]}}]}"#,
        ROOT_ONLY,
    ),
    (
        "/v3/kv/txn",
        r#"{"success":[{"request_txn":{"success":[{"request_put":{"key":"<hall/lamp>","lease":"7"}}]}}]}"#,
        ROOT_ONLY,
    ),
    ("/v3/kv/txn", r#"{"compare":[{"key":"<attic>"}]}"#, ROOT_ONLY),
    ("/v3/kv/compaction", r#"{"revision":"1"}"#, ROOT_ONLY),
    ("/v3/lease/grant", r#"{"TTL":"60"}"#, ANY_USER),
    ("/v3/lease/revoke", r#"{"ID":"7"}"#, ROOT_ONLY),
    // Root has now revoked lease 7, so no lease holds a key that alice may not read.
    ("/v3/kv/lease/revoke", r#"{"ID":"99"}"#, ANY_USER),
    ("/v3/lease/keepalive", r#"{"ID":"99"}"#, ANY_USER),
    ("/v3/lease/timetolive", r#"{"ID":"99","keys":true}"#, ANY_USER),
    ("/v3/kv/lease/timetolive", r#"{"ID":"99"}"#, ANY_USER),
    ("/v3/lease/leases", "{}", ANY_USER),
    ("/v3/kv/lease/leases", "{}", ANY_USER),
    ("/v3/cluster/member/add", r#"{"peerURLs":["no"]}"#, ROOT_ONLY),
    ("/v3/cluster/member/remove", r#"{"ID":"9"}"#, ROOT_ONLY),
    ("/v3/cluster/member/update", r#"{"ID":"9"}"#, ROOT_ONLY),
    ("/v3/cluster/member/promote", r#"{"ID":"9"}"#, ROOT_ONLY),
    ("/v3/cluster/member/list", "{}", ANY_USER),
    ("/v3/cluster/member/renew-key", "{}", ROOT_ONLY),
    ("/v3/cluster/member/renew-key-of", r#"{"ID":"9"}"#, ROOT_ONLY),
    ("/v3/cluster/settings", "{}", ANY_USER),
    ("/v3/cluster/settings/set", "{}", ROOT_ONLY),
    ("/v3/cluster/invite", r#"{"TTL":"-5"}"#, ROOT_ONLY),
    ("/v3/cluster/invite/list", "{}", ROOT_ONLY),
    ("/v3/cluster/invite/revoke", r#"{"id":"no"}"#, ROOT_ONLY),
    ("/v3/cluster/access", r#"{"name":"no name"}"#, ROOT_ONLY),
    ("/v3/cluster/access/scoped", "{}", ROOT_ONLY),
    ("/v3/cluster/access/list", "{}", ROOT_ONLY),
    ("/v3/cluster/access/revoke", r#"{"name":"no"}"#, ROOT_ONLY),
    ("/v3/cluster/access/own", "{}", ROOT_ONLY),
    ("/v3/cluster/identity", "{}", ANY_USER),
    ("/v3/cluster/roles", "{}", ANY_USER),
    ("/v3/maintenance/conditions", "{}", ANY_USER),
    ("/v3/maintenance/alarm", "{}", ANY_USER),
    ("/v3/maintenance/alarm", r#"{"action":"DEACTIVATE","alarm":"NOSPACE"}"#, ROOT_ONLY),
    ("/v3/maintenance/status", "{}", ANY_USER),
    ("/v3/maintenance/defragment", "{}", ROOT_ONLY),
    ("/v3/maintenance/hash", "{}", ROOT_ONLY),
    ("/v3/maintenance/hashkv", "{}", ROOT_ONLY),
    ("/v3/maintenance/snapshot", "{}", ROOT_ONLY),
    ("/v3/maintenance/transfer-leadership", r#"{"targetID":"9"}"#, ROOT_ONLY),
    ("/v3/maintenance/relay", r#"{"ID":"9","action":"HEALTH"}"#, ANY_USER),
    ("/v3/maintenance/relay", r#"{"ID":"9","action":"HASHKV"}"#, ROOT_ONLY),
    ("/v3/maintenance/relay", r#"{"ID":"9","action":"DEFRAGMENT"}"#, ROOT_ONLY),
    ("/v3/maintenance/relay", r#"{"ID":"9","action":"MOVE_LEADER"}"#, ROOT_ONLY),
    ("/v3/maintenance/downgrade", r#"{"action":"CANCEL"}"#, ROOT_ONLY),
    ("/v3/auth/status", "{}", ROOT_ONLY),
    ("/v3/auth/enable", "{}", ROOT_ONLY),
    ("/v3/auth/authenticate", r#"{"name":"alice","password":"secret"}"#, ANYONE),
    ("/v3/auth/user/add", r#"{"name":"b","password":"b"}"#, ROOT_ONLY),
    // Users may read their own entry, and below, their own roles.
    ("/v3/auth/user/get", r#"{"name":"alice"}"#, ANY_USER),
    ("/v3/auth/user/get", r#"{"name":"b"}"#, ROOT_ONLY),
    ("/v3/auth/user/list", "{}", ROOT_ONLY),
    ("/v3/auth/user/changepw", r#"{"name":"b","password":"c"}"#, ROOT_ONLY),
    ("/v3/auth/role/add", r#"{"name":"r"}"#, ROOT_ONLY),
    ("/v3/auth/role/get", r#"{"role":"limited"}"#, ANY_USER),
    ("/v3/auth/role/get", r#"{"role":"r"}"#, ROOT_ONLY),
    ("/v3/auth/role/list", "{}", ROOT_ONLY),
    ("/v3/auth/role/grant", r#"{"name":"r","perm":{"key":"<a>"}}"#, ROOT_ONLY),
    ("/v3/auth/role/revoke", r#"{"role":"r","key":"<a>"}"#, ROOT_ONLY),
    ("/v3/auth/user/grant", r#"{"user":"b","role":"r"}"#, ROOT_ONLY),
    ("/v3/auth/user/revoke", r#"{"name":"b","role":"r"}"#, ROOT_ONLY),
    ("/v3/auth/role/delete", r#"{"role":"r"}"#, ROOT_ONLY),
    ("/v3/auth/user/delete", r#"{"name":"b"}"#, ROOT_ONLY),
];

/// The method and path of each other route.
const ROUTES: &[(&str, &str, Allowed)] = &[
    ("GET", "/kv/hall/lamp", ANY_USER),
    ("GET", "/kv/attic", ROOT_ONLY),
    ("GET", "/kv/hall/?prefix", ANY_USER),
    ("GET", "/kv/?prefix", ROOT_ONLY),
    ("PUT", "/kv/hall/lamp", ANY_USER),
    ("PUT", "/kv/attic", ROOT_ONLY),
    ("DELETE", "/kv/attic/no", ROOT_ONLY),
    ("GET", "/services", ROOT_ONLY),
    ("PUT", "/services/web", ROOT_ONLY),
    ("PUT", "/drains/hall", ROOT_ONLY),
    ("GET", "/singletons", ROOT_ONLY),
    ("GET", "/prometheus/services", ROOT_ONLY),
    ("GET", "/self", ROOT_ONLY),
    ("GET", "/version", ANYONE),
    ("GET", "/openapi.json", ANYONE),
    ("GET", "/debug/vars", ANYONE),
    ("GET", "/health", ANYONE),
    ("GET", "/readyz", ANYONE),
    ("GET", "/metrics", ANYONE),
    ("POST", "/new?size=1", ROOT_ONLY),
];

/// etcd's status codes for these errors vary, but its clients match the text.
fn is_denied(response: &Response) -> bool {
    let body = String::from_utf8_lossy(&response.body);
    let etcd_errors = ["user name is empty", "invalid auth token", "permission denied"];
    etcd_errors.iter().any(|error| body.contains(error))
}

fn check_rules(rules: impl IntoIterator<Item = Rule>) {
    let server = server_with_auth_options(fast_auth());
    enable_auth_for_hall(&server);
    let alice = log_in(&server, "alice");
    let root = log_in(&server, "root");

    for rule in rules {
        // The least privileged client goes first, because an allowed request may change
        // permissions.
        let Rule { method, path, body, allowed } = &rule;
        let responses = [
            ("anonymous", server.send(method, path, &[], body)),
            ("alice", server.send_as(&alice, method, path, body)),
            ("root", server.send_as(&root, method, path, body)),
        ];
        for (client, response) in responses {
            let is_allowed = !is_denied(&response);
            assert_eq!(
                is_allowed,
                allowed.contains(&client),
                "{client}: {rule:?}: {}",
                response.text()
            );
        }
    }
}

#[test]
#[ignore = "slow"]
fn each_json_call_allows_only_the_listed_users() {
    check_rules(CALLS.iter().map(|&(path, body, allowed)| Rule::call(path, body, allowed)));
}

#[test]
fn each_other_route_allows_only_the_listed_users() {
    check_rules(ROUTES.iter().map(|&(method, path, allowed)| Rule::route(method, path, allowed)));
}

/// Enabling authentication must not open a route that a proxy's clients could not use before.
#[test]
fn the_open_routes_need_a_login_through_a_proxy() {
    let server = server_with_auth_options(fast_auth());
    enable_auth_for_hall(&server);
    let alice = format!("Authorization: {}", log_in(&server, "alice"));
    let forwarded = "X-Forwarded-For: 10.0.0.9";

    for &(method, path, _) in ROUTES.iter().filter(|(_, _, allowed)| *allowed == ANYONE) {
        assert_eq!(server.send(method, path, &[forwarded], "").status, 401, "{path}");
        assert_eq!(server.send(method, path, &[forwarded, &alice], "").status, 200, "{path}");
    }
}

/// This covers new calls automatically, unless their permissions depend on the request or on
/// leases.
#[test]
fn each_call_enforces_the_permission_that_it_declares() {
    let mut rules = Vec::new();
    for call in unary_calls() {
        // After this call, all later requests would be allowed.
        if call.target.path == "/v3/auth/disable" {
            continue;
        }

        // A declaration has the form "FOR TOKENS; users: FOR USERS". The second part is optional.
        // Without it, the first part also applies to users. "nothing more" requires only a login,
        // and so does "write something", such as granting a lease: roles restrict only keys.
        let allowed = match call.needs.split_once("; users: ") {
            Some((_, "no login")) => ANYONE,
            Some((_, "a login")) => ANY_USER,
            Some((_, "the role root")) => ROOT_ONLY,
            None if call.needs == "nothing more" || call.needs == "write something" => ANY_USER,
            _ => continue,
        };
        // Without a name, some calls fail with "user name is empty", which looks like a denial.
        rules.push(Rule::call(call.target.path, r#"{"name":"new"}"#, allowed));
    }
    // This fails if the wording of the declarations changes, and the loop skips most calls.
    assert!(rules.len() > 40, "{rules:?}");

    check_rules(rules);
}
