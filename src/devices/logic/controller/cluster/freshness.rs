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
//! A reading is also unknown once it has reached its `max-age`, and all values are while the
//! cluster has an alarm.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::time::Duration;

use super::link::ClusterLink;
use super::remote_input::{GracePeriods, RemoteInput, RemoteUpdate};
use super::report_check::{CheckResult, ReportCheck};
use crate::controller::common::{Agenda, Deadlines, Timing};
use crate::controller::conditions::Readings;
use crate::{DeviceBug, DeviceBugs, DeviceName, KeyRow, Report, Trust};

/// How long other boards get to replace their stale reports after an alarm. They retry failed
/// writes every two seconds.
const REPUBLISH_TIME: Duration = Duration::from_secs(5);

pub(crate) struct Freshness {
    grace: GracePeriods,
    lease_ttl: Duration,
    bugs: DeviceBugs,
    inputs: Agenda<DeviceName, RemoteInput>,
    /// When to read the reports that have not been rewritten since an alarm.
    reread_at: Option<Duration>,
}

impl Freshness {
    pub(crate) fn new(grace: GracePeriods, lease_ttl: Duration, bugs: DeviceBugs) -> Freshness {
        Freshness { grace, lease_ttl, bugs, inputs: Agenda::default(), reread_at: None }
    }

    /// Tells whether some input has had no recent check that has ended.
    pub(crate) fn awaits_checks(&self, now: Duration) -> bool {
        self.inputs.iter().any(|(_, input)| !input.has_recent_response(now, self.grace))
    }

    pub(crate) fn check_all_now(&mut self) {
        self.inputs.wake_all();
        for (_, input, _) in self.inputs.visit() {
            input.request_check();
        }
    }

    fn input(&mut self, now: Duration, name: &DeviceName) -> &mut RemoteInput {
        if self.inputs.get(name).is_none() {
            self.inputs.insert(name.clone(), RemoteInput::new(now));
        }
        self.inputs.wake(name).expect("it has just been inserted").0
    }

    /// Returns a check for each board that is due. It does not wait for the previous check, which
    /// may have been lost.
    pub(crate) fn due_checks(&mut self, now: Duration) -> Vec<ReportCheck> {
        let mut checks = BTreeMap::new();
        for (name, input, timer) in self.inputs.visit() {
            if input.is_check_due(self.grace, timer) {
                checks.entry(name.board.clone()).or_insert_with(|| ReportCheck {
                    board: name.board.clone(),
                    devices: Vec::new(),
                    leases: BTreeSet::new(),
                    sent_at: now,
                });
            }
        }
        if checks.is_empty() {
            return Vec::new();
        }

        self.inputs.wake_if(|name, _| checks.contains_key(&name.board));
        for (name, input, _) in self.inputs.visit() {
            let Some(check) = checks.get_mut(&name.board) else { continue };
            input.join_check(&name.name, check);
        }
        checks.into_values().collect()
    }

    /// Call this when the cluster's timeouts may have changed.
    pub(crate) fn set_grace_periods(&mut self, grace: GracePeriods) {
        if mem::replace(&mut self.grace, grace) != grace {
            self.inputs.wake_all();
        }
    }

    /// The result of `Effect::CheckReports`.
    pub(crate) fn reports_checked(
        &mut self,
        now: Duration,
        check: &ReportCheck,
        result: &CheckResult,
    ) {
        for name in &check.devices {
            let name = DeviceName::new(&check.board, name);
            if let Some((input, _)) = self.inputs.wake(&name) {
                input.checked(now, &name.name, check, result);
            }
        }
    }

    /// Stores the reading of a remote input. Returns its report, unless its value is unknown, and
    /// whether the changes in it are recent. `timing` says how the row has reached this board.
    pub(crate) fn record(
        &mut self,
        now: Duration,
        name: &DeviceName,
        row: Option<&KeyRow>,
        mut timing: Timing,
        link: &ClusterLink,
        inputs: &mut Readings,
    ) -> (Option<Report>, Timing) {
        let row = row.filter(|_| !link.has_alarm());
        let mut report = row.and_then(KeyRow::live_value).and_then(Report::parse);

        let input = self.input(now, name);
        match row.zip(report.as_ref()) {
            Some((row, report)) => {
                input.receive(now, row, report);
                if input.timing(now) == Timing::Late && !self.bugs.has(DeviceBug::OldPressCounts) {
                    timing = Timing::Late;
                }
            }
            None => input.forget_report(),
        }

        if !self.update_trust(name, inputs, &mut Deadlines::new(now)).is_known() {
            report = None;
        }
        inputs.record(name, report.as_ref(), timing);
        (report, timing)
    }

    /// See [`RemoteInput::changed_at`].
    pub(crate) fn changed_at(&mut self, now: Duration, name: &DeviceName) -> Option<Duration> {
        self.input(now, name).changed_at()
    }

    /// Derives the trust in an input from its age, and passes it to rules and limits.
    fn update_trust(
        &mut self,
        name: &DeviceName,
        inputs: &mut Readings,
        timer: &mut Deadlines,
    ) -> Trust {
        let Freshness { grace, lease_ttl, .. } = *self;
        let input = self.input(timer.now(), name);
        let trust = input.trust(grace, lease_ttl, timer);

        if !self.bugs.has(DeviceBug::RemoteValueNeverAges) {
            inputs.set_freshness(name, trust);
        }
        trust
    }

    /// Makes an input unknown when it expires, and passes on a report that has been confirmed.
    pub(crate) fn poll_input(
        &mut self,
        now: Duration,
        name: &DeviceName,
        inputs: &mut Readings,
    ) -> Option<RemoteUpdate> {
        let mut ageing = Deadlines::new(now);
        let trust = self.update_trust(name, inputs, &mut ageing);

        let (input, timer) = self.inputs.wake(name)?;
        *timer = ageing;
        input.update_for_wires(trust)
    }

    pub(crate) fn forget_report(&mut self, now: Duration, input: &DeviceName) {
        self.input(now, input).forget_report();
    }

    /// An alarm has ended, so the reports must be read again once their boards have replaced them.
    pub(crate) fn schedule_reread(&mut self, now: Duration) {
        self.reread_at = Some(now + REPUBLISH_TIME);
    }

    pub(crate) fn take_due_reread(&mut self, timer: &mut Deadlines) -> bool {
        timer.take_due(&mut self.reread_at)
    }

    /// Keeps exactly these inputs, and wakes them.
    pub(crate) fn track(&mut self, now: Duration, needed: &BTreeSet<DeviceName>) {
        for name in needed {
            self.input(now, name);
        }

        let names = self.inputs.iter().map(|(name, _)| name);
        let unneeded: Vec<_> = names.filter(|name| !needed.contains(name)).cloned().collect();
        for name in &unneeded {
            self.inputs.remove(name);
        }
    }

    /// See [`RemoteInput::release_to_wires`].
    pub(crate) fn release_to_wires(
        &mut self,
        now: Duration,
        name: &DeviceName,
        is_known: bool,
        timing: Timing,
    ) -> Option<Timing> {
        self.input(now, name).release_to_wires(now, is_known, timing)
    }

    /// Tells whether this board has been cut off for too long to confirm its own reports.
    pub(crate) fn is_cut_off(&self, now: Duration, link: &ClusterLink) -> bool {
        !link.is_current() && now >= link.since() + self.grace.overdue_after
    }
}

/// The methods of the agenda.
impl Freshness {
    pub(crate) fn begin_pass(&mut self, now: Duration) {
        self.inputs.begin_pass(now);
    }

    pub(crate) fn awake_inputs(&self) -> Vec<DeviceName> {
        self.inputs.awake().map(|(name, _)| name.clone()).collect()
    }

    pub(crate) fn sleep(&mut self) {
        self.inputs.sleep();
    }

    pub(crate) fn next_wakeup(&self) -> Option<Duration> {
        self.inputs.next_wakeup()
    }

    pub(crate) fn wakeups(&self) -> BTreeMap<DeviceName, Duration> {
        self.inputs.wakeups()
    }
}
