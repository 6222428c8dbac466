//! Reports when a voter has given up on a leader that was still running. That is the failure which
//! a longer election timeout prevents. A leader that exits or transfers leadership is not reported.

use solder_base::types::NodeId;

use crate::Notice;
use crate::state::State;

#[derive(Debug, Default)]
pub(crate) struct SilentLeader {
    /// The last leader for which the election timeout expired, until it is heard from again.
    id: Option<NodeId>,
    silent_ticks: u32,
}

impl SilentLeader {
    pub(super) fn on_timeout(&mut self, state: &State) {
        if state.leader.is_some() && state.is_voter() {
            *self = SilentLeader { id: state.leader, silent_ticks: state.elapsed_ticks };
        }
    }

    pub(super) fn tick(&mut self) {
        self.silent_ticks = self.silent_ticks.saturating_add(1);
    }

    pub(crate) fn on_message(&mut self, from: NodeId) -> Option<Notice> {
        self.take(from).then_some(Notice::LeaderWasSilent { silent_ticks: self.silent_ticks })
    }

    /// Stops waiting for `peer`. Returns whether it was the silent leader.
    pub(super) fn take(&mut self, peer: NodeId) -> bool {
        self.id.take_if(|id| *id == peer).is_some()
    }
}
