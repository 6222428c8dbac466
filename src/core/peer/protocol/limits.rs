//! The size limits and timeouts of the peer transport, each with its reason.

use std::time::Duration;

use solder_base::signal::within;
use solder_base::types::CallTimeouts;

/// The configurable limits of the peer transport.
#[derive(Clone, Debug)]
pub struct Limits {
    /// The longest frame payload. The last chunk of a transfer may hold a value of 10 MiB, together
    /// with the leases, members and users.
    pub frame_bytes_max: u32,
    /// The most data queued in one lane of one peer. A single message may be larger. This must
    /// exceed Raft's window plus one Append, or a leader that stays within its window still loses
    /// messages.
    pub queue_bytes_max: u64,
    /// The most received data that may wait for the engine. Beyond it reading stops, so that TCP
    /// applies backpressure.
    pub inbox_bytes_max: u64,
    /// The most pending connections, which have no greeting yet. A further connection evicts one of
    /// them. Each costs about 20 KB, or 140 KB at worst (a handshake message can take 64 KB).
    pub pending_max: usize,
    /// The most guests, which are members that this board does not know yet. Membership changes one
    /// member at a time.
    pub guests_max: usize,
    /// These apply until `Peers::set_timeouts` is called.
    pub timeouts: CallTimeouts,
    /// The longest pause between two attempts to reach a peer.
    pub redial_max: Duration,
    /// The interval of the single timer that checks all connections and pings the urgent ones.
    pub tick_interval: Duration,
}

impl Default for Limits {
    fn default() -> Limits {
        Limits {
            frame_bytes_max: 14 << 20,
            queue_bytes_max: 2 << 20,
            inbox_bytes_max: 2 << 20,
            pending_max: 32,
            guests_max: 8,
            timeouts: CallTimeouts::default(),
            redial_max: Duration::from_secs(2),
            tick_interval: Duration::from_secs(10),
        }
    }
}

/// Larger messages use the bulk lane, because at 1 MB/s they would delay heartbeats by a third of a
/// second. An Append exceeds this only if it holds a single large entry (see
/// `raft::Options::append_bytes_max`, plus overhead).
pub(crate) const URGENT_BYTES_MAX: u64 = 300 << 10;

/// The kernel's send buffer for a socket. The default grows to megabytes, which would delay
/// heartbeats.
pub(crate) const SEND_BUFFER_BYTES: usize = 128 << 10;

/// Small frames are collected up to this size for one write: two TLS records.
pub(crate) const WRITE_BYTES: usize = 32 << 10;

/// The size of a connection's read buffer while frames are small.
pub(crate) const READ_BYTES: usize = 4 << 10;

/// A read buffer that has grown beyond this size is shrunk again, unless the next frame is also
/// large.
pub(crate) const READ_SHRINK_BYTES: usize = 64 << 10;

/// A connection that is not needed is closed after this many `Limits::tick_interval` intervals
/// without a message.
pub(crate) const IDLE_TICKS: u32 = 3;

/// A heartbeat or a vote request carries a ping if the peer has been silent for this long. A frozen
/// peer is then detected before the next regular ping, and a healthy cluster sends nothing extra.
pub(crate) const PROBE_AFTER: Duration = Duration::from_secs(1);

/// The timeout for sending `Bye` and closing a connection gracefully.
pub(crate) const BYE_TIMEOUT: Duration = Duration::from_secs(1);

/// The largest member list in a response. A row takes about 200 bytes, and a removed ID at most 10.
pub(crate) const MEMBER_LIST_BYTES_MAX: u32 = 1 << 20;

/// The largest join request. It holds some names and URLs, and a key of 91 bytes.
pub(crate) const JOIN_BYTES_MAX: u32 = 16 << 10;

/// The most authenticated boards that may wait for admission. Members are added one at a time
/// anyway, and further boards retry.
pub(crate) const JOINERS_MAX: usize = 16;

/// The largest frame in a CA key or certificate exchange. A P-256 key is 138 bytes of PKCS #8.
pub(crate) const CA_FRAME_BYTES_MAX: u32 = 1 << 10;

/// The largest proof of a guest. Each theft adds 66 bytes, so it fits about a thousand thefts.
pub(crate) const GUEST_PROOF_BYTES_MAX: u32 = 64 << 10;

/// The largest frame of credentials. It fits the most users and leases, and 1000 tokens of 10 KB.
pub(crate) const CREDENTIALS_BYTES_MAX: u32 = 14 << 20;

/// A connection that lasted this long resets the reconnect backoff.
pub(crate) const STABLE_AFTER: Duration = Duration::from_secs(1);

/// The timeout for name resolution, which other timeouts exclude. A resolver tries each unreachable
/// DNS server twice, for 5 s each. With two such servers, as after a move to another network, a
/// result from a file or a third server takes up to 20 s.
pub(crate) const LOOKUP_TIMEOUT: Duration = Duration::from_secs(21);

/// The most concurrent lookups of a `Resolver`. Each occupies a thread, which the system resolver
/// may block for a long time.
pub(crate) const LOOKUPS_MAX: usize = 4;

/// The minimum interval between warnings that any host can trigger. The rest are logged at debug
/// level.
pub(crate) const WARN_INTERVAL: Duration = Duration::from_secs(10);

/// Runs `work` with a timeout. Returns `None` if it times out.
pub(crate) fn with_timeout<T>(
    limit: Duration,
    work: impl Future<Output = T>,
) -> impl Future<Output = Option<T>> {
    // Without the box, the compiler would reserve space for the future twice.
    within(limit, Box::pin(work))
}
