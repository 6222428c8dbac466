//! The Raft consensus algorithm, as a state machine without I/O. It follows Ongaro's thesis
//! ("Consensus: Bridging Theory and Practice", 2014), and the files cite its chapters.
//!
//! ```text
//!   tick, step, propose, change_members,      +------+       Ready: send, persist,
//!   read_index, transfer_leader        -----> | Node | ----> send after that, apply,
//!   persisted, applied                 -----> +------+       reads, refused, catch up
//! ```
//!
//! `docs/internals/architecture/raft.md` explains the design. To read the
//! Raft of the thesis, follow its order:
//!
//! | thesis | subject | file |
//! |---|---|---|
//! | figure 3.1 | The state and the messages | `state/mod.rs`, `message.rs`, `ready.rs` |
//! | 3.3, 3.8 | Terms, and what is synced before a message is sent | `node/mod.rs` |
//! | 3.4, 3.6.1, 9.6 | Elections | `node/election.rs` |
//! | 3.5, 3.6.2 | Replication and commitment | `node/leader.rs`, `node/follower.rs`, `state/log.rs`, `state/progress.rs` |
//! | 3.10 | Leadership transfer | `node/transfer.rs` |
//! | 4 | Membership changes | `node/membership.rs` |
//! | 5 | Compaction and snapshots | `node/catch_up.rs` |
//! | 6 | Proposals and linearizable reads | `node/requests.rs` |
//!
//! Only `node` can change the state. Each folder in `additions` can only read it, and advises the
//! node: `rollback`, `history`, `disk`, `relay` and `elections`.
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
//! `node/invariants.rs` has the invariants of a single node, which debug builds check at each step.
//!
//! Only one order is required: a connection's handshake and history report precede its messages.
//!
//! The caller owns the disk, sockets, clocks and threads, and exits on a fatal error. Time is
//! counted in ticks, and randomness comes from a seeded generator. The commands in the log are
//! opaque bytes. A member is *catching up* while it needs or receives a copy of the store, which is
//! Raft's snapshot. Each `bugs.has(..)` is a deliberate bug that only a test can turn on, to show
//! that the tests find it.

#![cfg_attr(not(test), forbid(clippy::disallowed_methods))]

mod additions;
mod codec;
mod message;
mod node;
mod options;
mod ready;
mod state;

pub use additions::history::{HistoryConflict, HistoryReport};
pub use additions::relay::{RelayMessage, RelayRequest, ReplicationStatus};
pub use additions::rollback::{PeerMemory, PowerCutWait};
pub use message::{Envelope, Message, RejectReason};
pub use node::{Node, Role, Status};
pub use options::{InitialState, Options, WalLoss};
pub use ready::{Notice, Persist, ReadReady, Ready, Rejection, WriteTicket};
pub use state::progress::{PeerStatus, ProgressState};
