//! The counters that the peer transport keeps, for each peer and for incoming connections.

use std::time::Duration;

use solder_base::types::{Histogram, NodeId};

/// Metrics of one peer since it was added. Bytes are those of frames, before encryption.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PeerMetrics {
    pub id: NodeId,
    /// There is an urgent connection, and the peer responds to pings.
    pub is_active: bool,
    /// How long an urgent connection has existed without interruption.
    pub active_for: Option<Duration>,
    pub bytes_sent: u64,
    pub bytes_received: u64,
    pub messages_sent: u64,
    /// Writes to the socket. Each holds as many frames as were waiting.
    pub writes: u64,
    /// Messages that were dropped on this side.
    pub dropped: u64,
    /// Urgent and bulk connections that were made, from either side.
    pub connections: [u64; 2],
    /// Attempts to connect that failed.
    pub dials_failed: u64,
    /// The failed attempts that left the peer without a connection, after all its addresses had
    /// been tried. A peer with one wrong address among several is not unreachable.
    pub times_unreachable: u64,
    /// Connections that were ended because received bytes could not be read.
    pub malformed: u64,
    /// Round trip of the last ping on the urgent connection.
    pub round_trip: Option<Duration>,
    pub round_trips: RoundTrips,
}

/// Round trips of pings on urgent connections, in etcd's buckets: 0.1 ms to 3.2768 s.
pub type RoundTrips = Histogram<100, 16>;

/// Metrics of incoming connections that are not attributed to a peer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AcceptMetrics {
    pub accepted: u64,
    /// Connections that failed before a valid greeting: no TLS, an untrusted certificate, no
    /// greeting, or a timeout.
    pub handshakes_failed: u64,
    /// Connections that were evicted by newer ones before they sent a greeting.
    pub evicted: u64,
    /// Connections that were refused after their greeting.
    pub refused: u64,
}
