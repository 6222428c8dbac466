//! One step of a conformance case. A case is a JSON file of requests with etcd's recorded
//! responses, which the tests replay against Solder. A typical step is:
//!
//! ```json
//! {"path": "/v3/kv/range", "body": {"key": "YQ=="}, "expect": {"status": 200, "body": {}}}
//! ```

use std::time::Duration;

use serde_json::Value;

use super::compare::Leniency;

/// What a step does, according to its field `do`.
pub(super) enum Action<'a> {
    /// `call`, the default. Repeats the request for up to `retry_for`, until the response matches.
    Call { retry_for: Duration },
    /// `sleep`
    Sleep(Duration),
    /// `open` sends a request whose response is a stream, such as a watch.
    OpenStream { name: &'a str },
    /// `close`
    CloseStream { name: &'a str },
    /// `recv` compares the next messages of a stream with `expect`.
    ExpectMessages { name: &'a str, timeout: Duration },
    /// `quiet` checks that a stream stays open and sends nothing.
    ExpectSilence { name: &'a str, duration: Duration },
    /// `start` sends a request that blocks, such as a request for a held lock.
    StartBlockingCall { name: &'a str },
    /// `pending`
    ExpectStillBlocked { name: &'a str, duration: Duration },
    /// `join` waits for the response to a blocking call, and compares it with `expect`.
    FinishBlockingCall { name: &'a str, timeout: Duration },
}

const DEFAULT_SILENCE: Duration = Duration::from_millis(300);
const DEFAULT_MESSAGE_TIMEOUT: Duration = Duration::from_secs(5);
const DEFAULT_BLOCKING_CALL_TIMEOUT: Duration = Duration::from_secs(8);

/// The ways in which a step can give the body of its request.
pub(super) enum RequestBody<'a> {
    Text(&'a str),
    Json(&'a Value),
    /// Several requests on one stream, each on its own line.
    JsonLines(&'a [Value]),
}

#[derive(Clone)]
pub(super) struct Step {
    json: Value,
}

impl Step {
    pub(super) fn new(json: Value) -> Step {
        Step { json }
    }

    /// Identifies the step in a failure message.
    pub(super) fn label(&self) -> &str {
        ["note", "path", "do"]
            .iter()
            .find_map(|field| self.json[field].as_str())
            .unwrap_or_default()
    }

    pub(super) fn action(&self) -> Action<'_> {
        let retry_for = self.duration("retry_ms").unwrap_or_default();
        let duration = self.duration("ms");
        let timeout = self.duration("timeout_ms");

        match self.json["do"].as_str().unwrap_or("call") {
            "call" => Action::Call { retry_for },
            "sleep" => Action::Sleep(duration.unwrap_or_default()),
            "open" => Action::OpenStream { name: self.required_text("stream") },
            "close" => Action::CloseStream { name: self.required_text("stream") },
            "recv" => Action::ExpectMessages {
                name: self.required_text("stream"),
                timeout: timeout.unwrap_or(DEFAULT_MESSAGE_TIMEOUT),
            },
            "quiet" => Action::ExpectSilence {
                name: self.required_text("stream"),
                duration: duration.unwrap_or(DEFAULT_SILENCE),
            },
            "start" => Action::StartBlockingCall { name: self.required_text("call") },
            "pending" => Action::ExpectStillBlocked {
                name: self.required_text("call"),
                duration: duration.unwrap_or(DEFAULT_SILENCE),
            },
            "join" => Action::FinishBlockingCall {
                name: self.required_text("call"),
                timeout: timeout.unwrap_or(DEFAULT_BLOCKING_CALL_TIMEOUT),
            },
            action => panic!("unknown action {action}"),
        }
    }

    pub(super) fn method(&self) -> &str {
        self.json["method"].as_str().unwrap_or("POST")
    }

    pub(super) fn path(&self) -> &str {
        self.json["path"].as_str().unwrap_or_default()
    }

    /// Returns the name and the value of each request header.
    pub(super) fn headers(&self) -> Vec<(&str, &str)> {
        text_fields(&self.json["headers"])
    }

    pub(super) fn request_body(&self) -> Option<RequestBody<'_>> {
        if let Some(text) = self.json["raw"].as_str() {
            Some(RequestBody::Text(text))
        } else if let Some(bodies) = self.json["bodies"].as_array() {
            Some(RequestBody::JsonLines(bodies))
        } else {
            self.json.get("body").map(RequestBody::Json)
        }
    }

    /// Returns what etcd sent. For a stream, that is a list of messages. Otherwise it is an object
    /// with `status`, and optionally with `headers` and one of `body`, `messages` and `text`.
    pub(super) fn expected(&self) -> &Value {
        &self.json["expect"]
    }

    /// Returns the name and the value of each response header to compare.
    pub(super) fn expected_headers(&self) -> Vec<(&str, &str)> {
        text_fields(&self.expected()["headers"])
    }

    /// Returns whether the response has one JSON document on each line.
    pub(super) fn expects_json_lines(&self) -> bool {
        self.json["ndjson"] == true
    }

    /// Returns whether watch events must be grouped into the same messages as in the recording.
    pub(super) fn compares_whole_messages(&self) -> bool {
        self.json["strict"] == true
    }

    /// Returns the values that later steps need, each as a name and a path in the response.
    pub(super) fn captures(&self) -> Vec<(&str, &str)> {
        text_fields(&self.json["capture"])
    }

    pub(super) fn leniency(&self) -> Leniency {
        let mut leniency = Leniency::default();
        // etcd's default quota does not fit in the address space of a 32-bit board.
        if cfg!(target_pointer_width = "32") {
            leniency.ignore("dbSizeQuota");
        }
        for path in self.json["ignore"].as_array().into_iter().flatten() {
            leniency.ignore(path.as_str().unwrap());
        }
        for (path, tolerance) in self.json["approx"].as_object().into_iter().flatten() {
            leniency.allow_difference(path, tolerance.as_i64().unwrap());
        }
        leniency
    }

    fn required_text(&self, field: &str) -> &str {
        self.json[field].as_str().unwrap_or_else(|| panic!("no {field} in {}", self.json))
    }

    fn duration(&self, milliseconds_field: &str) -> Option<Duration> {
        self.json[milliseconds_field].as_u64().map(Duration::from_millis)
    }
}

/// Returns the fields of an object of strings. A missing object has no fields.
fn text_fields(object: &Value) -> Vec<(&str, &str)> {
    let Some(fields) = object.as_object() else { return Vec::new() };
    fields.iter().map(|(name, value)| (name.as_str(), value.as_str().unwrap())).collect()
}
