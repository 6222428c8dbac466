//! Handles a member whose disk has stopped completing writes. It still responds to messages, but it
//! cannot help a quorum, so it counts as failed until the disk responds again.
//!
//! - A follower answers heartbeats with `DiskHung`, which confirms neither a read nor the leader's
//!   quorum. It does not vote, campaign or relay.
//! - A leader rejects proposals, and transfers leadership as with a full disk (see `transfer`).
//! - A leader whose quorum needs a hung disk steps down, so that every member notices the outage.
//!   Only a cluster of one keeps its leader, which continues to serve reads.

use solder_base::types::NodeId;

use super::Node;

impl Node {
    /// Must be called when a write to the disk becomes overdue, and when that write ends.
    pub fn set_disk_hung(&mut self, is_hung: bool) {
        self.space.is_disk_hung = is_hung;
    }

    /// A leader knows this for all members. Any other member knows it only for itself.
    pub fn has_hung_disk(&self, id: NodeId) -> bool {
        if id == self.options.id {
            return self.space.is_disk_hung;
        }
        self.is_responsive(id) && self.state.peer(id).is_some_and(|peer| peer.space.is_disk_hung)
    }

    /// Leader: the report lasts until the peer acknowledges a heartbeat again. The peer still gets
    /// entries, which it can apply in memory.
    pub(super) fn on_hung_disk_report(&mut self, from: NodeId) {
        let Some(peer) = self.mark_active(from) else { return };
        peer.space.is_disk_hung = true;
        peer.space.is_available = false;
        peer.on_heartbeat_ack();
    }
}
