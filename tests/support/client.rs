//! A client for etcd's JSON API.

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use crate::fault::network;
use crate::http::{Connection, RESPONSE_TIMEOUT, Request, Response};
use crate::wait;

/// Every server under test can send this many keys in one response.
const PAGE_KEYS: i64 = 2000;

/// The gRPC codes that leave the result of a call unknown. With every other code, the server
/// rejected the call before it was proposed, or when it was applied.
const DEADLINE_EXCEEDED: i64 = 4;
const UNAVAILABLE: i64 = 14;

/// Connects at its first request and keeps the connection open. It reconnects after a failure.
pub struct Client {
    address: SocketAddr,
    connection: Option<Connection>,
    timeout: Duration,
    /// The file of the network namespace to connect from, if that is not the test's own.
    namespace: Option<PathBuf>,
}

/// Why a call has no successful response.
#[derive(Clone, Debug)]
pub enum CallError {
    /// The server rejected the call, so it had no effect.
    Rejected { status: u16, code: i64, message: String },
    /// The call may take effect now, later or never.
    Unknown(String),
    /// The call was never sent.
    NotSent(String),
}

/// One key with its value, as it was read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyValue {
    pub key: Vec<u8>,
    pub value: Vec<u8>,
    pub create_revision: i64,
    pub mod_revision: i64,
    pub version: i64,
}

/// The result of a range request.
#[derive(Clone, Debug)]
pub struct RangeResult {
    /// The store's revision at the time of the read.
    pub revision: i64,
    pub kvs: Vec<KeyValue>,
    /// Whether the request's limit has cut off further keys.
    pub more: bool,
    /// The number of keys in the whole range, regardless of the limit.
    pub count: i64,
}

/// The result of a compare-and-put.
#[derive(Clone, Debug)]
pub enum CompareAndPut {
    Succeeded { revision: i64 },
    Failed { revision: i64, current: Option<KeyValue> },
}

impl Client {
    pub fn new(address: SocketAddr) -> Client {
        Client { address, connection: None, timeout: RESPONSE_TIMEOUT, namespace: None }
    }

    /// Makes the client connect from inside this network namespace.
    pub fn in_namespace(self, namespace: Option<PathBuf>) -> Client {
        Client { namespace, ..self }
    }

    /// Sets how long the client waits for a response. After that, the result of the call is
    /// unknown.
    pub fn with_timeout(mut self, timeout: Duration) -> Client {
        self.timeout = timeout;
        self
    }

    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Posts `body` to `path`, and returns the JSON of a successful response.
    pub fn call(&mut self, path: &str, body: &Value) -> Result<Value, CallError> {
        let response = self.send(path, body.to_string().as_bytes())?;
        let value: Value = serde_json::from_slice(&response.body).map_err(|error| {
            CallError::Unknown(format!("{path}: {error}: {:?}", response.text()))
        })?;
        if response.status == 200 {
            return Ok(value);
        }
        let code = value["code"].as_i64().unwrap_or(-1);
        let message = value["message"].as_str().unwrap_or_default().to_owned();
        match code {
            DEADLINE_EXCEEDED | UNAVAILABLE => {
                Err(CallError::Unknown(format!("{path}: {} {message}", response.status)))
            }
            _ => Err(CallError::Rejected { status: response.status, code, message }),
        }
    }

    fn send(&mut self, path: &str, body: &[u8]) -> Result<Response, CallError> {
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => {
                self.connect().map_err(|error| CallError::NotSent(format!("{path}: {error}")))?
            }
        };
        let response = connection
            .call(&Request::post(path, body))
            .map_err(|error| CallError::Unknown(format!("{path}: {error}")))?;
        let closes =
            response.header("connection").is_some_and(|value| value.eq_ignore_ascii_case("close"));
        self.connection = (!closes).then_some(connection);
        Ok(response)
    }

    fn connect(&self) -> io::Result<Connection> {
        let open = || Connection::open_with_timeout(self.address, self.timeout);
        match &self.namespace {
            Some(namespace) => network::inside(namespace, open),
            None => open(),
        }
    }

    /// Puts a value, and returns the revision of the write.
    pub fn put(&mut self, key: &[u8], value: &[u8]) -> Result<i64, CallError> {
        let response = self.call("/v3/kv/put", &json!({"key": b64(key), "value": b64(value)}))?;
        revision(&response)
    }

    /// Deletes a key, and returns the revision and the number of deleted keys.
    pub fn delete(&mut self, key: &[u8]) -> Result<(i64, i64), CallError> {
        let response = self.call("/v3/kv/deleterange", &json!({"key": b64(key)}))?;
        Ok((revision(&response)?, number(&response["deleted"])?))
    }

    /// Reads the newest value of one key.
    pub fn get(&mut self, key: &[u8]) -> Result<RangeResult, CallError> {
        self.range(&json!({"key": b64(key)}))
    }

    /// Reads all keys that begin with `prefix`, one page at a time.
    pub fn get_prefix(&mut self, prefix: &[u8]) -> Result<RangeResult, CallError> {
        let end = b64(&prefix_end(prefix));
        let mut all =
            self.range(&json!({"key": b64(prefix), "range_end": end, "limit": PAGE_KEYS}))?;
        while all.more {
            let mut next = all.kvs.last().expect("a page with `more` is not empty").key.clone();
            // Appending a zero byte gives the first possible key after the last key of the page.
            next.push(0);
            // Read every page at the revision of the first page, so that concurrent writes cannot
            // make the result inconsistent.
            let page = self.range(&json!({
                "key": b64(&next),
                "range_end": end,
                "limit": PAGE_KEYS,
                "revision": all.revision.to_string(),
            }))?;
            all.kvs.extend(page.kvs);
            all.more = page.more;
        }
        Ok(all)
    }

    pub fn range(&mut self, request: &Value) -> Result<RangeResult, CallError> {
        let response = self.call("/v3/kv/range", request)?;
        let more = response["more"].as_bool().unwrap_or(false);
        Ok(RangeResult {
            revision: revision(&response)?,
            kvs: parse_kvs(&response["kvs"])?,
            more,
            count: number(&response["count"])?,
        })
    }

    /// Puts the value if the key's mod revision is `expect` (0 means that the key does not exist).
    /// Otherwise it reads the key.
    pub fn compare_and_put(
        &mut self,
        key: &[u8],
        expect: i64,
        value: &[u8],
    ) -> Result<CompareAndPut, CallError> {
        let key = b64(key);
        let response = self.call(
            "/v3/kv/txn",
            &json!({
                "compare": [{"key": key, "target": "MOD", "mod_revision": expect.to_string()}],
                "success": [{"request_put": {"key": key, "value": b64(value)}}],
                "failure": [{"request_range": {"key": key}}],
            }),
        )?;
        let revision = revision(&response)?;
        if response["succeeded"] == Value::Bool(true) {
            return Ok(CompareAndPut::Succeeded { revision });
        }
        let found = parse_kvs(&response["responses"][0]["response_range"]["kvs"])?;
        Ok(CompareAndPut::Failed { revision, current: found.into_iter().next() })
    }

    /// Repeats a call until it succeeds. The test fails after `timeout`.
    #[track_caller]
    pub fn retry<T>(
        &mut self,
        timeout: Duration,
        mut call: impl FnMut(&mut Client) -> Result<T, CallError>,
    ) -> T {
        wait::until_ok(timeout, || call(self))
    }
}

pub fn b64(bytes: &[u8]) -> String {
    STANDARD.encode(bytes)
}

pub fn unb64(value: &Value) -> Result<Vec<u8>, CallError> {
    match value {
        Value::Null => Ok(Vec::new()),
        Value::String(text) => {
            STANDARD.decode(text).map_err(|error| malformed(format!("{error}: {text:?}")))
        }
        other => Err(malformed(format!("not bytes: {other}"))),
    }
}

/// Reads a 64-bit number, which the JSON holds as a string, or leaves out if it is zero.
pub fn number(value: &Value) -> Result<i64, CallError> {
    match value {
        Value::Null => Ok(0),
        Value::String(text) => {
            text.parse().map_err(|_| malformed(format!("not a number: {text:?}")))
        }
        other => Err(malformed(format!("not a number in a string: {other}"))),
    }
}

/// Returns the revision in the header of a response.
pub fn revision(response: &Value) -> Result<i64, CallError> {
    number(&response["header"]["revision"])
}

/// Parses the `kvs` of a response.
pub fn parse_kvs(kvs: &Value) -> Result<Vec<KeyValue>, CallError> {
    kvs.as_array().into_iter().flatten().map(parse_kv).collect()
}

/// Parses one key-value pair.
pub fn parse_kv(kv: &Value) -> Result<KeyValue, CallError> {
    Ok(KeyValue {
        key: unb64(&kv["key"])?,
        value: unb64(&kv["value"])?,
        create_revision: number(&kv["create_revision"])?,
        mod_revision: number(&kv["mod_revision"])?,
        version: number(&kv["version"])?,
    })
}

/// The first key after all keys that begin with `prefix`.
pub fn prefix_end(prefix: &[u8]) -> Vec<u8> {
    let mut end = prefix.to_vec();
    while end.last() == Some(&0xff) {
        end.pop();
    }
    match end.last_mut() {
        Some(last) => *last += 1,
        // In etcd's API, a range end of one zero byte means "to the last key".
        None => end.push(0),
    }
    end
}

/// The error for a malformed response. The call may have taken effect anyway.
fn malformed(problem: String) -> CallError {
    CallError::Unknown(problem)
}
