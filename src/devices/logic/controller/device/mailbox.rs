//! Tracks which commands for a device have arrived, are being claimed, and have an outcome.
//! `remote_commands` describes the protocol.

use std::collections::BTreeMap;
use std::time::Duration;

use solder_base::types::Revision;

use super::Device;
use crate::controller::cluster::DeviceKeys;
use crate::controller::common::{Cause, Urgency};
use crate::{Action, Failure, KeyPart, Number, Outcome, Report};

/// The maximum number of unpublished command results. A client is waiting for each result.
const OUTCOMES_MAX: usize = 64;

/// Tracks the commands that arrive in the key `set`.
#[derive(Default)]
pub(super) struct Mailbox {
    /// The last revision of `set` that the controller has started to process.
    received: Revision,
    /// The last revision of `set` or `press` that has a result.
    completed: Revision,
    claim: Option<PendingClaim>,
    /// A command in the next snapshot may be older than the reload that gave the output its name,
    /// or than a command that was lost with the durable file.
    distrusts_snapshot: bool,
    /// The version of the saved state before the last command that has bypassed `set`.
    version_before_local: Option<u64>,
    /// Outcomes that the cluster does not have yet.
    outcomes: BTreeMap<u64, Outcome>,
}

impl Mailbox {
    pub(super) fn completed(&self) -> Revision {
        self.completed
    }

    pub(super) fn claim(&self) -> Option<&PendingClaim> {
        self.claim.as_ref()
    }

    pub(super) fn outcomes(&self) -> &BTreeMap<u64, Outcome> {
        &self.outcomes
    }

    /// Continues after the device that this one replaces. A pending claim is dropped.
    pub(super) fn inherit(&mut self, previous: Mailbox) {
        *self = Mailbox { claim: None, ..previous };
    }

    /// Marks exactly the commands up to this revision as processed.
    pub(super) fn resume_from(&mut self, seen: Revision) {
        self.received = seen;
        self.completed = seen;
    }

    /// Marks at least the commands up to this revision as processed.
    pub(super) fn skip_to(&mut self, seen: Revision) {
        self.received = self.received.max(seen);
        self.completed = self.completed.max(seen);
    }

    /// Shows a command as completed before it has an outcome. Returns whether this is a change.
    pub(super) fn complete_early(&mut self, revision: Revision) -> bool {
        let is_new = revision > self.completed;
        if is_new {
            self.completed = revision;
        }
        is_new
    }

    /// Another command has started since the pending claim's command arrived.
    pub(super) fn overtake_claim(&mut self) {
        if let Some(claim) = &mut self.claim {
            claim.is_overtaken = true;
        }
    }

    /// Forgets the outcomes that this report has delivered.
    pub(super) fn report_published(&mut self, report: &Report) {
        self.outcomes.retain(|revision, _| !report.outcomes.contains_key(revision));
    }
}

/// A command that starts once this board has rewritten `set`.
pub(crate) struct PendingClaim {
    pub(crate) revision: Revision,
    pub(crate) command: Claimed,
    pub(crate) cause: Cause,
    pub(crate) received_at: Duration,
    /// A command from another source may be newer.
    pub(crate) is_overtaken: bool,
}

#[derive(Clone, Copy)]
pub(crate) enum Claimed {
    Action(Action),
    /// The action is only a prediction, because the output may change before the command starts.
    Toggle(Action),
    Number(Number),
}

impl Device {
    /// Records the result of the command or press in this revision.
    pub(crate) fn record_outcome(&mut self, revision: Revision, outcome: Outcome) {
        if revision >= self.mailbox.completed {
            self.set_error(&outcome);
            self.mailbox.completed = revision;
        }

        if self.mailbox.outcomes.len() >= OUTCOMES_MAX {
            self.mailbox.outcomes.pop_first();
        }
        self.mailbox.outcomes.insert(revision.0.unsigned_abs(), outcome);

        self.outbox.hold_until(Duration::ZERO);
        self.mark_changed(Urgency::Immediate);
    }

    /// Call this for a client's command that has bypassed `set`. A command in `set` may be older
    /// until the cluster has the state that results.
    pub(crate) fn overtake_remote_commands(&mut self) {
        self.mailbox.version_before_local = Some(self.saved.version);
    }

    /// Gives the state a new version if a local command has ended without changing it, for example
    /// because the driver has failed. Other boards learn of the command only that way.
    pub(crate) fn publish_local_command(&mut self) {
        let has_ended = self.output.as_ref().is_some_and(|output| !output.has_attempt());
        if has_ended && self.mailbox.version_before_local == Some(self.saved.version) {
            self.raise_version(self.saved.version.saturating_add(1));
            self.mark_changed(Urgency::Immediate);
        }
    }

    pub(crate) fn has_unpublished_command(&self, keys: &DeviceKeys) -> bool {
        self.mailbox.version_before_local >= Some(keys.saved_version())
    }

    pub(crate) fn has_received(&self, revision: Revision) -> bool {
        self.mailbox.received == revision
    }

    /// Records that the command of this revision is being processed. Its client waits for a report.
    pub(crate) fn mark_received(&mut self, revision: Revision) {
        self.mailbox.received = revision;
        self.outbox.hold_until(Duration::ZERO);
    }

    /// Lets the next report claim a command.
    pub(crate) fn claim(&mut self, claim: PendingClaim) {
        self.mailbox.claim = Some(claim);
        self.mark_changed(Urgency::Immediate);
    }

    /// Forgets the last command without an outcome, because its revision was wrong.
    pub(crate) fn forget_command(&mut self) {
        self.mailbox.claim = None;
        self.mailbox.received = Revision(0);
    }

    pub(crate) fn is_claiming(&self) -> bool {
        self.mailbox.claim.is_some()
    }

    /// Takes the pending claim once `set` has changed, whoever has changed it.
    pub(crate) fn take_ended_claim(&mut self, keys: &DeviceKeys) -> Option<PendingClaim> {
        self.mailbox.claim.take_if(|claim| claim.revision != keys.revision(KeyPart::Set))
    }

    /// Tells whether a command in the next snapshot may be meant for an earlier device of this
    /// name, or be older than a lost command.
    pub(crate) fn distrusts_snapshot(&self) -> bool {
        self.mailbox.distrusts_snapshot
    }

    /// Fails a remote command that has not started yet, so that it cannot start after the reload.
    pub(super) fn fail_pending_claim(&mut self) {
        if let Some(claim) = self.mailbox.claim.take() {
            self.record_outcome(claim.revision, Outcome::Failed(Failure::Reloading));
        }
    }

    pub(crate) fn distrust_snapshot(&mut self) {
        self.mailbox.distrusts_snapshot = true;
    }

    /// From now on, commands are certainly meant for this device.
    pub(crate) fn trust_commands(&mut self) {
        self.mailbox.distrusts_snapshot = false;
    }
}
