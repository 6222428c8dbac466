//! Limits the wear that reports cause on SD cards.
//!
//! There are two budgets: one for all reports, and an extra allowance for *control* traffic, on
//! which other devices or a restart depend. `admit` chooses the budget for a report that is due,
//! and `charge` spends it once the size of the write is known. A device that can use neither budget
//! is *throttled*. `timer.is_due` also schedules a wakeup if its time is still ahead.
//!
//! Commands have no budget. A command costs one write on the device's board, two through the key
//! `set`, and three from another board. A timer or a pulse adds one write when it ends.
//!
//! The budgets count bytes of the WAL. With 1000 keys, database writes and compaction add about a
//! quarter. Other boards let a throttled input's value age while its change waits, and a throttled
//! sensor's value only if the change matters to a limit.

use std::time::Duration;

use solder_base::types::TxnOp;

use super::budget::{Account, WriteBudget};
use crate::controller::common::{Deadlines, Urgency};
use crate::controller::device::Device;
use crate::{DeviceBug, DeviceBugs};

/// The WAL is written in blocks.
const BLOCK_BYTES: u64 = 4096;

/// An estimate of what the encoding of an operation adds to its keys and values.
const OP_OVERHEAD_BYTES: usize = 16;

/// After a quiet period, a burst may use the daily report budget divided by this number.
const BURST_DIVISOR: u64 = 4;

/// What control traffic may write in addition to the report budget: one block in 3.5 s on average.
const CONTROL_BYTES_PER_DAY: u64 = 100_000_000;

const CONTROL_BURST_BYTES: u64 = 4_000_000;

/// A device is shown as throttled until nothing has delayed it for this long.
const THROTTLED_TIME: Duration = Duration::from_secs(30);

const THROTTLED_ADVICE: &str =
    "devices that report too often wear out SD cards. See --device-report-bytes";

/// A device whose report is part of the next write.
pub(super) struct DueReport {
    pub(super) name: String,
    /// Selects the budget that pays for the report.
    pub(super) traffic_class: Urgency,
}

pub(super) struct Throttle {
    report_budget: WriteBudget,
    control_budget: WriteBudget,
    written_bytes: u64,
}

impl Throttle {
    pub(super) fn new(bytes_per_day: u64) -> Throttle {
        Throttle {
            report_budget: WriteBudget::new(bytes_per_day, bytes_per_day / BURST_DIVISOR),
            control_budget: WriteBudget::new(CONTROL_BYTES_PER_DAY, CONTROL_BURST_BYTES),
            written_bytes: 0,
        }
    }

    /// Returns the traffic class of a device's report, if a report is due and may be written now.
    pub(super) fn admit(
        &mut self,
        timer: &mut Deadlines,
        device: &mut Device,
        bugs: DeviceBugs,
    ) -> Option<Urgency> {
        let outbox = device.outbox();
        let urgency = outbox.due()?;
        if !outbox.has_failed() && outbox.is_held(timer) {
            return None;
        }
        if bugs.has(DeviceBug::SharedBudget) && !self.report_budget.allows(timer, &Account::Board) {
            return None;
        }

        // An immediate report is free.
        if urgency == Urgency::Immediate {
            return Some(Urgency::Immediate);
        }
        if outbox.is_deferred(timer) {
            return None;
        }

        // The first attempt has paid for this report, and the lease is waiting for it.
        if outbox.has_failed() {
            return Some(Urgency::Immediate);
        }
        self.choose_budget(timer, device, urgency)
    }

    /// A report uses the report budget first, and a control report then falls back to the control
    /// allowance. A device that can use neither is throttled.
    fn choose_budget(
        &mut self,
        timer: &mut Deadlines,
        device: &mut Device,
        urgency: Urgency,
    ) -> Option<Urgency> {
        let account = Account::Device(device.name().name.clone());
        if self.report_budget.allows(timer, &account) {
            return Some(Urgency::Telemetry);
        }
        if urgency == Urgency::Control && self.control_budget.allows(timer, &account) {
            return Some(Urgency::Control);
        }

        // One more report shows that the device is throttled.
        let is_newly_throttled = device.mark_throttled(timer.now());
        if is_newly_throttled {
            log::warn!("device {} is throttled: {THROTTLED_ADVICE}", device.name());
            return Some(Urgency::Telemetry);
        }
        None
    }

    /// Divides the cost of a write equally among the devices that it reports.
    pub(super) fn charge(
        &mut self,
        now: Duration,
        ops: &[TxnOp],
        reports: &[DueReport],
        bugs: DeviceBugs,
    ) {
        let payload_bytes: usize = ops.iter().map(wal_bytes).sum();
        let bytes = (payload_bytes as u64).next_multiple_of(BLOCK_BYTES);
        self.written_bytes += bytes;

        for report in reports {
            let share = bytes.div_ceil(reports.len() as u64);
            if bugs.has(DeviceBug::SharedBudget) {
                self.report_budget.spend(now, &Account::Board, share);
                continue;
            }

            let account = Account::Device(report.name.clone());
            match report.traffic_class {
                Urgency::Telemetry => self.report_budget.spend(now, &account, share),
                Urgency::Control => self.control_budget.spend(now, &account, share),
                Urgency::Immediate => {}
            }
        }
    }

    /// Stops showing a device as throttled once it has been quiet, and the budget allows a report.
    pub(super) fn end_throttling(&mut self, timer: &mut Deadlines, device: &mut Device) {
        let Some(throttled_at) = device.throttled_at() else { return };
        if device.outbox().due().is_some() || !timer.is_due(throttled_at + THROTTLED_TIME) {
            return;
        }

        let account = Account::Device(device.name().name.clone());
        if self.report_budget.allows(timer, &account) {
            device.end_throttling();
        }
    }

    /// Charges a write of the durable file to the allowance for control traffic, unless that is
    /// used up.
    pub(super) fn may_write_file(&mut self, timer: &mut Deadlines) -> bool {
        let is_allowed = self.control_budget.allows(timer, &Account::Board);
        if is_allowed {
            self.control_budget.spend(timer.now(), &Account::Board, BLOCK_BYTES);
        }
        is_allowed
    }

    pub(super) fn written_bytes(&self) -> u64 {
        self.written_bytes
    }
}

/// The bytes that an operation adds to the WAL.
fn wal_bytes(op: &TxnOp) -> usize {
    let payload_bytes = match op {
        TxnOp::Put(put) => put.key.len() + put.value.len(),
        TxnOp::Txn(txn) => {
            let compares: usize = txn.compare.iter().map(|compare| compare.range.key.len()).sum();
            let branches: usize = txn.success.iter().chain(&txn.failure).map(wal_bytes).sum();
            compares + branches
        }
        TxnOp::DeleteRange(delete) => delete.range.key.len(),
        TxnOp::Range(_) => 0,
    };
    OP_OVERHEAD_BYTES + payload_bytes
}
