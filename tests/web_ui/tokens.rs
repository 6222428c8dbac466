//! Tests the list of access tokens, and the page that a client without access gets.

use serde_json::json;
use test_support::{Server, assert_contains};

use super::browser::{Browser, button, element};
use super::fixtures::{enable_auth, login_code, post, send};

#[test]
#[ignore = "needs chromium"]
fn list_gives_a_short_lifetime_in_minutes() {
    let mut browser = Browser::start();
    let server = Server::new().started();
    server.cli().ok("access new guest --read-only --ttl 10m");

    browser.open(&server, "boards");

    browser.wait_until("/Expires in (9|10) minutes/.test(document.body.innerText)");
}

#[test]
#[ignore = "needs chromium"]
fn new_phone_may_only_switch_devices_by_default() {
    let mut browser = Browser::start();
    let server = Server::new().started();
    browser.open(&server, "boards");

    browser.click_button("Add");
    browser.click_button("Show QR code");
    browser.wait_for("dialog .qr");

    let list = post(&server, "/v3/cluster/access/list", &json!({}));
    assert_eq!(list["accesses"][0]["switch_devices"], true, "{list}");
}

#[test]
#[ignore = "needs chromium"]
fn double_tap_does_not_answer_the_question_of_revoke() {
    let mut browser = Browser::start();
    let server = Server::new().started();
    server.cli().ok("access new guest");
    browser.open(&server, "boards");
    browser.intercept("/page/v3/cluster/access/revoke", false);

    let revoke = browser.center_of(&button("Revoke"));
    browser.double_tap(revoke, &element("dialog form"), Some(&button("Revoke")));
    assert_eq!(browser.eval("sent.length"), 0);

    browser.click_button("Revoke");
    browser.wait_for_text("#toast", "Revoked guest");
    assert_eq!(server.cli().ok("access list"), "");
}

#[test]
#[ignore = "needs chromium"]
fn sign_in_page_never_suggests_a_token_without_limits() {
    let mut browser = Browser::start();
    let server = Server::new().args("--bcrypt-cost=4").started();
    let token = post(&server, "/v3/cluster/access", &json!({"name": "guest", "readOnly": true}));
    let code = login_code(&token);
    enable_auth(&server);
    assert_eq!(
        send(&server, "POST", "/page/login", &json!({"code": code}).to_string()).status,
        200
    );

    for (fragment, cause) in [(code, "already used"), ("home", "not signed in")] {
        browser.open_url(&format!("http://{}/?{}#{fragment}", server.address(), cause.len()));
        let text = browser.wait_for_text("main", "Connect this browser");

        for unwanted in ["access new guest", "access new phone", "`", "--", "tcdserver"] {
            assert!(!text.contains(unwanted), "{text}");
        }
        assert_contains(&text, cause);
    }
}

#[test]
#[ignore = "needs chromium"]
fn wrong_password_keeps_the_name_in_the_form() {
    let mut browser = Browser::start();
    let server = Server::new().args("--bcrypt-cost=4").started();
    enable_auth(&server);
    browser.open(&server, "home");
    browser.click("main summary");
    browser.type_text("#user", "root");
    browser.type_text("#password", "wrong");

    browser.click_button("Sign in");

    browser.wait_for_text("main", "Authentication failed");
    assert_eq!(browser.eval(&format!("{}.value", element("#user"))), "root");
}
