//! Drives a simulated node's replica. The replica is Solder's Raft core: it does no I/O, but takes
//! an event and returns effects, such as "send this message" or "append these entries".
//!
//! The cluster simulator carries out each effect on its simulated network and threads, and then
//! checks Raft's safety rules. An `Err` means that Solder broke a guarantee, and ends the run.

use solder_base::types::{Entry, EntryId, NodeId};
use solder_raft::Notice;
use solder_replica::{Append, Effect, Event, PeerMessage, TransferJob};

use super::NodeProcess;
use super::idle_ticks::IdlePromise;
use super::store::StoreJob;
use crate::simulator::simulation::Simulation;
use crate::simulator::trace::EventTrace;
use crate::simulator::{Micros, SimResult};

/// The replica must limit how many appends it queues, however long the disk stalls. This bound
/// belongs to the test, and only detects a queue that keeps growing.
const QUEUED_APPENDS_MAX: usize = 1024;

impl Simulation {
    /// Lets a node's replica handle an event. Does nothing if the node is not running.
    pub fn step_replica(&mut self, id: NodeId, event: Event) -> SimResult {
        let Some(raft) = self.raft(id) else { return Ok(()) };
        let old_leader = raft.leader();
        let old_conflicts = raft.history_conflicts().count();
        let before = self.process(id).raft_state();

        let effects = self.handle_event(id, event)?;
        if self.config.may_fork() {
            self.check_step_with_forks(&before, &effects)?;
        }
        if self.process(id).raft().history_conflicts().count() > old_conflicts {
            self.announce_conflicts(id)?;
        }

        let commit = self.process(id).raft().commit();
        self.checkers.highest_commit = self.checkers.highest_commit.max(commit);

        if let Some(leader) = self.process(id).raft().leader()
            && Some(leader) != old_leader
        {
            self.maybe_aim_fault_after_election(id, leader);
        }
        if self.process(id).is_leader() && !before.is_leader {
            self.stats.elections += 1;
            self.faults.last_election_at = self.now;
        }

        for effect in effects {
            self.execute_effect(id, effect)?;
        }
        self.wake_wal_thread(id)?;
        self.wake_store_thread(id);

        // A failed WAL write may have crashed the node.
        if self.is_running(id) {
            self.check_wal_queue_is_bounded(id)?;
            self.check_raft_safety(id)?;
        }
        Ok(())
    }

    fn handle_event(&mut self, id: NodeId, event: Event) -> SimResult<Vec<Effect>> {
        let now = self.now;
        let process = self.process_mut(id);
        if let Event::Received(message) = &event {
            let (sender, _receiver) = message.endpoints();
            process.autopilot.record_contact(sender, now);
            process.remember_for_handshake(message);
        }

        let idle_promise = IdlePromise::before(&event, &process.replica);
        let effects = process.handle_with_trace(event, now);

        if let Some(promise) = idle_promise {
            promise.check_is_kept(&process.replica, &effects)?;
            self.stats.idle_ticks += 1;
        }
        Ok(effects)
    }

    fn execute_effect(&mut self, id: NodeId, effect: Effect) -> SimResult {
        match effect {
            Effect::Send(message) => self.check_and_send(id, &message)?,
            Effect::Append(append) => self.queue_wal_append(id, append),
            Effect::Apply(entries) => self.queue_committed_entries(id, entries)?,
            Effect::Transfer(job) => self.queue_snapshot_job(id, job),
            Effect::Respond { request, answer } => self.complete_request(id, request, answer)?,
            Effect::Notify(notice) => self.handle_notice(id, notice)?,
        }
        Ok(())
    }

    fn check_and_send(&mut self, id: NodeId, message: &PeerMessage) -> SimResult {
        if let PeerMessage::Raft(envelope) = message {
            self.check_outgoing_message(id, envelope)?;
            self.count_outgoing_message(id, &envelope.message);
        }
        self.send_message(message);
        Ok(())
    }

    fn queue_wal_append(&mut self, id: NodeId, append: Append) {
        self.count_append_to_full_disk(id, &append);
        self.process_mut(id).wal_thread.queue.push(append);
    }

    fn queue_committed_entries(&mut self, id: NodeId, entries: Vec<Entry>) -> SimResult {
        // All nodes must commit the same entry at each index.
        let term = self.process(id).raft().term();
        if !self.config.may_fork() {
            for entry in &entries {
                self.checkers.raft_safety.on_commit(id, term, entry)?;
                self.apply_to_reference(entry)?;
            }
        }
        self.process_mut(id).store_thread.queue.push_back(StoreJob::Apply(entries.into()));
        Ok(())
    }

    fn queue_snapshot_job(&mut self, id: NodeId, job: TransferJob) {
        if let TransferJob::Begin { .. } | TransferJob::Open { .. } = job {
            self.maybe_aim_fault_at_repair(id);
        }
        if let TransferJob::Begin { .. } = job {
            self.stats.snapshots_started += 1;
        }
        self.process_mut(id).store_thread.queue.push_back(StoreJob::Snapshot(job));
    }

    fn handle_notice(&mut self, id: NodeId, notice: Notice) -> SimResult {
        match notice {
            // The node has noticed that a fault replaced its storage with an older backup.
            Notice::RolledBack { .. } => self.on_rollback_detected(id)?,
            Notice::Recovered { .. } => self.on_recovered_from_rollback(id),
            _ => {}
        }
        Ok(())
    }

    fn check_wal_queue_is_bounded(&self, id: NodeId) -> SimResult {
        let queued = self.process(id).wal_thread.queue.len();
        if queued > QUEUED_APPENDS_MAX {
            return Err(format!("{id} has queued {queued} appends for its WAL"));
        }
        Ok(())
    }

    /// Checks, for example, that a term has only one leader, which has all committed entries.
    fn check_raft_safety(&mut self, id: NodeId) -> SimResult {
        if self.config.may_fork() {
            return Ok(());
        }

        let process = self.nodes[&id].process.as_ref().expect("the node is running");
        let has_entry = |entry: EntryId| process.raft().term_at(entry.index) == Some(entry.term);
        self.checkers.raft_safety.on_step(&process.raft_state(), has_entry)?;
        Ok(())
    }
}

impl NodeProcess {
    /// Passes the event to the replica. If `TRACE` is set, also prints the event and its effects.
    fn handle_with_trace(&mut self, event: Event, now: Micros) -> Vec<Effect> {
        let trace = EventTrace::begin(&event, self.raft());
        let effects = self.replica.handle(event);
        if let Some(trace) = trace {
            trace.finish(now, self.raft(), &effects);
        }
        effects
    }
}
