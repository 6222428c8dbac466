//! Replays the steps of one conformance case against a server. Each step has a request and the
//! response that etcd gave, or acts on a stream or blocking call that an earlier step has started.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::mpsc::{self, Receiver};
use std::time::{Duration, Instant};
use std::{fmt, io, thread};

use serde_json::{Value, json};
use test_support::client::{b64, prefix_end};
use test_support::http::{Connection, Request, Response};
use test_support::{Client, wait};

use super::expectation::{response_differences, stream_differences};
use super::placeholders::Placeholders;
use super::request::OwnedRequest;
use super::step::{Action, Step};
use super::stream::{BackgroundStream, Grouping};

const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// A step whose result differs from the recording.
pub(crate) struct Failure {
    step: String,
    pub(super) differences: Vec<String>,
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:\n    {}", self.step, self.differences.join("\n    "))
    }
}

/// Runs all steps, even after a failure. Then deletes the keys and leases that they have created.
pub(super) fn run_steps(address: SocketAddr, case_name: &str, steps: &[Step]) -> Vec<Failure> {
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
            let step = format!("{case_name} step {} {}", index + 1, step.label());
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

struct Runner {
    address: SocketAddr,
    /// The values that differ between runs, such as revisions and lease IDs.
    placeholders: Placeholders,
    /// The open streams, by their name in the case.
    streams: BTreeMap<String, BackgroundStream>,
    /// The blocking calls, by their name in the case. Each channel delivers the response.
    blocked_calls: BTreeMap<String, Receiver<io::Result<Response>>>,
}

impl Runner {
    /// Runs a step, and describes each difference from the recording.
    fn run(&mut self, step: &Step) -> io::Result<Vec<String>> {
        let mut differences = Vec::new();
        match step.action() {
            Action::Call { retry_for } => differences = self.call(step, retry_for)?,
            Action::Sleep(duration) => thread::sleep(duration),
            Action::OpenStream { name } => self.open_stream(step, name)?,
            Action::CloseStream { name } => self.stream(name).close(),
            Action::ExpectMessages { name, timeout } => {
                differences = self.check_messages(step, name, timeout);
            }
            Action::ExpectSilence { name, duration } => {
                differences.extend(self.stream(name).check_silent(duration));
            }
            Action::StartBlockingCall { name } => self.start_blocking_call(step, name),
            Action::ExpectStillBlocked { name, duration } => {
                if let Ok(response) = self.blocked_calls[name].recv_timeout(duration) {
                    differences.push(format!("the call returned: {response:?}"));
                }
            }
            Action::FinishBlockingCall { name, timeout } => {
                differences = self.finish_blocking_call(step, name, timeout)?;
            }
        }
        Ok(differences)
    }

    fn call(&mut self, step: &Step, retry_for: Duration) -> io::Result<Vec<String>> {
        let deadline = Instant::now() + retry_for;
        loop {
            let response =
                OwnedRequest::for_step(step, &mut self.placeholders).send(self.address)?;
            let differences = response_differences(step, &response, &mut self.placeholders);
            if differences.is_empty() || Instant::now() >= deadline {
                return Ok(differences);
            }
            thread::sleep(RETRY_INTERVAL);
        }
    }

    fn open_stream(&mut self, step: &Step, name: &str) -> io::Result<()> {
        let request = OwnedRequest::for_step(step, &mut self.placeholders);
        self.streams.insert(name.to_owned(), BackgroundStream::open(self.address, request)?);
        Ok(())
    }

    fn stream(&mut self, name: &str) -> &mut BackgroundStream {
        self.streams.get_mut(name).expect("an earlier step opens the stream")
    }

    fn check_messages(&mut self, step: &Step, name: &str, timeout: Duration) -> Vec<String> {
        let count = step.expected().as_array().unwrap().len();
        let grouping =
            if step.compares_whole_messages() { Grouping::ByMessage } else { Grouping::ByEvent };

        let (items, mut differences) = self.stream(name).receive(count, grouping, timeout);
        if items.len() < count {
            differences.push(format!("expected {count} messages, got {}", items.len()));
        }

        differences.extend(stream_differences(step, &items, &mut self.placeholders));
        differences
    }

    /// Sends a request for a lock or an election, and waits until it has joined the queue.
    fn start_blocking_call(&mut self, step: &Step, name: &str) {
        let request = OwnedRequest::for_step(step, &mut self.placeholders);
        let address = self.address;
        let revision_before = current_revision(address);

        // At the latest, the thread ends when the server does.
        let (sender, receiver) = mpsc::channel();
        thread::spawn(move || sender.send(request.send(address)));
        self.blocked_calls.insert(name.to_owned(), receiver);

        // A lock or a campaign first writes a key, whose revision is its place in the queue. No
        // response arrives while it blocks, so the new revision is the sign that it has queued.
        wait::until("the call has written its key", || current_revision(address) > revision_before);
    }

    fn finish_blocking_call(
        &mut self,
        step: &Step,
        name: &str,
        timeout: Duration,
    ) -> io::Result<Vec<String>> {
        match self.blocked_calls[name].recv_timeout(timeout) {
            Ok(response) => Ok(response_differences(step, &response?, &mut self.placeholders)),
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
