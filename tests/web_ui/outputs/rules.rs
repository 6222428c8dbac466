//! Tests adding, editing, pausing and removing rules in an output's dialog.
//!
//! Besides named rules there are *wires* from an input, and stored schedules and thresholds, which
//! have no editor. Each rule is a line of text in a key, which the dialog shows as a sentence.
//! `dialog.form_error()` waits until a form shows an error.
//!
//! `DeviceDialog::open_heater` starts the board `house`, and opens the dialog of its heater in a
//! phone-sized browser. The heater is off, the sensor `room` reads 19 °C, `window` is closed
//! ("off"), and the virtual switch `holiday` is off. `dialog.put` writes a key as another client
//! would.
//!
//! `MARKUP` is HTML that would set the JavaScript global `window.hacked` if the web UI did not show
//! it as plain text.

use serde_json::Value;
use test_support::{Server, assert_contains, golden, wait};

use super::{DeviceDialog, TOP_DIALOG};
use crate::web_ui::browser::{Browser, elements};
use crate::web_ui::fixtures::{
    KITCHEN_LAMP, MARKUP, delete, get, put, start_as_kitchen, thermometer_config, wait_for_value,
};

/// The key with the heater's rule `day`.
const DAY: &str = "devices/house/heater/rule/day";

/// The key that says whether `any` or `all` rules must want the heater on.
const COMBINE: &str = "devices/house/heater/combine";

#[test]
#[ignore = "needs chromium"]
fn named_rule_is_added_renamed_and_paused() {
    let mut dialog = DeviceDialog::open_heater();
    dialog.tap("Add a rule");
    dialog.fill("Name", "day");
    fill_window(&mut dialog, "6am", "10pm");
    dialog.fill("Days", "Weekdays");

    dialog.tap("Add a condition");
    dialog.fill("Device or time", "house/window");
    dialog.fill("Is", "off");
    dialog.fill("When", "for");
    dialog.fill("Duration", "5 min");

    // The editor rejects a word, and accepts a decimal comma.
    dialog.tap("Add a condition");
    dialog.fill("Device or time", "house/room");
    dialog.fill("Compared with", "house/target");
    save_field(&mut dialog, "Offset (°C)", "warm");
    assert_contains(&dialog.form_error(), "Condition 3: \"warm\"");
    assert_eq!(dialog.browser.eval(&format!("{TOP_DIALOG}.scrollWidth <= innerWidth")), true);
    assert!(dialog.browser.controls().iter().all(|control| !control.name.is_empty()));
    save_field(&mut dialog, "Offset (°C)", "-1,5");

    let others = "while house/window off for 5m while house/room below house/target - 1.5";
    wait_for_value(&dialog.server, DAY, &format!("on while 06:00 to 22:00 on mon-fri {others}"));
    dialog.wait_for_text(".automations", "closed for 5 min and Room is below Target − 1.5 °C.");

    dialog.tap("Edit");
    dialog.browser.click("[aria-label='Remove condition 1']");
    save_field(&mut dialog, "Name", "eco");
    dialog.wait_for_text(".automations h3", "eco");
    assert_eq!(get(&dialog.server, DAY), None);

    dialog.tap("Pause");
    wait_for_value(&dialog.server, "devices/house/heater/rule/eco", &format!("paused on {others}"));
    dialog.browser.wait_until("document.activeElement.innerText === 'Resume'");
}

fn fill_window(dialog: &mut DeviceDialog, from: &str, to: &str) {
    dialog.fill("Device or time", "time");
    dialog.fill("From", from);
    dialog.fill("To", to);
}

#[test]
#[ignore = "needs chromium"]
fn adding_a_rule_does_not_replace_the_rule_of_another_client() {
    let mut dialog = DeviceDialog::open_heater();
    dialog.tap("Add a rule");
    fill_window(&mut dialog, "6:00", "7:30");

    let other_rule = "on while house/window off";
    dialog.put(DAY, other_rule);
    dialog.browser.wait_for(".automations li");
    save_field(&mut dialog, "Name", "day");
    golden::assert_message("error", &dialog.form_error());
    assert_eq!(get(&dialog.server, DAY).as_deref(), Some(other_rule));

    // The editor still has its entries.
    save_field(&mut dialog, "Name", "early");
    wait_for_value(&dialog.server, "devices/house/heater/rule/early", "on while 06:00 to 07:30");
}

#[test]
#[ignore = "needs chromium"]
fn saving_without_changes_keeps_every_option_of_every_form() {
    let mut dialog = DeviceDialog::open_heater();
    for (suffix, value) in [
        ("rule/a", "paused on if-unknown hold while house/holiday off within 1m30s"),
        ("rule/a", "on while house/room above house/target + 5 until house/target for 2s"),
        ("limit", "while house/room below -2.5 until 0 while 00:00 to 24:00 on sat-sun"),
        ("wire/house/window", "follow invert debounce 20ms"),
        ("wire/house/window", "follow if-unknown hold while 06:00 to 22:00"),
        ("wire/house/window", "toggle invert debounce 1s"),
        ("wire/house/window", "set off on double-press"),
    ] {
        let key = format!("devices/house/heater/{suffix}");
        dialog.put(&key, value);
        dialog.tap("Edit");
        dialog.tap("Save");
        dialog.browser.wait_for_count("dialog form", 0);
        assert_eq!(get(&dialog.server, &key).unwrap(), value);

        delete(&dialog.server, &key);
        dialog.browser.wait_for_count(".automations li", 0);
    }
}

#[test]
#[ignore = "needs chromium"]
fn limit_on_a_virtual_device_has_a_note_and_cannot_be_paused() {
    let mut dialog = DeviceDialog::open_heater();
    dialog.tap("Add a limit");
    dialog.fill("Device or time", "house/holiday");
    dialog.wait_for_text("[role=status]", "Anyone who can set the virtual device Holiday");
    save_field(&mut dialog, "Is", "off");

    wait_for_value(&dialog.server, "devices/house/heater/limit", "while house/holiday off");
    let entry = dialog.wait_for_text(".automations", "only while Holiday is off");
    assert!(!entry.contains("Pause"), "{entry}");
}

#[test]
#[ignore = "needs chromium"]
fn stored_mode_is_described_and_removed() {
    let mut dialog = DeviceDialog::open_heater();
    dialog.put(COMBINE, "all");

    dialog.tap("Remove the mode");
    dialog.wait_for_text("header", "on only while every rule wants on");
    dialog.tap("Remove");
    wait::until("the mode is deleted", || get(&dialog.server, COMBINE).is_none());
}

#[test]
#[ignore = "needs chromium"]
fn editing_and_pausing_a_wire_keep_its_conditions() {
    let mut dialog = DeviceDialog::open_heater();
    let wire = "devices/house/heater/wire/house/window";
    let conditions = "while house/holiday off while 06:00 to 22:00";
    dialog.put(wire, &format!("follow {conditions}"));
    dialog
        .wait_for_text(".automations", "only while Holiday is off and the time is 06:00 to 22:00.");

    dialog.tap("Edit");
    save_field(&mut dialog, "Debounce", "1s");
    wait_for_value(&dialog.server, wire, &format!("follow debounce 1s {conditions}"));
    dialog.browser.wait_for_count("dialog form", 0);
    dialog.put(wire, &format!("follow invert {conditions}"));
    dialog.wait_for_text(".automations", "On while Window is closed");

    dialog.tap("Pause");
    wait_for_value(&dialog.server, wire, &format!("paused follow invert {conditions}"));
}

#[test]
#[ignore = "needs chromium"]
fn rule_is_removed_only_after_a_confirmation() {
    let mut dialog = DeviceDialog::open_heater();
    let wire = "devices/house/heater/wire/house/window";
    // The syntax is `set LEVEL on EVENT`: a long press of the input sets the output to "on".
    dialog.put(wire, "set on on long-press");

    // The confirmation describes the rule.
    dialog.tap("Remove");
    golden::assert_message("confirmation", &dialog.wait_for_text("header", "long press"));
    assert!(get(&dialog.server, wire).is_some());

    // The confirmation is now the top dialog, and has its own Remove button.
    dialog.tap("Remove");
    wait::until("the rule is deleted", || get(&dialog.server, wire).is_none());
}

const LAMP_THERMOSTAT: &str = "devices/kitchen/GPIO17/wire/kitchen/temp";
const LAMP_SCHEDULE: &str = "devices/kitchen/GPIO17/schedule";

/// Starts the board `kitchen`, and opens the dialog of its lamp on GPIO17. The lamp has an active
/// thermostat and a paused schedule. The thermostat's sensor reads 19 °C, and has HTML in its name.
/// GPIO27 is a button, which is off.
fn open_lamp_with_two_rules() -> DeviceDialog {
    let browser = Browser::start();
    // Without this flag, schedules run only if NTP or a real-time clock confirms the time.
    let server = Server::new().args("--trust-clock");
    let config = thermometer_config(&server, "temp", "19");
    let server = start_as_kitchen(server.config(&config));

    // The test checks that pausing keeps `min-off`, the shortest time that the lamp stays off. 1 ms
    // is too short to delay anything.
    put(&server, LAMP_THERMOSTAT, "below 20 until 21 min-off 1ms while kitchen/GPIO27 off");
    put(&server, LAMP_SCHEDULE, "paused 18:00 to 23:00 on mon-fri");
    put(&server, "devices/kitchen/temp/label", MARKUP);
    DeviceDialog::open(browser, server, "kitchen/GPIO17")
}

#[test]
#[ignore = "needs chromium"]
fn stored_threshold_and_schedule_are_paused_and_resumed() {
    let mut dialog = open_lamp_with_two_rules();
    let description = format!(
        "On while {MARKUP} is below 20 °C (until 21 °C), off for at least 1 ms, \
         but only while GPIO27 is off."
    );
    dialog.wait_for_text(".automations", &description);
    dialog.browser.wait_for_text("body", "Next: off at 21 °C");
    // Nothing in the dialog may reach beyond the right edge of the phone's screen.
    let fits = format!(
        "{}.every(child => child.getBoundingClientRect().right <= innerWidth)",
        elements("dialog *")
    );
    assert_eq!(dialog.browser.eval(&fits), true);

    assert!(!dialog.wait_for_text(".automations", "Pause").contains("Edit"));

    // Pausing the thermostat switches the lamp off.
    dialog.browser.click("[aria-label^='Pause: Threshold']");
    dialog.browser.wait_for(&format!("{KITCHEN_LAMP}[aria-checked=false]"));
    let thermostat = get(&dialog.server, LAMP_THERMOSTAT).unwrap();
    assert_eq!(thermostat, "paused below 20 until 21 min-off 1ms while kitchen/GPIO27 off");

    // Resume the schedule. Whether it next switches on or off depends on the time of day.
    dialog.browser.click("[aria-label^='Resume: Schedule. On while the time is 18:00']");
    dialog.browser.wait_until("/Next: (on|off)/.test(document.body.innerText)");
    assert_eq!(get(&dialog.server, LAMP_SCHEDULE).unwrap(), "18:00 to 23:00 on mon-fri");

    // The HTML in the sensor's name was never executed.
    assert_eq!(dialog.browser.eval("window.hacked"), Value::Null);
    dialog.browser.assert_no_errors();
}

#[test]
#[ignore = "needs chromium"]
fn condition_in_another_unit_must_be_converted() {
    let mut dialog = DeviceDialog::open_heater();
    dialog.put(DAY, "on while house/room below 68 until 70, in °F");
    dialog.wait_for_text(".automations", "below 68 °F (until 70 °F)");

    dialog.tap("Edit");
    save_field(&mut dialog, "End value (°C)", "21");
    assert_contains(&dialog.form_error(), "Convert the values");
    save_field(&mut dialog, "Value (°C)", "20");
    wait_for_value(&dialog.server, DAY, "on while house/room below 20 until 21");
}

fn save_field(dialog: &mut DeviceDialog, label: &str, value: &str) {
    dialog.fill(label, value);
    dialog.tap("Save");
}
