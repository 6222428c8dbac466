//! Tells the nodes of the simulated cluster that a connection to a peer has opened or closed.
//!
//! Solder uses these notifications only as hints, for example to start an election early. It must
//! stay correct without them, so the simulator drops them, delays them, and sends them even if the
//! peer is down.

use solder_base::types::NodeId;
use solder_replica::Event;

use crate::simulator::queue::SimEvent;
use crate::simulator::rng::RngExt;
use crate::simulator::simulation::Simulation;
use crate::simulator::{MILLI, SECOND, SimResult};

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

    pub(super) fn peers_of(&self, id: NodeId) -> Vec<NodeId> {
        self.nodes.keys().copied().filter(|&peer| peer != id).collect()
    }

    /// Delivers a notification promptly, late or never.
    fn maybe_notify(&mut self, notification: SimEvent) {
        if self.rng.per_mille(self.config.network.notification_per_mille) {
            let is_late = self.rng.one_in(5);
            let delay_max = if is_late { 3 * SECOND } else { 2 * MILLI };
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
}
