//! Tests the web UI's device list and search with the devices of 50 boards. These boards are fakes,
//! which exist only as keys. The list has one room for each board.
//!
//! `start_kitchen` starts the real board `kitchen` with two simulated devices: a lamp on GPIO17,
//! which is off, and a button on GPIO27. `list_devices` writes the key in which a fake board lists
//! its devices, and `devices/BOARD/NAME/info` holds a device's status.

use serde_json::json;
use test_support::server::free_address;
use test_support::{Server, golden};

use super::browser::{Browser, Key, PHONE, element, elements};
use super::fixtures::{KITCHEN_LAMP, list_devices, put, start_kitchen};

const FAKE_BOARDS: usize = 50;

const SEARCH_FIELD: &str = "main input[type=search]";
const SEARCH_SUMMARY: &str = "main .filter p";

/// Adds the boards `Küche-1` to `Küche-50`, each with a lamp and a service. The status of each lamp
/// is padded with `padding_bytes` spaces, in its field `time`.
fn add_fake_boards(server: &Server, padding_bytes: usize) {
    let padding = " ".repeat(padding_bytes);
    let lamp = json!({"state": "off", "direction": "output", "line": "GPIO17", "time": padding});
    let service = json!({"addresses": ["127.0.0.1"], "port": free_address().port()});

    for number in 1..=FAKE_BOARDS {
        let board = format!("Küche-{number}");
        list_devices(server, &board, &["lamp"], "GPIO17");
        put(server, &format!("devices/{board}/lamp/info"), &lamp.to_string());
        put(server, &format!("services/ssh/{board}"), &service.to_string());
    }
}

/// Replaces the text in the focused search field.
fn search(browser: &mut Browser, query: &str) {
    browser.eval("document.activeElement.select()");
    browser.call("Input.insertText", json!({"text": query}));
}

/// Waits until the list shows only one device, and it is in this room.
fn wait_for_only_result(browser: &mut Browser, room: &str) {
    let rooms = format!(
        "{}.map(row => row.closest('.room').querySelector('h3').innerText)",
        elements(".row")
    );
    browser.wait_until(&format!("{rooms}.join() === '{room}'"));

    // The real board has two devices.
    browser.wait_until(&format!("{}.innerText === '1 of 52 devices'", element(SEARCH_SUMMARY)));
}

#[test]
#[ignore = "needs chromium"]
fn search_finds_a_device_among_fifty_boards() {
    let mut browser = Browser::start();
    let server = start_kitchen();
    add_fake_boards(&server, 0);
    browser.set_width(PHONE);
    browser.open(&server, "");

    // The whole list, with the room of `kitchen`, needs little scrolling.
    browser.wait_for_count(".room", FAKE_BOARDS + 1);
    let screens = browser.eval("document.documentElement.scrollHeight / innerHeight");
    assert!(screens.as_f64().unwrap() < 5.0, "{screens} screens");

    // The search ignores case and accents, and every word must match.
    browser.focus(SEARCH_FIELD);
    search(&mut browser, "KUCHE-7 lamp");
    wait_for_only_result(&mut browser, "Küche-7");
    // Words match as substrings: `küche-1` matches eleven boards, and `-12` only one of them.
    search(&mut browser, "küche-1 gpio17 -12");
    wait_for_only_result(&mut browser, "Küche-12");
    search(&mut browser, "kitchen/gpio17");
    wait_for_only_result(&mut browser, "Kitchen");

    // A change by another client appears, and does not disturb the search.
    put(&server, "devices/kitchen/GPIO17/set", "on");
    browser.wait_for(&format!("{KITCHEN_LAMP}[aria-checked=true]"));
    wait_for_only_result(&mut browser, "Kitchen");
    assert!(browser.has_focus(SEARCH_FIELD));
    assert_eq!(browser.eval("document.activeElement.value"), "kitchen/gpio17");

    search(&mut browser, "nowhere");
    golden::assert_message("no devices", &browser.wait_for_text(SEARCH_SUMMARY, "nowhere"));
    assert_eq!(browser.count(".row"), 0);

    // Escape clears the search.
    browser.press(Key::ESCAPE);
    browser.wait_for_count(".room", FAKE_BOARDS + 1);
    browser.assert_no_errors();
}

#[test]
#[ignore = "needs chromium"]
fn key_search_reports_that_nothing_matches() {
    let mut browser = Browser::start();
    let server = Server::new().started();
    add_fake_boards(&server, 0);
    browser.open(&server, "keys");
    browser.wait_for(".tree a.key");

    browser.focus(SEARCH_FIELD);
    search(&mut browser, "nowhere");

    golden::assert_message("no keys", &browser.wait_for_text("main [role=status]", "nowhere"));
    browser.assert_no_errors();
}

/// Records the smallest number of rooms that the device list shows, in `window.fewestRooms`.
const TRACK_FEWEST_ROOMS: &str = "
    window.fewestRooms = Infinity;
    new MutationObserver(() => {
        const count = document.querySelectorAll('.room').length;
        if (count) window.fewestRooms = Math.min(window.fewestRooms, count);
    }).observe(document.querySelector('main'), { childList: true, subtree: true });";

#[test]
#[ignore = "needs chromium"]
fn no_board_disappears_while_a_long_device_list_is_reloaded() {
    let mut browser = Browser::start();
    let server = Server::new().started();
    // With this padding, the server sends the device list in several parts.
    add_fake_boards(&server, 4000);
    browser.open(&server, "");
    browser.wait_for_count(".room", FAKE_BOARDS);

    // Returning from another section loads the list again.
    browser.go_to("boards");
    browser.wait_for("main .board");
    browser.eval(TRACK_FEWEST_ROOMS);
    browser.go_to("home");
    browser.wait_for_count(".room", FAKE_BOARDS);

    // Once a later change has appeared, all parts have arrived.
    let lamp = json!({"state": "on", "direction": "output", "line": "GPIO17"});
    put(&server, "devices/Küche-50/lamp/info", &lamp.to_string());
    browser.wait_for(".row[data-appearance=on]");

    // The page must never have shown only the first parts of the list.
    assert_eq!(browser.eval("window.fewestRooms"), FAKE_BOARDS);
}
