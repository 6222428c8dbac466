//! Tracks when the value of one device on another board was last known to be true.
//!
//! There are two proofs: its board confirms the report (see `report_check`), or a new report says
//! when its value was true. Neither needs the time of day.
//!
//! For a *reading*, a virtual number or switch with `max-age`, each proof also says when it
//! expires. So it expires here too, even if its board can no longer say so.

use std::mem;
use std::time::Duration;

use super::report_check::{CheckResult, ConfirmedReports, ReportCheck};
use crate::controller::common::{Deadlines, MAX_EVENT_AGE, Timing};
use crate::controller::conditions::Reading;
use crate::{KeyRow, Report, ReportClock, Trust};

/// Two clocks drift apart by at most one part in this many. NTP slews each by up to 500 ppm.
const DRIFT_DIVISOR: u32 = 1000;

/// A reading may be renewed at the last moment, after the last regular check. So its board is
/// asked once more, this long after the expiry.
const LAST_CHECK_DELAY: Duration = Duration::from_millis(250);

/// How long a reading outlasts its expiry, so that the response to that check can arrive.
const EXPIRY_GRACE: Duration = Duration::from_secs(1);

/// Converts the times of another board to this board's clock. A result is never too late, so an
/// event never seems younger than it is.
#[derive(Clone, Copy)]
struct RemoteClock {
    start: u64,
    /// When the other clock showed `remote`, this clock showed at least `local`.
    remote: Duration,
    local: Duration,
}

impl RemoteClock {
    /// `None`: the time may be from before the start of this board.
    fn to_local(self, remote_ms: u64) -> Option<Duration> {
        let remote = Duration::from_millis(remote_ms);
        let drift = remote.abs_diff(self.remote) / DRIFT_DIVISOR;
        let local = (self.local + remote).checked_sub(self.remote)?;
        Some(local.saturating_sub(drift))
    }
}

/// The newest report of the device that this board has.
struct ReceivedReport {
    row: KeyRow,
    value: (Reading, Trust),
    clock: Option<ReportClock>,
    /// Its board has marked a change in it as late. See `Report::late`.
    is_marked_late: bool,
    late_count: u64,
    /// Only a reading that has a value has this.
    max_age: Option<Duration>,
}

/// The result of a check for one report.
#[derive(Clone, Copy)]
struct Confirmation {
    revision: i64,
    at: Duration,
    expires_in: Option<Duration>,
}

#[derive(Default)]
pub(super) struct RemoteInput {
    report: Option<ReceivedReport>,
    clock: Option<RemoteClock>,
    /// When a new report or a check last proved the value.
    proven_at: Option<Duration>,
    /// What the latest check has confirmed. Its report may be on its way.
    confirmed: Option<Confirmation>,
    /// Until when a reading is known to last. A newer value never expires before an older one.
    valid_until: Option<Duration>,
    /// The last check with the result [`CheckResult::Alive`] or [`CheckResult::NotAMember`].
    alive_at: Option<Duration>,
    is_lease_expired: bool,
    needed_since: Duration,
    /// When the last check was sent. `None`: a check is due now.
    checked_at: Option<Duration>,
    /// When the last check ended, with any result.
    check_ended_at: Option<Duration>,
    /// The wires have not seen the report, or have been told that the value is unknown.
    is_withheld: bool,
}

impl RemoteInput {
    pub(super) fn new(now: Duration) -> RemoteInput {
        RemoteInput { needed_since: now, ..RemoteInput::default() }
    }

    pub(super) fn row(&self) -> Option<&KeyRow> {
        self.report.as_ref().map(|report| &report.row)
    }

    /// When the value was last known to be true.
    fn current_at(&self) -> Option<Duration> {
        match self.report.as_ref()?.clock {
            Some(_) => self.proven_at,
            None => self.alive_at,
        }
    }

    /// When a reading reaches its `max-age`. Without any proof, it gets that time to be confirmed.
    fn expires_at(&self) -> Option<Duration> {
        let max_age = self.report.as_ref()?.max_age?;
        let unproven_since = self.alive_at.unwrap_or(self.needed_since);
        Some(self.valid_until.unwrap_or(unproven_since + max_age))
    }

    /// Takes a proof that a reading had this much time left. Without that time, as for the press of
    /// a switch that has since become unknown, the proof renews the reading.
    fn prolong(&mut self, proven_at: Duration, expires_in: Option<Duration>) {
        let Some(max_age) = self.report.as_ref().and_then(|report| report.max_age) else { return };
        let valid_until = proven_at + expires_in.unwrap_or(max_age).min(max_age);
        self.valid_until = self.valid_until.max(Some(valid_until));
    }

    pub(super) fn forget_report(&mut self) {
        self.report = None;
    }

    pub(super) fn receive(&mut self, now: Duration, row: &KeyRow, report: &Report) {
        if self.row() == Some(row) {
            return;
        }
        if self.row().is_none_or(|previous| previous.lease != row.lease) {
            self.is_lease_expired = false;
        }

        let value = (Reading::from_report(report), report.trust);
        let is_marked_late = self.report.as_ref().is_some_and(|it| it.late_count != report.late);
        let max_age = max_age_of(report);
        let received = ReceivedReport {
            row: row.clone(),
            value,
            clock: report.clock,
            is_marked_late,
            late_count: report.late,
            max_age,
        };
        let previous = self.report.replace(received);

        // A reload may have shortened `max-age`.
        if let Some(max_age) = max_age {
            self.valid_until = self.valid_until.map(|until| until.min(now + max_age));
        }

        // A delayed write may bring a value that was true only before the last proof.
        let has_new_value = previous.as_ref().is_none_or(|previous| previous.value != value);
        if has_new_value && !self.is_from_later_start() {
            self.proven_at = None;
        }

        if let Some((clock, times)) = self.comparable_times() {
            let true_at = clock.to_local(times.state_ms).map(|at| at.min(now));
            self.proven_at = self.proven_at.max(true_at);
            if let Some(true_at) = true_at {
                self.prolong(true_at, times.expires_in_ms.map(Duration::from_millis));
            }
        } else if previous.is_none() || report.clock.is_some() {
            // The board has restarted, and only a check can tell its new clock.
            self.checked_at = None;
        }
        self.apply_confirmation();
    }

    /// The earliest time of the changes in the report, if that is known.
    pub(super) fn changed_at(&self) -> Option<Duration> {
        match self.comparable_times() {
            Some((clock, times)) => clock.to_local(times.edge_ms.unwrap_or(times.state_ms)),
            None if self.is_from_later_start() => self.proven_at,
            None => self.alive_at,
        }
    }

    /// Tells whether the presses in the report are known to be recent.
    pub(super) fn timing(&self, now: Duration) -> Timing {
        let changed_at = self.changed_at();
        let is_marked_late = self.report.as_ref().is_some_and(|report| report.is_marked_late);
        if is_recent(now, changed_at) && !is_marked_late { Timing::Live } else { Timing::Late }
    }

    /// Tells whether even the level in the report is too old to start a wire's hold time.
    fn is_level_old(&self, now: Duration) -> bool {
        !is_recent(now, self.current_at())
    }

    /// Tells whether its board has restarted since the last check, which makes everything in the
    /// report newer than the last proof.
    fn is_from_later_start(&self) -> bool {
        let times = self.report.as_ref().and_then(|report| report.clock);
        times.zip(self.clock).is_some_and(|(times, clock)| times.start > clock.start)
    }

    /// The report's times, with a clock from the same start of its board.
    fn comparable_times(&self) -> Option<(RemoteClock, ReportClock)> {
        let times = self.report.as_ref()?.clock?;
        let clock = self.clock.filter(|clock| clock.start == times.start)?;
        Some((clock, times))
    }

    /// Takes the result of a check that included this device, whose name is `name`.
    pub(super) fn checked(
        &mut self,
        now: Duration,
        name: &str,
        check: &ReportCheck,
        result: &CheckResult,
    ) {
        self.check_ended_at = Some(now);

        let covers_lease = self.row().is_some_and(|row| check.leases.contains(&row.lease));
        match result {
            CheckResult::Confirmed(response) => {
                self.update_clock(check.sent_at, response);
                if let Some(&revision) = response.revisions.get(name) {
                    let expires_in =
                        response.expires_in_ms.get(name).copied().map(Duration::from_millis);
                    self.confirmed = Some(Confirmation { revision, at: check.sent_at, expires_in });
                    self.apply_confirmation();
                }
            }
            CheckResult::Alive | CheckResult::NotAMember => {
                self.alive_at = self.alive_at.max(Some(check.sent_at));
                // A new leader gives every lease its full TTL again.
                self.is_lease_expired &= !covers_lease;
            }
            CheckResult::LeaseExpired => self.is_lease_expired |= covers_lease,
            CheckResult::NoResponse => {}
        }
    }

    /// A request that was slow gives a poor estimate, so an earlier estimate may remain.
    fn update_clock(&mut self, sent_at: Duration, response: &ConfirmedReports) {
        let previous = self.clock.filter(|clock| clock.start == response.start);
        if previous.and_then(|clock| clock.to_local(response.now_ms)) < Some(sent_at) {
            let remote = Duration::from_millis(response.now_ms);
            self.clock = Some(RemoteClock { start: response.start, remote, local: sent_at });
        }
    }

    fn apply_confirmation(&mut self) {
        if let Some(Confirmation { revision, at, expires_in }) = self.confirmed
            && self.row().is_some_and(|row| row.rev.main.0 == revision)
        {
            self.proven_at = self.proven_at.max(Some(at));
            self.prolong(at, expires_in);
        }
    }

    /// Adds this device, whose name is `name`, to a check that is about to be sent.
    pub(super) fn join_check(&mut self, name: &str, check: &mut ReportCheck) {
        check.devices.push(name.to_owned());
        check.leases.extend(self.row().map(|row| row.lease).filter(|lease| !lease.is_none()));
        self.checked_at = Some(check.sent_at);
    }

    /// The trust that follows from the age of the value.
    pub(super) fn trust(
        &self,
        grace: GracePeriods,
        lease_ttl: Duration,
        timer: &mut Deadlines,
    ) -> Trust {
        let current_at = self.current_at();

        let lifetime = lease_ttl.max(grace.stale_after);
        let lost_at = current_at.unwrap_or_default().max(self.needed_since) + lifetime;
        let is_expired = self.expires_at().is_some_and(|at| timer.is_due(at + EXPIRY_GRACE));
        if self.is_lease_expired || is_expired || timer.is_due(lost_at) {
            Trust::Unknown
        } else if current_at.is_none_or(|at| timer.is_due(at + grace.stale_after)) {
            Trust::Stale
        } else if current_at.is_some_and(|at| timer.is_due(at + grace.overdue_after)) {
            Trust::Overdue
        } else {
            Trust::Current
        }
    }

    /// Returns the timing with which wires see the report. `None`: they must not see it yet.
    ///
    /// A delayed report may show a button as pressed that has long been released. So wires see it
    /// only once it is confirmed, or replaced by the next report.
    pub(super) fn release_to_wires(
        &mut self,
        now: Duration,
        is_known: bool,
        timing: Timing,
    ) -> Option<Timing> {
        let is_delayed = is_known && timing == Timing::Late && self.is_level_old(now);
        let was_withheld = mem::replace(&mut self.is_withheld, is_delayed || !is_known);
        (!is_delayed).then_some(if was_withheld { Timing::Late } else { timing })
    }

    pub(super) fn request_check(&mut self) {
        self.checked_at = None;
    }

    pub(super) fn is_check_due(&self, grace: GracePeriods, timer: &mut Deadlines) -> bool {
        let Some(checked_at) = self.checked_at else { return true };
        let last_check_at = self.expires_at().map(|at| at + LAST_CHECK_DELAY);
        timer.is_due(checked_at + grace.check_interval)
            || last_check_at.is_some_and(|at| checked_at < at && timer.is_due(at))
    }

    pub(super) fn has_recent_response(&self, now: Duration, grace: GracePeriods) -> bool {
        self.check_ended_at.is_some_and(|at| now < at + grace.overdue_after)
    }

    /// Returns what the wires must learn, now that the value has this trust.
    pub(super) fn update_for_wires(&mut self, trust: Trust) -> Option<RemoteUpdate> {
        if !trust.is_known() {
            self.is_withheld = true;
            return Some(RemoteUpdate::Expired);
        }
        self.row()
            .filter(|_| trust == Trust::Current && self.is_withheld)
            .cloned()
            .map(RemoteUpdate::Confirmed)
    }
}

fn max_age_of(report: &Report) -> Option<Duration> {
    let max_age_ms = match report.device.number {
        Some(range) => range.max_age_ms?,
        None => report.device.switch_max_age_ms?,
    };
    let has_value = Reading::from_report(report) != Reading::Unknown;
    has_value.then_some(Duration::from_millis(max_age_ms))
}

fn is_recent(now: Duration, time: Option<Duration>) -> bool {
    time.is_some_and(|time| now <= time + MAX_EVENT_AGE)
}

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

/// A change of a remote input that no new report has caused.
pub(crate) enum RemoteUpdate {
    Expired,
    /// This report was withheld from the wires, and is now known to be true.
    Confirmed(KeyRow),
}
