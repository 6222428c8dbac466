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

use std::{
    collections::VecDeque,
    mem,
    sync::Arc,
    time::{Duration, Instant},
};

use solder_base::types::{
    Entry, EntryId, Error, Index, NodeId, Outcome, Payload, ProposalId, Revision, TxnPart, hold,
};
use solder_core::{
    lease::Change,
    replica::{TransferDone, TransferJob, jobs},
    store::{Applying, DefragmentReport, Defragmented, FlushReport, ReadError, Store, StoreError},
};

use super::{
    access_feed::AccessFeed,
    flush_thread::{Flush, FlushPlan},
    liveness::Beat,
    long_commands::Parts,
    mailbox::Mailbox,
    pins::{Pin, Pins},
    reply::{Answered, Query, Reply},
    reports::{AppliedReport, Inbox, Report},
    watch_feed::WatchFeed,
};

/// How often a full disk is checked for free space.
const ROOM_AGAIN_AFTER: Duration = Duration::from_secs(1);

/// How much storing one transfer chunk may write, as a multiple of the chunk size. It covers two tables and the pages
/// that lead to their rows.
const PAGES_PER_PIECE: u64 = 4;

/// Query results are reported in batches, but a result waits no longer than this for later ones.
const REPORT_AFTER: Duration = Duration::from_micros(300);

pub(crate) enum StoreJob {
    /// Applies entries. The WAL has synced all entries up to `durable`.
    Apply {
        entries: Vec<Entry>,
        durable: Index,
        handed_at: Instant,
    },
    Durable(Index),
    Transfer(TransferJob),
    Query(Box<dyn Query>),
    Unpin(solder_core::store::PinId),
    FlushDone {
        result: Result<FlushReport, StoreError>,
        took: Duration,
    },
    Defragment(Arc<Reply<Result<(), String>>>),
    DefragmentDone(Result<DefragmentReport, StoreError>),
    /// Write all pending changes into the database as soon as possible, not only when they are due.
    FlushAll,
    Beat,
}

pub(crate) struct Options {
    pub(crate) origin: NodeId,
    /// The first index after the entries that the WAL held at startup. Replayed entries are applied even if pending
    /// changes are at their limit, because reads wait for them and would wait forever on a full disk. Their size was
    /// bounded when they were written. The exception is a command that is applied in parts: its changes are unbounded,
    /// so it still waits for flushes between parts.
    pub(crate) replay_until: Index,
    pub(crate) piece_bytes: u64,
    pub(crate) flush_interval: Duration,
    pub(crate) pending_bytes_max: u64,
}

/// The owner of the store.
pub(crate) struct StoreThread {
    store: Store,
    options: Options,
    mailbox: Arc<Mailbox<StoreJob>>,
    inbox: Arc<Inbox>,
    beat: Beat,
    pins: Pins,
    work: VecDeque<Work>,
    queries: VecDeque<Box<dyn Query>>,
    answered: Vec<Arc<dyn Answered>>,
    flush: FlushPlan,
    durable: Index,
    has_room: bool,
    pub(super) watch_feed: WatchFeed,
    accesses: AccessFeed,
    parts: Parts,
    /// A query that waits until a transfer has completed the store.
    put_off: Option<Box<dyn Query>>,
    failed: bool,
    /// The requests that are waiting for a defragmentation.
    defragments: Vec<Arc<Reply<Result<(), String>>>>,
    /// The compacted revision at the time of the last of these requests.
    defragment_after: Revision,
    defragmenting: bool,
    work_not_before: Option<Instant>,
    /// There is not enough space for the store that another member is sending.
    transfer_stuck: bool,
    /// Set while the disk is full: when to check for free space again.
    room_again_at: Option<Instant>,
}

enum Work {
    Apply { entries: VecDeque<Entry>, handed_at: Instant },
    Transfer(TransferJob),
}

impl StoreThread {
    pub(super) fn new(
        store: Store,
        options: Options,
        mailbox: Arc<Mailbox<StoreJob>>,
        flushes: Arc<Mailbox<Flush>>,
        inbox: Arc<Inbox>,
        beat: Beat,
    ) -> StoreThread {
        let watch_feed = WatchFeed::new(&store);
        let accesses = AccessFeed::new(&store);
        let flush = FlushPlan::new(flushes, options.flush_interval, options.pending_bytes_max);
        StoreThread {
            store,
            options,
            mailbox,
            inbox,
            beat,
            pins: Pins::default(),
            work: VecDeque::new(),
            queries: VecDeque::new(),
            answered: Vec::new(),
            flush,
            durable: Index(0),
            has_room: true,
            watch_feed,
            accesses,
            parts: Parts::default(),
            put_off: None,
            failed: false,
            defragments: Vec::new(),
            defragment_after: Revision(0),
            defragmenting: false,
            work_not_before: None,
            transfer_stuck: false,
            room_again_at: None,
        }
    }

    pub(crate) fn run(mut self) {
        let mut jobs = Vec::new();
        self.look_at_room();
        while !self.failed {
            let deadline = self.deadline();
            if !self.mailbox.take(&mut jobs, deadline) {
                break;
            }
            self.beat.moved();
            jobs.drain(..).for_each(|job| self.sort(job));
            self.turn();
        }
        self.flush.close();
    }

    pub(crate) fn store(&self) -> &Store {
        &self.store
    }

    /// Keeps the history at `revision` readable as long as the pin is used.
    pub(crate) fn pin(&mut self, revision: Revision) -> Pin {
        self.pins.pin(&mut self.store, revision, &self.mailbox)
    }

    /// Marks the pin as recently used. Fails if it has expired.
    pub(crate) fn touch(&mut self, pin: &Pin) -> Result<(), ReadError> {
        if self.pins.touch(pin.id, Instant::now()) { Ok(()) } else { Err(Error::Timeout.into()) }
    }

    pub(crate) fn report(&self, report: Report) {
        self.inbox.send(report);
    }

    /// Delays a query until a transfer has completed the store. There is at most one such query.
    pub(super) fn put_off(&mut self, query: Box<dyn Query>) {
        let before = self.put_off.replace(query);
        assert!(before.is_none(), "two queries are put off");
    }

    /// Reports a fatal store error, which terminates the process.
    pub(super) fn fail(&mut self, error: &StoreError) {
        if !mem::replace(&mut self.failed, true) {
            self.inbox.send(Report::Failed(error.to_string()));
        }
    }

    fn deadline(&mut self) -> Option<Instant> {
        let now = Instant::now();
        let pins = self.pins.expire(&mut self.store, now);
        let room = self.room_again_at.filter(|_| !self.flush.is_out());
        let flush = self.flush.look_again_at(&self.store, now);
        let part = self.has_part_to_do().then_some(now);
        [pins, flush, self.work_not_before, room, part].into_iter().flatten().min()
    }

    /// A command that is applied in parts can continue.
    fn has_part_to_do(&self) -> bool {
        let is_next = matches!(self.work.front(), Some(Work::Apply { .. }));
        is_next && self.store.unfinished().is_some() && !self.store.pending_full()
    }

    fn sort(&mut self, job: StoreJob) {
        match job {
            StoreJob::Apply { entries, durable, handed_at } => {
                self.durable = durable;
                self.work.push_back(Work::Apply { entries: entries.into(), handed_at });
            }
            StoreJob::Durable(durable) => self.durable = durable,
            StoreJob::Transfer(job) => self.work.push_back(Work::Transfer(job)),
            StoreJob::Query(query) => self.queries.push_back(query),
            StoreJob::Unpin(id) => self.pins.unpin(&mut self.store, id),
            StoreJob::FlushDone { result, took } => self.flush_done(result, took),
            StoreJob::Defragment(reply) => self.ask_to_defragment(reply),
            StoreJob::DefragmentDone(result) => self.defragment_done(result),
            StoreJob::FlushAll => self.flush.hurry(),
            StoreJob::Beat => {}
        }
    }

    fn turn(&mut self) {
        let mut since = Instant::now();
        self.look_again_at_room();
        loop {
            self.beat.moved();
            self.do_work();
            self.start_flush();
            let Some(query) = self.queries.pop_front() else { break };
            let answered = query.run(self);
            self.answered.extend(answered);
            if self.failed {
                return;
            }
            if since.elapsed() >= REPORT_AFTER {
                self.report_answers();
                since = Instant::now();
            }
            self.look_into_mailbox();
        }
        self.report_answers();
    }

    fn look_into_mailbox(&mut self) {
        let mut jobs = Vec::new();
        self.mailbox.take_now(&mut jobs);
        jobs.drain(..).for_each(|job| self.sort(job));
    }

    fn report_answers(&mut self) {
        if !self.answered.is_empty() {
            self.inbox.send(Report::Answered(mem::take(&mut self.answered)));
        }
    }

    fn do_work(&mut self) {
        while self.may_work()
            && let Some(work) = self.work.pop_front()
        {
            let left = match work {
                Work::Apply { entries, handed_at } => self.apply(entries, handed_at),
                Work::Transfer(job) => self.transfer(job),
            };
            match left {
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
        handed_at: Instant,
    ) -> Result<Option<Work>, StoreError> {
        if entries.front().is_some_and(|entry| entry.index() <= self.options.replay_until) {
            hold("replay");
        }
        let started = self.parts.since().unwrap_or_else(Instant::now);
        let pending_before = self.store.pending_bytes();
        let mut batch = Batch::default();
        while let Some(entry) = entries.front()
            && self.may_apply(entry.index())
        {
            if !self.apply_one(entry, &mut batch)? {
                break;
            }
            entries.pop_front();
        }
        if batch.entries > 0 {
            self.report_applied(batch, handed_at, started)?;
        }
        if self.store.applied().index > self.options.replay_until {
            let now = Instant::now();
            let pause = self.flush.slow_down(&self.store, pending_before, now);
            self.work_not_before = pause.map(|pause| now + pause);
        }
        self.set_room(entries.is_empty());
        Ok((!entries.is_empty()).then_some(Work::Apply { entries, handed_at }))
    }

    fn may_apply(&self, index: Index) -> bool {
        let is_replayed = index <= self.options.replay_until && self.store.unfinished().is_none();
        is_replayed || !self.store.pending_full()
    }

    /// Returns false if the entry is only partly applied.
    fn apply_one(&mut self, entry: &Entry, batch: &mut Batch) -> Result<bool, StoreError> {
        if is_compaction(entry) {
            // Watchers may still need what the compaction removes.
            self.watch_feed.look(&self.store)?;
            self.keep_all();
        }
        let Applying::Done(outcome) = self.store.apply(entry)? else {
            self.parts.paused(&self.store, Instant::now());
            return Ok(false);
        };
        self.parts.done(&self.store, Instant::now());
        batch.entries += 1;
        let (Payload::Command { id, .. } | Payload::Membership { id, .. }) = entry.payload else {
            return Ok(true);
        };
        if let Payload::Command { data, .. } = &entry.payload {
            let change = Change::of(data, &outcome);
            batch.accesses |= self.accesses.is_concerned(data, &outcome, change.as_ref());
            batch.leases.extend(change);
        }
        if matches!(outcome, Outcome::Compacted { .. }) {
            let compacted = (self.store.applied(), self.store.state_hash(), self.store.compacted());
            batch.compactions.push(compacted);
        }
        batch.alarms |= matches!(outcome, Outcome::Alarm { .. });
        batch.members |= matches!(outcome, Outcome::ClusterChanged { .. });
        batch.members |= matches!(entry.payload, Payload::Membership { .. });
        if id.origin == self.options.origin {
            if let Some(revision) = names_places(&outcome) {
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
        let anew = Batch { alarms: true, members: true, accesses: true, replaced: true, ..Batch::default() };
        self.report_applied(anew, now, now)
    }

    fn report_applied(
        &mut self,
        batch: Batch,
        handed_at: Instant,
        started: Instant,
    ) -> Result<(), StoreError> {
        self.watch_feed.look(&self.store)?;
        let news = self.watch_feed.take();
        let pin = batch.pin.map(|revision| self.pin(revision));
        self.inbox.send(Report::Applied(Box::new(AppliedReport {
            index: self.store.applied().index,
            outcomes: batch.outcomes,
            pin,
            revision: self.store.revision(),
            compacted: self.store.compacted(),
            pending_bytes: self.store.pending_bytes(),
            handed_at,
            took: started.elapsed(),
            entries: batch.entries,
            leases: batch.leases,
            compactions: batch.compactions,
            leases_anew: if batch.replaced { Some(self.store.leases()?) } else { None },
            news,
            alarms: batch.alarms.then(|| self.store.alarms().collect()),
            members: if batch.members { Some(self.store.members()?) } else { None },
            accesses: if batch.accesses { Some(self.accesses.read(&self.store)?) } else { None },
        })));
        Ok(())
    }

    fn set_room(&mut self, has_room: bool) {
        if mem::replace(&mut self.has_room, has_room) != has_room {
            self.inbox.send(Report::StoreRoom(has_room));
        }
    }

    /// Returns the job if it has to wait.
    fn transfer(&mut self, job: TransferJob) -> Result<Option<Work>, StoreError> {
        if jobs::needs_quiet(&job) && self.flush.is_out() {
            // Waits for `FlushDone`.
            return Ok(Some(Work::Transfer(job)));
        }
        let secured = self.secure_room_for(&job);
        let done =
            secured.and_then(|()| jobs::transfer(&mut self.store, job.clone(), self.options.piece_bytes));
        match done {
            Ok(done) => {
                self.transfer_stuck = false;
                let is_finished = matches!(done, Some(TransferDone::Finished { .. }));
                // Report this first, so that Raft knows that its log restarts after the last applied entry.
                done.into_iter().for_each(|done| self.inbox.send(Report::Transfer(done)));
                if is_finished {
                    self.report_replaced()?;
                }
                if self.store.receive_mark().is_none() {
                    self.queries.extend(self.put_off.take());
                }
                Ok(None)
            }
            Err(StoreError::Full { what }) => {
                if !mem::replace(&mut self.transfer_stuck, true) {
                    self.inbox.send(Report::NoRoomForTransfer(what));
                }
                self.work_not_before = Some(Instant::now() + ROOM_AGAIN_AFTER);
                Ok(Some(Work::Transfer(job)))
            }
            Err(error) => Err(error),
        }
    }

    /// Fails before the disk is completely full, because the WAL and other programs need some space. The start of a
    /// transfer is exempt, since it may free space.
    fn secure_room_for(&self, job: &TransferJob) -> Result<(), StoreError> {
        match job {
            TransferJob::Store { .. } => {
                self.store.secure_room_for(PAGES_PER_PIECE * self.options.piece_bytes)
            }
            _ => Ok(()),
        }
    }

    fn start_flush(&mut self) {
        if !self.defragments.is_empty() && !self.defragmenting {
            self.start_defragment();
        }
        self.flush.start(&mut self.store, self.durable, Instant::now());
    }

    fn flush_done(&mut self, result: Result<FlushReport, StoreError>, took: Duration) {
        match self.flush.done(&mut self.store, result, took, Instant::now()) {
            Ok(true) => self.report_flushed(Some(took)),
            Ok(false) => self.inbox.send(Report::DatabaseRoom(false)),
            Err(error) => self.fail(&error),
        }
    }

    fn ask_to_defragment(&mut self, reply: Arc<Reply<Result<(), String>>>) {
        self.defragments.push(reply);
        self.defragment_after = self.store.compacted();
        if self.waits_for_removal() {
            self.flush.hurry();
        }
    }

    /// Returns whether defragmentation should wait until compacted history is removed, because the copy would otherwise
    /// keep it. It does not wait if a pin or a full disk blocks the removal, as these can last a long time.
    fn waits_for_removal(&self) -> bool {
        let log_lacks_room = self.room_again_at.is_some() && self.durable < self.store.applied().index;
        let goes_on = self.store.is_removing() && !self.flush.lacks_room() && !log_lacks_room;
        goes_on && !self.store.is_removed(self.defragment_after)
    }

    fn start_defragment(&mut self) {
        if self.store.receive_mark().is_some() {
            return self.answer_defragments(&Err(Error::NotReady.to_string()));
        }
        // If a flush is under way, this is called again when it ends.
        self.defragmenting = !self.waits_for_removal() && self.flush.start_defragment(&mut self.store);
    }

    fn defragment_done(&mut self, result: Result<DefragmentReport, StoreError>) {
        self.defragmenting = false;
        let answer = match self.flush.defragment_done(&mut self.store, result) {
            Ok(Defragmented { before, after }) => {
                log::info!(
                    "defragmented: the database had {} bytes, it has {}",
                    before.file_bytes,
                    after.file_bytes
                );
                if !self.store.is_removed(self.defragment_after) {
                    log::warn!(
                        "the database still has compacted history, which a client or a peer was reading, or for whose removal \
                         there was no room: `solder defrag` may give more room later"
                    );
                }
                Ok(())
            }
            Err(StoreError::Full { what }) => Err(what),
            Err(error) => return self.fail(&error),
        };
        self.answer_defragments(&answer);
        self.report_flushed(None);
    }

    fn answer_defragments(&mut self, answer: &Result<(), String>) {
        for reply in mem::take(&mut self.defragments) {
            reply.put(Ok(answer.clone()));
            self.answered.push(reply);
        }
    }

    fn report_flushed(&mut self, took: Option<Duration>) {
        let (index, usage) = (self.store.flushed().index, self.store.usage());
        let pending_bytes = self.store.pending_bytes();
        self.inbox.send(Report::Flushed { index, usage, pending_bytes, took });
        self.look_at_room();
    }

    /// Rechecks a full disk periodically. Puts are rejected while it is full, so no flush would notice new free space.
    fn look_again_at_room(&mut self) {
        let is_due = self.room_again_at.is_some_and(|at| Instant::now() >= at);
        if is_due && !self.flush.is_out() {
            self.look_at_room();
        }
    }

    /// Checks and reports whether the database has enough free space. Pages freed by compaction count as free.
    fn look_at_room(&mut self) {
        match self.store.secure_room_for(2 * self.options.pending_bytes_max) {
            Ok(()) => {
                self.room_again_at = None;
                self.inbox.send(Report::DatabaseRoom(true));
            }
            Err(StoreError::Full { what }) => {
                if self.room_again_at.replace(Instant::now() + ROOM_AGAIN_AFTER).is_none() {
                    log::warn!("{what}");
                }
                self.inbox.send(Report::DatabaseRoom(false));
            }
            Err(error) => self.fail(&error),
        }
    }
}

/// The results of applying some entries.
#[derive(Default)]
struct Batch {
    entries: u64,
    outcomes: Vec<(ProposalId, Outcome)>,
    pin: Option<Revision>,
    leases: Vec<Change>,
    compactions: Vec<(EntryId, u32, Revision)>,
    alarms: bool,
    members: bool,
    accesses: bool,
    /// Another member's store has replaced this one.
    replaced: bool,
}

/// Detects a compaction from the variant number in the encoded command.
fn is_compaction(entry: &Entry) -> bool {
    const COMPACT: u8 = 3;
    matches!(&entry.payload, Payload::Command { data, .. } if data.get(1) == Some(&COMPACT))
}

/// Returns the outcome's revision if the outcome refers to records in history, which must then be pinned.
pub(crate) fn names_places(outcome: &Outcome) -> Option<Revision> {
    match outcome {
        Outcome::Put(put) => put.prev.map(|_| put.revision),
        Outcome::Delete(delete) => delete.prev.as_ref().map(|_| delete.revision),
        Outcome::Txn(txn) => txn.parts.iter().any(part_names_places).then_some(txn.revision),
        _ => None,
    }
}

fn part_names_places(part: &TxnPart) -> bool {
    match part {
        TxnPart::Range { .. } => true,
        TxnPart::Put(put) => put.prev.is_some(),
        TxnPart::Delete(delete) => delete.prev.is_some(),
        TxnPart::Txn { parts, .. } => parts.iter().any(part_names_places),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use solder_base::types::{Command, PutRequest};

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
