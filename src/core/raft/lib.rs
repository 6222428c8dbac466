//! The Raft consensus algorithm, as a state machine without I/O. It follows Ongaro's thesis
//! ("Consensus: Bridging Theory and Practice", 2014), and the files cite its chapters.
//!
//! ```text
//!   tick, step, propose, change_members,      +------+       Ready: send, persist,
//!   read_index, transfer_leader        -----> | Node | ----> send after that, apply,
//!   persisted, applied                 -----> +------+       reads, refused, catch up
//! ```
//!
//! - `node`, `status`: the node's state and inputs; its accessors.
//! - `requests`: client requests, and forwarding them to the leader.
//! - `election`, `voting`, `first_election`: campaigns; votes; a faster first election after
//!   startup.
//! - `slow_elections`, `silent_leader`: elections that outlast the timeout; needless timeouts.
//! - `leader`, `progress`, `quorum`: the leader's side of replication; per-peer flow control;
//!   quorum checks.
//! - `follower`, `replication`, `log_merge`: the follower's side: heartbeats; Appends; their
//!   entries.
//! - `log`, `log_tail`, `writes`: the in-memory log; how much of it is kept; pending WAL writes.
//! - `reads`, `membership`, `transfer`: linearizable reads; membership changes; leadership
//!   transfer.
//! - `catch_up`: peers that need a copy of the store (Raft's snapshot).
//! - `damaged_store`, `fresh_copy`: members that need a copy of a damaged or full store.
//! - `proposals`: detection of duplicate proposals.
//! - `rollback`, `lost_entries`: members whose storage was rolled back; how the leader notices.
//! - `history`: members whose histories conflict, because a quorum has lost entries.
//! - `disk_space`, `hung_disk`: members with a full or hung disk.
//! - `relay`: learners that receive entries from a member other than the leader.
//! - `outbox`, `ready`, `message`, `options`: the node's output, messages and configuration.
//! - `codec`: the wire format of messages.
//!
//! These invariants hold even if messages are lost, duplicated, delayed or reordered, and members
//! crash:
//! - Each term has at most one leader, and a leader never replaces its own entries.
//! - If two logs have the same entry at an index, they are equal up to that index.
//! - A committed entry is in the log of every later leader, and no member applies a different entry
//!   at its index.
//! - Whatever a message promises is durable before it is sent: a vote, a vote request or an Append
//!   acknowledgement.
//!
//! This module has no I/O errors. The caller owns the disk, sockets, clocks and threads, and exits
//! on a fatal error. Time is counted in ticks, and randomness comes from a seeded generator. The
//! commands in the log are opaque bytes.

mod catch_up;
mod codec;
mod damaged_store;
mod disk_space;
mod election;
mod first_election;
mod follower;
mod fresh_copy;
mod history;
mod hung_disk;
mod leader;
mod log;
mod log_merge;
mod log_tail;
mod lost_entries;
mod membership;
mod message;
mod node;
mod options;
mod outbox;
mod progress;
mod proposals;
mod queue;
mod quorum;
mod reads;
mod ready;
mod relay;
mod replication;
mod requests;
mod rollback;
mod silent_leader;
mod slow_elections;
mod status;
mod transfer;
mod voting;
mod writes;

pub use history::{HistoryConflict, HistoryReport};
pub use message::{Envelope, Message, RejectReason};
pub use node::Node;
pub use options::{InitialState, Options, WalLoss};
pub use progress::ProgressState;
pub use ready::{Notice, Persist, ReadReady, Ready, Rejection, WriteTicket};
pub use relay::{RelayMessage, RelayRequest, ReplicationStatus};
pub use rollback::PeerMemory;
pub use status::{PeerStatus, Role, Status};
