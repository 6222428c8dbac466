//! Tests logging in to the web UI in a browser, and what a user with limited permissions sees.
//!
//! `solder access new NAME` creates an access token, and prints a link with a one-time login code,
//! `#NAME.SECRET`. The web UI exchanges the code for a session cookie.
//!
//! `start_as_kitchen` starts a server as the board `kitchen`, with a simulated lamp that is off.
//! `enable_auth` adds the user `root`, and enables authentication.

use serde_json::{Value, json};
use test_support::Server;
use test_support::certificates::create_certificates;
use test_support::client::b64;

use super::browser::{Browser, DESKTOP, PHONE, element, elements};
use super::fixtures::{KITCHEN_LAMP, enable_auth, login_code, post, start_as_kitchen};

const DAY_S: f64 = 86_400.0;

/// Starts a board that serves HTTPS besides HTTP, and needs no client certificate.
fn start_kitchen_with_https() -> Server {
    let server = Server::new();
    // `create_certificates` returns the flags for TLS between peers. Use its certificate for
    // clients instead.
    let mut flags = Vec::new();
    for flag in create_certificates(server.dir(), vec!["127.0.0.1".to_owned()]) {
        if !flag.contains("trusted-ca") {
            flags.push(flag.replace("--peer-", "--"));
        }
    }
    start_as_kitchen(server.args(flags))
}

/// Creates the access token `phone`, and returns its login code.
fn create_phone_token(server: &Server) -> String {
    let output = server.cli().run("access new phone");
    let link = output.stderr.split_whitespace().find(|word| word.contains("/#phone."));
    let link = link.unwrap_or_else(|| panic!("no login link: {output:?}"));
    link.split_once('#').unwrap().1.to_owned()
}

/// Opens a link in an empty tab, as scanning a QR code does.
fn scan_link(browser: &mut Browser, link: &str) {
    browser.call("Page.navigate", json!({"url": "about:blank"}));
    browser.open_url(link);
}

fn wait_until_logged_in_as_phone(browser: &mut Browser) {
    browser.wait_until(&format!("{}.innerText === 'kitchen, as phone'", element(".identity")));
}

/// A code for another board carries the rights of the login that has fetched it.
#[test]
#[ignore = "needs chromium"]
fn next_login_in_a_tab_gets_no_codes_of_the_previous_login() {
    let mut browser = Browser::start();
    let server = start_kitchen_with_https();
    let code = create_phone_token(&server);
    browser.open_url(&format!("https://{}/", server.address()));

    // Only the first login gets a code. It names this board, because there is no other.
    browser.eval(
        "{
            const send = fetch;
            window.pages = [{ board: 'kitchen', url: '/#phone.code' }];
            window.fetch = async (url, options) => url.startsWith('/page/onward')
                ? Response.json({ pages: pages.splice(0) })
                : send(url, options);
        }",
    );
    browser.eval(&format!("location.hash = {code:?}"));
    wait_until_logged_in_as_phone(&mut browser);
    browser.go_to("boards");
    browser.wait_for_text("main", "Sign in on kitchen too");

    let guest = create_token(&server, json!({"name": "guest", "read_only": true}));
    browser.eval(&format!("location.hash = {}", guest["code"]));
    browser.wait_for_text(".identity", "as guest");
    browser.go_to("boards");

    assert!(!browser.wait_for_text("main", "kitchen").contains("Sign in on"));
}

#[test]
#[ignore = "needs chromium"]
fn login_link_gives_a_phone_access_until_its_token_is_revoked() {
    let mut browser = Browser::start();
    let server = start_kitchen_with_https();
    let url = format!("https://{}/", server.address());
    let code = create_phone_token(&server);

    // The link is all that the phone needs. Afterwards, scripts can read neither code nor cookie.
    browser.set_width(PHONE);
    browser.open_url(&format!("{url}#{code}"));
    browser.wait_for(&format!("{KITCHEN_LAMP}[aria-checked=false]"));
    assert_eq!(browser.eval("location.hash"), "");
    assert_eq!(browser.eval("document.cookie"), "");

    browser.click(KITCHEN_LAMP);
    browser.wait_for(&format!("{KITCHEN_LAMP}[aria-checked=true]"));

    // The phone stays logged in if it scans the used code again.
    scan_link(&mut browser, &format!("{url}#{code}"));
    wait_until_logged_in_as_phone(&mut browser);
    browser.wait_for(KITCHEN_LAMP);

    // An invalid code for another token shows an error, but does not end the session.
    scan_link(&mut browser, &format!("{url}#{}", code.replace("phone.", "tablet.")));
    // This waits until the error appears.
    browser.text("main .error");
    browser.open_url(&url);
    wait_until_logged_in_as_phone(&mut browser);

    // Revoking the token brings back the login screen.
    server.cli().ok("access revoke phone");
    browser.wait_for_text("main", "Connect this browser");
}

fn session_cookie(browser: &mut Browser, url: &str) -> Value {
    let mut response = browser.call("Network.getCookies", json!({"urls": [format!("{url}page/")]}));
    response["cookies"][0].take()
}

#[test]
#[ignore = "needs chromium"]
fn opening_the_web_ui_renews_a_cookie_that_is_about_to_expire() {
    let mut browser = Browser::start();
    let server = start_kitchen_with_https();
    let url = format!("https://{}/", server.address());
    browser.open_url(&format!("{url}#{}", create_phone_token(&server)));
    wait_until_logged_in_as_phone(&mut browser);

    // Make the cookie expire in an hour.
    let original = session_cookie(&mut browser, &url);
    let now_s = browser.eval("Date.now() / 1000").as_f64().unwrap();
    let expiring = json!({
        "name": original["name"], "value": original["value"], "expires": now_s + 3600.0,
        "url": format!("{url}page/"), "path": "/page/",
        "secure": true, "httpOnly": true, "sameSite": "Strict",
    });
    browser.call("Network.setCookie", expiring);

    scan_link(&mut browser, &url);
    wait_until_logged_in_as_phone(&mut browser);

    // The cookie lasts for 400 days again, and is otherwise unchanged.
    let renewed = session_cookie(&mut browser, &url);
    assert!(renewed["expires"].as_f64().unwrap() > now_s + 399.0 * DAY_S, "{renewed}");
    for field in ["value", "secure", "httpOnly", "sameSite"] {
        assert_eq!(renewed[field], original[field], "{field}");
    }
}

#[test]
#[ignore = "needs chromium"]
fn user_sees_only_the_tabs_that_their_permissions_allow() {
    let mut browser = Browser::start();
    let server = start_as_kitchen(Server::new().args("--bcrypt-cost=4"));
    // Each token is limited to the keys with a prefix, or to reading.
    let app = create_token(&server, json!({"name": "app", "prefix": b64(b"app/")}));
    let lamps = create_token(&server, json!({"name": "lamps", "prefix": b64(b"devices/")}));
    let viewer = create_token(&server, json!({"name": "viewer", "readOnly": true}));
    let guest = json!({"user": "guest", "password": "g"});
    post(&server, "/v3/auth/user/add", &json!({"name": "guest", "password": "g"}));

    // Over plain HTTP, a token's limits apply only while authentication is enabled.
    enable_auth(&server);
    browser.set_width(DESKTOP);
    browser.open(&server, "");

    // The user without roles must be first, because the cookie of a token would take precedence.
    // Everyone sees Boards. Keys needs some readable keys, Home needs `devices/`, and Services
    // needs `services/`.
    for (name, credentials, tabs) in [
        ("guest", guest, &["#boards"][..]),
        ("app", app, &["#boards", "#keys"]),
        ("lamps", lamps, &["#home", "#boards", "#keys"]),
        ("viewer", viewer, &["#home", "#boards", "#services", "#keys"]),
    ] {
        log_in(&mut browser, &server, name, &credentials);
        assert_tabs(&mut browser, name, tabs);

        // The status line notes that it is incomplete, unless the user may read everything.
        let is_partial = name != "viewer";
        // `offsetParent` is null for a hidden element, so it tells whether the note is visible.
        let has_note = format!("Boolean({}?.offsetParent)", element("#status .partial"));
        assert_eq!(browser.eval(&has_note), is_partial, "{name}");
        let overview = browser.eval("fetch('/page/overview').then(response => response.json())");
        assert_eq!(overview["isPartial"], is_partial, "{name}: {overview}");
    }
    browser.assert_no_errors();
}

/// Creates an access token, and returns the credentials that log in with it.
pub(super) fn create_token(server: &Server, request: Value) -> Value {
    let token = post(server, "/v3/cluster/access", &request);
    json!({"code": login_code(&token)})
}

pub(super) fn log_in(browser: &mut Browser, server: &Server, name: &str, credentials: &Value) {
    let status = browser.eval(&format!(
        "fetch('/page/login', {{
            method: 'POST',
            headers: {{ 'Content-Type': 'application/json' }},
            body: JSON.stringify({credentials}),
        }}).then(response => response.status)"
    ));
    assert_eq!(status, 200, "{name}");

    // A new query string makes the browser load the page again.
    browser.open_url(&format!("http://{}/?{name}", server.address()));
    browser.wait_until(&format!("{}.textContent.endsWith('{name}')", element(".identity")));
}

/// Asserts that exactly these tabs are visible. The URL of a hidden tab must lead to the first
/// visible tab, and not to a permission error.
fn assert_tabs(browser: &mut Browser, user: &str, expected: &[&str]) {
    let visible = format!(
        "{}.filter(link => link.offsetParent).map(link => link.hash)",
        elements("body > nav a")
    );
    browser.wait_until(&format!("{visible}.join() === '{}'", expected.join(",")));

    let current = element("body > nav [aria-current]");
    let content = element("main .row, main .intro, main .tree li");
    for tab in ["#home", "#services", "#keys", "#boards"] {
        browser.go_to(tab);

        let shown = if expected.contains(&tab) { tab } else { expected[0] };
        browser.wait_until(&format!("{current}.hash === '{shown}' && {content}"));
        let text = browser.text("body");
        assert!(!text.to_lowercase().contains("permission"), "{user} at {tab}: {text}");
    }
}
