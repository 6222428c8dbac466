//! Recognizes peers that are *too old*: those that run Solder 0.3 or older.
//!
//! | Solder | protocol versions | how it is recognized |
//! |---|---|---|
//! | 0.5 | 1 to 2 | by its greeting. Protocol 2 adds the comparison of histories |
//! | 0.4 | 1 | it responds to the *probe* with `Unsupported` |
//! | 0.3 | 1 | it responds to the probe in another way |
//! | 0.2 and older | 1 | its greeting lacks `Greeting::supports_all_messages` |
//!
//! Versions 0.3 and 0.4 send the same greeting, so an urgent connection with either starts with the
//! probe. Other messages do not wait for the response: version 0.3 can decode all of them, and a
//! lost probe must not cut off version 0.4. A board that is not a member yet cannot send the probe
//! (see `exchange::join`).
//!
//! Requests for the member list are never refused for this reason, because a restore must find out
//! whether boards of any version still run.

use std::ops::RangeInclusive;

use solder_base::types::NodeId;
use solder_replica::{BoardCallError, PeerMessage, PeerRequest, PeerResponse};

/// The first protocol version that no release before 0.5 supports.
pub(crate) const SINCE_0_5: u16 = 2;

/// The supported protocol versions.
pub(super) const SUPPORTED: RangeInclusive<u16> = 1..=SINCE_0_5;

/// Describes a board that is too old, with the fix.
pub(crate) const TOO_OLD: &str = "it runs Solder 0.3 or older, which cannot share a cluster with \
    this version. Stop all boards, upgrade them, and start them";

/// Other requests count up from a random number, so they do not reach this number in practice.
pub(crate) const PROBE_NUMBER: u64 = u64::MAX;

/// Returns a request for a topic that no version serves.
pub(crate) fn probe(from: NodeId, to: NodeId) -> PeerMessage {
    let body = r#"{"topic":"version-probe","request":null}"#.to_owned();
    // The timeout applies only to forwarded requests.
    let request = PeerRequest::BoardCall { target: to, timeout_ms: 0, body };
    PeerMessage::Request { from, to, number: PROBE_NUMBER, request }
}

/// Judges the response to `probe`. Version 0.3 has no topics, so it passes the request to its API
/// server, or reports that this server has not started.
pub(crate) fn is_response_of_0_3(response: &PeerResponse) -> bool {
    matches!(response, PeerResponse::BoardCall(Ok(_) | Err(BoardCallError::NotServing)))
}
