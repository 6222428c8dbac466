//! Deletes the keys of devices that no longer exist. Their rules and limits stay, because people
//! may connect them elsewhere. So does a counter's count, in case the counter returns.
//!
//! After a restart, the report of a removed device expires with the old lease. After a reload, the
//! lease lives on, and other boards would trust that *orphaned* report forever. So its deletion is
//! repeated until it is gone, and the lease is not renewed until then. `bugs` enables
//! deliberate faults for tests.

use std::collections::BTreeSet;
use std::time::Duration;

use solder_base::types::{Bytes, KeyRange, LeaseId, TxnOp, txn};

use super::ReportPublisher;
use crate::controller::cluster::{DeviceKeys, KeyCache};
use crate::controller::common::Deadlines;
use crate::controller::device::{Device, Devices};
use crate::controller::interface::BoardView;
use crate::{DeviceBug, DeviceName, KeyPart, UNKNOWN};

/// This limit keeps a transaction below `limits::TXN_OPS_MAX`.
const TXN_DELETES_MAX: usize = 60;

/// The pause between attempts to delete an orphaned report.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(super) struct StaleKeys {
    queued: BTreeSet<Bytes>,
    /// The last search has found orphaned reports.
    has_orphans: bool,
    retry_at: Duration,
}

impl StaleKeys {
    fn queue(&mut self, keys: &DeviceKeys, parts: &[KeyPart]) {
        // The cache can lack a key that exists, such as a forgotten command.
        if let Some(row) = keys.rows().values().next()
            && let Some((device, _)) = DeviceName::from_key(&row.key)
        {
            self.queued.extend(parts.iter().map(|part| device.key(part)));
        }
    }
}

impl ReportPublisher {
    /// Deletes the keys of devices that were removed from the config before the start.
    pub(crate) fn delete_removed_devices(&mut self, devices: &Devices, keys: &KeyCache) {
        let Some(list) = keys.board_list().filter(|list| !list.is_inferred) else { return };
        for (name, device) in list.devices {
            if !devices.contains(&name) {
                self.delete_device_keys(keys.device(&name), device.counter);
            }
        }
    }

    pub(crate) fn delete_device_keys(&mut self, keys: &DeviceKeys, is_counter: bool) {
        use KeyPart::{Asked, Info, Press, Reason, Saved, Set, State};

        self.stale_keys.queue(keys, &[State, Info, Set, Asked, Reason, Press]);
        if !is_counter {
            self.stale_keys.queue(keys, &[Saved]);
        }
    }

    pub(crate) fn delete_report(&mut self, keys: &DeviceKeys) {
        self.stale_keys.queue(keys, &[KeyPart::State, KeyPart::Info]);
    }

    /// The reports that have no device and will not expire, each with its name and its lease.
    pub(super) fn orphaned_reports(
        &self,
        devices: &Devices,
        board: BoardView,
    ) -> Vec<(String, LeaseId)> {
        let mut orphans = Vec::new();
        for (name, keys) in board.keys.iter() {
            if devices.contains(name) || board.config.bugs.has(DeviceBug::RemovedReportStays) {
                continue;
            }
            let Some(report) = keys.row(KeyPart::Info) else { continue };

            // A board that starts during an alarm has no lease, and calls its devices unknown.
            let is_from_alarm =
                report.lease.is_none() && keys.has_value(KeyPart::State, UNKNOWN.as_bytes());
            if is_from_alarm || Some(report.lease) == self.lease {
                orphans.push((name.clone(), report.lease));
            }
        }
        orphans
    }

    /// Deletes the next batch of stale keys, except those whose device exists again.
    pub(super) fn delete_ops(
        &mut self,
        devices: &Devices,
        board: BoardView,
        timer: &mut Deadlines,
    ) -> Vec<TxnOp> {
        self.queue_orphaned_reports(devices, board, timer);

        let mut ops = Vec::new();
        while ops.len() < TXN_DELETES_MAX
            && let Some(key) = self.stale_keys.queued.pop_first()
        {
            let Some((device, _)) = DeviceName::from_key(&key) else { continue };
            if !devices.get(&device.name).is_some_and(Device::exists) {
                ops.push(txn::delete(KeyRange::single(key)));
            }
        }
        ops
    }

    fn queue_orphaned_reports(
        &mut self,
        devices: &Devices,
        board: BoardView,
        timer: &mut Deadlines,
    ) {
        if !self.stale_keys.has_orphans && !devices.are_all_awake() {
            return;
        }

        let orphans = self.orphaned_reports(devices, board);
        self.stale_keys.has_orphans = !orphans.is_empty();
        if orphans.is_empty() || !timer.is_due(self.stale_keys.retry_at) {
            return;
        }

        self.stale_keys.retry_at = timer.now() + RETRY_INTERVAL;
        for (name, _) in orphans {
            let keys = board.keys.device(&name);
            let has_count = keys.saved().is_some_and(|saved| saved.count > 0);
            self.delete_device_keys(keys, has_count);
        }
    }
}
