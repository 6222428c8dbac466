//! `Core`: the engine's state, and the work of one turn of the event loop. It feeds events to the replica, queues the
//! replica's effects for the threads, and delivers its results to the waiting requests.
//!
//! `event_loop` owns the tasks, wakers and threads. `background` contains the work that no request triggers.

mod admission;
mod alarms;
pub(crate) mod autopilot;
mod cluster;
mod corruption;
mod health;
mod peers;
mod progress;
mod reach;
mod room;
mod storage;
#[cfg(test)]
mod tests;
mod upkeep;

use std::{
    collections::{BTreeSet, HashMap, VecDeque},
    mem,
    rc::Rc,
    time::{Duration, Instant},
};

use solder_base::{
    logging::{LeftOut, RateLimit},
    types::{
        AlarmKind, AuthState, ClusterId, Command, Error, Index, MemberRow, Membership, NodeId, Outcome, ROOT,
        Revision, Term,
    },
};
use solder_core::{
    autopilot::Step,
    raft::Role,
    replica::{Answer, Append, DigestOf, Effect, Event, PeerMessage, Replica, RequestId},
    store::Store,
};

use self::{
    autopilot::Pilot,
    progress::Transfers,
    reach::{ConnectionTest, ReachReports},
};
use super::{
    accesses::Accesses,
    checksums::Digests,
    compactor::Compactor,
    event_loop::{Ask, Failure, Proposer},
    handle::Applied,
    leases::Leases,
    member_table::MemberTable,
    metrics::Figures,
    quota::Quota,
    revision_times::RevisionTimes,
    timeout_advice::Advice,
    watches::Watches,
};
use crate::{
    member::{
        board::{data_dir::Identity, options::Options},
        threads::{
            access_feed::StoredAccess,
            pins::Pin,
            reply::{Query, ResultSlot},
            reports::{AppliedReport, Report},
            store_thread::{StoreJob, names_places},
            wal_thread::LogJob,
        },
    },
    peer::PeerEvent,
};

/// The recipient of the replica's result for a request.
enum Waiter {
    Proposal(Proposer),
    Read(Box<dyn Query>),
    Lease(Command, Option<ResultSlot<()>>),
    /// The read that confirms leadership before the lessor is promoted.
    Lead,
    /// A membership change that autopilot has proposed, and its reason.
    Autopilot(Step, String),
    Done(ResultSlot<()>),
}

/// The state that changes from turn to turn.
pub(crate) struct Core {
    pub(crate) replica: Replica,
    identity: Identity,
    /// The options, updated with the current name, client URLs and timeouts.
    pub(crate) options: Options,
    pub(crate) member_table: MemberTable,
    pub(crate) accesses: Accesses,
    pub(crate) watches: Watches,
    pub(crate) leases: Leases,
    requests: Requests,
    pub(crate) storage: StorageState,
    peers: PeerState,
    autopilot: Pilot,
    pub(crate) alarms: AlarmState,
    pub(crate) health: health::Health,
    pub(crate) figures: Figures,
    pub(crate) inbox: Received,
    pub(crate) outbox: Outbox,
}

/// The engine's view of the WAL and the store, which other threads own.
pub(crate) struct StorageState {
    pub(crate) positions: Positions,
    pub(crate) quota: Quota,
    /// The store can accept more pending changes.
    store_room: bool,
    /// When the WAL reported low disk space, while a flush may still free some.
    log_lacks_since: Option<Instant>,
    /// On the leader: the members that are sent no entries because their disks are nearly full.
    spared: BTreeSet<NodeId>,
    compactor: Option<Compactor>,
    revision_times: RevisionTimes,
    transfers: Transfers,
    /// This board's storage had been rolled back and has now caught up, so the list of starts on disk must be reset.
    pub(super) is_whole_again: bool,
    /// When the WAL and store threads were last pinged.
    last_beat: Instant,
}

/// What this member knows about the other members and its connections to them.
struct PeerState {
    /// The membership that was last sent to the WAL thread.
    members: Membership,
    known_leader: Option<NodeId>,
    /// Members whose process has exited and that have not reconnected since.
    gone: BTreeSet<NodeId>,
    /// The `peer` module's member table needs an update.
    peer_table_is_old: bool,
    published: Published,
    connection_test: ConnectionTest,
    reach_reports: ReachReports,
    advice: Advice,
    /// Set if this member was removed: when it found out, and the error that it will exit with.
    leaving: Option<(Instant, Failure)>,
    /// The origin of the times at which autopilot observes the members.
    started_at: Instant,
}

/// This member's progress through the Raft log.
pub(crate) struct Positions {
    /// The end of the log at the start.
    pub(crate) replay_until: Index,
    /// The last entry that was known to be committed before the start: reads wait until it is applied.
    pub(super) serves_from: Index,
    pub(crate) applied: Index,
    pub(crate) flushed: Index,
    pub(super) durable_told: Index,
}

/// Requests that are in progress or held back.
#[derive(Default)]
struct Requests {
    waiting: HashMap<RequestId, Waiter>,
    last: u64,
    /// Proposals that are waiting until the store can accept more pending changes.
    held_back: VecDeque<Ask>,
    /// Pins the history that the `AppliedReport` being processed refers to.
    pin: Option<Rc<Pin>>,
    timings: Timings,
}

/// Input that has arrived since the previous turn.
#[derive(Default)]
pub(crate) struct Received {
    pub(crate) reports: Vec<Report>,
    pub(super) peer_events: Vec<PeerEvent>,
}

/// Jobs and messages to dispatch at the end of the turn.
#[derive(Default)]
pub(crate) struct Outbox {
    pub(super) to_log: Vec<LogJob>,
    pub(super) to_store: Vec<StoreJob>,
    pub(super) to_peers: Vec<PeerMessage>,
}

/// Tracks the proposals that publish this member's row and the cluster settings.
#[derive(Default)]
struct Published {
    /// When this member last proposed a change of its row or of the cluster's settings.
    asked_at: Option<Instant>,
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
    is_asked: bool,
    /// This member's alarm was caused by a full disk, not by its quota.
    is_for_room: bool,
    digests: Digests,
    /// This member's data differs from the majority's, so it refuses all requests.
    pub(crate) is_corrupt: bool,
    /// The revision at which the members' keys are to be compared, after a compaction.
    pub(super) keys_to_check: Option<Revision>,
}

/// The durations of the phases of a request, for the slow request warning.
#[derive(Default)]
struct Timings {
    /// When the latest batch was handed to the store, and how long applying it took.
    applied: Option<(Instant, Duration)>,
    last_sync: Duration,
    log: RateLimit,
}

/// How long to wait for a flush to free WAL space before rejecting proposals.
const FLUSH_HELPS: Duration = Duration::from_secs(2);

/// How often an idle thread is pinged, so that the watchdog can tell that it is alive.
pub const PULSE_EVERY: Duration = Duration::from_secs(5);

/// A cluster with one voter need not wait for an election timeout: no other member can be elected.
pub(super) fn begin_first_election(replica: &mut Replica, options: &Options) -> Vec<Effect> {
    let mut effects = Vec::new();
    let voters = &replica.node().membership().voters;
    if voters.len() == 1 && voters.contains(&replica.node().id()) {
        let patience_max = 2 * options.ticks(options.election);
        for _ in 0..patience_max {
            if replica.node().role() != Role::Follower {
                break;
            }
            effects.extend(replica.handle(Event::Tick));
        }
    }
    effects
}

/// Returns whether `every` has elapsed since `last`, or there is no `last`.
fn is_due(last: Option<Instant>, every: Duration, now: Instant) -> bool {
    last.is_none_or(|at| now.saturating_duration_since(at) >= every)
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
        let figures = Figures {
            revision: store.revision(),
            compacted: store.compacted(),
            db_file_bytes: usage.file_bytes,
            db_used_bytes: usage.used_bytes,
            quota_bytes: options.quota_bytes,
            ..Figures::default()
        };
        let node = replica.node();
        let storage = StorageState {
            positions: Positions {
                replay_until: node.last().index.next(),
                serves_from: node.commit(),
                applied: store.applied().index,
                flushed: store.flushed().index,
                durable_told: Index(0),
            },
            quota: Quota::new(options.quota_bytes, usage.used_bytes, store.pending_bytes()),
            store_room: true,
            log_lacks_since: None,
            spared: BTreeSet::new(),
            compactor: options.auto_compaction.and_then(Compactor::new),
            revision_times: RevisionTimes::default(),
            transfers: Transfers::default(),
            is_whole_again: false,
            last_beat: now,
        };
        let peers = PeerState {
            members: node.membership().clone(),
            known_leader: None,
            gone: BTreeSet::new(),
            peer_table_is_old: true,
            published: Published::default(),
            connection_test: ConnectionTest::default(),
            reach_reports: ReachReports::default(),
            advice: Advice::new(now),
            leaving: None,
            started_at: now,
        };
        Core {
            identity: identity.clone(),
            options: options.clone(),
            member_table,
            accesses: Accesses::default(),
            watches: Watches::new(store.revision(), store.compacted()),
            leases,
            requests: Requests::default(),
            storage,
            peers,
            autopilot: Pilot::new(node.membership().voters.contains(&node.id())),
            alarms: AlarmState { active: store.alarms().collect(), ..AlarmState::default() },
            health: health::Health::default(),
            figures,
            inbox: Received::default(),
            outbox: Outbox::default(),
            replica,
        }
    }

    pub(super) fn is_idle(&self) -> bool {
        self.requests.waiting.is_empty() && self.requests.held_back.is_empty()
    }

    /// The id of this member.
    pub(crate) fn me(&self) -> NodeId {
        self.identity.member
    }

    pub(crate) fn own_row(&self) -> Option<&MemberRow> {
        self.member_table.row(self.me())
    }

    /// The membership according to the Raft log, including changes that are not committed yet.
    pub(crate) fn membership(&self) -> &Membership {
        self.replica.node().membership()
    }

    /// Is this the only member?
    pub(crate) fn is_alone(&self) -> bool {
        self.membership().members().eq([self.me()])
    }

    pub(super) fn has_others(&self) -> bool {
        self.membership().members().any(|id| id != self.me())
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

    pub(crate) fn turn(&mut self, ticked: bool, asked: Vec<Ask>) -> Result<(), Failure> {
        if ticked {
            self.tick();
        }
        self.hear_peers()?;
        self.leave_in_time()?;
        let mut reports = mem::take(&mut self.inbox.reports);
        for report in reports.drain(..) {
            self.report(report)?;
        }
        self.inbox.reports = reports;
        asked.into_iter().for_each(|ask| self.ask(ask));
        self.keep_leases();
        self.keep_watches();
        self.tell_durable();
        Ok(())
    }

    /// While the log is being replayed, returns the applied index and the index that must be applied before reads are
    /// served. Waiting ensures that the member never serves older data than it did before the restart.
    ///
    /// Returns `None` once replay is complete, or while the member is receiving a store, which replaces its data.
    pub(crate) fn replaying(&self) -> Option<(Index, Index)> {
        let is_behind = self.storage.positions.applied < self.storage.positions.serves_from
            && !self.replica.node().is_catching_up();
        is_behind.then_some((self.storage.positions.applied, self.storage.positions.serves_from))
    }

    fn leader_term(&self) -> Option<Term> {
        self.is_leader().then(|| self.replica.node().term())
    }

    /// When the next timer of leases or watches is due.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        let (lease, watch) = (self.leases.lessor.deadline(), self.watches.hub.deadline());
        lease.into_iter().chain(watch).min().map(|moment| self.leases.at(moment))
    }

    fn tick(&mut self) {
        let now = Instant::now();
        self.feed(Event::Corrupt(self.alarms.is_corrupt));
        self.feed(Event::Tick);
        while let Some(Ask::Propose(.., by) | Ask::ChangeMembers(.., by)) = self.requests.held_back.front()
            && now.saturating_duration_since(by.asked_at) >= self.options.request_timeout
        {
            refuse(self.requests.held_back.pop_front().expect("there is a front"));
        }
        if is_due(Some(self.storage.last_beat), PULSE_EVERY, now) {
            self.storage.last_beat = now;
            // A proposal to change an alarm may have been lost: allow another.
            self.alarms.is_asked = false;
            self.remind_of_old_storage(now);
            self.outbox.to_log.push(LogJob::Beat);
            self.outbox.to_store.push(StoreJob::Beat);
        }
        if self.storage.log_lacks_since.take_if(|since| now - *since >= FLUSH_HELPS).is_some() {
            self.feed(Event::LogRoom(false));
        }
        self.tend_alarms();
        self.tell_of_spared();
        self.check_health(now);
        self.compact_by_itself(now);
        self.date_revisions(now);
        self.run_autopilot(now);
        self.keep_cluster(now);
        self.end_connection_test(now);
        self.note_presence(now);
    }

    fn ask(&mut self, ask: Ask) {
        match ask {
            Ask::Propose(..) | Ask::ChangeMembers(..) if !self.storage.store_room => self.hold_back(ask),
            Ask::Propose(data, by) => {
                self.submit(Waiter::Proposal(by), |request| Event::Propose { request, data });
            }
            Ask::Read(query) if self.answers_alone() => self.outbox.to_store.push(StoreJob::Query(query)),
            Ask::Read(query) => self.submit(Waiter::Read(query), |request| Event::Read { request }),
            Ask::ReadAny(query) => self.outbox.to_store.push(StoreJob::Query(query)),
            Ask::Barrier(slot) if self.answers_alone() => slot.put(Ok(())),
            Ask::Barrier(slot) => self.submit(Waiter::Done(slot), |request| Event::Read { request }),
            Ask::ChangeMembers(change, info, by) => match self.misfit(change, &info) {
                Some(reason) => by.slot.put(Err(reason.into())),
                None => {
                    let event = |request| Event::ChangeMembers { request, change, info };
                    self.submit(Waiter::Proposal(by), event);
                }
            },
            Ask::TransferLeader(to, slot) => {
                self.submit(Waiter::Done(slot), |request| Event::TransferLeader { request, to });
            }
            Ask::Lease(command, slot) => self.propose_lease(command, Some(slot)),
            Ask::Store(job) => self.outbox.to_store.push(job),
            Ask::Say(message) => self.outbox.to_peers.push(message),
        }
    }

    /// Returns whether linearizable reads can skip Raft because this is the only member. Reads then need not wait for
    /// committed entries that cannot be applied while the disk is full.
    ///
    /// This is safe because a sole member has applied every acknowledged write. No other member could have acknowledged
    /// one, and once an entry of the current term is applied, so are all entries of earlier terms. A removed member may
    /// have acknowledged writes before its removal, so its row must be gone too, which happens when the removal is
    /// applied.
    fn answers_alone(&self) -> bool {
        let node = self.replica.node();
        self.is_alone()
            && !self.member_table.knows_others(self.me())
            && self.is_leader()
            && node.term_at(node.applied_index()) == Some(node.term())
    }

    /// Queues a write until a flush has reduced the pending changes.
    fn hold_back(&mut self, ask: Ask) {
        if self.requests.held_back.len() >= self.options.requests_max {
            refuse(ask);
        } else {
            self.requests.held_back.push_back(ask);
        }
    }

    /// Submits a request to the replica. The result goes to `waiter`.
    fn submit(&mut self, waiter: Waiter, event: impl FnOnce(RequestId) -> Event) {
        self.requests.last += 1;
        let request = RequestId(self.requests.last);
        self.requests.waiting.insert(request, waiter);
        self.feed(event(request));
    }

    pub(super) fn feed(&mut self, event: Event) {
        let effects = self.replica.handle(event);
        effects.into_iter().for_each(|effect| self.carry_out(effect));
        let leader = self.leader();
        if leader != self.peers.known_leader {
            self.peers.known_leader = leader;
            self.peers.peer_table_is_old = true;
            self.figures.leader_changes += u64::from(leader.is_some());
        }
    }

    fn report(&mut self, report: Report) -> Result<(), Failure> {
        match report {
            Report::Persisted { ticket, took } => {
                if let Some(took) = took {
                    self.requests.timings.last_sync = took;
                    self.peers.advice.sync(took);
                    self.health.record_sync(took);
                    self.figures.log_syncs.add(took);
                }
                self.feed(Event::Persisted(ticket));
            }
            Report::LogRoom(room) => self.set_log_room(room),
            Report::StoreRoom(room) => self.set_store_room(room),
            Report::DatabaseRoom(room) => self.set_database_room(room),
            Report::Applied(report) => self.applied(*report)?,
            Report::Scanned(scanned) => self.watches.scanned(scanned),
            Report::Transfer(done) => {
                self.storage.transfers.done(&done);
                self.feed(Event::Transfer(done));
            }
            Report::NoRoomForTransfer(what) => self.storage.transfers.stand_still(what),
            Report::Answered(answered) => answered.iter().for_each(|answered| answered.deliver()),
            Report::Flushed { index, usage, pending_bytes, took } => {
                self.storage.positions.flushed = index;
                took.into_iter().for_each(|took| self.figures.flushes.add(took));
                self.figures.db_file_bytes = usage.file_bytes;
                self.figures.db_used_bytes = usage.used_bytes;
                self.storage.quota.flushed(usage.used_bytes, pending_bytes);
                self.outbox.to_log.push(LogJob::Release(index));
            }
            Report::Failed(why) => return Err(Failure { why, is_lasting: false }),
        }
        Ok(())
    }

    /// The WAL reports low space before it has used up its segments. It can reuse a segment once the database has that
    /// segment's entries, and on a full disk this is the only way to make space for deletes. So this starts a flush,
    /// and proposals are rejected only if the flush does not help within `FLUSH_HELPS`.
    fn set_log_room(&mut self, room: bool) {
        if room {
            self.storage.log_lacks_since = None;
            self.feed(Event::LogRoom(true));
        } else {
            self.storage.log_lacks_since = Some(Instant::now());
            self.outbox.to_store.push(StoreJob::FlushAll);
        }
    }

    fn set_store_room(&mut self, room: bool) {
        self.storage.store_room = room;
        self.feed(Event::StoreRoom(room));
        while self.storage.store_room
            && let Some(ask) = self.requests.held_back.pop_front()
        {
            self.ask(ask);
        }
    }

    fn applied(&mut self, mut report: AppliedReport) -> Result<(), Failure> {
        let figures = &mut self.figures;
        (figures.revision, figures.compacted) = (report.revision, report.compacted);
        figures.proposals_applied += report.entries;
        figures.slow_applies += u64::from(report.took >= self.options.slow_request);
        self.storage.quota.applied(report.pending_bytes);
        let may_have_gone = report.alarms.is_some() || report.members.is_some();
        self.heed_alarms(&mut report);
        if let Some(members) = report.members {
            let users = self.member_table.users.clone();
            self.member_table.update(&members);
            tell_of_root(&users, &self.member_table.users);
            self.member_table_changed()?;
        }
        if may_have_gone {
            self.tend_alarms();
        }
        if let Some(leases) = report.leases_anew {
            self.leases.restore(leases);
        }
        if let Some(accesses) = report.accesses {
            self.take_accesses(accesses);
        }
        for (entry, hash, revision) in report.compactions {
            self.compacted(DigestOf::Applied(entry), hash, revision);
        }
        self.storage.positions.applied = report.index;
        self.requests.timings.applied = Some((report.handed_at, report.took));
        self.watches.applied(report.news, report.revision, report.compacted);
        self.leases.applied(&report.leases);
        self.requests.pin = report.pin.map(Rc::new);
        self.feed(Event::Applied { index: report.index, outcomes: report.outcomes });
        self.requests.pin = None;
        Ok(())
    }

    pub(crate) fn take_accesses(&mut self, stored: Vec<StoredAccess>) {
        let ours = [self.identity.cluster, ClusterId(self.member_table.cluster.follows)];
        self.accesses.update(stored, ours);
    }

    /// The final jobs for the WAL thread at shutdown.
    pub(super) fn end_log(&mut self) -> Vec<LogJob> {
        let mark = self.replica.end();
        mark.into_iter().for_each(|effect| self.carry_out(effect));
        mem::take(&mut self.outbox.to_log)
    }

    pub(super) fn carry_out(&mut self, effect: Effect) {
        match effect {
            Effect::Send(message) => self.outbox.to_peers.push(message),
            Effect::Append(append) => {
                self.note_demotion(&append);
                let members = self.replica.node().membership();
                if *members != self.peers.members {
                    self.peers.peer_table_is_old = true;
                    self.peers.members.clone_from(members);
                    self.accesses.wake();
                    self.outbox.to_log.push(LogJob::Members(members.clone()));
                }
                append.entries.iter().for_each(|entry| self.member_table.appended(entry));
                self.outbox.to_log.push(LogJob::Append(append));
            }
            Effect::Apply(entries) => {
                let durable = self.replica.node().durable();
                self.storage.positions.durable_told = durable;
                self.outbox.to_store.push(StoreJob::Apply { entries, durable, handed_at: Instant::now() });
            }
            Effect::Transfer(job) => {
                self.storage.transfers.begins(&job, self.figures.revision);
                self.outbox.to_store.push(StoreJob::Transfer(job));
            }
            Effect::Answer { request, answer } => self.answer(request, answer),
            Effect::Tell(notice) => self.tell(notice),
        }
    }

    /// Tells the store thread how far the WAL is durable. The store flushes only entries that this board's WAL has.
    fn tell_durable(&mut self) {
        let durable = self.replica.node().durable();
        if durable != self.storage.positions.durable_told {
            self.storage.positions.durable_told = durable;
            self.outbox.to_store.push(StoreJob::Durable(durable));
        }
    }

    fn answer(&mut self, request: RequestId, answer: Answer) {
        let waiter = self.requests.waiting.remove(&request);
        match waiter.unwrap_or_else(|| panic!("{request:?} is answered twice, with {answer:?}")) {
            Waiter::Proposal(by) => {
                self.name_if_slow(by.what, by.asked_at);
                let result = self.result_of(answer);
                self.figures.proposals_failed += u64::from(result.is_err());
                by.slot.put(result);
            }
            Waiter::Read(query) => match answer {
                Answer::ReadAt(_) => self.outbox.to_store.push(StoreJob::Query(query)),
                answer => query.refuse(error_of(answer)),
            },
            Waiter::Lease(command, slot) => self.answer_lease(&command, slot, answer),
            Waiter::Lead => {
                let term = self.leader_term();
                self.leases.serves(matches!(answer, Answer::ReadAt(_)), term);
            }
            Waiter::Autopilot(step, why) => self.answer_step(step, &why, &answer),
            Waiter::Done(slot) => slot.put(match answer {
                Answer::ReadAt(_) | Answer::Accepted => Ok(()),
                answer => Err(error_of(answer)),
            }),
        }
    }

    fn result_of(&self, answer: Answer) -> Result<Applied, Error> {
        match answer {
            Answer::Applied(Outcome::Refused(error)) => Err(error),
            Answer::Applied(outcome) => {
                let pin = names_places(&outcome).and(self.requests.pin.clone());
                Ok(Applied { outcome, _pin: pin })
            }
            answer => Err(error_of(answer)),
        }
    }

    /// Counts the request if it was slow. Returns `Some` if it should be logged, which is subject to a rate limit.
    pub(crate) fn is_to_be_named(&mut self, took: Duration) -> Option<LeftOut> {
        if took < self.options.slow_request {
            return None;
        }
        self.figures.slow_requests += 1;
        self.requests.timings.log.may(Instant::now())
    }

    fn name_if_slow(&mut self, what: &'static str, asked_at: Instant) {
        let took = asked_at.elapsed();
        let Some(left_out) = self.is_to_be_named(took) else { return };
        let Timings { applied, last_sync, .. } = self.requests.timings;
        let parts = match applied.and_then(|(at, apply)| Some((at.checked_duration_since(asked_at)?, apply)))
        {
            None => ", in which nothing was committed".to_owned(),
            Some((to_commit, apply)) => format!(
                ": to be committed {} ms (last sync {} ms), to be applied {} ms",
                to_commit.as_millis(),
                last_sync.as_millis(),
                apply.as_millis()
            ),
        };
        log::warn!("slow request: {what} took {} ms{parts}{left_out}", took.as_millis());
    }

    pub(crate) fn figures(&self) -> Figures {
        let (node, hub) = (self.replica.node(), &self.watches.hub);
        Figures {
            watchers: hub.watchers() as u64,
            slow_watchers: hub.slow_watchers() as u64,
            watch_streams: hub.streams() as u64,
            pending_events: hub.held_events() as u64,
            has_leader: node.leader().is_some(),
            is_leader: self.is_leader(),
            proposals_committed: node.commit().0,
            proposals_pending: (self.requests.waiting.len() + self.requests.held_back.len()) as u64,
            pending_bytes: self.storage.quota.pending_bytes(),
            ..self.figures.clone()
        }
    }
}

fn refuse(ask: Ask) {
    if let Ask::Propose(.., by) | Ask::ChangeMembers(.., by) = ask {
        by.slot.put(Err(Error::TooManyRequests));
    }
}

/// Logs a change of root's password. Every board logs it, so that it cannot go unnoticed.
fn tell_of_root(before: &AuthState, now: &AuthState) {
    let password = |state: &AuthState| state.users.get(ROOT).map(|user| user.password.clone());
    if password(before).is_some_and(|old| password(now).is_some_and(|new| new != old)) {
        log::warn!("the password of the user root was changed");
    }
}

fn error_of(answer: Answer) -> Error {
    match answer {
        Answer::Refused(error) | Answer::Unknown(error) => error,
        answer => unreachable!("not an answer to this request: {answer:?}"),
    }
}

/// The name of a command in log messages.
pub(crate) fn what_is(command: &Command) -> &'static str {
    match command {
        Command::Put(_) => "put",
        Command::DeleteRange(_) => "delete",
        Command::Txn(_) => "transaction",
        Command::Compact { .. } => "compaction",
        Command::LeaseGrant { .. } => "lease grant",
        Command::LeaseRevoke { .. } => "lease revoke",
        Command::LeaseCheckpoint { .. } => "lease checkpoint",
        Command::Alarm(_) => "alarm",
        Command::Publish { .. } => "publishing of a member",
        Command::UpdateMember { .. } => "member update",
        Command::UpdateCluster(_) => "cluster update",
        Command::Identify { .. } => "identifying of a member",
        Command::Autopilot(_) => "autopilot",
        Command::Amend { .. } => "amendment of members",
        Command::Auth(_) => "change of users",
        #[cfg(feature = "testing")]
        Command::Probe => "probe",
    }
}
