//! The options of the server, and the limits of a connection with their reasons.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use solder_base::tls::CertificateFilter;

use super::tls::CertificateSlot;

/// Counts the bytes on all client connections. For TLS connections it counts the plaintext.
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
    /// Several servers can share these counters.
    pub traffic: Arc<Traffic>,
    /// Names that the `Host` header may have besides the board's own, against DNS rebinding. If the
    /// list is empty, programs other than browsers may use any name, except on loopback. `*` allows
    /// any name for all clients.
    pub host_whitelist: Vec<String>,
    /// Origins (`http://name:port`) whose web pages may use this board, besides its own. `*`: any.
    pub cors: Vec<String>,
    /// While this holds a certificate, clients may also use TLS. With `None`, this server never
    /// accepts TLS.
    pub certificate: Option<CertificateSlot>,
    /// A connection is closed once this filter revokes the client's certificate.
    pub client_filter: CertificateFilter,
}

/// The limits of a connection.
#[derive(Clone, Debug)]
pub struct Limits {
    /// The size limit for the request line and headers. A larger head gets status 431.
    pub head_bytes_max: usize,
    /// A connection beyond this limit carries only one short request. An idle connection costs
    /// about 1 KB.
    pub connections_max: usize,
    /// The total memory for large request bodies and the values decoded from them, held until the
    /// response is sent. Further large bodies wait in FIFO order. After waiting for a minute, a
    /// request fails with [`BodyError::Busy`](super::BodyError::Busy).
    pub bodies_bytes_max: usize,
    /// The total memory for response data that clients have not read yet. Above this limit, large
    /// responses wait ([`Backpressure`](super::Backpressure)) and stalled clients are disconnected.
    /// An HTTP/1.1 client is disconnected after a tenth of `body_timeout`, or after a hundredth if
    /// twice the limit is in use. Watchers resume at their revision.
    pub unsent_bytes_max: usize,
    /// The time allowed for a complete head, counted from its first byte or from the start of the
    /// connection.
    pub head_timeout: Duration,
    /// The time allowed for a client to send each 4 KiB of a body, or to read each 4 KiB of a
    /// response.
    pub body_timeout: Duration,
    /// The time allowed between two requests.
    pub idle_timeout: Duration,
    /// The grace period at shutdown, after which all remaining connections are closed.
    pub stop_timeout: Duration,
}

impl Default for Limits {
    fn default() -> Limits {
        Limits {
            head_bytes_max: 16 * 1024,
            connections_max: 16_384,
            bodies_bytes_max: 16 << 20,
            unsent_bytes_max: 4 << 20,
            head_timeout: Duration::from_secs(10),
            body_timeout: Duration::from_secs(10),
            idle_timeout: Duration::from_secs(300),
            stop_timeout: Duration::from_secs(5),
        }
    }
}

/// The number of connections must fall by this much before the server reports it. Clients that
/// connect for each request stay below it, and so few connections have used little memory.
pub(super) const CLOSED_CONNECTIONS_MIN: usize = 16;

/// The most headers in a request. Browsers send about twenty.
pub(super) const HEADERS_MAX: usize = 100;

/// The size of a pooled buffer. Most heads with their bodies fit; larger bodies are read directly
/// into their own memory.
pub(super) const BUFFER_BYTES: usize = 4096;

/// The most buffers in the pool. They are only needed during a request, so a few serve many
/// connections.
pub(super) const BUFFERS_MAX: usize = 16;

/// A response body up to this size is copied into the buffer after its head, which is cheaper than
/// a vectored write.
pub(super) const COPIED_BYTES_MAX: usize = 3072;

/// Unsent response data up to this size does not count against `unsent_bytes_max`.
pub(super) const UNSENT_BYTES_EXEMPT: usize = 4096;

/// The bytes that a client must send or read within `body_timeout`.
pub(super) const PROGRESS_BYTES_MIN: usize = 4096;

/// Like `PROGRESS_BYTES_MIN`, but applies while other requests wait for the memory of a large body
/// or response.
pub(super) const CONTENDED_PROGRESS_BYTES_MIN: u64 = 256 << 10;

/// Bodies up to this size need no share of `bodies_bytes_max`, so they never wait for large ones.
pub(super) const BODY_BYTES_EXEMPT: usize = 8 << 10;

/// How long a large body waits for its share of `bodies_bytes_max`.
pub(super) const BODY_MEMORY_TIMEOUT: Duration = Duration::from_secs(60);

/// Unread bodies up to this size are read and dropped, so that the connection can be used again.
pub(super) const DISCARDED_BYTES_MAX: usize = 64 * 1024;

/// How long the server discards input before closing, so that a client that is still sending can
/// read the response.
pub(super) const LINGER_TIMEOUT: Duration = Duration::from_secs(2);

/// The most input that the server discards during `LINGER_TIMEOUT`.
pub(super) const LINGER_BYTES_MAX: usize = 8 << 20;

/// The most bytes of pipelined requests that are buffered while a response is being streamed.
pub(super) const PIPELINED_BYTES_MAX: usize = 16 * 1024;
