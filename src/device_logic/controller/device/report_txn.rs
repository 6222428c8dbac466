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
//! reports, and `mailbox` explains claims.

use std::time::Duration;

use serde::Serialize;
use solder_base::types::{Bug, LeaseId, TxnOp, TxnRequest};

use super::Controller;
use super::device::Device;
use super::keys::DeviceKeys;
use super::saved::SavedState;
use crate::{KeyPart, ReportClock, txn};

/// The shortest time between two reports of one device, unless a client waits.
const REPORT_INTERVAL: Duration = Duration::from_millis(100);

impl Controller {
    /// Builds the transaction for one device, and marks its report as in flight.
    pub(super) fn report_op(&mut self, now: Duration, name: &str) -> Option<TxnOp> {
        let device = self.devices.get_mut(name)?;
        let keys = self.keys.device(name);
        let mut ops = device.unleased_ops(keys);

        device.outbox.in_flight = device.outbox.due.take();
        device.outbox.not_before = now + REPORT_INTERVAL;
        device.outbox.is_masked = device.needs_mask(self.link.has_alarm, self.publisher.lease);

        // A state on another lease must be written again, even if it is the same.
        let lease = self.publisher.lease.unwrap_or(LeaseId::NONE);
        let published =
            keys.rows.get(&KeyPart::State).filter(|row| row.lease == lease).map(|row| &*row.value);

        let mut report = if device.outbox.is_masked {
            // Wires must not act later on the presses that this report hides.
            if device.is_input() {
                device.input.late_reports += 1;
            }
            device.masked_report(now, self.publisher.clock)
        } else {
            device.outgoing_report(now, self.publisher.clock, published)
        };

        // A report may show a short press that has already ended.
        let is_replayed = !device.outbox.is_masked && report.state != device.state();
        let true_at = if is_replayed { device.status.since } else { now };
        report.clock = Some(ReportClock {
            start: self.config.start_number,
            state_ms: true_at.as_millis() as u64,
            edge_ms: device.input.unpublished_since.map(|at| at.as_millis() as u64),
        });
        device.input.unsent_since = None;

        let state = report.shown_state().as_bytes();
        let has_new_state = published != Some(state);
        if has_new_state || self.config.bugs.has(Bug::StateWrittenTwice) {
            ops.push(device.put(KeyPart::State, state.to_vec(), lease));
        }

        let info = to_json(&report);
        ops.push(device.put(KeyPart::Info, info.clone(), lease));
        device.outbox.last_sent = Some((report, info.into()));
        Some(device.if_unchanged(keys, KeyPart::Info, ops, Vec::new()))
    }
}

impl Device {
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

        let claimed = self.mailbox.claim.as_ref().map(|claim| claim.revision.0);
        let records_claim = claimed.is_some() && self.is_persistent();
        if records_claim || self.must_write_saved(keys) {
            ops.push(self.put_saved(claimed));
        }

        let reason = match (&self.mailbox.claim, &self.output) {
            (Some(claim), _) => claim.cause.name(),
            (None, Some(output)) => output.intent().cause.name(),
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
}

pub(super) fn to_json(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("strings and numbers always serialize")
}
