//! The client: chooses endpoints, and handles timeouts and retries.
//!
//! A call starts at the current endpoint, and tries each endpoint at most once. It *fails over* to
//! the next endpoint if it cannot connect. Once a request is sent, it is repeated only if that is
//! safe: a read after a transient error, or any call that was rejected for lack of disk space. A
//! write whose outcome is unknown is not repeated.
//!
//! Besides API calls, the client fetches plain HTTP paths (`page`) and opens streams. "Led" in a
//! method name means that the method needs an endpoint that has a leader.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use async_io::Timer;
use futures_lite::FutureExt as _;
use solder_base::signal;

use super::connection::{Connection, JSON, Request};
use super::error::Result;
use super::response::parse_error_response;
use super::retry::RetryPolicy;
use super::trace::{self, TRACE_HEADER};
use super::{ClientError, Endpoint, Keepalive, Stream};
use crate::rpc::{self, Call, Kind, Message, Target, Value};

/// The endpoints, timeouts and limits of a `Client`.
#[derive(Clone, Debug)]
pub struct Options {
    /// Must not be empty.
    pub endpoints: Vec<Endpoint>,
    /// The timeout for connecting to one endpoint.
    pub dial_timeout: Duration,
    /// The timeout for a complete response, once connected. Streams have no timeout.
    pub command_timeout: Duration,
    pub keepalive: Keepalive,
    /// An `Authorization` header that overrides the credentials of the endpoints.
    pub authorization: Option<String>,
    /// The size limit for a response, or for one line of a stream.
    pub answer_bytes_max: usize,
}

impl Options {
    /// Uses etcdctl's timeouts. The size limit lets a response fit in a small board's free memory
    /// while it is decoded.
    pub fn new(endpoints: Vec<Endpoint>) -> Options {
        Options {
            endpoints,
            dial_timeout: Duration::from_secs(2),
            command_timeout: Duration::from_secs(5),
            keepalive: Keepalive { time: Duration::from_secs(2), timeout: Duration::from_secs(6) },
            authorization: None,
            answer_bytes_max: 128 * 1024 * 1024,
        }
    }
}

/// etcd's request metadata that makes a call fail immediately if there is no leader.
const REQUIRE_LEADER: (&str, &str) = ("Grpc-Metadata-hasleader", "true");

/// The slowest link on which a bulk transfer does not time out.
const BULK_BYTES_PER_SECOND: u64 = 16 << 10;

/// A single-threaded client of one cluster. Each concurrent call uses its own connection.
pub struct Client {
    options: Options,
    /// If true, calls fail immediately when there is no leader, instead of waiting for one.
    requires_leader: bool,
    /// The timeout of a call grows with the bytes that it transfers.
    is_bulk: bool,
    tracer: Cell<Option<fn(&str)>>,
    state: RefCell<State>,
}

struct State {
    /// The index of the endpoint to try first, normally the one that responded last.
    current: usize,
    /// The number of failovers: how often `current` has changed.
    failovers: u64,
    /// A connection that is kept open between calls.
    idle: Option<Connection>,
}

impl State {
    fn set_current(&mut self, index: usize) {
        self.failovers += u64::from(index != self.current);
        self.current = index;
    }
}

/// A successful response, and the connection that it arrived on.
struct Response {
    body: Vec<u8>,
    connection: Connection,
    /// The value of `State::failovers` when the request was sent.
    failovers: u64,
}

impl Client {
    pub fn new(options: Options) -> Client {
        assert!(!options.endpoints.is_empty(), "a client without endpoints");
        let state = RefCell::new(State { current: 0, failovers: 0, idle: None });
        Client { options, requires_leader: false, is_bulk: false, tracer: Cell::new(None), state }
    }

    /// Returns a client with the same options whose calls fail immediately if the member knows of
    /// no leader.
    pub fn impatient(&self) -> Client {
        Client { requires_leader: true, ..Client::new(self.options.clone()) }
    }

    /// Allows extra time for large requests and responses, so that they also get through a slow
    /// link.
    #[doc(hidden)]
    pub fn for_bulk_transfers(self) -> Client {
        Client { is_bulk: true, ..self }
    }

    /// Asks the server to trace all later KV calls, and passes each timeline to `tracer`.
    #[doc(hidden)]
    pub fn trace_with(&self, tracer: fn(&str)) {
        self.tracer.set(Some(tracer));
    }

    fn tracer_for(&self, path: &str) -> Option<fn(&str)> {
        self.tracer.get().filter(|_| path.starts_with("/v3/kv/"))
    }

    /// Returns a client with the same options that uses only this endpoint.
    pub fn of(&self, endpoint: &Endpoint) -> Client {
        let options = Options { endpoints: vec![endpoint.clone()], ..self.options.clone() };
        Client { requires_leader: self.requires_leader, ..Client::new(options) }
    }

    pub fn options(&self) -> &Options {
        &self.options
    }

    /// The number of failovers: how often the preferred endpoint has changed.
    #[doc(hidden)]
    pub fn moves(&self) -> u64 {
        self.state.borrow().failovers
    }

    /// Fails over to the next endpoint. `failovers` is the value that `moves` returned before the
    /// failed call.
    ///
    /// Concurrent calls fail at the same endpoint, so only the first of them fails over. With two
    /// endpoints, a second failover would return to the failed endpoint.
    pub(super) fn fail_over(&self, failovers: u64) {
        let mut state = self.state.borrow_mut();
        if state.failovers == failovers {
            let next = (state.current + 1) % self.options.endpoints.len();
            state.set_current(next);
            state.idle = None;
        }
    }

    /// Sends any non-streaming request, and returns its response.
    pub async fn call<C: Call>(&self, request: &C) -> Result<C::Response> {
        self.call_target(C::TARGET, request).await
    }

    pub(super) async fn call_target<A: Message + Value>(
        &self,
        target: Target,
        message: &impl Value,
    ) -> Result<A> {
        let Target { path, kind, .. } = target;
        let timeout = self.options.command_timeout;

        let server_timeout = self.tracer_for(path).map(|_| trace::server_timeout(timeout));
        let mut headers = Vec::new();
        if let Some(server_timeout) = &server_timeout {
            headers.push((TRACE_HEADER, "1"));
            headers.push(("Grpc-Timeout", server_timeout));
        }
        if self.requires_leader {
            headers.push(REQUIRE_LEADER);
        }

        let body = rpc::encode(message);
        let request =
            Request { method: "POST", path, headers: &headers, content_type: JSON, body: &body };
        let Response { body, connection, failovers } =
            self.send_with_failover(&request, kind, timeout, RetryPolicy::Call(kind)).await?;
        let decoded = rpc::decode(&body)
            .map_err(|error| connection.broken(format!("invalid response: {error}"), Kind::Read));

        // Keep the connection for the next call, unless the client has failed over in the meantime.
        let mut state = self.state.borrow_mut();
        if state.failovers == failovers {
            state.idle = Some(connection);
        }
        decoded
    }

    /// Tries the endpoints in turn, and moves to the next one if `retry` allows it. `timeout` is
    /// the timeout per endpoint.
    async fn send_with_failover(
        &self,
        request: &Request<'_>,
        kind: Kind,
        timeout: Duration,
        retry: RetryPolicy,
    ) -> Result<Response> {
        let mut attempted = BTreeSet::new();
        let mut last_error = None;
        let tracer = self.tracer_for(request.path);
        let limit = timeout.saturating_add(tracer.map_or(Duration::ZERO, |_| trace::GRACE));
        loop {
            let mut connection = match self.connect(&mut attempted).await {
                Ok(connection) => connection,
                // An error from an endpoint that accepted the connection is more useful than
                // "unreachable".
                Err(error) => return Err(last_error.unwrap_or(error)),
            };
            let failovers = self.moves();
            let (started, received) = (Instant::now(), Cell::new(0));
            // For a bulk client, the deadline moves back as bytes arrive, so it is checked again
            // after each wait.
            let deadline = async {
                let bulk_bytes =
                    || if self.is_bulk { request.body.len() + received.get() } else { 0 };
                let extra = || Duration::from_secs(bulk_bytes() as u64 / BULK_BYTES_PER_SECOND);
                while let Some(rest) = limit.saturating_add(extra()).checked_sub(started.elapsed())
                {
                    Timer::after(rest).await;
                }
                Err(ClientError::DeadlineExceeded)
            };
            let mut result =
                self.exchange(&mut connection, request, kind, &received).or(deadline).await;
            if let Some(tracer) = tracer {
                let took = started.elapsed();
                tracer(&trace::describe(request.path, &mut connection, took, &result));
                // Without a trace, the client would have timed out first.
                result = result.map_err(|error| {
                    if took < timeout { error } else { ClientError::DeadlineExceeded }
                });
            }
            match result {
                Ok(body) => return Ok(Response { body, connection, failovers }),
                Err(error)
                    if retry.allows(&error) && attempted.len() < self.options.endpoints.len() =>
                {
                    last_error = Some(error)
                }
                Err(error) => return Err(error),
            }
            self.fail_over(failovers);
        }
    }

    /// Requests a plain HTTP path from the first reachable endpoint. Never retries, because it may
    /// have side effects.
    pub async fn page(&self, method: &str, path: &str) -> Result<String> {
        self.fetch_text(method, path, self.options.command_timeout, RetryPolicy::Never).await
    }

    /// Like `page`, but fails over if an endpoint has no leader. `timeout` is the timeout per
    /// endpoint. A GET is retried after any transient error. Other methods are retried only if the
    /// server rejected the request as unavailable.
    pub async fn page_of_led(&self, method: &str, path: &str, timeout: Duration) -> Result<String> {
        let retry =
            if method == "GET" { RetryPolicy::IfTransient } else { RetryPolicy::IfRejected };
        self.fetch_text(method, path, timeout, retry).await
    }

    async fn fetch_text(
        &self,
        method: &str,
        path: &str,
        timeout: Duration,
        retry: RetryPolicy,
    ) -> Result<String> {
        let request = Request { method, path, headers: &[], content_type: JSON, body: b"" };
        let response = self.send_with_failover(&request, Kind::Write, timeout, retry).await?;
        Ok(String::from_utf8_lossy(&response.body).into_owned())
    }

    /// Returns the certificate chain of the first reachable endpoint, in DER.
    pub async fn certificates(&self) -> Result<Vec<Vec<u8>>> {
        Ok(self.connect(&mut BTreeSet::new()).await?.transport.peer_certificates())
    }

    /// Opens a stream at the first reachable endpoint.
    pub async fn stream(&self, path: &str, body: &[u8]) -> Result<Stream> {
        self.stream_with(path, &[], body).await
    }

    /// Opens a stream that ends when the member loses its leader, so that the caller can fail over.
    pub async fn led_stream(&self, path: &str, body: &[u8]) -> Result<Stream> {
        self.stream_with(path, &[REQUIRE_LEADER], body).await
    }

    async fn stream_with(
        &self,
        path: &str,
        headers: &[(&str, &str)],
        body: &[u8],
    ) -> Result<Stream> {
        let mut connection = self.connect(&mut BTreeSet::new()).await?;
        let request = Request { method: "POST", path, headers, content_type: JSON, body };
        // No timeout here: etcd sends the response head with the first message, which may take a
        // long time.
        let status = connection
            .send(&request)
            .await
            .map_err(|error| connection.broken(reason(&error), Kind::Read))?;
        if status == 200 {
            return Ok(Stream::new(connection, self.options.answer_bytes_max));
        }
        let received = Cell::new(0);
        let read = read_body(&mut connection, self.options.answer_bytes_max, Kind::Read, &received);
        let body = within(self.options.command_timeout, read).await?;
        Err(parse_error_response(status, connection.retry_after_s, &body))
    }

    /// Sends the request and returns the body of a 200 response. `received` tracks the bytes read
    /// so far. `kind` only decides whether a broken connection is reported as having an unknown
    /// outcome.
    async fn exchange(
        &self,
        connection: &mut Connection,
        request: &Request<'_>,
        kind: Kind,
        received: &Cell<usize>,
    ) -> Result<Vec<u8>> {
        let status = connection
            .send(request)
            .await
            .map_err(|error| connection.broken(reason(&error), kind))?;
        let response = read_body(connection, self.options.answer_bytes_max, kind, received).await?;
        match status {
            200 => Ok(response),
            _ => Err(parse_error_response(status, connection.retry_after_s, &response)),
        }
    }

    /// The idle connection if it can still be used, or a new one to the first endpoint that accepts
    /// it.
    ///
    /// Skips the endpoints in `attempted` and adds those it tries. A call thus tries each only
    /// once.
    async fn connect(&self, attempted: &mut BTreeSet<usize>) -> Result<Connection> {
        let idle = self.state.borrow_mut().idle.take();
        let first = self.state.borrow().current;
        if let Some(connection) = idle.and_then(|mut idle| idle.can_reuse().then_some(idle)) {
            attempted.insert(first);
            return Ok(connection);
        }
        let mut errors = Vec::new();
        for offset in 0..self.options.endpoints.len() {
            let index = (first + offset) % self.options.endpoints.len();
            if !attempted.insert(index) {
                continue;
            }
            let endpoint = &self.options.endpoints[index];
            match Connection::open(endpoint, self.options.dial_timeout, self.options.keepalive)
                .await
            {
                Ok(mut connection) => {
                    self.state.borrow_mut().set_current(index);
                    connection.authorization.clone_from(&self.options.authorization);
                    return Ok(connection);
                }
                Err(error) => errors.push((endpoint.to_string(), reason(&error))),
            }
        }
        Err(ClientError::Unreachable(errors))
    }
}

/// Formats an I/O error without Rust's `(os error 111)` suffix.
pub fn reason(error: &std::io::Error) -> String {
    let text = error.to_string();
    match text.split_once(" (os error") {
        Some((system, _)) => system.to_lowercase(),
        None => text,
    }
}

async fn read_body(
    connection: &mut Connection,
    bytes_max: usize,
    kind: Kind,
    received: &Cell<usize>,
) -> Result<Vec<u8>> {
    let mut body = Vec::new();
    while connection
        .read_chunk(&mut body)
        .await
        .map_err(|error| connection.broken(reason(&error), kind))?
    {
        received.set(body.len());
        if body.len() > bytes_max {
            return Err(ClientError::TooLarge { bytes_max });
        }
    }
    Ok(body)
}

/// Like `signal::within`, but reports a timeout as `DeadlineExceeded`.
pub async fn within<T>(timeout: Duration, work: impl Future<Output = Result<T>>) -> Result<T> {
    signal::within(timeout, work).await.ok_or(ClientError::DeadlineExceeded)?
}
