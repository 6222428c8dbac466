//! Sends requests to an [`ApiFixture`] over plain HTTP. Each request uses a new connection.
//!
//! A JSON body can be given as a `serde_json::Value` or as text.
//!
//! `ApiFixture` is a single-member cluster in the test's process. A JSON call is a POST to one of
//! etcd's `/v3/` routes, whose keys and values are in base64.

use std::fmt::Display;

use serde_json::{Value, json};
use solder_client::rpc::{Kind, StreamCall as _, WatchRequest};
use test_support::client::{b64, unb64};
use test_support::http::{Connection, Response};
use test_support::{prometheus, wait};

use super::fixture::ApiFixture;

#[derive(Debug)]
pub(crate) struct JsonResponse {
    pub(crate) status: u16,
    pub(crate) body: Value,
}

impl From<Response> for JsonResponse {
    fn from(response: Response) -> JsonResponse {
        JsonResponse { status: response.status, body: response.json() }
    }
}

impl ApiFixture {
    pub(crate) fn connect(&self) -> Connection {
        Connection::open(self.address).unwrap()
    }

    pub(crate) fn send(
        &self,
        method: &str,
        path: &str,
        headers: &[&str],
        body: impl AsRef<[u8]>,
    ) -> Response {
        self.connect().send(method, path, headers, body.as_ref())
    }

    /// Sends a request that must succeed, and returns the response body.
    #[track_caller]
    pub(crate) fn send_ok(&self, method: &str, path: &str, body: impl AsRef<[u8]>) -> String {
        let response = self.send(method, path, &[], body);
        assert_eq!(response.status, 200, "{method} {path}: {}", response.text());
        response.text().to_owned()
    }

    pub(crate) fn get(&self, path: &str) -> Response {
        self.send("GET", path, &[], "")
    }

    /// Sends a GET request that must succeed.
    #[track_caller]
    pub(crate) fn get_json(&self, path: &str) -> Value {
        serde_json::from_str(&self.send_ok("GET", path, "")).unwrap()
    }

    /// Makes a JSON call that may fail.
    pub(crate) fn try_call(&self, path: &str, body: impl Display) -> JsonResponse {
        self.send("POST", path, &[], body.to_string()).into()
    }

    /// Makes a JSON call that must succeed.
    #[track_caller]
    pub(crate) fn call(&self, path: &str, body: impl Display) -> Value {
        serde_json::from_str(&self.send_ok("POST", path, body.to_string())).unwrap()
    }

    /// Sends a request without waiting for the response.
    pub(crate) fn start_request(
        &self,
        method: &str,
        path: &str,
        headers: &[&str],
        body: impl Display,
    ) -> Connection {
        let mut client = self.connect();
        client.request(method, path, headers, body.to_string().as_bytes());
        client
    }

    /// Sends a request that must succeed, and reads only the head of its response.
    #[track_caller]
    pub(crate) fn open_stream(
        &self,
        method: &str,
        path: &str,
        headers: &[&str],
        body: impl Display,
    ) -> Connection {
        let mut client = self.start_request(method, path, headers, body);
        let (status, _headers) = client.head();
        assert_eq!(status, 200, "{method} {path}");
        client
    }

    /// Opens a watch stream, and sends all of `requests` on it.
    #[track_caller]
    pub(crate) fn watch(&self, requests: &[Value]) -> Connection {
        let body: String = requests.iter().map(Value::to_string).collect();
        self.open_stream("POST", "/v3/watch", &[], body)
    }

    /// Returns the value of a metric that has no labels.
    pub(crate) fn metric(&self, name: &str) -> Option<f64> {
        let metrics = self.send_ok("GET", "/metrics", "");
        prometheus::check(&metrics);
        prometheus::value(&metrics, name)
    }

    pub(crate) fn wait_for_watch_streams(&self, count: u32) {
        wait::until("the watch streams are open", || {
            self.metric("etcd_debugging_mvcc_watch_stream_total") == Some(count.into())
        });
    }

    #[track_caller]
    pub(crate) fn put(&self, key: &str, value: &str) {
        self.call(
            "/v3/kv/put",
            json!({"key": b64(key.as_bytes()), "value": b64(value.as_bytes())}),
        );
    }

    /// Stores `value` under each key, in transactions of 100 keys.
    pub(crate) fn put_all(&self, keys: impl IntoIterator<Item = String>, value: &str) {
        let value = b64(value.as_bytes());
        let mut puts = Vec::new();
        for key in keys {
            puts.push(json!({"request_put": {"key": b64(key.as_bytes()), "value": value}}));
        }
        for batch in puts.chunks(100) {
            self.call("/v3/kv/txn", json!({"success": batch}));
        }
    }

    pub(crate) fn keys_with_prefix(&self, prefix: &str) -> Vec<String> {
        let response = self.call("/v3/kv/range", prefix_range(prefix));
        items(&response["kvs"]).iter().map(|kv| decode_text(&kv["key"])).collect()
    }

    #[track_caller]
    pub(crate) fn grant_lease(&self, id: i64, ttl_s: i64) {
        self.call("/v3/lease/grant", json!({"ID": id, "TTL": ttl_s}));
    }

    #[track_caller]
    pub(crate) fn revoke_lease(&self, id: i64) {
        self.call("/v3/lease/revoke", json!({"ID": id}));
    }

    /// Returns the IDs of the leases that clients can see.
    pub(crate) fn lease_ids(&self) -> Vec<i64> {
        let response = self.call("/v3/lease/leases", "{}");
        items(&response["leases"]).iter().map(|lease| int64(&lease["ID"])).collect()
    }

    /// Creates an access token, and returns it in the form `NAME.SECRET`.
    #[track_caller]
    pub(crate) fn create_access_token(&self, request: Value) -> String {
        let response = self.call("/v3/cluster/access", &request);
        created_token(request["name"].as_str().unwrap(), &response)
    }
}

/// Returns the access token from the response to its creation.
pub(super) fn created_token(name: &str, response: &Value) -> String {
    // The URL ends with `#SECRET.FINGERPRINT`.
    let (_, fragment) = response["url"].as_str().unwrap().split_once('#').unwrap();
    let (secret, _) = fragment.split_once('.').unwrap();
    format!("{name}.{secret}")
}

/// Returns the items of a list. etcd's JSON omits a list that is empty.
pub(crate) fn items(list: &Value) -> &[Value] {
    if list.is_null() { &[] } else { list.as_array().unwrap() }
}

/// Parses a 64-bit integer. etcd's JSON sends it as a string, and omits it if it is zero.
pub(crate) fn int64(number: &Value) -> i64 {
    test_support::client::number(number).unwrap()
}

/// Decodes a key or value from base64.
pub(crate) fn decode_text(field: &Value) -> String {
    String::from_utf8(unb64(field).unwrap()).unwrap()
}

/// Returns the `key` and `range_end` fields that select all keys with this prefix.
pub(crate) fn prefix_range(prefix: &str) -> Value {
    let end = test_support::client::prefix_end(prefix.as_bytes());
    json!({"key": b64(prefix.as_bytes()), "range_end": b64(&end)})
}

/// Returns `object` with the fields of `extra` added.
pub(crate) fn with_fields(mut object: Value, extra: Value) -> Value {
    for (name, value) in extra.as_object().unwrap() {
        object[name] = value.clone();
    }
    object
}

/// Replaces each `<text>` with the base64 of `text`, so that tables of requests stay readable.
/// `<\0>` stands for the zero byte, which etcd uses for an unbounded range.
pub(crate) fn encode_placeholders(template: &str) -> String {
    let mut result = String::new();
    let mut rest = template;
    while let Some((before, after)) = rest.split_once('<') {
        let (text, after) = after.split_once('>').unwrap();
        result += before;
        result += &b64(text.replace(r"\0", "\0").as_bytes());
        rest = after;
    }
    result + rest
}

/// Returns the declarations of all JSON calls that are not streams.
pub(crate) fn unary_calls() -> Vec<solder_api::CallInfo> {
    let mut calls: Vec<_> = solder_api::calls().collect();
    calls.retain(|call| matches!(call.target.kind, Kind::Read | Kind::Write));
    assert!(calls.iter().all(|call| call.target != WatchRequest::TARGET));

    // A call without a path exists only in gRPC.
    calls.retain(|call| !call.target.path.is_empty());
    calls
}
