//! The API and the commands on three members, each a process of its own: the answers of followers and learners, changes of the
//! members, and the answers without a majority.
//!
//! `SOLDER_UNDER_TEST=/usr/bin/etcd` runs these tests against etcd, as far as it has the same functions.

mod autopilot;
mod changes;
mod commands;
mod corruption;
mod device_costs;
mod devices;
mod followers;
mod full_disks;
mod learners;
mod lonely;
mod mqtt;
mod old_storage;
mod pigpio;
mod power;
mod service_costs;
mod upgrade;
mod users;

use std::{
    net::SocketAddr,
    thread,
    time::{Duration, Instant},
};

use serde_json::Value;

use crate::support::http::{Connection, Request};

/// Longer than a call without a majority takes to fail.
const PATIENCE: Duration = Duration::from_secs(20);

/// Status and body, which may be JSON or not.
fn post(address: SocketAddr, path: &str, body: &str) -> (u16, Value) {
    ask(address, &Request::post(path, body.as_bytes()))
}

fn get(address: SocketAddr, path: &str) -> (u16, Value) {
    ask(address, &Request::get(path))
}

fn ask(address: SocketAddr, request: &Request<'_>) -> (u16, Value) {
    let mut connection = Connection::open(address).expect("it listens");
    connection.set_patience(PATIENCE).expect("a socket");
    let answer = connection.call(request).expect("an answer");
    let text = answer.text();
    (answer.status, serde_json::from_str(&text).unwrap_or(Value::String(text)))
}

/// Code and text of a refusal, without other fields.
fn refusal(answer: (u16, Value)) -> (u16, i64, String) {
    let (status, body) = answer;
    // In a stream, the error is one level deeper.
    let body = body.get("error").filter(|error| error.is_object()).unwrap_or(&body);
    let message = body["message"].as_str().unwrap_or_default().to_owned();
    (status, body["code"].as_i64().unwrap_or(-1), message)
}

/// Repeats the check until it holds.
fn until(what: &str, mut holds: impl FnMut() -> bool) {
    let deadline = Instant::now() + PATIENCE;
    while !holds() {
        assert!(Instant::now() < deadline, "not within {PATIENCE:?}: {what}");
        thread::sleep(Duration::from_millis(50));
    }
}
