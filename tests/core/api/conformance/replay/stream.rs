//! A streaming response, such as a watch, that stays open across the steps of a conformance case.
//!
//! Servers may group watch events into messages differently, so the stream is compared as a list of
//! *items*. An event is the item `{"watch_id": ID, "event": EVENT}`. Any other message is the item
//! `{"msg": MESSAGE}`.

use std::collections::BTreeMap;
use std::net::{SocketAddr, TcpStream};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::time::{Duration, Instant};
use std::{io, thread};

use serde_json::{Value, json};
use test_support::client::number;
use test_support::http::{self, Connection, Stream};

use super::compare::truncate;
use super::request::OwnedRequest;

/// Longer than any case leaves a stream idle.
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);

/// How a message with watch events becomes items.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Grouping {
    /// Each event is an item.
    ByEvent,
    /// The whole message is one item.
    ByMessage,
}

/// A stream that another thread reads, so that a step can wait for messages with a timeout.
pub(super) struct BackgroundStream {
    /// A second handle to the reading thread's socket, with which `close` interrupts that thread.
    socket: TcpStream,
    /// The messages from the reading thread. An error is the last one.
    lines: Receiver<io::Result<String>>,
    has_ended: bool,
    /// The items that have arrived, but that no step has taken yet.
    items: Vec<Value>,
    /// The revision of the last event, by watch ID.
    last_revisions: BTreeMap<String, i64>,
    /// Whether the last message was marked as a fragment, which the next message continues.
    is_in_fragment: bool,
}

impl BackgroundStream {
    pub(super) fn open(address: SocketAddr, request: OwnedRequest) -> io::Result<BackgroundStream> {
        let mut connection = Connection::open(address)?;
        connection.set_timeout(IDLE_TIMEOUT)?;
        let socket = connection.socket().try_clone()?;

        let (sender, lines) = mpsc::channel();
        thread::spawn(move || {
            if let Err(error) = forward_lines(connection, &request, &sender) {
                // The case may have ended already.
                let _ = sender.send(Err(error));
            }
        });

        Ok(BackgroundStream {
            socket,
            lines,
            has_ended: false,
            items: Vec::new(),
            last_revisions: BTreeMap::new(),
            is_in_fragment: false,
        })
    }

    pub(super) fn close(&self) {
        http::shut_down(&self.socket);
    }

    /// Returns a problem unless the stream stays open and sends nothing for `duration`.
    pub(super) fn check_silent(&mut self, duration: Duration) -> Option<String> {
        if !self.items.is_empty() {
            return Some(format!("unexpected: {:?}", self.items));
        }
        match self.next_line(duration) {
            Some(Ok(line)) => Some(format!("unexpected: {}", truncate(&line))),
            Some(Err(error)) => Some(format!("the stream ended: {error}")),
            None if self.has_ended => Some("the stream ended".to_owned()),
            None => None,
        }
    }

    /// Waits for `count` items. Returns those that arrive in time, and any problems with them.
    pub(super) fn receive(
        &mut self,
        count: usize,
        grouping: Grouping,
        timeout: Duration,
    ) -> (Vec<Value>, Vec<String>) {
        let deadline = Instant::now() + timeout;
        let mut problems = Vec::new();
        while self.items.len() < count {
            match self.next_line(deadline.saturating_duration_since(Instant::now())) {
                Some(Ok(line)) => problems.extend(self.add_message(&line, grouping)),
                Some(Err(error)) => problems.push(format!("the stream ended: {error}")),
                None => break,
            }
        }

        let items = self.items.drain(..count.min(self.items.len())).collect();
        (items, problems)
    }

    /// Returns `None` after the timeout, or if the stream has ended.
    fn next_line(&mut self, timeout: Duration) -> Option<io::Result<String>> {
        if self.has_ended {
            return None;
        }
        match self.lines.recv_timeout(timeout) {
            Ok(line) => {
                self.has_ended = line.is_err();
                Some(line)
            }
            Err(RecvTimeoutError::Timeout) => None,
            Err(RecvTimeoutError::Disconnected) => {
                self.has_ended = true;
                None
            }
        }
    }

    /// Splits a message into items. Returns a problem if the message is invalid.
    fn add_message(&mut self, line: &str, grouping: Grouping) -> Option<String> {
        let message: Value = match serde_json::from_str(line) {
            Ok(message) => message,
            Err(error) => return Some(format!("{error}: {}", truncate(line))),
        };
        let result = &message["result"];
        let events = result["events"].as_array().cloned().unwrap_or_default();
        if grouping == Grouping::ByMessage || events.is_empty() {
            self.items.push(json!({"msg": message}));
            return None;
        }

        let watch_id = result["watch_id"].as_str().unwrap_or("0");
        let mut revisions = Vec::new();
        for event in events {
            revisions.push(number(&event["kv"]["mod_revision"]).unwrap());
            self.items.push(json!({"watch_id": watch_id, "event": event}));
        }
        self.check_revisions(watch_id, result, &revisions)
    }

    /// Checks that the events of one revision are not spread over two messages, unless the first
    /// was marked as a fragment. Also checks that no event is newer than its message's header.
    ///
    /// `revisions` are those of the events in `result`, oldest first. There is at least one.
    fn check_revisions(
        &mut self,
        watch_id: &str,
        result: &Value,
        revisions: &[i64],
    ) -> Option<String> {
        let first = revisions[0];
        let last = revisions[revisions.len() - 1];
        let previous = self.last_revisions.insert(watch_id.to_owned(), last);
        let continues_fragment = self.is_in_fragment;
        self.is_in_fragment = result["fragment"] == true;

        if previous == Some(first) && !continues_fragment {
            return Some(format!("the events of revision {first} are in two messages"));
        }
        let header_revision = number(&result["header"]["revision"]).unwrap();
        if revisions.iter().any(|&revision| revision > header_revision) {
            return Some(format!("an event is newer than the header's revision {header_revision}"));
        }
        None
    }
}

/// Sends the request, and passes each line of the response to `sender`.
fn forward_lines(
    connection: Connection,
    request: &OwnedRequest,
    sender: &Sender<io::Result<String>>,
) -> io::Result<()> {
    let mut stream = Stream::open(connection, &request.as_request())?;
    while let Some(line) = stream.message()? {
        let line = String::from_utf8(line).map_err(io::Error::other)?;
        if sender.send(Ok(line)).is_err() {
            break;
        }
    }
    Ok(())
}
