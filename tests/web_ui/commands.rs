//! Tests that every tap sends the command that the user means, and that the last command wins.

use serde_json::json;
use test_support::Server;

use super::browser::{Browser, PHONE, Point, element};
use super::fixtures::{KITCHEN_LAMP, delete, get, put, start_as_kitchen, wait_for_value};

const LAMP: &str = "devices/kitchen/GPIO17";
const DIMMER: &str = "devices/kitchen/dimmer";

fn start_with_dimmer() -> Server {
    start_as_kitchen(Server::new().config("[devices.dimmer]\npwm = 'pwmchip0:0'"))
}

#[test]
#[ignore = "needs chromium"]
fn second_command_wins_over_one_that_is_still_in_flight() {
    let mut browser = Browser::start();
    let server = start_with_dimmer();
    put(&server, &format!("{LAMP}/rule/idle"), "on while kitchen/GPIO27 off");
    wait_for_value(&server, LAMP, "on");
    browser.open(&server, "home");
    browser.click("[data-id='kitchen/GPIO17 details']");

    browser.intercept("/page/device", true);
    browser.click_button("Keep on");
    browser.wait_until("sent.length === 1");
    browser.click_button("Keep off");
    browser.wait_for_text("[aria-pressed=true]", "Keep off");

    // The first command arrives last. The server drops it, and the page does not repeat it.
    browser.eval("release()");
    browser.wait_until("responseCount === 2");
    assert_eq!(get(&server, LAMP).as_deref(), Some("off"));
    assert_eq!(browser.eval("sent.length"), 2);
    assert_eq!(browser.count(".panel .error"), 0);
}

#[test]
#[ignore = "needs chromium"]
fn second_tap_on_a_switch_takes_back_an_on_that_is_still_in_flight() {
    let mut browser = Browser::start();
    let server = start_with_dimmer();
    browser.open(&server, "home");

    browser.intercept("/page/device", true);
    browser.click(KITCHEN_LAMP);
    browser.wait_until("sent.length === 1");
    browser.click(KITCHEN_LAMP);
    browser.wait_until("responseCount === 1");
    browser.eval("release()");
    browser.wait_until("responseCount === 2");

    assert_eq!(get(&server, LAMP).as_deref(), Some("off"));
}

#[test]
#[ignore = "needs chromium"]
fn second_tap_takes_back_an_on_that_has_a_response_but_no_report() {
    let mut browser = Browser::start();
    let server = start_with_dimmer();
    browser.open(&server, "home");
    browser.wait_for(KITCHEN_LAMP);
    browser.intercept("/page/device", false);

    let lamp = element(KITCHEN_LAMP);
    browser.eval(&format!(
        "(async () => {{
            {lamp}.click();
            while (!responseCount || {lamp}.ariaBusy) await new Promise(requestAnimationFrame);
            {lamp}.click();
        }})()"
    ));
    browser.wait_until("responseCount === 2");

    assert_eq!(browser.eval("sent.map(body => JSON.parse(body).value)"), json!(["on", "off"]));
}

#[test]
#[ignore = "needs chromium"]
fn hiding_the_tab_just_after_a_tap_does_not_lose_the_command() {
    let mut browser = Browser::start();
    let server = start_with_dimmer();
    browser.open(&server, "home");

    browser.intercept("/page/ticket", true);
    browser.click(KITCHEN_LAMP);
    browser.set_hidden(true);
    browser.eval("release()");

    wait_for_value(&server, LAMP, "on");
}

#[test]
#[ignore = "needs chromium"]
fn error_of_a_command_ends_with_its_cause() {
    let mut browser = Browser::start();
    let server = start_with_dimmer();
    put(&server, &format!("{LAMP}/limit"), "while kitchen/GPIO27 on");
    put(&server, &format!("{LAMP}/rule/idle"), "on while kitchen/GPIO27 off");
    browser.open(&server, "home");
    browser.wait_for_text("main", "A limit keeps it off");

    browser.click(KITCHEN_LAMP);
    browser.wait_for_text(".row .error", "limit");
    delete(&server, &format!("{LAMP}/limit"));

    browser.wait_for(&format!("{KITCHEN_LAMP}[aria-checked=true]"));
    assert_eq!(browser.count(".row .error"), 0);
}

#[test]
#[ignore = "needs chromium"]
fn dimmer_that_is_dragged_back_to_its_value_keeps_following_the_device() {
    let mut browser = Browser::start();
    let server = start_with_dimmer();
    let switch = "[role=switch][data-id='kitchen/dimmer']";
    let slider = element("[type=range]");
    put(&server, &format!("{DIMMER}/set"), "50%");
    browser.open(&server, "home");
    browser.wait_until(&format!("{slider}.value === '50'"));

    let center = browser.center_of(&slider);
    browser.mouse("mousePressed", center);
    browser.mouse("mouseMoved", Point { x: center.x + 60.0, ..center });
    assert_ne!(browser.eval(&format!("{slider}.value")), "50");
    browser.mouse("mouseMoved", center);
    browser.mouse("mouseReleased", center);

    put(&server, &format!("{DIMMER}/set"), "off");
    browser.wait_for(&format!("{switch}[aria-checked=false]"));
    browser.click(switch);
    browser.wait_for(&format!("{switch}[aria-checked=true]"));
}

#[test]
#[ignore = "needs chromium"]
fn scrolling_across_a_dimmer_does_not_change_it() {
    let mut browser = Browser::start();
    let server = start_with_dimmer();
    put(&server, &format!("{DIMMER}/set"), "20%");
    browser.set_width(PHONE);
    browser.call("Emulation.setTouchEmulationEnabled", json!({"enabled": true}));
    browser.open(&server, "home");
    let slider = element("[type=range]");
    browser.wait_until(&format!("{slider}.value === '20'"));
    browser.intercept("/page/ticket", false);

    let Point { x, y } = browser.center_of(&slider);
    let swipe = |browser: &mut Browser, points: &[(f64, f64)]| {
        for (index, (x, y)) in points.iter().enumerate() {
            let kind = if index == 0 { "touchStart" } else { "touchMove" };
            let event = json!({"type": kind, "touchPoints": [{"x": x, "y": y}]});
            browser.call("Input.dispatchTouchEvent", event);
        }
        browser.call("Input.dispatchTouchEvent", json!({"type": "touchEnd", "touchPoints": []}));
    };
    swipe(&mut browser, &[(x, y), (x, y + 30.0), (x, y + 90.0)]);
    assert_eq!(browser.eval("sent.length"), 0);
    browser.wait_until(&format!("{slider}.value === '20'"));

    swipe(&mut browser, &[(x, y), (x - 60.0, y), (1.0, y)]);
    browser.wait_for("[role=switch][data-id='kitchen/dimmer'][aria-checked=false]");
}

#[test]
#[ignore = "needs chromium"]
fn report_does_not_interrupt_a_drag() {
    let mut browser = Browser::start();
    let server = start_with_dimmer();
    put(&server, &format!("{DIMMER}/set"), "50%");
    browser.open(&server, "home");
    let slider = element("[type=range]");
    browser.wait_until(&format!("{slider}.value === '50'"));

    let center = browser.center_of(&slider);
    let left_end = Point { x: 0.0, ..center };
    browser.mouse("mousePressed", center);
    put(&server, &format!("{DIMMER}/set"), "80%");
    put(&server, &format!("{LAMP}/set"), "on");
    browser.wait_for(&format!("{KITCHEN_LAMP}[aria-checked=true]"));
    browser.mouse("mouseMoved", left_end);
    browser.mouse("mouseReleased", left_end);

    browser.wait_for("[role=switch][data-id='kitchen/dimmer'][aria-checked=false]");
}

#[test]
#[ignore = "needs chromium"]
fn double_tap_on_acknowledge_does_not_raise_the_alarm_again() {
    let mut browser = Browser::start();
    let config = "[devices.frost]\nvirtual = true\nalert = true";
    let server = start_as_kitchen(Server::new().config(config));
    put(&server, "devices/kitchen/frost/set", "on");
    browser.open(&server, "home");
    browser.click("[data-id='kitchen/frost details']");
    browser.wait_for("dialog .changes time");
    browser.intercept("/page/ticket", false);

    // The switch that replaces the button is at its right end.
    let acknowledge = element("dialog .action");
    let Point { x, y } = browser.center_of(&acknowledge);
    browser.double_tap(Point { x: x + 30.0, y }, &element("dialog [aria-checked=false]"), None);

    assert_eq!(browser.eval("sent.length"), 1);
}
