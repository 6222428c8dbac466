//! Which kinds of access token may use which route.
//!
//! There are four tokens: with or without write permission, and for all keys or only for the prefix
//! `hall/`. Each table row lists the tokens that are allowed. All other tokens must be denied.
//!
//! The store has the keys `hall/lamp` and `attic/lamp`. Lease 7 holds a key outside of `hall/`, and
//! lease 8 does not exist.
//!
//! An access token is Solder's own credential, of the form `NAME.SECRET`, and HTTPS requires one.
//! `check_rule` sends a request with each token. "Allowed" only means that the request passes the
//! permission check. Many rows use invalid arguments on purpose, such as the unknown member 9, so
//! that an allowed request changes nothing. The rows run in order on one server.

use serde_json::json;
use test_support::assert_contains;
use test_support::client::b64;

use super::matrix::{Allowed, Credential, Rule, check_requires_token, check_rule};
use crate::api::handlers::client::unary_calls;
use crate::api::handlers::fixture::ApiFixture;

const ALL_TOKENS: Allowed = &["full", "read-all", "write-hall", "read-hall"];
const GLOBAL_READERS: Allowed = &["full", "read-all"];
const WRITERS: Allowed = &["full", "write-hall"];
const FULL_ONLY: Allowed = &["full"];

/// The path and body of each JSON call. `<text>` stands for the base64 of `text`.
const CALLS: &[(&str, &str, Allowed)] = &[
    ("/v3/kv/range", r#"{"key":"<hall/lamp>"}"#, ALL_TOKENS),
    ("/v3/kv/range", r#"{"key":"<attic/lamp>"}"#, GLOBAL_READERS),
    // The end `hall0` selects the prefix `hall/`. The end `\0` means no upper bound.
    ("/v3/kv/range", r#"{"key":"<hall/>","range_end":"<hall0>"}"#, ALL_TOKENS),
    ("/v3/kv/range", r#"{"key":"<hall/>","range_end":"<\0>"}"#, GLOBAL_READERS),
    ("/v3/kv/put", r#"{"key":"<hall/lamp>","value":"<1>"}"#, WRITERS),
    ("/v3/kv/put", r#"{"key":"<attic/lamp>","value":"<1>"}"#, FULL_ONLY),
    // Using a lease needs write permission for all keys that are already attached to it.
    ("/v3/kv/put", r#"{"key":"<hall/lamp>","value":"<1>","lease":"7"}"#, FULL_ONLY),
    ("/v3/kv/deleterange", r#"{"key":"<hall/no>"}"#, WRITERS),
    ("/v3/kv/deleterange", r#"{"key":"<attic/no>"}"#, FULL_ONLY),
    ("/v3/kv/txn", r#"{"success":[{"request_range":{"key":"<hall/lamp>"}}]}"#, ALL_TOKENS),
    (
        "/v3/kv/txn",
        r#"{"compare":[{"key":"<attic/lamp>","target":"VALUE","value":"<1>"}]}"#,
        GLOBAL_READERS,
    ),
    ("/v3/kv/txn", r#"{"failure":[{"request_put":{"key":"<hall/lamp>","value":"<1>"}}]}"#, WRITERS),
    (
        "/v3/kv/txn",
        r#"{"success":[{"request_txn":{"failure":[{"request_delete_range":{"key":"<attic/lamp>"}}]}}]}"#,
        FULL_ONLY,
    ),
    (
        "/v3/kv/txn",
        r#"{"success":[{"request_put":{"key":"<hall/lamp>","value":"<1>","lease":"7"}}]}"#,
        FULL_ONLY,
    ),
    ("/v3/kv/compaction", r#"{"revision":"1"}"#, FULL_ONLY),
    ("/v3/watch", r#"{"create_request":{"key":"<hall/lamp>"}}"#, ALL_TOKENS),
    ("/v3/watch", r#"{"create_request":{"key":"<attic/lamp>"}}"#, GLOBAL_READERS),
    ("/v3/watch", r#"{"create_request":{"key":"<hall/lamp>","range_end":"<\0>"}}"#, GLOBAL_READERS),
    ("/v3/watch", r#"{"create_request":{}}"#, GLOBAL_READERS),
    ("/v3/lease/grant", r#"{"TTL":"60"}"#, WRITERS),
    ("/v3/lease/revoke", r#"{"ID":"8"}"#, WRITERS),
    ("/v3/kv/lease/revoke", r#"{"ID":"8"}"#, WRITERS),
    ("/v3/lease/keepalive", r#"{"ID":"8"}"#, WRITERS),
    ("/v3/lease/timetolive", r#"{"ID":"7"}"#, ALL_TOKENS),
    ("/v3/lease/timetolive", r#"{"ID":"7","keys":true}"#, GLOBAL_READERS),
    ("/v3/kv/lease/timetolive", r#"{"ID":"7","keys":true}"#, GLOBAL_READERS),
    ("/v3/lease/leases", "{}", GLOBAL_READERS),
    ("/v3/kv/lease/leases", "{}", GLOBAL_READERS),
    ("/v3/cluster/member/add", r#"{"peerURLs":["no"]}"#, FULL_ONLY),
    ("/v3/cluster/member/remove", r#"{"ID":"9"}"#, FULL_ONLY),
    ("/v3/cluster/member/update", r#"{"ID":"9"}"#, FULL_ONLY),
    ("/v3/cluster/member/promote", r#"{"ID":"9"}"#, FULL_ONLY),
    ("/v3/cluster/member/list", "{}", ALL_TOKENS),
    ("/v3/cluster/member/renew-key", "{}", FULL_ONLY),
    ("/v3/cluster/member/renew-key-of", r#"{"ID":"9"}"#, FULL_ONLY),
    ("/v3/cluster/settings", "{}", ALL_TOKENS),
    ("/v3/cluster/settings/set", "{}", FULL_ONLY),
    ("/v3/cluster/invite", r#"{"TTL":"-5"}"#, FULL_ONLY),
    ("/v3/cluster/invite/list", "{}", FULL_ONLY),
    ("/v3/cluster/invite/revoke", r#"{"id":"no"}"#, FULL_ONLY),
    ("/v3/cluster/access", r#"{"name":"no name"}"#, FULL_ONLY),
    ("/v3/cluster/access/scoped", "{}", FULL_ONLY),
    ("/v3/cluster/access/list", "{}", FULL_ONLY),
    ("/v3/cluster/access/revoke", r#"{"name":"no"}"#, FULL_ONLY),
    ("/v3/cluster/access/own", "{}", FULL_ONLY),
    ("/v3/cluster/identity", "{}", ALL_TOKENS),
    ("/v3/cluster/roles", "{}", ALL_TOKENS),
    ("/v3/maintenance/conditions", "{}", ALL_TOKENS),
    ("/v3/maintenance/alarm", r#"{"action":"GET"}"#, ALL_TOKENS),
    ("/v3/maintenance/alarm", r#"{"action":"DEACTIVATE","alarm":"NOSPACE"}"#, FULL_ONLY),
    ("/v3/maintenance/status", "{}", ALL_TOKENS),
    ("/v3/maintenance/defragment", "{}", FULL_ONLY),
    ("/v3/maintenance/hash", "{}", GLOBAL_READERS),
    ("/v3/maintenance/hashkv", "{}", GLOBAL_READERS),
    // A snapshot contains password hashes.
    ("/v3/maintenance/snapshot", "{}", FULL_ONLY),
    ("/v3/maintenance/transfer-leadership", r#"{"targetID":"9"}"#, FULL_ONLY),
    ("/v3/maintenance/relay", r#"{"ID":"9","action":"HEALTH"}"#, ALL_TOKENS),
    ("/v3/maintenance/relay", r#"{"ID":"9","action":"STATUS"}"#, ALL_TOKENS),
    ("/v3/maintenance/relay", r#"{"ID":"9","action":"METRICS"}"#, ALL_TOKENS),
    ("/v3/maintenance/relay", r#"{"ID":"9","action":"HASHKV"}"#, GLOBAL_READERS),
    ("/v3/maintenance/relay", r#"{"ID":"9","action":"DEFRAGMENT"}"#, FULL_ONLY),
    ("/v3/maintenance/relay", r#"{"ID":"9","action":"MOVE_LEADER"}"#, FULL_ONLY),
    ("/v3/maintenance/downgrade", r#"{"action":"CANCEL"}"#, FULL_ONLY),
    // Lease 8 does not exist, so these calls fail instead of blocking.
    ("/v3/lock/lock", r#"{"name":"<hall/door>","lease":"8"}"#, WRITERS),
    ("/v3/lock/lock", r#"{"name":"<hall/door>","lease":"7"}"#, FULL_ONLY),
    ("/v3/lock/lock", r#"{"name":"<attic>","lease":"8"}"#, FULL_ONLY),
    ("/v3/lock/unlock", r#"{"key":"<hall/no>"}"#, WRITERS),
    ("/v3/lock/unlock", r#"{"key":"<attic/no>"}"#, FULL_ONLY),
    ("/v3/election/campaign", r#"{"name":"<hall/door>","lease":"8"}"#, WRITERS),
    ("/v3/election/campaign", r#"{"name":"<attic>","lease":"8"}"#, FULL_ONLY),
    ("/v3/election/proclaim", r#"{"leader":{"key":"<hall/lamp>","rev":"1"}}"#, WRITERS),
    (
        "/v3/election/proclaim",
        r#"{"leader":{"key":"<hall/lamp>","rev":"1","lease":"7"}}"#,
        FULL_ONLY,
    ),
    ("/v3/election/proclaim", r#"{"leader":{"key":"<attic/lamp>","rev":"1"}}"#, FULL_ONLY),
    ("/v3/election/resign", r#"{"leader":{"key":"<hall/lamp>","rev":"1"}}"#, WRITERS),
    ("/v3/election/resign", r#"{"leader":{"key":"<attic/lamp>","rev":"1"}}"#, FULL_ONLY),
    // The candidates of the election `hall` are the keys below `hall/`.
    ("/v3/election/leader", r#"{"name":"<hall>"}"#, ALL_TOKENS),
    ("/v3/election/leader", r#"{"name":"<attic>"}"#, GLOBAL_READERS),
    ("/v3/election/observe", r#"{"name":"<hall>"}"#, ALL_TOKENS),
    ("/v3/election/observe", r#"{"name":"<attic>"}"#, GLOBAL_READERS),
    ("/v3/auth/status", "{}", ALL_TOKENS),
    // Without the user root, authentication stays disabled.
    ("/v3/auth/enable", "{}", FULL_ONLY),
    ("/v3/auth/disable", "{}", FULL_ONLY),
    ("/v3/auth/authenticate", r#"{"name":"a"}"#, ALL_TOKENS),
    ("/v3/auth/user/add", r#"{"name":"a"}"#, FULL_ONLY),
    ("/v3/auth/user/get", r#"{"name":"a"}"#, FULL_ONLY),
    ("/v3/auth/user/list", "{}", FULL_ONLY),
    ("/v3/auth/user/changepw", r#"{"name":"a"}"#, FULL_ONLY),
    ("/v3/auth/role/add", r#"{"name":"r"}"#, FULL_ONLY),
    ("/v3/auth/role/get", r#"{"role":"r"}"#, FULL_ONLY),
    ("/v3/auth/role/list", "{}", FULL_ONLY),
    ("/v3/auth/role/grant", r#"{"name":"r","perm":{"key":"<hall/lamp>"}}"#, FULL_ONLY),
    ("/v3/auth/role/revoke", r#"{"role":"r","key":"<hall/lamp>"}"#, FULL_ONLY),
    ("/v3/auth/user/grant", r#"{"user":"a","role":"r"}"#, FULL_ONLY),
    ("/v3/auth/user/revoke", r#"{"name":"a","role":"r"}"#, FULL_ONLY),
    ("/v3/auth/role/delete", r#"{"role":"r"}"#, FULL_ONLY),
    ("/v3/auth/user/delete", r#"{"name":"a"}"#, FULL_ONLY),
    // This must come after all other uses of lease 7.
    ("/v3/lease/revoke", r#"{"ID":"7"}"#, FULL_ONLY),
    // Any valid token may learn that a call does not exist.
    ("/v3/", "{}", ALL_TOKENS),
    ("/v3/unknown", "{}", ALL_TOKENS),
];

/// The method and path of each other route.
const ROUTES: &[(&str, &str, Allowed)] = &[
    ("GET", "/kv/hall/lamp", ALL_TOKENS),
    ("GET", "/kv/attic/lamp", GLOBAL_READERS),
    ("GET", "/kv/hall/?prefix", ALL_TOKENS),
    ("GET", "/kv/?prefix", GLOBAL_READERS),
    ("GET", "/kv/hall/?prefix&watch", ALL_TOKENS),
    // Without the slash, the prefix also covers keys such as `hallway`.
    ("GET", "/kv/hall?prefix&watch", GLOBAL_READERS),
    ("GET", "/kv/hall/?prefix&watch&now", ALL_TOKENS),
    ("GET", "/kv/attic/lamp?watch&now", GLOBAL_READERS),
    ("PUT", "/kv/hall/lamp", WRITERS),
    ("PUT", "/kv/attic/lamp", FULL_ONLY),
    ("DELETE", "/kv/hall/no", WRITERS),
    ("DELETE", "/kv/hall?prefix", FULL_ONLY),
    ("GET", "/services", GLOBAL_READERS),
    ("GET", "/services/web", GLOBAL_READERS),
    ("PUT", "/services/web", FULL_ONLY),
    ("PUT", "/services/web/pass", FULL_ONLY),
    ("POST", "/services/web/fail", FULL_ONLY),
    ("DELETE", "/services/web", FULL_ONLY),
    ("PUT", "/services/web/drain", FULL_ONLY),
    ("PUT", "/services/web/undrain", FULL_ONLY),
    ("GET", "/drains", GLOBAL_READERS),
    ("PUT", "/drains/hall", FULL_ONLY),
    ("DELETE", "/drains/hall", FULL_ONLY),
    ("GET", "/singletons", GLOBAL_READERS),
    ("GET", "/prometheus/services", GLOBAL_READERS),
    ("GET", "/prometheus/services/web", GLOBAL_READERS),
    ("GET", "/prometheus/boards", ALL_TOKENS),
    ("GET", "/self", GLOBAL_READERS),
    ("GET", "/self/settings/interval", GLOBAL_READERS),
    // The web UI takes keys in hex: 68616c6c is `hall`, and 6174746963 is `attic`.
    ("GET", "/page/anonymous-clients", FULL_ONLY),
    ("GET", "/page/board", ALL_TOKENS),
    ("GET", "/page/checks?service=web&board=hall&id=web", GLOBAL_READERS),
    ("GET", "/page/events", ALL_TOKENS),
    ("GET", "/page/keys", ALL_TOKENS),
    ("GET", "/page/keys?below=6174746963", GLOBAL_READERS),
    ("GET", "/page/find?text=lamp", ALL_TOKENS),
    ("GET", "/page/key?key=68616c6c2f6c616d70", ALL_TOKENS),
    ("GET", "/page/key?key=61747469632f6c616d70", GLOBAL_READERS),
    ("GET", "/page/history?key=68616c6c2f6c616d70&before=9", ALL_TOKENS),
    ("GET", "/page/history?key=61747469632f6c616d70&before=9", GLOBAL_READERS),
    ("GET", "/version", ALL_TOKENS),
    ("GET", "/openapi.json", ALL_TOKENS),
    ("GET", "/debug/vars", ALL_TOKENS),
    ("GET", "/health", ALL_TOKENS),
    ("GET", "/livez", ALL_TOKENS),
    ("GET", "/readyz", ALL_TOKENS),
    ("GET", "/metrics", ALL_TOKENS),
    ("GET", "/unknown", ALL_TOKENS),
    // etcd's discovery service.
    ("POST", "/new?size=1", FULL_ONLY),
    ("GET", "/0123456789abcdef0123456789abcdef", FULL_ONLY),
];

fn server_with_keys() -> ApiFixture {
    let server = ApiFixture::with_https();
    server.grant_lease(7, 1000);
    server.call("/v3/kv/put", json!({"key": b64(b"attic/held"), "value": b64(b"1"), "lease": 7}));
    server.put("hall/lamp", "1");
    server.put("attic/lamp", "1");
    server
}

fn create_tokens(server: &ApiFixture) -> [Credential; 4] {
    [
        Credential::access_token(server, "full", json!({})),
        Credential::access_token(server, "read-all", json!({"readOnly": true})),
        Credential::access_token(server, "write-hall", json!({"prefix": b64(b"hall/")})),
        Credential::access_token(
            server,
            "read-hall",
            json!({"prefix": b64(b"hall/"), "readOnly": true}),
        ),
    ]
}

fn check_rules(rules: impl IntoIterator<Item = Rule>) {
    let server = server_with_keys();
    let tokens = create_tokens(&server);
    for rule in rules {
        check_requires_token(&server, &rule);
        check_rule(&server, &tokens, &rule);
    }
}

#[test]
#[ignore = "slow"]
fn each_json_call_allows_only_the_listed_tokens() {
    check_rules(CALLS.iter().map(|&(path, body, allowed)| Rule::call(path, body, allowed)));
}

#[test]
#[ignore = "slow"]
fn each_other_route_allows_only_the_listed_tokens() {
    check_rules(ROUTES.iter().map(|&(method, path, allowed)| Rule::route(method, path, allowed)));
}

/// This covers new calls automatically, unless their permissions depend on the request.
#[test]
#[ignore = "slow"]
fn each_call_enforces_the_permission_that_it_declares() {
    let mut rules = Vec::new();
    for call in unary_calls() {
        // A declaration has the form "FOR TOKENS; users: FOR USERS".
        let allowed = match call.needs.split(';').next().unwrap() {
            "nothing more" => ALL_TOKENS,
            "write something" => WRITERS,
            "read all keys" => GLOBAL_READERS,
            // Unlike "read all keys", "read everything" includes secrets. A snapshot needs it.
            "write all keys" | "manage" | "read everything" => FULL_ONLY,
            _ => continue,
        };
        rules.push(Rule::call(call.target.path, "{}", allowed));
    }
    // This fails if the wording of the declarations changes, and the loop skips most calls.
    assert!(rules.len() > 40, "{rules:?}");

    check_rules(rules);
}

/// This lets etcd clients that only support a user name and password use an access token.
#[test]
fn logging_in_with_the_name_and_secret_of_a_token_returns_that_token() {
    let server = ApiFixture::with_https();
    let log_in = |name: &str, password: &str| {
        let request = json!({"name": name, "password": password});
        server.send_https("POST", "/v3/auth/authenticate", &[], &request.to_string())
    };

    for Credential { token, .. } in create_tokens(&server) {
        let (name, secret) = token.split_once('.').unwrap();
        let response = log_in(name, secret);
        assert_eq!(response.status, 200);
        assert_contains(&response.body, &format!(r#""token":"{token}""#));

        assert_eq!(log_in(name, &"0".repeat(32)).status, 400);
    }
}
