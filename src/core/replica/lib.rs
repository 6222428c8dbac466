//! One member of a cluster: a state machine without I/O that receives events and returns effects.
//!
//! ```text
//!       Event                          Effect
//!   ticks -------+                   +--> Send      to a peer
//!   peers -------+    +-----------+  +--> Append    wal: write and sync, then Event::Persisted
//!   clients -----+--> |  Replica  | -+--> Apply     store: in memory, then Event::Applied
//!   wal, store --+    |   raft    |  +--> Transfer  store: catching up, then Event::Transfer
//!                     +-----------+  +--> Respond   to a client
//! ```
//!
//! - `event`, `effect`: the inputs and outputs. A log of them is a flight recorder, and events from
//!   a seeded generator make a simulation.
//! - `state_machine`: passes events to Raft, and turns its `Ready` into effects in the required
//!   order.
//! - `clients`, `requests`: the handling of client requests; their IDs and deadlines.
//! - `pending_proposals`, `reads`: proposals that wait for a leader; batches of linearizable reads.
//! - `peer_request`: requests between members that bypass Raft.
//! - `peer_message`, `codec`: the messages between members; their wire format.
//! - `catch_up`, `transfer_sender`, `transfer_receiver`: send the leader's store to a member that
//!   is too far behind for the log.
//! - `jobs`: the store operations behind `Effect::Transfer`.
//! - `commit_marks`: decides when to write the commit index to the WAL.
//! - `invariants`: what debug builds check after each event.
//! - `boot`: opens the WAL, and reconciles it with the store.
//!
//! Three modules stand beside the state machine: `autopilot` chooses the voters, `comparison` compares
//! the members' data, and `snapshot` reads and writes backups.
//!
//! The caller owns all sockets, files, clocks and threads. It passes events in and performs the
//! effects. Effects of one kind must be performed in order. Effects of different kinds need not
//! wait for each other.

#![cfg_attr(not(test), forbid(clippy::disallowed_methods))]

pub mod autopilot;
pub mod boot;
mod catch_up;
mod clients;
mod codec;
mod commit_marks;
pub mod comparison;
mod effect;
mod event;
mod invariants;
pub mod jobs;
mod peer_message;
mod peer_request;
mod pending_proposals;
mod reads;
mod requests;
pub mod snapshot;
mod state_machine;
mod transfer_receiver;
mod transfer_sender;

pub use self::catch_up::{TransferChunk, TransferDone, TransferMessage, TransferSession};
pub use self::effect::{Append, Effect, RequestResult, TransferJob};
pub use self::event::{Event, RequestId};
pub use self::peer_message::{DigestScope, PeerMessage};
pub use self::peer_request::{
    BoardCallError, PeerRequest, PeerResponse, REQUEST_NUMBER_MIN, Retired,
};
pub use self::state_machine::{Options, Replica};
