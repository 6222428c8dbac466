//! `Core`: the engine's state, and the work of one turn of the event loop. It feeds events to the
//! replica, queues the replica's effects for the threads, and delivers its results to the waiting
//! requests.
//!
//! `event_loop` owns the tasks, wakers and threads. `background` contains the work that no request
//! triggers.
//!
//! The *replica* is the Raft state machine, and does no I/O. The WAL thread writes the log. The
//! store thread applies entries in memory, where they are *pending changes* until a *flush* writes
//! them to the database. The *lessor* tracks lease expiry. A *pin* keeps compaction from removing
//! history that a response still has to read.

mod admission;
mod alarms;
pub(crate) mod autopilot;
mod background;
mod connectivity;
mod corruption;
mod disk_space;
mod health;
mod notices;
mod peers;
mod progress;
mod publish;
mod stages;
#[cfg(test)]
mod tests;
pub(crate) mod trace;

use std::collections::{BTreeSet, HashMap, VecDeque};
use std::mem;
use std::rc::Rc;
use std::time::{Duration, Instant};

use solder_base::types::{
    AlarmKind, AuthState, ClusterId, Command, Error, Index, MemberRow, Membership, NodeId, Outcome,
    ROOT, Revision, Term,
};
use solder_core::autopilot::MembershipStep;
use solder_core::raft::Role;
use solder_core::replica::{
    Append, DigestScope, Effect, Event, PeerMessage, Replica, RequestId, RequestResult,
};
use solder_core::store::Store;

use self::autopilot::AutopilotState;
use self::connectivity::{ConnectionTest, LinkReports};
use self::progress::Transfers;
use self::stages::{RequestTimings, Stage};
use super::checksums::Checksums;
use super::event_loop::{EngineRequest, FatalError, Proposer};
use super::handle::Applied;
use super::leases::Leases;
use super::member_table::MemberTable;
use super::metrics::MemberMetrics;
use super::quota::Quota;
use super::revision_times::RevisionTimes;
use super::timeout_advice::TimeoutAdvisor;
use super::token_cache::TokenCache;
use super::watches::Watches;
use crate::member::board::data_dir::Identity;
use crate::member::board::options::Options;
use crate::member::threads::oneshot::{Query, ResultSlot};
use crate::member::threads::pins::HistoryPin;
use crate::member::threads::reports::{AppliedReport, ThreadReport};
use crate::member::threads::store_thread::{StoreJob, revision_to_pin};
use crate::member::threads::token_feed::TokenRow;
use crate::member::threads::wal_thread::WalJob;
use crate::peer::PeerEvent;

/// The recipient of the replica's result for a request.
enum RequestWaiter {
    Proposal(Proposer),
    /// A linearizable read, and when it was submitted.
    Read(Box<dyn Query>, Instant),
    Lease(Command, Option<ResultSlot<()>>),
    /// The read that confirms leadership before the lessor is promoted.
    LeaseBarrier,
    /// A membership change that autopilot has proposed, and its reason.
    Autopilot(MembershipStep, String),
    Done(ResultSlot<()>),
}

/// The state that changes from turn to turn.
pub(crate) struct Core {
    pub(crate) replica: Replica,
    identity: Identity,
    /// The options, updated with the current name, client URLs and timeouts.
    pub(crate) options: Options,
    pub(crate) member_table: MemberTable,
    pub(crate) tokens: TokenCache,
    pub(crate) watches: Watches,
    pub(crate) leases: Leases,
    requests: Requests,
    pub(crate) storage: StorageState,
    peers: PeerState,
    autopilot: AutopilotState,
    pub(crate) alarms: AlarmState,
    pub(crate) health: health::Health,
    pub(crate) metrics: MemberMetrics,
    pub(crate) inbox: EngineInput,
    pub(crate) outbox: Outbox,
}

/// The engine's view of the WAL and the store, which other threads own.
pub(crate) struct StorageState {
    pub(crate) progress: LogProgress,
    pub(crate) quota: Quota,
    /// The store can accept more pending changes.
    store_has_space: bool,
    /// The WAL has a spare segment.
    wal_has_space: bool,
    /// When the WAL reported low disk space, while a flush may still free some.
    wal_low_since: Option<Instant>,
    /// On the leader: the members that are sent no entries because their disks are nearly full.
    paused_members: BTreeSet<NodeId>,
    revision_times: RevisionTimes,
    transfers: Transfers,
    /// This board's storage had lost acknowledged writes and has now caught up. The event loop must
    /// then reset the list of recent process starts in `member.toml`, by which peers detect such a
    /// loss.
    pub(super) rollback_repaired: bool,
    /// When the WAL and store threads were last pinged.
    last_ping: Instant,
}

/// What this member knows about the other members and its connections to them.
struct PeerState {
    /// The membership that was last sent to the WAL thread.
    members: Membership,
    known_leader: Option<NodeId>,
    /// Members whose process has exited and that have not reconnected since.
    exited: BTreeSet<NodeId>,
    /// The `peer` module's member table needs an update.
    table_dirty: bool,
    published: PublishState,
    connection_test: ConnectionTest,
    link_reports: LinkReports,
    advice: TimeoutAdvisor,
    /// Set if this member was removed: when it found out, and the error that it will exit with.
    removal: Option<(Instant, FatalError)>,
    /// The origin of the times at which autopilot observes the members.
    started_at: Instant,
}

/// This member's progress through the Raft log.
pub(crate) struct LogProgress {
    /// The first index after the entries that the log held when this process started.
    pub(crate) replay_until: Index,
    /// The last entry that was known to be committed before the start: reads wait until it is
    /// applied.
    pub(super) serves_from: Index,
    pub(crate) applied: Index,
    pub(crate) flushed: Index,
    /// The last synced index of the WAL that was reported to the store thread.
    pub(super) durable_sent: Index,
}

/// Requests that are in progress or held back.
#[derive(Default)]
struct Requests {
    waiting: HashMap<RequestId, RequestWaiter>,
    last_id: u64,
    /// Proposals that are waiting until the store can accept more pending changes.
    deferred: VecDeque<EngineRequest>,
    /// Pins the history that the `AppliedReport` being processed refers to.
    pin: Option<Rc<HistoryPin>>,
    timings: RequestTimings,
    traces: Vec<trace::SharedTimeline>,
}

/// Input that has arrived since the previous turn.
#[derive(Default)]
pub(crate) struct EngineInput {
    pub(crate) reports: Vec<ThreadReport>,
    pub(super) peer_events: Vec<PeerEvent>,
}

/// Jobs and messages to dispatch at the end of the turn.
#[derive(Default)]
pub(crate) struct Outbox {
    pub(super) to_wal: Vec<WalJob>,
    pub(super) to_store: Vec<StoreJob>,
    pub(super) to_peers: Vec<PeerMessage>,
}

/// Tracks the proposals that publish this member's row and the cluster settings.
#[derive(Default)]
struct PublishState {
    /// When this member last proposed a change of its row or of the cluster's settings.
    proposed_at: Option<Instant>,
    /// The level that was last logged.
    level_logged: u32,
    #[cfg(feature = "testing")]
    probed: bool,
}

/// The cluster's alarms, and the checks that make this member raise or clear one.
#[derive(Default)]
pub(crate) struct AlarmState {
    active: Vec<(NodeId, AlarmKind)>,
    /// A change of an alarm has been proposed and is not applied yet.
    is_proposed: bool,
    /// This member's alarm was caused by a full disk, not by its quota.
    is_for_full_disk: bool,
    checksums: Checksums,
    /// This member's data differs from the majority's, so it refuses all requests.
    pub(crate) is_corrupt: bool,
    /// The revision at which the members' keys are to be compared, after a compaction.
    pub(super) checksum_revision: Option<Revision>,
}

/// How long to wait for a flush to free WAL space before rejecting proposals.
const FLUSH_GRACE: Duration = Duration::from_secs(2);

/// How often an idle thread is pinged, so that the watchdog can tell that it is alive.
pub const PING_INTERVAL: Duration = Duration::from_secs(5);

/// A cluster with one voter need not wait for an election timeout: no other member can be elected.
pub(super) fn begin_first_election(replica: &mut Replica, options: &Options) -> Vec<Effect> {
    let mut effects = Vec::new();
    let voters = &replica.node().membership().voters;
    if voters.len() == 1 && voters.contains(&replica.node().id()) {
        let ticks_max = 2 * options.ticks(options.election);
        for _ in 0..ticks_max {
            if replica.node().role() != Role::Follower {
                break;
            }
            effects.extend(replica.handle(Event::Tick));
        }
    }
    effects
}

/// Returns whether `interval` has elapsed since `last`, or `last` is `None`.
fn is_due(last: Option<Instant>, interval: Duration, now: Instant) -> bool {
    last.is_none_or(|at| now.saturating_duration_since(at) >= interval)
}

impl Core {
    pub(super) fn new(
        replica: Replica,
        store: &Store,
        member_table: MemberTable,
        leases: Leases,
        identity: &Identity,
        options: &Options,
    ) -> Core {
        let usage = store.usage();
        let now = Instant::now();
        let metrics = MemberMetrics {
            revision: store.revision(),
            compacted: store.compacted(),
            db_file_bytes: usage.file_bytes,
            db_used_bytes: usage.used_bytes,
            quota_bytes: options.quota_bytes,
            ..MemberMetrics::default()
        };
        let node = replica.node();
        let storage = StorageState {
            progress: LogProgress {
                replay_until: node.last().index.next(),
                serves_from: node.commit(),
                applied: store.applied().index,
                flushed: store.flushed().index,
                durable_sent: Index(0),
            },
            quota: Quota::new(options.quota_bytes, usage.used_bytes, store.pending_bytes()),
            store_has_space: true,
            wal_has_space: true,
            wal_low_since: None,
            paused_members: BTreeSet::new(),
            revision_times: RevisionTimes::default(),
            transfers: Transfers::default(),
            rollback_repaired: false,
            last_ping: now,
        };
        let peers = PeerState {
            members: node.membership().clone(),
            known_leader: None,
            exited: BTreeSet::new(),
            table_dirty: true,
            published: PublishState::default(),
            connection_test: ConnectionTest::default(),
            link_reports: LinkReports::default(),
            advice: TimeoutAdvisor::new(now),
            removal: None,
            started_at: now,
        };
        Core {
            identity: identity.clone(),
            options: options.clone(),
            member_table,
            tokens: TokenCache::default(),
            watches: Watches::new(store.revision(), store.compacted()),
            leases,
            requests: Requests::default(),
            storage,
            peers,
            autopilot: AutopilotState::new(node.membership().voters.contains(&node.id())),
            alarms: AlarmState { active: store.alarms().collect(), ..AlarmState::default() },
            health: health::Health::default(),
            metrics,
            inbox: EngineInput::default(),
            outbox: Outbox::default(),
            replica,
        }
    }

    pub(super) fn is_idle(&self) -> bool {
        self.requests.waiting.is_empty() && self.requests.deferred.is_empty()
    }

    /// The id of this member.
    pub(crate) fn id(&self) -> NodeId {
        self.identity.member
    }

    pub(crate) fn own_row(&self) -> Option<&MemberRow> {
        self.member_table.row(self.id())
    }

    /// The membership according to the Raft log, including changes that are not committed yet.
    pub(crate) fn membership(&self) -> &Membership {
        self.replica.node().membership()
    }

    /// Is this the only member?
    pub(crate) fn is_alone(&self) -> bool {
        self.membership().members().eq([self.id()])
    }

    pub(super) fn has_others(&self) -> bool {
        self.membership().members().any(|id| id != self.id())
    }

    pub(crate) fn is_voter(&self, id: NodeId) -> bool {
        self.membership().voters.contains(&id)
    }

    pub(crate) fn is_learner(&self, id: NodeId) -> bool {
        self.membership().learners.contains(&id)
    }

    pub(crate) fn leader(&self) -> Option<NodeId> {
        self.replica.node().leader()
    }

    pub(crate) fn is_leader(&self) -> bool {
        self.replica.node().role() == Role::Leader
    }

    /// Handles everything that has arrived since the previous turn: the tick, peer events, thread
    /// reports and requests, in that order. The resulting jobs and messages are left in `outbox`.
    pub(crate) fn turn(
        &mut self,
        ticked: bool,
        requests: Vec<EngineRequest>,
    ) -> Result<(), FatalError> {
        if ticked {
            self.tick();
        }
        self.handle_peer_events()?;
        self.exit_if_removed()?;
        let mut reports = mem::take(&mut self.inbox.reports);
        for report in reports.drain(..) {
            self.handle_report(report)?;
        }
        self.inbox.reports = reports;
        requests.into_iter().for_each(|incoming| self.handle_request(incoming));
        self.drive_leases();
        self.drive_watches();
        self.send_durable_index();
        Ok(())
    }

    /// While the log is being replayed, returns the applied index and the index that must be
    /// applied before reads are served. Waiting ensures that the member never serves older data
    /// than it did before the restart.
    ///
    /// Returns `None` once replay is complete, or while the member is receiving a store, which
    /// replaces its data.
    pub(crate) fn replay_progress(&self) -> Option<(Index, Index)> {
        let LogProgress { applied, serves_from, .. } = self.storage.progress;
        (applied < serves_from && !self.replica.node().is_catching_up())
            .then_some((applied, serves_from))
    }

    fn leader_term(&self) -> Option<Term> {
        self.is_leader().then(|| self.replica.node().term())
    }

    /// When the next timer of leases or watches is due.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        let (lease, watch) = (self.leases.lessor.deadline(), self.watches.hub.deadline());
        lease.into_iter().chain(watch).min().map(|moment| self.leases.to_instant(moment))
    }

    /// Advances Raft's clock, rejects deferred writes that have timed out, and runs the periodic
    /// checks.
    fn tick(&mut self) {
        let now = Instant::now();
        self.step(Event::Corrupt(self.alarms.is_corrupt));
        self.step(Event::Tick);
        while let Some(
            EngineRequest::Propose(.., proposer) | EngineRequest::ChangeMembers(.., proposer),
        ) = self.requests.deferred.front()
            && now.saturating_duration_since(proposer.submitted_at) >= self.options.request_timeout
        {
            reject_overloaded(self.requests.deferred.pop_front().expect("the queue is not empty"));
        }
        if is_due(Some(self.storage.last_ping), PING_INTERVAL, now) {
            self.storage.last_ping = now;
            // A proposal to change an alarm may have been lost: allow another.
            self.alarms.is_proposed = false;
            self.remind_of_rollback(now);
            self.outbox.to_wal.push(WalJob::Ping);
            self.outbox.to_store.push(StoreJob::Ping);
        }
        // The flush has not freed WAL space in time (see `set_wal_space`), so the replica must
        // reject proposals.
        if self.storage.wal_low_since.take_if(|since| now - *since >= FLUSH_GRACE).is_some() {
            self.step(Event::WalSpace(false));
        }
        self.maybe_propose_alarm();
        self.log_paused_members();
        self.check_health(now);
        self.record_revision_time(now);
        self.run_autopilot(now);
        self.publish_updates(now);
        self.end_connection_test(now);
        self.record_online(now);
    }

    fn handle_request(&mut self, incoming: EngineRequest) {
        let is_write =
            matches!(incoming, EngineRequest::Propose(..) | EngineRequest::ChangeMembers(..));
        match incoming {
            _ if is_write && !self.storage.store_has_space => self.defer(incoming),
            EngineRequest::Propose(data, proposer) => {
                self.submit(RequestWaiter::Proposal(proposer), |request| Event::Propose {
                    request,
                    data,
                });
            }
            EngineRequest::Read(query) if !self.can_read_locally() => {
                self.submit_read(RequestWaiter::Read(query, Instant::now()))
            }
            EngineRequest::Read(query) | EngineRequest::ReadLocal(query) => {
                self.outbox.to_store.push(StoreJob::Query(query))
            }
            EngineRequest::Barrier(slot) if self.can_read_locally() => slot.put(Ok(())),
            EngineRequest::Barrier(slot) => self.submit_read(RequestWaiter::Done(slot)),
            EngineRequest::ChangeMembers(change, info, proposer) => {
                match self.rejection_reason(change, &info) {
                    Some(reason) => proposer.slot.put(Err(reason.into())),
                    None => {
                        let event = |request| Event::ChangeMembers { request, change, info };
                        self.submit(RequestWaiter::Proposal(proposer), event);
                    }
                }
            }
            EngineRequest::TransferLeader(to, slot) => {
                self.submit(RequestWaiter::Done(slot), |request| Event::TransferLeader {
                    request,
                    to,
                });
            }
            EngineRequest::Lease(command, slot) => self.propose_lease(command, Some(slot)),
            EngineRequest::Store(job) => self.outbox.to_store.push(job),
            EngineRequest::SendToPeer(message) => self.outbox.to_peers.push(message),
            EngineRequest::Traced(timeline, request) => {
                timeline.borrow_mut().follow(self, &request);
                self.handle_request(*request);
            }
        }
    }

    /// Returns whether linearizable reads can skip Raft because this is the only member. Reads then
    /// need not wait for committed entries that cannot be applied while the disk is full.
    ///
    /// This is safe because a sole member has applied every acknowledged write. No other member
    /// could have acknowledged one, and once an entry of the current term is applied, so are all
    /// entries of earlier terms. A removed member may have acknowledged writes before its removal,
    /// so its row must be gone too, which happens when the removal is applied.
    fn can_read_locally(&self) -> bool {
        let node = self.replica.node();
        self.is_alone()
            && !self.member_table.has_other_rows(self.id())
            && self.is_leader()
            && node.term_at(node.applied_index()) == Some(node.term())
    }

    /// Queues a write until a flush has reduced the pending changes.
    fn defer(&mut self, incoming: EngineRequest) {
        if self.requests.deferred.len() >= self.options.requests_max {
            reject_overloaded(incoming);
        } else {
            self.requests.deferred.push_back(incoming);
        }
    }

    /// Submits a request to the replica. The result goes to `waiter`.
    fn submit(&mut self, waiter: RequestWaiter, event: impl FnOnce(RequestId) -> Event) {
        self.requests.last_id += 1;
        let request = RequestId(self.requests.last_id);
        self.requests.waiting.insert(request, waiter);
        self.step(event(request));
    }

    /// Asks Raft to confirm a linearizable read.
    fn submit_read(&mut self, waiter: RequestWaiter) {
        self.submit(waiter, |request| Event::Read { request });
    }

    /// Feeds one event to the replica, executes its effects, and records a change of leader.
    pub(super) fn step(&mut self, event: Event) {
        let stage = Stage::ended_by(&event);
        self.requests.timings.ending = stage;
        let effects = self.replica.handle(event);
        self.requests
            .traces
            .iter()
            .for_each(|trace| trace.borrow_mut().observe(self, &effects, stage));
        effects.into_iter().for_each(|effect| self.execute(effect));
        let leader = self.leader();
        if leader != self.peers.known_leader {
            self.peers.known_leader = leader;
            self.requests.timings.resumed = Some((Instant::now(), Stage::Election));
            self.peers.table_dirty = true;
            self.metrics.leader_changes += u64::from(leader.is_some());
        }
    }

    fn handle_report(&mut self, report: ThreadReport) -> Result<(), FatalError> {
        match report {
            ThreadReport::Persisted { ticket, took } => {
                if let Some(took) = took {
                    self.requests.timings.record_sync(took);
                    self.peers.advice.record_sync(took);
                    self.health.record_sync(took);
                    self.metrics.wal_syncs.observe(took);
                }
                self.step(Event::Persisted(ticket));
            }
            ThreadReport::WalSpace(has_space) => self.set_wal_space(has_space),
            ThreadReport::StoreSpace(has_space) => self.set_store_space(has_space),
            ThreadReport::DatabaseSpace(has_space) => self.set_database_space(has_space),
            ThreadReport::Applied(report) => self.on_applied(*report)?,
            ThreadReport::Scanned(scanned) => self.watches.on_scanned(scanned, self.leases.now()),
            ThreadReport::Transfer(done) => {
                self.storage.transfers.on_done(&done);
                self.step(Event::Transfer(done));
            }
            ThreadReport::TransferDiskFull(command) => self.storage.transfers.on_disk_full(command),
            ThreadReport::QueryResults(results) => {
                results.iter().for_each(|result| result.deliver())
            }
            ThreadReport::Flushed { index, usage, pending_bytes, took } => {
                self.storage.progress.flushed = index;
                took.into_iter().for_each(|took| self.metrics.flushes.observe(took));
                self.metrics.db_file_bytes = usage.file_bytes;
                self.metrics.db_used_bytes = usage.used_bytes;
                self.storage.quota.on_flushed(usage.used_bytes, pending_bytes);
                self.outbox.to_wal.push(WalJob::Release(index));
            }
            ThreadReport::Failed(message) => {
                return Err(FatalError { message, is_permanent: false });
            }
        }
        Ok(())
    }

    /// The WAL reports low space before it has used up its segments. It can reuse a segment once
    /// the database has that segment's entries, and on a full disk this is the only way to make
    /// space for deletes. So this starts a flush, and proposals are rejected only if the flush does
    /// not help within `FLUSH_GRACE`.
    fn set_wal_space(&mut self, has_space: bool) {
        self.storage.wal_has_space = has_space;
        if has_space {
            self.storage.wal_low_since = None;
            self.step(Event::WalSpace(true));
        } else {
            self.storage.wal_low_since = Some(Instant::now());
            self.outbox.to_store.push(StoreJob::FlushAll);
        }
    }

    fn set_store_space(&mut self, has_space: bool) {
        self.storage.store_has_space = has_space;
        self.step(Event::StoreSpace(has_space));
        while self.storage.store_has_space
            && let Some(incoming) = self.requests.deferred.pop_front()
        {
            self.requests.timings.resumed = Some((Instant::now(), Stage::Queue));
            self.handle_request(incoming);
        }
    }

    /// Updates the engine's copies of the store's state from a batch of applied entries. The
    /// replica is last, because that completes the waiting requests, whose results take the
    /// report's pin from `requests.pin`.
    fn on_applied(&mut self, mut report: AppliedReport) -> Result<(), FatalError> {
        let metrics = &mut self.metrics;
        (metrics.revision, metrics.compacted) = (report.revision, report.compacted);
        metrics.proposals_applied += report.entries;
        metrics.slow_applies += u64::from(report.took >= self.options.slow_request);
        self.storage.quota.on_applied(report.pending_bytes);
        let alarms_affected = report.alarms.is_some() || report.members.is_some();
        self.apply_alarms(&mut report);
        if let Some(members) = report.members {
            let users = self.member_table.users.clone();
            self.member_table.update(&members);
            log_root_password_change(&users, &self.member_table.users);
            self.member_table_changed()?;
        }
        if alarms_affected {
            self.maybe_propose_alarm();
        }
        if let Some(leases) = report.all_leases {
            self.leases.restore(leases);
        }
        if let Some(tokens) = report.tokens {
            self.update_tokens(tokens);
        }
        for (entry, hash, revision) in report.compactions {
            self.on_compacted(DigestScope::Applied(entry), hash, revision);
        }
        self.storage.progress.applied = report.index;
        self.requests.timings.committed_at = Some(report.queued_at);
        // The WAL reports low space only once. These entries may have missed the flush that
        // `set_wal_space` started.
        if !self.storage.wal_has_space {
            self.outbox.to_store.push(StoreJob::FlushAll);
        }
        self.watches.on_applied(report.watch_events, report.revision, report.compacted);
        self.leases.on_applied(&report.leases);
        self.requests.pin = report.pin.map(Rc::new);
        self.step(Event::Applied { index: report.index, outcomes: report.outcomes });
        self.requests.pin = None;
        Ok(())
    }

    pub(crate) fn update_tokens(&mut self, stored: Vec<TokenRow>) {
        // `follows` is the cluster that this one was restored from. Its access tokens stay valid.
        let cluster_ids = [self.identity.cluster, ClusterId(self.member_table.cluster.follows)];
        self.tokens.update(stored, cluster_ids);
    }

    /// The final jobs for the WAL thread at shutdown.
    pub(super) fn final_wal_jobs(&mut self) -> Vec<WalJob> {
        let commit_index_write = self.replica.shutdown();
        commit_index_write.into_iter().for_each(|effect| self.execute(effect));
        mem::take(&mut self.outbox.to_wal)
    }

    pub(super) fn execute(&mut self, effect: Effect) {
        match effect {
            Effect::Send(message) => self.outbox.to_peers.push(message),
            Effect::Append(append) => {
                self.record_demotion(&append);
                let members = self.replica.node().membership();
                if *members != self.peers.members {
                    self.peers.table_dirty = true;
                    self.peers.members.clone_from(members);
                    self.tokens.wake();
                    self.outbox.to_wal.push(WalJob::Members(members.clone()));
                }
                append.entries.iter().for_each(|entry| self.member_table.on_appended(entry));
                self.outbox.to_wal.push(WalJob::Append(append));
            }
            Effect::Apply(entries) => {
                self.requests.timings.commit = self.requests.timings.ending;
                let durable = self.replica.node().durable();
                self.storage.progress.durable_sent = durable;
                self.outbox.to_store.push(StoreJob::Apply {
                    entries,
                    durable,
                    queued_at: Instant::now(),
                });
            }
            Effect::Transfer(job) => {
                self.storage.transfers.on_job(&job, self.metrics.revision);
                self.outbox.to_store.push(StoreJob::Transfer(job));
            }
            Effect::Respond { request, answer } => self.complete_request(request, answer),
            Effect::Notify(notice) => self.log_notice(notice),
        }
    }

    /// Tells the store thread how far the WAL is durable. The store flushes only entries that this
    /// board's WAL has.
    fn send_durable_index(&mut self) {
        let durable = self.replica.node().durable();
        if durable != self.storage.progress.durable_sent {
            self.storage.progress.durable_sent = durable;
            self.outbox.to_store.push(StoreJob::Durable(durable));
        }
    }

    fn complete_request(&mut self, request: RequestId, answer: RequestResult) {
        let waiter = self.requests.waiting.remove(&request);
        match waiter.unwrap_or_else(|| panic!("{request:?} got a second result: {answer:?}")) {
            RequestWaiter::Proposal(proposer) => {
                let is_applied = matches!(answer, RequestResult::Applied(_));
                self.log_if_slow(proposer.command, proposer.submitted_at, is_applied);
                let result = self.to_result(answer);
                self.metrics.proposals_failed += u64::from(result.is_err());
                proposer.slot.put(result);
            }
            RequestWaiter::Read(query, submitted_at) => {
                self.record_read_wait(submitted_at, matches!(answer, RequestResult::ReadAt(_)));
                match answer {
                    RequestResult::ReadAt(_) => self.outbox.to_store.push(StoreJob::Query(query)),
                    answer => query.fail(to_error(answer)),
                }
            }
            RequestWaiter::Lease(command, slot) => self.handle_lease_result(&command, slot, answer),
            RequestWaiter::LeaseBarrier => {
                let term = self.leader_term();
                self.leases.on_barrier_done(matches!(answer, RequestResult::ReadAt(_)), term);
            }
            RequestWaiter::Autopilot(step, why) => self.handle_step_result(step, &why, &answer),
            RequestWaiter::Done(slot) => slot.put(match answer {
                RequestResult::ReadAt(_) | RequestResult::Accepted => Ok(()),
                answer => Err(to_error(answer)),
            }),
        }
    }

    fn to_result(&self, answer: RequestResult) -> Result<Applied, Error> {
        match answer {
            RequestResult::Applied(Outcome::Rejected(error)) => Err(error),
            RequestResult::Applied(outcome) => {
                let pin = revision_to_pin(&outcome).and(self.requests.pin.clone());
                Ok(Applied { outcome, _pin: pin })
            }
            answer => Err(to_error(answer)),
        }
    }

    pub(crate) fn metrics(&self) -> MemberMetrics {
        let (node, hub) = (self.replica.node(), &self.watches.hub);
        MemberMetrics {
            watchers: hub.watchers() as u64,
            slow_watchers: hub.slow_watchers() as u64,
            watch_streams: hub.streams() as u64,
            pending_events: hub.held_events() as u64,
            has_leader: node.leader().is_some(),
            is_leader: self.is_leader(),
            proposals_committed: node.commit().0,
            proposals_pending: (self.requests.waiting.len() + self.requests.deferred.len()) as u64,
            pending_bytes: self.storage.quota.pending_bytes(),
            ..self.metrics.clone()
        }
    }
}

fn reject_overloaded(incoming: EngineRequest) {
    if let EngineRequest::Propose(.., proposer) | EngineRequest::ChangeMembers(.., proposer) =
        incoming
    {
        proposer.slot.put(Err(Error::TooManyRequests));
    }
}

/// Logs a change of root's password. Every board logs it, so that it cannot go unnoticed.
fn log_root_password_change(before: &AuthState, now: &AuthState) {
    let password = |state: &AuthState| state.users.get(ROOT).map(|user| user.password.clone());
    if password(before).is_some_and(|old| password(now).is_some_and(|new| new != old)) {
        log::warn!("the root user's password was changed");
    }
}

fn to_error(answer: RequestResult) -> Error {
    match answer {
        RequestResult::Refused(error) | RequestResult::Unknown(error) => error,
        answer => unreachable!("unexpected result for this request: {answer:?}"),
    }
}

/// The name of a command in log messages.
pub(crate) fn command_name(command: &Command) -> &'static str {
    match command {
        Command::Put(_) => "put",
        Command::DeleteRange(_) => "delete",
        Command::Txn(_) => "transaction",
        Command::Compact { .. } => "compaction",
        Command::LeaseGrant { .. } => "lease grant",
        Command::LeaseRevoke { .. } => "lease revoke",
        Command::LeaseCheckpoint { .. } => "lease checkpoint",
        Command::Alarm(_) => "alarm",
        Command::Publish { .. } => "member publication",
        Command::UpdateMember { .. } => "member update",
        Command::UpdateCluster(_) => "cluster update",
        Command::Identify { .. } => "member identification",
        Command::Autopilot(_) => "autopilot",
        Command::Amend { .. } => "member amendment",
        Command::Auth(_) => "user or role change",
        #[cfg(feature = "testing")]
        Command::Probe => "probe",
    }
}
