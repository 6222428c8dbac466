//! Sets up servers and data for the web UI to show.
//!
//! A test gets devices in one of two ways:
//!
//! - The board `kitchen` is a real server with simulated GPIO lines.
//! - A fake board, usually `hall`, is only the keys that a board with devices would write. A test
//!   can give its devices any state, and nothing executes their commands.
//!
//! A board lists its devices in the key `devices/BOARD`, and reports each device as JSON in
//! `devices/BOARD/NAME/info`. Writing `devices/BOARD/NAME/set` sends a command, which also turns an
//! unused line into a device.

use std::fs;

use serde_json::{Map, Value, json};
use test_support::http::{Connection, Request, Response};
use test_support::{Server, wait};

/// If the web UI treated this text as HTML, it would add elements and set `window.hacked`.
pub(super) const MARKUP: &str =
    "<img src=x onerror=window.hacked=1><script>window.hacked=1</script>";

/// The CSS selector of the switch for the lamp of `kitchen`.
pub(super) const KITCHEN_LAMP: &str = "[role=switch][aria-label='GPIO17, Kitchen']";

/// Starts the board `kitchen`, with a lamp on GPIO17 that is off and a button on GPIO27.
pub(super) fn start_kitchen() -> Server {
    start_as_kitchen(Server::new())
}

/// Like [`start_kitchen`], for a server with more flags or a config file.
pub(super) fn start_as_kitchen(server: Server) -> Server {
    let server = server.args("--name=kitchen --gpio=simulated").started();
    put(&server, "devices/kitchen/GPIO17/set", "off");
    put(&server, "devices/kitchen/GPIO27/set", "input");

    // The board creates the devices asynchronously, after it has read these keys.
    for key in ["devices/kitchen/GPIO17", "devices/kitchen/GPIO27"] {
        wait::until(&format!("{key} exists"), || get(&server, key).is_some());
    }
    server
}

/// Returns the config of a temperature sensor, which reads `degrees` from a file.
pub(super) fn thermometer_config(server: &Server, name: &str, degrees: &str) -> String {
    let file = server.path(name);
    fs::write(&file, degrees).unwrap();
    format!("[devices.{name}]\nsensor = {file:?}\nunit = '°C'\n")
}

/// Writes the device list of a fake board. All of its devices are outputs on this line.
pub(super) fn list_devices(server: &Server, board: &str, names: &[&str], line: &str) {
    let mut devices = Map::new();
    for &name in names {
        devices.insert(name.to_owned(), json!({"line": line, "direction": "output"}));
    }

    // The web UI hides boards that are not members, so the fake board uses the server's member id.
    let status = post(server, "/v3/maintenance/status", &json!({}));
    let member_id = test_support::cluster::id(&status["header"]["member_id"]);
    let list = json!({"lines": [], "devices": devices, "member": format!("{member_id:x}")});
    put(server, &format!("devices/{board}"), &list.to_string());
}

/// Gives the fake board `hall` these outputs, which are all on.
pub(super) fn add_hall_outputs(server: &Server, names: &[&str]) {
    list_devices(server, "hall", names, "GPIO17");
    for name in names {
        let info = json!({"state": "on", "direction": "output", "line": "GPIO17", "error": "", "wanted": ""});
        put(server, &format!("devices/hall/{name}/info"), &info.to_string());
    }
}

/// Makes the lamp of `hall` report that it cannot be switched on.
pub(super) fn fail_hall_lamp(server: &Server, error: &str) {
    // `wanted` is a requested level that the output does not have.
    let info = json!({
        "state": "unknown", "direction": "output", "line": "GPIO17", "wanted": "on", "error": error,
    });
    put(server, "devices/hall/lamp/info", &info.to_string());
}

/// Gives `hall` blinds that a program controls. The program has failed with the error `no motor`,
/// so the blinds are still off.
pub(super) fn add_failed_hall_blinds(server: &Server) {
    list_devices(server, "hall", &["blinds"], "GPIO17");
    let info = json!({
        "state": "off", "direction": "output", "line": "/bin/blinds", "wanted": "on",
        "error": "no motor",
    });
    put(server, "devices/hall/blinds/info", &info.to_string());
}

/// Enables authentication, with the user `root` and the password `r`.
pub(super) fn enable_auth(server: &Server) {
    post(server, "/v3/auth/user/add", &json!({"name": "root", "password": "r"}));
    post(server, "/v3/auth/role/add", &json!({"name": "root"}));
    post(server, "/v3/auth/user/grant", &json!({"user": "root", "role": "root"}));
    post(server, "/v3/auth/enable", &json!({}));
}

/// Returns the one-time login code from the response that creates an access token.
pub(super) fn login_code(token: &Value) -> &str {
    let (_url, code) = token["page"].as_str().unwrap().split_once('#').unwrap();
    code
}

/// Sends a request without cookies or other credentials.
pub(super) fn send(server: &Server, method: &str, path: &str, body: &str) -> Response {
    let request = Request { method, ..Request::post(path, body.as_bytes()) };
    Connection::open(server.address()).unwrap().call(&request).unwrap()
}

#[track_caller]
pub(super) fn post(server: &Server, path: &str, body: &Value) -> Value {
    send(server, "POST", path, &body.to_string()).ok_json()
}

#[track_caller]
pub(super) fn put(server: &Server, key: &str, value: &str) {
    assert_eq!(send(server, "PUT", &key_path(key), value).status, 200);
}

#[track_caller]
pub(super) fn delete(server: &Server, key: &str) {
    assert_eq!(send(server, "DELETE", &key_path(key), "").status, 200);
}

#[track_caller]
pub(super) fn get(server: &Server, key: &str) -> Option<String> {
    let response = send(server, "GET", &key_path(key), "");
    match response.status {
        200 => Some(response.text().to_owned()),
        404 => None,
        _ => panic!("cannot get {key}: {}", response.text()),
    }
}

#[track_caller]
pub(super) fn wait_for_value(server: &Server, key: &str, value: &str) {
    wait::until(&format!("{key} is {value:?}"), || get(server, key).as_deref() == Some(value));
}

fn key_path(key: &str) -> String {
    let encoded: String = key.bytes().map(|byte| format!("%{byte:02x}")).collect();
    format!("/kv/{encoded}")
}
