//! Tells the nodes of the simulated cluster that a connection to a peer has opened or closed.
//!
//! Solder uses these notifications only as hints, for example to start an election early. It must
//! stay correct without them, so the simulator drops them, delays them, and sends them even if the
//! peer is down.
//!
//! The engine also asks for the state of its links, from which autopilot chooses the voters.

use std::collections::BTreeMap;
use std::time::Duration;

use solder_base::types::NodeId;
use solder_peer::{PeerEvent, PeerReachability, PeerRejection, PeerTable};

use crate::simulator::queue::SimEvent;
use crate::simulator::rng::RngExt;
use crate::simulator::simulation::Simulation;
use crate::simulator::{MILLI, Micros, SECOND, SimResult};

/// What a server's transport knows about its peers.
#[derive(Default)]
pub struct Links {
    pub table: PeerTable,
    /// Since when each peer has been seen unreachable, and since when it has been dialled in vain.
    down_since: BTreeMap<NodeId, (Micros, Option<Micros>)>,
}

impl Simulation {
    /// Returns whether two nodes could have a working connection now.
    pub fn can_exchange(&self, a: NodeId, b: NodeId) -> bool {
        let responds = |id| self.is_running(id) && !self.is_paused(id);
        responds(a) && responds(b) && self.network.are_connected(a, b)
    }

    pub(super) fn observe_links(&mut self, id: NodeId) -> Vec<PeerReachability> {
        let now = self.nodes[&id].local_time(self.now);
        let since = |at: Micros| Duration::from_micros(now - at);
        let members = self.process(id).links.table.members.iter();
        let peers: Vec<_> = members
            .map(|peer| (peer.id, peer.keep_alive, self.can_exchange(id, peer.id)))
            .collect();

        let down_since = &mut self.process_mut(id).links.down_since;
        let mut links = Vec::new();
        for (peer, is_dialled, is_up) in peers {
            let mut link = PeerReachability {
                id: peer,
                disconnected_for: None,
                tried_for: None,
                attempts: Vec::new(),
                is_too_old: false,
            };
            if is_up {
                down_since.remove(&peer);
            } else {
                let (down_at, dialled_at) = down_since.entry(peer).or_insert((now, None));
                *dialled_at = is_dialled.then(|| dialled_at.unwrap_or(now));
                link.disconnected_for = Some(since(*down_at));
                link.tried_for = dialled_at.map(since);
            }
            links.push(link);
        }
        links
    }

    /// A real server rejects the connections of a removed member, which then exits. Here only half
    /// of the removed nodes learn of that, and the others keep disturbing the cluster.
    pub fn maybe_evict(&mut self, sender: NodeId, receiver: NodeId) -> SimResult {
        let is_rejected = sender.0.is_multiple_of(2)
            && self.is_running(receiver)
            && self.process(receiver).links.table.removed.contains(&sender);
        if !is_rejected || self.is_paused(sender) || self.config.may_fork() {
            return Ok(());
        }
        self.send_peer_event(
            sender,
            PeerEvent::Rejected { by: receiver, reason: PeerRejection::Removed },
        )
    }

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

    pub fn peers_of(&self, id: NodeId) -> Vec<NodeId> {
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
        self.send_peer_event(id, PeerEvent::Connected(peer))
    }
}
