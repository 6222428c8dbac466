//! The client: chooses endpoints, and handles timeouts and retries.
//!
//! An *endpoint* is the address of one member. A call starts at the current endpoint, and tries
//! each endpoint at most once. It *fails over* to the next endpoint if it cannot connect. Once a
//! request is sent, it is repeated only if that is safe: a read after a transient error, or any
//! call that was rejected for lack of disk space. A write whose outcome is unknown is not repeated.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use std::{fmt, io};

use async_io::Timer;
use futures_lite::FutureExt as _;
use solder_common::secret::Secret;
use solder_common::signal;

use super::connection::{Connection, JSON, Request};
use super::error::Result;
use super::response::parse_error_response;
use super::retry::RetryPolicy;
use super::trace::{self, TRACE_HEADER};
use super::{ClientError, Endpoint, Keepalive, Stream};
use crate::rpc::{self, Call, Kind, Message, Target, Value};

/// The endpoints, timeouts and limits of a `Client`.
#[derive(Clone)]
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

impl fmt::Debug for Options {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Options")
            .field("endpoints", &self.endpoints)
            .field("dial_timeout", &self.dial_timeout)
            .field("command_timeout", &self.command_timeout)
            .field("keepalive", &self.keepalive)
            .field("authorization", &self.authorization.as_ref().map(Secret::new))
            .field("answer_bytes_max", &self.answer_bytes_max)
            .finish()
    }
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

const HTTP_OK: u16 = 200;

/// The slowest link on which a bulk transfer does not time out.
const BULK_BYTES_PER_SECOND: u64 = 16 << 10;

/// A board serves few connections, so a burst of concurrent calls must not keep all of its own.
const IDLE_CONNECTIONS_MAX: usize = 4;

/// A client of one cluster. Create it with [`Client::connect`].
///
/// Clone it to use it in another task or thread. Clones are cheap, and share their connections.
/// Calls can run concurrently.
///
/// [`kv`](Client::kv), [`lease`](Client::lease), [`lock`](Client::lock),
/// [`device`](Client::device) and [`services`](Client::services) cover what most programs need. The
/// methods that take a request from [`rpc`] are etcd's API.
#[derive(Clone)]
pub struct Client {
    options: Arc<Options>,
    /// If true, calls fail immediately when there is no leader, instead of waiting for one.
    requires_leader: bool,
    /// The timeout of a call grows with the bytes that it transfers.
    is_bulk: bool,
    state: Arc<Mutex<State>>,
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let endpoints: Vec<_> = self.options.endpoints.iter().map(Endpoint::to_string).collect();
        write!(f, "Client({endpoints:?})")
    }
}

/// What concurrent calls and clones share.
#[derive(Default)]
struct State {
    /// The index of the endpoint to try first, normally the one that responded last.
    current: usize,
    /// The number of failovers: how often `current` has changed.
    failovers: u64,
    /// Connections to the current endpoint that are kept open between calls.
    idle: Vec<Connection>,
    /// Receives the timeline of each KV call, if tracing is enabled.
    tracer: Option<fn(&str)>,
}

impl State {
    fn set_current(&mut self, index: usize) {
        if index != self.current {
            self.current = index;
            self.failovers += 1;
            self.idle.clear();
        }
    }
}

/// A successful response, and the connection that it arrived on.
struct Response {
    body: Vec<u8>,
    connection: Connection,
}

impl Client {
    /// Creates a client that uses exactly these endpoints. It connects at its first call.
    ///
    /// # Panics
    ///
    /// Panics if there are no endpoints.
    pub fn new(options: Options) -> Client {
        assert!(!options.endpoints.is_empty(), "a client without endpoints");

        let options = Arc::new(options);
        Client { options, requires_leader: false, is_bulk: false, state: Arc::default() }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The endpoint that the next call tries first.
    pub(super) fn current_endpoint(&self) -> &Endpoint {
        &self.options.endpoints[self.state().current]
    }

    /// Returns a client with the same options whose calls fail immediately if the member knows of
    /// no leader.
    #[doc(hidden)]
    pub fn failing_without_leader(&self) -> Client {
        Client { requires_leader: true, ..Client::new(self.options().clone()) }
    }

    /// Like `failing_without_leader`, but shares this client's connections and its choice of
    /// endpoint.
    pub(super) fn requiring_leader(&self) -> Client {
        Client { requires_leader: true, ..self.clone() }
    }

    /// The error for a body that `request_text` has returned, and that cannot be parsed.
    pub(super) fn invalid_response(&self, error: &serde_json::Error) -> ClientError {
        let endpoint = self.current_endpoint().to_string();
        ClientError::Broken { endpoint, what: format!("invalid response: {error}"), unknown: false }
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
        self.state().tracer = Some(tracer);
    }

    /// Returns the tracer if calls to `path` are traced.
    fn tracer_for(&self, path: &str) -> Option<fn(&str)> {
        if path.starts_with("/v3/kv/") { self.state().tracer } else { None }
    }

    /// Returns a client with the same options that uses only this endpoint.
    #[doc(hidden)]
    pub fn for_endpoint(&self, endpoint: &Endpoint) -> Client {
        let options = Options { endpoints: vec![endpoint.clone()], ..self.options().clone() };
        Client { requires_leader: self.requires_leader, ..Client::new(options) }
    }

    pub fn options(&self) -> &Options {
        &self.options
    }

    /// The number of failovers: how often the preferred endpoint has changed.
    #[doc(hidden)]
    pub fn failover_count(&self) -> u64 {
        self.state().failovers
    }

    /// Fails over to the next endpoint. `failovers` is the value that `failover_count` returned
    /// before the failed call.
    ///
    /// Concurrent calls fail at the same endpoint, so only the first of them fails over. With two
    /// endpoints, a second failover would return to the failed endpoint.
    pub(super) fn fail_over(&self, failovers: u64) {
        let mut state = self.state();
        if state.failovers == failovers {
            let next = (state.current + 1) % self.options.endpoints.len();
            state.set_current(next);
            state.idle.clear();
        }
    }

    /// Sends any non-streaming request, and returns its response.
    pub async fn call<C: Call>(&self, request: &C) -> Result<C::Response> {
        self.call_target(C::TARGET, request).await
    }

    /// Like `call`, but the caller chooses the target and the response type.
    pub(super) async fn call_target<R: Message + Value>(
        &self,
        target: Target,
        message: &impl Value,
    ) -> Result<R> {
        let Target { path, kind, .. } = target;
        let timeout = self.options.command_timeout;

        let server_timeout;
        let mut headers = Vec::new();
        if self.tracer_for(path).is_some() {
            server_timeout = trace::server_timeout(timeout);
            headers.push((TRACE_HEADER, "1"));
            headers.push(("Grpc-Timeout", &server_timeout));
        }
        if self.requires_leader {
            headers.push(REQUIRE_LEADER);
        }

        let body = rpc::encode(message);
        let request =
            Request { method: "POST", path, headers: &headers, content_type: JSON, body: &body };
        let Response { body, connection } =
            self.send_with_failover(&request, kind, timeout, RetryPolicy::Call(kind)).await?;
        let decoded = rpc::decode(&body)
            .map_err(|error| connection.broken(format!("invalid response: {error}"), Kind::Read));

        self.keep_idle(connection);
        decoded
    }

    /// Keeps a connection for a later call, unless the client has failed over in the meantime.
    fn keep_idle(&self, connection: Connection) {
        let mut state = self.state();
        let is_current = connection.endpoint == self.options.endpoints[state.current];
        if is_current && state.idle.len() < IDLE_CONNECTIONS_MAX {
            state.idle.push(connection);
        }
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
        // The server enforces the timeout of a traced call, so that it can still send the timeline.
        // The client waits a little longer for that response.
        let time_limit =
            if tracer.is_some() { timeout.saturating_add(trace::GRACE) } else { timeout };

        loop {
            let mut connection = match self.open_connection(&mut attempted).await {
                Ok(connection) => connection,
                // An error from an endpoint that accepted the connection is more useful than
                // "unreachable".
                Err(error) => return Err(last_error.unwrap_or(error)),
            };
            let failovers = self.failover_count();

            let started = Instant::now();
            let received_bytes = AtomicUsize::new(0);
            let mut result = self
                .exchange(&mut connection, request, kind, &received_bytes)
                .or(self.fail_at_deadline(started, time_limit, request, &received_bytes))
                .await;

            if let Some(tracer) = tracer {
                let elapsed = started.elapsed();
                tracer(&trace::describe(request.path, &mut connection, elapsed, &result));
                // Report the same error as an untraced call, which would have timed out by now.
                if result.is_err() && elapsed >= timeout {
                    result = Err(ClientError::DeadlineExceeded);
                }
            }

            let error = match result {
                Ok(body) => return Ok(Response { body, connection }),
                Err(error) => error,
            };
            let has_tried_all = attempted.len() >= self.options.endpoints.len();
            if !retry.allows(&error) || has_tried_all {
                return Err(error);
            }

            last_error = Some(error);
            self.fail_over(failovers);
        }
    }

    /// Fails with `DeadlineExceeded` once `time_limit` has passed since `started`. For a bulk
    /// client, the deadline is extended as bytes arrive, so it is computed again after each wait.
    async fn fail_at_deadline<T>(
        &self,
        started: Instant,
        time_limit: Duration,
        request: &Request<'_>,
        received_bytes: &AtomicUsize,
    ) -> Result<T> {
        loop {
            let mut allowed_time = time_limit;
            if self.is_bulk {
                let bytes = request.body.len() + received_bytes.load(Ordering::Relaxed);
                let transfer_time = Duration::from_secs(bytes as u64 / BULK_BYTES_PER_SECOND);
                allowed_time = allowed_time.saturating_add(transfer_time);
            }

            let Some(remaining) = allowed_time.checked_sub(started.elapsed()) else {
                return Err(ClientError::DeadlineExceeded);
            };
            Timer::after(remaining).await;
        }
    }

    /// Requests a plain HTTP path from the first reachable endpoint. Never retries, because it may
    /// have side effects.
    #[doc(hidden)]
    pub async fn request_text(&self, method: &str, path: &str) -> Result<String> {
        self.fetch_text(method, path, self.options.command_timeout, RetryPolicy::Never).await
    }

    /// Like `request_text`, but fails over after errors such as a missing leader. `timeout` is the
    /// timeout per endpoint. A GET is retried after any transient error. Other methods are retried
    /// only if the server rejected the request as unavailable.
    #[doc(hidden)]
    pub async fn request_text_with_failover(
        &self,
        method: &str,
        path: &str,
        timeout: Duration,
    ) -> Result<String> {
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
        // Any path may have side effects, so a broken connection is reported as for a write.
        let response = self.send_with_failover(&request, Kind::Write, timeout, retry).await?;
        Ok(String::from_utf8_lossy(&response.body).into_owned())
    }

    /// Returns the certificate chain of the first reachable endpoint, in DER.
    #[doc(hidden)]
    pub async fn certificates(&self) -> Result<Vec<Vec<u8>>> {
        let connection = self.open_connection(&mut BTreeSet::new()).await?;
        Ok(connection.transport.peer_certificates())
    }

    /// Opens a stream at the first reachable endpoint.
    #[doc(hidden)]
    pub async fn stream(&self, path: &str, body: &[u8]) -> Result<Stream> {
        self.stream_with(path, &[], body).await
    }

    /// Opens a stream that ends when the member loses its leader, so that the caller can fail over.
    #[doc(hidden)]
    pub async fn stream_requiring_leader(&self, path: &str, body: &[u8]) -> Result<Stream> {
        self.stream_with(path, &[REQUIRE_LEADER], body).await
    }

    async fn stream_with(
        &self,
        path: &str,
        headers: &[(&str, &str)],
        body: &[u8],
    ) -> Result<Stream> {
        let mut connection = self.open_connection(&mut BTreeSet::new()).await?;
        let request = Request { method: "POST", path, headers, content_type: JSON, body };

        // No timeout here: etcd sends the response head with the first message, which may take a
        // long time.
        let status = send_request(&mut connection, &request, Kind::Read).await?;
        if status == HTTP_OK {
            return Ok(Stream::new(connection, self.options.answer_bytes_max));
        }

        let received_bytes = AtomicUsize::new(0);
        let read = self.read_body(&mut connection, Kind::Read, &received_bytes);
        let error_body = within(self.options.command_timeout, read).await?;
        Err(parse_error_response(status, connection.retry_after_s, &error_body))
    }

    /// Sends the request and returns the body of a 200 response. `kind` only decides whether a
    /// broken connection is reported as having an unknown outcome.
    async fn exchange(
        &self,
        connection: &mut Connection,
        request: &Request<'_>,
        kind: Kind,
        received_bytes: &AtomicUsize,
    ) -> Result<Vec<u8>> {
        let status = send_request(connection, request, kind).await?;
        let body = self.read_body(connection, kind, received_bytes).await?;

        if status != HTTP_OK {
            return Err(parse_error_response(status, connection.retry_after_s, &body));
        }
        Ok(body)
    }

    /// Reads a whole response body, and reports its progress in `received_bytes`.
    async fn read_body(
        &self,
        connection: &mut Connection,
        kind: Kind,
        received_bytes: &AtomicUsize,
    ) -> Result<Vec<u8>> {
        let bytes_max = self.options.answer_bytes_max;
        let mut body = Vec::new();

        loop {
            let result = connection.read_chunk(&mut body).await;
            let has_more = result.map_err(|error| connection.broken(reason(&error), kind))?;
            if !has_more {
                return Ok(body);
            }

            received_bytes.store(body.len(), Ordering::Relaxed);
            if body.len() > bytes_max {
                return Err(ClientError::TooLarge { bytes_max });
            }
        }
    }

    /// Returns an idle connection if one can still be used. Otherwise connects to the first
    /// reachable endpoint, which becomes the current endpoint.
    ///
    /// Skips the endpoints whose index is in `attempted`, and adds those that it tries. A call thus
    /// tries each endpoint only once.
    async fn open_connection(&self, attempted: &mut BTreeSet<usize>) -> Result<Connection> {
        let (current, idle) = self.take_idle_connection();
        if let Some(connection) = idle {
            attempted.insert(current);
            return Ok(connection);
        }

        let options = &self.options;
        let mut errors = Vec::new();
        for offset in 0..options.endpoints.len() {
            let index = (current + offset) % options.endpoints.len();
            let is_first_attempt = attempted.insert(index);
            if !is_first_attempt {
                continue;
            }

            let endpoint = &options.endpoints[index];
            match Connection::open(endpoint, options.dial_timeout, options.keepalive).await {
                Ok(mut connection) => {
                    self.state().set_current(index);
                    connection.authorization.clone_from(&options.authorization);
                    return Ok(connection);
                }
                Err(error) => errors.push((endpoint.to_string(), reason(&error))),
            }
        }

        Err(ClientError::Unreachable(errors))
    }

    /// Returns the index of the current endpoint, and an idle connection to it. Closes connections
    /// that cannot be reused.
    fn take_idle_connection(&self) -> (usize, Option<Connection>) {
        let mut state = self.state();
        while let Some(mut connection) = state.idle.pop() {
            if connection.can_reuse() {
                return (state.current, Some(connection));
            }
        }
        (state.current, None)
    }
}

/// Sends a request and returns the status code of its response.
async fn send_request(
    connection: &mut Connection,
    request: &Request<'_>,
    kind: Kind,
) -> Result<u16> {
    let result = connection.send(request).await;
    result.map_err(|error| connection.broken(reason(&error), kind))
}

/// Formats an I/O error without Rust's `(os error 111)` suffix.
pub fn reason(error: &io::Error) -> String {
    let text = error.to_string();
    match text.split_once(" (os error") {
        Some((description, _)) => description.to_lowercase(),
        None => text,
    }
}

/// Like `signal::within`, but reports a timeout as `DeadlineExceeded`.
pub async fn within<T>(timeout: Duration, work: impl Future<Output = Result<T>>) -> Result<T> {
    signal::within(timeout, work).await.ok_or(ClientError::DeadlineExceeded)?
}
