//! Builds the nested transaction that publishes the state of one device.
//!
//! ```text
//!   if `info` is unchanged                so a delayed write cannot overwrite a newer one
//!       if `set` is unchanged             so a new command is never overwritten
//!           put `saved`, `reason`, `set`  this claims a command, or makes `set` show the intent
//!       else put `saved`
//!       put the state, if it differs
//!       put `info`
//! ```
//!
//! `info` is the device's report, `set` is its latest command, `reason` acknowledges that command,
//! and `saved` is the state that survives a restart. `outbox` explains the intent and masked
//! reports, and `remote_commands` explains claims.

use std::time::Duration;

use serde::Serialize;
use solder_base::types::{LeaseId, TxnOp, TxnRequest, txn};

use super::Device;
use super::mailbox::Claimed;
use crate::controller::cluster::DeviceKeys;
use crate::controller::conditions::UtcClock;
use crate::controller::saved::SavedState;
use crate::{Action, DeviceBug, DeviceBugs, KeyPart, Number, ReportClock, StoredCommand};

/// What the reports of all devices in one write have in common.
#[derive(Clone, Copy)]
pub(crate) struct ReportContext {
    pub(crate) lease: Option<LeaseId>,
    pub(crate) clock: UtcClock,
    pub(crate) has_alarm: bool,
    /// See `ReportClock::start`.
    pub(crate) start_number: u64,
    pub(crate) bugs: DeviceBugs,
}

impl Device {
    /// Builds the transaction for one device, and marks its report as in flight.
    pub(crate) fn report_op(
        &mut self,
        now: Duration,
        keys: &DeviceKeys,
        context: ReportContext,
    ) -> TxnOp {
        let mut ops = self.unleased_ops(keys);

        let is_masked = self.needs_mask(context.has_alarm, context.lease);
        self.outbox.start_write(now, is_masked);

        // A state on another lease must be written again, even if it is the same.
        let lease = context.lease.unwrap_or(LeaseId::NONE);
        let published =
            keys.row(KeyPart::State).filter(|row| row.lease == lease).map(|row| &*row.value);

        let mut report = if is_masked {
            // Wires must not act later on the presses that this report hides.
            if self.is_input() {
                self.input.start_series();
            }
            self.masked_report(now, context.clock)
        } else {
            self.outgoing_report(now, context.clock, published)
        };

        // A report may show a short press that has already ended.
        let is_replayed = !is_masked && report.state != self.state();
        let true_at = if is_replayed { self.status.since } else { now };
        report.clock = Some(ReportClock {
            start: context.start_number,
            state_ms: true_at.as_millis() as u64,
            edge_ms: self.input.unpublished_since().map(|at| at.as_millis() as u64),
            expires_in_ms: self.expires_in_ms(now),
        });
        self.input.report_sent();

        let state = report.shown_state().as_bytes();
        let has_new_state = published != Some(state);
        if has_new_state || context.bugs.has(DeviceBug::StateWrittenTwice) {
            ops.push(self.put(KeyPart::State, state.to_vec(), lease));
        }

        let info = to_json(&report);
        ops.push(self.put(KeyPart::Info, info.clone(), lease));
        self.outbox.record_sent(report, info.into());
        self.if_unchanged(keys, KeyPart::Info, ops, Vec::new())
    }

    /// The writes of `saved`, `reason` and `set`, which stay when the board goes offline.
    fn unleased_ops(&self, keys: &DeviceKeys) -> Vec<TxnOp> {
        let mut save_only = Vec::new();
        if self.must_write_saved(keys) {
            save_only.push(self.put_saved(None));
        }

        if !self.must_write_command(keys) {
            return save_only;
        }
        vec![self.if_unchanged(keys, KeyPart::Set, self.command_ops(keys), save_only)]
    }

    /// The writes that depend on `set` being unchanged.
    fn command_ops(&self, keys: &DeviceKeys) -> Vec<TxnOp> {
        let mut ops = Vec::new();

        let claimed = self.mailbox.claim().map(|claim| claim.revision.0);
        let records_claim = claimed.is_some() && self.is_persistent();
        if records_claim || self.must_write_saved(keys) {
            ops.push(self.put_saved(claimed));
        }

        let reason = match (self.mailbox.claim(), &self.output) {
            (Some(claim), _) => claim.cause.name(),
            (None, Some(output)) => output.intended_by().name(),
            (None, None) if self.saved.value.is_some() => self.status.by.clone(),
            (None, None) => keys.client(),
        };
        ops.push(self.put(KeyPart::Reason, reason.into_bytes(), LeaseId::NONE));

        if let Some(action) = self.next_set(keys) {
            ops.push(self.put(KeyPart::Set, action.to_string().into_bytes(), LeaseId::NONE));
        }
        ops
    }

    fn put_saved(&self, claimed: Option<i64>) -> TxnOp {
        let saved = SavedState { claimed, ..self.saved.clone() };
        self.put(KeyPart::Saved, to_json(&saved), LeaseId::NONE)
    }

    fn put(&self, part: KeyPart, value: Vec<u8>, lease: LeaseId) -> TxnOp {
        txn::put(self.name.key(&part), value, lease)
    }

    /// Runs `success` if the key still has the revision that it has in `keys`, and else `failure`.
    fn if_unchanged(
        &self,
        keys: &DeviceKeys,
        part: KeyPart,
        success: Vec<TxnOp>,
        failure: Vec<TxnOp>,
    ) -> TxnOp {
        let request = txn::if_unchanged(self.name.key(&part), keys.revision(part), success);
        TxnOp::Txn(Box::new(TxnRequest { failure, ..request }))
    }

    /// Returns the value to write to `set` in order to claim a command or to show the intent.
    fn next_set(&self, keys: &DeviceKeys) -> Option<StoredCommand> {
        let action = match self.mailbox.claim().map(|claim| claim.command) {
            Some(Claimed::Number(value)) => return Some(StoredCommand::Number(value)),
            // Clients read a level from this key, and may know neither `keep` nor `auto`.
            Some(Claimed::Action(Action::Keep(level))) => Action::Level(level),
            Some(Claimed::Action(Action::Auto)) => self.output.as_ref()?.intent_as_action(),
            Some(Claimed::Action(action) | Claimed::Toggle(action)) => action,
            None if self.number.is_some() => {
                return self.unshown_set_point(keys).map(StoredCommand::Number);
            }
            None => self.unshown_intent(keys)?,
        };
        Some(StoredCommand::Action(action))
    }

    fn unshown_set_point(&self, keys: &DeviceKeys) -> Option<Number> {
        self.saved.value.filter(|&value| keys.is_leased() || keys.number() != Some(value))
    }

    fn unshown_intent(&self, keys: &DeviceKeys) -> Option<Action> {
        let output = self.output.as_ref()?;
        let action = output.intent_as_action();
        let is_outdated = if keys.has(KeyPart::Set) {
            keys.is_leased() || keys.action() != Some(action)
        } else {
            output.decisions() > 0 || action != Action::Level(output.settings().initial)
        };

        // A command that is still running stays in `set`.
        if is_outdated && !output.has_attempt() { Some(action) } else { None }
    }

    /// Tells whether `reason` must be written to show that the command in `set` has a result.
    fn must_acknowledge(&self, keys: &DeviceKeys) -> bool {
        let is_completed = self.mailbox.completed() >= keys.revision(KeyPart::Set);
        keys.has_new_command() && is_completed && !keys.is_leased() && self.exists()
    }

    /// Tells whether `set` or `reason` must be written.
    pub(super) fn must_write_command(&self, keys: &DeviceKeys) -> bool {
        self.next_set(keys).is_some() || self.must_acknowledge(keys)
    }

    /// Tells whether the key `saved` must be written.
    pub(super) fn must_write_saved(&self, keys: &DeviceKeys) -> bool {
        self.is_persistent() && keys.saved_version() != self.saved.version
    }
}

pub(crate) fn to_json(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("strings and numbers always serialize")
}
