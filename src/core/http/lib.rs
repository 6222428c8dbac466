//! The HTTP server. HTTP/1.1 is implemented here on top of httparse. HTTP/2, for gRPC, uses the h2
//! crate.
//!
//! ```text
//!   listener --> server --a task for each client--> http1 -------an Exchange for each request--> Handler::handle
//!                  |                                    '--> http2, after its preface --> Handler::handle_stream
//!               sweeper: closes slow connections
//! ```
//!
//! `socket` does the I/O, plain or TLS, and `connection` buffers it. `head`, `guard` and `response`
//! parse, check and serialize without I/O. `body` and `websocket` extend an exchange.
//!
//! - Anything that two parsers could read differently is refused, never repaired.
//! - An idle connection holds no buffer. The limits are defined in `limits`.
//! - Requests read no clock and set no timer. One sweeper task enforces the timeouts of all
//!   connections.
//! - A server that has reached its connection limit still serves short requests (`reserve`).
//! - No input can cause a panic.
//!
//! This crate knows nothing about etcd's API or JSON. It is single-threaded and needs no locking,
//! except for the thread that computes TLS handshakes (`tls`).

mod body;
mod connection;
mod exchange;
mod guard;
mod head;
mod http1;
#[cfg(feature = "grpc")]
mod http2;
mod limits;
mod listener;
mod name_filter;
mod pool;
mod requester;
mod reserve;
mod response;
mod revocation;
mod server;
mod shared;
mod socket;
mod socket_file;
mod socket_owner;
mod sweeper;
mod tls;
mod websocket;

pub use exchange::Exchange;
pub use guard::{BoardIdentity, OriginGuard, RequestSource};
pub use head::{Framing, HeadError, RequestHead, parse_head};
#[cfg(feature = "grpc")]
pub use http2::{AuthorityRewriter, LimitError, MessageProgress, ResponseHeaders, Stream};
pub use limits::{Limits, Options, Traffic};
pub use listener::{BindError, Listener};
pub use requester::Requester;
pub use reserve::{RequestClass, SPARE_CONNECTIONS_MAX};
pub use server::HttpServer;
pub use shared::Backpressure;
pub use solder_base::input::chunked::{BadChunk, ChunkedDecoder};
pub use solder_base::input::percent::{decode_path, decode_query};
pub use tls::CertificateSlot;
pub use websocket::{PartPosition, WebSocket};

/// The client has disconnected, or the connection is unusable. Handlers cannot recover, and
/// propagate it with `?`.
#[derive(Debug)]
pub struct Closed;

/// Why a body cannot be read. Unless the client has disconnected, the handler sends a response. The
/// connection is then closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BodyError {
    /// 413.
    #[error("the body has more than {bytes_max} bytes")]
    TooLarge { bytes_max: usize },
    /// 400: the chunks are malformed.
    #[error("the chunked request body is malformed")]
    Malformed,
    /// 503: other requests are using all the memory for bodies. A later retry may succeed.
    #[error("too many requests have large bodies: try again later")]
    Busy,
    #[error("the connection is closed")]
    Closed,
}

/// Handles requests.
#[allow(async_fn_in_trait)]
pub trait Handler: 'static {
    async fn handle(&self, exchange: &mut Exchange<'_>) -> Result<(), Closed>;

    /// Handles an HTTP/2 request. If the handler sends no response, the stream is reset.
    #[cfg(feature = "grpc")]
    async fn handle_stream(&self, _stream: &mut Stream) -> Result<(), Closed> {
        Err(Closed)
    }

    /// Classifies a request by its head. The server asks only while it is overloaded.
    fn classify(&self, _exchange: &Exchange<'_>) -> RequestClass {
        RequestClass::Ordinary
    }

    /// Encodes the reason why the server rejects a request, if its client expects errors in JSON.
    /// Other clients get the reason as a line of text.
    fn json_rejection(&self, _: &Exchange<'_>, _status: u16, _reason: &str) -> Option<Vec<u8>> {
        None
    }

    /// Returns further names under which browsers may address the board, as host names or URLs.
    fn host_names(&self) -> Vec<String> {
        Vec::new()
    }
}

/// The head of a response. The server adds Content-Length or Transfer-Encoding and the headers of
/// every response (CORS), but no Date.
#[derive(Clone, Copy, Debug)]
pub struct ResponseHead<'a> {
    pub status: u16,
    /// If empty, the header is omitted.
    pub content_type: &'a str,
    pub headers: &'a [(&'a str, &'a str)],
}
