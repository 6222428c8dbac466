//! Long-lived connections to each peer: dialling, queues, sessions and metrics.
//!
//! `Shared` holds a `Peer` for each other member. A `Peer` has two `Lane`s, urgent and bulk, and
//! each lane has a `SendQueue` and its `Connection`s. `dial` opens a connection when a lane needs
//! one. `session` then sends the lane's queue, and passes received messages to the `inbox`.

pub(super) mod attempt;
mod authorization;
mod connection;
mod credential_source;
pub(super) mod dial;
mod error;
mod framing;
pub(super) mod guest_proof;
mod inbox;
mod join_handler;
mod lane;
mod lane_choice;
mod listener;
mod metrics;
mod peer;
mod pending;
mod queue;
mod reachability;
mod read_buffer;
mod resolver;
pub(super) mod session;
mod shared;
pub(super) mod tcp;

pub(super) use self::connection::Greetings;
pub use self::credential_source::CredentialSource;
pub(super) use self::error::{DialError, error_text};
pub(super) use self::framing::{
    greet_anonymously, read_frame, read_greeting, write_frame, write_greeting,
};
pub use self::guest_proof::GuestSecret;
pub use self::inbox::PeerEvent;
pub use self::join_handler::{JoinHandler, LocalBoxFuture};
pub use self::listener::{ListenError, PeerListener};
pub use self::metrics::{AcceptMetrics, PeerMetrics, RoundTrips};
pub(super) use self::peer::Peer;
pub use self::reachability::PeerReachability;
pub(super) use self::resolver::{Resolver, addresses_first};
pub(super) use self::shared::{LocalMember, Shared};
