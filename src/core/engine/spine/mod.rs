//! The engine's state, and the work of one *turn*. A turn handles everything that has arrived since
//! the previous turn. Many concurrent requests therefore share one WAL sync and one store step.
//!
//! This file is the outline of a turn. `requests` tracks the requests in progress, `storage`
//! handles the workers' reports, and `peers` the events from peers. `background` drives leases and
//! watches, `failure` stops a member whose storage is unusable, `policies` performs what the
//! policies decide, and `controls` has what callers may do between two turns.
//!
//! The WAL worker writes the replica's log, and the store worker applies its committed entries. A
//! *tick* is Raft's unit of time: one heartbeat interval.

mod background;
mod controls;
mod failure;
mod invariants;
mod peers;
mod policies;
mod requests;
mod storage;
#[cfg(test)]
pub(crate) mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::rc::Rc;
use std::time::{Duration, Instant};

use fastrand::Rng;
use solder_base::types::{Entry, HAS_TEST_HOOKS, Payload};
use solder_peer::PeerEvent;
use solder_raft::{Notice, Role};
use solder_replica::{Append, Effect, Event, PeerMessage, Replica};

use self::invariants::IdlePromise;
use self::peers::PeerState;
use self::requests::{RequestWaiter, Requests};
pub(crate) use self::storage::{LogProgress, StorageState};
use crate::boot::LoadedMember;
use crate::clock::TickClock;
use crate::leases::Leases;
use crate::options::{Options, TimingOptions};
use crate::policy::Policies;
use crate::policy::quotas::PeerLimits;
use crate::policy::traces::Stage;
use crate::storage::flush_scheduler::is_bulk_write;
use crate::storage::store_worker::{self, RepairStage, StoreJob, StoreWorker};
use crate::storage::wal_worker::WalJob;
use crate::view::View;
use crate::{
    EngineEvent, FatalError, Inputs, MemberMetrics, Members, Observations, Outputs, Watches,
};

/// One member of a cluster.
pub struct Engine {
    pub(crate) view: View,
    pub(crate) policies: Policies,
    pub(crate) watches: Watches,
    pub(crate) leases: Leases,
    pub(crate) requests: Requests,
    peers: PeerState,
    /// The counters. `Engine::metrics` adds the current measurements.
    pub(crate) metrics: MemberMetrics,
    timers: Timers,
    outputs: Outputs,
}

/// Decides when the next turn is due.
struct Timers {
    ticks: TickClock,
    /// The state may have changed since the last tick, so the next tick must not be delayed.
    needs_tick: bool,
    /// The next lease expiry or watch progress notification, as of the previous turn.
    deadline: Option<Instant>,
    wake_at: Instant,
}

/// How often an idle thread is pinged, so that the watchdog can tell that it is alive.
pub const PING_INTERVAL: Duration = Duration::from_secs(5);

/// A cluster of one member need not wait for an election timeout: no other member can be elected.
fn begin_first_election(replica: &mut Replica, timing: &TimingOptions) -> Vec<Effect> {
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

impl Engine {
    /// Returns the engine, and the worker for its store jobs. The first turn is due immediately.
    pub fn start(
        options: Options,
        loaded: LoadedMember,
        rng: Rng,
        now: Instant,
    ) -> (Engine, StoreWorker) {
        let LoadedMember { mut replica, store, member_table, access, repairs, .. } = loaded;
        let mut effects = replica.start();
        effects.extend(begin_first_election(&mut replica, &options.timing));

        let options = Rc::new(options);
        let members = Members {
            options: options.clone(),
            membership: Rc::new(replica.node().membership().clone()),
            member_table: Rc::new(member_table),
            role_time_corrections: BTreeMap::new(),
        };
        let view = View {
            now,
            started_at: now,
            storage: StorageState::new(replica.node(), &store, now),
            replica,
            members: Rc::new(members),
            timing: options.timing,
            exited: BTreeSet::new(),
            peer_limits: PeerLimits::default(),
        };
        let ticks = TickClock::new(now + options.timing.heartbeat);
        let mut engine = Engine {
            policies: Policies::new(&view, &store, loaded.conflicts, rng),
            watches: Watches::new(store.revision(), store.compacted()),
            leases: Leases::new(options.limits.lease, options.timing.election),
            requests: Requests::default(),
            peers: PeerState { log_end: view.node().last(), known_leader: None, table_dirty: true },
            metrics: MemberMetrics::default(),
            timers: Timers { ticks, needs_tick: true, deadline: None, wake_at: now },
            outputs: Outputs::default(),
            view,
        };

        if let Some(failure) = loaded.failure {
            engine.halt(failure);
        } else if RepairStage::at_start(&store, &repairs) != RepairStage::Intact {
            engine.on_damaged_at_start(loaded.crashed_rechecks);
        }

        // The stored state takes effect as if it had just been applied.
        engine.leases.restore(loaded.leases);
        engine.update_access_rows(loaded.tokens);
        engine.member_table_changed().expect("the feature level was checked at startup");
        engine.policies.alarms.on_start(&engine.view);
        for effect in effects {
            engine.execute(effect);
        }

        let store_options = store_worker::Options {
            origin: options.ids.member,
            starts_halted: engine.view.has_storage_failed(),
            replay_until: engine.view.storage.progress.replay_until,
            chunk_bytes: options.replication.transfer_chunk_bytes,
            flush_interval: options.storage.flush_interval,
            pending_bytes_max: options.storage.store.pending_bytes_max,
            auto_repair: options.auto_repair,
            repairs,
        };
        (engine, StoreWorker::new(store, access, store_options, loaded.host, loaded.inbox))
    }

    /// Handles the inputs. `now` must never go back.
    pub fn turn(&mut self, now: Instant, inputs: &mut Inputs) -> &mut Outputs {
        self.advance(now);
        if let Err(error) = self.handle_inputs(inputs) {
            self.outputs.exit = Some(error);
            return &mut self.outputs;
        }

        self.drive_leases();
        self.drive_watches();
        self.check_own_quota();
        while !self.requests.batched_proposals.is_empty() {
            self.step_batched_proposals();
        }
        self.send_durable_index();
        self.update_peer_table();
        self.plan_wake();

        self.outputs.is_halted = self.view.has_storage_failed();
        if self.outputs.is_halted {
            self.outputs.to_wal.clear();
            self.outputs.to_peers.clear();
        }
        if HAS_TEST_HOOKS {
            self.check_invariants();
        }
        &mut self.outputs
    }

    /// Returns whether a turn at this time needs `Inputs::observations`.
    pub fn is_tick_due(&self, now: Instant) -> bool {
        self.timers.ticks.is_due(now)
    }

    /// When the next turn is due, if no input arrives earlier.
    pub fn wake_at(&self) -> Instant {
        self.timers.wake_at
    }

    fn advance(&mut self, now: Instant) {
        assert!(now >= self.view.now, "the clock has gone back");
        self.view.now = now;
    }

    /// Handles the ticks, peer events, storage reports and requests, in that order.
    fn handle_inputs(&mut self, inputs: &mut Inputs) -> Result<(), FatalError> {
        let ticks = self.timers.ticks.take_due(self.view.now, self.view.timing.heartbeat);
        if ticks > 0 {
            self.tick(ticks, inputs.observations.take().expect("a tick is due"));
            self.timers.needs_tick = false;
        }

        for event in inputs.peer_events.drain(..) {
            // Raft messages alone need no tick.
            self.timers.needs_tick |= !matches!(event, PeerEvent::Received(PeerMessage::Raft(_)));
            self.handle_peer_event(event)?;
        }
        self.policies.eviction.exit_if_removed(&self.view)?;

        for report in inputs.reports.drain(..) {
            self.timers.needs_tick = true;
            self.handle_report(report)?;
        }

        for request in inputs.requests.drain(..) {
            self.handle_request(request);
        }
        Ok(())
    }

    fn plan_wake(&mut self) {
        let may_skip_ticks = self.requests.is_idle() && !self.timers.needs_tick;
        let idle_ticks = if may_skip_ticks { self.view.replica.idle_ticks() } else { 0 };
        let next_tick = self.timers.ticks.plan_sleep(idle_ticks, self.view.timing.heartbeat);

        let deadlines = [self.leases.lessor.deadline(), self.watches.hub.deadline()];
        let deadline = deadlines.into_iter().flatten().min().map(|at| self.view.started_at + at);

        // If the deadline was already due in this turn and has not moved, its work is blocked.
        // Waking for it again would make the caller spin, so retry at the next tick.
        let previous = mem::replace(&mut self.timers.deadline, deadline);
        let is_stuck = |at: &Instant| previous == deadline && *at <= self.view.now;
        self.timers.wake_at =
            deadline.filter(|at| !is_stuck(at)).map_or(next_tick, |at| at.min(next_tick));
    }

    /// Advances Raft's clock, rejects deferred writes that have timed out, and runs the periodic
    /// checks once.
    fn tick(&mut self, ticks: u32, observations: Observations) {
        for _slept_through in 1..ticks {
            self.step(Event::Tick);
        }

        let now = self.view.now;
        self.continue_repair();
        self.step(Event::Tick);
        self.expire_deferred();
        if self.policies.conflicts.on_tick(&self.view) {
            self.outputs.events.push(EngineEvent::DisputeBegan);
        }

        if now - self.view.storage.last_ping >= PING_INTERVAL {
            self.view.storage.last_ping = now;
            self.policies.alarms.allow_retry();
            self.outputs.to_wal.push(WalJob::Ping);
            self.outputs.to_store.push(StoreJob::Ping);
        }
        self.check_wal_space();

        self.tick_policies(observations);
        self.outputs.events.push(EngineEvent::Tick(now));
    }

    /// Feeds one event to the replica, and executes its effects.
    ///
    /// A proposal waits until the next other event or the end of the turn, so that consecutive
    /// proposals are replicated together. The order of events does not change.
    fn step(&mut self, event: Event) {
        if !self.may_step(&event) {
            return;
        }
        if event.is_proposal() {
            self.requests.batched_proposals.push(event);
            return;
        }
        self.step_batched_proposals();

        let stage = Stage::ended_by(&event);
        let replaces_state = matches!(event, Event::Transfer(_) | Event::StoreResumed { .. });
        let promise = IdlePromise::before(&event, &self.view.replica);
        let effects = self.view.replica.handle(event);
        if let Some(promise) = promise {
            promise.assert_is_kept(&self.view.replica, &effects);
        }
        if replaces_state {
            self.update_membership();
        }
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
        // A membership change takes effect as soon as it is in the log.
        let last = self.view.node().last();
        if mem::replace(&mut self.peers.log_end, last) != last {
            self.update_membership();
        }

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

    fn execute(&mut self, effect: Effect) {
        if !self.may_execute(&effect) {
            return;
        }

        match effect {
            Effect::Send(message) => self.outputs.to_peers.push(message),
            Effect::Append(append) => self.queue_append(append),
            Effect::Apply(entries) => self.queue_apply(entries),
            Effect::Transfer(job) => {
                self.policies.transfers.on_job(&self.view, &job);
                self.outputs.to_store.push(StoreJob::Transfer(job));
            }
            Effect::Respond { request, answer } => self.complete_request(request, answer),
            Effect::Notify(notice) => {
                // This disk had lost acknowledged entries, and the leader has now sent them again.
                if matches!(notice, Notice::Recovered { .. }) {
                    self.outputs.rollback_repaired = true;
                    self.outputs.to_wal.push(WalJob::Recovered);
                }
                self.outputs.events.push(EngineEvent::Notice(notice));
            }
        }
    }

    /// Queues entries for the WAL.
    fn queue_append(&mut self, append: Append) {
        self.policies.demotion.on_append(&self.view, &append);

        for entry in &append.entries {
            if let Payload::Membership { .. } = entry.payload {
                self.view.member_table_mut().on_appended(entry);
            }
            if !is_bulk_write(entry) {
                self.view.storage.small_entries += 1;
            }
        }
        self.outputs.to_wal.push(WalJob::Append(append));
    }

    fn update_membership(&mut self) {
        let membership = self.view.node().membership();
        if *membership == *self.view.membership {
            return;
        }

        let membership = membership.clone();
        self.outputs.to_wal.push(WalJob::Members(membership.clone()));
        self.view.members_mut().membership = Rc::new(membership);
        self.peers.table_dirty = true;
        self.outputs.events.push(EngineEvent::MembersChanged);
    }

    /// Queues committed entries for the store.
    fn queue_apply(&mut self, entries: Vec<Entry>) {
        let durable = self.view.node().durable();
        self.view.storage.progress.durable_sent = durable;
        if let Some(last) = entries.last() {
            self.view.storage.progress.apply_sent = last.index();
        }
        self.outputs.to_store.push(StoreJob::Apply { entries, durable });
    }
}
