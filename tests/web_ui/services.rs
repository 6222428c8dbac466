//! The Services section of the web UI.

use serde_json::json;

use super::{Browser, Server, call, put, url};

/// Waits until the rows of the instances contain exactly these texts, one in each row.
fn wait_for_rows(browser: &mut Browser, texts: &[&str]) {
    let rows = "[...document.querySelectorAll('.instances > li')]";
    let texts = json!(texts);
    browser.until(&format!(
        "{rows}.length === {texts}.length && {rows}.every((row, index) => \
         row.innerText.replace(/\\s+/g, ' ').includes({texts}[index]))"
    ));
}

#[test]
fn each_instance_shows_its_own_address_tags_and_health() {
    let Some(mut browser) = Browser::start() else { return };
    let server = Server::new().args(["--name=kitchen"]).started();
    let long_tag = "traefik.http.routers.web.rule=Host(`a-name-that-is-wider-than-a-phone.lan`)";
    let failing = json!({
        "addresses": ["127.0.0.3"], "port": 82, "healthy": false, "error": "refused", "tags": [long_tag],
    });
    put(&server, "services/web/nas", "127.0.0.2:81");
    put(&server, "services/web/nas/web-2", &failing.to_string());

    browser.set_screen(320, false);
    browser.open(&url(&server, "services"));
    let healthy_row = "Healthy on nas 127.0.0.2:81";
    let failing_row = format!("web-2 Down on nas: refused {long_tag} 127.0.0.3:82");
    wait_for_rows(&mut browser, &[healthy_row, &failing_row]);
    assert_eq!(browser.value("document.documentElement.scrollWidth <= 320"), true);

    // Changes appear without a reload.
    assert_eq!(call(&server, "DELETE", "/kv/services/web/nas/web-2", "").status, 200);
    assert_eq!(call(&server, "PUT", "/drains/kitchen", "new card").status, 200);
    assert_eq!(call(&server, "PUT", "/services/db", "port=83&check=off").status, 200);
    wait_for_rows(&mut browser, &["Drained on kitchen: new card", healthy_row]);
    browser.until("document.body.innerText.includes('1 service healthy, 1 drained')");

    put(&server, "singleton/.boards/dns.service/kitchen", "it failed");
    browser.until(
        "document.querySelector('[data-code=singleton-down]')?.innerText.includes('it failed')",
    );
    assert_eq!(browser.errors, [""; 0]);
}
