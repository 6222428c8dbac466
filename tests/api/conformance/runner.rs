//! Runs the steps of a recorded case. A step is a JSON object, and its field `do` is the action:
//!
//! | `do` | Action |
//! |---|---|
//! | `call` (default) | Sends a request, and compares the response with `expect` |
//! | `sleep` | Waits for `ms` |
//! | `open`, `close` | Starts or ends the streaming request that `stream` names |
//! | `recv` | Compares the stream's next messages with `expect` |
//! | `quiet` | Checks that the stream stays open and silent for `ms` |
//! | `start` | Sends a blocking request, such as a lock, under the name in `call` |
//! | `pending` | Checks that the request still blocks after `ms` |
//! | `join` | Waits for the request's response, and compares it with `expect` |
//!
//! A step's `capture` saves parts of the response for later steps: see `placeholders`.
//!
//! The conformance tests replay *cases*: JSON files in `cases/`, each with a list of steps whose
//! requests and responses were recorded from etcd.
//!
//! A request has `path`, and optionally `method` (POST by default), `headers` and a body. Its
//! `expect` has `status`, and optionally `headers` and one of `body`, `messages` and `text`.
//! Placeholders such as `{{rev}}` stand for the values that differ between runs.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::mpsc::{self, Receiver};
use std::time::{Duration, Instant};
use std::{fmt, io, thread};

use serde_json::{Value, json};
use test_support::Client;
use test_support::client::{b64, prefix_end};
use test_support::http::{Connection, Request, Response};
use test_support::wait;

use super::compare::{self, code_and_message, truncate, value_at};
use super::placeholders::Placeholders;
use super::stream::BackgroundStream;

/// A step whose result differs from the recording.
pub(super) struct Failure {
    step: String,
    pub(super) differences: Vec<String>,
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:\n    {}", self.step, self.differences.join("\n    "))
    }
}

/// Runs all steps, even after a failure. Then deletes the keys and leases that they have created.
pub(super) fn run_steps(address: SocketAddr, case_name: &str, steps: &[Value]) -> Vec<Failure> {
    let mut runner = Runner {
        address,
        placeholders: Placeholders::new(current_revision(address)),
        streams: BTreeMap::new(),
        blocked_calls: BTreeMap::new(),
    };

    let mut failures = Vec::new();
    for (index, step) in steps.iter().enumerate() {
        let differences = runner.run(step).unwrap_or_else(|error| vec![error.to_string()]);
        if !differences.is_empty() {
            let label = step["note"].as_str().or(step["path"].as_str()).or(step["do"].as_str());
            let step = format!("{case_name} step {} {}", index + 1, label.unwrap_or_default());
            failures.push(Failure { step, differences });
        }
    }

    runner.clean_up();
    failures
}

/// Any read returns the store's revision in its header, so the key does not matter.
fn current_revision(address: SocketAddr) -> i64 {
    let request = json!({"key": b64(b"\x01"), "count_only": true});
    Client::new(address).range(&request).unwrap().revision
}

/// A request that can be moved to another thread.
pub(super) struct OwnedRequest {
    method: String,
    path: String,
    headers: Vec<(String, String)>,
    body: Option<Vec<u8>>,
}

impl OwnedRequest {
    pub(super) fn as_request(&self) -> Request<'_> {
        Request {
            method: &self.method,
            path: &self.path,
            headers: &self.headers,
            body: self.body.as_deref(),
        }
    }

    fn send(&self, address: SocketAddr) -> io::Result<Response> {
        Connection::open(address)?.call(&self.as_request())
    }
}

/// The state of one case. Methods that check something return the differences that they find.
struct Runner {
    address: SocketAddr,
    placeholders: Placeholders,
    /// The streams that `open` has started, by their name in the case.
    streams: BTreeMap<String, BackgroundStream>,
    /// The requests that `start` has sent, by name. Each channel delivers the response.
    blocked_calls: BTreeMap<String, Receiver<io::Result<Response>>>,
}

/// Actions.
impl Runner {
    fn run(&mut self, step: &Value) -> io::Result<Vec<String>> {
        let mut differences = Vec::new();
        match step["do"].as_str().unwrap_or("call") {
            "call" => differences = self.call(step)?,
            "sleep" => thread::sleep(millis(step, "ms", 0)),
            "open" => self.open_stream(step)?,
            "close" => self.stream(step).close(),
            "recv" => differences = self.check_messages(step),
            "quiet" => differences.extend(self.stream(step).check_silent(millis(step, "ms", 300))),
            "start" => self.start_blocking_call(step),
            "pending" => differences.extend(self.check_still_blocked(step)),
            "join" => differences = self.join_blocking_call(step)?,
            action => panic!("unknown action {action}"),
        }
        Ok(differences)
    }

    /// If the step has `retry_ms`, repeats the request for that long until the response matches.
    fn call(&mut self, step: &Value) -> io::Result<Vec<String>> {
        let deadline = Instant::now() + millis(step, "retry_ms", 0);
        loop {
            let response = self.request(step).send(self.address)?;
            let differences = self.check_response(step, &response);
            if differences.is_empty() || Instant::now() >= deadline {
                return Ok(differences);
            }
            thread::sleep(Duration::from_millis(100));
        }
    }

    fn open_stream(&mut self, step: &Value) -> io::Result<()> {
        let stream = BackgroundStream::open(self.address, self.request(step))?;
        self.streams.insert(string(step, "stream").to_owned(), stream);
        Ok(())
    }

    fn stream(&mut self, step: &Value) -> &mut BackgroundStream {
        self.streams.get_mut(string(step, "stream")).expect("an earlier step opens the stream")
    }

    /// Sends a request for a lock or an election, and waits until it has joined the queue.
    fn start_blocking_call(&mut self, step: &Value) {
        let request = self.request(step);
        let address = self.address;
        let revision_before = current_revision(address);

        // At the latest, the thread ends when the server does.
        let (sender, receiver) = mpsc::channel();
        thread::spawn(move || sender.send(request.send(address)));
        self.blocked_calls.insert(string(step, "call").to_owned(), receiver);

        // A lock or a campaign first writes a key, whose revision is its place in the queue. No
        // response arrives while it blocks, so the new revision is the sign that it has queued.
        wait::until("the call has written its key", || current_revision(address) > revision_before);
    }

    fn check_still_blocked(&self, step: &Value) -> Option<String> {
        let call = &self.blocked_calls[string(step, "call")];
        // A timeout is the expected result, and returns `None` for "no difference".
        let response = call.recv_timeout(millis(step, "ms", 300)).ok()?;
        Some(format!("the call returned: {response:?}"))
    }

    fn join_blocking_call(&mut self, step: &Value) -> io::Result<Vec<String>> {
        let call = &self.blocked_calls[string(step, "call")];
        match call.recv_timeout(millis(step, "timeout_ms", 8000)) {
            Ok(response) => Ok(self.check_response(step, &response?)),
            Err(_) => Ok(vec!["the call did not return in time".to_owned()]),
        }
    }

    /// Prepares a shared server for the next case.
    fn clean_up(&mut self) {
        for stream in self.streams.values() {
            stream.close();
        }
        for id in self.placeholders.lease_ids() {
            self.post_ignoring_errors("/v3/lease/revoke", &json!({"ID": id}));
        }
        let prefix = self.placeholders.key_prefix().as_bytes();
        let keys = json!({"key": b64(prefix), "range_end": b64(&prefix_end(prefix))});
        self.post_ignoring_errors("/v3/kv/deleterange", &keys);
    }

    /// Cleaning up fails if a lease has expired, or if the case has enabled authentication.
    fn post_ignoring_errors(&self, path: &str, body: &Value) {
        if let Ok(mut connection) = Connection::open(self.address) {
            let _ = connection.call(&Request::post(path, body.to_string().as_bytes()));
        }
    }
}

/// Building requests.
impl Runner {
    fn request(&mut self, step: &Value) -> OwnedRequest {
        let mut headers = Vec::new();
        for (name, value) in entries(&step["headers"]) {
            headers.push((name.clone(), self.placeholders.expand_text(value.as_str().unwrap())));
        }
        OwnedRequest {
            method: step["method"].as_str().unwrap_or("POST").to_owned(),
            path: self.placeholders.expand_text(step["path"].as_str().unwrap_or_default()),
            headers,
            body: self.request_body(step).map(String::into_bytes),
        }
    }

    /// A step has the text `raw`, or the JSON document `body`, or the list `bodies` for a stream.
    fn request_body(&mut self, step: &Value) -> Option<String> {
        if let Some(raw) = step["raw"].as_str() {
            return Some(self.placeholders.expand_text(raw));
        }
        if let Some(bodies) = step["bodies"].as_array() {
            let lines: Vec<String> =
                bodies.iter().map(|body| self.placeholders.expand(body).to_string()).collect();
            return Some(lines.join("\n"));
        }
        Some(self.placeholders.expand(step.get("body")?).to_string())
    }
}

/// Checking responses.
impl Runner {
    fn check_response(&mut self, step: &Value, response: &Response) -> Vec<String> {
        let text = truncate(response.text());
        let (format, body) = match parse_body(step, response) {
            Ok(parsed) => parsed,
            Err(error) => return vec![format!("{error}: {text}")],
        };
        // Capture first, so that this step's own `expect` can use the captured values.
        self.capture(step, &body);

        let expect = &step["expect"];
        let status = response.status;
        if expect["status"] != status {
            return vec![format!("status: expected {}, got {status}: {text}", expect["status"])];
        }

        let mut differences = check_headers(&expect["headers"], response);
        for expected_format in ["body", "messages", "text"] {
            let Some(expected) = expect.get(expected_format) else { continue };
            let expected = self.placeholders.expand(expected);

            if expected_format != format {
                differences
                    .push(format!("expected {expected_format} {expected}, got {format} {text}"));
            } else if format == "body" && status >= 400 {
                let expected = code_and_message(&expected);
                differences.extend(compare::differences(step, &expected, &code_and_message(&body)));
            } else {
                differences.extend(compare::differences(step, &expected, &body));
            }
        }
        differences
    }

    /// Compares the stream's next items with `expect`. Each watch event is one item, however the
    /// server has grouped the events. In a step with `strict`, each whole message is one item.
    fn check_messages(&mut self, step: &Value) -> Vec<String> {
        let count = step["expect"].as_array().unwrap().len();
        let stream = self.stream(step);
        stream.keeps_messages_whole = step["strict"] == true;
        let (actual, mut differences) = stream.receive(count, millis(step, "timeout_ms", 5000));
        if actual.len() < count {
            differences.push(format!("expected {count} messages, got {}", actual.len()));
        }

        self.capture(step, &json!(actual));
        let expected = self.placeholders.expand(&step["expect"]);
        differences.extend(compare_by_watch(step, expected.as_array().unwrap(), &actual));
        differences
    }

    fn capture(&mut self, step: &Value, response: &Value) {
        for (name, path) in entries(&step["capture"]) {
            self.placeholders.capture(name, value_at(response, path.as_str().unwrap()).clone());
        }
    }
}

/// Parses a response. Also returns the field of `expect` for its format: `messages` for a stream,
/// `body` for JSON, or `text`.
fn parse_body(step: &Value, response: &Response) -> serde_json::Result<(&'static str, Value)> {
    if step["ndjson"] == true {
        let lines = response.text().lines().filter(|line| !line.trim().is_empty());
        let messages: serde_json::Result<Value> =
            lines.map(serde_json::from_str::<Value>).collect();
        return Ok(("messages", messages?));
    }

    let has_json_type = response.header("content-type").is_some_and(|value| value.contains("json"));
    if (has_json_type || response.body.starts_with(b"{"))
        && let Ok(value) = serde_json::from_slice(&response.body)
    {
        return Ok(("body", value));
    }
    Ok(("text", response.text().into()))
}

fn check_headers(expected_headers: &Value, response: &Response) -> Vec<String> {
    let mut differences = Vec::new();
    for (name, expected) in entries(expected_headers) {
        let actual = response.header(name).unwrap_or_default();
        if expected != actual {
            differences.push(format!("header {name}: expected {expected}, got {actual:?}"));
        }
    }
    differences
}

/// Compares the items of a stream. If it has several watches, the order matters only within each.
fn compare_by_watch(step: &Value, expected: &[Value], actual: &[Value]) -> Vec<String> {
    let mut watch_ids: BTreeSet<&str> = expected.iter().map(watch_id).collect();
    if watch_ids.len() < 2 {
        return compare::differences(step, &json!(expected), &json!(actual));
    }

    watch_ids.extend(actual.iter().map(watch_id));
    let mut differences = Vec::new();
    for id in watch_ids {
        let expected = items_of_watch(expected, id);
        differences.extend(compare::differences(step, &expected, &items_of_watch(actual, id)));
    }
    differences
}

fn items_of_watch(items: &[Value], id: &str) -> Value {
    items.iter().filter(|item| watch_id(item) == id).cloned().collect()
}

/// The ID 0 is a default value, so JSON omits it.
fn watch_id(item: &Value) -> &str {
    item["watch_id"].as_str().or(item["msg"]["result"]["watch_id"].as_str()).unwrap_or("0")
}

/// Iterates over an object that may be absent.
fn entries(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    object.as_object().into_iter().flatten()
}

fn string<'a>(step: &'a Value, field: &str) -> &'a str {
    step[field].as_str().unwrap_or_else(|| panic!("no {field} in {step}"))
}

/// Returns the duration in a field of the step, or `default_ms` if the field is missing.
fn millis(step: &Value, field: &str, default_ms: u64) -> Duration {
    Duration::from_millis(step[field].as_u64().unwrap_or(default_ms))
}
