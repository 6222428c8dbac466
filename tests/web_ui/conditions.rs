//! Tests how the web UI reports the cluster's health: in the status line at the top of every
//! section, and in the headline and the conditions of the Boards section.
//!
//! A condition is a problem with a stable code, such as `no-quorum`. `/page/overview` returns the
//! data that the web UI shows.
//!
//! `start_kitchen` starts the real board `kitchen` with two simulated devices: a lamp on GPIO17,
//! which is off, and a button on GPIO27. `add_failed_hall_blinds` writes the keys of a fake board
//! `hall`, whose blinds have failed.

use serde_json::{Value, json};
use test_support::server::free_address;
use test_support::{Cluster, Server, golden, wait};

use super::browser::{Browser, SMALL_PHONE, element, elements};
use super::fixtures::{add_failed_hall_blinds, post, put, send, start_kitchen};

const STATUS_LINE: &str = "#status";
const HEADLINE: &str = "main .intro h2";
const NO_QUORUM: &str = ".condition[data-code=no-quorum]";

fn overview(server: &Server) -> Value {
    send(server, "GET", "/page/overview", "").ok_json()
}

/// Returns the JavaScript expression for an element's text.
fn text_of(selector: &str) -> String {
    format!("{}.innerText", element(selector))
}

#[test]
#[ignore = "needs chromium"]
fn cluster_is_shown_as_healthy_only_without_problems() {
    let mut browser = Browser::start();
    let server = start_kitchen();
    browser.open(&server, "boards");
    for selector in [STATUS_LINE, HEADLINE] {
        browser.wait_until(&format!("{}.startsWith('Healthy')", text_of(selector)));
    }

    // Schedule a device that does not exist.
    put(&server, "devices/attic/lamp/schedule", "18:00 to 23:00");

    for selector in [STATUS_LINE, HEADLINE] {
        browser.wait_until(&format!("!{}.includes('Healthy')", text_of(selector)));
    }
    browser.wait_for_text(STATUS_LINE, "Automation broken");
    assert_eq!(overview(&server)["isHealthy"], false);
    browser.assert_no_errors();
}

/// Waits until the Boards section shows the first line of `solder status`, and returns that line.
#[track_caller]
fn wait_for_same_headline(browser: &mut Browser, server: &Server, part: &str) -> String {
    wait::until_ok(wait::TIMEOUT, || {
        let status = server.cli().run("status").stdout;
        let shown = browser.text(HEADLINE);
        if shown.contains(part) && status.lines().next() == Some(&shown) {
            return Ok(shown);
        }
        Err(format!("the web UI shows {shown:?}, and the command prints {status}"))
    })
}

#[test]
#[ignore = "needs chromium"]
fn headline_is_that_of_solder_status() {
    let mut browser = Browser::start();
    let mut cluster = Cluster::with_voters(3);
    browser.open(cluster.server(0), "boards");
    let healthy = wait_for_same_headline(&mut browser, cluster.server(0), "Healthy");
    assert_eq!(healthy, "Healthy: 3 boards, tolerates 1 failure");
    assert_eq!(browser.text(&format!("{STATUS_LINE} a")), healthy);

    add_failed_hall_blinds(cluster.server(0));
    let failed = wait_for_same_headline(&mut browser, cluster.server(0), "device failed");
    golden::assert_message("device failed", &failed);
    let link = format!("{STATUS_LINE} a[href='#home']");
    assert_eq!(browser.text(&link), "Blinds (Hall): Device failed");

    cluster.kill("m2");
    wait_for_same_headline(&mut browser, cluster.server(0), "no failover");
    cluster.kill("m1");
    wait_for_same_headline(&mut browser, cluster.server(0), "No quorum");
    browser.assert_no_errors();
}

/// No device, service or board lists this problem, so only the whole status reveals it.
#[test]
#[ignore = "needs chromium"]
fn unusable_key_needs_attention_as_in_solder_status() {
    let mut browser = Browser::start();
    let server = start_kitchen();
    browser.open(&server, "boards");
    browser.wait_for_text(HEADLINE, "Healthy");

    put(&server, "devices/kitchen/GPIO17/label", &"x".repeat(20_000));

    browser.wait_for_text(HEADLINE, "Needs attention");
    browser.wait_for_text("main .condition", "devices/kitchen/GPIO17/label");
    assert_eq!(overview(&server)["isHealthy"], false);
    browser.assert_no_errors();
}

#[test]
#[ignore = "needs chromium"]
fn failed_task_is_shown_with_its_error_and_board() {
    let mut browser = Browser::start();
    let server = start_kitchen();
    add_failed_hall_blinds(&server);
    // A task is a long-running command, such as `solder render`. It reports its error in the key
    // `solder/trouble/HOST/TASK`.
    put(&server, "solder/trouble/hall/render site.conf", "the check fails");

    browser.open(&server, "boards");

    browser.wait_for_text("body", "Task failed (on hall)");
    golden::assert_message("condition", &browser.text(".condition[data-code=task-failed]"));
}

#[test]
#[ignore = "needs chromium"]
fn lost_quorum_is_shown_as_an_error_and_prevents_adding_a_board() {
    let mut browser = Browser::start();
    let server = Server::new().args("--name=kitchen").started();
    let can_add_board =
        format!("{}.some(button => button.innerText === 'Add a board')", elements("main button"));
    browser.open(&server, "boards");
    browser.wait_until(&can_add_board);

    // Add a second voter that never starts.
    let voter = json!({"peerURLs": [format!("http://{}", free_address())]});
    post(&server, "/v3/cluster/member/add", &voter);
    browser.wait_for(&format!("{NO_QUORUM}[data-severity=error]"));

    assert_eq!(browser.eval(&can_add_board), false);
    browser.go_to("home");
    // A cluster without devices shows a welcome text in Home. It must not offer the button either.
    browser.wait_for(".welcome");
    assert_eq!(browser.eval(&can_add_board), false);

    // The condition has a title, and its backticks have become code.
    browser.go_to("boards");
    golden::assert_message("title", &browser.text(&format!("{NO_QUORUM} h3")));
    assert!(!browser.text(NO_QUORUM).contains('`'));

    // A click copies a command from the advice.
    browser.eval("navigator.clipboard.writeText = async text => { window.copied = text }");
    let command = browser.eval(&text_of(&format!("{NO_QUORUM} .command code")));
    browser.click(&format!("{NO_QUORUM} .command"));
    assert_eq!(browser.eval("window.copied"), command);
    browser.assert_no_errors();
}

#[test]
#[ignore = "needs chromium"]
fn board_without_a_quorum_shows_only_the_fix() {
    // The board m0 has a service that is down, because nothing listens at its address. The key
    // `demo/cut-off` makes the web UI show the controls of `solder demo`. Then m0 loses the quorum.
    let mut cluster = Cluster::with_voters(3);
    let service_address = free_address();
    cluster.put("m0", "services/music/m0", &service_address.to_string());
    cluster.put("m0", "demo/cut-off", "");
    cluster.kill("m1");
    cluster.kill("m2");

    // It still reports the service and the offline boards, from its own observations.
    let server = cluster.server("m0");
    let service_down =
        format!(r#""details":"cannot connect to {service_address}. This board is cut off"#);
    let board_offline = r#""details":"offline"#;
    wait::until("the overview has both conditions", || {
        let response = send(server, "GET", "/page/overview", "");
        response.text().contains(&service_down) && response.text().contains(board_offline)
    });

    let mut browser = Browser::start();
    browser.set_width(SMALL_PHONE);
    browser.open(server, "boards");
    browser.wait_until("document.body.textContent.includes('start m1 or m2.')");

    // The fix is the only paragraph, and the explanation is collapsed.
    browser.wait_for(&format!("{NO_QUORUM} details:not([open])"));
    assert_eq!(browser.count(&format!("{NO_QUORUM} p")), 1);

    // The demo's buttons would need a quorum.
    assert_eq!(browser.count(".demo"), 1);
    assert_eq!(browser.count(".demo button"), 0);
    assert!(!browser.text("body").contains("version unknown"));
    browser.assert_no_errors();
}
