//! Tests the dialog that edits a key, in the web UI's Keys section.
//!
//! `browser.text` waits until an element has text. `put` and `get` access the store directly, as
//! another client would.

use test_support::{Server, golden};

use super::browser::{Browser, Key, PHONE, element};
use super::fixtures::{get, put, wait_for_value};

const EDITOR: &str = "dialog textarea";
const SAVE_BUTTON: &str = "dialog .main";
const ERROR: &str = "dialog .error";

/// Opens the dialog of the only key, and waits until it shows this value.
fn open_editor(browser: &mut Browser, value: &str) {
    browser.click(".tree .key");
    browser.wait_until(&format!("{}.value === {value:?}", element(EDITOR)));
}

fn type_value(browser: &mut Browser, value: &str) {
    browser.eval(&format!("{}.value = {value:?}", element(EDITOR)));
}

#[test]
#[ignore = "needs chromium"]
fn saving_does_not_overwrite_a_change_by_another_client() {
    let mut browser = Browser::start();
    let server = Server::new().started();
    put(&server, "greeting", "hello");
    browser.open(&server, "keys");
    // The board's name appears once the event stream has started. The keys can appear earlier.
    browser.wait_for(".identity");

    // The dialog warns as soon as another client changes the key.
    open_editor(&mut browser, "hello");
    type_value(&mut browser, "mine");
    put(&server, "greeting", "theirs");
    let warning = browser.text(ERROR);
    golden::assert_message("warning", &warning);

    // Saving fails, and an error replaces the warning.
    browser.click(SAVE_BUTTON);
    browser.wait_until(&format!("!['', {warning:?}].includes({}.innerText)", element(ERROR)));
    assert_eq!(get(&server, "greeting").as_deref(), Some("theirs"));

    // Saving works in a new dialog, which starts from the other client's value.
    browser.press(Key::ESCAPE);
    browser.wait_for_count("dialog", 0);
    browser.wait_for_text(".tree .value", "theirs");
    open_editor(&mut browser, "theirs");
    type_value(&mut browser, "mine");
    browser.click(SAVE_BUTTON);
    assert_eq!(browser.wait_for_text(".tree .value", "mine"), "mine");
    browser.assert_no_errors();
}

#[test]
#[ignore = "needs chromium"]
fn long_key_is_shortened_so_that_its_dialog_fits_on_a_phone() {
    let mut browser = Browser::start();
    let server = Server::new().started();
    let key = "0123456789".repeat(50);
    put(&server, &key, "hello");
    browser.set_width(PHONE);
    browser.open(&server, "keys");

    // The key takes only a few lines, in the list and in the dialog's title.
    browser.wait_until(&format!("{}.offsetHeight < 100", element(".tree .key")));
    open_editor(&mut browser, "hello");
    assert_eq!(browser.eval(&format!("{}.offsetHeight < 100", element("dialog h2"))), true);

    let is_save_visible =
        format!("{}.getBoundingClientRect().bottom < innerHeight", element(SAVE_BUTTON));
    assert_eq!(browser.eval(&is_save_visible), true);

    // The details have the whole key.
    browser.click("dialog summary");
    assert_eq!(browser.text("dialog .copy code"), key);
}

#[test]
#[ignore = "needs chromium"]
fn broken_json_is_saved_only_after_a_warning() {
    let mut browser = Browser::start();
    let server = Server::new().started();
    put(&server, "config", "[]");
    browser.open(&server, "keys");
    browser.wait_for(".identity");
    open_editor(&mut browser, "[]");

    // A second click on the same button is no confirmation.
    type_value(&mut browser, "[1,,]");
    browser.click(SAVE_BUTTON);
    browser.click(SAVE_BUTTON);
    browser.wait_for_text(ERROR, "JSON");
    assert_eq!(get(&server, "config").as_deref(), Some("[]"));

    let save_anyway = format!("{SAVE_BUTTON} + button");
    assert_eq!(browser.text(&save_anyway), "Save anyway");
    browser.click(&save_anyway);
    wait_for_value(&server, "config", "[1,,]");

    // The stored value is not JSON now, so the next edit needs no confirmation.
    browser.wait_for_count("dialog", 0);
    browser.wait_for_text(".tree .value", "[1,,]");
    open_editor(&mut browser, "[1,,]");
    type_value(&mut browser, "text");
    browser.click(SAVE_BUTTON);
    wait_for_value(&server, "config", "text");
    browser.assert_no_errors();
}

#[test]
#[ignore = "needs chromium"]
fn editor_changes_only_what_the_user_has_edited() {
    let mut browser = Browser::start();
    let server = Server::new().started();
    let numbers = r#"{"id":12345678901234567890,"version":1.10,"size":1e3,"on":false}"#;
    let lines = "a=1\r\nb=2";

    for (value, shown, saved) in [
        (numbers, numbers.to_owned(), numbers.replace("false", "true")),
        (lines, lines.replace('\r', ""), lines.to_owned()),
    ] {
        put(&server, "config", value);
        browser.open_url(&format!("http://{}/?{}#keys", server.address(), value.len()));
        browser.wait_for(".identity");
        open_editor(&mut browser, &shown);

        type_value(&mut browser, &shown.replace("false", "true"));
        browser.click(SAVE_BUTTON);
        browser.wait_for_text("#toast", "Saved");
        assert_eq!(get(&server, "config"), Some(saved));
    }
}
