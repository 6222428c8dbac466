//! The engine's state, and the work of one turn of the event loop. It feeds events to the
//! replica, queues the replica's effects for the threads, and delivers its results to the waiting
//! requests.
//!
//! This file is the outline of a turn. `requests` tracks the requests in progress, `storage`
//! handles the threads' reports, and `peers` the events from peers. The other files hold the work
//! that no request triggers.
//!
//! The *replica* is the Raft state machine, and does no I/O. The WAL thread writes its log, and the
//! store thread applies its committed entries. A *tick* is Raft's unit of time: one heartbeat
//! interval.

mod admission;
mod alarm_conditions;
mod alarms;
pub(crate) mod autopilot;
mod background;
mod ca_key;
mod conflict;
mod connectivity;
mod eviction;
mod failure;
mod formation;
mod hung_disk;
mod link_conditions;
mod link_handover;
mod link_reports;
pub(super) mod names;
mod peers;
mod progress;
mod publish;
mod quota_conditions;
mod quotas;
mod recheck;
mod repair;
mod requests;
mod role_reasons;
mod slow_requests;
mod stages;
mod storage;
#[cfg(test)]
mod tests;
mod timeouts;
pub(crate) mod trace;
mod trace_progress;
mod trace_read;
mod trace_timeline;
mod trace_write;

use std::collections::{BTreeMap, VecDeque};
use std::mem;
use std::time::{Duration, Instant};

use solder_base::types::{ClusterId, Entry, MemberRow, Membership, NodeId, Term};
use solder_mvcc::store::Store;
use solder_peer::PeerEvent;
use solder_raft::{Notice, Role};
use solder_replica::{Append, Effect, Event, PeerMessage, Replica};

use self::alarms::AlarmState;
use self::autopilot::AutopilotState;
use self::conflict::ConflictState;
pub(crate) use self::conflict::Difference;
pub(super) use self::names::command_name;
use self::peers::PeerState;
use self::requests::{RequestWaiter, Requests};
use self::stages::Stage;
use self::storage::{LogProgress, StorageState};
use super::leases::Leases;
use super::member_table::MemberTable;
use super::metrics::MemberMetrics;
use super::watches::Watches;
use super::{EngineEvent, EngineRequest, FatalError};
use crate::board::identity::Identity;
use crate::board::options::Options;
use crate::threads::flush_scheduler::is_bulk_write;
use crate::threads::reports::ThreadReport;
use crate::threads::store_thread::StoreJob;
use crate::threads::wal_thread::WalJob;

/// The state that changes from turn to turn.
pub(super) struct EngineState {
    pub(super) replica: Replica,
    identity: Identity,
    /// The options, updated with the current name, client URLs and timeouts.
    pub(super) options: Options,
    pub(super) member_table: MemberTable,
    /// Maps the Unix time of a role change to the true time, if the clock was wrong back then.
    pub(super) role_time_corrections: BTreeMap<u64, u64>,
    pub(super) watches: Watches,
    pub(super) leases: Leases,
    requests: Requests,
    pub(super) storage: StorageState,
    peers: PeerState,
    autopilot: AutopilotState,
    pub(super) alarms: AlarmState,
    pub(super) conflict: ConflictState,
    pub(super) metrics: MemberMetrics,
    pub(super) inbox: EngineInput,
    pub(super) outbox: Outbox,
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
    pub(super) events: VecDeque<EngineEvent>,
}

/// How often an idle thread is pinged, so that the watchdog can tell that it is alive.
pub const PING_INTERVAL: Duration = Duration::from_secs(5);

/// A cluster of one member need not wait for an election timeout: no other member can be elected.
pub(super) fn begin_first_election(replica: &mut Replica, options: &Options) -> Vec<Effect> {
    // With learners, the only voter must really wait, because their handshakes can reveal that its
    // storage was rolled back. It campaigns when they have arrived.
    let membership = replica.node().membership();
    let is_only_member =
        membership.voters.contains(&replica.node().id()) && membership.members().count() == 1;
    if !is_only_member {
        return Vec::new();
    }

    // Advance Raft's clock until the randomized election timeout has expired.
    let ticks_max = 2 * options.ticks(options.timing.election);
    let mut effects = Vec::new();
    for _ in 0..ticks_max {
        if replica.node().role() != Role::Follower {
            break;
        }
        effects.extend(replica.handle(Event::Tick));
    }
    effects
}

/// Returns whether `interval` has elapsed since `last`, or `last` is `None`.
fn is_due(last: Option<Instant>, interval: Duration, now: Instant) -> bool {
    last.is_none_or(|at| now.saturating_duration_since(at) >= interval)
}

impl EngineState {
    pub(super) fn new(
        replica: Replica,
        store: &Store,
        member_table: MemberTable,
        leases: Leases,
        identity: &Identity,
        options: &Options,
    ) -> EngineState {
        let usage = store.usage();
        let now = Instant::now();
        let metrics = MemberMetrics {
            revision: store.revision(),
            compacted: store.compacted(),
            db_file_bytes: usage.file_bytes,
            db_used_bytes: usage.used_bytes,
            quota_bytes: options.storage.quota_bytes,
            ..MemberMetrics::default()
        };
        let node = replica.node();

        EngineState {
            identity: identity.clone(),
            options: options.clone(),
            member_table,
            role_time_corrections: BTreeMap::new(),
            watches: Watches::new(store.revision(), store.compacted()),
            leases,
            requests: Requests::default(),
            storage: StorageState::new(node, store, now),
            peers: PeerState::new(node.membership().clone(), now),
            autopilot: AutopilotState::new(node.membership().voters.contains(&node.id())),
            alarms: AlarmState::new(store.alarms().collect()),
            conflict: ConflictState::new(store, &options.data_dir, now),
            metrics,
            inbox: EngineInput::default(),
            outbox: Outbox::default(),
            replica,
        }
    }

    /// Returns whether no requests are in progress.
    pub(super) fn is_idle(&self) -> bool {
        self.requests.waiting.is_empty() && self.requests.deferred.is_empty()
    }

    /// The id of this member.
    pub(crate) fn id(&self) -> NodeId {
        self.identity.member
    }

    /// The IDs of this cluster and of the cluster that it was restored from (0 if there is none).
    pub(super) fn own_cluster_ids(&self) -> [ClusterId; 2] {
        [self.identity.cluster, ClusterId(self.member_table.cluster.follows)]
    }

    pub(crate) fn own_row(&self) -> Option<&MemberRow> {
        self.member_table.row(self.id())
    }

    /// The membership according to the Raft log, including changes that are not committed yet.
    pub(crate) fn membership(&self) -> &Membership {
        self.replica.node().membership()
    }

    /// Returns whether this is the only member.
    pub(crate) fn is_alone(&self) -> bool {
        self.membership().members().eq([self.id()])
    }

    pub(super) fn has_others(&self) -> bool {
        self.membership().members().any(|id| id != self.id())
    }

    pub(crate) fn voters(&self) -> Vec<NodeId> {
        self.membership().voters.iter().copied().collect()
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

    /// Returns whether `id` is this member, or responds to this member as the leader.
    fn is_online(&self, id: NodeId) -> bool {
        id == self.id() || self.replica.node().is_responsive(id)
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

        // The vector is put back so that its allocation is reused.
        let mut reports = mem::take(&mut self.inbox.reports);
        for report in reports.drain(..) {
            self.handle_report(report)?;
        }
        self.inbox.reports = reports;

        for request in requests {
            self.handle_request(request);
        }

        self.drive_leases();
        self.drive_watches();
        self.step_batched_proposals();
        self.send_durable_index();
        Ok(())
    }

    /// The current term, if this member is the leader.
    fn leader_term(&self) -> Option<Term> {
        if self.is_leader() { Some(self.replica.node().term()) } else { None }
    }

    /// When the next timer of leases or watches is due.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        let deadlines = [self.leases.lessor.deadline(), self.watches.hub.deadline()];
        let earliest = deadlines.into_iter().flatten().min()?;
        Some(self.leases.to_instant(earliest))
    }

    /// Advances Raft's clock, rejects deferred writes that have timed out, and runs the periodic
    /// checks.
    fn tick(&mut self) {
        let now = Instant::now();

        self.resume_delayed_repair(now);
        self.request_due_recheck(now);
        self.step(Event::Tick);
        self.expire_deferred(now);
        self.update_conflict(now);

        if is_due(Some(self.storage.last_ping), PING_INTERVAL, now) {
            self.storage.last_ping = now;
            // A proposal to change an alarm may have been lost: allow another.
            self.alarms.is_proposed = false;
            self.outbox.to_wal.push(WalJob::Ping);
            self.outbox.to_store.push(StoreJob::Ping);
        }

        self.check_wal_space(now);
        self.maybe_flush_compaction();

        self.maybe_propose_alarm();
        self.record_revision_time(now);
        self.run_autopilot(now);
        self.publish_updates(now);
        self.end_connection_test(now);
        self.record_online(now);
        self.outbox.events.push_back(EngineEvent::Tick(now));
    }

    /// Feeds one event to the replica, and executes its effects.
    ///
    /// A proposal waits until the next other event or the end of the turn, so that consecutive
    /// proposals are replicated together. The order of events does not change.
    pub(super) fn step(&mut self, event: Event) {
        if !self.may_step(&event) {
            return;
        }
        if event.is_proposal() {
            self.requests.batched_proposals.push(event);
            return;
        }
        self.step_batched_proposals();

        let stage = Stage::ended_by(&event);
        let effects = self.replica.handle(event);
        self.finish_step(stage, effects);
    }

    fn step_batched_proposals(&mut self) {
        let proposals = mem::take(&mut self.requests.batched_proposals);
        let Some(last) = proposals.last() else { return };

        let stage = Stage::ended_by(last);
        let effects = self.replica.handle_proposals(proposals);
        self.finish_step(stage, effects);
    }

    /// Executes the effects of an event, and records a change of leader. Slow request warnings and
    /// traces attribute waiting time to `stage`, which the event has ended.
    fn finish_step(&mut self, stage: Stage, effects: Vec<Effect>) {
        self.requests.timings.event_stage = stage;

        for trace in &self.requests.traces {
            trace.borrow_mut().observe(self, &effects, stage);
        }
        for effect in effects {
            self.execute(effect);
        }

        self.record_leader_change();
    }

    fn record_leader_change(&mut self) {
        let leader = self.leader();
        if leader == self.peers.known_leader {
            return;
        }

        self.peers.known_leader = leader;
        self.peers.table_dirty = true;
        self.requests.timings.record_resumed(Stage::Election);
        if leader.is_some() {
            self.metrics.leader_changes += 1;
        }
    }

    /// The final jobs for the WAL thread at shutdown.
    pub(super) fn final_wal_jobs(&mut self) -> Vec<WalJob> {
        // The replica may have a commit index to record.
        if let Some(effect) = self.replica.shutdown() {
            self.execute(effect);
        }
        mem::take(&mut self.outbox.to_wal)
    }

    pub(super) fn execute(&mut self, effect: Effect) {
        if !self.may_execute(&effect) {
            return;
        }

        match effect {
            Effect::Send(message) => self.outbox.to_peers.push(message),
            Effect::Append(append) => self.queue_append(append),
            Effect::Apply(entries) => self.queue_apply(entries),
            Effect::Transfer(job) => {
                self.storage.transfers.on_job(&job, self.metrics.revision);
                self.outbox.to_store.push(StoreJob::Transfer(job));
            }
            Effect::Respond { request, answer } => self.complete_request(request, answer),
            Effect::Notify(notice) => {
                // This disk had lost acknowledged entries, and the leader has now sent them again.
                if matches!(notice, Notice::StorageIsWhole { .. }) {
                    self.storage.rollback_repaired = true;
                    self.outbox.to_wal.push(WalJob::Recovered);
                }
                self.outbox.events.push_back(EngineEvent::Notice(notice));
            }
        }
    }

    /// Queues entries for the WAL. A membership change takes effect as soon as it is appended.
    fn queue_append(&mut self, append: Append) {
        self.record_demotion(&append);

        let members = self.replica.node().membership();
        if *members != self.peers.members {
            self.peers.table_dirty = true;
            self.peers.members.clone_from(members);
            self.outbox.events.push_back(EngineEvent::MembersChanged);
            self.outbox.to_wal.push(WalJob::Members(members.clone()));
        }

        for entry in &append.entries {
            self.member_table.on_appended(entry);
            if !is_bulk_write(entry) {
                self.storage.small_entries += 1;
            }
        }
        self.outbox.to_wal.push(WalJob::Append(append));
    }

    /// Queues committed entries for the store.
    fn queue_apply(&mut self, entries: Vec<Entry>) {
        self.requests.timings.commit_stage = self.requests.timings.event_stage;

        let durable = self.replica.node().durable();
        self.storage.progress.durable_sent = durable;
        if let Some(last) = entries.last() {
            self.storage.progress.apply_sent = last.index();
        }
        self.outbox.to_store.push(StoreJob::Apply { entries, durable, queued_at: Instant::now() });
    }

    pub(crate) fn metrics(&self) -> MemberMetrics {
        let node = self.replica.node();
        let hub = &self.watches.hub;

        MemberMetrics {
            watchers: hub.watchers() as u64,
            slow_watchers: hub.slow_watchers() as u64,
            watch_streams: hub.streams() as u64,
            pending_events: hub.held_events() as u64,
            has_leader: node.leader().is_some(),
            is_leader: self.is_leader(),
            is_catching_up: node.is_catching_up(),
            proposals_committed: node.commit().0,
            proposals_pending: (self.requests.waiting.len() + self.requests.deferred.len()) as u64,
            pending_bytes: self.storage.quota.usage.pending_bytes(),
            ..self.metrics.clone()
        }
    }
}
