//! Confirms to another board that the reports in the store are still true.
//!
//! A report is written only when its device changes, so its age says nothing. A board that reads
//! the device therefore keeps asking the device's board. This *check* bypasses the store, and
//! writes nothing:
//!
//! ```text
//!   house --> tank   ["wet"]
//!   house <-- tank   {"start":3,"now_ms":81200,"revisions":{"wet":417}}
//! ```
//!
//! If `house` has the report of revision 417, it knows that the value was true when it asked. No
//! failure on the way can fake that: not a dead board, a stalled disk or a link that loses entries.
//! `freshness` is the side that asks.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use solder_base::types::{Bug, LeaseId};

use super::Controller;
use super::device::Device;
use super::readings::Reading;
use crate::{KeyPart, Report};

/// A request to confirm the reports of some devices of one board.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReportCheck {
    pub board: String,
    pub devices: Vec<String>,
    /// The leases of those reports, for a board that cannot confirm them.
    pub leases: BTreeSet<LeaseId>,
    pub sent_at: Duration,
}

/// The result of a [`ReportCheck`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CheckResult {
    Confirmed(ConfirmedReports),
    /// The board is older than 0.4.0, or a program writes its reports. But it is not offline, its
    /// leases are alive, and this board has everything that the cluster has committed.
    Alive,
    /// One of the leases has expired. A cluster that rejects all writes cannot delete its keys.
    LeaseExpired,
    NoResponse,
}

/// A board's response to a check. Boards of different versions exchange it as JSON.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub struct ConfirmedReports {
    /// See `ReportClock`.
    pub start: u64,
    pub now_ms: u64,
    /// The revision of each report that is true now, by the name of its device.
    pub revisions: BTreeMap<String, i64>,
}

impl Controller {
    /// Responds to another board's check of these devices.
    pub fn confirm_reports(&self, now: Duration, names: &[String]) -> ConfirmedReports {
        let is_cut_off =
            !self.link.has_quorum && now >= self.link.since + self.freshness.grace.overdue_after;

        let mut revisions = BTreeMap::new();
        for name in names {
            if !is_cut_off && let Some(revision) = self.revision_if_true(name) {
                revisions.insert(name.clone(), revision);
            }
        }

        ConfirmedReports {
            start: self.config.start_number,
            now_ms: now.as_millis() as u64,
            revisions,
        }
    }

    /// Returns the revision of a device's report in the store, unless the device has changed since.
    fn revision_if_true(&self, name: &str) -> Option<i64> {
        let device = self.devices.get(name)?;
        let row = self.keys.device(name).rows.get(&KeyPart::Info)?;
        let report = Report::parse(&row.value)?;

        let is_same = report.state == device.state()
            && report.uncertain == device.is_uncertain()
            && report.trust == device.published_trust();
        let is_true = is_same
            || self.is_close_enough(device, &report)
            || self.config.bugs.has(Bug::ConfirmsOutdatedReport);
        is_true.then_some(row.rev.main.0)
    }

    /// A throttled sensor always has a newer value than its report. As with the setting `change`,
    /// that is acceptable unless the difference matters to a limit.
    fn is_close_enough(&self, device: &Device, report: &Report) -> bool {
        let Some(Reading::Number(value)) = device.reading() else { return false };
        let Reading::Number(published) = Reading::from_report(report) else { return false };

        let awaits_only_budget = device.status.throttled_at.is_some()
            && self.link.is_connected()
            && device.outbox.in_flight.is_none()
            && !device.outbox.has_failed;
        awaits_only_budget && !self.keys.consumers.crosses_bound(&device.name, published, value)
    }
}
