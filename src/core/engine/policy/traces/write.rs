//! Follows a traced write through Raft. The usual order is:
//!
//! ```text
//!   leader:                  appended --> synced, acknowledged --> committed --> applied
//!   follower:  forwarded --> appended --> synced ----------------> committed --> applied
//! ```

use solder_base::types::{Bytes, Entry, EntryId, Index, Payload, ProposalId};
use solder_raft::{Envelope, Message, Node};
use solder_replica::{Effect, PeerMessage};

use super::Step;
use super::progress::{Phase, TraceProgress};
use super::timeline::{Stage, Timeline};
use crate::view::View;

pub(super) struct TracedWrite {
    command: Bytes,
    /// The ID under which a follower has forwarded the write. The entry comes back from the leader
    /// in a new buffer, so only this ID identifies it.
    forwarded_as: Option<ProposalId>,
    entry: Option<EntryId>,
    /// This member's WAL has synced the entry.
    is_synced: bool,
    pub(super) progress: TraceProgress,
}

impl TracedWrite {
    pub(super) fn new(command: Bytes) -> TracedWrite {
        let progress = TraceProgress::default();
        TracedWrite { command, forwarded_as: None, entry: None, is_synced: false, progress }
    }

    pub(super) fn observe(&mut self, step: &Step, timeline: &mut Timeline) {
        for effect in step.effects {
            match effect {
                Effect::Send(PeerMessage::Raft(envelope)) => {
                    self.observe_send(step, envelope, timeline)
                }
                Effect::Append(append) => self.observe_append(step, &append.entries, timeline),
                _ => {}
            }
        }

        if let Some(index) = self.entry_index(step.view.node()) {
            self.observe_sync(step.view, index, timeline);
            self.observe_acknowledgements(step.view, index, timeline);
            self.observe_commit(step, index, timeline);
        }
        self.progress.observe_apply(step.view, timeline);
    }

    fn observe_send(&mut self, step: &Step, envelope: &Envelope, timeline: &mut Timeline) {
        if let Message::Propose { id, data } = &envelope.message
            && self.is_own_command(data)
        {
            self.forwarded_as = Some(*id);
            self.progress.record_forwarded(step, envelope.to, timeline);
        }
    }

    fn observe_append(&mut self, step: &Step, entries: &[Entry], timeline: &mut Timeline) {
        let Some(entry) = entries.iter().find(|entry| self.is_own_entry(entry)) else {
            return;
        };
        self.entry = Some(entry.id);
        self.progress.await_voters(step.view);

        let action = if step.view.is_leader() { "proposed" } else { "replicated to this member" };
        timeline.milestone(step.waited_for, format!("{action} as entry {}", entry.index()));
    }

    fn observe_sync(&mut self, view: &View, index: Index, timeline: &mut Timeline) {
        if self.is_synced || index > view.node().durable() {
            return;
        }
        self.is_synced = true;

        let text = "written to the WAL and synced".to_owned();
        if view.is_leader() || self.is_committed() {
            timeline.note(text);
        } else {
            // A follower cannot see whether the leader is waiting for its sync, so it assumes that.
            timeline.milestone(Stage::Sync, text);
        }
    }

    fn observe_acknowledgements(&mut self, view: &View, index: Index, timeline: &mut Timeline) {
        let node = view.node();
        let has_entry = |voter| node.progress_of(voter).is_some_and(|peer| index <= peer.matched);
        self.progress.observe_acknowledgements(view, has_entry, timeline);
    }

    fn observe_commit(&mut self, step: &Step, index: Index, timeline: &mut Timeline) {
        if self.is_committed() || index > step.view.node().commit() {
            return;
        }
        self.progress.phase = Phase::Applying(index);

        // An idle leader announces the commit only after this follower has synced, or after the
        // next heartbeat.
        let stage =
            if !step.view.is_leader() && self.is_syncing() { Stage::Sync } else { step.waited_for };
        timeline.milestone(stage, "committed".to_owned());
    }

    /// What the write is waiting for now.
    pub(super) fn current_stage(&self, view: &View) -> Stage {
        if !self.is_committed() && self.is_syncing() {
            return Stage::Sync;
        }
        self.progress.current_stage(view)
    }

    /// The index of the write's entry, if the log has it.
    fn entry_index(&self, node: &Node) -> Option<Index> {
        let entry = self.entry?;

        // Another leader may have replaced an uncommitted entry.
        let is_in_log = self.is_committed() || node.term_at(entry.index) == Some(entry.term);
        if is_in_log { Some(entry.index) } else { None }
    }

    fn is_own_entry(&self, entry: &Entry) -> bool {
        let Payload::Command { id, data } = &entry.payload else { return false };
        self.is_own_command(data) || self.forwarded_as == Some(*id)
    }

    /// Compares the buffers' addresses, because another client may send the same bytes.
    fn is_own_command(&self, data: &Bytes) -> bool {
        self.command.as_ptr() == data.as_ptr()
    }

    fn is_committed(&self) -> bool {
        self.progress.phase != Phase::InRaft
    }

    fn is_syncing(&self) -> bool {
        self.entry.is_some() && !self.is_synced
    }
}
