//! Decides how far the values of other boards can be trusted.
//!
//! Each value has one age: the time since it was last known to be true (see `remote_input`). It
//! does not matter why a proof is missing. The [`Trust`] falls with that age:
//!
//! ```text
//!   0            overdue_after        stale_after                   the lease's TTL
//!   |-- Current --|----- Overdue -----|----------- Stale -----------|-- Unknown -->
//! ```
//!
//! All values are also unknown while the cluster has an alarm.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::time::Duration;

use solder_base::types::Bug;

use super::device::Urgency;
use super::link::SyncState;
use super::observation::Timing;
use super::remote_input::RemoteInput;
use super::report_check::{CheckResult, ReportCheck};
use super::timer::Deadlines;
use super::{Controller, Effect};
use crate::{DeviceName, KeyRow, Report, Trust};

/// How long other boards get to replace their stale reports after an alarm. They retry failed
/// writes every two seconds.
const REPUBLISH_TIME: Duration = Duration::from_secs(5);

/// The times that depend on the cluster's election timeout.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GracePeriods {
    /// How often other boards are asked to confirm their reports.
    pub check_interval: Duration,
    /// From this age on, a value switches nothing on.
    pub overdue_after: Duration,
    /// At this age, the limits that read a value trip.
    pub stale_after: Duration,
}

pub(super) struct Freshness {
    pub(super) grace: GracePeriods,
    inputs: BTreeMap<DeviceName, RemoteInput>,
    /// When to read the reports that have not been rewritten since an alarm.
    reread_at: Option<Duration>,
}

impl Freshness {
    pub(super) fn new(grace: GracePeriods) -> Freshness {
        Freshness { grace, inputs: BTreeMap::new(), reread_at: None }
    }

    /// Tells whether some input has had no recent check that has ended.
    pub(super) fn awaits_checks(&self, now: Duration) -> bool {
        let is_recent = |at| now < at + self.grace.overdue_after;
        self.inputs.values().any(|input| !input.answered_at.is_some_and(is_recent))
    }

    pub(super) fn check_all_now(&mut self) {
        for input in self.inputs.values_mut() {
            input.checked_at = None;
        }
    }

    fn input(&mut self, now: Duration, name: &DeviceName) -> &mut RemoteInput {
        self.inputs.entry(name.clone()).or_insert_with(|| RemoteInput::new(now))
    }

    /// Returns a check for each board that is due. It does not wait for the previous check, which
    /// may have been lost.
    fn due_checks(&mut self, timer: &mut Deadlines) -> Vec<ReportCheck> {
        let mut checks = BTreeMap::new();
        for (name, input) in &self.inputs {
            if input.checked_at.is_none_or(|at| timer.is_due(at + self.grace.check_interval)) {
                checks.entry(name.board.clone()).or_insert_with(|| ReportCheck {
                    board: name.board.clone(),
                    devices: Vec::new(),
                    leases: BTreeSet::new(),
                    sent_at: timer.now,
                });
            }
        }

        for (name, input) in &mut self.inputs {
            let Some(check) = checks.get_mut(&name.board) else { continue };
            check.devices.push(name.name.clone());
            check.leases.extend(input.row().map(|row| row.lease).filter(|lease| !lease.is_none()));
            input.checked_at = Some(timer.now);
        }
        checks.into_values().collect()
    }
}

impl Controller {
    /// Call this when the cluster's timeouts may have changed.
    pub fn set_grace_periods(&mut self, grace: GracePeriods) {
        self.freshness.grace = grace;
    }

    /// Tells the controller whether the cluster has a NOSPACE or CORRUPT alarm.
    pub fn set_alarm(&mut self, now: Duration, has_alarm: bool) {
        if self.link.has_alarm == has_alarm {
            return;
        }
        self.link.has_alarm = has_alarm;

        // During an alarm, some reports are masked (see `outbox`).
        for device in self.devices.values_mut() {
            if device.output.is_none() || device.outbox.is_masked {
                device.mark_changed(Urgency::Control);
            }
        }

        let inputs = self.remote_inputs();
        if has_alarm {
            for input in &inputs {
                self.freshness.input(now, input).forget_report();
                self.observe_remote_unknown(now, input);
            }
        } else if !inputs.is_empty() {
            self.freshness.reread_at = Some(now + REPUBLISH_TIME);
        }
    }

    /// The result of [`Effect::CheckReports`].
    pub fn reports_checked(&mut self, now: Duration, check: &ReportCheck, result: &CheckResult) {
        for name in &check.devices {
            let name = DeviceName::new(&check.board, name);
            if let Some(input) = self.freshness.inputs.get_mut(&name) {
                input.answered_at = Some(now);
                input.checked(&name.name, check, result);
            }
        }
    }

    /// Stores the reading of a remote input. Returns its report, unless its value is unknown, and
    /// whether the changes in it are recent. `timing` says how the row has reached this board.
    pub(super) fn record_remote(
        &mut self,
        now: Duration,
        name: &DeviceName,
        row: Option<&KeyRow>,
        mut timing: Timing,
    ) -> (Option<Report>, Timing) {
        let row = row.filter(|_| !self.link.has_alarm);
        let mut report = row.and_then(KeyRow::live_value).and_then(Report::parse);

        let input = self.freshness.input(now, name);
        match row.zip(report.as_ref()) {
            Some((row, report)) => {
                input.receive(now, row, report);
                if input.timing(now) == Timing::Late && !self.config.bugs.has(Bug::OldPressCounts) {
                    timing = Timing::Late;
                }
            }
            None => input.forget_report(),
        }

        if !self.update_trust(name, &mut Deadlines::new(now)).is_known() {
            report = None;
        }
        self.inputs.record(name, report.as_ref(), timing);
        (report, timing)
    }

    /// Passes the report in `row` to the automations that read a remote input.
    pub(super) fn observe_remote(
        &mut self,
        now: Duration,
        name: &DeviceName,
        row: &KeyRow,
        arrival: Timing,
    ) {
        let (report, timing) = self.record_remote(now, name, Some(row), arrival);

        // A delayed report may show a button as pressed that has long been released. So wires see
        // it only once it is confirmed, or replaced by the next report.
        let input = self.freshness.input(now, name);
        let is_delayed = report.is_some() && timing == Timing::Late && input.is_level_old(now);
        let was_withheld = mem::replace(&mut input.is_withheld, is_delayed || report.is_none());
        if !is_delayed {
            let timing = if was_withheld { Timing::Late } else { timing };
            self.notify_wires_of_report(now, name, report.as_ref(), row.lease, timing);
        }
    }

    pub(super) fn poll_freshness(&mut self, timer: &mut Deadlines) {
        if self.is_stopping {
            return;
        }

        let needed = self.remote_inputs();
        self.freshness.inputs.retain(|name, _| needed.contains(name));
        for name in &needed {
            self.poll_remote_input(name, timer);
        }

        if self.link.is_connected() && timer.take_due(&mut self.freshness.reread_at) {
            self.link.sync = SyncState::Needed;
        }
        if self.link.has_quorum {
            let checks = self.freshness.due_checks(timer);
            self.effects.extend(checks.into_iter().map(Effect::CheckReports));
        }
    }

    /// Makes an input unknown when it expires, and passes on a report that has been confirmed.
    fn poll_remote_input(&mut self, name: &DeviceName, timer: &mut Deadlines) {
        let trust = self.update_trust(name, timer);
        let input = self.freshness.input(timer.now, name);

        if !trust.is_known() {
            input.is_withheld = true;
            self.observe_remote_unknown(timer.now, name);
        } else if trust == Trust::Current
            && input.is_withheld
            && let Some(row) = input.row().cloned()
        {
            self.observe_remote(timer.now, name, &row, Timing::Late);
        }
    }

    /// Derives the trust in an input from its age, and passes it to rules and limits.
    fn update_trust(&mut self, name: &DeviceName, timer: &mut Deadlines) -> Trust {
        let grace = self.freshness.grace;
        let input = self.freshness.input(timer.now, name);
        let current_at = input.current_at();

        let lifetime = self.config.lease_ttl.max(grace.stale_after);
        let expires_at = current_at.unwrap_or_default().max(input.needed_since) + lifetime;
        let trust = if input.is_lease_expired || timer.is_due(expires_at) {
            Trust::Unknown
        } else if current_at.is_none_or(|at| timer.is_due(at + grace.stale_after)) {
            Trust::Stale
        } else if current_at.is_some_and(|at| timer.is_due(at + grace.overdue_after)) {
            Trust::Overdue
        } else {
            Trust::Current
        };

        if !self.config.bugs.has(Bug::RemoteValueNeverAges) {
            self.inputs.set_freshness(name, trust);
        }
        trust
    }
}
