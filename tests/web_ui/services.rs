//! Tests the web UI's Services section.
//!
//! An *instance* is one copy of a service, stored in the key `services/NAME/BOARD` or
//! `services/NAME/BOARD/ID` as an address or as JSON. *Draining* a board takes its instances out of
//! use, with a reason such as "new card". A *singleton* is a systemd unit that runs on only one
//! board at a time.

use serde_json::json;
use test_support::Server;

use super::browser::{Browser, TINY_PHONE, elements};
use super::fixtures::{delete, put, send};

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
