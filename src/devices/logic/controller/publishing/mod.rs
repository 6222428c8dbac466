//! Writes the state of devices to the cluster, within the budgets.
//!
//! `device::report_txn` builds the transaction that writes a device's report, along with the keys
//! for its commands and its saved state. A write is *in flight* until the watch delivers it.
//! Whenever the keys differ from what the board wants, it writes them again.
//!
//! `throttle` decides whether a report must wait, and `lease` renews the lease of the reports. This
//! module also writes the board's device list.
//!
//! Other boards must not act on a stale report, so the lease is not renewed while a change cannot
//! be published. During an alarm, reports use a small reserve, which is too small for the changes
//! of inputs and sensors. Each of those gets one masked report (see `device::outbox`). A board
//! without a lease cannot get one during an alarm. It masks its outputs too, because its reports
//! would never expire. Masked reports still carry the results of commands.

mod budget;
mod lease;
mod stale_keys;
mod throttle;

use std::mem;
use std::time::Duration;

use solder_base::types::{Backoff, Bytes, Error, LeaseId, ReservePurpose, TxnOp, TxnRequest, txn};

use self::stale_keys::StaleKeys;
use self::throttle::{DueReport, Throttle};
use crate::controller::cluster::{ClusterLink, KeyCache};
use crate::controller::common::{Deadlines, Urgency};
use crate::controller::conditions::UtcClock;
use crate::controller::device::{Device, Devices, ReportContext, to_json};
use crate::controller::interface::{BoardView, Config, Effect};
use crate::controller::storage::GuardFile;
use crate::{BoardList, reserves};

/// The pauses after failed writes and lease requests. `freshness` relies on the longest pause.
const WRITE_RETRY: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(2));

/// The pauses between writes of the same device list, in case another writer keeps changing it.
const LIST_RETRY: Backoff = Backoff::new(Duration::from_secs(2), Duration::from_hours(1));

/// This limit keeps a transaction below `limits::TXN_OPS_MAX`.
const TXN_DEVICES_MAX: usize = 20;

pub(crate) struct ReportPublisher {
    start_number: u64,
    lease_ttl: Duration,
    clock: UtcClock,
    throttle: Throttle,
    lease: Option<LeaseId>,
    /// When to grant or renew the lease. `None`: a request is running.
    lease_due: Option<Duration>,
    /// The value for `devices/<board>`. `None`: it must be computed again.
    list: Option<Bytes>,
    list_not_before: Duration,
    list_backoff: Backoff,
    stale_keys: StaleKeys,
    retry_at: Duration,
    backoff: Backoff,
    terms: WriteTerms,
}

/// What decides for all devices whether their reports are written.
#[derive(Clone, Copy, Default, PartialEq)]
struct WriteTerms {
    may_write: bool,
    reserve: Option<ReservePurpose>,
    lease: Option<LeaseId>,
}

impl ReportPublisher {
    pub(crate) fn new(config: &Config) -> ReportPublisher {
        ReportPublisher {
            start_number: config.start_number,
            lease_ttl: config.lease_ttl,
            clock: UtcClock::default(),
            throttle: Throttle::new(config.report_bytes_per_day),
            lease: None,
            lease_due: Some(Duration::ZERO),
            list: None,
            list_not_before: Duration::ZERO,
            list_backoff: LIST_RETRY,
            stale_keys: StaleKeys::default(),
            retry_at: Duration::ZERO,
            backoff: WRITE_RETRY,
            terms: WriteTerms::default(),
        }
    }

    pub(crate) fn list_changed(&mut self) {
        self.list = None;
    }

    /// Starts a write if anything is due.
    pub(crate) fn poll_write(
        &mut self,
        devices: &mut Devices,
        guards: &mut GuardFile,
        board: BoardView,
        timer: &mut Deadlines,
    ) -> Option<Effect> {
        // Without its reports, a board in the list would appear to be offline.
        let awaits_lease = !devices.is_empty() && self.lease.is_none() && !board.link.has_alarm();
        let may_write = board.link.is_connected() && !awaits_lease && timer.is_due(self.retry_at);
        let reserve = next_reserve(devices, board.link);

        // A report that these have held back has no timer.
        let terms = WriteTerms { may_write, reserve, lease: self.lease };
        if mem::replace(&mut self.terms, terms) != terms {
            devices.wake_all();
        }
        if !may_write {
            return None;
        }

        let reports = self.due_reports(reserve, devices, board);
        let ops = self.next_ops(&reports, devices, guards, board, timer);
        if ops.is_empty() {
            return None;
        }
        self.throttle.charge(timer.now(), &ops, &reports, board.config.bugs);

        let request = TxnRequest { success: ops, ..TxnRequest::default() };
        let devices = reports.into_iter().map(|report| report.name).collect();
        Some(Effect::Write { request, devices, reserve })
    }

    /// Selects the devices to report now.
    fn due_reports(
        &mut self,
        reserve: Option<ReservePurpose>,
        devices: &mut Devices,
        board: BoardView,
    ) -> Vec<DueReport> {
        let is_for_results = reserve == Some(reserves::COMMAND_RESULT);
        let mut reports = Vec::new();

        for (name, device, timer) in devices.visit() {
            let must_yield = is_for_results && !device.has_waiting_client();
            let stays_masked = device.needs_mask(board.link.has_alarm(), self.lease)
                && device.is_mask_published(board.keys.device(name));
            if device.outbox().is_in_flight() || must_yield || stays_masked {
                continue;
            }

            device.review_urgency(board.keys.consumers());

            self.throttle.end_throttling(timer, device);
            if reports.len() >= TXN_DEVICES_MAX {
                continue;
            }

            if let Some(traffic_class) = self.throttle.admit(timer, device, board.config.bugs) {
                reports.push(DueReport { name: name.clone(), traffic_class });
            }
        }
        reports
    }

    /// Builds the operations of the next write.
    fn next_ops(
        &mut self,
        reports: &[DueReport],
        devices: &mut Devices,
        guards: &mut GuardFile,
        board: BoardView,
        timer: &mut Deadlines,
    ) -> Vec<TxnOp> {
        let context = ReportContext {
            lease: self.lease,
            clock: self.clock,
            has_alarm: board.link.has_alarm(),
            start_number: self.start_number,
            bugs: board.config.bugs,
        };

        let mut ops = Vec::new();
        for DueReport { name, .. } in reports {
            ops.push(devices[name].report_op(timer.now(), board.keys.device(name), context));
        }
        ops.extend(guards.write_back_ops(board.keys, timer));
        if let Some(op) = self.list_op(devices, board, timer) {
            ops.push(op);
        }

        // Deletes get a separate transaction, because a new device may have the same name.
        if ops.is_empty() { self.delete_ops(devices, board, timer) } else { ops }
    }

    /// The result of `Effect::Write`.
    pub(crate) fn written(
        &mut self,
        now: Duration,
        names: &[String],
        result: Result<(), Error>,
        devices: &mut Devices,
    ) {
        let Err(error) = result else {
            self.backoff.reset();
            return;
        };

        log::debug!("cannot report devices now: {error}");
        self.retry_at = now + self.backoff.next_pause();
        self.list_not_before = self.list_not_before.min(self.retry_at);
        if error == Error::LeaseNotFound {
            self.reschedule_lease(now);
        }

        for name in names {
            if let Some(device) = devices.get_mut(name) {
                device.write_failed();
            }
        }
    }

    /// Stops waiting for writes that an election or an outage may have lost.
    pub(crate) fn retry_writes(&mut self, devices: &mut Devices, keys: &KeyCache) {
        self.retry_at = Duration::ZERO;
        self.list_not_before = Duration::ZERO;
        self.reschedule_lease(Duration::ZERO);

        for (name, device) in devices.iter_mut() {
            device.report_arrived(keys.device(name), self.start_number);
        }
    }

    /// Writes `devices/<board>` if the stored value differs.
    fn list_op(
        &mut self,
        devices: &Devices,
        board: BoardView,
        timer: &mut Deadlines,
    ) -> Option<TxnOp> {
        if self.list.is_none() {
            self.list = Some(to_json(&board_list(board.config, devices)).into());
            self.list_not_before = Duration::ZERO;
            self.list_backoff.reset();
        }

        if board.keys.list() == self.list.as_ref() || !timer.is_due(self.list_not_before) {
            return None;
        }

        self.list_not_before = timer.now() + self.list_backoff.next_pause();
        let list = self.list.clone()?;
        Some(txn::put(BoardList::key(&board.config.board), list, LeaseId::NONE))
    }

    pub(crate) fn clock(&self) -> UtcClock {
        self.clock
    }

    /// If the clock has jumped, all reports are due, because their times are wrong.
    pub(crate) fn set_clock(&mut self, zero: Option<Duration>, devices: &mut Devices) {
        if self.clock.follow_jump(zero) {
            devices.mark_all_changed(Urgency::Telemetry);
        }
    }

    pub(crate) fn written_bytes(&self) -> u64 {
        self.throttle.written_bytes()
    }

    /// See [`Throttle::may_write_file`].
    pub(crate) fn may_write_file(&mut self, timer: &mut Deadlines) -> bool {
        self.throttle.may_write_file(timer)
    }
}

/// Returns the reserve for the next write. The results of commands go first and alone, because
/// the reserve for other reports may be used up.
fn next_reserve(devices: &Devices, link: &ClusterLink) -> Option<ReservePurpose> {
    if !link.has_alarm() {
        return None;
    }

    let is_ready = |device: &Device| {
        device.has_waiting_client()
            && device.outbox().due().is_some()
            && !device.outbox().is_in_flight()
    };
    let has_result = devices.values().any(is_ready);
    Some(if has_result { reserves::COMMAND_RESULT } else { reserves::REPORT })
}

pub(crate) fn board_list(config: &Config, devices: &Devices) -> BoardList {
    let devices = devices
        .iter()
        .filter(|(_, device)| device.exists())
        .map(|(name, device)| (name.clone(), device.to_listed()))
        .collect();

    BoardList { devices, protocol: BoardList::PROTOCOL, ..config.list.clone() }
}
