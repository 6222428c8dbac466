//! The store thread: applies entries, runs queries, and starts flushes. It never waits for a sync.
//!
//! ```text
//!   Apply, Transfer   run first, in order. They wait while pending changes are at their limit. A command that
//!                     changes very many keys is applied in parts, and queries and flushes run between the parts
//!   Query             one slice at a time. Apply and Transfer jobs that arrive in the meantime run first
//!   flush             handed to the flush thread, one at a time. The result comes back as FlushDone
//! ```
//!
//! This thread only executes entries. It makes no decisions about them.
//!
//! Applied changes are *pending* in memory until a *flush* writes them to the database. A
//! *transfer* sends or receives a copy of the store, and `receive_mark` is set while a received
//! copy is incomplete. A *pin* keeps compacted history readable. The thread also schedules
//! defragmentation and checks for free disk space.

use std::collections::VecDeque;
use std::mem;
use std::sync::Arc;
use std::time::{Duration, Instant};

use solder_base::types::{
    Entry, EntryId, Error, Index, NodeId, OpOutcome, Outcome, Payload, ProposalId, Revision,
    pause_point,
};
use solder_core::lease::LeaseChange;
use solder_core::replica::{TransferDone, TransferJob, jobs};
use solder_core::store::{
    ApplyStatus, DefragmentReport, Defragmented, FlushReport, ReadError, Store, StoreError,
};

use super::flush_thread::{FlushScheduler, FlushTask};
use super::liveness::ProgressClock;
use super::long_commands::LongCommandLog;
use super::mailbox::Mailbox;
use super::oneshot::{Deliver, Query, StoreReply};
use super::pins::{HistoryPin, Pins};
use super::reports::{AppliedReport, ReportInbox, ThreadReport};
use super::token_feed::TokenFeed;
use super::watch_feed::WatchFeed;

/// How often a full disk is checked for free space.
const SPACE_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// How much storing one transfer chunk may write, as a multiple of the chunk size. It covers two
/// tables and the pages that lead to their rows.
const WRITE_AMPLIFICATION: u64 = 4;

/// Query results are reported in batches, but a result waits no longer than this for later ones.
const REPORT_AFTER: Duration = Duration::from_micros(300);

pub(crate) enum StoreJob {
    /// Applies entries. The WAL has synced all entries up to `durable`.
    Apply {
        entries: Vec<Entry>,
        durable: Index,
        queued_at: Instant,
    },
    Durable(Index),
    Transfer(TransferJob),
    Query(Box<dyn Query>),
    Unpin(solder_core::store::PinId),
    FlushDone {
        result: Result<FlushReport, StoreError>,
        took: Duration,
    },
    Defragment(Arc<StoreReply<Result<(), String>>>),
    DefragmentDone(Result<DefragmentReport, StoreError>),
    /// Write all pending changes into the database as soon as possible, not only when they are due.
    FlushAll,
    Ping,
}

pub(crate) struct Options {
    /// This member's id. Only the outcomes of this member's proposals are reported.
    pub(crate) origin: NodeId,
    /// The first index after the entries that the WAL held at startup. Replayed entries are applied
    /// even if pending changes are at their limit, because reads wait for them and would wait
    /// forever on a full disk. Their size was bounded when they were written. The exception is a
    /// command that is applied in parts: its changes are unbounded, so it still waits for flushes
    /// between parts.
    pub(crate) replay_until: Index,
    pub(crate) chunk_bytes: u64,
    pub(crate) flush_interval: Duration,
    pub(crate) pending_bytes_max: u64,
}

/// The owner of the store.
pub(crate) struct StoreThread {
    store: Store,
    options: Options,
    mailbox: Arc<Mailbox<StoreJob>>,
    inbox: Arc<ReportInbox>,
    progress: ProgressClock,
    pins: Pins,
    work: VecDeque<OrderedJob>,
    queries: VecDeque<Box<dyn Query>>,
    results: Vec<Arc<dyn Deliver>>,
    flush: FlushScheduler,
    durable: Index,
    /// False while entries are waiting for a flush to reduce the pending changes. This is not about
    /// disk space.
    has_space: bool,
    pub(super) watch_feed: WatchFeed,
    tokens: TokenFeed,
    long_command: LongCommandLog,
    /// A query that waits until a transfer has completed the store.
    deferred_query: Option<Box<dyn Query>>,
    failed: bool,
    /// The requests that are waiting for a defragmentation.
    defragment_waiters: Vec<Arc<StoreReply<Result<(), String>>>>,
    /// The compacted revision at the time of the last of these requests.
    defragment_after: Revision,
    defragmenting: bool,
    /// Delays `work`, to throttle writes during a flush or to retry a transfer on a full disk.
    work_not_before: Option<Instant>,
    /// There is not enough space for the store that another member is sending.
    transfer_blocked: bool,
    /// Set while the disk is full: when to check for free space again.
    space_check_at: Option<Instant>,
}

enum OrderedJob {
    Apply { entries: VecDeque<Entry>, queued_at: Instant },
    Transfer(TransferJob),
}

impl StoreThread {
    pub(super) fn new(
        store: Store,
        options: Options,
        mailbox: Arc<Mailbox<StoreJob>>,
        flushes: Arc<Mailbox<FlushTask>>,
        inbox: Arc<ReportInbox>,
        progress: ProgressClock,
    ) -> StoreThread {
        let watch_feed = WatchFeed::new(&store);
        let tokens = TokenFeed::new(&store);
        let flush = FlushScheduler::new(flushes, options.flush_interval, options.pending_bytes_max);
        StoreThread {
            store,
            options,
            mailbox,
            inbox,
            progress,
            pins: Pins::default(),
            work: VecDeque::new(),
            queries: VecDeque::new(),
            results: Vec::new(),
            flush,
            durable: Index(0),
            has_space: true,
            watch_feed,
            tokens,
            long_command: LongCommandLog::default(),
            deferred_query: None,
            failed: false,
            defragment_waiters: Vec::new(),
            defragment_after: Revision(0),
            defragmenting: false,
            work_not_before: None,
            transfer_blocked: false,
            space_check_at: None,
        }
    }

    pub(crate) fn run(mut self) {
        let mut jobs = Vec::new();
        self.check_space();
        while !self.failed {
            let deadline = self.deadline();
            if !self.mailbox.receive(&mut jobs, deadline) {
                break;
            }
            self.progress.record_progress();
            jobs.drain(..).for_each(|job| self.dispatch(job));
            self.turn();
        }
        self.flush.close();
    }

    pub(crate) fn store(&self) -> &Store {
        &self.store
    }

    /// Keeps the history at `revision` readable as long as the pin is used.
    pub(crate) fn pin(&mut self, revision: Revision) -> HistoryPin {
        self.pins.pin(&mut self.store, revision, &self.mailbox)
    }

    /// Marks the pin as recently used. Fails if it has expired.
    pub(crate) fn touch(&mut self, pin: &HistoryPin) -> Result<(), ReadError> {
        if self.pins.touch(pin.id, Instant::now()) { Ok(()) } else { Err(Error::Timeout.into()) }
    }

    pub(crate) fn report(&self, report: ThreadReport) {
        self.inbox.send(report);
    }

    /// Delays a query until a transfer has completed the store. There is at most one such query.
    pub(super) fn defer_query(&mut self, query: Box<dyn Query>) {
        let before = self.deferred_query.replace(query);
        assert!(before.is_none(), "a query is already deferred");
    }

    /// Reports a fatal store error, which terminates the process.
    pub(super) fn fail(&mut self, error: &StoreError) {
        if !mem::replace(&mut self.failed, true) {
            self.inbox.send(ThreadReport::Failed(error.to_string()));
        }
    }

    /// When the thread must wake even if no job arrives. Also releases expired pins.
    fn deadline(&mut self) -> Option<Instant> {
        let now = Instant::now();
        let pins = self.pins.expire(&mut self.store, now);
        let space_check = self.space_check_at.filter(|_| !self.flush.is_running());
        let flush = self.flush.next_check(&self.store, now);
        let part = self.can_resume_command().then_some(now);
        [pins, flush, self.work_not_before, space_check, part].into_iter().flatten().min()
    }

    /// A command that is applied in parts can continue.
    fn can_resume_command(&self) -> bool {
        let is_next = matches!(self.work.front(), Some(OrderedJob::Apply { .. }));
        is_next && self.store.partly_applied().is_some() && !self.store.pending_full()
    }

    fn dispatch(&mut self, job: StoreJob) {
        match job {
            StoreJob::Apply { entries, durable, queued_at } => {
                self.durable = durable;
                self.work.push_back(OrderedJob::Apply { entries: entries.into(), queued_at });
            }
            StoreJob::Durable(durable) => self.durable = durable,
            StoreJob::Transfer(job) => self.work.push_back(OrderedJob::Transfer(job)),
            StoreJob::Query(query) => self.queries.push_back(query),
            StoreJob::Unpin(id) => self.pins.unpin(&mut self.store, id),
            StoreJob::FlushDone { result, took } => self.flush_done(result, took),
            StoreJob::Defragment(reply) => self.request_defragment(reply),
            StoreJob::DefragmentDone(result) => self.defragment_done(result),
            StoreJob::FlushAll => self.flush.flush_all(),
            StoreJob::Ping => {}
        }
    }

    /// Runs the queued queries. Ordered jobs and flushes get their chance before each query, and
    /// once more at the end.
    fn turn(&mut self) {
        let mut since = Instant::now();
        self.recheck_space();
        loop {
            self.progress.record_progress();
            self.run_ordered_jobs();
            self.start_flush();
            let Some(query) = self.queries.pop_front() else { break };
            let results = query.run(self);
            self.results.extend(results);
            if self.failed {
                return;
            }
            if since.elapsed() >= REPORT_AFTER {
                self.report_results();
                since = Instant::now();
            }
            self.poll_mailbox();
        }
        self.report_results();
    }

    fn poll_mailbox(&mut self) {
        let mut jobs = Vec::new();
        self.mailbox.try_receive(&mut jobs);
        jobs.drain(..).for_each(|job| self.dispatch(job));
    }

    fn report_results(&mut self) {
        if !self.results.is_empty() {
            self.inbox.send(ThreadReport::QueryResults(mem::take(&mut self.results)));
        }
    }

    fn run_ordered_jobs(&mut self) {
        while self.may_work()
            && let Some(work) = self.work.pop_front()
        {
            let unfinished = match work {
                OrderedJob::Apply { entries, queued_at } => self.apply(entries, queued_at),
                OrderedJob::Transfer(job) => self.transfer(job),
            };
            match unfinished {
                Ok(None) => {}
                Ok(Some(work)) => return self.work.push_front(work),
                Err(error) => return self.fail(&error),
            }
        }
    }

    fn may_work(&mut self) -> bool {
        self.work_not_before.take_if(|at| Instant::now() >= *at);
        self.work_not_before.is_none()
    }

    /// Applies entries, and returns those that have to wait for a flush.
    fn apply(
        &mut self,
        mut entries: VecDeque<Entry>,
        queued_at: Instant,
    ) -> Result<Option<OrderedJob>, StoreError> {
        if entries.front().is_some_and(|entry| entry.index() <= self.options.replay_until) {
            pause_point("replay");
        }
        let started = self.long_command.started_at().unwrap_or_else(Instant::now);
        let pending_before = self.store.pending_bytes();
        let mut batch = AppliedBatch::default();
        while let Some(entry) = entries.front()
            && self.may_apply(entry.index())
        {
            if !self.apply_one(entry, &mut batch)? {
                break;
            }
            entries.pop_front();
        }
        if batch.entries > 0 {
            self.report_applied(batch, queued_at, started)?;
        }
        if self.store.applied().index > self.options.replay_until {
            let now = Instant::now();
            let pause = self.flush.throttle_delay(&self.store, pending_before, now);
            self.work_not_before = pause.map(|pause| now + pause);
        }
        self.set_space(entries.is_empty());
        Ok((!entries.is_empty()).then_some(OrderedJob::Apply { entries, queued_at }))
    }

    /// Entries wait while pending changes are at their limit, except during replay: see
    /// `Options::replay_until`.
    fn may_apply(&self, index: Index) -> bool {
        let is_replayed =
            index <= self.options.replay_until && self.store.partly_applied().is_none();
        is_replayed || !self.store.pending_full()
    }

    /// Returns false if the entry is only partly applied.
    fn apply_one(&mut self, entry: &Entry, batch: &mut AppliedBatch) -> Result<bool, StoreError> {
        if is_compaction(entry) {
            // Watchers may still need what the compaction removes.
            self.watch_feed.collect_events(&self.store)?;
            self.pin_all_history();
        }
        let ApplyStatus::Done(outcome) = self.store.apply(entry)? else {
            self.long_command.on_paused(&self.store, Instant::now());
            return Ok(false);
        };
        self.long_command.on_done(&self.store, Instant::now());
        batch.entries += 1;
        let (Payload::Command { id, .. } | Payload::Membership { id, .. }) = entry.payload else {
            return Ok(true);
        };
        if let Payload::Command { data, .. } = &entry.payload {
            let change = LeaseChange::from_applied(data, &outcome);
            batch.tokens |= self.tokens.is_affected(data, &outcome, change.as_ref());
            batch.leases.extend(change);
        }
        if matches!(outcome, Outcome::Compacted { .. }) {
            let compacted = (self.store.applied(), self.store.state_hash(), self.store.compacted());
            batch.compactions.push(compacted);
        }
        batch.alarms |= matches!(outcome, Outcome::Alarm { .. });
        batch.members |= matches!(outcome, Outcome::ClusterChanged { .. });
        batch.members |= matches!(entry.payload, Payload::Membership { .. });
        // A request on this member waits for the outcome. Its response may read previous values, so
        // the revision before the change must stay readable. One pin, at the oldest such revision,
        // covers the whole batch.
        if id.origin == self.options.origin {
            if let Some(revision) = revision_to_pin(&outcome) {
                let before = Revision(revision.0 - 1);
                batch.pin = Some(batch.pin.map_or(before, |pin| pin.min(before)));
            }
            batch.outcomes.push((id, outcome));
        }
        Ok(true)
    }

    /// Reports the store's full state again after a transfer has replaced it.
    fn report_replaced(&mut self) -> Result<(), StoreError> {
        let now = Instant::now();
        let batch = AppliedBatch {
            alarms: true,
            members: true,
            tokens: true,
            replaced: true,
            ..Default::default()
        };
        self.report_applied(batch, now, now)
    }

    fn report_applied(
        &mut self,
        batch: AppliedBatch,
        queued_at: Instant,
        started: Instant,
    ) -> Result<(), StoreError> {
        self.watch_feed.collect_events(&self.store)?;
        let watch_events = self.watch_feed.take();
        let pin = batch.pin.map(|revision| self.pin(revision));
        self.inbox.send(ThreadReport::Applied(Box::new(AppliedReport {
            index: self.store.applied().index,
            outcomes: batch.outcomes,
            pin,
            revision: self.store.revision(),
            compacted: self.store.compacted(),
            pending_bytes: self.store.pending_bytes(),
            queued_at,
            took: started.elapsed(),
            entries: batch.entries,
            leases: batch.leases,
            compactions: batch.compactions,
            all_leases: if batch.replaced { Some(self.store.leases()?) } else { None },
            watch_events,
            alarms: batch.alarms.then(|| self.store.alarms().collect()),
            members: if batch.members { Some(self.store.members()?) } else { None },
            tokens: if batch.tokens { Some(self.tokens.read(&self.store)?) } else { None },
        })));
        Ok(())
    }

    fn set_space(&mut self, has_space: bool) {
        if mem::replace(&mut self.has_space, has_space) != has_space {
            self.inbox.send(ThreadReport::StoreSpace(has_space));
        }
    }

    /// Returns the job if it has to wait.
    fn transfer(&mut self, job: TransferJob) -> Result<Option<OrderedJob>, StoreError> {
        if jobs::conflicts_with_flush(&job) && self.flush.is_running() {
            // Waits for `FlushDone`.
            return Ok(Some(OrderedJob::Transfer(job)));
        }
        let reserved = self.reserve_space_for(&job);
        let done = reserved
            .and_then(|()| jobs::transfer(&mut self.store, job.clone(), self.options.chunk_bytes));
        match done {
            Ok(done) => {
                self.transfer_blocked = false;
                let is_finished = matches!(done, Some(TransferDone::Finished { .. }));
                // Report this first, so that Raft knows that its log restarts after the last
                // applied entry.
                done.into_iter().for_each(|done| self.inbox.send(ThreadReport::Transfer(done)));
                if is_finished {
                    self.report_replaced()?;
                }
                if self.store.receive_mark().is_none() {
                    self.queries.extend(self.deferred_query.take());
                }
                Ok(None)
            }
            Err(StoreError::Full { what }) => {
                if !mem::replace(&mut self.transfer_blocked, true) {
                    self.inbox.send(ThreadReport::TransferDiskFull(what));
                }
                self.work_not_before = Some(Instant::now() + SPACE_CHECK_INTERVAL);
                Ok(Some(OrderedJob::Transfer(job)))
            }
            Err(error) => Err(error),
        }
    }

    /// Fails before the disk is completely full, because the WAL and other programs need some
    /// space. The start of a transfer is exempt, since it may free space.
    fn reserve_space_for(&self, job: &TransferJob) -> Result<(), StoreError> {
        match job {
            TransferJob::Store { .. } => {
                self.store.reserve_space_for(WRITE_AMPLIFICATION * self.options.chunk_bytes)
            }
            _ => Ok(()),
        }
    }

    fn start_flush(&mut self) {
        if !self.defragment_waiters.is_empty() && !self.defragmenting {
            self.start_defragment();
        }
        self.flush.start(&mut self.store, self.durable, Instant::now());
    }

    fn flush_done(&mut self, result: Result<FlushReport, StoreError>, took: Duration) {
        match self.flush.on_flush_done(&mut self.store, result, took, Instant::now()) {
            Ok(true) => self.report_flushed(Some(took)),
            // The disk is full, and the scheduler retries the flush.
            Ok(false) => self.inbox.send(ThreadReport::DatabaseSpace(false)),
            Err(error) => self.fail(&error),
        }
    }

    fn request_defragment(&mut self, reply: Arc<StoreReply<Result<(), String>>>) {
        self.defragment_waiters.push(reply);
        self.defragment_after = self.store.compacted();
        if self.waits_for_removal() {
            self.flush.flush_all();
        }
    }

    /// Returns whether defragmentation should wait until compacted history is removed, because the
    /// copy would otherwise keep it. It does not wait if a pin or a full disk blocks the removal,
    /// as these can last a long time.
    fn waits_for_removal(&self) -> bool {
        // The removal needs a flush, and a flush needs the WAL to have synced the applied entries.
        let wal_is_full =
            self.space_check_at.is_some() && self.durable < self.store.applied().index;
        let is_progressing =
            self.store.is_gc_pending() && !self.flush.is_disk_full() && !wal_is_full;
        is_progressing && !self.store.is_gc_done(self.defragment_after)
    }

    fn start_defragment(&mut self) {
        if self.store.receive_mark().is_some() {
            return self.complete_defragments(&Err(Error::NotReady.to_string()));
        }
        // If a flush is under way, this is called again when it ends.
        self.defragmenting =
            !self.waits_for_removal() && self.flush.start_defragment(&mut self.store);
    }

    fn defragment_done(&mut self, result: Result<DefragmentReport, StoreError>) {
        self.defragmenting = false;
        let outcome = match self.flush.defragment_done(&mut self.store, result) {
            Ok(Defragmented { before, after }) => {
                let (before, after) = (before.file_bytes, after.file_bytes);
                log::info!("defragmented the database from {before} to {after} bytes");
                if !self.store.is_gc_done(self.defragment_after) {
                    log::warn!(
                        "the database still contains compacted history, because a client or peer was reading \
                         it, or there was too little free space to delete it. Running `solder defrag` later \
                         may free more space"
                    );
                }
                Ok(())
            }
            Err(StoreError::Full { what }) => Err(what),
            Err(error) => return self.fail(&error),
        };
        self.complete_defragments(&outcome);
        self.report_flushed(None);
    }

    fn complete_defragments(&mut self, outcome: &Result<(), String>) {
        for reply in mem::take(&mut self.defragment_waiters) {
            reply.put(Ok(outcome.clone()));
            self.results.push(reply);
        }
    }

    fn report_flushed(&mut self, took: Option<Duration>) {
        let (index, usage) = (self.store.flushed().index, self.store.usage());
        let pending_bytes = self.store.pending_bytes();
        self.inbox.send(ThreadReport::Flushed { index, usage, pending_bytes, took });
        self.check_space();
    }

    /// Rechecks a full disk periodically. Puts are rejected while it is full, so no flush would
    /// notice new free space.
    fn recheck_space(&mut self) {
        let is_due = self.space_check_at.is_some_and(|at| Instant::now() >= at);
        if is_due && !self.flush.is_running() {
            self.check_space();
        }
    }

    /// Checks and reports whether the database has enough free space. Pages freed by compaction
    /// count as free.
    fn check_space(&mut self) {
        match self.store.reserve_space_for(2 * self.options.pending_bytes_max) {
            Ok(()) => {
                self.space_check_at = None;
                self.inbox.send(ThreadReport::DatabaseSpace(true));
            }
            Err(StoreError::Full { what }) => {
                if self.space_check_at.replace(Instant::now() + SPACE_CHECK_INTERVAL).is_none() {
                    log::warn!("{what}");
                }
                self.inbox.send(ThreadReport::DatabaseSpace(false));
            }
            Err(error) => self.fail(&error),
        }
    }
}

/// The results of applying some entries.
#[derive(Default)]
struct AppliedBatch {
    entries: u64,
    outcomes: Vec<(ProposalId, Outcome)>,
    pin: Option<Revision>,
    leases: Vec<LeaseChange>,
    /// For each compaction: its entry, the store's checksum after it, and the compacted revision.
    compactions: Vec<(EntryId, u32, Revision)>,
    /// This flag and the next two say that the alarms, the member table or the access tokens may
    /// have changed.
    alarms: bool,
    members: bool,
    tokens: bool,
    /// Another member's store has replaced this one.
    replaced: bool,
}

/// Detects a compaction from the variant number in the encoded command.
fn is_compaction(entry: &Entry) -> bool {
    const COMPACT: u8 = 3;
    matches!(&entry.payload, Payload::Command { data, .. } if data.get(1) == Some(&COMPACT))
}

/// Returns the outcome's revision if the outcome refers to records in history, which must then be
/// pinned.
pub(crate) fn revision_to_pin(outcome: &Outcome) -> Option<Revision> {
    match outcome {
        Outcome::Put(put) => put.prev.map(|_| put.revision),
        Outcome::Delete(delete) => delete.prev.as_ref().map(|_| delete.revision),
        Outcome::Txn(txn) => txn.parts.iter().any(part_needs_pin).then_some(txn.revision),
        _ => None,
    }
}

fn part_needs_pin(part: &OpOutcome) -> bool {
    match part {
        OpOutcome::Range { .. } => true,
        OpOutcome::Put(put) => put.prev.is_some(),
        OpOutcome::Delete(delete) => delete.prev.is_some(),
        OpOutcome::Txn { parts, .. } => parts.iter().any(part_needs_pin),
    }
}

#[cfg(test)]
mod tests {
    use solder_base::types::{Command, PutRequest};

    use super::*;

    #[test]
    fn a_compaction_is_known_by_its_variant() {
        let put = Command::Put(PutRequest { key: "a".into(), ..PutRequest::default() });
        let grant = Command::LeaseGrant { id: solder_base::types::LeaseId(3), ttl_s: 3 };
        for (command, expected) in
            [(Command::Compact { revision: Revision(1) }, true), (put, false), (grant, false)]
        {
            let (id, data) = (ProposalId::default(), command.encode());
            let entry = Entry { id: Default::default(), payload: Payload::Command { id, data } };
            assert_eq!(is_compaction(&entry), expected, "{command:?}");
        }
    }
}
