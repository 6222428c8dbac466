//! Opens the same watch on etcd and on Solder, starting at an old revision, and compares the past
//! events that they send. Each stream is turned into a *transcript*: one line for the HTTP status,
//! and one for each event.

use std::net::SocketAddr;
use std::time::Duration;

use serde_json::Value;
use test_support::http::{Connection, RESPONSE_TIMEOUT, Request, Stream};

/// Nothing marks the end of the history. After this much silence, it is assumed to be complete.
const SILENCE: Duration = Duration::from_millis(250);

/// Sends the watch request to both servers. Describes their output if it differs.
pub(super) fn difference(etcd: SocketAddr, solder: SocketAddr, request: &str) -> Option<String> {
    let mut awaited_lines = 0;
    loop {
        let expected = with_created_first(transcript(etcd, request, awaited_lines));
        let actual = transcript(solder, request, awaited_lines);
        if expected == actual {
            return None;
        }

        // The server with the shorter transcript may only have paused on a busy machine. Unless
        // this attempt has already waited for all the lines of the other server, try again.
        let longest = expected.len().max(actual.len());
        let may_be_incomplete = expected.len() != actual.len() && longest > awaited_lines;
        if !may_be_incomplete {
            return Some(format!(
                "watch {request}\n  etcd:   {expected:#?}\n  solder: {actual:#?}"
            ));
        }
        awaited_lines = longest;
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

/// Runs the watch until it falls silent. For the first `awaited_lines` lines, it waits much longer
/// than [`SILENCE`].
fn transcript(address: SocketAddr, request: &str, awaited_lines: usize) -> Vec<String> {
    let connection = Connection::open(address).unwrap();
    let request = Request::post("/v3/watch", request.as_bytes());
    let mut stream = Stream::open(connection, &request).unwrap();

    let mut lines = vec![stream.status().to_string()];
    loop {
        let timeout = if lines.len() < awaited_lines { RESPONSE_TIMEOUT } else { SILENCE };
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
