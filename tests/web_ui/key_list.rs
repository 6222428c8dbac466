//! Tests the list of keys in the web UI's Keys section, and the controls that each client gets.

use serde_json::{Value, json};
use test_support::Server;
use test_support::client::b64;

use super::browser::{Browser, DESKTOP, Key, button, element, elements};
use super::fixtures::{KITCHEN_LAMP, enable_auth, post, put, start_as_kitchen};
use super::login::{create_token, log_in};

const SEARCH_FIELD: &str = "main input[type=search]";
const EDITOR: &str = ".view textarea";

fn open_on_desktop(server: &Server) -> Browser {
    let mut browser = Browser::start();
    browser.set_width(DESKTOP);
    browser.open(server, "keys");
    browser
}

#[track_caller]
fn wait_for_names(browser: &mut Browser, names: &str) {
    let shown = format!("{}.map(name => name.innerText).join(' ')", elements(".tree .name"));
    browser.wait_until(&format!("{shown} === {names:?}"));
}

#[track_caller]
fn select(browser: &mut Browser, key: &str, value: &str) {
    browser.click(&format!(".key[title='{key}']"));
    browser.wait_until(&format!("{}.value === {value:?}", element(EDITOR)));
}

#[test]
#[ignore = "needs chromium"]
fn editor_is_in_the_window_for_every_key_of_a_long_list() {
    let server = Server::new().started();
    for number in 1..=80 {
        put(&server, &format!("key{number:02}"), &number.to_string());
    }
    let mut browser = open_on_desktop(&server);

    for number in [61, 80, 1] {
        let row = browser.center_of(&element(&format!(".key[title=key{number:02}]")));
        browser.tap(row);
        browser.wait_until(&format!("{}.value === '{number}'", element(EDITOR)));

        let bounds = format!("{}.getBoundingClientRect()", element(EDITOR));
        let is_visible = format!("{bounds}.top >= 0 && {bounds}.bottom <= innerHeight");
        assert_eq!(browser.eval(&is_visible), true, "key {number}");
    }
}

#[test]
#[ignore = "needs chromium"]
fn keyboard_reaches_the_editor_without_passing_the_other_keys() {
    let server = Server::new().started();
    put(&server, "first", "1");
    put(&server, "second", "2");
    let mut browser = open_on_desktop(&server);
    wait_for_names(&mut browser, "first second");

    browser.focus(".key[title=first]");
    browser.press(Key::ENTER);
    browser.wait_until(&format!("{}.value === '1'", element(EDITOR)));
    browser.press(Key::TAB);

    assert!(browser.has_focus(EDITOR));
}

#[test]
#[ignore = "needs chromium"]
fn change_in_a_folder_loses_neither_a_click_nor_the_focus() {
    let server = Server::new().started();
    put(&server, "busy", "first");
    put(&server, "folder/key", "");
    let mut browser = open_on_desktop(&server);

    let row = browser.center_of(&element("button.key"));
    browser.mouse("mousePressed", row);
    put(&server, "busy", "second");
    browser.wait_for_text("button.key", "second");
    browser.mouse("mouseReleased", row);
    browser.wait_for(EDITOR);

    browser.focus("a.key");
    put(&server, "another", "");
    browser.wait_for_count(".key", 3);
    assert!(browser.has_focus("a.key"));
}

#[test]
#[ignore = "needs chromium"]
fn search_continues_after_saving_and_deleting() {
    let server = Server::new().started();
    for key in ["a/port", "b/port", "other"] {
        put(&server, key, "80");
    }
    let mut browser = open_on_desktop(&server);
    browser.type_text(SEARCH_FIELD, "port");
    wait_for_names(&mut browser, "a/port b/port");

    select(&mut browser, "a/port", "80");
    browser.type_text(EDITOR, "81");
    browser.click_button("Save");
    browser.wait_for_text(".versions", "80");
    wait_for_names(&mut browser, "a/port b/port");

    browser.click_button("Delete");
    wait_for_names(&mut browser, "b/port");
    browser.assert_no_errors();
}

#[test]
#[ignore = "needs chromium"]
fn results_show_the_part_of_the_name_that_differs() {
    let server = Server::new().started();
    for length in [30, 200] {
        for room in ["attic", "cellar"] {
            put(&server, &format!("{0}/{room}/{0}", "x".repeat(length)), "");
        }
    }
    let mut browser = open_on_desktop(&server);

    browser.type_text(SEARCH_FIELD, "xxx");

    let rooms = "name => name.innerText.match(/attic|cellar/)";
    let shown = format!("{}.map({rooms}).join()", elements("button.key .name"));
    browser.wait_until(&format!("{shown} === 'attic,cellar,attic,cellar'"));
}

/// Loads the page again, directly at the Keys section.
fn reload_keys(browser: &mut Browser, server: &Server) {
    browser.open_url(&format!("http://{}/?reloaded#keys", server.address()));
}

fn has_button(browser: &mut Browser, text: &str) -> bool {
    browser.eval(&format!("Boolean({})", button(text))) == true
}

#[test]
#[ignore = "needs chromium"]
fn token_gets_whole_names_and_only_the_controls_that_it_may_use() {
    let server = Server::new().args("--bcrypt-cost=4").started();
    for key in ["app/port", "apple", "secret"] {
        put(&server, key, "1");
    }
    let tokens = [("reader", false), ("writer", true)].map(|(name, may_write)| {
        let request = json!({"name": name, "prefix": b64(b"app"), "readOnly": !may_write});
        (name, create_token(&server, request), may_write)
    });
    enable_auth(&server);
    let mut browser = open_on_desktop(&server);

    for (name, token, may_write) in tokens {
        log_in(&mut browser, &server, name, &token);
        reload_keys(&mut browser, &server);
        browser.wait_for_count(".key", 2);
        assert_eq!(has_button(&mut browser, "New"), may_write, "{name}");

        wait_for_names(&mut browser, "app/ apple");
        select(&mut browser, "apple", "1");
        assert_eq!(has_button(&mut browser, "Save"), may_write, "{name}");
    }
}

fn permission(kind: &str, prefix: &str) -> Value {
    let end = test_support::client::prefix_end(prefix.as_bytes());
    let permission =
        json!({"permType": kind, "key": b64(prefix.as_bytes()), "range_end": b64(&end)});
    json!({"name": "staff", "perm": permission})
}

#[test]
#[ignore = "needs chromium"]
fn controls_of_a_user_follow_the_roles() {
    let server = start_as_kitchen(Server::new().args("--bcrypt-cost=4"));
    for key in ["app/port", "secret"] {
        put(&server, key, "1");
    }
    post(&server, "/v3/auth/user/add", &json!({"name": "anna", "password": "a"}));
    post(&server, "/v3/auth/role/add", &json!({"name": "staff"}));
    post(&server, "/v3/auth/user/grant", &json!({"user": "anna", "role": "staff"}));
    post(&server, "/v3/auth/role/grant", &permission("READ", "devices/"));
    post(&server, "/v3/auth/role/grant", &permission("READ", "app/"));
    enable_auth(&server);
    let mut browser = open_on_desktop(&server);
    log_in(&mut browser, &server, "anna", &json!({"user": "anna", "password": "a"}));
    browser.wait_for(KITCHEN_LAMP);
    assert_eq!(browser.count(&format!("{KITCHEN_LAMP}:disabled")), 1);

    browser.go_to("keys");
    wait_for_names(&mut browser, "app/ devices/");
    browser.click("a.key");
    select(&mut browser, "port", "1");
    assert!(!has_button(&mut browser, "Save") && !has_button(&mut browser, "New"));

    // A new permission needs no reload.
    let root = server.cli().env("SOLDER_USER", "root:r");
    root.ok("role grant-permission staff readwrite app/ --prefix");
    browser.wait_until(&format!("{} && {}", button("Save"), button("New")));

    root.ok("role revoke-permission staff app/ --prefix");
    browser.wait_until(&format!("{}.value === '' && !{}", element(EDITOR), button("Save")));
    browser.go_to("keys");
    wait_for_names(&mut browser, "kitchen kitchen/");
    root.ok("role grant-permission staff read secret --prefix");
    wait_for_names(&mut browser, "devices/ secret");
}
