//! Service discovery: `solder service`, the HTTP routes under `/services`, and health checks.
//!
//! A board registers instances of services and checks their health. It publishes each instance as
//! JSON in the key `services/SERVICE/BOARD`, followed by `/ID` if the instance has its own ID.
//!
//! The servers here have mDNS switched off, so that they announce nothing on the real network.

mod checks;
mod files;
mod instances;
mod json;
mod restarts;
mod run;
mod saved;

use rustix::process::Signal;
use serde_json::Value;
use test_support::http::{Connection, Response};
use test_support::{Server, wait};

/// Part of the log line about a successful reload of the config file.
const RELOADED_MARKER: &str = "reloaded the configuration";

/// Creates a stopped server named `hall`, with this config file.
pub(crate) fn hall_board_with_config(config: &str) -> Server {
    Server::new().args("--name=hall --no-mdns --dns=off").config(config)
}

/// Starts a server named `hall`, with an empty config file.
fn start_hall_board() -> Server {
    hall_board_with_config("").started()
}

/// Replaces the config file, and waits until the server has reloaded it.
pub(crate) fn reload_config(server: &Server, config: &str) {
    let reload_count = || server.log().matches(RELOADED_MARKER).count();
    let count_before = reload_count();

    server.write_config(config);
    server.signal(Signal::HUP);
    wait::until("the reload has finished", || reload_count() > count_before);
}

pub(crate) fn http_request(server: &Server, method: &str, path: &str, body: &str) -> Response {
    Connection::open(server.address()).unwrap().send(method, path, &[], body.as_bytes())
}

/// Sends a PUT request that must succeed.
#[track_caller]
pub(crate) fn http_put(server: &Server, path: &str, body: &str) {
    let response = http_request(server, "PUT", path, body);
    assert_eq!(response.status, 200, "{}", response.text());
}

/// Waits until an instance such as `web/hall` is published as healthy, and returns its JSON.
#[track_caller]
fn wait_until_healthy(server: &Server, instance: &str) -> Value {
    wait_for_instance(server, instance, |json| json["healthy"] == true)
}

/// Waits until an instance is published with an error that contains `text`, and returns its JSON.
#[track_caller]
pub(crate) fn wait_for_check_error(server: &Server, instance: &str, text: &str) -> Value {
    wait_for_instance(server, instance, |json| {
        json["error"].as_str().is_some_and(|error| error.contains(text))
    })
}

#[track_caller]
fn wait_for_instance(server: &Server, instance: &str, is_ready: impl Fn(&Value) -> bool) -> Value {
    wait::until_ok(wait::TIMEOUT, || {
        let response = http_request(server, "GET", &format!("/kv/services/{instance}"), "");
        match serde_json::from_slice(&response.body) {
            Ok(json) if is_ready(&json) => Ok(json),
            _ => Err(format!("{instance}: {}", response.text())),
        }
    })
}
