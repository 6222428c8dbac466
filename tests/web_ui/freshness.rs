//! Tests that the web UI never shows old data as current.
//!
//! Whatever happens to a view's subject, to the tab or to a board, the view shows the truth or says
//! that it does not know, within [`DEADLINE`].

use std::fs;
use std::time::Duration;

use serde_json::json;
use test_support::{Cluster, Server, wait};

use super::browser::{Browser, DESKTOP, Key, PHONE, TOP_DIALOG, element};
use super::fixtures::{KITCHEN_LAMP, delete, post, put, send, start_kitchen};
use crate::devices::fixture::set_config;

const DEADLINE: Duration = Duration::from_secs(5);

/// The labels of the enabled controls that could change something.
const ACTING_CONTROLS: &str = "
    [...scope.querySelectorAll('button:enabled, input[type=range]:enabled')]
        .filter(control => control.offsetWidth)
        .filter(control => !control.matches('.close, .caption, .command, .key'))
        .map(control => control.ariaLabel ?? control.innerText)
        .filter(label => !/^(Copy|Details|Show |Day|Week|Add a condition)/.test(label))";

/// Evaluates `condition` with the variables `scope`, which is the top dialog or else the page, and
/// `text`, which has its text and the values of its fields.
fn in_view(condition: &str) -> String {
    format!(
        "((scope = {TOP_DIALOG} ?? document.querySelector('#page')) => {{
            const values = [...scope.querySelectorAll('input, textarea')].map(it => it.value);
            const text = [scope.innerText, ...values].join(' ');
            return ({condition});
        }})()"
    )
}

fn shows(text: &str) -> String {
    in_view(&format!("text.includes({text:?})"))
}

fn is_outdated() -> String {
    in_view(&format!("text.includes('Showing data from') && {ACTING_CONTROLS}.length === 0"))
}

/// Waits without a deadline, because the boards may have to elect a leader first.
fn wait_for_recovery(browser: &mut Browser) {
    browser.wait_until(&in_view("!/Showing data from|cut off|No quorum|offline/.test(text)"));
}

/// Opens a section and taps the elements in `path`.
fn open_view(browser: &mut Browser, section: &str, path: &[&str]) {
    browser.eval("document.querySelectorAll('dialog').forEach(dialog => dialog.close())");
    browser.go_to(section);
    browser.wait_for(&format!("main.{section}"));
    for step in path {
        if step.starts_with(['.', '[']) { browser.click(step) } else { browser.click_button(step) }
    }
    wait_for_recovery(browser);
}

/// Changes the view's subject twice, hides the tab, and freezes the server. `change` gets a number
/// for a new value, and returns a text that the view must then show.
fn check_view(browser: &mut Browser, server: &Server, change: &dyn Fn(u32) -> String) {
    let expected = change(1);
    browser.wait_within(DEADLINE, &shows(&expected));

    // The frozen server cannot update the tab, so it must be marked from the start.
    browser.set_hidden(true);
    let expected = change(2);
    server.pause();
    browser.set_hidden(false);
    assert_eq!(browser.eval(&is_outdated()), true, "{}", browser.eval(&in_view("text")));
    server.resume();
    browser.wait_within(DEADLINE, &shows(&expected));
    wait_for_recovery(browser);

    server.pause();
    browser.wait_within(DEADLINE, &is_outdated());
    server.resume();
    wait_for_recovery(browser);
    browser.assert_no_errors();
}

/// Starts three boards. `m1` has a lamp with a rule, a thermometer and a service.
fn start_three_boards() -> Cluster {
    let mut cluster = Cluster::named(&["m0", "m1", "m2"]);
    let subject = cluster.server_mut("m1");
    let degrees = subject.path("degrees");
    fs::write(&degrees, "4.7").unwrap();
    let config = format!(
        "gpio = 'simulated'
        [devices]
        lamp = {{ line = 'GPIO17', direction = 'output' }}
        temp = {{ sensor = {degrees:?}, unit = '°C', interval = '1s' }}"
    );
    set_config(subject, &config);

    let cluster = cluster.bootstrap();
    cluster.cli("m0").retry("gpio rule m1/lamp cold --while 'm1/temp below 0'");
    register(&cluster, "first");
    cluster
}

fn register(cluster: &Cluster, note: &str) {
    let definition = json!({"port": 81, "check": "off", "tags": [note], "meta": {"note": note}});
    wait::until("the service is registered", || {
        send(cluster.server("m1"), "PUT", "/services/web", &definition.to_string()).status == 200
    });
}

/// Each change stores a number that no earlier change has stored, and returns its text in the view.
type Change = fn(&Cluster, u32) -> String;

fn change_name(cluster: &Cluster, number: u32) -> String {
    let name = format!("Lamp{number}");
    cluster.cli("m2").retry(["put", "devices/m1/lamp/label", &name]);
    name
}

fn change_reading(cluster: &Cluster, number: u32) -> String {
    fs::write(cluster.server("m1").path("degrees"), format!("{number}.5")).unwrap();
    format!("Now {number}.5 °C")
}

fn change_rule(cluster: &Cluster, number: u32) -> String {
    let rule = format!("on while m1/temp below -{number}");
    cluster.cli("m2").retry(["put", "devices/m1/lamp/rule/cold", &rule]);
    format!("below −{number} °C")
}

fn change_service(cluster: &Cluster, number: u32) -> String {
    let note = format!("note{number}");
    register(cluster, &note);
    note
}

/// For a view whose subject can only go offline.
fn change_nothing(_: &Cluster, _: u32) -> String {
    String::new()
}

fn check_views_of_another_board(browser: &mut Browser) {
    const LAMP: &str = "[data-id='m1/lamp details']";
    let mut cluster = start_three_boards();
    let board = format!("[data-id='{:x}']", cluster.id("m1"));
    browser.open(cluster.server("m0"), "home");

    // The last field is what the view says once `m1` is dead.
    let views: [(&str, &[&str], Change, &str); 11] = [
        ("home", &[], change_name, "Last known"),
        ("home", &[LAMP], change_rule, "Last known"),
        ("home", &["[data-id='m1/temp details']"], change_reading, "Last known"),
        ("home", &[LAMP, "Name and room"], change_name, "m1 is offline"),
        ("home", &[LAMP, "Start a timer"], change_nothing, "m1 is offline"),
        ("home", &[LAMP, "Edit"], change_rule, "m1 is offline"),
        ("home", &[LAMP, "Remove"], change_rule, "m1 is offline"),
        ("boards", &[], change_nothing, "Offline"),
        ("boards", &[&board], change_nothing, "Offline"),
        ("services", &[], change_service, "m1 is offline"),
        ("services", &["Details"], change_service, "m1 is offline"),
    ];
    for (index, (section, path, change, when_dead)) in (1..).zip(views) {
        println!("{section} {path:?}");
        open_view(browser, section, path);
        check_view(browser, cluster.server("m0"), &|step| change(&cluster, 10 * index + step));

        cluster.kill("m1");
        browser.wait_within(DEADLINE, &shows(when_dead));
        cluster.spawn("m1");
        cluster.cli("m0").retry("gpio get m1/lamp");
        wait_for_recovery(browser);
    }
}

/// Keys, tokens and invitations belong to no board.
fn check_views_of_the_store(browser: &mut Browser) {
    let server = Server::new().started();
    put(&server, "config", "first");
    browser.open(&server, "keys");

    let change_key = |name: &str, step| {
        put(&server, "config", &format!("{name}{step}"));
        format!("{name}{step}")
    };
    open_view(browser, "keys", &[]);
    check_view(browser, &server, &|step| change_key("list", step));
    for (width, name) in [(PHONE, "dialog"), (DESKTOP, "panel")] {
        browser.set_width(width);
        open_view(browser, "keys", &[".key"]);
        check_view(browser, &server, &|step| change_key(name, step));
        browser.wait_until(&format!("{}.value === '{name}2'", element("textarea")));
    }

    browser.type_text("[type=search]", "match");
    check_view(browser, &server, &|step| {
        put(&server, &format!("elsewhere/match{step}"), "");
        format!("elsewhere/match{step}")
    });
    open_view(browser, "keys", &["New"]);
    check_view(browser, &server, &|_| String::new());

    open_view(browser, "boards", &[]);
    check_view(browser, &server, &|step| {
        server.cli().retry(format!("access new guest{step}").as_str());
        format!("guest{step}")
    });

    let revoke = |name: &str| {
        server.cli().retry(["access", "revoke", name]);
        "was revoked".to_owned()
    };
    open_view(browser, "boards", &["[aria-label='Revoke guest1']"]);
    check_view(browser, &server, &|_| revoke("guest1"));
    open_view(browser, "boards", &["Add", "Show QR code"]);
    browser.wait_for("dialog .qr");
    check_view(browser, &server, &|_| revoke("phone"));

    open_view(browser, "boards", &["Add a board"]);
    browser.wait_until(&shows("Waiting for the new board"));
    let id = post(&server, "/v3/cluster/invite/list", &json!({}))["invites"][0]["id"].take();
    check_view(browser, &server, &|step| {
        if step == 1 {
            post(&server, "/v3/cluster/invite/revoke", &json!({"id": id}));
        }
        "used or revoked".to_owned()
    });
}

#[test]
#[ignore = "needs chromium"]
fn every_view_shows_the_truth_or_says_that_it_does_not_know() {
    let mut browser = Browser::start();
    check_views_of_another_board(&mut browser);
    check_views_of_the_store(&mut browser);
}

#[test]
#[ignore = "needs chromium"]
fn keys_that_change_during_a_reconnect_are_loaded_again() {
    let mut browser = Browser::start();
    let mut server = Server::new().started();
    put(&server, "a", "old");
    put(&server, "b", "doomed");
    browser.set_width(DESKTOP);
    browser.open(&server, "keys");
    browser.click(".key");
    browser.wait_until(&format!("{}.value === 'old'", element("textarea")));

    // The page cannot reconnect until the writes are done.
    browser.call("Network.enable", json!({}));
    browser.call("Network.setBlockedURLs", json!({"urls": ["*/page/events*"]}));
    server.kill();
    server.start();
    put(&server, "a", "new");
    delete(&server, "b");
    browser.call("Network.setBlockedURLs", json!({"urls": []}));

    browser.wait_until(&format!("{}.value === 'new'", element("textarea")));
    browser.wait_for_count(".key", 1);
}

#[test]
#[ignore = "needs chromium"]
fn board_without_a_quorum_marks_its_data_but_switches_its_devices() {
    let mut browser = Browser::start();
    let mut cluster = start_three_boards();
    cluster.put("m1", "config", "value");
    cluster.put("m1", "services/db/nas", r#"{"addresses": ["127.0.0.3"], "healthy": false}"#);
    browser.set_width(DESKTOP);
    browser.open(cluster.server("m1"), "keys");
    browser.click(".key[title=config]");
    browser.wait_until(&format!("{}.value === 'value'", element("textarea")));

    cluster.kill("m0");
    cluster.kill("m2");
    browser.wait_until(&shows("m1 is cut off"));
    browser.wait_until(&in_view(&format!("{ACTING_CONTROLS}.length === 0")));

    // The board cannot learn that a service has recovered.
    browser.go_to("services");
    browser.wait_until(&shows("Last known: Down on nas"));

    browser.go_to("home");
    browser.click("[data-id='m1/lamp details']");
    browser.click_button("Keep on");
    browser.wait_for("dialog [aria-checked=true]");
}

#[test]
#[ignore = "needs chromium"]
fn going_back_closes_a_dialog_unless_it_has_a_draft() {
    let mut browser = Browser::start();
    let server = start_kitchen();
    browser.open(&server, "boards");

    for has_draft in [false, true] {
        browser.go_to("home");
        browser.click("[data-id='kitchen/GPIO17 details']");
        if has_draft {
            browser.click_button("Add a rule");
            browser.type_text("dialog form input", "draft");
        }

        browser.eval("history.back()");
        browser.wait_for("main.boards");
        browser.wait_for_count("dialog", has_draft.into());
    }

    browser.press(Key::ESCAPE);
    browser.go_to("home");
    browser.wait_for(&format!("{KITCHEN_LAMP}[aria-checked=false]"));
}
