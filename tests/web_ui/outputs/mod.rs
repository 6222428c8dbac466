//! Tests the dialog of an output device on a phone. This file has the fixture for these tests.
//!
//! An output is a device that Solder switches. Its dialog shows what decides its level, and edits
//! its rules, such as thermostats and schedules. The board's GPIO lines are simulated, and a
//! `virtual` output has no hardware at all.

mod alarms;
mod changes;
mod numbers;
mod priorities;
mod rules;

use test_support::{Server, wait};

use super::browser::{Browser, SMALL_PHONE, TOP_DIALOG, element};
use super::fixtures::{put, thermometer_config, wait_for_value};

/// The key with the heater's level.
const HEATER: &str = "devices/house/heater";

/// The key with the rule that switches the heater by the room's temperature.
const THERMOSTAT: &str = "devices/house/heater/wire/house/room";

const DEVICES: &str = "
    [devices.heater]
    line = 'GPIO17'
    direction = 'output'
    class = 'light'

    [devices.window]
    line = 'GPIO27'
    class = 'window'

    [devices.holiday]
    virtual = true

    [devices.frost]
    virtual = true
    alert = true

    [devices.target]
    virtual = true
    unit = '°C'
    min = 5
    max = 30
    step = 0.1
    initial = 20

    [devices.outside]
    virtual = true
    min = -40
    max = 60
    max-age = '1h'
";

/// A server, and a phone that shows the dialog of one of its devices.
struct DeviceDialog {
    browser: Browser,
    server: Server,
}

impl DeviceDialog {
    /// Starts the board `house`, and opens the dialog of its heater. The heater is off, the sensor
    /// `room` reads 19 °C, the window is closed, and the virtual switch `holiday` is off.
    fn open_heater() -> DeviceDialog {
        let browser = Browser::start();
        // `--trust-clock` lets schedules run even if NTP has not confirmed the time.
        let server =
            Server::new().args("--name=house --gpio=simulated --trust-clock --bcrypt-cost=4");
        let config = DEVICES.to_owned() + &thermometer_config(&server, "room", "19");
        let server = server.config(&config).started();
        wait_for_value(&server, HEATER, "off");
        DeviceDialog::open(browser, server, "house/heater")
    }

    fn open(mut browser: Browser, server: Server, device: &str) -> DeviceDialog {
        browser.set_width(SMALL_PHONE);
        browser.open(&server, "");
        let mut dialog = DeviceDialog { browser, server };
        dialog.switch_to(device);
        dialog
    }

    /// Closes the current dialog, if any, and opens the dialog of this device.
    fn switch_to(&mut self, device: &str) {
        let button = element(&format!("[data-id='{device} details']"));
        self.browser.wait_until(&button);
        self.browser.eval(&format!("{TOP_DIALOG}?.close(); {button}.click()"));
    }

    /// Writes a key, as another client would.
    fn put(&self, key: &str, value: &str) {
        put(&self.server, key, value);
    }

    /// Taps the visible button or label that starts with this text, once no command is running.
    #[track_caller]
    fn tap(&mut self, text: &str) {
        // A hidden element has an `offsetWidth` of 0.
        // One evaluation finds and taps the target, so that the page cannot change in between.
        self.browser.wait_until(&format!(
            "(() => {{
                const target = [...{TOP_DIALOG}.querySelectorAll('button, label')]
                    .find(element => element.offsetWidth && element.innerText.startsWith({text:?}));
                if (!target || target.disabled) return false;
                if (document.querySelector('[aria-busy]')) return false;
                target.focus();
                target.click();
                return true;
            }})()"
        ));
    }

    /// Fills in the last field with this label.
    #[track_caller]
    fn fill(&mut self, label: &str, value: &str) {
        self.wait_for_text("label", label);
        self.browser.eval(&format!(
            "{{
                const labels = [...{TOP_DIALOG}.querySelectorAll('label')];
                const field = labels.findLast(label => label.innerText === {label:?}).control;
                field.value = {value:?};
                field.dispatchEvent(new Event('change', {{ bubbles: true }}));
            }}"
        ));
    }

    /// Waits until a visible element in the dialog contains `part`, and returns its whole text.
    /// Also asserts that the page has caused no errors.
    #[track_caller]
    fn wait_for_text(&mut self, selector: &str, part: &str) -> String {
        let visible_texts = format!(
            "[...{TOP_DIALOG}?.querySelectorAll({selector:?}) ?? []]
                .filter(element => element.offsetWidth && element.innerText)
                .map(element => element.innerText)"
        );
        let text = wait::until_ok(wait::TIMEOUT, || {
            let texts: Vec<String> =
                serde_json::from_value(self.browser.eval(&visible_texts)).unwrap();
            let found = texts.iter().find(|text| text.contains(part)).cloned();
            found.ok_or_else(|| format!("no {selector} contains {part:?}: {texts:?}"))
        });
        self.browser.assert_no_errors();
        text
    }

    /// Waits until the dialog shows an error, and returns it.
    #[track_caller]
    fn error(&mut self) -> String {
        self.wait_for_text(".error", "")
    }

    /// Waits until the dialog's form shows an error, and returns it.
    #[track_caller]
    fn form_error(&mut self) -> String {
        self.wait_for_text("form .error", "")
    }
}
