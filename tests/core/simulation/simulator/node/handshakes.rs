//! Simulates the handshake, the first message on a connection between two nodes.
//!
//! Handshakes let a node detect a rollback, in which its storage was replaced with an older backup:
//!
//! 1. Each node lists its own process starts on disk.
//! 2. Its peers remember the node's latest start, and its latest vote or acknowledgement.
//! 3. A peer sends that `PeerMemory` in a handshake. If the node's disk lacks any of it, the node
//!    was rolled back, and stops voting until it has caught up.
//!
//! Solder's replica (its Raft core) draws that conclusion. This file stands in for the transport of
//! a real server, which keeps the memories and sends them.

use solder_base::types::{NodeId, ProcessStart};
use solder_peer::PeerEvent;
use solder_raft::PeerMemory;
use solder_replica::PeerMessage;

use super::NodeProcess;
use super::SimNode;
use crate::simulator::queue::SimEvent;
use crate::simulator::simulation::Simulation;
use crate::simulator::{MILLI, Micros, SimResult};

const RECONNECT_INTERVAL: Micros = 200 * MILLI;

/// A handshake that has not been delivered yet. It is dropped if either node crashes.
pub struct Handshake {
    from: NodeId,
    from_incarnation: u64,
    pub to: NodeId,
    to_incarnation: u64,
}

impl Simulation {
    pub(super) fn schedule_handshake(&mut self, from: NodeId, to: NodeId) {
        let handshake = Handshake {
            from,
            from_incarnation: self.nodes[&from].incarnation,
            to,
            to_incarnation: self.nodes[&to].incarnation,
        };
        self.schedule(MILLI, SimEvent::Handshake(handshake));
    }

    /// Delivers a scheduled handshake, or retries later if the nodes cannot connect yet.
    pub fn try_handshake(&mut self, handshake: Handshake) -> SimResult {
        let Handshake { from, from_incarnation, to, to_incarnation } = handshake;
        let is_up = |id, incarnation| self.has_process(id, incarnation) && self.is_running(id);
        if !is_up(from, from_incarnation) || !is_up(to, to_incarnation) {
            return Ok(());
        }

        if self.is_paused(from) || !self.network.are_connected(from, to) {
            self.schedule(RECONNECT_INTERVAL, SimEvent::Handshake(handshake));
            return Ok(());
        }
        self.deliver_handshake(from, to)?;
        self.deliver_history(from, to)
    }

    /// Delivers the sender's history, if it is new to the receiver.
    fn deliver_history(&mut self, from: NodeId, to: NodeId) -> SimResult {
        if !self.receives_histories(to) || !self.is_running(from) || !self.is_running(to) {
            return Ok(());
        }

        let connection = (to, self.nodes[&to].incarnation);
        let sender = self.process_mut(from);
        let report = sender.raft().history_report();
        if sender.sent_histories.get(&connection).is_some_and(|sent| !report.supersedes(sent)) {
            return Ok(());
        }
        sender.sent_histories.insert(connection, report.clone());
        self.send_peer_event(to, PeerEvent::History { by: from, report })
    }

    /// Histories also depose old leaders and restrict votes, which would hide other bugs. Unless a
    /// quorum loses writes, Raft must be safe without them, so some nodes get none.
    fn receives_histories(&self, id: NodeId) -> bool {
        let is_exempt = self.config.scenario.is_some() || id.0.is_multiple_of(2);
        self.config.network.handshakes && (self.config.may_fork() || !is_exempt)
    }

    /// A new conflict is sent immediately. It is false unless a disk has lost writes unnoticed.
    pub(super) fn announce_conflicts(&mut self, id: NodeId) -> SimResult {
        let conflicts: Vec<_> = self.process(id).raft().history_conflicts().collect();
        let losses = self.stats.wal_tails_lost + self.stats.wals_salvaged + self.stats.rollbacks;
        let has_lost_all = |node: &SimNode| {
            node.storage.damage.was_wal_damaged && node.storage.damage.is_store_lost
        };
        if !self.config.may_fork() || (losses == 0 && !self.nodes.values().any(has_lost_all)) {
            return Err(format!("{id} reports a false conflict: {conflicts:?}"));
        }

        for conflict in conflicts {
            self.schedule_handshake(id, conflict.peer);
        }
        Ok(())
    }

    /// On a real connection, the handshakes and the sender's history precede all messages. The
    /// simulator has no connections, so it calls this before each message.
    pub fn open_connection(&mut self, from: NodeId, to: NodeId) -> SimResult {
        self.exchange_handshakes(from, to)?;
        self.deliver_history(from, to)
    }

    /// Immediately delivers any handshakes that are outstanding between two nodes.
    pub fn exchange_handshakes(&mut self, a: NodeId, b: NodeId) -> SimResult {
        for (from, to) in [(a, b), (b, a)] {
            if self.config.network.handshakes && self.is_running(from) && self.is_running(to) {
                self.deliver_handshake(from, to)?;
            }
        }
        Ok(())
    }

    /// A real server repeats its handshake as soon as a flag in it changes. Here that waits for the
    /// next message between the two nodes, which never comes if neither of them campaigns.
    pub fn deliver_delayed_handshakes(&mut self) -> SimResult {
        for id in self.node_ids() {
            for peer in self.peers_of(id) {
                self.exchange_handshakes(id, peer)?;
            }
        }
        Ok(())
    }

    /// Delivers a handshake between two running nodes, unless the sender has nothing new to say.
    fn deliver_handshake(&mut self, from: NodeId, to: NodeId) -> SimResult {
        let receiver_start = self.process(to).start;
        let Some(memory) = self.process_mut(from).next_handshake(to, receiver_start) else {
            return Ok(());
        };
        self.send_peer_event(to, PeerEvent::MemoryReport { by: from, memory })
    }

    /// Makes a node and its peers send their handshakes again, as on new connections.
    pub fn repeat_handshakes(&mut self, id: NodeId) {
        for peer in self.peers_of(id) {
            for (from, to) in [(id, peer), (peer, id)] {
                if let Some(sender) = &mut self.node_mut(from).process {
                    sender.owed_handshakes.insert(to);
                    self.schedule_handshake(from, to);
                }
            }
        }
    }

    /// The alarm is false unless some disk has lost data.
    pub(super) fn on_rollback_detected(&mut self, id: NodeId) -> SimResult {
        let may_lose_data = self.config.injects_damage() || self.config.may_fork();
        if !may_lose_data && !self.nodes[&id].was_rolled_back {
            return Err(format!("{id} reports a false rollback"));
        }
        self.stats.rollbacks_detected += 1;
        Ok(())
    }

    /// The peers still remember the starts that the rollback erased. They must not cause a second
    /// alarm, so the node begins a new list of starts. It ignores any start older than that list.
    pub(super) fn on_recovered_from_rollback(&mut self, id: NodeId) {
        self.node_mut(id).storage.starts.reset();
        self.stats.wal_losses_repaired += u64::from(self.config.injects_damage());
    }
}

impl NodeProcess {
    /// If an incoming message is a vote or an acknowledgement, adds it to the memory of its sender.
    pub(super) fn remember_for_handshake(&mut self, message: &PeerMessage) {
        let PeerMessage::Raft(envelope) = message else { return };
        let first_entry_as_leader = self.raft().term_start();
        let memory = self.peer_memories.entry(envelope.from).or_default();
        memory.observe(envelope, first_entry_as_leader);
    }

    /// Returns what this process must tell a peer, or `None` if it has already done so. A handshake
    /// is due when either node has restarted, after `repeat_handshakes`, and when one of the two
    /// flags below has changed.
    fn next_handshake(&mut self, peer: NodeId, peer_start: ProcessStart) -> Option<PeerMemory> {
        let raft = self.engine.raft();
        let memory = self.peer_memories.entry(peer).or_default();
        let previous = *memory;

        if peer_start != ProcessStart::NONE {
            memory.start = peer_start;
        }
        // With only two voters, a rolled-back peer is needed for a quorum, so it may keep voting.
        memory.is_one_of_two = raft.two_voters().is_some_and(|voters| voters.contains(&peer));
        // This flag is about the sender's own storage.
        memory.is_rolled_back = raft.is_rolled_back();
        let is_owed = self.owed_handshakes.remove(&peer);
        if *memory == previous && !is_owed {
            return None;
        }

        Some(PeerMemory {
            // The peer looks for this earlier start in the list on its disk.
            start: previous.start,
            // These fields describe the sender: the end of its log, the last term in which it may
            // have campaigned, and its power.
            last: raft.last(),
            last_candidacy: raft.last_candidacy(),
            has_kept_power: !raft.has_lost_power(),
            ..*memory
        })
    }
}
