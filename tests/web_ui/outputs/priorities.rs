//! Tests how an output's dialog shows what decides its level. From the highest priority down:
//!
//! 1. A limit keeps the output off unless all of its conditions are met.
//! 2. An override is a manual command or a timer.
//! 3. Rules, such as thermostats and schedules, apply otherwise.
//!
//! `DeviceDialog::open_heater` starts the board `house`, and opens the dialog of its heater in a
//! phone-sized browser. The heater is off, the sensor `room` reads 19 °C, `window` is closed
//! ("off"), and the virtual switch `holiday` is off. `dialog.put` writes a key as another client
//! would.
//!
//! `THERMOSTAT` is the key of the rule by which `room` switches the heater: `below 20 until 21`
//! heats from below 20 °C until 21 °C. `MARKUP` is HTML, which the dialog must show as plain text.

use test_support::golden;

use super::{DeviceDialog, HEATER, THERMOSTAT, TOP_DIALOG};
use crate::web_ui::fixtures::{MARKUP, wait_for_value};

/// The selected one of the buttons Keep on, Keep off and Auto.
const SELECTED_MODE: &str = "[aria-pressed=true]";

/// Waits until the dialog highlights this priority, and the heater has this level.
#[track_caller]
fn wait_for_decision(dialog: &mut DeviceDialog, priority: &str, level: &str) {
    dialog.wait_for_text("tr[aria-current] th", priority);
    wait_for_value(&dialog.server, HEATER, level);
}

#[test]
#[ignore = "needs chromium"]
fn keep_on_and_keep_off_override_the_rules_until_auto_is_selected() {
    let mut dialog = DeviceDialog::open_heater();
    // The room is at 19 °C, so this thermostat switches the heater on.
    dialog.put(THERMOSTAT, "below 20 until 21");
    wait_for_decision(&mut dialog, "Rules", "on");

    for (button, level) in [("Keep on", "on"), ("Keep off", "off")] {
        dialog.tap(button);
        wait_for_decision(&mut dialog, "Override", level);
        dialog.wait_for_text(SELECTED_MODE, button);
        dialog.wait_for_text(".panel", "Until the next command");
        assert_eq!(dialog.browser.eval("document.activeElement.innerText"), button);
    }
    // The overridden thermostat still shows its next change.
    dialog.wait_for_text(".automations", "This rule wants off at 21 °C");

    dialog.tap("Auto");
    wait_for_decision(&mut dialog, "Rules", "on");
    dialog.wait_for_text(SELECTED_MODE, "Auto");
}

#[test]
#[ignore = "needs chromium"]
fn timer_shows_when_it_ends() {
    let mut dialog = DeviceDialog::open_heater();

    for level in ["on", "off"] {
        dialog.tap("Start a timer");
        dialog.fill("Switch", level);
        dialog.fill("For", "3");
        dialog.fill("Unit", "h");
        dialog.tap("Start");

        wait_for_decision(&mut dialog, "Override", level);
        dialog
            .browser
            .wait_until(&format!("/Until (today|tomorrow) at \\d/.test({TOP_DIALOG}.innerText)"));
        assert_eq!(dialog.browser.count(&format!(".override {SELECTED_MODE}")), 0);
    }
}

#[test]
#[ignore = "needs chromium"]
fn labels_of_a_reopened_form_belong_to_its_own_fields() {
    let mut dialog = DeviceDialog::open_heater();
    dialog.tap("Start a timer");

    // One evaluation leaves the browser no time to deliver the first form's `close` event.
    let owns_fields = dialog.browser.eval(&format!(
        "{{
            {TOP_DIALOG}.close();
            {TOP_DIALOG}.querySelector('.rule-actions button').click();
            [...{TOP_DIALOG}.querySelectorAll('label')]
                .map(label => {TOP_DIALOG}.contains(label.control));
        }}"
    ));

    assert_eq!(owns_fields, serde_json::json!([true, true, true]));
}

#[test]
#[ignore = "needs chromium"]
fn limit_shows_each_condition_and_rejects_commands() {
    let mut dialog = DeviceDialog::open_heater();
    dialog.put("devices/house/window/label", MARKUP);
    dialog.put(THERMOSTAT, "below 20 until 21");

    // The first condition is met, the second is not, and the third has an unknown device.
    let limit = "while house/window off while house/room below 15 until 16 while attic/hatch off";
    dialog.put("devices/house/heater/limit", limit);

    wait_for_decision(&mut dialog, "Limit", "off");
    dialog.wait_for_text("td", &format!("{MARKUP} is closed: met"));
    dialog.wait_for_text("td", "Room is below 15 °C (until 16 °C): not met");
    dialog.wait_for_text("td", "attic/hatch is off: unknown");
    dialog.wait_for_text("[data-code=limit-broken]", "attic");
    assert_eq!(dialog.browser.eval(&format!("{TOP_DIALOG}.scrollWidth <= innerWidth")), true);

    // The limit outranks an override, so both a command and a timer fail, and Auto stays selected.
    dialog.tap("Keep on");
    golden::assert_message("command", &dialog.error());
    dialog.wait_for_text(SELECTED_MODE, "Auto");

    dialog.tap("Start a timer");
    dialog.fill("For", "5");
    dialog.tap("Start");
    golden::assert_message("timer", &dialog.form_error());
}

#[test]
#[ignore = "needs chromium"]
fn dialog_describes_a_device_by_its_kind_and_class() {
    let mut dialog = DeviceDialog::open_heater();
    dialog.wait_for_text(".panel", "Off");

    dialog.switch_to("house/window");
    dialog.wait_for_text(".panel", "Closed");

    dialog.switch_to("house/holiday");
    dialog.wait_for_text("p", "Virtual switch");
}
