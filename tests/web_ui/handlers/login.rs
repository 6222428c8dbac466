//! Logging in to the web UI over HTTPS.
//!
//! A new access token comes with a one-time login code. The browser sends the code to
//! `/page/login`, and receives a session cookie.
//!
//! An access token is Solder's own credential. The fixture's server requires a credential over
//! HTTPS. `call` uses plain HTTP from this machine, which needs none. The routes below `/page/`
//! serve the web UI's data, and a change also needs the CSRF token from `/page/events`.

use serde_json::json;
use test_support::client::b64;
use test_support::{assert_contains, golden};

use super::{ACCEPT_HTML, csrf_header_from, hex};
use crate::api::handlers::fixture::ApiFixture;

/// Creates a read-only access token named `phone`, and returns its one-time login code.
fn create_login_code(server: &ApiFixture) -> String {
    let created = server.call("/v3/cluster/access", json!({"name": "phone", "readOnly": true}));
    let (url, code) = created["page"].as_str().unwrap().split_once("/#").unwrap();
    assert!(url.starts_with("https://") && code.starts_with("phone."), "{created}");
    code.to_owned()
}

fn login_request(code: &str) -> String {
    json!({"code": code}).to_string()
}

/// Exchanges a login code for a session cookie, and returns the `Cookie` header.
fn log_in(server: &ApiFixture, code: &str) -> String {
    let response = server.send_https("POST", "/page/login", &[], &login_request(code));
    assert_eq!(response.status, 200, "{response:?}");

    let (cookie, attributes) = response.header("Set-Cookie").unwrap().split_once(';').unwrap();
    for attribute in ["HttpOnly", "SameSite=Strict", "Secure", "Path=/page/"] {
        assert_contains(attributes, attribute);
    }
    format!("Cookie: {cookie}")
}

#[test]
fn over_https_the_html_is_public_but_the_data_needs_a_login() {
    let server = ApiFixture::with_https();
    create_login_code(&server);

    assert_eq!(server.send_https("GET", "/", &[ACCEPT_HTML], "").status, 200);

    let response = server.send_https("GET", "/page/board", &[], "");
    assert_eq!(response.status, 401);
    // This header would make the browser show its own password dialog.
    assert_eq!(response.header("WWW-Authenticate"), None);
}

#[test]
fn invalid_login_codes_are_rejected_without_writing_to_the_store() {
    let server = ApiFixture::with_https();
    let code = create_login_code(&server);
    let revision =
        || server.call("/v3/kv/range", json!({"key": b64(b"a")}))["header"]["revision"].take();
    let revision_before = revision();

    for invalid in
        ["", "phone", "phone.00000000000000000000000000000000", &code.replace("phone", "other")]
    {
        let response = server.send_https("POST", "/page/login", &[], &login_request(invalid));
        assert!(matches!(response.status, 400 | 401), "{invalid}: {response:?}");
        assert_eq!(response.header("Set-Cookie"), None, "{invalid}");
    }

    assert_eq!(revision(), revision_before);
    log_in(&server, &code);
}

#[test]
fn a_login_code_works_once_and_only_from_the_same_origin() {
    let server = ApiFixture::with_https();
    let code = create_login_code(&server);
    let request = login_request(&code);

    let foreign =
        server.send_https("POST", "/page/login", &["Origin: https://evil.example"], &request);
    assert_eq!(foreign.status, 403);

    log_in(&server, &code);
    // An unused code is stored with a lease, which makes it expire. The login must revoke that
    // lease, or clients would see a lease without keys.
    assert!(server.lease_ids().is_empty(), "the code's lease was not revoked");

    let repeated = server.send_https("POST", "/page/login", &[], &request);
    assert_eq!(repeated.status, 401);
    golden::assert_message("second use", &repeated.body);
}

#[test]
fn a_session_is_limited_to_the_web_ui_and_the_permissions_of_its_token() {
    let server = ApiFixture::with_https();
    let cookie = log_in(&server, &create_login_code(&server));

    assert_eq!(server.send_https("GET", "/page/board", &[&cookie], "").status, 200);
    assert_eq!(server.send_https("GET", "/kv/a", &[&cookie], "").status, 401);

    let events = server.send_https("GET", "/page/events", &[&cookie], "");
    let csrf_header = csrf_header_from(&events.body);
    let change = json!({"key": hex("a"), "revision": 0, "value": "1"}).to_string();
    let response = server.send_https("POST", "/page/change", &[&cookie, &csrf_header], &change);
    // The CSRF token is valid, but the session's access token is read-only.
    assert_eq!(response.status, 403);
    golden::assert_message("write", &response.body);
}

#[test]
fn revoking_a_token_ends_its_session_permanently() {
    let server = ApiFixture::with_https();
    let cookie = log_in(&server, &create_login_code(&server));
    let status = || server.send_https("GET", "/page/board", &[&cookie], "").status;
    assert_eq!(status(), 200);

    server.call("/v3/cluster/access/revoke", json!({"name": "phone"}));
    assert_eq!(status(), 401);

    // A new token with the same name does not revive the session.
    server.create_access_token(json!({"name": "phone"}));
    assert_eq!(status(), 401);
}
