//! Reports the state of the connections to the other members.

use std::cell::{Ref, RefCell};
use std::time::Duration;

use solder_base::types::{NodeId, scaled_timeout};
use solder_peer::{PeerMetrics, PeerReachability, Peers};

/// A connection is stable once it has been up for this long. This is etcd's health interval.
const STABLE_AFTER: Duration = Duration::from_secs(5);

#[derive(Debug, thiserror::Error)]
#[error("this member has no peers, or is stopping")]
pub struct NoPeers;

/// Holds `None` if this member has no peer connections, or has closed them.
pub struct Connections {
    peers: RefCell<Option<Peers>>,
}

impl Connections {
    pub(super) fn new(peers: Option<Peers>) -> Connections {
        Connections { peers: RefCell::new(peers) }
    }

    pub(super) fn peers(&self) -> Ref<'_, Option<Peers>> {
        self.peers.borrow()
    }

    pub(super) fn take(&self) -> Option<Peers> {
        self.peers.take()
    }

    /// Calls `action` with the peer connections.
    pub fn with_peers<T>(&self, action: impl FnOnce(&Peers) -> T) -> Result<T, NoPeers> {
        match &*self.peers.borrow() {
            Some(peers) => Ok(action(peers)),
            None => Err(NoPeers),
        }
    }

    /// Returns whether the connection to `id` has been up for `STABLE_AFTER`. A newer connection
    /// may drop again.
    pub(crate) fn is_stably_connected(&self, id: NodeId) -> bool {
        let is_stable = |active_for: Duration| active_for >= scaled_timeout(STABLE_AFTER);
        let peers = self.metrics();
        peers.iter().any(|peer| peer.id == id && peer.active_for.is_some_and(is_stable))
    }

    /// Like `is_stably_connected`, but also counts a connection that was only just established.
    pub fn is_reachable(&self, id: NodeId) -> bool {
        self.reachable_peers().contains(&id)
    }

    /// The members that have an active connection with this member.
    pub fn reachable_peers(&self) -> Vec<NodeId> {
        self.metrics().iter().filter(|peer| peer.is_active).map(|peer| peer.id).collect()
    }

    pub fn metrics(&self) -> Vec<PeerMetrics> {
        self.with_peers(Peers::metrics).unwrap_or_default()
    }

    pub fn links(&self) -> Vec<PeerReachability> {
        self.with_peers(Peers::reachability).unwrap_or_default()
    }
}
