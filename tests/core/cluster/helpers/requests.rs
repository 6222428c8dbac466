//! Single HTTP requests, for tests that check the status or the error of a response.

use std::net::SocketAddr;

use serde_json::{Value, json};
use test_support::http::{Connection, Request, Stream};

use super::errors::ApiError;

#[derive(Debug)]
pub(crate) struct ApiResponse {
    pub(crate) status: u16,
    pub(crate) text: String,
    /// `Null` if the body is not JSON.
    pub(crate) json: Value,
}

impl ApiResponse {
    /// Returns the JSON of a response that must be successful.
    #[track_caller]
    pub(crate) fn ok(self) -> Value {
        assert_eq!(self.status, 200, "{}", self.text);
        self.json
    }

    /// Returns the error. For a successful response, it equals none of etcd's errors.
    pub(crate) fn error(&self) -> ApiError<'_> {
        // A stream wraps its error in an object.
        let error = if self.json["error"].is_object() { &self.json["error"] } else { &self.json };
        ApiError {
            http_status: self.status,
            grpc_code: error["code"].as_i64().unwrap_or(-1),
            message: error["message"].as_str().unwrap_or_default(),
        }
    }

    /// Returns the cause and the fix that Solder adds to etcd's error.
    #[track_caller]
    pub(crate) fn explanation(&self) -> &str {
        self.json["explanation"].as_str().unwrap_or_else(|| panic!("no explanation: {}", self.text))
    }
}

#[track_caller]
pub(crate) fn get(address: SocketAddr, path: &str) -> ApiResponse {
    send(address, &Request::get(path))
}

#[track_caller]
pub(crate) fn post(address: SocketAddr, path: &str, body: &Value) -> ApiResponse {
    send(address, &Request::post(path, body.to_string().as_bytes()))
}

/// Sends the request once, on a new connection.
#[track_caller]
pub(crate) fn send(address: SocketAddr, request: &Request<'_>) -> ApiResponse {
    let response = Connection::open(address).unwrap().call(request).unwrap();
    ApiResponse {
        status: response.status,
        text: response.text().to_owned(),
        json: serde_json::from_slice(&response.body).unwrap_or_default(),
    }
}

/// Starts a watch, and returns its stream once the member has confirmed it.
#[track_caller]
pub(crate) fn open_watch(address: SocketAddr, create: &Value) -> Stream {
    open_watch_with_headers(address, &[], create)
}

/// Like [`open_watch`], for a watch that ends when its member has no leader.
#[track_caller]
pub(crate) fn open_watch_requiring_leader(address: SocketAddr, create: &Value) -> Stream {
    open_watch_with_headers(address, &require_leader(), create)
}

#[track_caller]
fn open_watch_with_headers(
    address: SocketAddr,
    headers: &[(String, String)],
    create: &Value,
) -> Stream {
    let body = json!({"create_request": create}).to_string();
    let request = Request { headers, ..Request::post("/v3/watch", body.as_bytes()) };
    let mut watch = Stream::open(Connection::open(address).unwrap(), &request).unwrap();

    assert_eq!(watch.status(), 200);
    assert_eq!(next_message(&mut watch)["result"]["created"], true);
    watch
}

/// Waits for the next JSON message of a stream.
#[track_caller]
pub(crate) fn next_message(stream: &mut Stream) -> Value {
    let line = stream.message().unwrap().expect("the stream has ended");
    serde_json::from_slice(&line).unwrap()
}

/// Returns the header that makes a request fail, instead of waiting, while there is no leader.
pub(crate) fn require_leader() -> [(String, String); 1] {
    [("Grpc-Metadata-hasleader".to_owned(), "true".to_owned())]
}

/// Returns the elements of a JSON array. etcd's API omits empty arrays.
pub(crate) fn elements(array: &Value) -> &[Value] {
    array.as_array().map_or(&[], Vec::as_slice)
}
