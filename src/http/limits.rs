//! The options of the server, and the limits of a connection with their reasons.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use super::tls::Certificate;

/// Counts the bytes of all clients' connections: plain ones, as TLS carries them.
#[derive(Debug, Default)]
pub struct Traffic {
    pub(super) received: AtomicU64,
    pub(super) sent: AtomicU64,
}

impl Traffic {
    pub fn received_bytes(&self) -> u64 {
        self.received.load(Ordering::Relaxed)
    }

    pub fn sent_bytes(&self) -> u64 {
        self.sent.load(Ordering::Relaxed)
    }
}

/// The options of the server.
#[derive(Clone, Debug, Default)]
pub struct Options {
    pub limits: Limits,
    /// Servers can share it.
    pub traffic: Arc<Traffic>,
    /// Host names that requests may use besides the board's own. Empty: programs that are not browsers may use any name, except
    /// on loopback. `*`: any, everywhere. See `guard`.
    pub host_whitelist: Vec<String>,
    /// Origins (`http://name:port`) whose web pages may use this board, besides its own. `*`: any.
    pub cors: Vec<String>,
    /// Clients may use TLS, too, while there is a certificate. `None`: never.
    pub certificate: Option<Certificate>,
}

/// The limits of a connection.
#[derive(Clone, Debug)]
pub struct Limits {
    /// For the request line and headers. A larger head is answered with 431.
    pub head_bytes_max: usize,
    /// An idle connection costs about 1 KB. One connection more is answered with 503 and closed.
    pub connections_max: usize,
    /// For all large bodies together, each with the values that are made of it, until their requests are answered. Further ones
    /// are read later, in the order in which they came. After a minute such a request gets
    /// [`BodyError::Busy`](super::BodyError::Busy).
    pub bodies_bytes_max: usize,
    /// For the parts of responses that clients have not read yet. Above it, large responses wait ([`Room`](super::Room)), and clients
    /// that have stalled are disconnected. For HTTP/1.1 that takes a tenth of `body_timeout`, or a hundredth above twice the limit.
    /// Watchers continue at their revision.
    pub answers_bytes_max: usize,
    /// From the first byte of a head, or from the beginning of the connection, to the last byte of the head.
    pub head_timeout: Duration,
    /// For every 4 KiB of a body, or of a response that the client reads too slowly.
    pub body_timeout: Duration,
    /// Between two requests.
    pub idle_timeout: Duration,
    /// From the request to stop until all open connections are closed.
    pub stop_timeout: Duration,
}

impl Default for Limits {
    fn default() -> Limits {
        Limits {
            head_bytes_max: 16 * 1024,
            connections_max: 16_384,
            bodies_bytes_max: 16 << 20,
            answers_bytes_max: 4 << 20,
            head_timeout: Duration::from_secs(10),
            body_timeout: Duration::from_secs(10),
            idle_timeout: Duration::from_secs(300),
            stop_timeout: Duration::from_secs(5),
        }
    }
}

/// Browsers send about twenty.
pub(super) const HEADERS_MAX: usize = 100;

/// The size of a pooled buffer. Most heads with their bodies fit; larger bodies are read directly into their own memory.
pub(super) const BUFFER_BYTES: usize = 4096;

/// The most buffers in the pool. They are only needed during a request, so a few serve many connections.
pub(super) const BUFFERS_MAX: usize = 16;

/// A body up to this size is copied behind its head, which costs less than a second slice for the system call.
pub(super) const COPIED_BYTES_MAX: usize = 3072;

/// A remainder of a response up to this size does not count against `answers_bytes_max`.
pub(super) const REST_BYTES_FREE: usize = 4096;

/// The bytes that a client must send or read within `body_timeout`.
pub(super) const PROGRESS_BYTES_MIN: usize = 4096;

/// The same, while others wait for the memory of a large body or response.
pub(super) const SHARED_PROGRESS_BYTES_MIN: u64 = 256 << 10;

/// Bodies up to this size need no share of `bodies_bytes_max`, so they never wait for large ones.
pub(super) const BODY_BYTES_FREE: usize = 8 << 10;

/// How long a large body waits for the others. No proxy or client waits longer for an answer.
pub(super) const BODY_PATIENCE: Duration = Duration::from_secs(60);

/// Unread bodies up to this size are read and dropped, so that the connection can be used again.
pub(super) const DROPPED_BYTES_MAX: usize = 64 * 1024;

/// A client that still sends when the connection ends gets this long to read the response...
pub(super) const LINGER_TIMEOUT: Duration = Duration::from_secs(2);

/// ...or may send this much.
pub(super) const LINGER_BYTES_MAX: usize = 8 << 20;

/// The most bytes of next requests that are kept while a response is being streamed.
pub(super) const AHEAD_BYTES_MAX: usize = 16 * 1024;
