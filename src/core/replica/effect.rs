//! The outputs of a `Replica`: the actions that its caller must perform.
//!
//! A *transfer* sends a copy of the leader's store to a member that is too far behind for the log.
//! Its *cursor* (`after`) is the position up to which the receiver has all records (see
//! `catch_up`).

use solder_base::types::{Entry, EntryId, Error, HardState, Index, KeyRev, NodeId, Outcome};
use solder_mvcc::store::{CheckTicket, TransferBase};
use solder_raft::{Notice, WriteTicket};

use super::{PeerMessage, RequestId, TransferChunk, TransferSession};

#[derive(Clone, Debug)]
pub enum Effect {
    /// Send a message to a peer. It may be lost.
    Send(PeerMessage),
    /// Append to the log, in order. All waiting appends may go into one batch. After the sync, send
    /// `Event::Persisted`.
    Append(Append),
    /// Apply entries to the store, in order, then send `Event::Applied`.
    Apply(Vec<Entry>),
    /// Run a job on the store, in order with the entries, then send `Event::Transfer`.
    Transfer(TransferJob),
    /// Answer a client, once for each request.
    Respond { request: RequestId, answer: RequestResult },
    /// A notice for users.
    Notify(Notice),
}

/// A WAL write that must become durable together with all earlier ones. `raft::Persist` explains
/// all fields except `committed`.
#[derive(Clone, Debug)]
pub struct Append {
    pub ticket: WriteTicket,
    pub hard_state: Option<HardState>,
    pub log_start: Option<EntryId>,
    pub entries: Vec<Entry>,
    /// The last entry known to be committed at the time of this write. It is in this write or an
    /// earlier one. `None` if nothing is committed or there is nothing to write. A batch of several
    /// writes needs only the last value.
    pub committed: Option<EntryId>,
}

/// The result of a client's request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RequestResult {
    /// The command is committed and applied, with this outcome.
    Applied(Outcome),
    /// The store may be read now: it holds at least what was committed when the read arrived.
    ReadAt(Index),
    /// The leadership transfer has begun.
    Accepted,
    /// The request had no effect, and will have none.
    Refused(Error),
    /// The request may have taken effect, or may still do so.
    Unknown(Error),
}

/// A job for the owner of the store, as part of a transfer. See `jobs`.
#[derive(Clone, Debug)]
pub enum TransferJob {
    /// Sender: stop removing compacted records, for this peer, and report the store's state.
    /// The store is checked first, unless it `was_checked_recently`.
    Open { peer: NodeId, session: TransferSession, was_checked_recently: bool },
    /// Sender: continue the check that `Open` or `Read` has begun.
    Check { peer: NodeId, session: TransferSession, ticket: CheckTicket },
    /// Sender: read what comes after the cursor, and from now on keep only that. The store is
    /// checked before the last chunk, unless it `was_checked_recently`.
    Read { peer: NodeId, session: TransferSession, after: KeyRev, was_checked_recently: bool },
    /// Sender: the transfer is over, so keep nothing for it any more.
    Close { peer: NodeId },
    /// Receiver: mark the store as catching up, durably. Wipe it if `base` makes its content
    /// useless.
    Begin { session: TransferSession, base: TransferBase },
    /// Receiver: like `Begin`, but always wipe the store, which has reached its maximum size.
    BeginFresh { session: TransferSession, base: TransferBase },
    /// Receiver: store a chunk, durably. A chunk with a tail completes the transfer.
    Store { session: TransferSession, piece: Box<TransferChunk> },
    /// Receiver: continue the check that the first chunk with a tail has begun.
    Verify { session: TransferSession },
}
