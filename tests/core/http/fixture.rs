//! Runs the HTTP server with [`TestHandler`] on a thread of the test's process.
//!
//! The handler replaces Solder's API with a few test paths. `/ignore` responds without reading the
//! body. `/watch` sends `watching` and then waits for the connection to end, `/flood` sends data
//! without end, and `/slow` responds only after the shutdown has begun.

use std::io::Write;
use std::net::{Shutdown, SocketAddr};
use std::rc::Rc;
use std::sync::mpsc::{self, Receiver};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use smol::LocalExecutor;
use solder_http::{HttpServer, Limits, Listener, Options};
use test_support::http::Connection;

use super::handler::TestHandler;

/// A valid request. The body of its response is `ignored\n`.
pub(super) const GET_IGNORE: &[u8] = b"GET /ignore HTTP/1.1\r\nHost: localhost\r\n\r\n";

/// A running HTTP server. Dropping it stops the server.
pub(super) struct HttpFixture {
    pub(super) address: SocketAddr,
    /// Receives a message when the `/watch` or `/flood` handler notices the end of its connection.
    pub(super) disconnects: Receiver<()>,
    /// Receives a message when a request for `/slow` reaches the handler.
    pub(super) slow_requests: Receiver<()>,
    stop_signal: smol::channel::Sender<()>,
    thread: Option<JoinHandle<()>>,
}

impl HttpFixture {
    pub(super) fn start() -> HttpFixture {
        HttpFixture::with_options(Options::default())
    }

    pub(super) fn with_limits(limits: Limits) -> HttpFixture {
        HttpFixture::with_options(Options { limits, ..Options::default() })
    }

    pub(super) fn with_options(options: Options) -> HttpFixture {
        let requires_tls = false;
        let listener = Listener::bind(([127, 0, 0, 1], 0).into(), requires_tls).unwrap();
        HttpFixture::with_listener(listener, options)
    }

    pub(super) fn with_listener(listener: Listener, options: Options) -> HttpFixture {
        let address = listener.address().tcp().unwrap();
        let (stop_signal, stop_receiver) = smol::channel::bounded(1);
        let (on_disconnect, disconnects) = mpsc::channel();
        let (on_slow_request, slow_requests) = mpsc::channel();

        let thread = thread::spawn(move || {
            let executor = Rc::new(LocalExecutor::new());
            let handler = Rc::new(TestHandler { on_disconnect, on_slow_request });
            let server = HttpServer::new(options, handler, executor.clone());
            let stop = async move { _ = stop_receiver.recv().await };
            async_io::block_on(executor.run(server.serve(vec![listener], stop)));
        });
        HttpFixture { address, disconnects, slow_requests, stop_signal, thread: Some(thread) }
    }

    pub(super) fn connect(&self) -> Connection {
        Connection::open(self.address).unwrap()
    }

    /// Opens a connection, sends `bytes`, and leaves the connection open.
    pub(super) fn connect_and_send(&self, bytes: impl AsRef<[u8]>) -> Connection {
        let mut client = self.connect();
        client.write(bytes.as_ref());
        client
    }

    /// Sends `request` on a new connection, shuts down the sending side, and returns everything
    /// that the server sends.
    pub(super) fn round_trip(&self, request: impl AsRef<[u8]>) -> String {
        let mut client = self.connect();
        // A server that rejects the connection may already have closed it.
        if client.socket().write_all(request.as_ref()).is_ok() {
            let _ = client.socket().shutdown(Shutdown::Write);
        }
        client.read_to_end()
    }

    /// Requests `/watch`, and reads up to the end of its first chunk.
    pub(super) fn start_watch(&self) -> Connection {
        let mut client = self.connect_and_send("GET /watch HTTP/1.1\r\nHost: localhost\r\n\r\n");
        client.read_until("watching\n\r\n");
        client
    }

    /// Starts the shutdown, without waiting for it.
    pub(super) fn signal_stop(&self) {
        self.stop_signal.close();
    }

    /// Stops the server, and returns how long that took.
    pub(super) fn stop(&mut self) -> Duration {
        let start = Instant::now();
        self.signal_stop();
        if let Some(thread) = self.thread.take() {
            thread.join().unwrap();
        }
        start.elapsed()
    }
}

impl Drop for HttpFixture {
    fn drop(&mut self) {
        if !thread::panicking() {
            self.stop();
        }
    }
}

/// Removes the CORS headers, which are the same in every response.
pub(super) fn without_cors(response: &str) -> String {
    let cors_headers = "Access-Control-Allow-Headers: accept, content-type, authorization\r\n\
        Access-Control-Allow-Methods: POST, GET, OPTIONS, PUT, DELETE\r\n\
        Access-Control-Allow-Origin: *\r\n";
    response.replace(cors_headers, "")
}

/// Asserts that a raw response has this status, such as `404 Not Found`.
#[track_caller]
pub(super) fn assert_status(response: &str, status: &str) {
    assert!(response.starts_with(&format!("HTTP/1.1 {status}\r\n")), "{response:.500}");
}

/// Asserts that a raw response is the handler's response to `/ignore`.
#[track_caller]
pub(super) fn assert_served(response: &str) {
    assert!(response.ends_with("ignored\n"), "{response}");
}

/// Returns the body of a raw response.
pub(super) fn body_of(response: &str) -> &str {
    response.split_once("\r\n\r\n").unwrap().1
}
