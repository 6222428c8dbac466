//! HTTP/1.1 on httparse: parses requests, and writes responses. HTTP/2 on h2, for gRPC.
//!
//! ```text
//!   listener -> server -- a task for each --> connection -> Handler
//!                 |                            |    ^  head, chunked, guard   pure
//!                 |                            +-- http2, if the client begins with its preface --> Handler::handle_stream
//!              sweeper: closes slow ones     link   +- exchange, body, websocket
//! ```
//!
//! - Anything that two parsers could read differently is refused, never repaired.
//! - An idle connection holds no buffer; every bound stands in `limits`.
//! - No clock is read and no timer set for a request: one sweeper checks all connections.
//! - No input can cause a panic.
//!
//! Not here: etcd's API, JSON, locks, and threads but for one that computes TLS handshakes (`tls`).

mod answer;
mod body;
mod connection;
mod exchange;
mod guard;
mod head;
#[cfg(feature = "grpc")]
mod http2;
mod limits;
mod link;
mod listener;
mod pool;
mod requester;
mod server;
mod shared;
mod status;
mod sweeper;
mod tls;
mod url;
mod websocket;

pub use crate::input::chunked::{BadChunk, Chunked, Piece};
pub use exchange::Exchange;
pub use guard::{Caller, Guard, Own, Refusal};
pub use head::{Framing, HeadError, RequestHead, parse_head};
#[cfg(feature = "grpc")]
pub use http2::{Pace, Stream};
pub use limits::{Limits, Options, Traffic};
pub use listener::Listener;
pub use requester::Requester;
pub use server::{HttpServer, serve};
pub use shared::Room;
pub use tls::Certificate;
pub use url::{BadEscape, decode_path, decode_query};
pub use websocket::WebSocket;

/// The client is gone, or the connection cannot be used any more. Handlers return it with `?`; there is nothing to do about it.
#[derive(Debug)]
pub struct Closed;

/// Why a body cannot be read. Unless the client is gone, the handler sends a response, and the connection is closed afterwards.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BodyError {
    /// 413.
    #[error("the body has more than {bytes_max} bytes")]
    TooLarge { bytes_max: usize },
    /// 400: the chunks are malformed.
    #[error("the chunks of the body are malformed")]
    Malformed,
    /// 503: the bodies of other requests take all the memory. Trying again later may work.
    #[error("too many requests have large bodies: try again later")]
    Busy,
    #[error("the connection is closed")]
    Closed,
}

/// Handles requests.
#[allow(async_fn_in_trait)]
pub trait Handler: 'static {
    async fn handle(&self, exchange: &mut Exchange<'_>) -> Result<(), Closed>;

    /// Handles a request by HTTP/2. One without a response is reset.
    #[cfg(feature = "grpc")]
    async fn handle_stream(&self, _stream: &mut Stream) -> Result<(), Closed> {
        Err(Closed)
    }

    /// The board's names besides its host name, or URLs with names. Browsers may use these.
    fn names(&self) -> Vec<String> {
        Vec::new()
    }
}

/// The head of a response. The server adds Content-Length or Transfer-Encoding and the headers of every response (CORS), but no
/// Date.
#[derive(Clone, Copy, Debug)]
pub struct Head<'a> {
    pub status: u16,
    /// Empty: none.
    pub content_type: &'a str,
    pub headers: &'a [(&'a str, &'a str)],
}
