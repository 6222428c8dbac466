//! Follows a traced linearizable read through Raft.
//!
//! ```text
//!   leader:    voters acknowledge a heartbeat --> read index confirmed --> applied
//!   follower:  forwarded to the leader ---------> read index confirmed --> applied
//! ```
//!
//! `observe` runs after each Raft event. A *milestone* in the timeline assigns the time since the
//! previous milestone to a stage. That is normally `waited_for`, the stage that the event has
//! ended.

use solder_base::types::Index;
use solder_raft::Message;
use solder_replica::RequestResult::ReadAt;
use solder_replica::{Effect, PeerMessage, RequestId};

use super::EngineState;
use super::stages::Stage;
use super::trace_progress::{Phase, TraceProgress};
use super::trace_timeline::Timeline;

pub(super) struct TracedRead {
    id: RequestId,
    /// A leader confirms a read with a numbered round of heartbeats, which must start after the
    /// read has arrived. This is the last round that started too early.
    stale_round: u64,
    pub(super) progress: TraceProgress,
}

impl TracedRead {
    /// Call this just before the read is submitted.
    pub(super) fn new(state: &EngineState) -> TracedRead {
        // This is the id that `EngineState::submit` assigns next.
        let id = RequestId(state.requests.last_id + 1);
        let stale_round = state.replica.node().read_round(state.id());

        let mut progress = TraceProgress::default();
        progress.await_voters(state);
        TracedRead { id, stale_round, progress }
    }

    /// A new leader counts its rounds from the start.
    pub(super) fn on_leader_changed(&mut self) {
        self.stale_round = 0;
    }

    pub(super) fn observe(
        &mut self,
        state: &EngineState,
        effects: &[Effect],
        waited_for: Stage,
        timeline: &mut Timeline,
    ) {
        let is_unconfirmed = self.progress.phase == Phase::InRaft;
        for effect in effects {
            if is_unconfirmed
                && let Effect::Send(PeerMessage::Raft(envelope)) = effect
                && let Message::ReadIndex { .. } = envelope.message
            {
                self.progress.record_forwarded(state, envelope.to, waited_for, timeline);
            }
        }

        let has_acknowledged = |voter| state.replica.node().read_round(voter) > self.stale_round;
        self.progress.observe_acknowledgements(state, has_acknowledged, timeline);

        if is_unconfirmed && let Some(index) = self.confirmed_index(state, effects) {
            self.progress.phase = Phase::Applying(index);
            let source = match state.leader() {
                Some(leader) if !state.is_leader() => state.label(leader),
                _ => "a quorum".to_owned(),
            };
            timeline.milestone(waited_for, format!("read index {index} confirmed by {source}"));
        }

        self.progress.observe_apply(state, timeline);
    }

    fn confirmed_index(&self, state: &EngineState, effects: &[Effect]) -> Option<Index> {
        // The replica responds immediately if it has already applied the read index.
        for effect in effects {
            if let Effect::Respond { request, answer: ReadAt(index) } = effect
                && *request == self.id
            {
                return Some(*index);
            }
        }
        state.replica.confirmed_read_index(self.id)
    }
}
