//! Compares the events that etcd and Solder send for a watch that starts at an old revision.
//!
//! This file is part of the differential test, which sends the same random requests to etcd and to
//! Solder, and compares their responses.

use std::net::SocketAddr;
use std::time::Duration;

use serde_json::Value;
use test_support::http::{Connection, RESPONSE_TIMEOUT, Request, Stream};

/// Nothing marks the end of the history. After this much silence, it is assumed to be complete.
const SILENCE: Duration = Duration::from_millis(250);

/// Sends the watch request to both servers. Describes their output if it differs.
pub(super) fn difference(etcd: SocketAddr, solder: SocketAddr, request: &str) -> Option<String> {
    let mut lines_min = 0;
    loop {
        let expected = with_created_first(replay(etcd, request, lines_min));
        let actual = replay(solder, request, lines_min);
        if expected == actual {
            return None;
        }

        // A busy server may only have paused. Try again, and wait for as many lines as the other
        // server has sent. A server that still sends fewer lines has really omitted some: `longest`
        // then equals `lines_min`, which ends the loop.
        let longest = expected.len().max(actual.len());
        if expected.len() != actual.len() && longest > lines_min {
            lines_min = longest;
            continue;
        }
        return Some(format!("watch {request}\n  etcd:   {expected:#?}\n  solder: {actual:#?}"));
    }
}

/// Moves the `created` message directly after the HTTP status. For the watch ID -1, a busy etcd can
/// send the events before it. Solder must never do that, so its lines are not reordered.
fn with_created_first(mut lines: Vec<String>) -> Vec<String> {
    if let Some(index) = lines.iter().position(|line| line.contains(r#""created":true"#)) {
        let created = lines.remove(index);
        lines.insert(1, created);
    }
    lines
}

/// Runs the watch until it falls silent. Returns lines with the HTTP status and with each event.
/// For the first `lines_min` lines, it waits much longer than [`SILENCE`].
fn replay(address: SocketAddr, request: &str, lines_min: usize) -> Vec<String> {
    let connection = Connection::open(address).unwrap();
    let request = Request::post("/v3/watch", request.as_bytes());
    let mut stream = Stream::open(connection, &request).unwrap();

    let mut lines = vec![stream.status().to_string()];
    loop {
        let timeout = if lines.len() < lines_min { RESPONSE_TIMEOUT } else { SILENCE };
        stream.set_timeout(timeout).unwrap();

        let Ok(Some(message)) = stream.message() else { return lines };
        lines.extend(split_into_lines(&serde_json::from_slice(&message).unwrap()));
    }
}

/// Returns one line for each event, because servers may group events into messages differently.
/// Other fields, such as `created`, get a line before those. Each line starts with the revision.
fn split_into_lines(message: &Value) -> Vec<String> {
    let Value::Object(mut fields) = message["result"].clone() else {
        return vec![message.to_string()];
    };
    let header = fields.remove("header").unwrap_or_default();
    let events = fields.remove("events").unwrap_or_default();
    let revision = &header["revision"];

    let mut lines = Vec::new();
    if !fields.is_empty() {
        lines.push(format!("{revision} {}", Value::Object(fields)));
    }
    for event in events.as_array().into_iter().flatten() {
        lines.push(format!("{revision} {event}"));
    }
    lines
}
