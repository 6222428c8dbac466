//! The part of a trace that is the same for a write and a linearizable read. Both wait for Raft to
//! settle on a log index, and then for this member to apply that index.

use solder_base::types::{Index, NodeId};

use super::Step;
use super::timeline::{Stage, Timeline};
use crate::view::View;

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
    pub(super) fn await_voters(&mut self, view: &View) {
        self.awaited_voters = if view.is_leader() { view.voters() } else { Vec::new() };
        self.awaited_voters.retain(|id| *id != view.id());
    }

    pub(super) fn awaited_voters(&self) -> &[NodeId] {
        &self.awaited_voters
    }

    pub(super) fn record_forwarded(
        &mut self,
        step: &Step,
        leader: NodeId,
        timeline: &mut Timeline,
    ) {
        // A request is forwarded again only if the previous recipient has not completed it.
        let stage = self.forwarded_to.map_or(step.waited_for, Stage::Member);
        self.forwarded_to = Some(leader);

        timeline.milestone(stage, format!("forwarded to the leader, {}", step.view.label(leader)));
    }

    pub(super) fn observe_acknowledgements(
        &mut self,
        view: &View,
        has_acknowledged: impl Fn(NodeId) -> bool,
        timeline: &mut Timeline,
    ) {
        self.awaited_voters.retain(|&voter| {
            let is_done = has_acknowledged(voter);
            if is_done {
                timeline.note(format!("acknowledged by {}", view.label(voter)));
            }
            !is_done
        });
    }

    pub(super) fn observe_apply(&mut self, view: &View, timeline: &mut Timeline) {
        if let Phase::Applying(index) = self.phase
            && index <= view.node().applied_index()
        {
            self.phase = Phase::Applied;
            timeline.milestone(Stage::Apply, "applied".to_owned());
        }
    }

    /// What the request is waiting for now.
    pub(super) fn current_stage(&self, view: &View) -> Stage {
        match self.phase {
            Phase::InRaft if !self.awaited_voters.is_empty() => Stage::Quorum,
            Phase::InRaft if view.is_leader() => Stage::Queue,
            Phase::InRaft => view.leader().map_or(Stage::Election, Stage::Member),
            Phase::Applying(_) => Stage::Apply,
            Phase::Applied => Stage::Respond,
        }
    }
}
