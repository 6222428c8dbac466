//! Tests the server side of the rule editor without a browser. The event stream lists each rule as
//! the editor's *fields*, and `/page/rule` stores them.
//!
//! The board `kitchen` has a lamp on GPIO17 and a button on GPIO27.

use std::time::Instant;

use serde_json::{Value, json};
use test_support::client::b64;
use test_support::http::{Connection, Request, Response, Stream};
use test_support::wait;
use test_support::{Server, assert_contains};

use super::client::WebUiClient;
use super::fixtures::{delete, enable_auth, get, login_code, post, put, start_as_kitchen};
use super::sessions::log_in;

fn start_server() -> Server {
    start_as_kitchen(Server::new().args("--bcrypt-cost=4"))
}

fn lamp_key(suffix: &str) -> String {
    format!("devices/kitchen/GPIO17/{suffix}")
}

/// Waits until the event stream lists a rule with this value, and returns that entry.
fn listed_rule(server: &Server, value: &str) -> Value {
    let request = Request::get("/page/events?show=devices");
    let mut stream = Stream::open(Connection::open(server.address()).unwrap(), &request).unwrap();
    let started = Instant::now();
    loop {
        let line = stream.message().unwrap().unwrap();
        assert!(started.elapsed() < wait::TIMEOUT, "{value:?} is not listed");
        let Some(data) = line.strip_prefix(b"data: ") else { continue };

        let event: Value = serde_json::from_slice(data).unwrap();
        let devices = event["items"].as_array().into_iter().flatten();
        let mut rules = devices.filter_map(|device| device["storedRules"].as_array()).flatten();
        if let Some(rule) = rules.find(|rule| rule["value"] == value) {
            return rule.clone();
        }
    }
}

fn edit(client: &WebUiClient, action: &str, shown: &Value, fields: &Value) -> Response {
    let request =
        json!({"output": "kitchen/GPIO17", "action": action, "shown": shown, "fields": fields});
    client.post("/page/rule", &request)
}

/// Adds a rule that is on while this device is.
fn add_rule(client: &WebUiClient, name: &str, device: &str) -> Response {
    let fields = json!({
        "form": "rule", "name": name, "level": "on", "ifUnknown": "off",
        "conditions": [{"kind": "state", "device": device, "isOn": true}],
    });
    edit(client, "add", &Value::Null, &fields)
}

#[test]
fn edit_fails_if_another_client_has_changed_the_rule() {
    let server = start_server();
    let client = WebUiClient::open(&server);
    let key = lamp_key("rule/day");
    put(&server, &key, "on while 06:00 to 22:00");
    let shown = listed_rule(&server, "on while 06:00 to 22:00");

    put(&server, &key, "on while 07:00 to 22:00");
    for action in ["replace", "pause", "resume", "remove"] {
        assert_contains(edit(&client, action, &shown, &shown["fields"]).text(), "has changed");
    }
    assert_eq!(get(&server, &key).unwrap(), "on while 07:00 to 22:00");

    delete(&server, &key);
    assert_contains(edit(&client, "replace", &shown, &shown["fields"]).text(), "has removed");
    assert_eq!(get(&server, &key), None);
}

#[test]
fn named_rule_needs_a_valid_name_and_the_mode_any() {
    let server = start_server();
    let client = WebUiClient::open(&server);
    assert_contains(add_rule(&client, "a/b", "kitchen/GPIO27").text(), "not a rule name");

    put(&server, &lamp_key("schedule"), "06:00 to 22:00");
    put(&server, &lamp_key("combine"), "all");
    assert_contains(add_rule(&client, "day", "kitchen/GPIO27").text(), "`all`");
    assert_eq!(get(&server, &lamp_key("rule/day")), None);

    // A single schedule does not depend on the default mode.
    delete(&server, &lamp_key("combine"));
    add_rule(&client, "day", "kitchen/GPIO27").ok_json();
    assert_eq!(get(&server, &lamp_key("combine")).unwrap(), "any");
}

#[test]
fn rejects_ambiguous_and_impossible_windows() {
    let server = start_server();
    let client = WebUiClient::open(&server);
    let add_limit = |windows: &[(&str, &str)]| {
        let window =
            |(from, to): &(&str, &str)| json!({"kind": "time", "from": from, "to": to, "days": ""});
        let fields =
            json!({"form": "limit", "conditions": Vec::from_iter(windows.iter().map(window))});
        edit(&client, "add", &Value::Null, &fields)
    };

    assert_contains(add_limit(&[("6:30", "7pm")]).text(), "'6:30pm to 7pm'");
    assert_contains(add_limit(&[("6am", "8am"), ("6pm", "8pm")]).text(), "never be true");
    assert_eq!(get(&server, &lamp_key("limit")), None);
}

#[test]
fn renaming_and_removing_a_rule_keep_the_mode_of_the_other_rules() {
    let server = start_server();
    let client = WebUiClient::open(&server);
    put(&server, &lamp_key("schedule"), "01:00 to 02:00");
    put(&server, &lamp_key("wire/kitchen/GPIO27"), "follow");
    put(&server, &lamp_key("rule/day"), "on while 06:00 to 22:00");
    let shown = listed_rule(&server, "on while 06:00 to 22:00");

    let mut fields = shown["fields"].clone();
    fields["name"] = json!("Day");
    let renamed = edit(&client, "replace", &shown, &fields).ok_json();
    assert_eq!(get(&server, &lamp_key("rule/day")), None);

    delete(&server, &lamp_key("combine"));
    edit(&client, "remove", &renamed, &Value::Null).ok_json();
    assert_eq!(get(&server, &lamp_key("combine")).unwrap(), "any");
}

#[test]
fn thresholds_schedules_and_hold_wires_can_only_be_paused_and_removed() {
    let server = start_server();
    let client = WebUiClient::open(&server);
    for (suffix, value) in [
        ("wire/kitchen/temp", "below 20 until 21"),
        ("schedule", "01:00 to 02:00"),
        ("wire/kitchen/GPIO27", "hold 2m"),
    ] {
        put(&server, &lamp_key(suffix), value);
        let shown = listed_rule(&server, value);

        let response = edit(&client, "replace", &shown, &shown["fields"]);
        assert_contains(response.text(), "cannot be edited");

        let paused = edit(&client, "pause", &shown, &Value::Null).ok_json();
        assert_eq!(get(&server, &lamp_key(suffix)).unwrap(), format!("paused {value}"));
        edit(&client, "remove", &paused, &Value::Null).ok_json();
        assert_eq!(get(&server, &lamp_key(suffix)), None);
    }
}

#[test]
fn limited_tokens_cannot_change_a_limit_or_read_other_devices() {
    let server = start_server();
    put(&server, &lamp_key("limit"), "while kitchen/GPIO27 off");
    let limit = listed_rule(&server, "while kitchen/GPIO27 off");
    let tokens = [
        json!({"name": "kitchen", "prefix": b64(b"devices/kitchen/")}),
        json!({"name": "viewer", "readOnly": true}),
    ]
    .map(|request| post(&server, "/v3/cluster/access", &request));
    enable_auth(&server);
    let [kitchen, viewer] =
        tokens.map(|token| log_in(&server, &json!({"code": login_code(&token)})).client);

    for action in ["replace", "remove"] {
        assert_eq!(edit(&kitchen, action, &limit, &limit["fields"]).status, 403, "{action}");
    }
    assert_eq!(edit(&kitchen, "pause", &limit, &Value::Null).status, 400);
    assert_eq!(add_rule(&kitchen, "day", "hall/door").status, 403);

    assert_eq!(add_rule(&viewer, "day", "kitchen/GPIO27").status, 403);
    let rule = add_rule(&kitchen, "day", "kitchen/GPIO27").ok_json();
    for action in ["pause", "remove"] {
        assert_eq!(edit(&viewer, action, &rule, &Value::Null).status, 403, "{action}");
    }
}
