//! The engine runs a member on the main thread. It connects the `replica` state machine to the WAL,
//! the store, the peers and the clock. Start reading at `event_loop`, then continue with `state`.
//!
//! The engine's state is private. The modules above it use these groups of `Engine` methods:
//!
//! - `requests`: propose, read and watch; use leases; call other members
//! - `view`: read the member's current state
//! - `controls`: change the member's local state
//! - `connections`: inspect the connections to peers
//! - `comparison`: compare data with other members
//! - `waiting`: wait until a condition holds
//! - `lifecycle`: start and stop
//!
//! In the other direction, the engine reports `EngineEvent`s without knowing who receives them.
//! `member::start` passes them on at the end of the loop's turn, before any other task runs. An
//! access token is therefore rejected as soon as this member has applied its revocation.
//!
//! Invariants:
//!
//! - A write is acknowledged only after the WAL has synced it. After a failed sync, nothing is
//!   acknowledged.
//! - The main thread does not wait for the WAL or the database. It does sync `member.toml` on rare
//!   occasions (`update_identity`, `reset_starts`).
//! - `Options` bounds memory use, regardless of what clients do.

mod block_on;
mod clock;
mod comparison;
mod connections;
mod controls;
mod event_loop;
pub(crate) mod leases;
mod lifecycle;
pub(crate) mod member_table;
mod messages;
mod metrics;
pub(crate) mod opened;
mod peer_rpc;
mod quota;
pub(crate) mod replica_options;
mod requests;
mod revision_times;
pub(crate) mod role_times;
mod state;
mod view;
mod waiting;
mod watches;

use std::cell::{Cell, Ref, RefCell};
use std::rc::Rc;
use std::sync::Arc;

use solder_base::budget::Budget;
use solder_base::types::Revision;
use solder_mvcc::store::HotKeys;
use solder_peer::Peers;

pub(crate) use self::comparison::DataStatement;
pub(crate) use self::connections::NoPeers;
use self::lifecycle::Lifecycle;
pub use self::messages::{Applied, FatalError};
pub(crate) use self::messages::{Departure, EngineEvent};
use self::messages::{EngineRequest, Proposer};
pub use self::metrics::{DiskLatency, MemberMetrics};
use self::peer_rpc::{BATCHED_MAX, PeerRpcs};
pub(crate) use self::quota::StoreLimits;
use self::requests::bulk_writes::BulkWrites;
pub(crate) use self::requests::internal_keys;
pub use self::requests::range::RangeReader;
pub use self::requests::watches::{WatchId, WatchRequest, WatchStream};
use self::state::EngineState;
pub use self::state::PING_INTERVAL;
pub(crate) use self::state::autopilot::{LEVEL as AUTOPILOT_LEVEL, REPLACE_AFTER_S};
#[cfg(test)]
pub(crate) use self::state::names::describe_unreachable;
use self::state::trace::SharedRecorder;
pub use self::state::trace::Trace;
pub use self::waiting::Waiters;
use self::waiting::Wakeups;
pub use self::watches::{SharedEvent, WatchEvent, WatchMessage, WatchUpdate};
use crate::board::data_dir::DataDir;
use crate::board::identity::Identity;
use crate::board::options::Options;
use crate::board::record::RememberedFile;
use crate::board::repair_log::RepairLog;
use crate::threads::Threads;
use crate::threads::liveness::ProgressClocks;
use crate::threads::oneshot::Slot;
use crate::threads::reports::ReportInbox;

/// The memory budget for responses: ten maximum-size values. A larger budget would not deliver them
/// any faster.
const RESPONSE_BYTES_MAX: usize = 16 << 20;

/// The memory budget for large events. Watchers consume events in the same order, so a few events
/// at a time suffice.
const EVENTS_BYTES_MAX: usize = 8 << 20;

/// The limit on concurrent queries that measure a large watch response before it is sent, so that
/// hundreds of watchers cannot fill the store's queue.
#[cfg(feature = "grpc")]
const MEASUREMENTS_MAX: usize = 2;

/// The state that the event loop shares with the other tasks on the main thread.
pub(crate) struct Engine {
    options: Options,
    /// This member's IDs and name at startup. `saved_identity` has any later changes.
    identity: Identity,
    /// The current contents of `member.toml`.
    saved_identity: RefCell<Identity>,
    /// The Raft state machine, and the requests, leases and watches that depend on it.
    state: RefCell<EngineState>,
    /// The requests for the next turn, which is one iteration of the event loop.
    queue: RefCell<Vec<EngineRequest>>,
    /// Set while the handler of a *traced* call, whose stages are being timed, is polled. `submit`
    /// attaches it to that handler's requests.
    polled_trace: RefCell<Option<SharedRecorder>>,
    wakeups: Wakeups,
    budgets: Budgets,
    stage: Cell<Lifecycle>,
    workers: Workers,
    /// `None` if this member has no peer connections.
    peers: RefCell<Option<Peers>>,
    rpcs: RefCell<PeerRpcs>,
    /// The compaction at which to compare checksums next. A newer request replaces an older one.
    next_comparison: Rc<Slot<Revision>>,
    /// Keeps the directory locked as long as any part of the member exists.
    dir: DataDir,
}

/// The storage threads, and what they report to the engine.
struct Workers {
    threads: Threads,
    inbox: Arc<ReportInbox>,
    /// The keys that the store thread keeps in memory for this thread to read.
    hot_keys: HotKeys,
    repairs: Arc<RepairLog>,
    access_file: Arc<RememberedFile>,
    liveness: ProgressClocks,
}

/// Limits on the work and memory that clients can occupy.
struct Budgets {
    /// Concurrent queries of the store.
    queries: Rc<Budget>,
    /// Concurrent queries from `WatchStream::measure_remaining`.
    #[cfg(feature = "grpc")]
    measurements: Rc<Budget>,
    /// The memory for values that are being read. A value counts until its response is sent.
    responses: Rc<Budget>,
    /// The memory for large events. An event counts until it has been sent to all its watchers.
    events: Rc<Budget>,
    /// Requests to other members that were sent in batches, and have no response yet.
    batched_rpcs: Rc<Budget>,
    bulk_writes: BulkWrites,
}

impl Budgets {
    fn new(options: &Options) -> Budgets {
        Budgets {
            queries: Budget::new(options.limits.queries_max),
            #[cfg(feature = "grpc")]
            measurements: Budget::new(MEASUREMENTS_MAX),
            responses: Budget::new(RESPONSE_BYTES_MAX),
            events: Budget::new(EVENTS_BYTES_MAX),
            batched_rpcs: Budget::new(BATCHED_MAX),
            bulk_writes: BulkWrites::new(),
        }
    }
}

impl Engine {
    /// Queues a request for the next turn.
    fn submit(&self, request: EngineRequest) {
        let request = match &*self.polled_trace.borrow() {
            Some(recorder) => EngineRequest::Traced(recorder.clone(), Box::new(request)),
            None => request,
        };

        let mut queue = self.queue.borrow_mut();
        let was_empty = queue.is_empty();
        queue.push(request);
        if was_empty {
            self.schedule_turn();
        }
    }

    /// Queues a request for the next turn and waits for the response.
    async fn request<T>(&self, request: impl FnOnce(Rc<Slot<T>>) -> EngineRequest) -> T {
        let slot = Slot::new();
        self.submit(request(slot.clone()));
        slot.get().await
    }

    /// Schedules a turn, for work that does not arrive as a request.
    fn schedule_turn(&self) {
        self.wakeups.event_loop.borrow().wake_by_ref();
    }

    /// Borrows the state for reading.
    fn state(&self) -> Ref<'_, EngineState> {
        self.state.borrow()
    }

    /// Changes the state between two turns.
    fn with_state<T>(&self, action: impl FnOnce(&mut EngineState) -> T) -> T {
        action(&mut self.state.borrow_mut())
    }
}

/// Runs a closure when it is dropped, so that a task cleans up even if it is cancelled.
struct OnDrop<F: FnMut()>(F);

impl<F: FnMut()> Drop for OnDrop<F> {
    fn drop(&mut self) {
        (self.0)();
    }
}
