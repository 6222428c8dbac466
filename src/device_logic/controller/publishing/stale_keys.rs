//! Deletes the keys of devices that no longer exist. Their rules and limits stay, because people
//! may connect them elsewhere. So does a counter's count, in case the counter returns.
//!
//! After a restart, the report of a removed device expires with the old lease. After a reload, the
//! lease lives on, and other boards would trust that *orphaned* report forever. So its deletion is
//! repeated until it is gone, and `publish` does not renew the lease meanwhile. `bugs` enables
//! deliberate faults for tests.

use std::collections::BTreeSet;
use std::time::Duration;

use solder_base::types::{Bug, Bytes, KeyRange, LeaseId, TxnOp};

use super::Controller;
use super::device::Device;
use super::timer::Deadlines;
use crate::{DeviceName, KeyPart, UNKNOWN, txn};

/// This limit keeps a transaction below `limits::TXN_OPS_MAX`.
const TXN_DELETES_MAX: usize = 60;

/// The pause between attempts to delete an orphaned report.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(super) struct StaleKeys {
    queued: BTreeSet<Bytes>,
    retry_at: Duration,
}

impl Controller {
    /// Deletes the keys of devices that were removed from the config before the start.
    pub(super) fn delete_removed_devices(&mut self) {
        let Some(listed) = self.keys.board_list().and_then(|list| list.devices) else { return };
        for (name, device) in listed {
            if !self.devices.contains_key(&name) {
                self.delete_device_keys(&name, device.counter);
            }
        }
    }

    pub(super) fn delete_device_keys(&mut self, name: &str, is_counter: bool) {
        use KeyPart::{Asked, Info, Press, Reason, Saved, Set, State};

        self.delete_keys(name, &[State, Info, Set, Asked, Reason, Press]);
        if !is_counter {
            self.delete_keys(name, &[Saved]);
        }
    }

    pub(super) fn delete_keys(&mut self, name: &str, parts: &[KeyPart]) {
        let keys = self.keys.device(name);
        for part in parts {
            if let Some(row) = keys.rows.get(part) {
                self.publisher.stale_keys.queued.insert(row.key.clone());
            }
        }
    }

    /// The reports that have no device and will not expire, each with its name and its lease.
    pub(super) fn orphaned_reports(&self) -> Vec<(String, LeaseId)> {
        let mut orphans = Vec::new();
        for (name, keys) in &self.keys.devices {
            if self.devices.contains_key(name) || self.config.bugs.has(Bug::RemovedReportStays) {
                continue;
            }
            let Some(report) = keys.rows.get(&KeyPart::Info) else { continue };

            // A board that starts during an alarm has no lease, and calls its devices unknown.
            let is_from_alarm =
                report.lease.is_none() && keys.has_value(KeyPart::State, UNKNOWN.as_bytes());
            if is_from_alarm || Some(report.lease) == self.publisher.lease {
                orphans.push((name.clone(), report.lease));
            }
        }
        orphans
    }

    /// Deletes the next batch of stale keys, except those whose device exists again.
    pub(super) fn delete_ops(&mut self, timer: &mut Deadlines) -> Vec<TxnOp> {
        self.queue_orphaned_reports(timer);

        let mut ops = Vec::new();
        while ops.len() < TXN_DELETES_MAX
            && let Some(key) = self.publisher.stale_keys.queued.pop_first()
        {
            let Some((device, _)) = DeviceName::from_key(&key) else { continue };
            if !self.devices.get(&device.name).is_some_and(Device::exists) {
                ops.push(txn::delete(KeyRange::single(key)));
            }
        }
        ops
    }

    fn queue_orphaned_reports(&mut self, timer: &mut Deadlines) {
        let orphans = self.orphaned_reports();
        if orphans.is_empty() || !timer.is_due(self.publisher.stale_keys.retry_at) {
            return;
        }

        self.publisher.stale_keys.retry_at = timer.now + RETRY_INTERVAL;
        for (name, _) in orphans {
            let saved = self.keys.device(&name).saved.as_ref();
            let has_count = saved.is_some_and(|saved| saved.count > 0);
            self.delete_device_keys(&name, has_count);
        }
    }
}
