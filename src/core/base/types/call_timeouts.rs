//! How long members wait for each other.
//!
//! The election timeout is the one setting that tells how slow the boards and their network are. A
//! cluster keeps its leader while a round trip takes up to half of it. So each timeout allows for
//! the round trips that its call needs, and has a minimum for slow processors and short gaps.

use std::time::Duration;

/// The limit for a wait that has a fallback. Commands and DNS clients give up after five seconds,
/// and must still get that fallback.
const FALLBACK_MAX: Duration = Duration::from_secs(3);

/// Switching later than this would surprise people.
const CLAIM_MAX: Duration = Duration::from_secs(10);

/// The timeouts of all calls between members. Each comment has the values for election timeouts of
/// 1 s, the default, and 5 s.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CallTimeouts {
    /// 0.5 s and 2.5 s.
    pub round_trip: Duration,
    /// A request to a connected member, which may have to ask a quorum. 1 s and 5 s.
    pub peer_call: Duration,
    /// A request that the leader may have to forward. 2 s and 7.5 s.
    pub board_call: Duration,
    /// Until a request gives up on a member that has no connection. 1.5 s and 7.5 s.
    pub connect: Duration,
    /// One request that may need a new connection. 3 s and 7.5 s.
    pub query: Duration,
    /// From connecting until both greetings, or a certificate, are exchanged. TLS takes half a
    /// second on the smallest boards, and other handshakes may be queued first. 5 s and 10 s.
    pub handshake: Duration,
    /// From a joining board's greeting to the response. It covers one or two commits, the boards
    /// that have asked earlier, and possibly an election. 20 s in both cases.
    pub join: Duration,
    /// Until a connected peer that ignores a ping counts as unreachable. Wi-Fi links often stall
    /// for a second or two. 3 s in both cases.
    pub ping: Duration,
    /// Until a connection fails because sent data is unacknowledged. TCP retransmits with
    /// exponential backoff, so after a long outage a new connection works sooner than the old one.
    /// 5 s in both cases.
    pub acknowledgement: Duration,
    /// Until a board must have taken a command for its device, as a call or a claim. 5 s and 10 s.
    pub claim: Duration,
    /// A client waits for details from the leader, and can do without them. 1 s and 3 s.
    pub details: Duration,
    /// A client waits for a quorum or for all boards, and can do without them. 2 s and 3 s.
    pub quorum: Duration,
}

impl CallTimeouts {
    pub fn new(election: Duration) -> CallTimeouts {
        let allow = |round_trips: u32, min_ms| {
            (election / 2 * round_trips).max(Duration::from_millis(min_ms))
        };

        CallTimeouts {
            round_trip: allow(1, 500),
            peer_call: allow(2, 1000),
            board_call: allow(3, 2000),
            connect: allow(3, 1500),
            query: allow(3, 3000),
            handshake: allow(4, 5000),
            join: allow(8, 20_000),
            ping: allow(1, 3000),
            acknowledgement: allow(2, 5000),
            claim: allow(4, 5000).min(CLAIM_MAX),
            details: allow(2, 1000).min(FALLBACK_MAX),
            quorum: allow(2, 2000).min(FALLBACK_MAX),
        }
    }
}

impl Default for CallTimeouts {
    /// The minimums.
    fn default() -> CallTimeouts {
        CallTimeouts::new(Duration::ZERO)
    }
}
