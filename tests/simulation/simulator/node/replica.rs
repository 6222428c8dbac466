//! Passes events to a node's replica, executes the effects that it returns, and runs the safety
//! checks after each event.
//!
//! This file is part of the simulator, which runs a whole cluster in one thread, in virtual time.
//! The replica is Solder's Raft core for one member, which does no I/O: it takes events and returns
//! effects. The effects go to the simulated network, and to the queues of the node's simulated WAL
//! and store threads. An `Err` means that Solder broke a guarantee, and ends the run.
//!
//! A relay is a member that forwards entries to learners (members without a vote) in place of the
//! leader.
//!
//! A rollback replaces a node's storage with an older backup, so the node forgets votes and entries
//! that Raft relies on. To detect that, a peer tells the node in each handshake what it remembers:
//! the node's latest process start, and its latest vote or acknowledgement. If the node's storage
//! lacks either, it was rolled back.

use solder_base::types::{EntryId, HardState, NodeId};
use solder_core::raft::{Envelope, Message, Notice, RelayMessage};
use solder_core::replica::{Effect, Event, PeerMessage, TransferJob};
use test_support::checkers::CheckResult;

use super::NodeProcess;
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
        if !self.is_running(id) {
            return Ok(());
        }
        let was_leader = self.process(id).is_leader();
        let old_leader = self.process(id).raft().leader();

        let effects = self.handle_event(id, event)?;

        let leader = self.process(id).raft().leader();
        if let Some(new_leader) = leader.filter(|_| leader != old_leader) {
            // The fault injector may now aim a fault at this node.
            self.on_leader_learned(id, new_leader);
        }
        if self.process(id).is_leader() && !was_leader {
            self.stats.elections += 1;
            // A leader should send no entries to a node whose disk is full. A new leader cannot
            // know of that disk yet, so such appends are tolerated for a while after this time.
            self.faults.last_election_at = self.now;
        }

        for effect in effects {
            self.execute_effect(id, effect)?;
        }
        self.wake_wal_thread(id)?;
        self.wake_store_thread(id);
        self.check_replica(id)
    }

    fn handle_event(&mut self, id: NodeId, event: Event) -> SimResult<Vec<Effect>> {
        let now = self.now;
        let process = self.process_mut(id);
        if let Event::Received(message) = &event {
            process.observe_message(message, now);
        }
        let idle_ticks =
            if matches!(event, Event::Tick) { process.replica.idle_ticks() } else { 0 };
        let old_leader = process.raft().leader();

        // This is `None` unless tracing is enabled.
        let trace = EventTrace::begin(&event, process.raft());
        let effects = process.replica.handle(event);
        if let Some(trace) = trace {
            trace.finish(now, process.raft(), &effects);
        }

        // `idle_ticks` is the replica's promise that its next n ticks will do nothing, unless
        // another event arrives. A real server sleeps through those ticks, and delivers them late.
        // The simulator delivers each tick on time and checks the promise: this tick had no effect,
        // and at least n - 1 idle ticks remain.
        if idle_ticks > 0 {
            let remaining = process.replica.idle_ticks();
            let leader = process.raft().leader();
            if !effects.is_empty() || leader != old_leader || remaining < idle_ticks - 1 {
                return Err(format!(
                    "{id} had {idle_ticks} idle ticks, but one tick left {remaining}, \
                     with leader {leader:?} and effects {effects:?}"
                ));
            }
            self.stats.idle_ticks += 1;
        }
        Ok(effects)
    }

    fn execute_effect(&mut self, id: NodeId, effect: Effect) -> SimResult {
        match effect {
            Effect::Send(message) => {
                if let PeerMessage::Raft(envelope) = &message {
                    self.inspect_outgoing(id, envelope)?;
                }
                self.send_message(&message);
            }
            Effect::Append(append) => {
                // Some tests require that the leader stops sending entries to a full disk.
                self.count_append_to_full_disk(id, &append);
                self.process_mut(id).wal_thread.queue.push(append);
            }
            Effect::Apply(entries) => {
                let term = self.process(id).raft().term();
                for entry in &entries {
                    self.checkers.raft_safety.on_commit(id, term, entry)?;
                }
                self.process_mut(id).store_thread.queue.push_back(StoreJob::Apply(entries.into()));
            }
            // A step in the transfer of a snapshot to another node.
            Effect::Transfer(job) => {
                self.stats.snapshots_started += u64::from(matches!(job, TransferJob::Begin { .. }));
                self.process_mut(id).store_thread.queue.push_back(StoreJob::Snapshot(job));
            }
            Effect::Respond { request, answer } => self.complete_request(id, request, answer)?,
            Effect::Notify(notice) => self.handle_notice(id, notice)?,
        }
        Ok(())
    }

    fn handle_notice(&mut self, id: NodeId, notice: Notice) -> SimResult {
        match notice {
            // A learner and its relay (its source) have different entries at one index. Relays send
            // only committed entries, so that must never happen.
            Notice::SourceDiffers { .. } => return Err(format!("{id}: {notice:?}")),
            // The node has detected that its storage was rolled back.
            Notice::StorageIsOld { .. } => self.stats.rollbacks_detected += 1,
            // The node has recovered from a rollback, but peers still remember process starts that
            // its list lacks. `reset` keeps only the current start, and numbers it above all lost
            // starts. Starts older than the whole list do not count as missing, so the same
            // rollback is not detected again.
            Notice::StorageIsWhole { .. } => self.node_mut(id).storage.starts.reset(),
            _ => {}
        }
        Ok(())
    }

    /// Checks and counts a Raft message that a node is about to send.
    fn inspect_outgoing(&mut self, id: NodeId, envelope: &Envelope) -> SimResult {
        let process = self.process(id);
        process.check_is_durable(envelope).map_err(|violation| format!("{id} {violation}"))?;

        match &envelope.message {
            // A leader sends this message to hand over its leadership.
            Message::TimeoutNow => {
                // A leader that is out of space should hand over. `simulation/main.rs` checks that
                // the runs cover this case often enough.
                let has_space = process.wal_thread.has_space && process.store_thread.has_space;
                self.stats.handovers_by_full_leaders += u64::from(!has_space);
            }
            // The legacy node imitates an older version of Solder, which has no relays.
            Message::Relay(message) if self.config.legacy_node == Some(envelope.to) => {
                return Err(format!("{id} sends {message:?} to a node without relay support"));
            }
            Message::Relay(RelayMessage::Entries { entries, .. }) => {
                if process.raft().membership().learners.contains(&id) {
                    self.stats.entries_relayed_by_learners += entries.len() as u64;
                }
                self.stats.entries_relayed += entries.len() as u64;
            }
            // A learner reports that it is not *fed*: its relay delivers nothing. The learner
            // therefore returns to getting its entries from the leader.
            Message::Relay(RelayMessage::Position { is_fed: false, .. }) => {
                self.stats.returns_to_leader += 1;
            }
            _ => {}
        }
        Ok(())
    }

    fn check_replica(&mut self, id: NodeId) -> SimResult {
        // A failed WAL write may have crashed the node.
        let Some(process) = &self.nodes[&id].process else { return Ok(()) };

        let queued = process.wal_thread.queue.len();
        if queued > QUEUED_APPENDS_MAX {
            return Err(format!("{id} has queued {queued} appends for its WAL"));
        }

        let has_entry = |entry: EntryId| process.raft().term_at(entry.index) == Some(entry.term);
        self.checkers.raft_safety.on_step(&process.raft_state(), has_entry)?;
        Ok(())
    }
}

impl NodeProcess {
    /// Records what a real server's transport records about each incoming message.
    fn observe_message(&mut self, message: &PeerMessage, now: Micros) {
        let (from, _to) = message.endpoints();
        // Autopilot, which chooses the voters, judges from this whether a peer is reachable.
        self.autopilot.record_contact(from, now);

        if let PeerMessage::Raft(envelope) = message {
            // Remember the peer's latest vote or acknowledgement for the next handshake.
            // `term_start` is this node's first entry as the leader, and shows whether an
            // acknowledged entry is from the current term. If it is, a peer whose log ends in an
            // older term has lost the entry, however long that log is.
            let term_start = self.raft().term_start();
            self.peer_memories.entry(envelope.from).or_default().observe(envelope, term_start);
        }
    }

    /// Checks that the vote or the entries that a message confirms are already on disk.
    fn check_is_durable(&self, envelope: &Envelope) -> CheckResult {
        let durability = &self.wal_thread.durability;
        match envelope.message {
            // A pre-vote promises nothing, so only a real vote must be on disk.
            Message::VoteResponse { pre: false, granted: true } => {
                durability.check_vote(HardState { term: envelope.term, vote: Some(envelope.to) })
            }
            // The message has only the index `matched`, so the entry's term must come from the log
            // in memory. If the node has since moved to a newer term, that term's leader may have
            // overwritten the entry, and the acknowledgement cannot be checked.
            Message::AppendAccepted { .. } if envelope.term < self.raft().term() => Ok(()),
            Message::AppendAccepted { matched } => match self.raft().term_at(matched) {
                Some(term) => durability.check_ack(EntryId { term, index: matched }, envelope.term),
                // Only durable entries are dropped from memory.
                None => Ok(()),
            },
            _ => Ok(()),
        }
    }
}
