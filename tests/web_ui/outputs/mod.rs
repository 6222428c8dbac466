//! An output's dialog on a phone: priorities, overrides, timers, and adding and removing rules.

use std::fs;

use tempfile::TempDir;
use test_support::wait::until;

use super::{Browser, MARKUP, Server, call, hall, path, put, report, url};

const THERMOSTAT: &str = "devices/house/heater/wire/house/room";
const SCHEDULE: &str = "devices/house/heater/schedule";
const COMBINE: &str = "devices/house/heater/combine";
const LIMIT: &str = "devices/house/heater/limit";

/// The dialog on top, which is the only one that a user can reach.
const DIALOG: &str = "[...document.querySelectorAll('dialog[open]')].at(-1)";

/// A board with a heater, a room at 19 °C and a closed window. The heater's dialog is open.
struct House {
    browser: Browser,
    server: Server,
    _dir: TempDir,
}

impl House {
    /// Returns `None` if there is no browser.
    fn start() -> Option<House> {
        let mut browser = Browser::start()?;
        let dir = tempfile::tempdir().expect("a temporary directory");
        let sensor = dir.path().join("room");
        let config = dir.path().join("solder.toml");
        let devices = format!(
            "[devices.heater]\nline = 'GPIO17'\ndirection = 'output'\nclass = 'light'\n\
             [devices.window]\nline = 'GPIO27'\nclass = 'window'\n\
             [devices.holiday]\nvirtual = true\n\
             [devices.room]\nsensor = {sensor:?}\nunit = '°C'\n"
        );
        fs::write(&sensor, "19").expect("free space");
        fs::write(&config, devices).expect("free space");

        let config_flag = format!("--config-file={}", config.display());
        let server = Server::new()
            .args(["--name=house", "--gpio=simulated", "--trust-clock", &config_flag])
            .started();
        browser.set_screen(360, false);
        browser.open(&url(&server, ""));

        let mut house = House { browser, server, _dir: dir };
        house.wait_for_key("devices/house/heater", Some("off"));
        house.open_details("house/heater");
        Some(house)
    }

    fn open_details(&mut self, device: &str) {
        let name = format!("document.querySelector('[data-id=\"{device} details\"]')");
        self.browser.until(&name);
        self.browser.value(&format!("{DIALOG}?.close(); {name}.click()"));
    }

    /// Taps a visible button or label, once no command is running.
    fn tap(&mut self, text: &str) {
        let target = format!(
            "[...{DIALOG}.querySelectorAll('button, label')]
                .find(element => element.offsetWidth && element.innerText.startsWith({text:?}))"
        );

        // One evaluation finds and taps the target, so that the page cannot change in between.
        self.browser.until(&format!(
            "(target => {{
                if (!target || document.querySelector('[aria-busy]')) return false;
                target.focus();
                target.click();
                return true;
            }})({target})"
        ));
    }

    /// Fills in fields, which are given by their labels.
    fn fill(&mut self, fields: &[(&str, &str)]) {
        for (label, value) in fields {
            self.wait_for_text("label", label);
            self.browser.value(&format!(
                "{{
                    const labels = [...{DIALOG}.querySelectorAll('label')];
                    const field = labels.find(label => label.innerText === {label:?}).control;
                    field.value = {value:?};
                    field.dispatchEvent(new Event('change'));
                }}"
            ));
        }
    }

    fn wait_for_text(&mut self, selector: &str, text: &str) {
        self.browser.until(&format!(
            "[...{DIALOG}.querySelectorAll({selector:?})]
                .some(element => element.offsetWidth && element.innerText.includes({text:?}))"
        ));
        assert_eq!(self.browser.errors, [""; 0]);
    }

    fn wait_for_decision(&mut self, priority: &str, level: &str) {
        self.wait_for_text("tr[aria-current] th", priority);
        self.wait_for_key("devices/house/heater", Some(level));
    }

    fn stored(&self, key: &str) -> Option<String> {
        let response = call(&self.server, "GET", &path(key), "");
        (response.status == 200).then(|| response.text().to_owned())
    }

    fn wait_for_key(&self, key: &str, value: Option<&str>) {
        until(&format!("{key} is {value:?}"), || self.stored(key).as_deref() == value);
    }
}

#[test]
fn on_and_off_override_the_rules_until_auto() {
    let Some(mut house) = House::start() else { return };
    put(&house.server, THERMOSTAT, "below 20 until 21");
    house.wait_for_decision("Rules", "on");

    for (button, level) in [("On", "on"), ("Off", "off")] {
        house.tap(button);
        house.wait_for_decision("Override", level);
        house.wait_for_text("[aria-pressed=true]", button);
        house.wait_for_text(".panel", "Until the next command");
        assert_eq!(house.browser.value("document.activeElement.innerText"), button);
    }
    house.wait_for_text(".automations", "This rule wants off at 21 °C");

    house.tap("Auto");
    house.wait_for_decision("Rules", "on");
    house.wait_for_text("[aria-pressed=true]", "Auto");
}

#[test]
fn a_timer_shows_its_end() {
    let Some(mut house) = House::start() else { return };

    for level in ["on", "off"] {
        house.tap("Start a timer");
        house.fill(&[("Switch", level), ("For", "3"), ("Unit", "h")]);
        house.tap("Start");

        house.wait_for_decision("Override", level);
        house.browser.until(&format!("/Until (today|tomorrow) at \\d/.test({DIALOG}.innerText)"));
    }
}

#[test]
fn a_limit_shows_each_condition_and_rejects_commands() {
    let Some(mut house) = House::start() else { return };
    let limit = "while house/window off while house/room below 15 until 16 while attic/hatch off";
    put(&house.server, "devices/house/window/label", MARKUP);
    put(&house.server, THERMOSTAT, "below 20 until 21");
    put(&house.server, LIMIT, limit);

    house.wait_for_decision("Limit", "off");
    house.wait_for_text("td", &format!("{MARKUP} is closed: met"));
    house.wait_for_text("td", "Room is below 15 °C (until 16 °C): not met");
    house.wait_for_text("td", "attic/hatch is off: unknown");
    house.wait_for_text("[data-code=limit-broken]", "attic");
    assert_eq!(house.browser.value(&format!("{DIALOG}.scrollWidth <= innerWidth")), true);

    house.tap("On");
    house.wait_for_text(".error", "limit keeps it off");
    house.wait_for_text("[aria-pressed=true]", "Auto");

    house.tap("Start a timer");
    house.fill(&[("For", "5")]);
    house.tap("Start");
    house.wait_for_text("form .error", "limit keeps it off");
}

#[test]
fn a_second_rule_is_added_only_after_choosing_how_rules_combine() {
    let Some(mut house) = House::start() else { return };
    house.tap("Add a thermostat");
    house.fill(&[("Mode", "above"), ("On above", "18"), ("Off at", "warm")]);
    house.tap("Save");
    house.wait_for_text("form .error", "warm");

    house.fill(&[("Off at", "17,5")]);
    house.tap("Save");
    house.wait_for_key(THERMOSTAT, Some("above 18 until 17.5"));

    house.tap("Add a schedule");
    house.fill(&[("From", "6:00"), ("To", "7:30"), ("Days", "mon-fri")]);
    house.tap("Save");
    house.wait_for_text("h2", "Combine rules");
    house.browser.value(&format!("{DIALOG}.querySelector('.close').click()"));
    house.browser.until("!document.querySelector('[name=combine]')");
    house.wait_for_text("h2", "Add a schedule");
    assert_eq!(house.stored(SCHEDULE), None);
    assert_eq!(house.stored(COMBINE), None);

    house.tap("Save");
    house.tap("Any");
    house.tap("Save");
    house.wait_for_key(SCHEDULE, Some("06:00 to 07:30 on mon-fri"));
    house.wait_for_text(".rule-actions", "on while at least one rule wants on");

    house.tap("Combine rules");
    house.tap("All");
    house.tap("Save");
    house.wait_for_key(COMBINE, Some("all"));
}

#[test]
fn adding_a_rule_never_replaces_the_rule_of_another_client() {
    let Some(mut house) = House::start() else { return };
    let theirs = "08:00 to 09:00 while house/window off";
    house.tap("Add a schedule");
    house.fill(&[("From", "6:00"), ("To", "7:30")]);

    put(&house.server, SCHEDULE, theirs);
    house.tap("Save");

    house.wait_for_text("form .error", "Another client");
    assert_eq!(house.stored(SCHEDULE).as_deref(), Some(theirs));
}

#[test]
fn editing_and_pausing_keep_all_conditions() {
    let Some(mut house) = House::start() else { return };
    let conditions = "while house/window off while house/holiday off while 06:00 to 22:00";
    put(&house.server, THERMOSTAT, &format!("below 20 until 21 {conditions}"));
    house.wait_for_text(
        ".automations",
        "only while Window is closed and Holiday is off and the time is 06:00 to 22:00.",
    );

    house.tap("Edit");
    house.fill(&[("Off at (°C)", "22")]);
    house.tap("Save");
    house.wait_for_text(".automations", "20 °C, off at 22 °C");

    house.tap("Pause");
    house.wait_for_key(THERMOSTAT, Some(&format!("paused below 20 until 22 {conditions}")));
}

#[test]
fn a_rule_is_removed_after_a_confirmation() {
    let Some(mut house) = House::start() else { return };
    let wire = "devices/house/heater/wire/house/window";
    put(&house.server, wire, "set on on long-press");

    house.tap("Remove");
    house.wait_for_text("header", "Switches to on at each long press of Window.");
    assert!(house.stored(wire).is_some());

    house.tap("Remove");
    house.wait_for_key(wire, None);
}

#[test]
fn devices_are_described_by_their_kind_and_class() {
    let Some(mut house) = House::start() else { return };
    house.wait_for_text(".panel", "Off");

    house.open_details("house/window");
    house.wait_for_text(".panel", "Closed");

    house.open_details("house/holiday");
    house.wait_for_text("p", "Virtual switch");
}

#[test]
fn an_older_board_gets_no_new_controls_and_a_warning_about_its_limit() {
    let Some(mut house) = House::start() else { return };
    house.server = Server::new().started();
    hall(&house.server, &["lamp"]);
    report(&house.server, "lamp", "on", "");
    put(&house.server, "devices/hall/lamp/limit", "while 06:00 to 22:00");

    house.browser.open(&url(&house.server, ""));
    house.open_details("hall/lamp");

    house.wait_for_text(".error", "is ignored, because hall runs an older version");
    let controls = "document.querySelectorAll('.override button, .rule-actions button').length";
    assert_eq!(house.browser.value(controls), 0);
}
