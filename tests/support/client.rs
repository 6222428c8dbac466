//! etcd's calls, over a connection that is kept open.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use crate::fault::network;
use crate::http::{Connection, RESPONSE_TIMEOUT, Request, Response};
use crate::wait;

/// A client. It connects when it has something to send, and connects again after a failure.
pub struct Client {
    address: SocketAddr,
    connection: Option<Connection>,
    patience: Duration,
    namespace: Option<PathBuf>,
}

/// Why there is no good answer to a call.
#[derive(Clone, Debug)]
pub enum CallError {
    /// The server refused the call, so nothing happened.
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
    pub more: bool,
    pub count: i64,
}

/// The result of a compare-and-put.
#[derive(Clone, Debug)]
pub enum CompareAndPut {
    Succeeded { revision: i64 },
    Failed { revision: i64, row: Option<KeyValue> },
}

impl Client {
    pub fn new(address: SocketAddr) -> Client {
        Client { address, connection: None, patience: RESPONSE_TIMEOUT, namespace: None }
    }

    /// Makes the client connect from inside this network namespace.
    pub fn in_namespace(self, namespace: Option<PathBuf>) -> Client {
        Client { namespace, ..self }
    }

    /// Sets how long the client waits for an answer. After that, the result of the call is unknown.
    pub fn with_timeout(mut self, patience: Duration) -> Client {
        self.patience = patience;
        self
    }

    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Makes any call, and gives the JSON of a good answer.
    pub fn call(&mut self, path: &str, body: &Value) -> Result<Value, CallError> {
        let answer = self.send(path, body.to_string().as_bytes())?;
        let value: Value = serde_json::from_slice(&answer.body)
            .map_err(|error| CallError::Unknown(format!("{path}: {error}: {:?}", answer.text())))?;
        if answer.status == 200 {
            return Ok(value);
        }
        let code = value["code"].as_i64().unwrap_or(-1);
        let message = value["message"].as_str().unwrap_or_default().to_owned();
        // Code 4 is "deadline exceeded" and 14 is "unavailable": the result is unknown. With every
        // other code, the server refused the call before it was proposed, or when it was applied.
        match code {
            4 | 14 => Err(CallError::Unknown(format!("{path}: {} {message}", answer.status))),
            _ => Err(CallError::Rejected { status: answer.status, code, message }),
        }
    }

    fn send(&mut self, path: &str, body: &[u8]) -> Result<Response, CallError> {
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => {
                let open = || Connection::open_with_timeout(self.address, self.patience);
                let opened = self
                    .namespace
                    .as_ref()
                    .map_or_else(open, |namespace| network::inside(namespace, open));
                opened.map_err(|error| CallError::NotSent(format!("{path}: {error}")))?
            }
        };
        let answer = connection
            .call(&Request::post(path, body))
            .map_err(|error| CallError::Unknown(format!("{path}: {error}")))?;
        let closes =
            answer.header("connection").is_some_and(|value| value.eq_ignore_ascii_case("close"));
        self.connection = (!closes).then_some(connection);
        Ok(answer)
    }

    /// Puts a value, and gives the revision of the write.
    pub fn put(&mut self, key: &[u8], value: &[u8]) -> Result<i64, CallError> {
        let answer = self.call("/v3/kv/put", &json!({"key": b64(key), "value": b64(value)}))?;
        revision(&answer)
    }

    /// Deletes a key, and gives the revision and the number of deleted keys.
    pub fn delete(&mut self, key: &[u8]) -> Result<(i64, i64), CallError> {
        let answer = self.call("/v3/kv/deleterange", &json!({"key": b64(key)}))?;
        Ok((revision(&answer)?, number(&answer["deleted"])?))
    }

    /// Reads the newest value of one key.
    pub fn get(&mut self, key: &[u8]) -> Result<RangeResult, CallError> {
        self.range(&json!({"key": b64(key)}))
    }

    /// Reads all keys that begin with `prefix`, in pages that are small enough for any server to
    /// send whole.
    pub fn prefix(&mut self, prefix: &[u8]) -> Result<RangeResult, CallError> {
        let end = b64(&prefix_end(prefix));
        let mut all = self.range(&json!({"key": b64(prefix), "range_end": end, "limit": PAGE}))?;
        while all.more {
            let mut next = all.kvs.last().expect("more of nothing").key.clone();
            next.push(0);
            let at = all.revision;
            let page = self.range(
                &json!({"key": b64(&next), "range_end": end, "limit": PAGE, "revision": at.to_string()}),
            )?;
            all.kvs.extend(page.kvs);
            all.more = page.more;
        }
        Ok(all)
    }

    pub fn range(&mut self, request: &Value) -> Result<RangeResult, CallError> {
        let answer = self.call("/v3/kv/range", request)?;
        let more = answer["more"].as_bool().unwrap_or(false);
        Ok(RangeResult {
            revision: revision(&answer)?,
            kvs: rows(&answer["kvs"])?,
            more,
            count: number(&answer["count"])?,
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
        let answer = self.call(
            "/v3/kv/txn",
            &json!({
                "compare": [{"key": key, "target": "MOD", "mod_revision": expect.to_string()}],
                "success": [{"request_put": {"key": key, "value": b64(value)}}],
                "failure": [{"request_range": {"key": key}}],
            }),
        )?;
        let revision = revision(&answer)?;
        if answer["succeeded"] == Value::Bool(true) {
            return Ok(CompareAndPut::Succeeded { revision });
        }
        let found = rows(&answer["responses"][0]["response_range"]["kvs"])?;
        Ok(CompareAndPut::Failed { revision, row: found.into_iter().next() })
    }

    /// Repeats a call until there is a good answer, for at most `patience`.
    #[track_caller]
    pub fn retry<T>(
        &mut self,
        patience: Duration,
        mut ask: impl FnMut(&mut Client) -> Result<T, CallError>,
    ) -> T {
        wait::until_ok(patience, || ask(self))
    }
}

const PAGE: i64 = 2000;

pub fn b64(bytes: &[u8]) -> String {
    STANDARD.encode(bytes)
}

pub fn unb64(value: &Value) -> Result<Vec<u8>, CallError> {
    match value {
        Value::Null => Ok(Vec::new()),
        Value::String(text) => {
            STANDARD.decode(text).map_err(|error| odd(format!("{error}: {text:?}")))
        }
        other => Err(odd(format!("not bytes: {other}"))),
    }
}

/// Reads a 64-bit number, which the JSON holds as a string, or leaves out if it is zero.
pub fn number(value: &Value) -> Result<i64, CallError> {
    match value {
        Value::Null => Ok(0),
        Value::String(text) => text.parse().map_err(|_| odd(format!("not a number: {text:?}"))),
        other => Err(odd(format!("not a number in a string: {other}"))),
    }
}

/// The revision in the header of an answer.
pub fn revision(answer: &Value) -> Result<i64, CallError> {
    number(&answer["header"]["revision"])
}

pub fn rows(kvs: &Value) -> Result<Vec<KeyValue>, CallError> {
    kvs.as_array().into_iter().flatten().map(row).collect()
}

pub fn row(kv: &Value) -> Result<KeyValue, CallError> {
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
        None => end.push(0),
    }
    end
}

/// For an answer that no server should give. The call may have taken effect all the same.
fn odd(what: String) -> CallError {
    CallError::Unknown(what)
}
