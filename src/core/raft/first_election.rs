//! Speeds up the first election after startup.
//!
//! The election timeout gives an existing leader time to make contact. When all boards have just
//! powered on, there is no leader to wait for. So if a node is connected to a quorum and has not
//! heard of a leader or candidate, it campaigns early. The nodes take turns.
//!
//! Wrong, late or missing connection reports are harmless. They only make a node request pre-votes
//! earlier, and nodes that hear from a leader ignore those. This phase ends once any member has led
//! or campaigned. After that, new connections have no effect, because an unstable link must not
//! cause elections.

use std::collections::BTreeSet;

use solder_base::types::NodeId;

use super::{Node, quorum};

/// The voters that are connected. `None`: a member has led or campaigned since the start.
pub(super) type ConnectedVoters = Option<BTreeSet<NodeId>>;

impl Node {
    /// Reports that this peer is connected in both directions.
    pub fn peer_connected(&mut self, id: NodeId) {
        self.schedule_heartbeat(id);

        let Some(connected) = &mut self.election.connected_voters else { return };
        if id != self.options.id && self.members.is_voter(id) {
            connected.insert(id);
            self.maybe_campaign_early();
        }
    }

    /// Schedules an early campaign if a majority is connected and has no leader yet.
    pub(super) fn maybe_campaign_early(&mut self) {
        let Some(connected) = &self.election.connected_voters else { return };

        let is_connected = |voter| voter == self.options.id || connected.contains(&voter);
        if quorum::has_quorum(&self.members.latest().voters, is_connected) {
            self.schedule_campaign(None);
        }
    }

    /// Ends the startup phase, because a member has led or campaigned.
    pub(super) fn end_early_campaigns(&mut self) {
        self.election.connected_voters = None;
    }

    pub(super) fn peer_disconnected(&mut self, id: NodeId) {
        if let Some(connected) = &mut self.election.connected_voters {
            connected.remove(&id);
        }
    }
}
