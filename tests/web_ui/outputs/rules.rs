//! Tests adding, editing, pausing and removing rules in an output's dialog.
//!
//! A rule is a schedule, or a *wire* from an input. A thermostat is a wire from a sensor, so its
//! key is under `wire/` too. Each rule is a line of text in a key, which the dialog shows as a
//! sentence and edits with a form. `dialog.form_error()` waits until the form shows an error, so a
//! bare call asserts that the form was rejected.
//!
//! `DeviceDialog::open_heater` starts the board `house`, and opens the dialog of its heater in a
//! phone-sized browser. The heater is off, the sensor `room` reads 19 °C, `window` is closed
//! ("off"), and the virtual switch `holiday` is off. `dialog.put` writes a key as another client
//! would.
//!
//! `THERMOSTAT` is the key of the rule by which `room` switches the heater: `below 20 until 21`
//! heats from below 20 °C until 21 °C. Each `while` adds a condition. `MARKUP` is HTML that would
//! set the JavaScript global `window.hacked` if the web UI did not show it as plain text.

use serde_json::Value;
use test_support::{Server, assert_contains, golden, wait};

use super::{DeviceDialog, THERMOSTAT, TOP_DIALOG};
use crate::web_ui::browser::{Browser, elements};
use crate::web_ui::fixtures::{
    KITCHEN_LAMP, MARKUP, get, put, start_as_kitchen, thermometer_config, wait_for_value,
};

/// The key with the heater's schedule.
const SCHEDULE: &str = "devices/house/heater/schedule";

/// The key that says whether `any` or `all` rules must want the heater on.
const COMBINE: &str = "devices/house/heater/combine";

#[test]
#[ignore = "needs chromium"]
fn second_rule_is_added_only_after_choosing_how_rules_combine() {
    let mut dialog = DeviceDialog::open_heater();

    // Add a first rule. The form rejects a word, and accepts a decimal comma.
    dialog.tap("Add a thermostat");
    dialog.fill("Mode", "above");
    dialog.fill("On above", "18");
    dialog.fill("Off at", "warm");
    dialog.tap("Save");
    assert_contains(&dialog.form_error(), "warm");
    dialog.fill("Off at", "17,5");
    dialog.tap("Save");
    wait_for_value(&dialog.server, THERMOSTAT, "above 18 until 17.5");

    // Saving a second rule opens another dialog.
    dialog.tap("Add a schedule");
    dialog.fill("From", "6:00");
    dialog.fill("To", "7:30");
    dialog.fill("Days", "mon-fri");
    dialog.tap("Save");
    dialog.wait_for_text("h2", "Combine rules");

    // Closing that dialog stores nothing, and returns to the form.
    dialog.browser.eval(&format!("{TOP_DIALOG}.querySelector('.close').click()"));
    dialog.browser.wait_for_count("[name=combine]", 0);
    dialog.wait_for_text("h2", "Add a schedule");
    assert_eq!(get(&dialog.server, SCHEDULE), None);
    assert_eq!(get(&dialog.server, COMBINE), None);

    // Making a choice stores the rule.
    dialog.tap("Save");
    dialog.tap("Any");
    dialog.tap("Save");
    wait_for_value(&dialog.server, SCHEDULE, "06:00 to 07:30 on mon-fri");
    dialog.wait_for_text(".rule-actions", "at least one rule");

    // The choice can be changed later.
    dialog.tap("Combine rules");
    dialog.tap("All");
    dialog.tap("Save");
    wait_for_value(&dialog.server, COMBINE, "all");
}

#[test]
#[ignore = "needs chromium"]
fn adding_a_rule_does_not_replace_the_rule_of_another_client() {
    let mut dialog = DeviceDialog::open_heater();
    dialog.tap("Add a schedule");
    dialog.fill("From", "6:00");
    dialog.fill("To", "7:30");

    // An output has one schedule key. Another client writes it while the form is open.
    let other_rule = "08:00 to 09:00 while house/window off";
    dialog.put(SCHEDULE, other_rule);
    dialog.tap("Save");

    golden::assert_message("error", &dialog.form_error());
    assert_eq!(get(&dialog.server, SCHEDULE).as_deref(), Some(other_rule));
}

#[test]
#[ignore = "needs chromium"]
fn editing_and_pausing_a_rule_keep_its_conditions() {
    let mut dialog = DeviceDialog::open_heater();
    let conditions = "while house/window off while house/holiday off while 06:00 to 22:00";
    dialog.put(THERMOSTAT, &format!("below 20 until 21 {conditions}"));
    dialog.wait_for_text(
        ".automations",
        "only while Window is closed and Holiday is off and the time is 06:00 to 22:00.",
    );

    dialog.tap("Edit");
    dialog.fill("Off at (°C)", "22");
    dialog.tap("Save");
    dialog.wait_for_text(".automations", "20 °C, off at 22 °C");

    dialog.tap("Pause");
    wait_for_value(&dialog.server, THERMOSTAT, &format!("paused below 20 until 22 {conditions}"));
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

    // The test checks that editing keeps `min-off`, the shortest time that the lamp stays off. 1 ms
    // is too short to delay anything.
    put(&server, LAMP_THERMOSTAT, "below 20 until 21 min-off 1ms while kitchen/GPIO27 off");
    put(&server, LAMP_SCHEDULE, "paused 18:00 to 23:00 on mon-fri");
    put(&server, "devices/kitchen/temp/label", MARKUP);
    DeviceDialog::open(browser, server, "kitchen/GPIO17")
}

#[test]
#[ignore = "needs chromium"]
fn each_of_two_rules_can_be_edited_paused_and_resumed() {
    let mut dialog = open_lamp_with_two_rules();
    let description = format!(
        "On when {MARKUP} is below 20 °C, off at 21 °C, off for at least 1 ms, \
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

    // Edit the thermostat. It must switch off above the 20 °C at which it switches on.
    dialog.browser.click("[aria-label^='Edit: On when']");
    save_field(&mut dialog, "Off at (°C)", "19");
    dialog.form_error();
    save_field(&mut dialog, "Off at (°C)", "22,5");
    dialog.browser.wait_for_text("body", "Next: off at 22.5 °C");
    let thermostat = get(&dialog.server, LAMP_THERMOSTAT).unwrap();
    assert_eq!(thermostat, "below 20 until 22.5 min-off 1ms while kitchen/GPIO27 off");

    // Pausing the thermostat switches the lamp off.
    dialog.browser.click("[aria-label^='Pause: On when']");
    dialog.browser.wait_for(&format!("{KITCHEN_LAMP}[aria-checked=false]"));
    dialog.browser.wait_for_count("dialog form", 0);

    // Edit the schedule. `sunset` is rejected, because the board has no location.
    dialog.browser.click("[aria-label='Edit: On from 18:00 to 23:00 (Mon–Fri).']");
    save_field(&mut dialog, "From", "sunset");
    dialog.form_error();
    save_field(&mut dialog, "From", "5pm");

    // Resume the schedule. Whether it next switches on or off depends on the time of day.
    dialog.browser.click("[aria-label^='Resume: On from 17:00']");
    dialog.browser.wait_until("/Next: (on|off)/.test(document.body.innerText)");
    assert_eq!(get(&dialog.server, LAMP_SCHEDULE).unwrap(), "17:00 to 23:00 on mon-fri");

    // The HTML in the sensor's name was never executed.
    assert_eq!(dialog.browser.eval("window.hacked"), Value::Null);
    dialog.browser.assert_no_errors();
}

fn save_field(dialog: &mut DeviceDialog, label: &str, value: &str) {
    dialog.fill(label, value);
    dialog.tap("Save");
}
