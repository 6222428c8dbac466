//! Tests the device list in the web UI's Home section: switching, and devices that fail, disappear
//! or become unreachable.
//!
//! `kitchen` is a real board with simulated GPIO lines. `hall` is a fake board that exists only as
//! keys, so nothing executes its commands.
//!
//! `start_kitchen` starts the real board `kitchen` with two simulated devices: a lamp on GPIO17,
//! which is off, and a button on GPIO27. `add_hall_outputs` gives `hall` outputs that are on. A
//! device's state is in the key `devices/BOARD/NAME`, and a command for it is in
//! `devices/BOARD/NAME/set`. With an empty section name, `browser.open` shows Home here.

use serde_json::json;
use test_support::{Server, assert_contains, golden, wait};

use super::browser::{Browser, Key, element, elements};
use super::fixtures::{
    KITCHEN_LAMP, add_failed_hall_blinds, add_hall_outputs, delete, fail_hall_lamp, get,
    list_devices, put, start_as_kitchen, start_kitchen, thermometer_config, wait_for_value,
};

const HALL_LAMP: &str = "[role=switch][aria-label='Lamp, Hall']";

#[test]
#[ignore = "needs chromium"]
fn lamp_can_be_switched_with_the_keyboard() {
    let mut browser = Browser::start();
    let server = start_kitchen();
    browser.open(&server, "");
    browser.wait_for(&format!("{KITCHEN_LAMP}[aria-checked=false]"));

    // Tab to the lamp's switch. The count only bounds the search.
    for _ in 0..20 {
        browser.press(Key::TAB);
        if browser.has_focus(KITCHEN_LAMP) {
            break;
        }
    }
    browser.press(Key::SPACE);

    // The switch is busy until the board confirms the new level, which it then stores.
    let lamp = element(KITCHEN_LAMP);
    browser.wait_until(&format!("{lamp}.ariaChecked === 'true' && !{lamp}.ariaBusy"));
    wait_for_value(&server, "devices/kitchen/GPIO17", "on");
    assert!(browser.has_focus(KITCHEN_LAMP));

    // A change by another client appears without a reload.
    put(&server, "devices/kitchen/GPIO17/set", "off");
    browser.wait_for(&format!("{KITCHEN_LAMP}[aria-checked=false]"));
    browser.assert_no_errors();
}

#[test]
#[ignore = "needs chromium"]
fn a_tap_for_a_frozen_board_fails_and_does_not_run_later() {
    let mut browser = Browser::start();
    let server = start_kitchen();
    browser.open(&server, "");
    browser.wait_for(&format!("{KITCHEN_LAMP}[aria-checked=false]"));

    server.pause();
    browser.click(KITCHEN_LAMP);
    browser.wait_for_text("main", "Cannot reach kitchen");
    server.resume();

    // A command in the board's backlog would have come before this one.
    assert_contains(&server.cli().retry("gpio set kitchen/GPIO17 toggle"), "is on");
}

#[test]
#[ignore = "needs chromium"]
fn devices_are_marked_as_outdated_while_the_server_is_unreachable() {
    let mut browser = Browser::start();
    let mut server = start_kitchen();
    browser.open(&server, "");
    browser.wait_for(&format!("{KITCHEN_LAMP}[aria-checked=false]"));

    server.kill();
    browser.wait_for_text("#notice", "kitchen is unreachable");
    browser.wait_for(&format!("li[data-appearance=outdated] {KITCHEN_LAMP}:disabled"));

    // The sections still show their last state.
    browser.go_to("boards");
    browser.wait_for("main .board");
    // The device rows are gone, so Home has to be drawn again without the server.
    browser.wait_for_count("main .row", 0);
    browser.go_to("home");
    browser.wait_for(&format!("{KITCHEN_LAMP}[aria-checked=false]"));

    server.start();
    browser.wait_for(&format!("{KITCHEN_LAMP}:enabled"));
    browser.wait_until(&format!("{}.innerText === ''", element("#notice")));
}

#[test]
#[ignore = "needs chromium"]
fn pending_command_survives_a_reload_and_can_be_cancelled() {
    let mut browser = Browser::start();
    let server = Server::new().args("--name=kitchen").started();
    add_hall_outputs(&server, &["lamp"]);
    browser.open(&server, "");
    browser.wait_for(&format!("{HALL_LAMP}[aria-checked=true]"));

    // This key expires when a board goes offline. A command then waits for the board.
    delete(&server, "devices/hall/lamp/info");
    browser.wait_for(".row[data-appearance=outdated]");
    browser.click(HALL_LAMP);
    golden::assert_message("row", &browser.wait_for_text(".row", "Cancel"));
    // The lamp was last known to be on, so the click has asked for "off".
    assert_eq!(get(&server, "devices/hall/lamp/set").as_deref(), Some("off"));

    // A URL without a fragment loads the page again.
    browser.open_url(&format!("http://{}/", server.address()));
    browser.wait_for_text(".row", "Cancel");

    let buttons = elements(".row button");
    browser.eval(&format!("{buttons}.find(button => button.innerText === 'Cancel').click()"));
    browser.wait_until(&format!("!{}?.innerText.includes('Cancel')", element(".row")));
    // The button already disappears while the request is on its way.
    wait::until("the command is withdrawn", || get(&server, "devices/hall/lamp/set").is_none());
    browser.assert_no_errors();
}

#[test]
#[ignore = "needs chromium"]
fn removed_device_disappears_even_if_it_has_the_focus() {
    let mut browser = Browser::start();
    let server = Server::new().started();
    add_hall_outputs(&server, &["fan", "lamp"]);
    browser.open(&server, "");
    browser.wait_for_count(".row [role=switch]", 2);
    browser.focus(HALL_LAMP);

    // Overwrite hall's list of devices with a list that lacks the lamp.
    list_devices(&server, "hall", &["fan"], "GPIO17");

    browser.wait_for_count(".row", 1);
    assert_eq!(browser.text(".row .name"), "Fan");
    browser.assert_no_errors();
}

#[test]
#[ignore = "needs chromium"]
fn name_of_a_removed_device_is_not_saved() {
    let mut browser = Browser::start();
    let server = Server::new().started();
    add_hall_outputs(&server, &["fan", "lamp"]);
    browser.open(&server, "");
    browser.click("[data-id='hall/lamp details']");
    browser.click_button("Name and room");
    browser.type_text("#label-name", "Reading lamp");

    list_devices(&server, "hall", &["fan"], "GPIO17");
    browser.wait_for_text("dialog", "This device no longer exists");
    browser.click_button("Save");

    browser.wait_for_text("dialog form", "Not saved");
    assert_eq!(get(&server, "devices/hall/lamp/label"), None);
}

#[test]
#[ignore = "needs chromium"]
fn failed_device_shows_its_error_instead_of_a_switch() {
    let mut browser = Browser::start();
    let server = Server::new().started();
    add_hall_outputs(&server, &["lamp"]);
    browser.open(&server, "");
    browser.wait_for(&format!("{HALL_LAMP}[aria-checked=true]"));
    browser.focus(HALL_LAMP);

    let error = "the line is used by lircd";
    fail_hall_lamp(&server, error);

    // The focus moves from the switch to the button that replaces it.
    browser.wait_for_text(".row", error);
    assert_eq!(browser.count(HALL_LAMP), 0);
    assert_eq!(browser.eval("document.activeElement.innerText"), "Retry");
    browser.assert_no_errors();
}

#[test]
#[ignore = "needs chromium"]
fn device_with_a_failed_program_is_shown_as_failed_although_its_state_is_known() {
    let mut browser = Browser::start();
    let server = start_kitchen();
    add_failed_hall_blinds(&server);

    browser.open(&server, "");
    golden::assert_message("row", &browser.wait_for_text("[data-appearance=failed]", "no motor"));

    // `solder status` agrees. Its exit status does not matter here.
    let status = server.cli().run("status").stdout;
    assert_contains(&status, "hall/blinds");
    assert_contains(&status, "no motor");
}

#[test]
#[ignore = "needs chromium"]
fn rule_named_rest_is_the_cause_in_the_row_and_in_the_history() {
    let mut browser = Browser::start();
    let server = start_kitchen();
    put(&server, "devices/kitchen/GPIO17/rule/rest", "on while kitchen/GPIO27 off");

    browser.open(&server, "");
    browser.wait_for_text(".row[data-appearance=on]", "by rule rest");

    browser.click("[data-id='kitchen/GPIO17 details']");
    browser.wait_for_text("dialog .changes", "by rule rest");
    browser.assert_no_errors();
}

#[test]
#[ignore = "needs chromium"]
fn causes_that_released_versions_store_are_described() {
    let mut browser = Browser::start();
    let server = Server::new().started();
    add_hall_outputs(&server, &["fan", "lamp"]);
    browser.open(&server, "");
    let subtitle = element("[data-id='hall/lamp details'] .subtitle");

    for (by, expected) in [
        ("wire from hall/fan", "On, by Fan"),
        ("threshold on shed/temp", "On, by shed/temp"),
        ("interlock with fan", "On, because Fan turned on"),
        ("rule longest-on", "On, at its longest-on limit"),
        ("rule failsafe", "On, because hall was cut off"),
        ("access phone", "On, by phone"),
        ("user root", "On, by root"),
        ("the start of its board", "On"),
        ("timer", "On, by timer"),
    ] {
        let info = json!({"state": "on", "direction": "output", "line": "GPIO17", "by": by});
        put(&server, "devices/hall/lamp/info", &info.to_string());
        browser.wait_until(&format!("{subtitle}.innerText === {expected:?}"));
    }
}

/// JavaScript's `toFixed` makes 21.4 of this value.
#[test]
#[ignore = "needs chromium"]
fn reading_is_rounded_as_on_the_command_line() {
    let mut browser = Browser::start();
    let server = Server::new();
    let config = thermometer_config(&server, "room", "21.45");
    let server = start_as_kitchen(server.config(&config));

    browser.open(&server, "");

    browser.wait_for_text(".sensor .number", "21.5");
}

#[test]
#[ignore = "needs chromium"]
fn empty_page_shows_one_command_that_works_without_the_package() {
    let mut browser = Browser::start();
    let server = Server::new().started();
    browser.open(&server, "");

    let command = browser.text(".welcome .copy code");
    let arguments = command.strip_prefix("solder ").expect("a plain solder command");
    assert_eq!(server.cli().run(arguments).stdout, "OK\n");

    browser.go_to("keys");
    browser.wait_for_text(".tree .value", "hello");
}
