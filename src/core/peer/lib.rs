//! The peer transport: carries messages between members over TCP or TLS.
//!
//! ```text
//!   Peers::send --> Peer --+--> Lane urgent: SendQueue --> session ==> TCP or TLS ==> its board
//!                          +--> Lane bulk:   SendQueue --> session ==> TCP or TLS ==>
//!   Peers::take_events <-- PeerInbox <---------------------- session <== both ways
//! ```
//!
//! The layers, from the top:
//!
//! - `peers` is the public interface. `accept` accepts connections, and dispatches each by the
//!   purpose in its greeting.
//! - `exchange` has the short-lived connections for one request: the member list, the CA key, a
//!   certificate, credentials, or joining.
//! - `link` has the long-lived connections: dialling, queues and sessions.
//! - `tls` stores keys and certificates, verifies certificates, and runs handshakes on a dedicated
//!   thread.
//! - `protocol` has the wire format of greetings and frames, the limits, and the protocol
//!   versions. It uses no sockets.
//!
//! A layer imports only those below it: see `tests/project/layers.rs`.
//!
//! # Behaviour
//!
//! - Sending never blocks. Each peer has its own queues. If a queue is full, messages are dropped
//!   and counted (see `link::queue`).
//! - Each peer has two *lanes*, each with its own queue and connections: *urgent* for small
//!   messages such as heartbeats and votes, and *bulk* for large ones. So a heartbeat never waits
//!   behind a large transfer. An Append that is too large for the urgent lane uses the bulk lane.
//!   Later Appends follow it there until the peer confirms that it has received them all (see
//!   `link::lane_choice`).
//! - A connection carries messages both ways, whichever side dialled. So a board whose new address
//!   is unknown to the others still receives responses on the connections that it dialled.
//! - If both sides dial at the same time, both send on the connection that the member with the
//!   smaller ID dialled. The other connection goes idle, and the side that dialled it closes it.
//!   This keeps the two sides from repeatedly closing each other's connections.
//! - Voters keep urgent connections to each other open (`MemberAddress::keep_alive`). All other
//!   connections are opened on demand and closed when idle, so a hundred learners do not connect to
//!   each other.
//! - Each connection starts with a [`Greeting`], which is limited in time and size. No messages are
//!   read until the greeting shows that the sender is a member of this cluster.
//! - If the member table lists a key for a member, the member must present that key on every
//!   connection, in either direction, before anything it sends is trusted. A successor key signed
//!   by the listed key is also accepted (`identity::handover`).
//! - TCP detects failed links. Each side sends a ping or pong about every `Limits::tick_interval`,
//!   and the connection fails if data is not acknowledged in time. A frozen
//!   peer stays connected, but is reported as unreachable once it misses a ping.
//! - The engine is notified immediately of a new connection (`PeerEvent::Connected`), and of a peer
//!   process that exited and thereby closed its connections (`PeerEvent::Disconnected`).
//!
//! An idle connection uses about 15 KB, including its share of the peer and the dial task but not
//! the kernel's socket memory. TLS adds at most 28 KB. An active connection also holds up to 32 KB
//! of pending writes, the frame being read or written, and the lane's queue, which shares its
//! entries with the Raft log.
//!
//! This crate does not interpret messages or decide which boards to admit. It uses threads only
//! for handshakes and other blocking work, and the disk only for keys and certificates.

mod accept;
mod exchange;
mod link;
mod peers;
mod protocol;
mod tls;

use std::collections::BTreeSet;

/// The address of a peer.
pub use solder_base::input::Url as PeerUrl;
pub use solder_base::tls::Validity;
use solder_base::types::{Bytes, NodeId};

pub use self::exchange::credentials::{CredentialsClient, CredentialsError, CredentialsResponse};
pub use self::exchange::error::ExchangeError;
pub use self::exchange::former_peer::GreetedBoard;
pub use self::exchange::join::{
    JoinClient, JoinConnection, JoinCredentials, JoinError, JoinErrorKind,
};
pub use self::exchange::member_query::{MemberListClient, MemberListResponse};
pub use self::link::{
    AcceptMetrics, CredentialSource, GuestSecret, JoinHandler, ListenError, LocalBoxFuture,
    PeerEvent, PeerListener, PeerMetrics, PeerReachability, RoundTrips,
};
pub use self::peers::{Options, Peers};
pub use self::protocol::join_proof::JoinVerifier;
pub use self::protocol::{
    CaKey, CloseReason, FRAME_HEADER_BYTES, Frame, FrameError, GREETING_BYTES, Greeting,
    GreetingError, HttpsCertRequest, JoinFrame, JoinRequest, JoinResponse, Limits, ListedMember,
    MemberList, PeerRejection, ProofRejection, Purpose, StoredCredentials, token_label,
};
pub use self::tls::{
    CaBackup, HttpsIdentity, IdentityError, KeyFile, PeerTlsError, ReplacementCertificates,
    StagedKey, Tls, TlsFiles, TlsIdentity, read_uncached,
};

/// The members of the cluster, as far as this board knows them.
#[derive(Clone, Debug, Default)]
pub struct PeerTable {
    /// All members. This board's own entry is ignored.
    pub members: Vec<MemberAddress>,
    /// Ids that are never accepted again.
    pub removed: BTreeSet<NodeId>,
    /// All members including this one, as returned to boards that request the member list.
    pub member_list: Vec<ListedMember>,
    /// Whether to accept *guests*: members of this cluster that are neither listed nor removed.
    /// Non-leaders must accept them, because their list may not include a new leader yet, and only
    /// that leader can send the newer list. A leader's list is always current.
    pub accepts_guests: bool,
    /// Random values that the cluster has stored because SD cards were stolen. If there are any, a
    /// certificate from the cluster's CA is not enough, and a guest must prove that it knows them.
    pub guest_secrets: Vec<GuestSecret>,
    /// This board knows a leader.
    pub has_leader: bool,
}

/// How to reach and authenticate one member.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemberAddress {
    pub id: NodeId,
    pub urls: Vec<PeerUrl>,
    /// Keep an urgent connection to it, even if there is nothing to send: both members vote.
    pub keep_alive: bool,
    /// The random ID of the member's data directory, or 0 if it is not published yet. A greeting
    /// with a different incarnation is rejected.
    pub incarnation: u64,
    /// SHA-256 of the member's public key, which each of its connections must present. Empty if the
    /// member is authenticated by certificate files, or not at all.
    pub key: Bytes,
    /// The member may receive the CA key, because it is a voter or the leader is about to promote
    /// it.
    pub is_voter: bool,
    /// Keep the bulk connection open too. The member sends its store to this board, and may be
    /// unable to dial it.
    pub keep_bulk_alive: bool,
}
