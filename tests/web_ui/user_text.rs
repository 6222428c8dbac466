//! Tests that the web UI shows names and values exactly as users wrote them, even if they contain
//! HTML or are written from right to left.
//!
//! `MARKUP` is an `<img>` and a `<script>` that would set `window.hacked` if the web UI treated
//! them as HTML. The devices belong to fake boards, which exist only as keys.

use serde_json::{Value, json};
use test_support::Server;

use super::browser::{Browser, element};
use super::fixtures::{MARKUP, add_hall_outputs, fail_hall_lamp, list_devices, put};

/// Starts a server that has HTML in its name, and in a key, a service and a device.
fn start_server_with_markup() -> Server {
    let server = Server::new().args(["--name=<img><b>kitchen"]).started();
    put(&server, MARKUP, MARKUP);

    // A slash would end the name of the service or its board.
    let name = MARKUP.replace('/', "|");
    let service = json!({
        "healthy": false, "error": "<img src=x onerror=window.hacked=1>", "tags": ["<img src=x>"],
    });
    put(&server, &format!("services/{name}/{name}"), &service.to_string());

    let name = "<img src=x>";
    let info = json!({
        "state": MARKUP, "direction": "output", "line": MARKUP, "error": MARKUP, "unit": MARKUP,
    });
    // Write the device list of a fake board. The board and its one device both have this name, and
    // the device's line is `MARKUP`.
    list_devices(&server, name, &[name], MARKUP);
    put(&server, &format!("devices/{name}/{name}/info"), &info.to_string());
    server
}

#[test]
#[ignore = "needs chromium"]
fn html_is_shown_as_text_in_every_section() {
    let mut browser = Browser::start();
    let server = start_server_with_markup();

    for section in ["home", "boards", "services", "keys"] {
        browser.open(&server, section);
        browser.wait_for_text(&format!("main.{section}"), "<img");
        assert_eq!(browser.count("main img, main script"), 0, "{section}");
        assert_eq!(browser.eval("window.hacked"), Value::Null, "{section}");
    }

    // Open the first entry in the list of keys.
    browser.click(".tree a, .tree button");
    assert_eq!(browser.eval("window.hacked"), Value::Null);
    browser.assert_no_errors();
}

/// The web UI formats the backticks in Solder's own messages as code, but not those of a task.
#[test]
#[ignore = "needs chromium"]
fn error_of_a_failed_task_is_shown_as_plain_text() {
    let mut browser = Browser::start();
    let server = Server::new().started();
    let error = format!("run `reboot` {MARKUP}");
    // A task is a long-running command, such as `solder render`. It reports its error in the key
    // `solder/trouble/HOST/TASK`.
    put(&server, "solder/trouble/hall/render site.conf", &error);

    browser.open(&server, "boards");

    let condition = ".condition[data-code=task-failed]";
    assert_eq!(browser.text(&format!("{condition} p")), error);
    assert_eq!(browser.count(&format!("{condition} :is(code, img)")), 0);
}

#[track_caller]
fn wait_for_direction(browser: &mut Browser, selector: &str, direction: &str) {
    browser.wait_until(&format!(
        "getComputedStyle({}).direction === '{direction}'",
        element(selector)
    ));
}

#[test]
#[ignore = "needs chromium"]
fn right_to_left_text_keeps_its_direction() {
    let mut browser = Browser::start();
    let server = Server::new().started();
    add_hall_outputs(&server, &["lamp"]);
    fail_hall_lamp(&server, "no line");
    put(&server, "devices/hall/lamp/label", r#"{"name":"מנורה 2!","room":"مطبخ"}"#);
    put(&server, "מפתח!", "ערך!");

    // The device list, and the status line, which names the failed lamp. The error is in English.
    // Without a section name, the web UI opens Home here.
    browser.open(&server, "");
    wait_for_direction(&mut browser, ".row .name", "rtl");
    wait_for_direction(&mut browser, ".room h3", "rtl");
    wait_for_direction(&mut browser, "#status a bdi", "rtl");
    wait_for_direction(&mut browser, ".row .subtitle", "ltr");

    // The lamp's dialog.
    browser.click(".row .caption");
    wait_for_direction(&mut browser, "dialog h2", "rtl");
    wait_for_direction(&mut browser, "dialog header bdi", "rtl");
    browser.eval("document.querySelector('dialog').close()");

    browser.go_to("keys");
    wait_for_direction(&mut browser, ".tree button .name", "rtl");
    wait_for_direction(&mut browser, ".tree button .value", "rtl");
}
