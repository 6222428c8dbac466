//! Tests that the web UI fits on phones and desktops, and that its controls are accessible.
//!
//! `start_kitchen` starts the real board `kitchen` with two simulated devices: a lamp on GPIO17,
//! which is off, and a button on GPIO27. The key `devices/BOARD/NAME/label` holds a device's
//! display name, or JSON with its room and whether it is a favourite. A device without a room is
//! listed under its board's name. `PHONE`, `DESKTOP` and the like are screen widths.

use serde_json::json;
use test_support::Server;
use test_support::server::free_address;

use super::browser::{Browser, DESKTOP, PHONE, SMALL_PHONE, TINY_PHONE, element, elements};
use super::fixtures::{KITCHEN_LAMP, put, start_as_kitchen, start_kitchen, thermometer_config};

/// How many pixels of the page are beyond the right edge of the screen.
const OVERFLOW: &str =
    "document.documentElement.scrollWidth - document.documentElement.clientWidth";

/// The HTML of each visible control that is smaller than 44 by 44 pixels, the usual minimum for
/// touch. A switch enlarges its touch area with an `::after` element.
const SMALL_CONTROLS: &str = "
    [...document.querySelectorAll('nav a, main a, main button, main input, main summary')]
        .filter(control => control.offsetWidth)
        .filter(control => {
            const after = getComputedStyle(control, '::after');
            const touchHeight = after.position === 'absolute' ? parseFloat(after.height) : 0;
            return control.offsetWidth < 44 || Math.max(control.offsetHeight, touchHeight) < 44;
        })
        .map(control => control.outerHTML)";

/// Switches to a section, and waits for a device, board, service or key.
fn show_section(browser: &mut Browser, section: &str) {
    browser.go_to(section);
    browser.wait_for("main .row, main .board, main .list li, main .tree li");
}

#[test]
#[ignore = "needs chromium"]
fn every_section_fits_the_screen_and_names_its_controls() {
    let mut browser = Browser::start();
    let server = start_kitchen();
    // A long key and value try to make the page wider than the screen.
    put(&server, &"long".repeat(60), &"value ".repeat(100));
    let service = json!({"addresses": ["127.0.0.1"], "port": free_address().port()});
    put(&server, "services/web/kitchen", &service.to_string());
    browser.open(&server, "");

    for (width, scheme) in
        [(DESKTOP, "light"), (PHONE, "light"), (PHONE, "dark"), (DESKTOP, "dark")]
    {
        browser.set_width(width);
        browser.set_color_scheme(scheme);
        for section in ["home", "boards", "services", "keys"] {
            show_section(&mut browser, section);
            assert_eq!(browser.eval(OVERFLOW), 0, "{section} at {width} px");

            // Four of the controls are the tabs.
            let controls = browser.controls();
            assert!(controls.len() > 4, "{section}: {controls:?}");
            for control in controls {
                assert!(!control.name.is_empty(), "{section}: a {} has no name", control.role);
            }
        }
    }
    browser.assert_no_errors();
}

#[test]
#[ignore = "needs chromium"]
fn phone_has_large_touch_targets_and_fits_text_of_twice_the_size() {
    let mut browser = Browser::start();
    let server = start_kitchen();
    put(&server, "a/b", "value");
    let port = free_address().port();
    let long_error = format!("http://localhost:{port}/{}: connection refused", "health".repeat(9));
    let service = json!({"port": port, "healthy": false, "error": long_error});
    put(&server, "services/web/kitchen", &service.to_string());
    browser.set_width(PHONE);
    browser.open(&server, "");

    for font_px in [16, 32] {
        browser.call("Page.setFontSizes", json!({"fontSizes": {"standard": font_px}}));
        browser.wait_until(&format!(
            "getComputedStyle(document.documentElement).fontSize === '{font_px}px'"
        ));

        // 612f is the key prefix `a/` in hexadecimal.
        for section in ["boards", "services", "keys", "keys/612f", "home"] {
            show_section(&mut browser, section);
            assert_eq!(browser.eval(OVERFLOW), 0, "{section} with {font_px} px text");
            assert_eq!(browser.eval(SMALL_CONTROLS), json!([]), "{section} with {font_px} px text");
        }

        browser.wait_for(KITCHEN_LAMP);
        let name = format!("{}.closest('li').querySelector('.name')", element(KITCHEN_LAMP));
        let name_height = browser.eval(&format!("{name}.offsetHeight")).as_u64().unwrap();
        assert!(name_height < 2 * font_px, "the lamp's name has more than one line");
    }
    browser.assert_no_errors();
}

#[test]
#[ignore = "needs chromium"]
fn long_sensor_name_leaves_the_value_visible_on_a_phone() {
    let mut browser = Browser::start();
    let server = Server::new();
    let config = thermometer_config(&server, "temp", "21");
    let server = start_as_kitchen(server.config(&config));
    browser.set_width(TINY_PHONE);
    browser.open(&server, "");

    let is_value_visible = format!(
        "{{
            const box = selector => document.querySelector(selector).getBoundingClientRect();
            const row = box('.sensor');
            const name = box('.sensor .name');
            const unit = box('.sensor .number small');
            name.right <= unit.left && unit.right <= row.right && row.right <= {TINY_PHONE}
        }}"
    );
    for name in [
        "Wohnzimmerfussbodenheizungsvorlauftemperatur",
        "Temperature behind the old freezer in the cellar",
    ] {
        put(&server, "devices/kitchen/temp/label", name);
        browser.wait_for_text(".sensor .name", name);
        browser.wait_for_text(".sensor .number", "21");
        assert_eq!(browser.eval(&is_value_visible), true, "{name}");
    }
}

// A favourite device is shown as a tile. A phone has the tiles at the top of the page, and a desktop
// has them in the list of rooms.
const TILE_AT_TOP: &str = "main > .tiles .tile";
const TILE_IN_LIST: &str = ".room .tile";

#[test]
#[ignore = "needs chromium"]
fn phone_hides_a_room_that_has_only_favourites() {
    let mut browser = Browser::start();
    let server = start_kitchen();
    put(&server, "devices/kitchen/GPIO17/label", r#"{"room":"Garden","favourite":true}"#);
    let rooms = format!("{}.map(heading => heading.innerText).join()", elements(".room h3"));

    browser.set_width(PHONE);
    browser.open(&server, "");
    // The lamp is the garden's only device, and has moved to the top. The button stays in Kitchen.
    browser.wait_until(&format!("{} && {rooms} === 'Kitchen'", element(TILE_AT_TOP)));

    browser.set_width(DESKTOP);
    browser.wait_until(&format!("{} && {rooms} === 'Garden,Kitchen'", element(TILE_IN_LIST)));
}

#[test]
#[ignore = "needs chromium"]
fn room_summary_counts_only_the_devices_shown_in_the_room() {
    let mut browser = Browser::start();
    let server = start_kitchen();
    put(&server, "devices/kitchen/GPIO17/label", r#"{"favourite":true}"#);
    put(&server, "devices/kitchen/GPIO17/set", "on");
    let summary = format!("{}.textContent", element(".room summary .muted"));

    browser.set_width(DESKTOP);
    browser.open(&server, "");
    browser.wait_until(&format!("{} && {summary} === '1 on'", element(TILE_IN_LIST)));

    // On a phone, the lamp's tile is outside the room, so the room has nothing that is on.
    browser.set_width(SMALL_PHONE);
    browser.wait_until(&format!("{} && {summary} === ''", element(TILE_AT_TOP)));
}
