//! Tests virtual numbers and alert switches on a phone.
//!
//! The board `house` has the set point `target`, which starts at 20 °C and ranges from 5 to 30 in
//! steps of 0.1. It also has the reading `outside`, and the alert switch `frost`.

use serde_json::json;

use super::{DeviceDialog, TOP_DIALOG};
use crate::web_ui::browser::{Key, element};
use crate::web_ui::fixtures::{enable_auth, login_code, post, send, wait_for_value};
use crate::web_ui::login::{create_token, log_in};

const TARGET: &str = "devices/house/target";
const FIELD: &str = "dialog[open] .stepper input";

/// Opens the dialog of a heater whose rule reads the set point.
fn open_thermostat() -> DeviceDialog {
    let mut dialog = DeviceDialog::open_heater();
    dialog.put("devices/house/heater/rule/day", "on while house/room below house/target");
    wait_for_field(&mut dialog, FIELD, "20");
    dialog
}

#[track_caller]
fn wait_for_field(dialog: &mut DeviceDialog, selector: &str, value: &str) {
    dialog.browser.wait_until(&format!("{}.value === {value:?}", element(selector)));
}

/// Replaces the text in the number's field.
fn type_value(dialog: &mut DeviceDialog, text: &str) {
    dialog.browser.focus(FIELD);
    dialog.browser.eval("document.activeElement.select()");
    dialog.browser.call("Input.insertText", json!({"text": text}));
}

#[test]
#[ignore = "needs chromium"]
fn set_point_comes_first_and_quick_taps_add_up() {
    let mut dialog = open_thermostat();
    dialog.put("devices/house/heater/label", r#"{"favourite":true}"#);
    dialog.browser.wait_for_count("main > .tiles .tile", 2);
    assert_eq!(dialog.browser.text("main .name"), "Target");
    assert_eq!(dialog.browser.text(".details > :first-child .name"), "Target");

    let raise = element("dialog [aria-label^=Raise]");
    dialog.browser.eval(&format!("for (let tap = 0; tap < 7; tap++) {raise}.click()"));
    wait_for_value(&dialog.server, TARGET, "20.7");
}

#[test]
#[ignore = "needs chromium"]
fn screen_reader_gets_a_stepped_value_only_while_it_is_true() {
    let mut dialog = open_thermostat();
    let spoken = format!("{}.textContent", element("dialog .virtual-number > .hidden"));

    dialog.browser.click("dialog [aria-label^=Raise]");
    wait_for_value(&dialog.server, TARGET, "20.1");
    assert_eq!(dialog.browser.eval(&spoken), "20.1 °C");

    assert_eq!(send(&dialog.server, "PUT", "/devices/house/target", "18").status, 200);
    dialog.browser.wait_until(&format!("{spoken} === ''"));
}

#[test]
#[ignore = "needs chromium"]
fn typed_value_survives_updates_and_reverts_if_it_is_rejected() {
    let mut dialog = open_thermostat();

    type_value(&mut dialog, "21,5");
    assert_eq!(send(&dialog.server, "PUT", "/devices/house/target", "18").status, 200);
    wait_for_field(&mut dialog, "main .stepper input", "18");
    dialog.browser.press(Key::ENTER);
    wait_for_value(&dialog.server, TARGET, "21.5");

    type_value(&mut dialog, "99");
    dialog.browser.press(Key::ENTER);
    dialog.wait_for_text(".error", "30");
    wait_for_field(&mut dialog, FIELD, "21.5");

    // A reading has a button instead of a stepper. For an output, `0` would mean "off".
    dialog.switch_to("house/outside");
    type_value(&mut dialog, "0");
    dialog.tap("Set");
    wait_for_value(&dialog.server, "devices/house/outside", "0");
}

#[test]
#[ignore = "needs chromium"]
fn set_point_shows_the_rounded_value_that_its_rule_measures() {
    let mut dialog = open_thermostat();
    dialog.wait_for_text(".measured", "Now 19\u{a0}°C");

    dialog.put("devices/house/heater/rule/day", "on while house/outside below house/target");
    dialog.wait_for_text(".measured", "Now unknown");

    for (value, shown) in [("23.333333", "23.3"), ("-0.0041234", "−0.00412")] {
        assert_eq!(send(&dialog.server, "PUT", "/devices/house/outside", value).status, 200);
        assert_eq!(dialog.wait_for_text(".measured", shown), format!("Now {shown}"));
    }
}

#[test]
#[ignore = "needs chromium"]
fn rounding_never_changes_a_set_point() {
    let mut dialog = open_thermostat();
    assert_eq!(send(&dialog.server, "PUT", "/devices/house/target", "23.333333").status, 200);
    wait_for_field(&mut dialog, FIELD, "23.333");

    dialog.browser.focus(FIELD);
    dialog.browser.press(Key::ENTER);
    dialog.browser.click("dialog [aria-label^=Raise]");

    wait_for_value(&dialog.server, TARGET, "23.433333");
}

/// Otherwise the next digits would be appended to the new value.
#[test]
#[ignore = "needs chromium"]
fn selected_value_stays_selected_after_an_update() {
    let mut dialog = open_thermostat();
    let field = element(FIELD);
    dialog.browser.eval(&format!("{field}.focus(); {field}.select()"));

    assert_eq!(send(&dialog.server, "PUT", "/devices/house/target", "18").status, 200);
    wait_for_field(&mut dialog, FIELD, "18");

    assert_eq!(dialog.browser.eval(&format!("{field}.selectionEnd - {field}.selectionStart")), 2);
}

#[test]
#[ignore = "needs chromium"]
fn read_only_token_sees_an_alert_and_can_edit_nothing() {
    let mut dialog = open_thermostat();
    dialog.put("devices/house/frost/set", "on");
    let viewer = create_token(&dialog.server, json!({"name": "viewer", "readOnly": true}));
    enable_auth(&dialog.server);
    log_in(&mut dialog.browser, &dialog.server, "viewer", &viewer);

    dialog.browser.wait_for_text("#status", "Alert: Frost");
    dialog.browser.wait_for_text("[data-appearance=alert]", "Frost");

    dialog.switch_to("house/heater");
    dialog.wait_for_text(".automations", "Room is below Target");
    let controls = format!("[...{TOP_DIALOG}.querySelectorAll('.details :enabled')]");
    assert_eq!(dialog.browser.eval(&format!("{controls}.some(it => it.offsetWidth)")), false);
}

#[test]
#[ignore = "needs chromium"]
fn token_for_switching_sees_only_the_controls_that_it_may_use() {
    let mut dialog = open_thermostat();
    let request = json!({"name": "family", "switch_devices": true});
    let token = post(&dialog.server, "/v3/cluster/access/scoped", &request);
    let admin = dialog.server.cli().env("SOLDER_USER", "root:r");
    enable_auth(&dialog.server);
    log_in(&mut dialog.browser, &dialog.server, "family", &json!({"code": login_code(&token)}));

    dialog.switch_to("house/heater");
    dialog.wait_for_text(".rule-actions", "Start a timer");
    let shown = dialog.browser.eval("document.body.innerText").to_string();
    for hidden in ["Add a rule", "Add a limit", "Pause", "Remove", "Name and room", "Keys"] {
        assert!(!shown.contains(hidden), "{hidden}: {shown}");
    }

    type_value(&mut dialog, "22");
    dialog.browser.press(Key::ENTER);
    admin.wait_for("gpio get house/target", |value| value.contains("22"));

    admin.ok("put devices/house/heater/limit 'while house/room below house/target'");
    dialog.browser.wait_until(&format!("{}.matches(':disabled')", element(FIELD)));
}
