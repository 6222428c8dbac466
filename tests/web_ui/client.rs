//! An HTTP client that sends requests as the web UI's JavaScript does.
//!
//! The web UI's endpoints are under `/page/`. A request that changes data needs a token against
//! cross-site request forgery (CSRF), in the header `Solder-Token`.

use std::fs;
use std::net::SocketAddr;
use std::time::Instant;

use serde_json::Value;
use test_support::http::{Connection, Request, Response, Stream};
use test_support::{Server, wait};

/// Sends the same headers with each request: a session cookie, a CSRF token, both or neither. It
/// does not store cookies. To log it in, pass the header `Cookie` to `with_header`.
pub(super) struct WebUiClient {
    address: SocketAddr,
    headers: Vec<(String, String)>,
}

impl WebUiClient {
    /// Acts as a browser that has loaded the web UI without logging in: it has a CSRF token, but no
    /// cookie.
    pub(super) fn open(server: &Server) -> WebUiClient {
        WebUiClient::without_headers(server).with_csrf_token()
    }

    pub(super) fn without_headers(server: &Server) -> WebUiClient {
        WebUiClient { address: server.address(), headers: Vec::new() }
    }

    pub(super) fn with_header(mut self, name: &str, value: &str) -> WebUiClient {
        self.headers.push((name.to_owned(), value.to_owned()));
        self
    }

    /// Reads the CSRF token from the first event of the event stream.
    pub(super) fn with_csrf_token(self) -> WebUiClient {
        let mut events = Stream::open(self.connect(), &self.request("/page/events")).unwrap();
        loop {
            // Neither a read error nor the end of the stream is expected.
            let line = events.message().unwrap().unwrap();
            if let Some(data) = line.strip_prefix(b"data: ") {
                let event: Value = serde_json::from_slice(data).unwrap();
                return self.with_header("Solder-Token", event["token"].as_str().unwrap());
            }
        }
    }

    pub(super) fn get(&self, path: &str) -> Response {
        self.connect().call(&self.request(path)).unwrap()
    }

    pub(super) fn post(&self, path: &str, body: &Value) -> Response {
        let body = body.to_string();
        let request = Request { headers: &self.headers, ..Request::post(path, body.as_bytes()) };
        self.connect().call(&request).unwrap()
    }

    /// Sends a GET request that must succeed.
    #[track_caller]
    pub(super) fn get_json(&self, path: &str) -> Value {
        self.get(path).ok_json()
    }

    /// Sends a POST request that must succeed.
    #[track_caller]
    pub(super) fn post_json(&self, path: &str, body: &Value) -> Value {
        self.post(path, body).ok_json()
    }

    /// Returns the `Set-Cookie` header of the response to a GET request. This does not read the
    /// body, which may be an endless stream.
    pub(super) fn get_set_cookie(&self, path: &str) -> Option<String> {
        let mut connection = self.connect();
        connection.write_request(&self.request(path)).unwrap();
        let (_status, headers) = connection.read_head().unwrap();
        headers.into_iter().find(|(name, _)| name == "set-cookie").map(|(_, value)| value)
    }

    fn connect(&self) -> Connection {
        Connection::open(self.address).unwrap()
    }

    fn request<'a>(&'a self, path: &'a str) -> Request<'a> {
        Request { headers: &self.headers, ..Request::get(path) }
    }
}

/// Creates the access token `guest` with these flags, and returns its header.
pub(super) fn guest_headers(server: &Server, flags: &str) -> [(String, String); 1] {
    let file = server.path("token");
    server.cli().ok(format!("access new guest {flags} --token-file {}", file.display()));

    let token = fs::read_to_string(file).unwrap();
    [("Authorization".into(), format!("Bearer {}", token.trim()))]
}

/// Opens the event stream for the parts that `show` lists.
pub(super) fn open_events(server: &Server, show: &str, headers: &[(String, String)]) -> Stream {
    let path = format!("/page/events?show={show}");
    let request = Request { headers, ..Request::get(&path) };
    Stream::open(Connection::open(server.address()).unwrap(), &request).unwrap()
}

/// Returns the data of the next event with this name.
pub(super) fn next_event(events: &mut Stream, name: &str) -> Value {
    let mut next_line = || String::from_utf8(events.message().unwrap().unwrap()).unwrap();
    let started = Instant::now();
    loop {
        let line = next_line();
        assert!(started.elapsed() < wait::TIMEOUT, "no event {name:?} has arrived");
        if line == format!("event: {name}") {
            return serde_json::from_str(&next_line()["data: ".len()..]).unwrap();
        }
    }
}
