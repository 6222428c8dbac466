//! Writes the state of devices to the cluster, within the budgets.
//!
//! `report_txn` builds the transaction that writes a device's [`Report`], along with the keys for
//! its commands and its saved state. A write is *in flight* until the watch delivers it. Whenever
//! the keys differ from what the board wants, it writes them again.
//!
//! `throttle` decides whether a report must wait. This module also renews the lease
//! of the reports, and writes the board's device list.
//! `timer.is_due` also schedules a wakeup if its time is still ahead.
//!
//! Other boards must not act on a stale report, so the lease is not renewed while a change cannot
//! be published. During an alarm, reports use a small reserve, which is too small for the changes
//! of inputs and sensors. Each of those gets one masked report (see `outbox`). A board without a
//! lease cannot get one during an alarm. It masks its outputs too, because its reports would never
//! expire. Masked reports still carry the results of commands.

use std::time::Duration;

use solder_base::types::{Backoff, Bytes, Error, LeaseId, ReservePurpose, TxnOp, TxnRequest};

use super::device::{Device, Urgency};
use super::link::SyncState;
use super::outbox::UtcClock;
use super::report_txn::to_json;
use super::stale_keys::StaleKeys;
use super::throttle::{DueReport, Throttle};
use super::timer::Deadlines;
use super::{Controller, Effect};
use crate::{BoardList, KeyPart, Report, txn};

/// The lease is renewed this often per TTL, so that it survives a lost renewal.
const RENEWALS_PER_TTL: u32 = 3;

/// The pauses after failed writes and lease requests. `freshness` relies on the longest pause.
const WRITE_RETRY: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(2));

/// The pauses between writes of the same device list, in case another writer keeps changing it.
const LIST_RETRY: Backoff = Backoff::new(Duration::from_secs(2), Duration::from_secs(3600));

/// The pause before keys that another writer has changed are repaired. Two boards with one name
/// would otherwise write constantly.
const REPAIR_PAUSE: Duration = Duration::from_secs(1);

/// This limit keeps a transaction below `limits::TXN_OPS_MAX`.
const TXN_DEVICES_MAX: usize = 20;

/// A clock that moves by more than this has been set.
const CLOCK_JUMP_S: u64 = 60;

pub(super) struct ReportPublisher {
    pub(super) clock: UtcClock,
    pub(super) throttle: Throttle,
    pub(super) lease: Option<LeaseId>,
    /// When to grant or renew the lease. `None`: a request is running.
    lease_due: Option<Duration>,
    /// The value for `devices/<board>`. `None`: it must be computed again.
    list: Option<Bytes>,
    list_not_before: Duration,
    list_backoff: Backoff,
    pub(super) stale_keys: StaleKeys,
    retry_at: Duration,
    backoff: Backoff,
}

impl ReportPublisher {
    pub(super) fn new(bytes_per_day: u64) -> ReportPublisher {
        ReportPublisher {
            clock: UtcClock::default(),
            throttle: Throttle::new(bytes_per_day),
            lease: None,
            lease_due: Some(Duration::ZERO),
            list: None,
            list_not_before: Duration::ZERO,
            list_backoff: LIST_RETRY,
            stale_keys: StaleKeys::default(),
            retry_at: Duration::ZERO,
            backoff: WRITE_RETRY,
        }
    }

    pub(super) fn list_changed(&mut self) {
        self.list = None;
    }

    /// Moves the next lease request, unless a request is running.
    fn reschedule_lease(&mut self, at: Duration) {
        if self.lease_due.is_some() {
            self.lease_due = Some(at);
        }
    }
}

impl Controller {
    // Starting a write.

    /// Keeps the lease alive, and starts a write if anything is due.
    pub(super) fn poll_publisher(&mut self, timer: &mut Deadlines) {
        self.poll_lease(timer);

        // Without its reports, a board in the list would appear to be offline.
        let awaits_lease =
            !self.devices.is_empty() && self.publisher.lease.is_none() && !self.link.has_alarm;
        if !self.link.is_connected() || awaits_lease || !timer.is_due(self.publisher.retry_at) {
            return;
        }

        let reserve = self.next_reserve();
        let reports = self.due_reports(timer, reserve);
        let ops = self.next_ops(timer, &reports);
        if ops.is_empty() {
            return;
        }
        self.publisher.throttle.charge(timer.now, &ops, &reports, self.config.bugs);

        let request = TxnRequest { success: ops, ..TxnRequest::default() };
        let devices = reports.into_iter().map(|report| report.name).collect();
        self.effects.push(Effect::Write { request, devices, reserve });
    }

    /// Returns the reserve for the next write. The results of commands go first and alone, because
    /// the reserve for other reports may be used up.
    fn next_reserve(&self) -> Option<ReservePurpose> {
        if !self.link.has_alarm {
            return None;
        }

        let is_ready = |device: &Device| {
            device.is_answering()
                && device.outbox.due.is_some()
                && device.outbox.in_flight.is_none()
        };
        let has_result = self.devices.values().any(is_ready);
        Some(if has_result { ReservePurpose::CommandResult } else { ReservePurpose::Report })
    }

    /// Selects the devices to report now.
    fn due_reports(
        &mut self,
        timer: &mut Deadlines,
        reserve: Option<ReservePurpose>,
    ) -> Vec<DueReport> {
        let is_for_results = reserve == Some(ReservePurpose::CommandResult);
        let mut reports = Vec::new();

        for (name, device) in &mut self.devices {
            let must_yield = is_for_results && !device.is_answering();
            let stays_masked = device.needs_mask(self.link.has_alarm, self.publisher.lease)
                && device.is_mask_published(self.keys.device(name));
            if device.outbox.in_flight.is_some() || must_yield || stays_masked {
                continue;
            }

            // Another board may have come to depend on the device while its change was waiting.
            if device.outbox.due == Some(Urgency::Telemetry) {
                device.outbox.due = Some(self.keys.consumers.urgency_of(&device.name));
            }

            self.publisher.throttle.end_throttling(timer, device);
            if reports.len() >= TXN_DEVICES_MAX {
                continue;
            }

            if let Some(traffic_class) =
                self.publisher.throttle.admit(timer, device, self.config.bugs)
            {
                reports.push(DueReport { name: name.clone(), traffic_class });
            }
        }
        reports
    }

    /// Builds the operations of the next write.
    fn next_ops(&mut self, timer: &mut Deadlines, reports: &[DueReport]) -> Vec<TxnOp> {
        let mut ops = Vec::new();
        for report in reports {
            if let Some(op) = self.report_op(timer.now, &report.name) {
                ops.push(op);
            }
        }
        ops.extend(self.carried_limit_ops(timer));
        if let Some(op) = self.list_op(timer) {
            ops.push(op);
        }

        // Deletes get a separate transaction, because a new device may have the same name.
        if ops.is_empty() { self.delete_ops(timer) } else { ops }
    }

    // Following a write to its end.

    /// The result of [`Effect::Write`].
    pub fn written(&mut self, now: Duration, names: &[String], result: Result<(), Error>) {
        let publisher = &mut self.publisher;
        let Err(error) = result else {
            publisher.backoff.reset();
            return;
        };

        log::debug!("cannot report devices now: {error}");
        publisher.retry_at = now + publisher.backoff.next_pause();
        publisher.list_not_before = publisher.list_not_before.min(publisher.retry_at);
        if error == Error::LeaseNotFound {
            publisher.reschedule_lease(now);
        }

        for (name, device) in &mut self.devices {
            if names.contains(name) && device.outbox.in_flight.is_some() {
                device.outbox.has_failed = true;
                device.outbox.requeue();
            }
        }
    }

    /// The key `info` has changed, so the write in flight has either succeeded or can no longer
    /// succeed. If `info` holds what was sent, forget what that report has delivered. Otherwise the
    /// report is due again.
    pub(super) fn report_arrived(&mut self, name: &str) {
        let Some(device) = self.devices.get_mut(name) else { return };
        let keys = self.keys.device(name);
        let Some(report) = device.outbox.delivered_report(keys) else {
            // A write that timed out may have succeeded. Its press must not be shown again.
            if let Some(stored) =
                keys.rows.get(&KeyPart::Info).and_then(|row| Report::parse(&row.value))
                && stored.clock.is_some_and(|clock| clock.start == self.config.start_number)
            {
                device.outbox.published_presses = stored.presses;
            }

            device.outbox.requeue();
            return;
        };
        device.mailbox.outcomes.retain(|revision, _| !report.answers.contains_key(revision));

        device.input.unpublished_since = device.input.unsent_since;

        device.outbox.published_presses = report.presses;
        device.outbox.in_flight = None;
        device.outbox.has_failed = false;
    }

    /// Stops waiting for writes that an election or an outage may have lost.
    pub(super) fn retry_writes(&mut self) {
        self.publisher.retry_at = Duration::ZERO;
        self.publisher.list_not_before = Duration::ZERO;
        self.publisher.reschedule_lease(Duration::ZERO);

        for name in self.device_names() {
            self.report_arrived(&name);
        }
    }

    /// Schedules a report if the keys of a device are not as they should be. Also removes the
    /// placeholder for an unknown device name once its command is deleted and its error has been
    /// reported.
    pub(super) fn check_report(&mut self, now: Duration, name: &str) {
        let keys = self.keys.device(name);
        let Some(device) = self.devices.get_mut(name) else { return };
        if device.outbox.in_flight.is_some() {
            return;
        }

        let has_command =
            keys.rows.contains_key(&KeyPart::Set) || keys.rows.contains_key(&KeyPart::Press);
        if !device.exists() && !has_command && device.outbox.due.is_none() {
            self.remove(name);
            return;
        }

        let Some((report, sent)) = &device.outbox.last_sent else { return };
        let is_intact = keys.has_value(KeyPart::Info, sent)
            && keys.has_value(KeyPart::State, report.shown_state().as_bytes());
        let needs_repair =
            !is_intact || device.must_write_saved(keys) || device.must_write_command(keys);

        if device.mailbox.claim.is_some() {
            device.outbox.due = Some(Urgency::Immediate);
        } else if needs_repair && device.outbox.due.is_none() {
            device.outbox.due = Some(Urgency::Control);
            device.outbox.not_before = now + REPAIR_PAUSE;
        }
    }

    // The lease.

    /// Grants or renews the lease of the reports, unless that would keep a stale report alive.
    fn poll_lease(&mut self, timer: &mut Deadlines) {
        if !self.link.has_quorum || self.devices.is_empty() {
            return;
        }

        let is_allowed = match self.publisher.lease {
            None => !self.link.has_alarm,
            Some(lease) => self.link.sync == SyncState::Done && !self.has_stale_report(lease),
        };
        if is_allowed && timer.take_due(&mut self.publisher.lease_due) {
            self.effects.push(Effect::Lease(self.publisher.lease));
        }
    }

    /// Tells whether this lease holds a report that the board has failed to replace or delete.
    fn has_stale_report(&self, lease: LeaseId) -> bool {
        if self.orphaned_reports().iter().any(|(_, orphan_lease)| *orphan_lease == lease) {
            return true;
        }

        self.devices
            .iter()
            .filter(|(_, device)| device.outbox.has_failed)
            .filter_map(|(name, _)| self.keys.device(name).rows.get(&KeyPart::Info))
            .any(|row| row.lease == lease)
    }

    /// The result of [`Effect::Lease`].
    pub fn leased(&mut self, now: Duration, result: Result<LeaseId, Error>) {
        let publisher = &mut self.publisher;
        match result {
            Ok(lease) => {
                publisher.lease_due = Some(now + self.config.lease_ttl / RENEWALS_PER_TTL);
                if publisher.lease != Some(lease) {
                    publisher.lease = Some(lease);
                    self.mark_all_changed(Urgency::Immediate);
                }
            }
            Err(Error::LeaseNotFound) => {
                publisher.lease = None;
                publisher.lease_due = Some(now);
            }
            Err(_) => publisher.lease_due = Some(now + publisher.backoff.next_pause()),
        }
    }

    // The device list.

    /// Writes `devices/<board>` if the stored value differs.
    fn list_op(&mut self, timer: &mut Deadlines) -> Option<TxnOp> {
        if self.publisher.list.is_none() {
            self.publisher.list = Some(to_json(&self.current_list()).into());
            self.publisher.list_not_before = Duration::ZERO;
            self.publisher.list_backoff.reset();
        }

        let publisher = &mut self.publisher;
        if self.keys.list == publisher.list || !timer.is_due(publisher.list_not_before) {
            return None;
        }

        publisher.list_not_before = timer.now + publisher.list_backoff.next_pause();
        let list = publisher.list.clone()?;
        Some(txn::put(BoardList::key(&self.config.board), list, LeaseId::NONE))
    }

    pub(super) fn current_list(&self) -> BoardList {
        let devices = self
            .devices
            .iter()
            .filter(|(_, device)| device.exists())
            .map(|(name, device)| (name.clone(), device.to_listed()))
            .collect();

        BoardList {
            devices: Some(devices),
            protocol: BoardList::PROTOCOL,
            ..self.config.list.clone()
        }
    }

    // Statistics and timestamps.

    /// The bytes that reports have written to the WAL since the start.
    pub fn written_bytes(&self) -> u64 {
        self.publisher.throttle.written_bytes
    }

    /// Sets the Unix time of the controller's time zero. If it has jumped, the times in all reports
    /// are wrong.
    pub fn set_clock(&mut self, zero_s: Option<i64>) {
        let is_same = match (self.publisher.clock.zero_s, zero_s) {
            (Some(before), Some(now)) => before.abs_diff(now) <= CLOCK_JUMP_S,
            (before, now) => before == now,
        };

        if !is_same {
            self.publisher.clock = UtcClock { zero_s };
            self.mark_all_changed(Urgency::Telemetry);
        }
    }

    fn mark_all_changed(&mut self, urgency: Urgency) {
        for device in self.devices.values_mut() {
            device.mark_changed(urgency);
        }
    }
}
