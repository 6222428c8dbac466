//! The engine runs a member on the main thread. It connects the *replica*, the member's Raft state
//! machine, to the WAL, the store, the peers and the clock.
//!
//! ```text
//!   other tasks --requests--> +-------+ --events, &View--> +----------+
//!   threads -----reports----> | spine |                    | policies |
//!   peers -------messages---> +-------+ <---decisions----- +----------+
//!                                 |
//!                                 +--> jobs for the threads, messages, responses, EngineEvents
//! ```
//!
//! The *spine* is what every request needs: the turn, proposals, reads, storage and peer events.
//! Only the spine steps the replica and queues output. A *policy* is any other concern, such as
//! quotas or autopilot. It keeps private state, reads the `View`, and returns what should happen.
//! The spine can therefore be read without the policies, and each policy without the spine.
//!
//! Read the spine in this order:
//!
//! 1. `messages`: what goes in and what comes out.
//! 2. `event_loop`: one turn, from the input to the dispatch of the output.
//! 3. `view`: the facts about this member.
//! 4. `requests::proposals`, `requests::queries` and `requests::range`: a client's task starts a
//!    write or a read, and waits.
//! 5. `state`: the turn itself, and then its side of `requests`, `storage` and `peers`.
//! 6. `lifecycle` and `state::failure`: starting, stopping and halting.
//! 7. `state::policies`: where the policies' decisions are performed. `policy` lists them.
//!
//! The modules above the engine hold an `Engine`. They read through `view` and `policies`, make
//! `requests`, change local state with `controls`, and wait with `waiting`.
//!
//! In the other direction, the engine reports `EngineEvent`s without knowing who receives them.
//! `member::start` passes them on at the end of the loop's turn, before any other task runs. An
//! access token is therefore rejected as soon as this member has applied its revocation.
//!
//! Invariants:
//!
//! - A write is acknowledged only after the WALs of a quorum have synced it. After a failed sync,
//!   this member acknowledges nothing.
//! - The main thread does not wait for the WAL or the database. It does sync `member.toml` on rare
//!   occasions (`update_identity`, `reset_starts`).
//! - `Options` bounds memory use, regardless of what clients do.

mod block_on;
mod clock;
mod connections;
mod controls;
mod event_loop;
pub(crate) mod leases;
mod lifecycle;
pub(crate) mod member_table;
mod messages;
mod metrics;
mod names;
pub(crate) mod opened;
pub(crate) mod policy;
pub(crate) mod replica_options;
pub(crate) mod requests;
pub(crate) mod role_times;
mod state;
mod view;
mod waiting;
mod watches;

use std::cell::{Cell, Ref, RefCell, RefMut};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use solder_base::budget::Budget;
use solder_base::types::{ClusterRow, Error, MemberRow, Membership, NodeId, Revision};
use solder_mvcc::store::HotKeys;
use solder_raft::Node;

use self::connections::Connections;
pub(crate) use self::connections::NoPeers;
use self::lifecycle::Lifecycle;
use self::member_table::MemberTable;
pub use self::messages::{Applied, FatalError};
pub(crate) use self::messages::{Departure, EngineEvent};
use self::messages::{EngineRequest, Proposer};
pub use self::metrics::{DiskLatency, MemberMetrics};
#[cfg(test)]
pub(crate) use self::names::describe_unreachable;
use self::policy::Policies;
pub(crate) use self::policy::autopilot::{LEVEL as AUTOPILOT_LEVEL, REPLACE_AFTER_S};
pub(crate) use self::policy::conflicts::DataStatement;
pub(crate) use self::policy::quotas::StoreLimits;
use self::policy::traces::SharedRecorder;
use self::requests::bulk_writes::BulkWrites;
pub(crate) use self::requests::internal_keys;
use self::requests::peer_calls::{BATCHED_MAX, PeerRpcs};
pub use self::requests::range::RangeReader;
pub use self::requests::trace::Trace;
pub use self::requests::watches::{WatchId, WatchRequest, WatchStream};
use self::state::EngineState;
pub use self::state::PING_INTERVAL;
pub(crate) use self::view::View;
pub use self::waiting::Waiters;
use self::waiting::Wakeups;
pub use self::watches::{SharedEvent, WatchEvent, WatchMessage, WatchUpdate};
use crate::board::data_dir::DataDir;
use crate::board::identity::Identity;
use crate::board::options::{Options, TimingOptions};
use crate::board::record::RememberedFile;
use crate::board::repair_log::RepairLog;
use crate::threads::Threads;
use crate::threads::liveness::{Liveness, ProgressClocks};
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
    options: Rc<Options>,
    /// Unlike `identity`, this can be read while the state is borrowed.
    id: NodeId,
    /// The number of this process start. `member.toml` renumbers it after a rollback.
    pub(crate) start_number: u64,
    /// The data directory still records a power cut (see `boot_marker`).
    has_power_cut_marker: Cell<bool>,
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
    pub(crate) connections: Connections,
    rpcs: RefCell<PeerRpcs>,
    /// The compaction at which to compare checksums next. A newer request replaces an older one.
    next_comparison: Rc<Slot<Revision>>,
    /// Keeps the directory locked as long as any part of the member exists.
    pub(crate) dir: DataDir,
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

/// Access to the member's state.
///
/// A returned `Ref` borrows the whole state. Drop it before an `await`, and before a call that
/// changes the state.
impl Engine {
    pub(crate) fn view(&self) -> Ref<'_, View> {
        Ref::map(self.state(), |state| &state.view)
    }

    pub(crate) fn policies(&self) -> Ref<'_, Policies> {
        Ref::map(self.state(), |state| &state.policies)
    }

    /// For reporting an event to a policy between two turns.
    pub(crate) fn policies_mut(&self) -> RefMut<'_, Policies> {
        RefMut::map(self.state.borrow_mut(), |state| &mut state.policies)
    }

    /// Like `policies_mut`, for a policy that needs the view.
    pub(crate) fn with_policies<T>(&self, action: impl FnOnce(&mut Policies, &View) -> T) -> T {
        self.with_state(|state| action(&mut state.policies, &state.view))
    }

    pub(crate) fn id(&self) -> NodeId {
        self.id
    }

    /// The current contents of `member.toml`.
    pub(crate) fn identity(&self) -> Ref<'_, Identity> {
        Ref::map(self.view(), |view| &view.identity)
    }

    /// The options at startup. `timing` has the current timeouts.
    pub(crate) fn options(&self) -> &Options {
        &self.options
    }

    pub(crate) fn timing(&self) -> TimingOptions {
        self.view().timing
    }

    pub(crate) fn raft(&self) -> Ref<'_, Node> {
        Ref::map(self.view(), View::node)
    }

    /// The membership according to the Raft log, including changes that are not committed yet.
    pub(crate) fn membership(&self) -> Ref<'_, Membership> {
        Ref::map(self.raft(), Node::membership)
    }

    /// The replicated record (*row*) of each member, and the cluster's settings.
    pub(crate) fn member_table(&self) -> Ref<'_, MemberTable> {
        Ref::map(self.view(), |view| &view.member_table)
    }

    /// A copy of a member's record in the member table.
    pub(crate) fn member_row(&self, id: NodeId) -> Option<MemberRow> {
        self.member_table().row(id).cloned()
    }

    pub(crate) fn cluster_settings(&self) -> ClusterRow {
        self.member_table().cluster.clone()
    }

    pub(crate) fn metrics(&self) -> MemberMetrics {
        self.state().metrics()
    }

    pub(crate) fn repairs(&self) -> &Arc<RepairLog> {
        &self.workers.repairs
    }

    /// The small files whose last write has failed. None once the storage has failed as a whole.
    pub(crate) fn unsaved_files(&self) -> Vec<Arc<RememberedFile>> {
        let repairs = self.workers.repairs.file.clone();
        let files = [self.dir.identity_file(), repairs, self.workers.access_file.clone()];
        let is_halted = self.view().has_storage_failed();
        files.into_iter().filter(|file| file.has_failed() && !is_halted).collect()
    }

    /// How long ago the engine, WAL and store threads were last active, to detect a hung thread.
    pub(crate) fn liveness(&self) -> Liveness {
        let mut liveness = self.workers.liveness.snapshot();
        if self.view().has_storage_failed() {
            // These threads have no work left, and a restart would interrupt the devices.
            liveness.log = Duration::ZERO;
            liveness.store = Duration::ZERO;
        }
        liveness
    }

    /// Fails if the store is damaged, or if a CORRUPT alarm names this member.
    pub(crate) fn check_intact(&self) -> Result<(), Error> {
        let state = self.state();
        if state.view.is_repairing() {
            return Err(Error::NotReady);
        }
        if state.policies.alarms.is_corrupt() { Err(Error::Corrupt) } else { Ok(()) }
    }
}

/// For the engine's own modules.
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
