//! Simulates what a node's transport reports to its replica besides messages.
//!
//! - **Notifications** say that a connection to a peer has opened or closed. They are only hints,
//!   so the simulator drops them, delays them, and sends them even if the peer is down.
//! - A **handshake** is the first thing that arrives on a new connection. In it, the sender reports
//!   what it remembers about the receiver. That lets the receiver detect that its own storage has
//!   been rolled back.
//!
//! This file is part of the simulator, which runs a whole cluster in one thread, in virtual time.
//! The replica is Solder's Raft core for one member, which does no I/O: it takes events and returns
//! effects. A rollback replaces a node's storage with an older backup. A node's incarnation is a
//! counter that increases with each start and crash.

use solder_base::types::{NodeId, Term};
use solder_core::raft::PeerMemory;
use solder_core::replica::Event;

use crate::simulator::queue::SimEvent;
use crate::simulator::rng::RngExt;
use crate::simulator::simulation::Simulation;
use crate::simulator::{MILLI, Micros, SECOND, SimResult};

const RECONNECT_INTERVAL: Micros = 200 * MILLI;

/// A handshake that has not been delivered yet. It is dropped if either node crashes.
pub struct Handshake {
    from: NodeId,
    from_incarnation: u64,
    pub to: NodeId,
    to_incarnation: u64,
}

impl Simulation {
    /// Schedules the handshakes and notifications for a node that has just started.
    pub(super) fn connect_to_peers(&mut self, id: NodeId) {
        let peers = self.peers_of(id);
        if self.config.network.handshakes {
            for &peer in &peers {
                self.schedule_handshake(peer, id);
                self.schedule_handshake(id, peer);
            }
        }
        for &peer in &peers {
            self.maybe_notify(SimEvent::PeerConnected { node: id, peer });
            self.maybe_notify(SimEvent::PeerConnected { node: peer, peer: id });
        }
    }

    pub fn notify_peers_of_disconnect(&mut self, id: NodeId) {
        for peer in self.peers_of(id) {
            self.maybe_notify(SimEvent::PeerLost { node: peer, peer: id });
        }
    }

    fn peers_of(&self, id: NodeId) -> Vec<NodeId> {
        self.nodes.keys().copied().filter(|&peer| peer != id).collect()
    }

    /// Delivers a notification promptly, late or never.
    fn maybe_notify(&mut self, notification: SimEvent) {
        if self.rng.per_mille(self.config.network.notification_per_mille) {
            let delay_max = if self.rng.one_in(5) { 3 * SECOND } else { 2 * MILLI };
            let delay = self.rng.u64(..delay_max);
            self.schedule(delay, notification);
        }
    }

    pub fn on_peer_connected(&mut self, id: NodeId, peer: NodeId) -> SimResult {
        // This is only a statistic, which shows whether the runs cover this case.
        if self.raft(id).is_some_and(|raft| raft.leader().is_none()) {
            self.stats.connections_without_leader += 1;
        }
        self.step_replica(id, Event::PeerConnected(peer))
    }

    fn schedule_handshake(&mut self, from: NodeId, to: NodeId) {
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
        if self.nodes[&from].incarnation != from_incarnation
            || self.nodes[&to].incarnation != to_incarnation
        {
            return Ok(());
        }
        if !self.is_running(from) || !self.is_running(to) {
            return Ok(());
        }

        if self.is_paused(from) || !self.network.are_connected(from, to) {
            self.schedule(RECONNECT_INTERVAL, SimEvent::Handshake(handshake));
            return Ok(());
        }
        self.deliver_handshake(from, to)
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

    /// Delivers a handshake between two running nodes, unless it has nothing new. It is new if the
    /// receiver has restarted, or if one of the sender's two flags has changed.
    ///
    /// The simulator has no connections. Instead, the network calls `exchange_handshakes` before it
    /// delivers each message, and the early return here makes all but the first call do nothing.
    fn deliver_handshake(&mut self, from: NodeId, to: NodeId) -> SimResult {
        let receiver_start = self.process(to).start;
        // The legacy node imitates an older version, in which only the leader sends entries.
        let supports_relays = self.config.legacy_node.is_none_or(|id| id != from && id != to);

        let sender = self.process_mut(from);
        let raft = sender.replica.node();
        // The two flags: whether the sender sees the receiver as one of only two voters, and
        // whether the sender's own storage is rolled back. A rolled-back member normally stops
        // voting, but Solder makes an exception for one of two voters.
        let is_one_of_two = raft.two_voters().is_some_and(|voters| voters.contains(&to));
        let is_rolled_back = raft.is_rolled_back();
        let remembered = sender.peer_memories.entry(to).or_default();
        if remembered.start == receiver_start
            && remembered.is_one_of_two == is_one_of_two
            && remembered.is_rolled_back == is_rolled_back
        {
            return Ok(());
        }

        let memory = PeerMemory {
            last: raft.last(),
            is_one_of_two,
            is_rolled_back,
            // The legacy version neither sends nor reads these three fields. `is_entry_of_term`
            // says that the receiver's last acknowledged entry was created in the term of the
            // acknowledgement. `last_candidacy` is the highest term in which the sender may have
            // campaigned. A restarted receiver may have lost its vote in that term, so it abstains.
            relays: supports_relays,
            is_entry_of_term: supports_relays && remembered.is_entry_of_term,
            last_candidacy: if supports_relays { raft.last_candidacy() } else { Term(0) },
            ..*remembered
        };
        // `memory` still has the receiver's previous start, which the receiver looks up in its own
        // list of starts. The update below makes a repeated call return early.
        remembered.start = receiver_start;
        remembered.is_one_of_two = is_one_of_two;
        remembered.is_rolled_back = is_rolled_back;
        self.step_replica(to, Event::Handshake { by: from, memory })
    }
}
