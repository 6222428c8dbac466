//! Runs the engine (`solder_engine`) on the main thread, and connects it to the storage threads,
//! the peers and the clock.
//!
//! ```text
//!   other tasks --requests--> +--------------+ --jobs------> threads
//!   threads -----reports----> | Engine::turn | --messages--> peers
//!   peers -------messages---> +--------------+ --events----> the crates above
//! ```
//!
//! `event_loop` has the turn, and `lifecycle` starts and stops it. The crates above hold an
//! [`EngineHandle`]. They read its `status`, make `requests`, and wait with `waiting`.
//!
//! In the other direction, the engine reports `EngineEvent`s without knowing who receives them.
//! `solder_member::start` passes them on at the end of the turn, before any other task runs. An
//! access token is therefore rejected as soon as this member has applied its revocation.
//!
//! The main thread does not wait for the WAL or the database. It does sync `member.toml` on rare
//! occasions (`update_identity`, `reset_starts`).

mod block_on;
mod connections;
mod event_loop;
mod lifecycle;
pub(crate) mod opened;
pub(crate) mod requests;
mod waiting;

use std::cell::{Cell, Ref, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use smol::channel::{Receiver, Sender};
use solder_base::budget::Budget;
use solder_base::types::{ClusterRow, Error, MemberRow, Membership, NodeId, Revision};
use solder_datadir::board::record::RememberedFile;
use solder_datadir::board::{BoardHost, DataDir, Identity, OpenError, Options};
use solder_engine::options::TimingOptions;
use solder_engine::storage::oneshot::Slot;
use solder_engine::storage::repair_log::RepairLog;
use solder_engine::storage::reports::ReportInbox;
use solder_engine::{
    Call, CallResult, Control, Engine, MemberTable, Request, SharedRecorder, Status,
};
use solder_mvcc::store::HotKeys;
use solder_raft::Node;

use self::connections::Connections;
pub use self::connections::NoPeers;
use self::lifecycle::Lifecycle;
use self::requests::bulk_writes::BulkWrites;
pub use self::requests::internal_keys;
use self::requests::peer_calls::{BATCHED_MAX, PeerRpcs};
pub use self::requests::range::RangeReader;
pub use self::requests::trace::Trace;
pub use self::requests::watches::WatchStream;
pub use self::waiting::Waiters;
use self::waiting::Wakeups;
use crate::threads::Threads;
use crate::threads::liveness::{Liveness, ProgressClocks};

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

/// The engine, as the event loop shares it with the other tasks on the main thread.
pub struct EngineHandle {
    options: Options,
    id: NodeId,
    /// The current contents of `member.toml`.
    identity: RefCell<Identity>,
    start: ProcessFacts,
    /// Borrowed only within the methods of this module, and never across an `await`.
    engine: RefCell<Engine>,
    /// The requests for the next turn, which is one iteration of the event loop.
    queue: RefCell<Vec<Request>>,
    /// Set while the handler of a *traced* call, whose stages are being timed, is polled. `submit`
    /// attaches it to that handler's requests.
    polled_trace: RefCell<Option<SharedRecorder>>,
    wakeups: Wakeups,
    budgets: Budgets,
    stage: Cell<Lifecycle>,
    workers: Workers,
    pub connections: Connections,
    rpcs: RefCell<PeerRpcs>,
    /// The calls that `next_call` has yet to return. The engine bounds their number.
    calls: (Sender<Call>, Receiver<Call>),
    /// Keeps the directory locked as long as any part of the member exists.
    pub dir: DataDir,
}

/// What `member.toml` and the data directory said when this process started.
struct ProcessFacts {
    /// `member.toml` renumbers the starts after a rollback.
    number: u64,
    /// The time of the founding, before any correction of the clock.
    founded_s: u64,
    /// The data directory still records a power cut (see `boot_marker`).
    has_power_cut_marker: Cell<bool>,
}

/// The storage threads, and what they report to the engine.
struct Workers {
    threads: Threads,
    inbox: Arc<ReportInbox>,
    /// The keys that the store thread keeps in memory for this thread to read.
    hot_keys: HotKeys,
    repairs: Arc<RepairLog>,
    host: Arc<BoardHost>,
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

/// Reading the engine's state, as of the last turn.
impl EngineHandle {
    #[inline]
    pub fn status(&self) -> Status {
        self.engine.borrow().status()
    }

    /// Copies something that `status` lacks.
    pub fn read<T>(&self, copy: impl FnOnce(&Engine) -> T) -> T {
        copy(&self.engine.borrow())
    }

    /// Copies a part of Raft's state.
    pub fn read_raft<T>(&self, copy: impl FnOnce(&Node) -> T) -> T {
        copy(self.engine.borrow().raft())
    }

    pub fn id(&self) -> NodeId {
        self.id
    }

    /// The current contents of `member.toml`.
    pub fn identity(&self) -> Ref<'_, Identity> {
        self.identity.borrow()
    }

    /// The number of this process start.
    pub fn start_number(&self) -> u64 {
        self.start.number
    }

    /// `Identity::founded_s` at startup.
    pub fn founding_stamp_s(&self) -> u64 {
        self.start.founded_s
    }

    /// The options at startup. `timing` has the current timeouts.
    pub fn options(&self) -> &Options {
        &self.options
    }

    pub fn timing(&self) -> TimingOptions {
        self.read(Engine::timing)
    }

    /// The membership according to the Raft log, including changes that are not committed yet.
    pub fn membership(&self) -> Rc<Membership> {
        self.status().membership.clone()
    }

    /// The replicated record (*row*) of each member, and the cluster's settings.
    pub fn member_table(&self) -> Rc<MemberTable> {
        self.status().member_table.clone()
    }

    /// A copy of a member's record in the member table.
    pub fn member_row(&self, id: NodeId) -> Option<MemberRow> {
        self.member_table().row(id).cloned()
    }

    pub fn cluster_settings(&self) -> ClusterRow {
        self.member_table().cluster.clone()
    }

    pub fn repairs(&self) -> &Arc<RepairLog> {
        &self.workers.repairs
    }

    /// The small files whose last write has failed. None once the storage has failed as a whole.
    pub fn unsaved_files(&self) -> Vec<Arc<RememberedFile>> {
        let BoardHost { repairs, access, .. } = &*self.workers.host;
        let files = [self.dir.identity_file(), repairs.clone(), access.clone()];
        let is_halted = self.status().storage.has_failed;
        files.into_iter().filter(|file| file.has_failed() && !is_halted).collect()
    }

    /// How long ago the engine, WAL and store threads were last active, to detect a hung thread.
    pub fn liveness(&self) -> Liveness {
        let mut liveness = self.workers.liveness.snapshot();
        if self.status().storage.has_failed {
            // These threads have no work left, and a restart would interrupt the devices.
            liveness.log = Duration::ZERO;
            liveness.store = Duration::ZERO;
        }
        liveness
    }

    /// Fails if the store is damaged, or if a CORRUPT alarm names this member.
    pub fn check_intact(&self) -> Result<(), Error> {
        self.read(Engine::check_intact)
    }
}

/// Changes to this member's local state, which take effect immediately.
impl EngineHandle {
    pub fn control(&self, control: Control) {
        self.engine.borrow_mut().control(Instant::now(), control);
        self.schedule_turn();
    }

    /// Changes `member.toml`. If the write fails, it is retried in the background. This blocks the
    /// main thread on the disk, but the file is small and is rewritten only a few times in a
    /// member's life.
    pub fn update_identity(&self, change: impl FnOnce(&mut Identity)) -> Result<(), OpenError> {
        change(&mut self.identity.borrow_mut());

        // After a failure, the identity may be incomplete, or belong to an older format.
        if !self.status().storage.has_failed {
            self.dir.save_identity(self.identity().clone())?;
        }
        Ok(())
    }

    /// How long ago a revision was created, or `None` if this member did not observe it.
    pub fn revision_age(&self, revision: Revision) -> Option<Duration> {
        self.with_engine(|engine| engine.revision_age(Instant::now(), revision))
    }

    /// Waits for the engine's next call. Pass its result to `finish_call`.
    pub async fn next_call(&self) -> Call {
        self.calls.1.recv().await.expect("the handle owns the sender")
    }

    pub fn finish_call(&self, call: Call, result: CallResult) {
        self.submit(Request::CallDone(call, result));
    }
}

/// For this module and its children.
impl EngineHandle {
    /// Queues a request for the next turn.
    fn submit(&self, request: Request) {
        let request = match &*self.polled_trace.borrow() {
            Some(recorder) => Request::Traced(recorder.clone(), Box::new(request)),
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
    async fn request<T>(&self, request: impl FnOnce(Rc<Slot<T>>) -> Request) -> T {
        let slot = Slot::new();
        self.submit(request(slot.clone()));
        slot.get().await
    }

    /// Schedules a turn, for work that does not arrive as a request.
    fn schedule_turn(&self) {
        self.wakeups.event_loop.borrow().wake_by_ref();
    }

    fn with_engine<T>(&self, action: impl FnOnce(&mut Engine) -> T) -> T {
        action(&mut self.engine.borrow_mut())
    }
}

/// Runs a closure when it is dropped, so that a task cleans up even if it is cancelled.
struct OnDrop<F: FnMut()>(F);

impl<F: FnMut()> Drop for OnDrop<F> {
    fn drop(&mut self) {
        (self.0)();
    }
}
