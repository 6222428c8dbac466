//! The cluster's headline, many boards on one screen, and the tabs of a client with limits.

use serde_json::{Value, json};
use test_support::cluster::Cluster;
use test_support::wait::until;

use super::{Browser, Server, board, call, hall, put, url};

const STATUS: &str = "document.querySelector('#status').innerText";
const TITLE: &str = "document.querySelector('main .intro h2').innerText";
const BOARD_NAMES: &str =
    "[...document.querySelectorAll('.board .name')].map(name => name.innerText).join(' ')";
const TABS: &str = "[...document.querySelectorAll('body > nav a')]
    .filter(link => link.offsetParent).map(link => link.hash).join(' ')";

#[test]
fn the_headline_says_healthy_only_without_problems() {
    let Some(mut browser) = Browser::start() else { return };
    let server = board(&["--name=kitchen"]);
    browser.open(&url(&server, "boards"));
    browser.until(&format!("{STATUS}.startsWith('Healthy') && {TITLE}.startsWith('Healthy')"));

    // The status line has no message of its own for an automation that cannot work.
    put(&server, "devices/attic/lamp/schedule", "18:00 to 23:00");

    browser.until(&format!("!{STATUS}.includes('Healthy') && !{TITLE}.includes('Healthy')"));
    let overview = call(&server, "GET", "/page/overview", "");
    let overview: Value = serde_json::from_str(overview.text()).expect("JSON");
    assert_eq!(overview["isHealthy"], false, "{overview}");
    assert_eq!(browser.errors, [""; 0]);
}

#[test]
fn a_problem_names_its_board_and_predicts_no_failure() {
    let Some(mut browser) = Browser::start() else { return };
    let cluster = Cluster::with_voters(3);
    browser.open(&url(cluster.server(0), "boards"));
    browser.until(&format!("{TITLE} === 'Healthy: 1 board may fail'"));

    let report = json!({
        "state": "off", "direction": "output", "line": "/bin/blinds", "wanted": "on",
        "error": "no motor",
    });
    hall(cluster.server(0), &["blinds"]);
    put(cluster.server(0), "devices/hall/blinds/info", &report.to_string());

    browser.until(&format!("{TITLE} === 'Needs attention: 3 of 3 boards online'"));
    browser.until(&format!("{STATUS}.startsWith('Blinds on hall failed')"));
    assert_eq!(browser.value("document.body.innerText.includes('may fail')"), false);
    let overview = browser.value("fetch('/page/overview').then(response => response.json())");
    assert_eq!(overview["summary"], "Needs attention: 3 boards, one spare voter");
    assert_eq!(browser.errors, [""; 0]);
}

#[test]
fn twenty_boards_fit_on_a_laptop_with_problems_first() {
    let Some(mut browser) = Browser::start() else { return };
    let mut cluster = Cluster::named(&["n1"]).bootstrap();
    cluster.call(0, "/v3/cluster/settings/set", &json!({ "maxLearners": 20 }));
    for number in 2..=20 {
        let learner = cluster.add_board(&format!("n{number}"));
        cluster.add_member(0, learner, true);
        cluster.respawn_with_members(
            learner,
            &cluster.all(),
            &["--initial-cluster-state=existing"],
        );
        until("the learner has published its name", || {
            cluster.member_ids(0).contains_key(&format!("n{number}"))
        });
    }
    cluster.kill("n12");
    cluster.kill("n3");

    // What a browser leaves of a screen of 1366 by 768 pixels.
    let window = json!({ "width": 1366, "height": 640, "deviceScaleFactor": 1, "mobile": false });
    browser.call("Emulation.setDeviceMetricsOverride", window);
    browser.open(&url(cluster.server(0), "boards"));

    let expected = "n3 n12 n1 n2 n4 n5 n6 n7 n8 n9 n10 n11 n13 n14 n15 n16 n17 n18 n19 n20";
    browser.until(&format!("{BOARD_NAMES} === '{expected}'"));
    let all_fit = "[...document.querySelectorAll('.board')].every(board => {
        const { right, bottom } = board.getBoundingClientRect();
        return right <= innerWidth && bottom <= innerHeight;
    })";
    assert_eq!(browser.value(all_fit), true);

    // The keyboard reaches the advice that a card leaves out.
    browser.value("document.querySelector('.board .caption').focus()");
    browser.press("Enter", 13, "\r");
    browser.until(
        "document.querySelector('dialog .condition[data-code=board-offline] p').offsetParent",
    );
    browser.press("Escape", 27, "");

    // A phone shows it in the list.
    browser.set_screen(390, false);
    browser.until(
        "document.querySelector('.board .condition[data-code=board-offline] p').offsetParent",
    );
    assert_eq!(browser.value("document.documentElement.scrollWidth <= innerWidth"), true);
    assert_eq!(browser.errors, [""; 0]);
}

fn post(server: &Server, path: &str, body: &Value) -> Value {
    let response = call(server, "POST", path, &body.to_string());
    assert_eq!(response.status, 200, "{path}: {}", response.text());
    serde_json::from_str(response.text()).expect("JSON")
}

/// Checks which tabs are shown, and that no section shows a denial, even when it is opened by its
/// address.
fn assert_tabs(browser: &mut Browser, client: &str, expected: &str) {
    let is_signed_in =
        format!("document.querySelector('.identity').textContent.endsWith('{client}')");
    browser.until(&format!("{is_signed_in} && {TABS} === '{expected}'"));

    for tab in ["#home", "#services", "#keys", "#boards"] {
        let first = expected.split(' ').next().expect("a tab");
        let shown = if expected.contains(tab) { tab } else { first };
        browser.value(&format!("location.hash = '{tab}'"));

        let current = "document.querySelector('body > nav [aria-current]').hash";
        let content = "document.querySelector('main .row, main .intro, main .tree li')";
        browser.until(&format!("{current} === '{shown}' && {content}"));
        let text = browser.value("document.body.innerText").to_string();
        assert!(!text.to_lowercase().contains("permission"), "{client} at {tab}: {text}");
    }
}

#[test]
fn a_client_with_limits_sees_only_the_tabs_that_it_may_use() {
    let Some(mut browser) = Browser::start() else { return };
    let server = board(&["--name=kitchen", "--bcrypt-cost=4"]);
    let encode = |text: &str| test_support::client::b64(text.as_bytes());

    // The user comes first, because the cookie of a token takes precedence.
    let mut logins = vec![("guest", json!({ "user": "guest", "password": "g" }), "#boards")];
    for (name, prefix, tabs) in [
        ("app", "app/", "#boards #keys"),
        ("lamps", "devices/", "#home #boards #keys"),
        ("viewer", "", "#home #boards #services #keys"),
    ] {
        let request =
            json!({ "name": name, "prefix": encode(prefix), "readOnly": prefix.is_empty() });
        let token = post(&server, "/v3/cluster/access", &request);
        let (_, code) = token["page"].as_str().and_then(|url| url.split_once('#')).expect("a code");
        logins.push((name, json!({ "code": code }), tabs));
    }

    // Over plain HTTP, a token's limits apply only while authentication is enabled.
    for (path, body) in [
        ("/v3/auth/user/add", json!({ "name": "root", "password": "r" })),
        ("/v3/auth/role/add", json!({ "name": "root" })),
        ("/v3/auth/user/grant", json!({ "user": "root", "role": "root" })),
        ("/v3/auth/user/add", json!({ "name": "guest", "password": "g" })),
        ("/v3/auth/enable", json!({})),
    ] {
        post(&server, path, &body);
    }

    browser.set_screen(1280, false);
    browser.open(&url(&server, ""));
    for (name, credentials, tabs) in logins {
        let log_in = format!(
            "fetch('/page/login', {{
                method: 'POST',
                headers: {{ 'Content-Type': 'application/json' }},
                body: JSON.stringify({credentials}),
            }}).then(response => response.status)"
        );
        assert_eq!(browser.value(&log_in), 200, "{name}");
        browser.open(&format!("http://{}/?{name}", server.address()));
        assert_tabs(&mut browser, name, tabs);

        // Only the viewer may read everything.
        let is_partial = name != "viewer";
        let has_note = "Boolean(document.querySelector('#status .partial')?.offsetParent)";
        assert_eq!(browser.value(has_note), is_partial, "{name}");
        let overview = browser.value("fetch('/page/overview').then(response => response.json())");
        assert_eq!(overview["isPartial"], is_partial, "{name}: {overview}");
    }
    assert_eq!(browser.errors, [""; 0]);
}
