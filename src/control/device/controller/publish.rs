//! Writes the state of devices to the cluster, within the budgets.
//!
//! Each device gets a nested transaction:
//!
//! ```text
//!   if `info` is unchanged                  so a write that was delayed cannot overwrite a newer one
//!       if `set` is unchanged               so a new command is never overwritten
//!           put `saved`, `reason`, `set`    this claims a command, or makes `set` show the current intent
//!       else put `saved`
//!       put the state, if it differs
//!       put `info`
//! ```
//!
//! A write counts as done when the watch delivers it. Whenever the keys differ from what the board
//! wants, it writes them again.
//!
//! `info` is the device's report, `set` is its latest command, `reason` acknowledges that command,
//! and `saved` is the state that survives a restart. The *intent* is the level that an output
//! should keep. To *claim* a command is to rewrite `set` before executing it, so that its client
//! can no longer withdraw it.
//!
//! Two budgets limit the wear on SD cards: one for all reports, and an extra allowance for
//! *control* traffic, on which other devices or a restart depend. This module also renews the lease
//! of the reports, writes the board's device list, and deletes the keys of removed devices.
//! `timer.is_due` also schedules a wakeup if its time is still ahead.
//!
//! Other boards must not act on a stale report, so the lease is not renewed while a change cannot
//! be published. During an alarm, reports use a small reserve, which is too small for the changes
//! of inputs and sensors. Each of those gets one *masked* report, which calls its state unknown. A
//! board without a lease cannot get one during an alarm. It masks its outputs too, because its
//! reports would never expire. Masked reports still carry the results of commands.

use std::time::Duration;

use solder_base::types::{
    Backoff, Bug, Bytes, Error, KeyRange, LeaseId, ReservePurpose, TxnOp, TxnRequest,
};

use super::budget::{Account, WriteBudget};
use super::device::{Device, Urgency};
use super::outbox::UtcClock;
use super::saved::SavedState;
use super::timer::Deadlines;
use super::{Controller, Effect, SyncState};
use crate::device::{BoardList, DeviceName, KeyPart, txn};

/// The WAL is written in blocks.
const BLOCK_BYTES: u64 = 4096;

/// After a quiet period, a burst may use the daily report budget divided by this number.
const BURST_DIVISOR: u64 = 4;

/// What control traffic may write in addition to the report budget: one block in 3.5 s on average.
const CONTROL_BYTES_PER_DAY: u64 = 100_000_000;
const CONTROL_BURST_BYTES: u64 = 4_000_000;

/// The shortest time between two reports of one device, unless a client waits.
const REPORT_INTERVAL: Duration = Duration::from_millis(100);

/// The pause before keys that another writer has changed are repaired. Two boards with one name
/// would otherwise write constantly.
const REPAIR_PAUSE: Duration = Duration::from_secs(1);

/// A device is shown as throttled until nothing has delayed it for this long.
const THROTTLED_TIME: Duration = Duration::from_secs(30);

const THROTTLED_ADVICE: &str =
    "devices that report too often wear out SD cards. See --device-report-bytes";

/// These limits keep a transaction below `limits::TXN_OPS_MAX`.
const TXN_DEVICES_MAX: usize = 20;
const TXN_DELETES_MAX: usize = 60;

/// A clock that moves by more than this has been set.
const CLOCK_JUMP_S: u64 = 60;

pub(super) struct ReportPublisher {
    pub(super) clock: UtcClock,
    report_budget: WriteBudget,
    control_budget: WriteBudget,
    written_bytes: u64,
    lease: Option<LeaseId>,
    /// When to grant or renew the lease. `None`: a request is running.
    lease_due: Option<Duration>,
    /// The value for `devices/<board>`. `None`: it must be computed again.
    list: Option<Bytes>,
    list_not_before: Duration,
    list_backoff: Backoff,
    /// Keys to delete.
    stale_keys: Vec<Bytes>,
    retry_at: Duration,
    backoff: Backoff,
}

impl ReportPublisher {
    pub(super) fn new(bytes_per_day: u64) -> ReportPublisher {
        ReportPublisher {
            clock: UtcClock::default(),
            report_budget: WriteBudget::new(bytes_per_day, bytes_per_day / BURST_DIVISOR),
            control_budget: WriteBudget::new(CONTROL_BYTES_PER_DAY, CONTROL_BURST_BYTES),
            written_bytes: 0,
            lease: None,
            lease_due: Some(Duration::ZERO),
            list: None,
            list_not_before: Duration::ZERO,
            list_backoff: Backoff::new(Duration::from_secs(2), Duration::from_secs(3600)),
            stale_keys: Vec::new(),
            retry_at: Duration::ZERO,
            backoff: Backoff::new(Duration::from_millis(100), Duration::from_secs(2)),
        }
    }

    pub(super) fn list_changed(&mut self) {
        self.list = None;
    }

    /// Charges a write of the durable file to the allowance for control traffic, unless that is
    /// used up.
    pub(super) fn may_write_file(&mut self, timer: &mut Deadlines) -> bool {
        let is_allowed = timer.is_due(self.control_budget.available_at(timer.now, &Account::Board));
        if is_allowed {
            self.control_budget.spend(timer.now, &Account::Board, BLOCK_BYTES);
        }
        is_allowed
    }
}

impl Controller {
    /// The bytes that reports have written to the WAL since the start.
    pub fn written_bytes(&self) -> u64 {
        self.publisher.written_bytes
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
            self.devices.values_mut().for_each(|device| device.mark_changed(Urgency::Telemetry));
        }
    }

    /// The result of [`Effect::Lease`].
    pub fn leased(&mut self, now: Duration, result: Result<LeaseId, Error>) {
        let publisher = &mut self.publisher;
        match result {
            Ok(lease) => {
                publisher.lease_due = Some(now + self.config.lease_ttl / 3);
                if publisher.lease.replace(lease) != Some(lease) {
                    self.devices
                        .values_mut()
                        .for_each(|device| device.mark_changed(Urgency::Immediate));
                }
            }
            Err(Error::LeaseNotFound) => (publisher.lease, publisher.lease_due) = (None, Some(now)),
            Err(_) => publisher.lease_due = Some(now + publisher.backoff.next_pause()),
        }
    }

    /// The result of [`Effect::Write`].
    pub fn written(&mut self, now: Duration, names: &[String], result: Result<(), Error>) {
        let publisher = &mut self.publisher;
        let Err(error) = result else { return publisher.backoff.reset() };
        log::debug!("cannot report devices now: {error}");
        publisher.retry_at = now + publisher.backoff.next_pause();
        publisher.list_not_before = publisher.list_not_before.min(publisher.retry_at);
        if error == Error::LeaseNotFound {
            publisher.lease_due = publisher.lease_due.map(|_| now);
        }
        for device in self.devices.values_mut().filter(|device| names.contains(&device.name.name)) {
            device.outbox.has_failed |= device.outbox.in_flight.is_some();
            device.outbox.due = device.outbox.due.max(device.outbox.in_flight.take());
        }
    }

    /// Stops waiting for writes that an election or an outage may have lost.
    pub(super) fn retry_writes(&mut self) {
        let publisher = &mut self.publisher;
        (publisher.retry_at, publisher.list_not_before) = Default::default();
        publisher.lease_due = publisher.lease_due.map(|_| Duration::ZERO);
        self.device_names().iter().for_each(|name| self.report_arrived(name));
    }

    /// The key `info` has changed, so the write in flight has either succeeded or can no longer
    /// succeed. If `info` holds what was sent, forget what that report has delivered. Otherwise the
    /// report is due again.
    pub(super) fn report_arrived(&mut self, name: &str) {
        let Some(device) = self.devices.get_mut(name) else { return };
        let (outbox, stored) =
            (&mut device.outbox, self.keys.device(name).rows.get(&KeyPart::Info));
        let (urgency, stored) = (outbox.in_flight.take(), stored.map(|row| &row.value));
        let Some((report, _)) = outbox.last_sent.as_ref().filter(|(_, sent)| stored == Some(sent))
        else {
            outbox.due = outbox.due.max(urgency);
            return;
        };
        device.mailbox.outcomes.retain(|revision, _| !report.answers.contains_key(revision));
        outbox.published_presses = report.presses;
        outbox.has_failed = false;
        let differs =
            (report.changes, report.gestures) != (device.status.changes, device.status.gestures);
        let has_more = differs && device.input.unpublished_since.is_some();
        device.input.unpublished_since = has_more.then_some(device.status.since);
    }

    /// Schedules a report if the keys of a device are not as they should be. Also removes the
    /// placeholder for an unknown device name once its command is deleted and its error has been
    /// reported.
    pub(super) fn check_report(&mut self, now: Duration, name: &str) {
        let (keys, device) = (self.keys.device(name), self.devices.get_mut(name));
        let Some(device) = device.filter(|device| device.outbox.in_flight.is_none()) else {
            return;
        };
        let has_command =
            keys.rows.contains_key(&KeyPart::Set) || keys.rows.contains_key(&KeyPart::Press);
        if !device.exists() && !has_command && device.outbox.due.is_none() {
            return self.remove(name);
        }
        let Some((report, sent)) = &device.outbox.last_sent else { return };
        let has =
            |part, value: &[u8]| keys.rows.get(&part).is_some_and(|row| row.value[..] == *value);
        let is_intact = has(KeyPart::Info, sent) && has(KeyPart::State, report.state.as_bytes());
        let is_unsaved = device.is_persistent() && keys.saved_version() != device.saved.version;
        if device.mailbox.claim.is_some() {
            device.outbox.due = Some(Urgency::Immediate);
        } else if device.outbox.due.is_none()
            && (!is_intact || is_unsaved || device.must_write_command(keys))
        {
            (device.outbox.due, device.outbox.not_before) =
                (Some(Urgency::Control), now + REPAIR_PAUSE);
        }
    }

    /// Deletes the keys of devices that were removed from the config. Their wires stay, because
    /// people may connect them elsewhere.
    pub(super) fn delete_removed_devices(&mut self) {
        use KeyPart::{Asked, Info, Press, Reason, Saved, Set, State};
        let list = self.keys.list.as_deref().and_then(BoardList::parse);
        for name in list.and_then(|list| list.devices).unwrap_or_default().into_keys() {
            if !self.devices.contains_key(&name) {
                self.delete_keys(&name, &[State, Info, Set, Asked, Reason, Press, Saved]);
            }
        }
    }

    pub(super) fn delete_keys(&mut self, name: &str, parts: &[KeyPart]) {
        let keys = parts
            .iter()
            .filter_map(|part| Some(self.keys.device(name).rows.get(part)?.key.clone()));
        self.publisher.stale_keys.extend(keys);
    }

    /// Grants or renews the lease of the reports, unless that would keep a stale report alive.
    fn poll_lease(&mut self, timer: &mut Deadlines) {
        if !self.link.has_quorum || self.devices.is_empty() {
            return;
        }

        let is_allowed = match self.publisher.lease {
            None => !self.link.has_alarm,
            Some(lease) => self.link.sync == SyncState::Done && !self.has_stale_report(lease),
        };
        if is_allowed && self.publisher.lease_due.take_if(|at| timer.is_due(*at)).is_some() {
            self.effects.push(Effect::Lease(self.publisher.lease));
        }
    }

    /// Tells whether this lease holds a report that the board has failed to replace.
    fn has_stale_report(&self, lease: LeaseId) -> bool {
        self.devices.iter().filter(|(_, device)| device.outbox.has_failed).any(|(name, _)| {
            self.keys.device(name).rows.get(&KeyPart::Info).is_some_and(|row| row.lease == lease)
        })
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

    pub(super) fn poll_publisher(&mut self, timer: &mut Deadlines) {
        self.poll_lease(timer);

        let is_connected = self.link.has_quorum && self.link.sync == SyncState::Done;
        // Without its reports, a board in the list would appear to be offline.
        let awaits_lease =
            !self.devices.is_empty() && self.publisher.lease.is_none() && !self.link.has_alarm;
        if !is_connected || awaits_lease || !timer.is_due(self.publisher.retry_at) {
            return;
        }

        let reserve = self.next_reserve();
        let due = self.due_reports(timer, reserve);
        let mut ops =
            Vec::from_iter(due.iter().filter_map(|(name, _)| self.report_op(timer.now, name)));
        ops.extend(self.list_op(timer));
        if ops.is_empty() {
            // Deletes get a separate transaction, because a new device may have the same name.
            let exists =
                |name: DeviceName| self.devices.get(&name.name).is_some_and(Device::exists);
            let keys = self
                .publisher
                .stale_keys
                .drain(..self.publisher.stale_keys.len().min(TXN_DELETES_MAX));
            let unused =
                keys.filter(|key| DeviceName::from_key(key).is_some_and(|(name, _)| !exists(name)));
            ops.extend(unused.map(KeyRange::single).map(txn::delete));
        }
        if ops.is_empty() {
            return;
        }
        let bytes =
            (ops.iter().map(wal_bytes).sum::<usize>() as u64).div_ceil(BLOCK_BYTES) * BLOCK_BYTES;
        let publisher = &mut self.publisher;
        publisher.written_bytes += bytes;
        let is_shared = self.config.bugs.has(Bug::SharedBudget);
        for (name, urgency) in &due {
            let account = Account::Device(name.clone());
            let share = bytes.div_ceil(due.len() as u64);
            match urgency {
                _ if is_shared => publisher.report_budget.spend(timer.now, &Account::Board, share),
                Urgency::Telemetry => publisher.report_budget.spend(timer.now, &account, share),
                Urgency::Control => publisher.control_budget.spend(timer.now, &account, share),
                Urgency::Immediate => {}
            }
        }
        let request = TxnRequest { success: ops, ..TxnRequest::default() };
        let devices = due.into_iter().map(|(name, _)| name).collect();
        self.effects.push(Effect::Write { request, devices, reserve });
    }

    /// The devices to report now, each with the class of traffic that pays for it.
    ///
    /// An immediate report is free. Any other report uses the report budget first, and a control
    /// report then falls back to the control allowance. A device that can use neither is throttled.
    fn due_reports(
        &mut self,
        timer: &mut Deadlines,
        reserve: Option<ReservePurpose>,
    ) -> Vec<(String, Urgency)> {
        let (publisher, now, mut due) = (&mut self.publisher, timer.now, Vec::new());
        for (name, device) in
            self.devices.iter_mut().filter(|(_, entry)| entry.outbox.in_flight.is_none())
        {
            let needs_mask = device.needs_mask(self.link.has_alarm, publisher.lease);
            let must_yield =
                reserve == Some(ReservePurpose::CommandResult) && !device.is_answering();
            if must_yield || needs_mask && device.is_mask_published(self.keys.device(name)) {
                continue;
            }

            let account = || Account::Device(name.clone());
            let has_recovered = |at: &mut Duration| {
                timer.is_due(*at + THROTTLED_TIME)
                    && timer.is_due(publisher.report_budget.available_at(now, &account()))
            };
            if device.outbox.due.is_none()
                && device.status.throttled_at.take_if(has_recovered).is_some()
            {
                device.mark_changed(Urgency::Telemetry);
            }
            let outbox = &device.outbox;
            let is_ready = |_: &Urgency| {
                due.len() < TXN_DEVICES_MAX
                    && (outbox.has_failed || timer.is_due(outbox.quiet_until))
            };
            let Some(urgency) = outbox.due.filter(is_ready) else { continue };
            let is_shared = self.config.bugs.has(Bug::SharedBudget);
            let traffic_class = match urgency {
                _ if is_shared
                    && !timer
                        .is_due(publisher.report_budget.available_at(now, &Account::Board)) =>
                {
                    continue;
                }
                Urgency::Immediate => Urgency::Immediate,
                _ if !timer.is_due(outbox.not_before) => continue,
                // The first attempt has paid for this report, and the lease is waiting for it.
                _ if outbox.has_failed => Urgency::Immediate,
                _ if timer.is_due(publisher.report_budget.available_at(now, &account())) => {
                    Urgency::Telemetry
                }
                Urgency::Control
                    if timer.is_due(publisher.control_budget.available_at(now, &account())) =>
                {
                    urgency
                }
                // One more report shows that the device is throttled.
                _ if device.mark_throttled(now) => {
                    log::warn!("device {} is throttled: {THROTTLED_ADVICE}", device.name);
                    Urgency::Telemetry
                }
                _ => continue,
            };
            due.push((name.clone(), traffic_class));
        }
        due
    }

    /// Builds the transaction in the module comment for one device, and marks its report as in
    /// flight.
    fn report_op(&mut self, now: Duration, name: &str) -> Option<TxnOp> {
        let device = self.devices.get_mut(name)?;
        let keys = self.keys.device(name);
        let lease = self.publisher.lease.unwrap_or(LeaseId::NONE);
        let full_name = device.name.clone();
        let write = |part, value: Vec<u8>, lease| txn::put(full_name.key(&part), value, lease);
        let if_same = |part, success, failure| {
            let request = txn::if_unchanged(full_name.key(&part), keys.revision(part), success);
            TxnOp::Txn(Box::new(TxnRequest { failure, ..request }))
        };
        let (claim, is_unsaved) =
            (device.mailbox.claim.as_ref(), keys.saved_version() != device.saved.version);
        let saved = |claimed: Option<i64>| {
            let is_new = device.is_persistent() && (claimed.is_some() || is_unsaved);
            let value = is_new.then(|| to_json(&SavedState { claimed, ..device.saved.clone() }));
            Vec::from_iter(value.map(|value| write(KeyPart::Saved, value, LeaseId::NONE)))
        };
        let mut ops = saved(None);
        if device.must_write_command(keys) {
            let cause = claim
                .map(|claim| &claim.cause)
                .or(device.output.as_ref().map(|output| &output.intent.cause));
            let reason = cause.map_or_else(|| keys.client(), |cause| cause.name());
            let mut success = saved(claim.map(|claim| claim.revision.0));
            success.push(write(KeyPart::Reason, reason.into_bytes(), LeaseId::NONE));
            success.extend(
                device
                    .next_set(keys)
                    .map(|action| write(KeyPart::Set, action.to_string().into(), LeaseId::NONE)),
            );
            ops = vec![if_same(KeyPart::Set, success, ops)];
        }
        let published =
            keys.rows.get(&KeyPart::State).filter(|row| row.lease == lease).map(|row| &*row.value);
        (device.outbox.in_flight, device.outbox.not_before) =
            (device.outbox.due.take(), now + REPORT_INTERVAL);
        device.outbox.is_masked = device.needs_mask(self.link.has_alarm, self.publisher.lease);
        let report = if device.outbox.is_masked {
            // Wires must not act later on the presses that this report hides.
            device.input.late_reports += u64::from(device.is_input());
            device.masked_report(now, self.publisher.clock)
        } else {
            device.outgoing_report(now, self.publisher.clock, published)
        };
        if published != Some(report.state.as_bytes())
            || self.config.bugs.has(Bug::StateWrittenTwice)
        {
            ops.push(write(KeyPart::State, report.state.clone().into_bytes(), lease));
        }
        let info = to_json(&report);
        ops.push(write(KeyPart::Info, info.clone(), lease));
        device.outbox.last_sent = Some((report, info.into()));
        Some(if_same(KeyPart::Info, ops, Vec::new()))
    }

    /// Writes `devices/<board>` if the stored value differs.
    fn list_op(&mut self, timer: &mut Deadlines) -> Option<TxnOp> {
        let publisher = &mut self.publisher;
        let list = publisher.list.get_or_insert_with(|| {
            publisher.list_not_before = Duration::ZERO;
            publisher.list_backoff.reset();
            let devices = self.devices.iter().filter(|(_, device)| device.exists());
            let devices =
                Some(devices.map(|(name, device)| (name.clone(), device.to_listed())).collect());
            to_json(&BoardList {
                devices,
                protocol: BoardList::PROTOCOL,
                ..self.config.list.clone()
            })
            .into()
        });
        if self.keys.list.as_ref() == Some(list) || !timer.is_due(publisher.list_not_before) {
            return None;
        }
        publisher.list_not_before = timer.now + publisher.list_backoff.next_pause();
        Some(txn::put(BoardList::key(&self.config.board), list.clone(), LeaseId::NONE))
    }
}

fn to_json(value: &impl serde::Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("strings and numbers always serialize")
}

/// The bytes that an operation adds to the WAL, including a few for its encoding.
fn wal_bytes(op: &TxnOp) -> usize {
    16 + match op {
        TxnOp::Put(put) => put.key.len() + put.value.len(),
        TxnOp::Txn(txn) => {
            let compares = txn.compare.iter().map(|compare| compare.range.key.len());
            txn.success.iter().chain(&txn.failure).map(wal_bytes).chain(compares).sum()
        }
        TxnOp::DeleteRange(delete) => delete.range.key.len(),
        TxnOp::Range(_) => 0,
    }
}
