//! Speeds up the first election after startup.
//!
//! The election timeout gives an existing leader time to make contact. When all boards have just powered on, there is
//! no leader to wait for. So if a node is connected to a quorum and has not heard of a leader or candidate, it
//! campaigns early. The nodes take turns.
//!
//! Wrong, late or missing connection reports are harmless. They only make a node request pre-votes earlier, and nodes
//! that hear from a leader ignore those. This phase ends once any member has led or campaigned. After that, new
//! connections have no effect, because an unstable link must not cause elections.

use std::collections::BTreeSet;

use solder_base::types::NodeId;

use super::{Node, quorum};

/// The voters that are connected. `None`: a member has led or campaigned since the start.
pub(super) type Met = Option<BTreeSet<NodeId>>;

impl Node {
    /// Reports that this peer is connected in both directions.
    pub fn peer_met(&mut self, id: NodeId) {
        self.ask_soon(id);
        let own = self.options.id;
        let voters = &self.members.latest().voters;
        let Some(met) = &mut self.met else { return };
        if id == own || !voters.contains(&id) {
            return;
        }
        met.insert(id);
        self.stand_soon_if_met();
    }

    /// Schedules an early campaign if a majority is connected and has no leader yet.
    pub(super) fn stand_soon_if_met(&mut self) {
        let (own, voters) = (self.options.id, &self.members.latest().voters);
        let Some(met) = &self.met else { return };
        if quorum::holds(voters, |voter| voter == own || met.contains(&voter)) {
            self.stand_in_turn(None);
        }
    }

    pub(super) fn peer_unmet(&mut self, id: NodeId) {
        if let Some(met) = &mut self.met {
            met.remove(&id);
        }
    }
}
