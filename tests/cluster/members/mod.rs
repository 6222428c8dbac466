//! The API and the commands on three members, each a process of its own: the answers of followers
//! and learners, changes of the members, and the answers without a majority.
//!
//! `SOLDER_UNDER_TEST=/usr/bin/etcd` runs these tests against etcd, as far as it has the same
//! functions.

mod autopilot;
mod changes;
pub(crate) mod commands;
mod conditions;
mod corruption;
mod followers;
mod frozen;
mod full_disks;
mod learners;
mod lonely;
mod metrics;
mod old_storage;
mod power;
mod require_leader;
mod service_costs;
mod timeouts;
mod upgrade;
mod users;

use std::net::SocketAddr;
use std::time::Duration;

use serde_json::Value;
use test_support::http::{Connection, Request};
use test_support::wait::until;

/// Longer than a call without a majority takes to fail.
const PATIENCE: Duration = Duration::from_secs(20);

/// Status and body, which may be JSON or not.
pub(crate) fn post(address: SocketAddr, path: &str, body: &str) -> (u16, Value) {
    ask(address, &Request::post(path, body.as_bytes()))
}

pub(crate) fn get(address: SocketAddr, path: &str) -> (u16, Value) {
    ask(address, &Request::get(path))
}

pub(crate) fn ask(address: SocketAddr, request: &Request<'_>) -> (u16, Value) {
    let mut connection = Connection::open(address).expect("it listens");
    connection.set_timeout(PATIENCE).expect("a socket");
    let answer = connection.call(request).expect("an answer");
    let text = answer.text();
    (answer.status, serde_json::from_str(text).unwrap_or(Value::from(text)))
}

/// Code and text of a refusal, without other fields.
pub(crate) fn refusal(answer: (u16, Value)) -> (u16, i64, String) {
    let (status, body) = answer;
    // In a stream, the error is one level deeper.
    let body = body.get("error").filter(|error| error.is_object()).unwrap_or(&body);
    let message = body["message"].as_str().unwrap_or_default().to_owned();
    (status, body["code"].as_i64().unwrap_or(-1), message)
}
