//! Raft: decides which entry is at each index of the log, for good. Pure state, without I/O. It follows Ongaro's thesis
//! ("Consensus: Bridging Theory and Practice", 2014), and the files cite its chapters.
//!
//! ```text
//!   tick, step, propose, change_members,        +------+
//!   read_index, transfer_leader      ---------> | Node | ---------> Ready: send, persist, send after that,
//!   persisted, applied               ---------> +------+            apply, reads, refused, catch up
//! ```
//!
//! | file | holds |
//! |---|---|
//! | `node` | the state, what comes in, the views |
//! | `election`, `first_election` | pre-votes and votes; the first election after a start |
//! | `leader`, `progress`, `quorum` | the leader's side of replication; one peer's window; majorities |
//! | `replication` | the follower's side |
//! | `log`, `writes` | the log in memory and how far it got; tickets under way |
//! | `reads`, `membership`, `transfer`, `catch_up` | the chapters of those names |
//! | `proposals` | detects proposals that arrive twice |
//! | `storage` | members with storage that went back in time |
//! | `room` | members with a full disk |
//! | `relay` | learners that are fed by other members than the leader |
//! | `outbox`, `ready`, `message`, `options` | the results, and their types |
//!
//! These rules hold even if messages are lost, duplicated, delayed or reordered, and members crash:
//! - there is one leader a term, and a leader never replaces its own entries;
//! - if two logs have the same entry at an index, they are equal up to there;
//! - a committed entry is in the log of every later leader, and no member applies another one at its index;
//! - what a message promises is durable before the message is sent.
//!
//! Nothing here can fail: disks and sockets belong to the caller, which ends the process if they do. Time is counted in ticks,
//! and randomness comes from a seeded generator. Not here: sockets, files, clocks, threads, and what the commands in the log
//! mean.

mod catch_up;
mod election;
mod first_election;
mod leader;
mod log;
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
mod room;
mod storage;
mod transfer;
mod writes;

pub use message::{Envelope, Message, Refusal};
pub use node::{Node, PeerStatus, Role, Status};
pub use options::{Options, Restored};
pub use progress::Stage;
pub use ready::{Notice, Persist, ReadReady, Ready, Refused, Ticket};
pub use relay::{Position, Relay, RelayRequest};
pub use storage::Memory;
