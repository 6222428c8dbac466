//! The life cycle of access tokens: how clients present them, and what happens when they end.
//!
//! An access token is Solder's own credential, of the form `NAME.SECRET`. It may be read-only, or
//! limited to a key prefix. The fixture's server requires a token over HTTPS. `call` and `put` use
//! plain HTTP from this machine, which needs none.

use std::io::Read;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use test_support::client::b64;
use test_support::tls_setup::connect_tls;
use test_support::{assert_contains, golden, wait};

use super::setup::{authorization, basic};
use crate::api::handlers::client::JsonResponse;
use crate::api::handlers::fixture::ApiFixture;
use crate::api::handlers::https_client::send_over;
use crate::api::handlers::websocket_client::{UPGRADE_HEADERS, WebSocketClient};

fn server_with_lamp() -> ApiFixture {
    let server = ApiFixture::with_https();
    server.put("hall/lamp", "on");
    server
}

/// Reads the lamp over HTTPS, and returns the status.
fn read_lamp(server: &ApiFixture, credential: &str) -> u16 {
    server.send_https_as(credential, "GET", "/kv/hall/lamp", "").status
}

#[test]
fn accepts_a_token_alone_as_bearer_and_as_basic_login() {
    let server = server_with_lamp();
    let token = server.create_access_token(json!({"name": "app"}));
    let (name, secret) = token.split_once('.').unwrap();

    for credential in [&token, &format!("Bearer {token}"), &basic(name, secret)] {
        assert_eq!(read_lamp(&server, credential), 200, "{credential}");
    }

    let anonymous = server.send_https("GET", "/kv/hall/lamp", &[], "");
    assert!(anonymous.header("WWW-Authenticate").unwrap().starts_with("Basic"));
    assert_contains(&anonymous.body, "solder access new");
}

#[test]
fn plain_http_needs_no_token_but_rejects_a_wrong_password() {
    let server = server_with_lamp();
    let token = server.create_access_token(json!({"name": "app"}));
    let (name, secret) = token.split_once('.').unwrap();
    let status = |credential: &str| server.send_as(credential, "GET", "/kv/hall/lamp", "").status;

    assert_eq!(status(&basic(name, secret)), 200);
    assert_eq!(status(&basic("a", "b")), 401);
    // While etcd's authentication is disabled, the server ignores a value that is no access token.
    assert_eq!(status("Bearer x"), 200);
}

#[test]
fn a_token_also_applies_where_none_is_needed() {
    let server = server_with_lamp();
    let token = server.create_access_token(json!({"name": "app", "prefix": b64(b"app/")}));
    let (name, secret) = token.split_once('.').unwrap();
    let headers = [
        authorization(&format!("Bearer {token}")),
        authorization(&basic(name, secret)),
        format!("Grpc-Metadata-Token: {token}"),
    ];
    let put = |header: &str, key: &[u8]| {
        server.send("POST", "/v3/kv/put", &[header], json!({"key": b64(key)}).to_string()).status
    };
    let list_services = |token: &str| {
        server
            .send("GET", "/v1/catalog/services", &[&format!("X-Consul-Token: {token}")], "")
            .status
    };

    for header in &headers {
        assert_eq!((put(header, b"app/a"), put(header, b"other")), (200, 403), "{header}");
    }
    assert_eq!(put(&authorization(&token[..10]), b"other"), 401, "a truncated token");
    assert_eq!(list_services(&token), 403);
    assert_eq!(list_services("b1c6a3f0-5a0e-4d43-9f0c-3d1e2f4a5b6c"), 200);

    server.call("/v3/cluster/access/revoke", json!({"name": "app"}));

    for header in &headers {
        assert_eq!(put(header, b"app/a"), 401, "{header}");
    }
    let login = server.try_call("/v3/auth/authenticate", json!({"name": name, "password": secret}));
    assert_contains(&login.body.to_string(), "authentication failed");
}

impl ApiFixture {
    /// Returns the token `app` for the prefix `app/`, and a revoked, an expired and a malformed
    /// token.
    pub(crate) fn create_narrow_and_invalid_tokens(&self) -> (String, [String; 3]) {
        let expired = self.create_access_token(json!({"name": "expired", "TTL": "1"}));
        let narrow = self.create_access_token(json!({"name": "app", "prefix": b64(b"app/")}));
        let revoked = self.create_access_token(json!({"name": "revoked"}));
        self.call("/v3/cluster/access/revoke", json!({"name": "revoked"}));
        wait::until("the token expires", || read_lamp(self, &expired) == 401);

        let malformed = narrow[..10].to_owned();
        (narrow, [revoked, expired, malformed])
    }
}

#[test]
#[ignore = "slow"]
fn a_token_also_applies_to_websockets_where_none_is_needed() {
    let server = ApiFixture::with_https();
    let (narrow, invalid) = server.create_narrow_and_invalid_tokens();

    for header in ["Authorization: Bearer", "Sec-WebSocket-Protocol: Bearer,"] {
        for key in ["app/a", "other"] {
            let credential = format!("{header} {narrow}");
            let mut socket =
                WebSocketClient::open_with_headers(&server, "/v3/kv/put", &[&credential]);
            socket.send(json!({"key": b64(key.as_bytes())}));
            let response = socket.receive().to_string();
            assert_eq!(response.contains("permission denied"), key == "other", "{response}");
        }

        for token in &invalid {
            let credential = format!("{header} {token}");
            let headers = [&UPGRADE_HEADERS[..], &[credential.as_str()]].concat();
            let (status, _) = server.start_request("GET", "/v3/kv/put", &headers, "").head();
            assert_eq!(status, 401, "{credential}");
        }
    }
    assert_eq!(server.keys_with_prefix("app/"), ["app/a"]);
    assert!(server.keys_with_prefix("other").is_empty());
}

/// An entry that stayed in the queue would get the lock, or publish its value as the leader's.
#[test]
fn revoking_a_token_removes_its_waiting_calls_from_their_queues() {
    let server = ApiFixture::with_https();
    let request = |lease: i64| json!({"name": b64(b"door"), "lease": lease.to_string()});
    server.grant_lease(1, 1000);
    server.grant_lease(2, 1000);
    server.call("/v3/lock/lock", request(1));

    for path in ["/v3/lock/lock", "/v3/election/campaign"] {
        let token = server.create_access_token(json!({"name": "app", "prefix": b64(b"door/")}));
        let mut waiter = server.start_request("POST", path, &[&authorization(&token)], request(2));
        wait::until("the call is queued", || server.keys_with_prefix("door/").len() == 2);

        server.call("/v3/cluster/access/revoke", json!({"name": "app"}));

        assert_eq!(waiter.head().0, 401, "{path}");
        assert_eq!(server.keys_with_prefix("door/"), ["door/1"], "{path}");
    }
}

#[test]
fn ignores_the_credentials_of_users_while_authentication_is_disabled() {
    let server = server_with_lamp();
    let password = "0f".repeat(16);
    server.call("/v3/auth/user/add", json!({"name": "ann", "options": {"no_password": true}}));

    for credential in ["sEHgGJpoLNbCBQIr.17", &basic("ann", &password), &basic("root", "secret")] {
        server.call_as(credential, "/v3/kv/put", json!({"key": b64(b"a")}));
    }
}

#[test]
fn rejects_and_deletes_an_invalid_cookie_where_no_token_is_needed() {
    let server = server_with_lamp();
    let cookie = format!("Cookie: solder=phone.{}", "0f".repeat(16));

    let response = server.send("GET", "/page/overview", &[&cookie], "");

    assert_eq!(response.status, 401);
    assert_contains(response.header("set-cookie").unwrap(), "Max-Age=0");
}

#[test]
fn revoking_a_token_aborts_its_watch_and_leaves_other_tokens_valid() {
    let server = server_with_lamp();
    let token = server.create_access_token(json!({"name": "app"}));
    let other_token = server.create_access_token(json!({"name": "other", "readOnly": true}));
    let mut stream = connect_tls(server.address);
    let watch = json!({"create_request": {"key": b64(b"hall/lamp")}}).to_string();
    let response = send_over(&mut stream, "POST", "/v3/watch", &[&authorization(&token)], &watch);
    assert_eq!(response.status, 200);

    server.call("/v3/cluster/access/revoke", json!({"name": "app"}));

    // The server must not wait for the next event, and the response must not look complete.
    // `0\r\n\r\n` is the last chunk of a complete HTTP response.
    let start = Instant::now();
    let mut rest = response.body.into_bytes();
    let result = stream.read_to_end(&mut rest);
    assert!(start.elapsed() < Duration::from_secs(10), "{:?}", start.elapsed());
    assert!(!rest.ends_with(b"0\r\n\r\n"), "{result:?}: {}", rest.escape_ascii());

    assert_eq!(read_lamp(&server, &token), 401);
    assert_eq!(read_lamp(&server, &other_token), 200);
}

#[test]
fn a_request_that_is_completed_after_the_revocation_is_rejected() {
    let server = ApiFixture::with_https();
    let token = server.create_access_token(json!({"name": "app"}));
    let body = json!({"key": b64(b"late")}).to_string();
    let head = format!(
        "POST /v3/kv/put HTTP/1.1\r\nHost: localhost\r\nAuthorization: {token}\r\n\
         Expect: 100-continue\r\nContent-Length: {}\r\n\r\n",
        body.len()
    );
    let mut client = server.connect();
    client.write(head.as_bytes());
    assert_contains(&client.read_until("\r\n\r\n"), "100 Continue");

    server.call("/v3/cluster/access/revoke", json!({"name": "app"}));
    client.write(body.as_bytes());

    assert_contains(&client.read_raw_response(), "HTTP/1.1 401");
    assert!(server.keys_with_prefix("late").is_empty());
}

#[test]
fn a_limited_token_cannot_store_a_command_without_its_name() {
    let server = ApiFixture::with_https();
    let token = server.create_access_token(json!({"name": "app", "prefix": b64(b"devices/")}));
    let key = b64(b"devices/shed/door/set");

    // This leaves no space for the put that names the token.
    let mut ops = vec![json!({"request_range": {"key": key}}); 127];
    ops.push(json!({"request_put": {"key": key, "value": b64(b"on")}}));
    let response =
        server.send_as(&token, "POST", "/v3/kv/txn", &json!({"success": ops}).to_string());

    assert_contains(response.text(), "counts twice");
    assert!(server.keys_with_prefix("devices/").is_empty());
}

/// A token's lease is hidden from clients, but a leaked lease without a token would be visible.
#[test]
fn rejects_a_duplicate_name_without_leaking_a_lease() {
    let server = ApiFixture::with_https();
    let request = json!({"name": "phone", "TTL": "1000"});
    server.call("/v3/cluster/access", &request);
    assert!(server.lease_ids().is_empty());

    let response = server.try_call("/v3/cluster/access", &request);

    assert_eq!(response.status, 400);
    golden::assert_message("error", response.body["message"].as_str().unwrap());
    assert!(server.lease_ids().is_empty());
}

#[test]
#[ignore = "slow"]
fn a_token_expires_after_its_ttl() {
    let server = server_with_lamp();
    let start = Instant::now();
    let token = server.create_access_token(json!({"name": "guest", "TTL": "2"}));

    // On a busy machine, the token may expire before its first use.
    let status = read_lamp(&server, &token);
    assert!(status == 200 || start.elapsed() >= Duration::from_secs(2), "{status}");

    wait::until("the token expires", || read_lamp(&server, &token) == 401);
}

/// Creates the token `guest` for a prefix, and revokes it with `revoke_request`.
fn create_and_revoke_guest(
    server: &ApiFixture,
    prefix: &str,
    revoke_request: &Value,
) -> JsonResponse {
    server.create_access_token(json!({"name": "guest", "prefix": b64(prefix.as_bytes())}));
    server.try_call("/v3/cluster/access/revoke", revoke_request)
}

/// A wire makes an output device follow an input. The wires and schedules that a guest has created
/// would keep opening the door after the guest's token is revoked.
#[test]
fn revoking_a_token_lists_or_deletes_the_wires_that_it_could_have_created() {
    let server = ApiFixture::with_https();
    // A wire is the key `devices/OUTPUT/wire/INPUT`, and each device is named `BOARD/NAME`. The
    // response lists a schedule as a wire with the input `schedule`.
    server.put("devices/kitchen/lock/wire/hall/motion", "follow");
    server.put("devices/kitchen/lamp/wire/kitchen/button", "follow");
    server.put("devices/kitchen/lock/schedule", "follow");
    server.put("devices/hall/lamp/wire/a/b", "follow");
    let kitchen_wires = json!([
        {"input": "kitchen/button", "output": "kitchen/lamp"},
        {"input": "schedule", "output": "kitchen/lock"},
        {"input": "hall/motion", "output": "kitchen/lock"},
    ]);
    let keep_wires = json!({"name": "guest"});
    let delete_wires = json!({"name": "guest", "wires": true});

    let response = create_and_revoke_guest(&server, "devices/kitchen/", &keep_wires);
    assert_eq!(response.status, 200);
    assert_eq!(response.body["wires"], kitchen_wires);
    assert_eq!(server.keys_with_prefix("devices/").len(), 4);

    // This prefix is outside of `devices/`, so the token cannot have created any wire.
    let response = create_and_revoke_guest(&server, "hall/", &keep_wires);
    assert_eq!(response.body.get("wires"), None);

    let response = create_and_revoke_guest(&server, "devices/kitchen/", &delete_wires);
    assert_eq!(response.body["wires"], kitchen_wires);
    assert_eq!(server.keys_with_prefix("devices/"), ["devices/hall/lamp/wire/a/b"]);

    // For a token without a prefix, this would delete every wire. The token stays valid.
    let response = create_and_revoke_guest(&server, "", &delete_wires);
    assert_eq!(response.status, 400);
    golden::assert_message("token without a prefix", response.body["message"].as_str().unwrap());
    server.call("/v3/cluster/access/revoke", keep_wires);
}
