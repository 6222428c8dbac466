//! Peers: messages between members, over sockets.
//!
//! ```text
//!   Peers::send --> Peer --+--> Lane urgent: Queue --> session ==> TCP or TLS ==> its board
//!                          +--> Lane bulk:   Queue --> session ==> TCP or TLS ==>
//!   Peers::take <-- Inbox <----------------------------- session <== both ways
//! ```
//!
//! | layer, from the top | holds |
//! |---|---|
//! | `peers`, `accept` | the interface; takes connections, and passes each to the layer that its greeting asks for |
//! | `exchange` | short connections for one question: the members, the CA key, a certificate, joining |
//! | `link` | lasting connections: dialling, queues, sessions |
//! | `tls` | keys and certificates of boards, which certificates are trusted, handshakes on a thread of their own |
//! | `protocol` | greetings, frames and limits: bytes, without sockets |
//!
//! A layer imports only those below it: see `tests/project/layers.rs`.
//!
//! - Sending never waits. What does not fit is dropped and counted (`queue` says what and why). Each peer has queues of its own.
//! - There are two lanes to a peer, so that a heartbeat never waits behind a gigabyte. An Append that is too large for the urgent
//!   lane goes by bulk, and so do all that follow, until the peer has confirmed that it has received everything in bulk (`peer`).
//! - A connection carries messages both ways, whichever side made it. If both sides connect at the same time there are two
//!   connections, and both send on the one that the smaller id made. The other stays idle and is closed by the side that made it.
//!   So the sides do not close each other's connections in turn. And a board that others cannot reach, because its address is
//!   new, gets answers on the connections that it made itself.
//! - Voters keep an urgent connection to each other (`MemberAddress::is_kept`). All others are made when there is something to
//!   send, and closed when idle, so a hundred learners do not connect to each other.
//! - No message is read from a connection before its greeting, which must come from a member of this cluster, within limits of
//!   time and bytes (`greeting`).
//! - A member with a key in the member table must show that key on each connection, whichever side made it, before anything that
//!   it says counts. A successor that the key itself has named is as good (`identity::handover`).
//! - TCP itself detects failed links: a connection ends when data is not acknowledged within `Limits::silence_timeout`, and each
//!   side sends a ping or a pong about every `Limits::beat`. Raft detects a peer that is connected but hangs.
//! - The engine learns at once of a new connection (`PeerEvent::Met`) and of a process that died, since its connections were
//!   closed (`PeerEvent::Lost`).
//!
//! Memory of an idle connection, with its share of its peer and of the task that connects: about 15 KB, and with TLS at most 28
//! KB more, besides the system's own for a socket. In use: up to 32 KB that wait to be written, a frame that is read or written,
//! and the lane's queue, which shares its entries with the log.
//!
//! Not here: what messages mean, which members a cluster admits, threads except for handshakes, disks except for keys and
//! certificates.

mod accept;
mod exchange;
mod link;
mod peers;
mod protocol;
mod tls;

use std::collections::BTreeSet;

use crate::types::{Bytes, NodeId};

pub use self::{
    exchange::{
        join::{JoinError, Joiner, Pass, Reached},
        member_query::Asker,
    },
    link::{LocalBoxFuture, PeerEvent, PeerFigures, PeerListener, PeerReach, Reception, RoundTrips, Totals},
    peers::{Options, Peers},
    protocol::{
        BadFrame, BadGreeting, Bye, CaKey, FRAME_HEADER_BYTES, Frame, GREETING_BYTES, GREETING_BYTES_MAX,
        GREETING_HEAD_BYTES, Greeting, JoinAnswer, JoinFrame, JoinRequest, Limits, ListedMember,
        ListenerRequest, MemberList, NoProof, Purpose, Refusal, VERSIONS, join_proof::Known,
    },
    tls::{BoardTls, CaCopy, ListenerTls, NextKey, Tls, TlsFiles},
};

/// The address of a peer.
pub use crate::input::Url as PeerUrl;
pub use crate::tls::Validity;

/// The members of the cluster, as far as this board knows them.
#[derive(Clone, Debug, Default)]
pub struct PeerTable {
    /// All members. This board's own entry is ignored.
    pub members: Vec<MemberAddress>,
    /// Ids that are never accepted again.
    pub removed: BTreeSet<NodeId>,
    /// All members including this one: the answer to boards that ask.
    pub member_list: Vec<ListedMember>,
    /// Accept guests: members of this cluster that are not in the list and were not removed. A board that does not lead must do
    /// so: its list may be older than a new leader, and it learns the newer list only from that leader. A leader's list is always
    /// the newest.
    pub takes_guests: bool,
    /// This board knows a leader.
    pub is_led: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemberAddress {
    pub id: NodeId,
    pub urls: Vec<PeerUrl>,
    /// Keep an urgent connection to it, even if there is nothing to send: both members vote.
    pub is_kept: bool,
    /// The incarnation of its data, as it has published it; 0: not published yet. A greeting with another one is refused.
    pub incarnation: u64,
    /// SHA-256 of its public key. A connection that has not shown this key is not this member's. Empty: it is identified by
    /// certificate files, or not at all.
    pub key: Bytes,
    /// It may receive the CA key: it votes, or the leader says that it is about to.
    pub votes: bool,
    /// It sends this board its store, and may be unable to connect to it, so the bulk connection is kept, too.
    pub fills: bool,
}
