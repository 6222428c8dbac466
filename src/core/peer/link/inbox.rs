//! The queue of events from peers to the engine, the member's event loop.
//!
//! Each [session](super::session) pushes its events, and the engine takes them in batches.
//! If the engine falls behind, the sessions stop reading, so that TCP slows the senders down.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::mem;
use std::net::IpAddr;
use std::task::{Poll, Waker};

use solder_base::types::NodeId;
use solder_raft::{HistoryReport, PeerMemory};
use solder_replica::PeerMessage;

use crate::protocol::PeerRejection;

/// Events that peers cause.
#[derive(Debug)]
pub enum PeerEvent {
    Received(PeerMessage),
    /// The peer has connected, and reports what it remembers of this board's Raft state, so that
    /// this board can detect lost writes. This event precedes all the peer's messages.
    MemoryReport {
        by: NodeId,
        memory: PeerMemory,
    },
    /// The peer's history, which applies to all its later messages.
    History {
        by: NodeId,
        report: HistoryReport,
    },
    /// The peer now has a connection in its [urgent lane](crate#behaviour), and had none before.
    Connected(NodeId),
    /// The peer closed the last urgent connection, so its process has exited or is about to. A
    /// network failure does not cause this event.
    Disconnected(NodeId),
    /// A member rejects or closes this board's connections for a non-transient reason. Sent once
    /// for each reason.
    Rejected {
        by: NodeId,
        reason: PeerRejection,
    },
    /// A caller from this cluster knows this board's ID with a different incarnation (data
    /// directory). The caller is not necessarily a member.
    IncarnationMismatch {
        by: NodeId,
        /// The caller knows a leader, so its cluster has a quorum.
        has_leader: bool,
    },
    /// A member now belongs to another cluster, because a recovery made it a cluster of its own.
    /// Sent at each attempt to connect to it.
    LeftCluster(NodeId),
    /// The board at a member's address says that it was restored from a backup of this cluster. It
    /// has a new key, so it cannot prove that. Sent at each attempt to connect to the member.
    Restored(NodeId),
    /// A board of the cluster that this one was recovered or restored from has tried to connect.
    FormerPeer {
        address: IpAddr,
        has_leader: bool,
    },
}

/// The events of all peers, waiting for the engine. Sessions stop reading while the size limit is
/// reached.
#[derive(Default)]
pub(crate) struct PeerInbox {
    events: RefCell<Vec<PeerEvent>>,
    /// The size of the received frames in `events`.
    bytes: Cell<u64>,
    bytes_max: u64,
    /// Wakes the engine.
    waker: RefCell<Option<Waker>>,
    /// The sessions that are in `wait_for_space`.
    blocked_readers: RefCell<Vec<Waker>>,
}

impl PeerInbox {
    pub(super) fn new(bytes_max: u64) -> PeerInbox {
        PeerInbox { bytes_max, ..PeerInbox::default() }
    }

    /// Adds an event that does not count against the size limit, and wakes the engine.
    pub(crate) fn push(&self, event: PeerEvent) {
        self.push_received(event, 0);
    }

    /// Adds the event for a received frame of size `bytes`, and wakes the engine.
    pub(crate) fn push_received(&self, event: PeerEvent, bytes: u64) {
        self.bytes.set(self.bytes.get() + bytes);
        self.events.borrow_mut().push(event);

        if let Some(waker) = self.waker.borrow_mut().take() {
            waker.wake();
        }
    }

    /// Waits until the inbox is below its limit. One more message of any size may then be pushed.
    pub(crate) async fn wait_for_space(&self) {
        poll_fn(|context| {
            if self.bytes.get() < self.bytes_max {
                return Poll::Ready(());
            }

            self.blocked_readers.borrow_mut().push(context.waker().clone());
            Poll::Pending
        })
        .await;
    }

    /// Takes all events, in the order in which each connection received them. `waker` is woken once
    /// when more arrive.
    pub(crate) fn take(&self, into: &mut Vec<PeerEvent>, waker: &Waker) {
        *self.waker.borrow_mut() = Some(waker.clone());

        self.bytes.set(0);
        if into.is_empty() {
            // Swapping copies nothing, and reuses both allocations.
            mem::swap(&mut *self.events.borrow_mut(), into);
        } else {
            into.append(&mut self.events.borrow_mut());
        }

        for reader in self.blocked_readers.borrow_mut().drain(..) {
            reader.wake();
        }
    }
}
