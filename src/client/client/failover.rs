//! Sends a request, with timeouts and failover.
//!
//! A call starts at the current endpoint, and tries each endpoint at most once. It *fails over* to
//! the next endpoint if it cannot connect. Once a request is sent, it is repeated only if its
//! `RetryPolicy` says that this is safe.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};
use std::vec::IntoIter;

use async_io::Timer;
use futures_lite::FutureExt as _;
use solder_client_base::signal;

use super::connection::{Connection, JSON, Request};
use super::error::Result;
use super::retry::RetryPolicy;
use super::trace::{self, TRACE_HEADER};
use super::transport::ANOTHER_CA;
use super::{Client, ClientError, Endpoint, Fault, Options, Stream};
use crate::rpc::{self, Call, Kind, Message, Target, Value};

/// etcd's request metadata that makes a call fail immediately if there is no leader.
pub(crate) const REQUIRE_LEADER: (&str, &str) = ("Grpc-Metadata-hasleader", "true");

const HTTP_OK: u16 = 200;

/// The slowest link on which a bulk transfer does not time out.
const BULK_BYTES_PER_SECOND: u64 = 16 << 10;

/// The endpoints that a call has not tried yet.
type Candidates = IntoIter<Arc<Endpoint>>;

/// A successful response, and the connection that it arrived on.
struct Response {
    body: Vec<u8>,
    connection: Connection,
}

impl Client {
    /// Sends any request from [`rpc`] that has one response. It tries each board at most once, and
    /// does not wait for an outage to end.
    ///
    /// ```no_run
    /// # async fn example(client: solder_client::Client) -> Result<(), solder_client::Error> {
    /// use solder_client::rpc::MemberListRequest;
    ///
    /// for member in client.call(&MemberListRequest::default()).await?.members {
    ///     println!("{}", member.name);
    /// }
    /// # Ok(()) }
    /// ```
    pub async fn call<C: Call>(&self, request: &C) -> Result<C::Response> {
        self.send_message(C::TARGET, request).await.map_err(|fault| fault.error)
    }

    pub(super) async fn send_message<R: Message + Value>(
        &self,
        Target { path, kind, .. }: Target,
        message: &impl Value,
    ) -> Result<R, Fault> {
        let timeout = self.options.command_timeout;

        let server_timeout;
        let mut headers = Vec::new();
        if self.tracer_for(path).is_some() {
            server_timeout = trace::server_timeout(timeout);
            headers.push((TRACE_HEADER, "1"));
            headers.push(("Grpc-Timeout", &server_timeout));
        }
        if self.mode.requires_leader {
            headers.push(REQUIRE_LEADER);
        }

        let body = rpc::encode(message);
        let request =
            Request { method: "POST", path, headers: &headers, content_type: JSON, body: &body };
        let Response { body, connection } =
            self.send_with_failover(&request, kind, timeout, RetryPolicy::Call(kind)).await?;
        let decoded = rpc::decode(&body)
            .map_err(|error| connection.broken(format!("invalid response: {error}"), Kind::Read));

        self.pool().keep_idle(connection);
        Ok(decoded?)
    }

    /// Returns the tracer if calls to `path` are traced.
    fn tracer_for(&self, path: &str) -> Option<fn(&str)> {
        self.shared.tracer.get().copied().filter(|_| path.starts_with("/v3/kv/"))
    }

    pub(crate) async fn fetch_text(
        &self,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
        timeout: Duration,
        retry: RetryPolicy,
    ) -> Result<String, Fault> {
        let request = Request { method, path, headers, content_type: JSON, body: b"" };
        let kind = if method == "GET" { Kind::Read } else { Kind::Write };
        let response = self.send_with_failover(&request, kind, timeout, retry).await?;

        self.pool().keep_idle(response.connection);
        Ok(String::from_utf8_lossy(&response.body).into_owned())
    }

    /// The error for a body that `request_text` has returned, and that cannot be parsed.
    pub(super) fn invalid_response(&self, error: &serde_json::Error) -> ClientError {
        let endpoint = self.current_endpoint().to_string();
        ClientError::Broken { endpoint, what: format!("invalid response: {error}"), unknown: false }
    }

    /// Returns whether this endpoint responds promptly, and is in contact with a quorum.
    pub(super) async fn is_ready(&self, endpoint: &Arc<Endpoint>) -> bool {
        let board = self.at(endpoint);
        within(self.options.dial_timeout, board.request_text("GET", "/readyz")).await.is_ok()
    }

    /// Tries the endpoints in turn, and moves to the next one if `retry` allows it. `timeout` is
    /// the timeout per endpoint.
    async fn send_with_failover(
        &self,
        request: &Request<'_>,
        kind: Kind,
        timeout: Duration,
        retry: RetryPolicy,
    ) -> Result<Response, Fault> {
        let mut candidates = self.candidates();
        let mut connection = self.open_connection(&mut candidates).await?;

        loop {
            let fault = match self.send_once(&mut connection, request, kind, timeout).await {
                Ok(body) => return Ok(Response { body, connection }),
                Err(fault) if retry.allows(&fault) => fault,
                Err(fault) => return Err(fault),
            };
            self.pool().leave(&connection.endpoint);

            // An error from an endpoint that accepted the connection is more useful than
            // "unreachable".
            connection = self.open_connection(&mut candidates).await.map_err(|_| fault)?;
        }
    }

    /// Returns the body of a 200 response, unless `timeout` passes first.
    async fn send_once(
        &self,
        connection: &mut Connection,
        request: &Request<'_>,
        kind: Kind,
        timeout: Duration,
    ) -> Result<Vec<u8>, Fault> {
        let tracer = self.tracer_for(request.path);
        // The server enforces the timeout of a traced call, so that it can still send the timeline.
        // The client waits a little longer for that response.
        let time_limit =
            if tracer.is_some() { timeout.saturating_add(trace::GRACE) } else { timeout };

        let started = Instant::now();
        let received_bytes = AtomicUsize::new(0);
        let timed_out = async {
            self.wait_for_timeout(time_limit, request, &received_bytes).await;
            Err(ClientError::DeadlineExceeded.into())
        };
        let result = self.exchange(connection, request, kind, &received_bytes).or(timed_out).await;

        if let Some(tracer) = tracer {
            let elapsed = started.elapsed();
            tracer(&trace::describe(request.path, connection, elapsed, &result));
            // Report the same error as an untraced call, which would have timed out by now.
            if result.is_err() && elapsed >= timeout {
                return Err(ClientError::DeadlineExceeded.into());
            }
        }
        result
    }

    /// Returns after `time_limit` or at the client's deadline. Depending on the client's mode, the
    /// bytes that have arrived by then extend the wait.
    async fn wait_for_timeout(
        &self,
        time_limit: Duration,
        request: &Request<'_>,
        received_bytes: &AtomicUsize,
    ) {
        let transfer_time =
            |bytes: usize| Duration::from_millis(bytes as u64 * 1000 / BULK_BYTES_PER_SECOND);

        let mut wait = time_limit.min(self.time_left());
        if self.mode.is_bulk {
            wait = wait.saturating_add(transfer_time(request.body.len()));
        }

        let mut counted_bytes = 0;
        loop {
            Timer::after(wait).await;
            let new_bytes = received_bytes.load(Ordering::Relaxed) - counted_bytes;
            counted_bytes += new_bytes;

            wait = match new_bytes {
                1.. if self.mode.is_bulk => transfer_time(new_bytes),
                1.. if self.mode.allows_slow_link => time_limit,
                _ => return,
            };
        }
    }

    pub(crate) async fn peer_certificates(&self) -> Result<Vec<Vec<u8>>> {
        let connection = self.open_connection(&mut self.candidates()).await?;
        Ok(connection.transport.peer_certificates())
    }

    /// Opens a stream at the first reachable endpoint.
    pub(crate) async fn stream_with(
        &self,
        path: &str,
        headers: &[(&str, &str)],
        body: &[u8],
    ) -> Result<Stream> {
        let mut connection = self.open_connection(&mut self.candidates()).await?;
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
        Err(connection.refused(status, &error_body).error)
    }

    /// Sends the request and returns the body of a 200 response. `kind` only decides whether a
    /// broken connection is reported as having an unknown outcome.
    async fn exchange(
        &self,
        connection: &mut Connection,
        request: &Request<'_>,
        kind: Kind,
        received_bytes: &AtomicUsize,
    ) -> Result<Vec<u8>, Fault> {
        let status = send_request(connection, request, kind).await?;
        let body = self.read_body(connection, kind, received_bytes).await?;

        if status != HTTP_OK {
            return Err(connection.refused(status, &body));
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

    fn candidates(&self) -> Candidates {
        match &self.mode.endpoint {
            Some(endpoint) => vec![endpoint.clone()].into_iter(),
            None => self.pool().in_turn().into_iter(),
        }
    }

    /// Returns a connection to the first reachable candidate, which becomes the current endpoint.
    async fn open_connection(&self, candidates: &mut Candidates) -> Result<Connection> {
        let Options { dial_timeout, keepalive, authorization, .. } = self.options();
        let mut errors = Vec::new();

        for endpoint in candidates {
            let timeout = self.time_left().min(*dial_timeout);
            if self.time_left().is_zero() {
                errors.push((endpoint.to_string(), "not tried for lack of time".to_owned()));
                break;
            }
            if let Some(connection) = self.pool().take_idle(&endpoint) {
                return Ok(connection);
            }

            match Connection::open(&endpoint, timeout, *keepalive).await {
                Ok(mut connection) => {
                    if self.mode.endpoint.is_none() {
                        self.pool().select(&endpoint);
                    }
                    connection.authorization.clone_from(authorization);
                    return Ok(connection);
                }
                Err(error) => {
                    errors.push((endpoint.to_string(), self.explain(&endpoint, &error)));
                    // If the time runs out, the next call continues with the next endpoint.
                    self.pool().leave(&endpoint);
                }
            }
        }

        Err(ClientError::Unreachable(errors))
    }

    /// Another CA at a given address means that the cluster was replaced. A learned address may
    /// only be out of date.
    fn explain(&self, endpoint: &Arc<Endpoint>, error: &io::Error) -> String {
        let reason = reason(error);
        if reason == ANOTHER_CA && !self.pool().given().contains(endpoint) {
            return "the address now belongs to another cluster".to_owned();
        }
        reason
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
    // Without the box, this future would hold three more copies of `work`.
    signal::within(timeout, Box::pin(work)).await.ok_or(ClientError::DeadlineExceeded)?
}
