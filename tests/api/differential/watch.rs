//! The events of a watch that begins in the past.

use std::net::SocketAddr;
use std::time::Duration;

use serde_json::Value;
use test_support::http::{Connection, RESPONSE_TIMEOUT, Request, Stream};

/// Usually longer than a store needs for the next message of a short history.
const QUIET: Duration = Duration::from_millis(250);

/// Returns the history of both servers. Nothing marks its end, and a busy server may pause. So each
/// server gets much more time for as many lines as the other has sent.
pub(crate) fn histories(addresses: [SocketAddr; 2], request: &str) -> [Vec<String>; 2] {
    let mut expected_lines = 0;
    loop {
        let [theirs, ours] = addresses.map(|address| history(address, request, expected_lines));

        let most_lines = theirs.len().max(ours.len());
        if theirs.len() == ours.len() || most_lines <= expected_lines {
            return [theirs, ours];
        }
        expected_lines = most_lines;
    }
}

/// All events until there are no more, one by one, since their grouping is not defined.
fn history(address: SocketAddr, request: &str, expected_lines: usize) -> Vec<String> {
    let connection = Connection::open(address).expect("it serves");
    let mut stream = Stream::open(connection, &Request::post("/v3/watch", request.as_bytes()))
        .expect("an answer");
    let mut seen = vec![stream.status().to_string()];
    loop {
        let timeout = if seen.len() < expected_lines { RESPONSE_TIMEOUT } else { QUIET };
        stream.set_timeout(timeout).expect("a socket");
        let Ok(Some(message)) = stream.message() else { break };

        let message: Value = serde_json::from_slice(&message).expect("a message is a document");
        let mut result = message["result"].clone();
        let Some(fields) = result.as_object_mut() else {
            seen.push(message.to_string());
            continue;
        };
        let header = fields.remove("header").unwrap_or_default();
        let events = fields.remove("events").unwrap_or_default();
        let at = header.get("revision").cloned().unwrap_or_default();
        if !fields.is_empty() {
            seen.push(format!("{at} {result}"));
        }
        for event in events.as_array().into_iter().flatten() {
            seen.push(format!("{at} {event}"));
        }
    }
    seen
}
