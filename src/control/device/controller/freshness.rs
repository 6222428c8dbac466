//! Decides when the reports of other boards can no longer be trusted.
//!
//! A board that cannot publish a change stops renewing the lease of its reports (see `publish`).
//! That is not enough, because older versions keep renewing it, and because a cluster that rejects
//! all writes cannot delete the keys of an expired lease. So a report also counts as unknown:
//!
//! - while the cluster has an alarm;
//! - while the leader reports that its lease has expired.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use solder_base::types::LeaseId;

use super::device::Urgency;
use super::link::SyncState;
use super::timer::Deadlines;
use super::{Controller, Effect};
use crate::device::DeviceName;

/// How long other boards get to replace their stale reports after an alarm. They retry failed
/// writes every two seconds.
const REPUBLISH_TIME: Duration = Duration::from_secs(5);

/// Leases are checked this often per TTL. A check is a request to the leader, and writes nothing.
const CHECKS_PER_TTL: u32 = 6;

#[derive(Default)]
pub(super) struct Freshness {
    /// The lease of the last report of each remote input.
    leases: BTreeMap<DeviceName, LeaseId>,
    expired: BTreeSet<LeaseId>,
    checked_at: Duration,
    /// When to read the reports that have not been rewritten since they became trustworthy again.
    reread_at: Option<Duration>,
}

impl Controller {
    /// Tells the controller whether the cluster has a NOSPACE or CORRUPT alarm.
    pub fn set_alarm(&mut self, now: Duration, has_alarm: bool) {
        if self.link.has_alarm == has_alarm {
            return;
        }
        self.link.has_alarm = has_alarm;

        // During an alarm, some reports are *masked*: they call the state unknown. See `outbox`.
        for device in self.devices.values_mut() {
            if device.output.is_none() || device.outbox.is_masked {
                device.mark_changed(Urgency::Control);
            }
        }

        let inputs = self.remote_inputs();
        if has_alarm {
            for input in &inputs {
                self.observe_remote_unknown(now, input);
            }
        } else if !inputs.is_empty() {
            self.freshness.reread_at = Some(now + REPUBLISH_TIME);
        }
    }

    /// The result of [`Effect::CheckLease`], if the leader has responded.
    pub fn lease_checked(&mut self, now: Duration, lease: LeaseId, is_alive: bool) {
        if is_alive {
            // A new leader gives every lease its full TTL again.
            let was_expired = self.freshness.expired.remove(&lease);
            if was_expired {
                self.freshness.reread_at = Some(now + REPUBLISH_TIME);
            }
            return;
        }

        self.freshness.expired.insert(lease);
        for input in self.remote_inputs() {
            if self.freshness.leases.get(&input) == Some(&lease) {
                self.observe_remote_unknown(now, &input);
            }
        }
    }

    /// Records the lease of an input's report, and returns whether the report can be trusted.
    pub(super) fn admit_report(&mut self, input: &DeviceName, lease: LeaseId) -> bool {
        if lease.is_none() {
            self.freshness.leases.remove(input);
        } else {
            self.freshness.leases.insert(input.clone(), lease);
        }
        !self.link.has_alarm && !self.freshness.expired.contains(&lease)
    }

    pub(super) fn poll_freshness(&mut self, timer: &mut Deadlines) {
        if !self.link.is_connected() || self.is_stopping {
            return;
        }
        if timer.take_due(&mut self.freshness.reread_at) {
            self.link.sync = SyncState::Needed;
        }

        let check_at = self.freshness.checked_at + self.config.lease_ttl / CHECKS_PER_TTL;
        if self.freshness.leases.is_empty() || !timer.is_due(check_at) {
            return;
        }
        self.freshness.checked_at = timer.now;

        // Forget the leases that no automation depends on, and check the others.
        let inputs = self.remote_inputs();
        self.freshness.leases.retain(|input, _| inputs.contains(input));
        let leases: BTreeSet<LeaseId> = self.freshness.leases.values().copied().collect();
        self.freshness.expired.retain(|lease| leases.contains(lease));
        self.effects.extend(leases.into_iter().map(Effect::CheckLease));
    }
}
