//! Tests an output's dialogs while the output changes, and the causes that they give.

use std::fs;

use serde_json::json;
use test_support::client::b64;

use super::{DeviceDialog, HEATER};
use crate::web_ui::browser::{Point, button};
use crate::web_ui::fixtures::{enable_auth, get, list_devices, wait_for_value};
use crate::web_ui::login::{create_token, log_in};

const DAY: &str = "devices/house/heater/rule/day";

#[test]
#[ignore = "needs chromium"]
fn output_names_the_failed_sensor_that_keeps_it_off() {
    let mut dialog = DeviceDialog::open_heater();
    dialog.put(DAY, "on while house/room below 20");
    wait_for_value(&dialog.server, HEATER, "on");

    // A restart makes the board read the sensor immediately.
    fs::remove_file(dialog.server.path("room")).unwrap();
    dialog.server.kill();
    dialog.server.start();

    dialog.browser.wait_for_text("[data-id='house/heater details']", "Room has failed");
}

#[test]
#[ignore = "needs chromium"]
fn advice_in_the_state_of_a_device_has_no_backticks() {
    let mut dialog = DeviceDialog::open_heater();
    let info = json!({"state": "unknown", "direction": "output", "line": "GPIO17", "error": "set `rest` first"});
    list_devices(&dialog.server, "hall", &["fan"], "GPIO17");
    dialog.put("devices/hall/fan/info", &info.to_string());

    dialog.browser.wait_for_text("[data-id='hall/fan details']", "set rest first");
}

#[test]
#[ignore = "needs chromium"]
fn undo_can_be_tapped_while_a_dialog_is_open() {
    let mut dialog = DeviceDialog::open_heater();
    let original = "on while house/room below 20";
    dialog.put(DAY, original);
    dialog.tap("Edit");
    dialog.fill("Value (°C)", "25");
    dialog.tap("Save");
    dialog.browser.wait_for_count("dialog form", 0);

    let undo = dialog.browser.center_of("document.querySelector('#toast button')");
    dialog.browser.tap(undo);

    wait_for_value(&dialog.server, DAY, original);
}

#[test]
#[ignore = "needs chromium"]
fn draft_of_a_rule_can_be_saved_after_a_conflict() {
    let mut dialog = DeviceDialog::open_heater();
    dialog.put(DAY, "on while house/room below 20");
    dialog.tap("Edit");
    dialog.fill("Value (°C)", "25");

    let theirs = "paused on while house/room below 10";
    dialog.put(DAY, theirs);
    dialog.wait_for_text(".dialog-notice", "below 10 °C");
    dialog.tap("Save");
    dialog.form_error();
    assert_eq!(get(&dialog.server, DAY).as_deref(), Some(theirs));

    // The editor has no field for the pause, so it must not end it.
    dialog.tap("Save");
    wait_for_value(&dialog.server, DAY, "paused on while house/room below 25");
}

#[test]
#[ignore = "needs chromium"]
fn label_form_keeps_its_draft_and_the_change_of_another_client() {
    let mut dialog = DeviceDialog::open_heater();
    let label = "devices/house/heater/label";
    dialog.tap("Name and room");
    dialog.browser.type_text("#label-name", "Stove");

    dialog.browser.tap(Point { x: 5.0, y: 5.0 });
    dialog.put(label, r#"{"room":"Attic"}"#);
    dialog.browser.wait_until("document.querySelector('#label-room').value === 'Attic'");
    dialog.tap("Save");

    wait_for_value(&dialog.server, label, r#"{"name":"Stove","room":"Attic"}"#);
}

#[test]
#[ignore = "needs chromium"]
fn token_for_one_device_can_edit_only_its_own_rules() {
    let mut dialog = DeviceDialog::open_heater();
    dialog.put(DAY, "on while house/room below 20");
    let prefix = b64(b"devices/house/heater/");
    let token = create_token(&dialog.server, json!({"name": "guest", "prefix": prefix}));
    enable_auth(&dialog.server);
    log_in(&mut dialog.browser, &dialog.server, "guest", &token);
    dialog.switch_to("house/heater");

    dialog.tap("Add a rule");
    dialog.fill("Name", "night");
    dialog.fill("Device or time", "time");
    dialog.fill("From", "22:00");
    dialog.fill("To", "23:00");
    dialog.tap("Save");

    dialog.browser.wait_until(&format!("{}.ariaLabel.includes('night')", button("Edit")));
}
