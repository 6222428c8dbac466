//! The store worker: applies entries, runs queries, and starts flushes. It waits for a sync only
//! while it receives a copy of the store, and to record damage or a withdrawn permission.
//!
//! - `Apply` and `Transfer` jobs (the *ordered jobs*) run first, in order. They wait while pending
//!   changes are at their limit. A command that changes very many keys is applied in parts, and
//!   queries and flushes run between the parts.
//! - A `Query` reads one slice at a time. Ordered jobs that arrive in the meantime run first.
//! - Flushes are handed out as a `FlushTask`, one at a time. The result comes back as `FlushDone`.
//!
//! The worker only executes entries. It makes no decisions about them.
//!
//! Applied changes are *pending* in memory until a *flush* writes them to the database. A
//! *transfer* sends or receives a copy of the store, and `receive_mark` is set while a received
//! copy is incomplete. A *pin* keeps compacted history readable. The worker also schedules
//! defragmentation and checks for free disk space.

mod apply;
mod halted;
mod maintenance;
mod query_queue;
mod recheck;
mod repair;
mod transfer;

use std::collections::VecDeque;
use std::mem;
use std::sync::Arc;
use std::time::{Duration, Instant};

use solder_base::types::{Entry, Error, Index, NodeId, Revision};
use solder_mvcc::store::{
    DefragmentReport, FlushReport, ReadError, RecheckError, RecheckScope, Rechecked, Store,
    StoreError,
};
use solder_replica::TransferJob;

pub(crate) use self::apply::revision_to_pin;
use self::query_queue::QueryQueue;
use self::recheck::Rechecks;
pub(crate) use self::repair::RepairStage;
use super::Host;
use super::defragment::{DefragmentReply, DefragmentRequests};
use super::flush_scheduler::FlushScheduler;
use super::flush_task::FlushTask;
use super::long_commands::LongCommandLog;
use super::oneshot::{Deliver, Query};
use super::pins::{HistoryPin, Pins};
use super::reports::{DatabaseSpace, ReportInbox, StorageError, StorageReport};
use super::saved_access::SavedAccess;
use super::token_feed::TokenFeed;
use super::watch_feed::WatchFeed;
use crate::storage::repair_log::{Evidence, RepairLog};

/// How often a full disk is checked for free space.
const SPACE_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Query results are reported in batches, but a result waits no longer than this for later ones.
const REPORT_AFTER: Duration = Duration::from_micros(300);

pub enum StoreJob {
    /// Applies entries. The WAL has synced all entries up to `durable`.
    Apply {
        entries: Vec<Entry>,
        durable: Index,
    },
    /// The WAL has synced all entries up to this index.
    Durable(Index),
    Transfer(TransferJob),
    Query(Box<dyn Query>),
    /// A query that continues a long read. Other queries may overtake it.
    Scan(Box<dyn Query>),
    FlushDone {
        result: Result<FlushReport, StoreError>,
        took: Duration,
    },
    Defragment(DefragmentReply),
    DefragmentDone(Result<DefragmentReport, StoreError>),
    /// Write all pending changes into the database as soon as possible, not only when they are due.
    FlushAll,
    /// Like `FlushAll`, but only for the entries up to this index.
    FlushThrough(Index),
    /// The store differs from the majority's in the described way, and must be replaced.
    Diverged(String),
    /// Checks a damaged store again. The response is `RecheckFailed` or `StoreResumed`.
    Recheck(RecheckScope),
    RecheckDone(Result<Rechecked, RecheckError>),
    /// The damaged database may be deleted if its replacement needs the space.
    FreeDamaged,
    /// The storage has failed, so the store must not be used any more.
    Halt,
    /// A ping from the engine, so that the watchdog sees an idle thread as alive.
    Ping,
}

pub(crate) struct Options {
    /// This member's id. Only the outcomes of this member's proposals are reported.
    pub(crate) origin: NodeId,
    /// The storage has failed at startup.
    pub(crate) starts_halted: bool,
    /// The first index after the entries that the WAL held at startup. Replayed entries are applied
    /// even if pending changes are at their limit, because reads wait for them and would wait
    /// forever on a full disk. Their size was bounded when they were written. The exception is a
    /// command that is applied in parts: its changes are unbounded, so it still waits for flushes
    /// between parts.
    pub(crate) replay_until: Index,
    /// The size of one chunk of a transfer.
    pub(crate) chunk_bytes: u64,
    pub(crate) flush_interval: Duration,
    pub(crate) pending_bytes_max: u64,
    pub(crate) auto_repair: bool,
    pub(crate) repairs: Arc<RepairLog>,
}

/// The owner of the store.
pub struct StoreWorker {
    store: Store,
    options: Options,
    host: Arc<dyn Host>,
    inbox: Arc<ReportInbox>,
    pins: Pins,
    work: WorkQueue,
    queries: Queries,
    flush: FlushScheduler,
    defragment: DefragmentRequests,
    /// The last index that the WAL has synced.
    durable: Index,
    pub(super) watch_feed: WatchFeed,
    /// Sends the access tokens to the engine whenever they may have changed.
    tokens: TokenFeed,
    access: SavedAccess,
    repair: RepairStage,
    rechecks: Rechecks,
    /// What was last reported to the engine.
    space: DatabaseSpace,
    /// Set while the disk is full: when to check for free space again.
    space_check_at: Option<Instant>,
    failed: bool,
}

/// The jobs that change the store, and what they are waiting for.
#[derive(Default)]
struct WorkQueue {
    jobs: VecDeque<OrderedJob>,
    /// Delays the jobs, to throttle writes during a flush or to retry a transfer on a full disk.
    not_before: Option<Instant>,
    /// Entries are waiting for a flush to reduce the pending changes.
    waits_for_flush: bool,
    /// There is not enough disk space for the store that another member is sending.
    transfer_blocked: bool,
    long_command: LongCommandLog,
}

impl WorkQueue {
    /// Takes the next job, unless jobs are delayed.
    fn pop_ready(&mut self, host: &dyn Host) -> Option<OrderedJob> {
        if self.not_before.is_some_and(|at| host.now() < at) {
            return None;
        }

        self.not_before = None;
        self.jobs.pop_front()
    }
}

enum OrderedJob {
    Apply(VecDeque<Entry>),
    Transfer(TransferJob),
}

/// The queries that have not run yet, and the results that have not been reported yet.
#[derive(Default)]
struct Queries {
    waiting: QueryQueue<Box<dyn Query>>,
    /// A query that waits until a transfer has completed the store.
    deferred: Option<Box<dyn Query>>,
    results: Vec<Arc<dyn Deliver>>,
    /// When results were last reported, or the steps began. `None` while the worker is idle.
    reported_at: Option<Instant>,
}

impl StoreWorker {
    pub(crate) fn new(
        store: Store,
        access: SavedAccess,
        options: Options,
        host: Arc<dyn Host>,
        inbox: Arc<ReportInbox>,
    ) -> StoreWorker {
        let watch_feed = WatchFeed::new(&store);
        let repair = RepairStage::at_start(&store, &options.repairs);
        let flush = FlushScheduler::new(options.flush_interval, options.pending_bytes_max);

        StoreWorker {
            failed: options.starts_halted,
            store,
            options,
            host,
            inbox,
            pins: Pins::default(),
            work: WorkQueue::default(),
            queries: Queries::default(),
            flush,
            defragment: DefragmentRequests::default(),
            durable: Index(0),
            watch_feed,
            tokens: TokenFeed::default(),
            access,
            repair,
            rechecks: Rechecks::default(),
            space: DatabaseSpace::Available,
            space_check_at: None,
        }
    }

    /// Call this once, before the first job.
    pub fn start(&mut self) {
        if self.failed {
            return;
        }

        // The saved rules may lack tokens that the store has. A revocation of such a token would
        // then seem to change nothing, and would not be saved.
        if self.is_readable()
            && let Err(error) = self.tokens.read(&self.store).and_then(|_| self.refresh_access())
        {
            self.fail(error);
        }
        self.check_space();
    }

    /// Call this after the last job. It may queue a last flush task.
    pub fn stop(&mut self) {
        if let Some(time) = self.access.save_at {
            self.save_access_due_by(time);
        }
        self.flush.hurry();
    }

    /// The tasks that the caller must take, and run in the background.
    pub fn flush_tasks(&mut self) -> &mut Vec<FlushTask> {
        &mut self.flush.tasks
    }

    fn save_access_due_by(&mut self, time: Instant) {
        if self.access.take_due(time) {
            self.flush.tasks.push(FlushTask::SaveAccess);
        }
    }

    pub fn store(&self) -> &Store {
        &self.store
    }

    /// Keeps the history at `revision` readable as long as the pin is used.
    pub fn pin(&mut self, revision: Revision) -> HistoryPin {
        self.pins.pin(&mut self.store, revision, self.host.now())
    }

    /// Marks the pin as recently used. Fails if it has expired.
    pub fn touch(&mut self, pin: &HistoryPin) -> Result<(), ReadError> {
        let is_live = self.pins.touch(pin.id, self.host.now());
        if is_live { Ok(()) } else { Err(Error::Timeout.into()) }
    }

    pub(crate) fn report(&self, report: StorageReport) {
        self.inbox.send(report);
    }

    /// Delays a query until a transfer has completed the store. There is at most one such query.
    pub(super) fn defer_query(&mut self, query: Box<dyn Query>) {
        assert!(self.queries.deferred.is_none(), "a query is already deferred");
        self.queries.deferred = Some(query);
    }

    /// Starts a repair if the store is damaged. Any other error halts the worker.
    pub(super) fn fail(&mut self, error: StoreError) {
        if let StoreError::Corrupt { what } = error {
            self.on_damaged(what, Evidence::Check);
        } else if !self.failed {
            self.failed = true;
            self.inbox.send(StorageReport::Failed(StorageError::Store(error)));
        }
    }

    /// When the next step is due, even if no job arrives.
    pub fn deadline(&self) -> Option<Instant> {
        if self.failed {
            return None;
        }

        let now = self.host.now();
        let pin_check = self.pins.next_check(now);
        let space_check = if self.flush.is_running() { None } else { self.space_check_at };
        let flush_check = self.flush.next_check(&self.store, now);
        // A command's next part waits for the throttle, like any other job.
        let next_job = self.work.not_before.or(self.can_resume_command().then_some(now));

        let deadlines = [pin_check, flush_check, space_check, next_job, self.access.save_at];
        deadlines.into_iter().flatten().min()
    }

    /// Returns whether a command that is applied in parts can continue.
    fn can_resume_command(&self) -> bool {
        let is_next = matches!(self.work.jobs.front(), Some(OrderedJob::Apply { .. }));
        is_next && self.store.partly_applied().is_some() && !self.store.pending_full()
    }

    /// Takes a job. Most jobs only take effect in a later `step`.
    pub fn accept(&mut self, job: StoreJob) {
        match job {
            job if self.failed => self.accept_while_halted(job),
            StoreJob::Apply { durable, .. } if self.is_repairing() => self.durable = durable,
            StoreJob::Apply { entries, durable } => {
                self.durable = durable;
                self.work.jobs.push_back(OrderedJob::Apply(entries.into()));
            }
            StoreJob::Durable(durable) => self.durable = durable,
            StoreJob::Transfer(job) => self.work.jobs.push_back(OrderedJob::Transfer(job)),
            StoreJob::Query(query) => self.queries.waiting.push(query),
            StoreJob::Scan(query) => self.queries.waiting.push_scan(query),
            StoreJob::FlushDone { result, took } => self.flush_done(result, took),
            StoreJob::Defragment(reply) => self.request_defragment(reply),
            StoreJob::DefragmentDone(result) => self.defragment_done(result),
            StoreJob::FlushAll => self.flush.flush_all(),
            StoreJob::FlushThrough(index) => self.flush.flush_through(index),
            StoreJob::Diverged(what) => self.on_damaged(what, Evidence::Comparison),
            StoreJob::Recheck(scope) => self.rechecks.requested = Some(scope),
            StoreJob::RecheckDone(result) => self.recheck_done(result),
            StoreJob::FreeDamaged => {
                if let Err(error) = self.free_damaged() {
                    log::warn!("cannot delete the damaged database: {error}");
                }
            }
            StoreJob::Halt => self.failed = true,
            StoreJob::Ping => {}
        }
    }

    /// Runs the ordered jobs, starts any flush, and then runs one query. Returns whether another
    /// step should follow immediately.
    pub fn step(&mut self) -> bool {
        if !self.failed && self.queries.reported_at.is_none() {
            let now = self.host.now();
            self.queries.reported_at = Some(now);
            self.pins.release_unused(&mut self.store, now);
            self.recheck_space(now);
        }

        if !self.failed {
            self.start_recheck();
            self.run_ordered_jobs();
        }
        if self.failed {
            self.reject_waiting();
            return false;
        }

        let now = self.host.now();
        self.save_access_due_by(now);
        self.start_flush(now);
        self.run_next_query()
    }

    /// Returns false if there is none.
    fn run_next_query(&mut self) -> bool {
        let Some(query) = self.queries.waiting.pop() else {
            self.queries.reported_at = None;
            self.report_results();
            return false;
        };

        if let Some(result) = query.run(self) {
            self.queries.results.push(result);
        }

        let now = self.host.now();
        if self.queries.reported_at.is_some_and(|at| now - at >= REPORT_AFTER) {
            self.queries.reported_at = Some(now);
            self.report_results();
        }
        true
    }

    fn report_results(&mut self) {
        if !self.queries.results.is_empty() {
            let results = mem::take(&mut self.queries.results);
            self.inbox.send(StorageReport::QueryResults(results));
        }
    }

    /// Runs ordered jobs until the queue is empty or a job has to wait.
    fn run_ordered_jobs(&mut self) {
        self.drop_entries_that_block_transfer();

        while !self.failed
            && let Some(job) = self.work.pop_ready(&*self.host)
        {
            let unfinished = match job {
                OrderedJob::Apply(entries) => self.apply(entries),
                OrderedJob::Transfer(job) => Ok(self.transfer(job)),
            };

            match unfinished {
                Ok(None) => {}
                Ok(Some(job)) => {
                    self.work.jobs.push_front(job);
                    break;
                }
                Err(error) => self.fail(error),
            }
        }
    }
}
