//! The engine's state, and the work of one turn of the event loop. It feeds events to the
//! replica, queues the replica's effects for the threads, and delivers its results to the waiting
//! requests.
//!
//! This file is the outline of a turn. `requests` tracks the requests in progress, `storage`
//! handles the threads' reports, and `peers` the events from peers. `background` drives leases and
//! watches, `failure` stops a member whose storage is unusable, and `policies` performs what the
//! policies decide.
//!
//! The *replica* is the Raft state machine, and does no I/O. The WAL thread writes its log, and the
//! store thread applies its committed entries. A *tick* is Raft's unit of time: one heartbeat
//! interval.

mod background;
mod failure;
mod peers;
mod policies;
mod requests;
mod storage;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::mem;
use std::rc::Rc;
use std::time::{Duration, Instant};

use solder_base::types::{Entry, Revision};
use solder_mvcc::store::Store;
use solder_peer::PeerEvent;
use solder_raft::{Notice, Role};
use solder_replica::{Append, Effect, Event, PeerMessage, Replica};

use self::peers::PeerState;
use self::requests::{RequestWaiter, Requests};
pub(super) use self::storage::{LogProgress, StorageState};
use super::leases::Leases;
use super::member_table::MemberTable;
use super::metrics::MemberMetrics;
use super::policy::Policies;
use super::policy::quotas::PeerLimits;
use super::policy::traces::Stage;
use super::watches::Watches;
use super::{EngineEvent, EngineRequest, FatalError, View};
use crate::board::identity::Identity;
use crate::board::options::{Options, TimingOptions};
use crate::threads::flush_scheduler::is_bulk_write;
use crate::threads::reports::ThreadReport;
use crate::threads::store_thread::StoreJob;
use crate::threads::wal_thread::WalJob;

/// The state that changes from turn to turn.
pub(super) struct EngineState {
    pub(super) view: View,
    pub(super) policies: Policies,
    pub(super) watches: Watches,
    pub(super) leases: Leases,
    requests: Requests,
    peers: PeerState,
    /// The counters. `EngineState::metrics` adds the current measurements.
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
    /// The compaction at which the members' checksums are to be compared.
    pub(super) next_comparison: Option<Revision>,
    /// This board's storage had lost acknowledged writes and has now caught up. The event loop must
    /// then reset the list of recent process starts in `member.toml`, by which peers detect such a
    /// loss.
    pub(super) rollback_repaired: bool,
}

/// How often an idle thread is pinged, so that the watchdog can tell that it is alive.
pub const PING_INTERVAL: Duration = Duration::from_secs(5);

/// A cluster of one member need not wait for an election timeout: no other member can be elected.
pub(super) fn begin_first_election(replica: &mut Replica, timing: &TimingOptions) -> Vec<Effect> {
    // With learners, the only voter must really wait, because their handshakes can reveal that its
    // storage was rolled back. It campaigns when they have arrived.
    let membership = replica.node().membership();
    let is_only_member =
        membership.voters.contains(&replica.node().id()) && membership.members().count() == 1;
    if !is_only_member {
        return Vec::new();
    }

    // Advance Raft's clock until the randomized election timeout has expired.
    let ticks_max = 2 * timing.ticks(timing.election);
    let mut effects = Vec::new();
    for _ in 0..ticks_max {
        if replica.node().role() != Role::Follower {
            break;
        }
        effects.extend(replica.handle(Event::Tick));
    }
    effects
}

impl EngineState {
    pub(super) fn new(
        replica: Replica,
        store: &Store,
        member_table: MemberTable,
        leases: Leases,
        identity: Identity,
        options: Rc<Options>,
    ) -> EngineState {
        let now = Instant::now();
        let view = View {
            storage: StorageState::new(replica.node(), store, now),
            replica,
            identity,
            timing: options.timing,
            options,
            member_table,
            role_time_corrections: BTreeMap::new(),
            exited: BTreeSet::new(),
            peer_limits: PeerLimits::default(),
            started_at: now,
        };

        let members = view.membership().clone();
        EngineState {
            policies: Policies::new(&view, store, now),
            watches: Watches::new(store.revision(), store.compacted()),
            leases,
            requests: Requests::default(),
            peers: PeerState { members, known_leader: None, table_dirty: true },
            metrics: MemberMetrics::default(),
            inbox: EngineInput::default(),
            outbox: Outbox::default(),
            view,
        }
    }

    /// Returns whether no requests are in progress.
    pub(super) fn is_idle(&self) -> bool {
        self.requests.waiting.is_empty() && self.requests.deferred.is_empty()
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
        self.policies.eviction.exit_if_removed()?;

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

        self.continue_repair(now);
        self.step(Event::Tick);
        self.expire_deferred(now);
        self.policies.conflicts.on_tick(&self.view, now);

        if now.saturating_duration_since(self.view.storage.last_ping) >= PING_INTERVAL {
            self.view.storage.last_ping = now;
            self.policies.alarms.allow_retry();
            self.outbox.to_wal.push(WalJob::Ping);
            self.outbox.to_store.push(StoreJob::Ping);
        }
        self.check_wal_space(now);

        self.tick_policies(now);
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
        let effects = self.view.replica.handle(event);
        self.finish_step(stage, effects);
    }

    fn step_batched_proposals(&mut self) {
        let proposals = mem::take(&mut self.requests.batched_proposals);
        let Some(last) = proposals.last() else { return };

        let stage = Stage::ended_by(last);
        let effects = self.view.replica.handle_proposals(proposals);
        self.finish_step(stage, effects);
    }

    /// Executes the effects of an event, and records a change of leader. Traces attribute waiting
    /// time to `stage`, which the event has ended.
    fn finish_step(&mut self, stage: Stage, effects: Vec<Effect>) {
        self.policies.traces.observe(&self.view, &effects, stage);
        for effect in effects {
            self.execute(effect);
        }

        self.record_leader_change();
    }

    fn record_leader_change(&mut self) {
        let leader = self.view.leader();
        if leader == self.peers.known_leader {
            return;
        }

        self.peers.known_leader = leader;
        self.peers.table_dirty = true;
        if leader.is_some() {
            self.metrics.leader_changes += 1;
        }
    }

    /// The final jobs for the WAL thread at shutdown.
    pub(super) fn final_wal_jobs(&mut self) -> Vec<WalJob> {
        // The replica may have a commit index to record.
        if let Some(effect) = self.view.replica.shutdown() {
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
                self.policies.transfers.on_job(&job, self.view.storage.revision);
                self.outbox.to_store.push(StoreJob::Transfer(job));
            }
            Effect::Respond { request, answer } => self.complete_request(request, answer),
            Effect::Notify(notice) => {
                // This disk had lost acknowledged entries, and the leader has now sent them again.
                if matches!(notice, Notice::Recovered { .. }) {
                    self.outbox.rollback_repaired = true;
                    self.outbox.to_wal.push(WalJob::Recovered);
                }
                self.outbox.events.push_back(EngineEvent::Notice(notice));
            }
        }
    }

    /// Queues entries for the WAL. A membership change takes effect as soon as it is appended.
    fn queue_append(&mut self, append: Append) {
        self.policies.demotion.on_append(&self.view, &append);

        let members = self.view.node().membership();
        if *members != self.peers.members {
            self.peers.table_dirty = true;
            self.peers.members.clone_from(members);
            self.outbox.events.push_back(EngineEvent::MembersChanged);
            self.outbox.to_wal.push(WalJob::Members(members.clone()));
        }

        for entry in &append.entries {
            self.view.member_table.on_appended(entry);
            if !is_bulk_write(entry) {
                self.view.storage.small_entries += 1;
            }
        }
        self.outbox.to_wal.push(WalJob::Append(append));
    }

    /// Queues committed entries for the store.
    fn queue_apply(&mut self, entries: Vec<Entry>) {
        let durable = self.view.node().durable();
        self.view.storage.progress.durable_sent = durable;
        if let Some(last) = entries.last() {
            self.view.storage.progress.apply_sent = last.index();
        }
        self.outbox.to_store.push(StoreJob::Apply { entries, durable });
    }

    pub(crate) fn metrics(&self) -> MemberMetrics {
        let node = self.view.node();
        let hub = &self.watches.hub;
        let size = self.view.storage.usage.size();

        MemberMetrics {
            watchers: hub.watchers() as u64,
            slow_watchers: hub.slow_watchers() as u64,
            watch_streams: hub.streams() as u64,
            pending_events: hub.held_events() as u64,
            has_leader: node.leader().is_some(),
            is_leader: self.view.is_leader(),
            is_catching_up: node.is_catching_up(),
            proposals_committed: node.commit().0,
            proposals_pending: (self.requests.waiting.len() + self.requests.deferred.len()) as u64,
            db_file_bytes: size.database.file_bytes,
            db_used_bytes: size.database.used_bytes,
            pending_bytes: size.pending_bytes,
            quota_bytes: self.view.options.storage.quota_bytes,
            slow_requests: self.policies.slow_requests.count(),
            revision: self.view.storage.revision,
            compacted: self.view.storage.compacted,
            ..self.metrics.clone()
        }
    }
}
