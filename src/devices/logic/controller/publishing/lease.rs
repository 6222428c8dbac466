//! Keeps the lease of the reports alive, for as long as they are true.

use std::time::Duration;

use solder_base::types::{Error, LeaseId};

use super::ReportPublisher;
use crate::KeyPart;
use crate::controller::common::{Deadlines, Urgency};
use crate::controller::device::Devices;
use crate::controller::interface::{BoardView, Effect};

/// The lease is renewed this often per TTL, so that it survives a lost renewal.
const RENEWALS_PER_TTL: u32 = 3;

impl ReportPublisher {
    /// Grants or renews the lease of the reports, unless that would keep a stale report alive.
    pub(crate) fn poll_lease(
        &mut self,
        devices: &Devices,
        board: BoardView,
        timer: &mut Deadlines,
    ) -> Option<Effect> {
        if !board.link.is_current() || devices.is_empty() || !timer.is_due(self.lease_due?) {
            return None;
        }

        let is_allowed = match self.lease {
            None => !board.link.has_alarm(),
            Some(lease) => {
                board.link.is_watching() && !self.has_stale_report(lease, devices, board)
            }
        };
        if !is_allowed {
            return None;
        }
        self.lease_due = None;
        Some(Effect::Lease(self.lease))
    }

    /// Tells whether this lease holds a report that the board has failed to replace or delete.
    fn has_stale_report(&self, lease: LeaseId, devices: &Devices, board: BoardView) -> bool {
        if self
            .orphaned_reports(devices, board)
            .iter()
            .any(|(_, orphan_lease)| *orphan_lease == lease)
        {
            return true;
        }

        devices
            .iter()
            .filter(|(_, device)| device.outbox().has_failed())
            .filter_map(|(name, _)| board.keys.device(name).row(KeyPart::Info))
            .any(|row| row.lease == lease)
    }

    /// The result of `Effect::Lease`.
    pub(crate) fn leased(
        &mut self,
        now: Duration,
        result: Result<LeaseId, Error>,
        devices: &mut Devices,
    ) {
        match result {
            Ok(lease) => {
                self.lease_due = Some(now + self.lease_ttl / RENEWALS_PER_TTL);
                if self.lease != Some(lease) {
                    self.lease = Some(lease);
                    devices.mark_all_changed(Urgency::Immediate);
                }
            }
            Err(Error::LeaseNotFound) => {
                self.lease = None;
                self.lease_due = Some(now);
            }
            Err(_) => self.lease_due = Some(now + self.backoff.next_pause()),
        }
    }

    /// Moves the next lease request, unless a request is running.
    pub(super) fn reschedule_lease(&mut self, at: Duration) {
        if self.lease_due.is_some() {
            self.lease_due = Some(at);
        }
    }
}
