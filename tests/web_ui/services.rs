//! Tests the web UI's Services section.
//!
//! An *instance* is one copy of a service, stored in the key `services/NAME/BOARD` or
//! `services/NAME/BOARD/ID` as an address or as JSON. *Draining* a board takes its instances out of
//! use, with a reason such as "new card". A *singleton* is a systemd unit that runs on only one
//! board at a time.

use serde_json::json;
use test_support::{Cluster, Server};

use super::browser::{Browser, TINY_PHONE, element, elements};
use super::client::WebUiClient;
use super::fixtures::{MARKUP, delete, enable_auth, put, send};
use super::login::{create_token, log_in};

const DRAIN_BUTTON: &str = "[data-id='drain web/kitchen/web']";

/// Waits until there is one row of an instance for each text, and each row contains its text.
/// Line breaks in a row count as spaces.
fn wait_for_rows(browser: &mut Browser, texts: &[&str]) {
    let rows =
        format!("{}.map(row => row.innerText.replace(/\\s+/g, ' '))", elements(".instances > li"));
    let expected = json!(texts);
    browser.wait_until(&format!(
        "{rows}.length === {expected}.length
            && {rows}.every((row, index) => row.includes({expected}[index]))"
    ));
}

#[test]
#[ignore = "needs chromium"]
fn each_instance_shows_its_address_tags_and_health() {
    let mut browser = Browser::start();
    let server = Server::new().args("--name=kitchen").started();

    // The board `nas` does not exist, so no health check changes these two instances.
    let long_tag = "traefik.http.routers.web.rule=Host(`a-name-that-is-wider-than-a-phone.lan`)";
    let failing = json!({
        "addresses": ["127.0.0.3"], "port": 82, "healthy": false, "error": "refused",
        "tags": [long_tag],
    });
    put(&server, "services/web/nas", "127.0.0.2:81");
    put(&server, "services/web/nas/web-2", &failing.to_string());

    browser.set_width(TINY_PHONE);
    browser.open(&server, "services");
    let healthy_row = "Healthy on nas 127.0.0.2:81";
    let failing_row = format!("web-2 Down on nas: refused {long_tag} 127.0.0.3:82");
    wait_for_rows(&mut browser, &[healthy_row, &failing_row]);
    assert_eq!(
        browser.eval(&format!("document.documentElement.scrollWidth <= {TINY_PHONE}")),
        true
    );

    // Changes appear without a reload: remove an instance, and add one on a drained board.
    delete(&server, "services/web/nas/web-2");
    assert_eq!(send(&server, "PUT", "/drains/kitchen", "new card").status, 200);
    assert_eq!(send(&server, "PUT", "/services/db", "port=83&check=off").status, 200);
    wait_for_rows(&mut browser, &["Drained on kitchen: new card", healthy_row]);
    browser.wait_for_text("body", "1 service healthy, 1 drained");

    // The section also shows a singleton that has failed on its only board.
    // This key says that `kitchen` can run the unit. Its value is the last error.
    put(&server, "singleton/.boards/dns.service/kitchen", "it failed");
    browser.wait_for_text("[data-code=singleton-down]", "it failed");
    browser.assert_no_errors();
}

#[test]
#[ignore = "needs chromium"]
fn names_can_be_copied_and_searched() {
    let mut browser = Browser::start();
    let server = Server::new().started();
    put(&server, "services/my_db/nas", "127.0.0.2:81");
    put(&server, "services/web/nas", "127.0.0.2:82");
    browser.open(&server, "services");

    let names = format!("{}.map(name => name.innerText).join()", elements(".names code"));
    let of_web = "web.local,web.solder.internal";
    browser.wait_until(&format!("{names} === 'my-db.local,my-db.solder.internal,{of_web}'"));

    browser.eval("navigator.clipboard.writeText = async text => { window.copied = text }");
    browser.click(".names button");
    assert_eq!(browser.eval("window.copied"), "my-db.local");

    browser.focus("main input[type=search]");
    browser.call("Input.insertText", json!({"text": "web.local"}));
    browser.wait_until(&format!("{names} === '{of_web}'"));
    browser.assert_no_errors();
}

#[test]
#[ignore = "needs chromium"]
fn instance_on_another_board_shows_its_check_and_metadata_until_that_board_fails() {
    let mut browser = Browser::start();
    let mut cluster = Cluster::with_voters(3);
    let definition =
        json!({"port": 81, "check": "heartbeat", "interval": "1h", "meta": {"note": MARKUP}});
    let response = send(cluster.server("m2"), "PUT", "/services/web", &definition.to_string());
    assert_eq!(response.status, 200, "{}", response.text());
    assert_eq!(send(cluster.server("m2"), "PUT", "/services/web/pass", "").status, 200);

    browser.open(cluster.server("m0"), "services");
    wait_for_rows(&mut browser, &["Healthy on m2"]);
    browser.click("[data-id='details web/m2/web']");
    browser.wait_for_text("dialog", "Heartbeat\npassing");
    browser.wait_for_text("dialog", &format!("note\n{MARKUP}"));

    cluster.kill("m2");
    wait_for_rows(&mut browser, &["m2 is offline"]);
    browser.wait_for_text("#status a[href='#services']", "Service down (web on m2)");
    browser.assert_no_errors();
}

/// Starts the board `kitchen`, with the instances `web` and `web-2` of the service `web`.
fn start_with_two_instances() -> Server {
    let server = Server::new().args("--name=kitchen --bcrypt-cost=4").started();
    for definition in ["port=81&check=off", "port=82&check=off&id=web-2"] {
        assert_eq!(send(&server, "PUT", "/services/web", definition).status, 200);
    }
    server
}

#[test]
#[ignore = "needs chromium"]
fn button_drains_and_undrains_one_instance() {
    let mut browser = Browser::start();
    let server = start_with_two_instances();
    browser.open(&server, "services");
    wait_for_rows(&mut browser, &["Healthy", "Healthy"]);

    browser.click(DRAIN_BUTTON);
    wait_for_rows(&mut browser, &["Drained", "Healthy"]);
    let drains = send(&server, "GET", "/drains", "").ok_json();
    assert_eq!(drains, json!([{"board": "kitchen", "id": "web", "reason": ""}]));

    browser.click(DRAIN_BUTTON);
    wait_for_rows(&mut browser, &["Healthy", "Healthy"]);

    // The button cannot end the drain of a whole board, and says how to do that.
    assert_eq!(send(&server, "PUT", "/drains/kitchen", "").status, 200);
    browser.wait_for_text(DRAIN_BUTTON, "Undrain");
    browser.click(DRAIN_BUTTON);
    browser.wait_for_text("#toast", "solder service undrain --board kitchen");
    browser.assert_no_errors();
}

#[test]
#[ignore = "needs chromium"]
fn double_tap_does_not_undo_a_drain() {
    let mut browser = Browser::start();
    let server = start_with_two_instances();
    browser.open(&server, "services");
    browser.intercept("/page/services/", false);

    let drain = element(DRAIN_BUTTON);
    let center = browser.center_of(&drain);
    browser.double_tap(center, &format!("{drain}.innerText === 'Undrain'"), None);

    assert_eq!(browser.eval("sent.length"), 1);
}

#[test]
#[ignore = "needs chromium"]
fn read_only_token_cannot_drain() {
    let mut browser = Browser::start();
    let server = start_with_two_instances();
    let viewer = create_token(&server, json!({"name": "viewer", "readOnly": true}));
    enable_auth(&server);
    browser.open(&server, "");
    log_in(&mut browser, &server, "viewer", &viewer);

    browser.go_to("services");
    browser.wait_for_count("[data-id^='details web']", 2);
    assert_eq!(browser.count(DRAIN_BUTTON), 0);

    let status = browser.eval(
        "import('/page/server.js')
            .then(({ apiAction }) => apiAction('services/web/drain'))
            .catch(error => error.status)",
    );
    assert_eq!(status, 403);
}

#[test]
fn drain_needs_the_csrf_token() {
    let server = start_with_two_instances();
    let path = "/page/services/web/drain";

    assert_eq!(WebUiClient::without_headers(&server).post(path, &json!("")).status, 403);
    assert_eq!(WebUiClient::open(&server).post(path, &json!("")).status, 200);
}
