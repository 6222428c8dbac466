//! Serves the HTTP/1.1 requests of one connection, one after another.
//!
//! 1. Perform the TLS handshake, if the client starts one.
//! 2. Read a *head*: the request line and headers. An HTTP/2 client is handed back to the caller.
//! 3. Check `Host` and `Origin`.
//! 4. Run the handler, and continue with step 2 if the connection can be reused.

use std::io::{self, IoSlice};
use std::net::IpAddr;
use std::rc::Rc;

use futures_lite::future::yield_now;
use solder_base::system::{host_name, is_own_address};

use super::connection::Connection;
use super::exchange::Exchange;
use super::guard::{BoardIdentity, GuardError, RequestSource};
use super::head::{HeadError, RequestHead, parse_head};
use super::socket::Phase;
use super::tls::HANDSHAKE_BYTE;
use super::{Closed, Handler, ResponseHead, response};

const EMPTY: ResponseHead<'static> = ResponseHead { status: 200, content_type: "", headers: &[] };

/// Extra request headers that web pages may send to `/kv/`. Browsers merge this line with the one
/// in every response.
const PRECONDITIONS: (&str, &str) =
    ("Access-Control-Allow-Headers", "if-match, if-none-match, last-event-id");

/// Serves a connection until it ends. If the client speaks HTTP/2, returns the connection to the
/// caller instead.
pub(super) async fn run<H: Handler>(
    mut connection: Connection,
    handler: Rc<H>,
) -> Option<Connection> {
    // The handshake future is boxed, so that its memory is freed once it completes.
    if connection.may_use_tls() {
        Box::pin(connection.negotiate_tls()).await.ok()?;
    }

    while let Some(head) = connection.next_request().await {
        if !serve(&mut connection, head, &*handler).await {
            return None;
        }
        connection.release_body();

        // A pipelined request is served without waiting for the socket.
        if !connection.unread().is_empty() {
            yield_now().await;
        }
    }

    if connection.has_http2_preface() {
        return Some(connection);
    }

    // With TLS this sends close_notify, so the client knows that nothing was truncated.
    connection.socket.shutdown_write();
    None
}

/// Returns whether another request may follow.
async fn serve<H: Handler>(connection: &mut Connection, head: RequestHead, handler: &H) -> bool {
    let origin = connection.check_origin(&head, handler);
    let mut exchange = Exchange::new(connection, head);
    if let Err(error) = origin {
        Box::pin(reject_request(&exchange, handler, 403, &error.to_string())).await;
        return false;
    }
    if !admit(&mut exchange, handler) {
        Box::pin(reject_request(&exchange, handler, 503, "too many connections")).await;
        return false;
    }

    // Wait while slow clients hold far too much unsent response data.
    if exchange.connection.shared.is_exhausted() && !handler.classify(&exchange).is_essential() {
        exchange.backpressure().wait().await;
    }

    let outcome = match exchange.method() {
        // These futures are boxed, so that an idle connection does not reserve memory for the
        // largest response.
        "OPTIONS" => Box::pin(exchange.reply(preflight(&exchange), b"")).await,
        _ => Box::pin(handler.handle(&mut exchange)).await,
    };

    match outcome {
        Ok(()) => exchange.end().await,
        Err(Closed) => false,
    }
}

/// Sends an error in the format of the request's route, and closes the connection.
async fn reject_request(exchange: &Exchange<'_>, handler: &impl Handler, status: u16, text: &str) {
    match handler.json_rejection(exchange, status, text) {
        Some(json) => exchange.connection.close_with(status, "application/json", &json).await,
        None => exchange.connection.reject(status, text).await,
    }
}

/// Returns whether the request may use its connection.
fn admit<H: Handler>(exchange: &mut Exchange<'_>, handler: &H) -> bool {
    if exchange.connection.try_make_regular() {
        return true;
    }
    exchange.is_last = true;

    let shared = &exchange.connection.shared;
    let is_admitted = shared.reserve.admit(exchange.connection.id, handler.classify(exchange));
    if !is_admitted {
        let peer = exchange.peer();
        shared.warn(
            "connections",
            format_args!("refused a client at {peer}: --max-connections is reached"),
        );
    }
    is_admitted
}

impl Connection {
    /// Returns true if the first byte must be inspected for TLS: there is a certificate, or this
    /// address requires TLS.
    fn may_use_tls(&self) -> bool {
        let handshakes = self.shared.handshakes.as_ref();
        handshakes.is_some_and(|handshakes| self.needs_tls || handshakes.config().is_some())
    }

    /// Performs the TLS handshake if the client starts one.
    async fn negotiate_tls(&mut self) -> Result<(), Closed> {
        let handshakes = self.shared.handshakes.as_ref().ok_or(Closed)?;
        let Ok(Some(first_byte)) = self.socket.peek_byte().await else { return Err(Closed) };

        if first_byte == HANDSHAKE_BYTE && handshakes.config().is_some() {
            if let Err(error) = self.socket.accept_tls(handshakes).await {
                self.log_tls_failure(&error);
                return Err(Closed);
            }
        } else if self.needs_tls {
            self.reject(400, "this address requires HTTPS. Use https:// instead of http://").await;
            return Err(Closed);
        }
        Ok(())
    }

    fn log_tls_failure(&self, error: &io::Error) {
        let from = self.addresses.peer;
        match super::tls::describe_failure(error) {
            Some(reason) => {
                self.shared.warn("tls", format_args!("rejected the TLS client at {from}: {reason}"))
            }
            None => log::debug!("TLS handshake with the client at {from} failed: {error}"),
        }
    }

    /// Reads the next request head. Returns `None` if the connection ends or switches to HTTP/2.
    async fn next_request(&mut self) -> Option<RequestHead> {
        self.discard_head();

        // The number of unread bytes at the last attempt to parse.
        let mut parsed_bytes = 0;
        loop {
            if self.unread().is_empty() {
                self.wait_idle().await.ok()?;
            } else if self.is_worth_parsing(parsed_bytes) {
                parsed_bytes = self.unread().len();
                match parse_head(self.unread(), self.shared.limits.head_bytes_max) {
                    Ok(Some(head)) => return Some(self.begin_request(head)),
                    Ok(None) => {}
                    Err(HeadError::Version) if self.has_http2_preface() => return None,
                    Err(error) => {
                        let (status, text) = error_response(error);
                        Box::pin(self.reject(status, text)).await;
                        return None;
                    }
                }
            }

            if !self.unread().is_empty() {
                self.set_phase(Phase::Head);
            }
            if let Ok(0) | Err(_) = self.fill().await {
                return None;
            }
        }
    }

    /// Returns true if the input starts with the HTTP/2 connection preface, which resembles a
    /// request line.
    fn has_http2_preface(&self) -> bool {
        cfg!(feature = "grpc") && self.unread().starts_with(b"PRI * HTTP/2.0\r\n\r\n")
    }

    /// Returns true after an empty line, or when the input has doubled since the last parse. This
    /// keeps parsing cheap when a head arrives byte by byte, and still rejects a malformed head
    /// early.
    fn is_worth_parsing(&self, parsed_bytes: usize) -> bool {
        let unread = self.unread();
        // The head ends with an empty line, which may have begun in the last two bytes that were
        // already parsed.
        let new = &unread[parsed_bytes.saturating_sub(2)..];
        unread.len() >= 2 * parsed_bytes
            || new.windows(2).any(|pair| pair == b"\n\n" || pair == b"\n\r")
    }

    fn check_origin<H: Handler>(&self, head: &RequestHead, handler: &H) -> Result<(), GuardError> {
        let header = |name| head.header(self.head_bytes(), name);
        let request = RequestSource {
            local_ip: self.addresses.local,
            is_tls: self.socket.is_tls(),
            host: header("host"),
            origin: header("origin"),
            user_agent: header("user-agent"),
        };
        self.shared.guard.check(&request, &SystemIdentity(handler))
    }

    /// Sends a plain-text error response, and closes the connection.
    async fn reject(&self, status: u16, text: &str) {
        self.close_with(status, "text/plain; charset=utf-8", text.as_bytes()).await;
    }

    /// Sends a response whose body is one line, and closes the connection.
    async fn close_with(&self, status: u16, content_type: &str, line: &[u8]) {
        // The client's `ErrorClass`. No handler has seen the request.
        let class = if status == 503 { "unavailable" } else { "rejected" };
        let headers = &[("X-Content-Type-Options", "nosniff"), ("Solder-Error", class)];
        let mut out = self.shared.pool.take();
        response::write_error(&mut out, &ResponseHead { status, content_type, headers }, line);
        let sent = self.send(&mut [IoSlice::new(&out)]).await;
        self.shared.pool.put_back(out);

        if sent.is_ok() {
            self.linger().await;
        }
    }
}

/// Builds the response to a CORS preflight request. Without `Access-Control-Request-Headers` it is
/// identical to etcd's.
fn preflight(exchange: &Exchange<'_>) -> ResponseHead<'static> {
    match exchange.header("Access-Control-Request-Headers") {
        Some(_) => ResponseHead { headers: &[PRECONDITIONS], ..EMPTY },
        None => EMPTY,
    }
}

fn error_response(error: HeadError) -> (u16, &'static str) {
    match error {
        HeadError::Malformed(reason) => (400, reason),
        HeadError::TooLarge => (431, "the request line and headers are too large"),
        HeadError::Version if cfg!(feature = "grpc") => {
            (505, "use only HTTP/1.1, or HTTP/2 for gRPC")
        }
        HeadError::Version => (
            505,
            "this build supports only HTTP/1.1, so gRPC clients such as etcdctl cannot connect",
        ),
        HeadError::Expectation => (417, "the Expect header supports only 100-continue"),
    }
}

/// Looks up the board's addresses and host name on every use, because they can appear or change
/// after startup.
struct SystemIdentity<'h, H>(&'h H);

impl<H: Handler> BoardIdentity for SystemIdentity<'_, H> {
    fn has_address(&self, address: IpAddr) -> bool {
        is_own_address(address)
    }

    fn names(&self) -> Vec<String> {
        let full_name = host_name();
        let short_name = full_name.split('.').next().unwrap_or_default().to_owned();

        let mut names = vec![full_name, short_name];
        names.extend(self.0.host_names());
        names
    }
}
