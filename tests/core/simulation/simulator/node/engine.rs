//! Stands in for a server's event loop: collects the inputs of a node's engine, runs its turns, and
//! carries out their outputs. After each turn, it checks Raft's safety rules.
//!
//! An `Err` means that Solder broke a guarantee, and ends the run.

use std::mem;

use solder_base::types::{EntryId, NodeId};
use solder_engine::storage::store_worker::StoreJob;
use solder_engine::storage::wal_worker::WalJob;
use solder_engine::{Control, EngineEvent, FatalError, Inputs, Observations, Outputs};
use solder_peer::PeerEvent;
use solder_raft::Notice;
use solder_replica::{PeerMessage, TransferJob};
use test_support::checkers::raft_safety::RaftState;

use super::Task;
use super::host::to_instant;
use crate::simulator::rng::RngExt;
use crate::simulator::simulation::Simulation;
use crate::simulator::{MILLI, Micros, SECOND, SimResult, trace};

/// A write counts as overdue after this time. A real server waits longer than most runs last.
pub const WRITE_OVERDUE: Micros = 3 * SECOND;

impl Simulation {
    /// Does nothing unless the node is running.
    pub fn send_peer_event(&mut self, id: NodeId, event: PeerEvent) -> SimResult {
        if !self.is_running(id) {
            return Ok(());
        }
        trace::log(self.now, || format!("{id} <- {event:?}"));

        if let PeerEvent::Received(message) = &event {
            self.process_mut(id).remember_for_handshake(message);
        }
        self.send_input(id, |inputs| inputs.peer_events.push(event))
    }

    /// Runs a turn for the input. Sometimes the turn waits a moment, and then has several inputs.
    pub(super) fn send_input(&mut self, id: NodeId, add: impl FnOnce(&mut Inputs)) -> SimResult {
        add(&mut self.process_mut(id).inputs);
        if !self.rng.per_mille(self.config.delayed_turn_per_mille) {
            return self.turn(id);
        }

        let at = self.now + self.rng.u64(..3 * MILLI);
        self.schedule_turn(id, at);
        Ok(())
    }

    pub fn control(&mut self, id: NodeId, control: Control) {
        let now = self.set_clock(id);
        self.process_mut(id).engine.control(now, control);
        self.schedule_turn(id, self.now);
    }

    pub fn schedule_turn(&mut self, id: NodeId, at: Micros) {
        self.wake_by(id, at, Task::Turn, |process| &mut process.turn_at);
    }

    pub(super) fn turn(&mut self, id: NodeId) -> SimResult {
        let now = self.set_clock(id);
        if self.process(id).engine.is_tick_due(now) {
            self.process_mut(id).inputs.observations = Some(self.observe(id));
        }

        let process = self.process_mut(id);
        let before = process.raft_state();
        let old_leader = process.raft().leader();
        let old_conflicts = process.raft().history_conflicts().count();
        let old_members = process.engine.status().membership.clone();
        let old_state = trace::is_enabled().then(|| trace::describe(process.raft()));

        let mut outputs = mem::take(process.engine.turn(now, &mut process.inputs));
        if let Some(old_state) = old_state {
            trace::log_turn(self.now, self.process(id).raft(), &old_state, &outputs);
        }
        if let Some(error) = outputs.exit {
            return self.on_exit(id, &error);
        }
        if outputs.is_halted && !self.process(id).is_halted {
            self.on_halted(id)?;
        }

        if self.is_running(id) {
            if self.config.may_fork() {
                self.check_turn_with_forks(&before, &outputs)?;
            }
            if self.process(id).raft().history_conflicts().count() > old_conflicts {
                self.announce_conflicts(id)?;
            }
            self.check_autopilot_steps(id, &old_members, &outputs)?;
            self.record_election(&before, old_leader);
        }

        let events = mem::take(&mut outputs.events);
        self.dispatch_outputs(id, outputs)?;
        self.check_raft_safety(id)?;
        for event in events {
            self.handle_event(id, event)?;
        }
        self.plan_next_turn(id);
        self.poll_waiters(id)
    }

    fn observe(&mut self, id: NodeId) -> Observations {
        let now = self.set_clock(id);
        let node = &self.nodes[&id];
        let overdue_write = self.overdue_write(id).map(|at| to_instant(node.local_time(at)));

        let needs_links = self.process_mut(id).engine.needs_links(now);
        let links = needs_links.then(|| self.observe_links(id));
        Observations { unix_time_s: self.now / SECOND, overdue_write, links }
    }

    /// When the oldest write began that the disk should have finished by now.
    pub fn overdue_write(&self, id: NodeId) -> Option<Micros> {
        let process = self.process(id);
        let writes = [process.wal_thread.writing_since(), process.flush_thread.writing_since];
        writes.into_iter().flatten().min().filter(|at| self.now - at >= WRITE_OVERDUE)
    }

    fn plan_next_turn(&mut self, id: NodeId) {
        let at = self.nodes[&id].true_time(self.process(id).engine.wake_at());
        if self.process(id).turn_at.is_none() && at > self.now + self.tick_interval(id) + 1 {
            self.stats.idle_sleeps += 1;
        }
        self.schedule_turn(id, at);
    }

    fn record_election(&mut self, before: &RaftState, old_leader: Option<NodeId>) {
        let id = before.node;
        if let Some(leader) = self.process(id).raft().leader()
            && Some(leader) != old_leader
        {
            self.maybe_aim_fault_after_election(id, leader);
        }
        if self.process(id).is_leader() && !before.is_leader {
            self.stats.elections += 1;
            self.faults.last_election_at = self.now;
        }
    }

    fn dispatch_outputs(&mut self, id: NodeId, outputs: Outputs) -> SimResult {
        if outputs.rollback_repaired {
            self.on_recovered_from_rollback(id);
        }
        if let Some(table) = outputs.peer_table {
            self.process_mut(id).links.table = table;
        }

        for message in &outputs.to_peers {
            if let PeerMessage::Raft(envelope) = message {
                self.check_outgoing_message(id, envelope)?;
                self.count_outgoing_message(id, &envelope.message);
            }
            self.send_message(message);
        }
        for job in outputs.to_wal {
            if let WalJob::Append(append) = &job {
                self.count_append_to_full_disk(id, append);
            }
            self.send_wal_job(id, job)?;
        }
        for mut job in outputs.to_store {
            self.inspect_store_job(id, &mut job)?;
            self.send_store_job(id, job);
        }
        for call in outputs.calls {
            self.start_call(id, call);
        }
        Ok(())
    }

    fn inspect_store_job(&mut self, id: NodeId, job: &mut StoreJob) -> SimResult {
        match job {
            StoreJob::Apply { entries, .. } => {
                self.record_committed(id, entries)?;
                self.maybe_alter_entry(id, entries);
            }
            StoreJob::Transfer(TransferJob::Open { .. }) => self.maybe_aim_fault_at_repair(id),
            StoreJob::Transfer(TransferJob::Begin { .. }) => {
                self.stats.snapshots_started += 1;
                self.process_mut(id).has_old_conflict = false;
                self.maybe_aim_fault_at_repair(id);
            }
            StoreJob::Transfer(TransferJob::BeginFresh { .. }) => self.stats.fresh_copies += 1,
            StoreJob::Recheck(scope) => self.check_recheck_scope(id, *scope)?,
            StoreJob::Diverged(_) => self.check_outvoted(id)?,
            StoreJob::FreeDamaged => self.stats.damaged_databases_freed += 1,
            _ => {}
        }
        Ok(())
    }

    fn handle_event(&mut self, id: NodeId, event: EngineEvent) -> SimResult {
        match event {
            EngineEvent::Tick(_) => self.on_tick(id),
            EngineEvent::Notice(Notice::RolledBack { .. }) => self.on_rollback_detected(id),
            EngineEvent::AccessRows { rows, .. } => self.on_access_rows(id, rows),
            EngineEvent::DisputeBegan => self.check_dispute_has_cause(id),
            _ => Ok(()),
        }
    }

    /// Does what a server's background tasks do after a tick.
    fn on_tick(&mut self, id: NodeId) -> SimResult {
        self.node_mut(id).ticks += 1;
        if self.config.autopilot.is_some() {
            self.record_connections(id);
        }

        let conflicts = Vec::from_iter(self.process(id).engine.lasting_conflicts());
        let storage = &mut self.node_mut(id).storage;
        if !storage.is_read_only() {
            storage.conflicts = conflicts;
        }

        if let Some(to) = self.process(id).engine.next_key_recipient() {
            let has_key = self.can_exchange(id, to);
            self.control(id, Control::SentCaKey { to, has_key });
        }
        if self.is_running(id) {
            self.check_conflict_is_remembered(id)?;
        }
        self.check_hung_leader_resigns(id)
    }

    /// The process stays up, so that its requests are rejected, until an operator restarts it.
    fn on_halted(&mut self, id: NodeId) -> SimResult {
        if !self.nodes[&id].storage.damage.has_had_write_error {
            return Err(format!("{id} has halted: {:?}", self.process(id).engine.failure()));
        }
        self.stats.halts += 1;
        self.process_mut(id).is_halted = true;
        self.notify_peers_of_disconnect(id);

        let delay = self.rng.u64(10 * MILLI..2 * SECOND);
        self.schedule_task(id, delay, Task::Restart);
        Ok(())
    }

    /// Only a member whose removal is committed may exit. It stays down.
    fn on_exit(&mut self, id: NodeId, error: &FatalError) -> SimResult {
        if !error.is_removal || !self.is_removal_committed(id) {
            return Err(format!("{id} exits: {error}"));
        }
        self.stats.evictions += 1;
        self.crash_node(id);
        self.node_mut(id).is_disk_lost = true;
        Ok(())
    }

    /// Checks, for example, that a term has only one leader, which has all committed entries.
    fn check_raft_safety(&mut self, id: NodeId) -> SimResult {
        let process = self.nodes[&id].process.as_ref().expect("the node has a process");
        self.checkers.highest_commit = self.checkers.highest_commit.max(process.raft().commit());
        if self.config.may_fork() || process.is_halted {
            return Ok(());
        }

        let has_entry = |entry: EntryId| process.raft().term_at(entry.index) == Some(entry.term);
        self.checkers.raft_safety.on_step(&process.raft_state(), has_entry)?;
        Ok(())
    }
}
