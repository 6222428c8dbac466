//! Tests the dialog that edits a key, in the web UI's Keys section.
//!
//! `browser.text` waits until an element has text. `put` and `get` access the store directly, as
//! another client would.

use serde_json::json;
use test_support::{Server, assert_contains, golden};

use super::browser::{Browser, DESKTOP, Key, PHONE, Point, button, element, elements};
use super::fixtures::{delete, get, put, send, wait_for_value};

const EDITOR: &str = "dialog textarea";
const SAVE_BUTTON: &str = "dialog .main";
const ERROR: &str = "dialog .error";

/// Opens the dialog of the only key, and waits until it shows this value.
fn open_editor(browser: &mut Browser, value: &str) {
    browser.click(".tree .key");
    browser.wait_until(&format!("{}.value === {value:?}", element(EDITOR)));
}

fn type_value(browser: &mut Browser, value: &str) {
    browser.type_text(EDITOR, value);
}

/// Starts a server with the key `config`, and opens that key on a phone.
fn open_config(value: &str) -> (Browser, Server) {
    let mut browser = Browser::start();
    let server = Server::new().started();
    put(&server, "config", value);
    browser.set_width(PHONE);
    browser.open(&server, "keys");
    open_editor(&mut browser, &value.replace("\r\n", "\n").replace('\r', "\n"));
    (browser, server)
}

#[test]
#[ignore = "needs chromium"]
fn conflict_keeps_the_draft_and_the_change_of_another_client() {
    let (mut browser, server) = open_config("hello");

    // The dialog warns as soon as another client changes the key, and shows both texts.
    type_value(&mut browser, "mine");
    put(&server, "config", "theirs");
    golden::assert_message("warning", &browser.text(ERROR));
    browser.wait_for_text("dialog", "The new value\ntheirs");

    browser.intercept("/page/change", false);
    browser.click(SAVE_BUTTON);
    assert_eq!(browser.eval("sent.length"), 0);

    delete(&server, "config");
    browser.wait_for_text(ERROR, "was deleted");
    browser.click_button("Save anyway");
    wait_for_value(&server, "config", "mine");
    browser.assert_no_errors();
}

#[test]
#[ignore = "needs chromium"]
fn draft_stays_until_it_is_saved_or_discarded() {
    let (mut browser, server) = open_config("stored");
    put(&server, "other", "second");
    type_value(&mut browser, "draft");

    browser.tap(Point { x: 5.0, y: 5.0 });
    assert_eq!(browser.count("dialog[open]"), 1);
    browser.press(Key::ESCAPE);
    browser.wait_for_text(".tree", "unsaved");

    let text = format!("{}.value", element(".view textarea"));
    browser.set_width(DESKTOP);
    browser.click(".key[title=other]");
    browser.wait_until(&format!("{text} === 'second'"));
    browser.go_to("boards");
    browser.wait_for(".board");
    browser.go_to("keys");
    browser.click(".key[title=config]");
    browser.wait_until(&format!("{text} === 'draft'"));

    browser.click_button("Discard my changes");
    browser.wait_until(&format!("{text} === 'stored'"));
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
fn editor_saves_the_bytes_that_the_user_has_not_touched() {
    // Each case has the stored value, the edited text, and the value that is saved.
    for (stored, edited, saved) in [
        (r#"{"id":1.10,"on":false}"#, r#"{"id":1.10,"on":true}"#, r#"{"id":1.10,"on":true}"#),
        (r#"{"a":[1,2]}"#, r#"{"a":[1,3]}"#, r#"{"a":[1,3]}"#),
        ("a=1\r\nb=2\r\n", "a=9\nnew\nb=2\n", "a=9\r\nnew\r\nb=2\r\n"),
        ("\u{feff}a\r\nb\nc\rd\ne", "\u{feff}A\nb\nc\nd\nE", "\u{feff}A\r\nb\nc\rd\nE"),
    ] {
        let (mut browser, server) = open_config(stored);

        type_value(&mut browser, edited);
        browser.click(SAVE_BUTTON);

        browser.wait_for_text("#toast", "Saved");
        assert_eq!(get(&server, "config").as_deref(), Some(saved));
    }
}

/// Compares random texts with few different words, so that many of them match.
const CHECK_DIFFS: &str = r"
    import('/page/diff.js').then(({ applyEdit, asShown, diff }) => {
        let seed = 1;
        const random = (limit) => (seed = (seed * 48271) % 2147483647) % limit;
        const words = ['a', 'b', ' ', ',', '\n', '\r\n', '😀'];
        const text = () => Array.from({ length: random(12) }, () => words[random(7)]).join('');

        const isRight = ([before, after]) => {
            const parts = diff(before, after);
            return parts.map(part => part.before).join('') === before
                && parts.map(part => part.after).join('') === after
                && parts.every(part => !part.isSame || part.before === part.after)
                && asShown(applyEdit(before, asShown(after))) === asShown(after)
                && applyEdit(before, asShown(before)) === before;
        };
        const pairs = Array.from({ length: 5000 }, () => [text(), text()]);
        pairs.push(['a '.repeat(30000), 'b,'.repeat(30000)]);
        return pairs.filter(pair => !isRight(pair)).slice(0, 3);
    })";

#[test]
#[ignore = "needs chromium"]
fn comparison_loses_nothing_of_either_text() {
    let (mut browser, _server) = open_config("");

    assert_eq!(browser.eval(CHECK_DIFFS), json!([]));
}

#[test]
#[ignore = "needs chromium"]
fn history_shows_each_value_in_full_with_what_changed() {
    let value = |port: u32| json!({"note": "word ".repeat(50), "port": port}).to_string();
    let (mut browser, server) = open_config(&value(5432));
    put(&server, "config", &value(5433));
    put(&server, "config", &value(5434));

    browser.wait_for_count(".versions code", 2);
    let versions = elements(".versions code");
    let is_whole = "code => code.scrollHeight <= code.clientHeight && code.textContent";
    assert_eq!(
        browser.eval(&format!("{versions}.map({is_whole})")),
        json!([value(5433), value(5432)])
    );
    assert_eq!(browser.text(".versions mark"), "5433");
    assert_contains(&browser.text(".versions li"), "“5433” became “5434”");
}

#[test]
#[ignore = "needs chromium"]
fn deletion_has_an_undo_or_asks_first() {
    let (mut browser, server) = open_config("text");
    browser.click_button("Delete");
    browser.wait_for_count(".key", 0);
    browser.click_button("Undo");
    wait_for_value(&server, "config", "text");

    for (path, value) in [("/kv/config", "binary\0"), ("/kv/config?ttl=1h", "leased")] {
        assert_eq!(send(&server, "PUT", path, value).status, 200);
        browser.wait_for_text(".tree .value", &value[..6]);
        browser.click(".tree .key");
        browser.intercept("/page/delete", false);

        // A double tap does not answer the question.
        let delete_button = browser.center_of(&button("Delete"));
        browser.double_tap(delete_button, &element("dialog form"), Some(&button("Delete")));
        assert_eq!(browser.eval("sent.length"), 0);

        browser.click_button("Delete");
        browser.wait_for_count("dialog, .key", 0);
        assert_eq!(get(&server, "config"), None);
    }
}

#[test]
#[ignore = "needs chromium"]
fn deleting_a_key_that_has_just_changed_asks_first() {
    let (mut browser, server) = open_config("seen");
    browser.intercept("/page/delete", true);
    browser.click_button("Delete");
    put(&server, "config", "unseen");
    browser.eval("release()");
    browser.wait_for("dialog form");

    put(&server, "config", "latest");
    browser.click_button("Delete");
    browser.wait_for_count("dialog, .key", 0);

    browser.click_button("Undo");
    wait_for_value(&server, "config", "latest");
}

#[test]
#[ignore = "needs chromium"]
fn saving_never_fails_silently_if_the_same_value_was_written_again() {
    let (mut browser, server) = open_config("same");
    type_value(&mut browser, "mine");
    browser.intercept("/page/change", true);
    browser.click(SAVE_BUTTON);
    put(&server, "config", "same");
    browser.eval("release()");

    browser.click("dialog form .main");

    wait_for_value(&server, "config", "mine");
}

#[test]
#[ignore = "needs chromium"]
fn refused_save_gives_its_cause_in_plain_words() {
    let (mut browser, server) = open_config("small");
    type_value(&mut browser, &"x".repeat(500_000));
    browser.click(SAVE_BUTTON);
    golden::assert_message("too large", &browser.text(ERROR));

    let alarm = json!({"action": "ACTIVATE", "alarm": "NOSPACE", "memberID": "1"});
    assert_eq!(send(&server, "POST", "/v3/maintenance/alarm", &alarm.to_string()).status, 200);
    type_value(&mut browser, "short");
    browser.click(SAVE_BUTTON);
    let error = browser.wait_for_text(ERROR, "space");

    assert!(error.starts_with("Database space exceeded") && !error.contains('`'), "{error}");
    assert_eq!(browser.eval(&format!("{}.value", element(EDITOR))), "short");
}
