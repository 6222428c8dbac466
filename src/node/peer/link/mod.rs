//! Long-lived connections to each peer: dialling, queues, sessions and metrics.

mod connection;
pub(super) mod dial;
mod framing;
mod inbox;
mod lane;
mod listener;
mod metrics;
mod peer;
mod queue;
mod reachability;
mod reception;
pub(super) mod session;
mod shared;
mod strangers;

pub(super) use self::{
    connection::Greetings,
    framing::{greet_as_nobody, read_frame, read_greeting, write_frame, write_greeting},
    peer::Peer,
    shared::Shared,
};
pub use self::{
    inbox::PeerEvent,
    listener::PeerListener,
    metrics::{PeerFigures, RoundTrips, Totals},
    reachability::PeerReach,
    reception::{LocalBoxFuture, Reception},
};
