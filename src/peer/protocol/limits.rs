//! What peers may cost: every limit next to its reason.

use std::time::Duration;

use crate::signal::within;

/// Limits for the cost of peers.
#[derive(Clone, Debug)]
pub struct Limits {
    /// The longest payload of a frame. A command has at most 1.5 MiB, a board's table of leases as much, and a piece of a
    /// transfer 256 KiB.
    pub frame_bytes_max: u32,
    /// The data that may wait for one peer in one lane; a single message may be larger. Must be more than Raft's window and one
    /// Append, or a leader that keeps to its window still loses messages.
    pub queue_bytes_max: u64,
    /// Received data that the engine has not taken. Beyond it nothing more is read, so that TCP slows down the senders.
    pub inbox_bytes_max: u64,
    /// Connections without a greeting; one more displaces one of them. They cost about 20 KB each, at worst 140 KB (a handshake's
    /// messages have at most 64 KB each).
    pub strangers_max: usize,
    /// Guests: members of this cluster that this board does not know yet. A cluster changes by one member at a time.
    pub guests_max: usize,
    /// From the start of a connection until both sides have greeted. A handshake takes the smallest boards half a second, and
    /// others may be ahead of it.
    pub greeting_timeout: Duration,
    /// From a joining board's greeting until its answer: an entry or two go through the log, and an election may be under way.
    pub join_timeout: Duration,
    /// A connection is lost when the other board's system has acknowledged nothing for this long. A link may well fail for a
    /// second or two, and a new handshake costs more than waiting that long. But TCP retransmits ever more rarely, so after a
    /// longer failure a new connection works sooner than the old one.
    pub silence_timeout: Duration,
    /// The longest pause between two attempts to reach a peer.
    pub redial_max: Duration,
    /// How often each connection is checked, and each urgent one sends a ping: one wake-up for all.
    pub beat: Duration,
}

impl Default for Limits {
    fn default() -> Limits {
        Limits {
            frame_bytes_max: 4 << 20,
            queue_bytes_max: 2 << 20,
            inbox_bytes_max: 2 << 20,
            strangers_max: 32,
            guests_max: 8,
            greeting_timeout: Duration::from_secs(5),
            join_timeout: Duration::from_secs(20),
            silence_timeout: Duration::from_secs(5),
            redial_max: Duration::from_secs(2),
            beat: Duration::from_secs(10),
        }
    }
}

/// Larger messages go by bulk: on a link of 1 MB a second, heartbeats would wait a third of a second behind one. Only an Append
/// of a single large entry is larger than this (`raft::Options::append_bytes_max` and its overhead).
pub(in crate::peer) const URGENT_BYTES_MAX: u64 = 300 << 10;

/// The system's send buffer of a socket. The default grows to megabytes, and heartbeats would wait behind them.
pub(in crate::peer) const SEND_BUFFER_BYTES: usize = 128 << 10;

/// Small frames are collected up to this size for one write: two TLS records.
pub(in crate::peer) const WRITE_BYTES: usize = 32 << 10;

/// The size of a connection's read buffer while frames are small.
pub(in crate::peer) const READ_BYTES: usize = 4 << 10;

/// After a large frame the read buffer shrinks to this, unless the next is as large.
pub(in crate::peer) const READ_BYTES_KEPT: usize = 64 << 10;

/// A connection that is not needed is closed after this many beats without a message.
pub(in crate::peer) const IDLE_BEATS: u32 = 3;

/// How long an ending connection may take to say why.
pub(in crate::peer) const BYE_TIMEOUT: Duration = Duration::from_secs(1);

/// The longest list of members in an answer: a row has some 200 bytes, a removed id at most 10.
pub(in crate::peer) const MEMBER_LIST_BYTES_MAX: u32 = 1 << 20;

/// A join request: some names and URLs, and a key of 91 bytes.
pub(in crate::peer) const JOIN_BYTES_MAX: u32 = 16 << 10;

/// Boards that have proven themselves and wait to be admitted. Members are added one at a time anyway; further boards ask again.
pub(in crate::peer) const JOINERS_MAX: usize = 16;

/// A P-256 key is 138 bytes of PKCS #8.
pub(in crate::peer) const CA_BYTES_MAX: u32 = 1 << 10;

/// After a connection that lasted this long, the next attempt need not wait.
pub(in crate::peer) const STEADY: Duration = Duration::from_secs(1);

/// The time to look a name up, which other limits do not include. A resolver waits 5 s for each name server that is gone, twice. So with
/// two of them, as after a move to another network, an answer from a file or a third server comes after 20 s at most.
pub(in crate::peer) const LOOKUP_MAX: Duration = Duration::from_secs(21);

/// Names that are looked up at the same time, each on a thread that the system's resolver may keep for long.
pub(in crate::peer) const LOOKUPS_MAX: usize = 4;

/// Any host can cause warnings about strangers. So only one is logged in this time; the others are logged at debug level.
pub(in crate::peer) const WARN_EVERY: Duration = Duration::from_secs(10);

/// What the work returns, or `None` if it takes longer than this time.
pub(in crate::peer) fn in_time<T>(
    time: Duration,
    work: impl Future<Output = T>,
) -> impl Future<Output = Option<T>> {
    // The compiler would keep room for the work twice.
    within(time, Box::pin(work))
}
