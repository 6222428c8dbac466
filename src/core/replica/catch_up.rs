//! The store transfer protocol. A member that needs entries older than the leader's log gets a copy
//! of the store.
//!
//! ```text
//!   leader (Sender)                           member (Receiver)
//!   Open: stop removing compacted records
//!   Check: the whole store, in slices
//!        -- Offer { base } ------------------>
//!                                             Begin: mark the store as catching up, durably
//!        <-------------- Want { after } ------  (its own last revision, or 0 after a wipe)
//!   Read: what comes after `after`;
//!   from now on keep only that
//!        -- Slice { after, records } -------->
//!                                             Store: one synced transaction with the new cursor
//!        <-------------- Want { after } ------
//!        ...
//!   Check: the whole store again
//!        -- Slice { after, records, tail } -->
//!                                             Verify: the whole store. If that takes several
//!        <-------------- Want { after } ------  slices, fetch what the leader has applied since
//!        -- Slice { after, records, tail } -->
//!                                             Store: small tables, applied entry, mark cleared
//!        <-------------- Done ----------------
//! ```
//!
//! Invariants
//! - The receiver's cursor is durable before it is sent, and the sender removes nothing beyond the
//!   last cursor that it has received. So no tombstone can vanish between a put that was sent and
//!   the cursor.
//! - The sender sends only applied state. That state is committed, whichever member is the leader
//!   now.
//! - The receiver's store runs one job at a time, and no other job starts during a catch-up.
//! - The sender verifies each chunk, so a receiver can resume after a sender turns out damaged.
//! - Each side holds at most one chunk in memory.
//!
//! This file defines the messages. `transfer_sender` and `transfer_receiver` decide what to send,
//! and `jobs` has the store operations.
//!
//! The *cursor* (`after`) is the position in the store's history up to which the receiver has all
//! records. `base` describes the sender's store when the transfer opens. A *chunk* (or `piece`) is
//! the content of one `Slice` message. Only the last chunk has a `tail`, which holds the rest of
//! the store's state. A receiver that needs no transfer, or has forgotten it, sends `Decline`.
//! `Want` and `Decline` also name a committed entry, because a new leader may not know yet that it
//! is committed. The leader could otherwise wait forever for this member's acknowledgement.

use serde::{Deserialize, Serialize};
use solder_base::types::{EntryId, KeyRev, Lineage, Membership, NodeId};
use solder_mvcc::store::{CheckTicket, TransferBase, TransferSlice, TransferTail};

/// Identifies one transfer to one member. Random, so that no two are confused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct TransferSession(pub u64);

/// The messages of a store transfer: `Offer`, then alternating `Want` and `Slice`, then `Done`. If
/// the sender gets no response, it repeats an `Offer`, and follows a `Slice` with probes.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum TransferMessage {
    /// Sender: how far its store has applied entries and removed compacted records. It can bring
    /// the receiver there, or further.
    Offer { base: TransferBase },
    /// Receiver: everything up to `after` is durable, so send the next chunk. `committed` is known
    /// to be committed.
    Want { after: KeyRev, committed: EntryId },
    /// Sender: the next records (changes of keys) after the cursor.
    Slice(Box<TransferChunk>),
    /// Receiver: the transfer is complete.
    Done,
    /// Receiver: declines the offer, because it is ahead of it. `committed` is known to be
    /// committed.
    Decline { committed: EntryId },
    /// Receiver: it is still checking its store, so the sender must not give up.
    Verifying,
}

/// One chunk of a transfer.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct TransferChunk {
    pub slice: TransferSlice,
    /// Present in the last chunk: everything except records, such as members, leases and alarms. It
    /// is read in the same instant as the slice.
    pub tail: Option<TransferTail>,
    /// The receiver fills this in from the sender's `HistoryReport`.
    #[serde(skip)]
    pub sender_lineage: Lineage,
}

impl TransferChunk {
    /// A chunk without content. The receiver responds with the cursor that it waits for. Storing
    /// a probe like any other chunk would change nothing.
    pub fn probe(after: KeyRev) -> TransferChunk {
        let applied = EntryId::default();
        let slice = TransferSlice { after, records: Vec::new(), next: after, done: false, applied };
        TransferChunk { slice, tail: None, sender_lineage: Lineage::default() }
    }

    pub fn is_probe(&self) -> bool {
        self.slice.records.is_empty() && self.tail.is_none()
    }
}

/// The result of a `TransferJob`.
#[derive(Clone, Debug)]
pub enum TransferDone {
    /// Sender: the check of the store needs another slice.
    Checking { peer: NodeId, session: TransferSession, ticket: CheckTicket },
    /// Sender: the store is ready to be sent, and `base` describes it.
    Opened { peer: NodeId, session: TransferSession, base: TransferBase },
    /// `piece` is `None` if this store is still behind the receiver's cursor. The sender retries
    /// later.
    Read { peer: NodeId, session: TransferSession, piece: Option<Box<TransferChunk>> },
    /// Receiver: the store is marked as catching up, and needs the records after the cursor.
    Begun { session: TransferSession, after: KeyRev, committed: EntryId },
    /// Receiver: a chunk is durable, and the store needs more.
    Stored { session: TransferSession, after: KeyRev, committed: EntryId },
    /// Receiver: the store has reached its maximum size, so the transfer cannot continue.
    Overflowed { session: TransferSession },
    /// Receiver: the check of the store needs another slice.
    Verifying { session: TransferSession },
    /// Receiver: earlier records were from another history, so the store has discarded them all.
    Rejected { session: TransferSession },
    /// Receiver: the store is damaged. The next transfer starts from scratch.
    Failed { session: TransferSession },
    /// Receiver: the store is complete as of entry `at`.
    Finished { session: TransferSession, at: EntryId, membership: Membership, lineage: Lineage },
}
