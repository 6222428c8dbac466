//! Follows a traced linearizable read through Raft.
//!
//! ```text
//!   leader:    voters acknowledge a heartbeat --> read index confirmed --> applied
//!   follower:  forwarded to the leader ---------> read index confirmed --> applied
//! ```

use solder_base::types::Index;
use solder_raft::Message;
use solder_replica::RequestResult::ReadAt;
use solder_replica::{Effect, PeerMessage, RequestId};

use super::Step;
use super::progress::{Phase, TraceProgress};
use super::timeline::Timeline;
use crate::view::View;

pub(super) struct TracedRead {
    id: RequestId,
    /// A leader confirms a read with a numbered round of heartbeats, which must start after the
    /// read has arrived. This is the last round that started too early.
    stale_round: u64,
    pub(super) progress: TraceProgress,
}

impl TracedRead {
    /// Call this just before the read is submitted as `id`.
    pub(super) fn new(view: &View, id: RequestId) -> TracedRead {
        let stale_round = view.node().read_round(view.id());

        let mut progress = TraceProgress::default();
        progress.await_voters(view);
        TracedRead { id, stale_round, progress }
    }

    /// A new leader counts its rounds from the start.
    pub(super) fn on_leader_changed(&mut self) {
        self.stale_round = 0;
    }

    pub(super) fn observe(&mut self, step: &Step, timeline: &mut Timeline) {
        let is_unconfirmed = self.progress.phase == Phase::InRaft;
        for effect in step.effects {
            if is_unconfirmed
                && let Effect::Send(PeerMessage::Raft(envelope)) = effect
                && let Message::ReadIndex { .. } = envelope.message
            {
                self.progress.record_forwarded(step, envelope.to, timeline);
            }
        }

        let has_acknowledged = |voter| step.view.node().read_round(voter) > self.stale_round;
        self.progress.observe_acknowledgements(step.view, has_acknowledged, timeline);

        if is_unconfirmed && let Some(index) = self.confirmed_index(step) {
            self.progress.phase = Phase::Applying(index);
            let source = match step.view.leader() {
                Some(leader) if !step.view.is_leader() => step.view.label(leader),
                _ => "a quorum".to_owned(),
            };
            timeline
                .milestone(step.waited_for, format!("read index {index} confirmed by {source}"));
        }

        self.progress.observe_apply(step.view, timeline);
    }

    fn confirmed_index(&self, step: &Step) -> Option<Index> {
        // The replica responds immediately if it has already applied the read index.
        for effect in step.effects {
            if let Effect::Respond { request, answer: ReadAt(index) } = effect
                && *request == self.id
            {
                return Some(*index);
            }
        }
        step.view.replica.confirmed_read_index(self.id)
    }
}
