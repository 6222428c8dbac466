//! Decides when a local command gets its response.
//!
//! A *remote* command has arrived in the key `set`, and the device's next report carries its
//! result. Any other command is *local*. Its success is reported only once the new
//! state would survive a power cut: in the cluster, or else in this board's *durable file*.
//! `timer.is_due` also schedules a wakeup if its time is still ahead.

use std::mem;
use std::time::Duration;

use super::state_files::StateFiles;
use crate::controller::cluster::ClusterLink;
use crate::controller::common::Deadlines;
use crate::controller::device::{Device, Devices, SAVE_TIMEOUT};
use crate::controller::interface::{BoardView, Effect};
use crate::{Control, Failure, Outcome};

/// How long a local command waits for the cluster before it is saved in a file instead.
const REPLICATION_TIMEOUT: Duration = Duration::from_millis(500);

/// A local command that the hardware has confirmed. It gets its response once it would survive a
/// power cut.
struct PendingReply {
    id: u64,
    name: String,
    state: String,
    control: Option<Control>,
    /// The version of the output's saved state that includes the command.
    version: u64,
    since: Duration,
}

/// Where the state after a local command is stored.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Durability {
    Replicated,
    /// The durable file has it, or the output would not resume its level anyway.
    Local,
    /// The durable file could not be written in time.
    NotSaved,
}

impl PendingReply {
    fn new(now: Duration, id: u64, device: &Device, state: String) -> PendingReply {
        PendingReply {
            id,
            name: device.name().name.clone(),
            state,
            control: device.control(),
            version: device.saved().version,
            since: now,
        }
    }

    fn into_effect(self, durability: Durability) -> Effect {
        let outcome = match durability {
            Durability::Replicated | Durability::Local => Outcome::Done,
            Durability::NotSaved => {
                Outcome::Unknown(Failure::NotSaved { state: self.state.clone() })
            }
        };
        let is_replicated = durability == Durability::Replicated;
        Effect::Reply {
            id: self.id,
            outcome,
            state: self.state,
            control: self.control,
            is_replicated,
        }
    }

    /// Waits for the cluster, and then for the durable file. `None`: keep waiting.
    fn poll_durability(
        &self,
        devices: &Devices,
        state_files: &mut StateFiles,
        board: BoardView,
        timer: &mut Deadlines,
    ) -> Option<Durability> {
        let is_replicated = match devices.get(&self.name) {
            // A reading has no saved state.
            Some(device) if device.number().is_some() && !device.is_set_point() => {
                device.outbox().due().is_none() && !device.outbox().is_in_flight()
            }
            _ => board.keys.device(&self.name).saved_version() >= self.version,
        };
        if board.link.has_synced() && is_replicated {
            return Some(Durability::Replicated);
        }

        let may_replicate = board.link.is_current() && !board.is_stopping;
        if may_replicate && !timer.is_due(self.since + REPLICATION_TIMEOUT) {
            return None;
        }

        let is_restored = |device: &Device| device.is_set_point() || device.resumes_command();
        if !devices.get(&self.name).is_some_and(is_restored) {
            return Some(Durability::Local);
        }
        let is_in_file = state_files.require_durable(&self.name, self.version);
        if is_in_file {
            return Some(Durability::Local);
        }

        let has_failed = state_files.has_failed_since(self.since);
        if has_failed || timer.is_due(self.since + SAVE_TIMEOUT) {
            return Some(Durability::NotSaved);
        }
        None
    }
}

/// Local commands that have succeeded, but would not survive a power cut yet.
#[derive(Default)]
pub(crate) struct PendingReplies {
    replies: Vec<PendingReply>,
}

impl PendingReplies {
    /// Responds to a command for an output. A success waits until it is durable, so this returns
    /// `None`.
    pub(crate) fn respond(
        &mut self,
        now: Duration,
        id: u64,
        device: &Device,
        outcome: Outcome,
    ) -> Option<Effect> {
        if outcome != Outcome::Done {
            return Some(unsaved_reply(device, id, outcome));
        }
        self.replies.push(PendingReply::new(now, id, device, device.level_text()));
        None
    }

    /// Like `respond`, for a virtual number that has been set.
    pub(crate) fn respond_to_number(
        &mut self,
        now: Duration,
        id: u64,
        device: &Device,
        link: &ClusterLink,
    ) -> Option<Effect> {
        if device.is_set_point() {
            self.respond_when_published(now, id, device);
            return None;
        }

        // A reading is published within the budget, like a sensor's, so the reply does not wait.
        let durability = if link.is_current() { Durability::Replicated } else { Durability::Local };
        Some(PendingReply::new(now, id, device, device.state()).into_effect(durability))
    }

    /// Responds once the cluster has the value of a virtual number.
    pub(crate) fn respond_when_published(&mut self, now: Duration, id: u64, device: &Device) {
        self.replies.push(PendingReply::new(now, id, device, device.state()));
    }

    /// Returns the replies whose wait has ended.
    pub(crate) fn poll(
        &mut self,
        devices: &Devices,
        state_files: &mut StateFiles,
        board: BoardView,
        timer: &mut Deadlines,
    ) -> Vec<Effect> {
        let mut effects = Vec::new();
        for reply in mem::take(&mut self.replies) {
            match reply.poll_durability(devices, state_files, board, timer) {
                Some(durability) => effects.push(reply.into_effect(durability)),
                None => self.replies.push(reply),
            }
        }
        effects
    }
}

/// Responds to a local command without waiting for the cluster or the durable file.
pub(crate) fn unsaved_reply(device: &Device, id: u64, outcome: Outcome) -> Effect {
    let control = device.control();
    Effect::Reply { id, outcome, state: device.level_text(), control, is_replicated: false }
}
