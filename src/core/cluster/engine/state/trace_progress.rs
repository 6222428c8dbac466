//! The part of a trace that is the same for a write and a linearizable read. Both wait for Raft to
//! settle on a log index, and then for this member to apply that index.

use solder_base::types::{Index, NodeId};

use super::EngineState;
use super::stages::Stage;
use super::trace_timeline::Timeline;

#[derive(Clone, Copy, Default, PartialEq)]
pub(super) enum Phase {
    /// The write is not committed yet, or the read is not confirmed yet.
    #[default]
    InRaft,
    /// Holds the index of the write's entry, or the read index.
    Applying(Index),
    Applied,
}

#[derive(Default)]
pub(super) struct TraceProgress {
    pub(super) phase: Phase,
    /// On a follower: the leader to which the request was last sent.
    forwarded_to: Option<NodeId>,
    /// On the leader: the voters that have not acknowledged the request.
    awaited_voters: Vec<NodeId>,
}

impl TraceProgress {
    /// Starts to wait for the other voters. Only a leader receives their acknowledgements.
    pub(super) fn await_voters(&mut self, state: &EngineState) {
        self.awaited_voters = if state.is_leader() { state.voters() } else { Vec::new() };
        self.awaited_voters.retain(|id| *id != state.id());
    }

    pub(super) fn awaited_voters(&self) -> &[NodeId] {
        &self.awaited_voters
    }

    pub(super) fn record_forwarded(
        &mut self,
        state: &EngineState,
        leader: NodeId,
        waited_for: Stage,
        timeline: &mut Timeline,
    ) {
        // A request is forwarded again only if the previous recipient has not completed it.
        let stage = self.forwarded_to.map_or(waited_for, Stage::Member);
        self.forwarded_to = Some(leader);

        timeline.milestone(stage, format!("forwarded to the leader, {}", state.label(leader)));
    }

    pub(super) fn observe_acknowledgements(
        &mut self,
        state: &EngineState,
        has_acknowledged: impl Fn(NodeId) -> bool,
        timeline: &mut Timeline,
    ) {
        self.awaited_voters.retain(|&voter| {
            let is_done = has_acknowledged(voter);
            if is_done {
                timeline.note(format!("acknowledged by {}", state.label(voter)));
            }
            !is_done
        });
    }

    pub(super) fn observe_apply(&mut self, state: &EngineState, timeline: &mut Timeline) {
        if let Phase::Applying(index) = self.phase
            && index <= state.replica.node().applied_index()
        {
            self.phase = Phase::Applied;
            timeline.milestone(Stage::Apply, "applied".to_owned());
        }
    }

    /// What the request is waiting for now.
    pub(super) fn current_stage(&self, state: &EngineState) -> Stage {
        match self.phase {
            Phase::InRaft if !self.awaited_voters.is_empty() => Stage::Quorum,
            Phase::InRaft if state.is_leader() => Stage::Queue,
            Phase::InRaft => state.blocking_stage(),
            Phase::Applying(_) => Stage::Apply,
            Phase::Applied => Stage::Respond,
        }
    }
}
