//! Sends pigpio notifications: level changes of watched lines, watchdog timeouts, and a keep-alive
//! once a minute. A client opens a *handle*, chooses the GPIO lines that the handle *watches*, and
//! then receives *reports*.
//!
//! A report holds the levels of all lines, and a client detects edges by comparing it with the
//! previous report. If a line has changed without a report, the client misses that line's first
//! edge. pigpio.py starts comparing when it connects, and every client compares once it watches a
//! line. So these clients get reports for all lines, and ignore the lines that they do not watch.
//!
//! pigpio.py also reads reports in a separate thread. A program that sets a pull resistor and then
//! watches the line is faster than that thread, which would then mistake the pull for an edge. So
//! if a call that sets up or reads a line changes a line that a client compares but does not watch
//! yet, its response is delayed by `CLIENT_SETTLE_TIME`.

use std::cell::{OnceCell, RefCell};
use std::collections::BTreeMap;
use std::mem;
use std::time::{Duration, Instant};

use futures_lite::future::or;
use smol::channel::{Receiver, Sender, bounded};
use solder_base::signal::{Signal, returning, sleep_until};

use super::glitch::GlitchFilters;
use super::protocol::{Notification, has_line};
use crate::LevelMask;

/// The maximum number of notification handles, matching pigpio's limit.
const HANDLES_MAX: u32 = 256;

/// The maximum number of unread reports per client. The oldest are dropped first, which the
/// sequence numbers reveal.
const REPORTS_MAX: usize = 256;

/// The capacity of the queue of changes for the notifier. If the queue is full, the oldest change
/// is dropped.
pub(super) const CHANGES_MAX: usize = 64;

const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(60);

/// The time that a client is given to process a report.
pub(super) const CLIENT_SETTLE_TIME: Duration = Duration::from_millis(10);

pub(super) struct Notifier {
    started_at: Instant,
    state: RefCell<NotifierState>,
    /// Wakes `run` to recompute its deadline when a watchdog or the watched lines change.
    reschedule: Signal,
    /// Changes that are not in `state` yet.
    changes: OnceCell<Receiver<LevelMask>>,
}

#[derive(Default)]
struct NotifierState {
    /// The levels that have passed the `filters`.
    levels: LevelMask,
    /// The board is offline, so `levels` are only its last known levels. They are kept, because
    /// clients would take any change for an edge.
    is_offline: bool,
    filters: GlitchFilters,
    handles: BTreeMap<u32, NotifyHandle>,
    /// By line number. A watchdog sends a report whenever its line has not changed for its timeout.
    watchdogs: BTreeMap<u32, Watchdog>,
    /// Counts the changes of lines that a client compares but does not watch yet.
    unwatched_changes: u64,
}

/// A client's subscription to the lines in the bit mask `lines`.
struct NotifyHandle {
    lines: LevelMask,
    baseline: Baseline,
    last_sent: Instant,
    reports: Sender<(u16, Notification)>,
    sequence: u16,
}

/// The state of the levels with which a client compares its next report.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Baseline {
    /// The client has neither read nor watched any line, so it needs no reports.
    Absent,
    Current,
    /// An unwatched line has changed, and `flush` has yet to report that.
    Outdated,
}

struct Watchdog {
    timeout: Duration,
    last_change: Instant,
}

impl Watchdog {
    fn deadline(&self) -> Instant {
        self.last_change + self.timeout
    }
}

impl NotifyHandle {
    fn send(&mut self, now: Instant, report: Notification) {
        // Dropped reports still use up a sequence number.
        self.sequence = self.sequence.wrapping_add(1);
        self.last_sent = now;

        // Only a level report brings the client up to date. Clients ignore the levels in watchdog
        // and keep-alive reports.
        if report.flags == Notification::LEVELS && self.baseline == Baseline::Outdated {
            self.baseline = Baseline::Current;
        }

        let _ = self.reports.force_send((self.sequence, report));
    }

    /// Returns when a keep-alive report is due, or `None` if the handle watches no lines.
    fn keep_alive_deadline(&self) -> Option<Instant> {
        if self.lines == 0 {
            return None;
        }
        Some(self.last_sent + KEEP_ALIVE_INTERVAL)
    }
}

impl Notifier {
    pub(super) fn new() -> Notifier {
        Self {
            started_at: Instant::now(),
            state: RefCell::default(),
            reschedule: Signal::new(),
            changes: OnceCell::new(),
        }
    }

    /// Returns pigpio's tick: a microsecond counter that wraps around every 72 minutes.
    pub(super) fn tick(&self) -> u32 {
        self.started_at.elapsed().as_micros() as u32
    }

    /// Opens a handle that watches no lines yet. `last_read` holds the levels that the client last
    /// read, if any. The client compares reports with those levels. Returns `None` if all handles
    /// are in use.
    pub(super) fn open(
        &self,
        last_read: Option<LevelMask>,
    ) -> Option<(u32, Receiver<(u16, Notification)>)> {
        let mut state = self.state.borrow_mut();
        let id = (0..HANDLES_MAX).find(|id| !state.handles.contains_key(id))?;

        let (reports, receiver) = bounded(REPORTS_MAX);
        let now = Instant::now();
        let mut handle = NotifyHandle {
            lines: 0,
            baseline: if last_read.is_some() { Baseline::Current } else { Baseline::Absent },
            last_sent: now,
            reports,
            sequence: 0,
        };

        let levels = state.levels;
        if !state.is_offline && last_read.is_some_and(|last_read| last_read != levels) {
            let report = Notification { flags: Notification::LEVELS, tick: self.tick(), levels };
            handle.send(now, report);
        }

        state.handles.insert(id, handle);
        Some((id, receiver))
    }

    /// Returns false if there is no such handle.
    pub(super) fn close(&self, handle: u32) -> bool {
        self.state.borrow_mut().handles.remove(&handle).is_some()
    }

    /// Sets the lines that a handle watches. Returns false if there is no such handle.
    pub(super) fn watch(&self, handle: u32, lines: LevelMask) -> bool {
        let mut state = self.state.borrow_mut();
        let exists = match state.handles.get_mut(&handle) {
            Some(handle) => {
                handle.lines = lines;
                if lines != 0 && handle.baseline == Baseline::Absent {
                    handle.baseline = Baseline::Current;
                }
                true
            }
            None => false,
        };

        self.reschedule.notify();
        exists
    }

    /// Sets the watchdog of a line. A timeout of zero removes it.
    pub(super) fn set_watchdog(&self, line: u32, timeout: Duration) {
        let watchdogs = &mut self.state.borrow_mut().watchdogs;
        if timeout.is_zero() {
            watchdogs.remove(&line);
        } else {
            watchdogs.insert(line, Watchdog { timeout, last_change: Instant::now() });
        }

        self.reschedule.notify();
    }

    /// Sets the glitch filter of a line. A time of zero removes it.
    pub(super) fn set_glitch_filter(&self, line: u32, steady_time: Duration) {
        self.state.borrow_mut().filters.set(line, steady_time);
    }

    /// Records whether the board is offline. When it returns, all clients get its levels, because
    /// some have read zeros in the meantime.
    pub(super) fn set_offline(&self, is_offline: bool) {
        let was_offline = mem::replace(&mut self.state.borrow_mut().is_offline, is_offline);
        if is_offline || !was_offline {
            return;
        }

        for handle in self.state.borrow_mut().handles.values_mut() {
            if handle.baseline == Baseline::Current {
                handle.baseline = Baseline::Outdated;
            }
        }
        self.flush();
    }

    /// Returns the number of changes of lines that a client compares but does not watch yet.
    pub(super) fn unwatched_changes(&self) -> u64 {
        self.state.borrow().unwatched_changes
    }

    /// Reports all changes that have happened already.
    pub(super) fn flush(&self) {
        if let Some(changes) = self.changes.get() {
            while let Ok(levels) = changes.try_recv() {
                self.apply_levels(levels);
            }
        }

        let now = Instant::now();
        let tick = self.tick();
        let mut state = self.state.borrow_mut();
        let report = Notification { flags: Notification::LEVELS, tick, levels: state.levels };
        for handle in
            state.handles.values_mut().filter(|handle| handle.baseline == Baseline::Outdated)
        {
            handle.send(now, report);
        }
    }

    /// Reports level changes and timeouts until `changes` is closed.
    pub(super) async fn run(&self, changes: Receiver<LevelMask>) {
        let changes = self.changes.get_or_init(|| changes);
        loop {
            let changed = async { Some(changes.recv().await) };
            let due = or(self.reschedule.notified(), sleep_until(self.next_deadline()));

            match or(changed, returning(due, None)).await {
                Some(Ok(levels)) => {
                    self.apply_levels(levels);
                    self.flush();
                }
                Some(Err(_)) => return,
                None => {
                    self.release_steady_changes(Instant::now());
                    self.flush();
                    self.send_due();
                }
            }
        }
    }

    /// Returns when the next filtered change, watchdog report or keep-alive report is due.
    fn next_deadline(&self) -> Option<Instant> {
        let state = self.state.borrow();
        let keep_alives = state.handles.values().filter_map(NotifyHandle::keep_alive_deadline);
        let watchdogs = state.watchdogs.values().map(Watchdog::deadline);

        keep_alives.chain(watchdogs).chain(state.filters.next_release()).min()
    }

    /// Passes new levels through the glitch filters.
    fn apply_levels(&self, raw: LevelMask) {
        let now = Instant::now();
        self.release_steady_changes(now);

        let levels = self.state.borrow_mut().filters.update(now, raw);
        self.report_levels(now, levels);
        if levels != raw {
            self.reschedule.notify();
        }
    }

    fn release_steady_changes(&self, now: Instant) {
        let levels = self.state.borrow_mut().filters.release(now);
        self.report_levels(now, levels);
    }

    /// Records new levels, and restarts the watchdogs of the changed lines. A client that watches a
    /// changed line gets a report now. A client that only compares it is marked `Outdated`, and
    /// gets a report from `flush`.
    fn report_levels(&self, now: Instant, levels: LevelMask) {
        let report = Notification { flags: Notification::LEVELS, tick: self.tick(), levels };

        let state = &mut *self.state.borrow_mut();
        let toggled = state.levels ^ levels;
        state.levels = levels;

        for (&line, watchdog) in &mut state.watchdogs {
            if has_line(toggled, line) {
                watchdog.last_change = now;
            }
        }

        for handle in state.handles.values_mut() {
            let unwatched_line_changed = toggled & !handle.lines != 0;
            if handle.baseline != Baseline::Absent && unwatched_line_changed {
                handle.baseline = Baseline::Outdated;
                state.unwatched_changes += 1;
            }

            let watched_line_changed = toggled & handle.lines != 0;
            if watched_line_changed {
                handle.send(now, report);
            }
        }
    }

    /// Sends the watchdog and keep-alive reports that are due.
    fn send_due(&self) {
        let now = Instant::now();
        let tick = self.tick();
        let state = &mut *self.state.borrow_mut();
        let levels = if state.is_offline { 0 } else { state.levels };

        for (&line, watchdog) in &mut state.watchdogs {
            if watchdog.deadline() > now {
                continue;
            }

            watchdog.last_change = now;
            let flags = Notification::watchdog_flags(line);
            for handle in state.handles.values_mut().filter(|handle| has_line(handle.lines, line)) {
                handle.send(now, Notification { flags, tick, levels });
            }
        }

        for handle in state.handles.values_mut() {
            if handle.keep_alive_deadline().is_some_and(|deadline| deadline <= now) {
                handle.send(now, Notification { flags: Notification::KEEP_ALIVE, tick, levels });
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Takes all unread reports, and returns their levels.
    fn levels(reports: &Receiver<(u16, Notification)>) -> Vec<LevelMask> {
        let mut levels = Vec::new();
        while let Ok((_, report)) = reports.try_recv() {
            levels.push(report.levels);
        }
        levels
    }

    /// pigpio.py reads the levels when it connects, and sets a pull before it watches the line.
    #[test]
    fn a_client_that_compares_knows_the_level_before_the_first_edge() {
        let notifier = Notifier::new();
        notifier.apply_levels(0b001);

        let (handle, reports) = notifier.open(Some(0b000)).expect("free");
        assert_eq!(levels(&reports), [0b001], "a line has changed since the client's read");

        notifier.apply_levels(0b101);
        notifier.flush();
        assert!(notifier.watch(handle, 0b100));
        notifier.apply_levels(0b001);
        assert_eq!(levels(&reports), [0b101, 0b001]);

        // This also holds for a line that is watched later.
        notifier.apply_levels(0b011);
        notifier.flush();
        assert!(notifier.watch(handle, 0b110));
        notifier.apply_levels(0b001);
        assert_eq!(levels(&reports), [0b011, 0b001]);
    }

    /// Node-RED reads the levels right before it watches a line.
    #[test]
    fn other_clients_receive_nothing_before_they_watch() {
        let notifier = Notifier::new();
        let (handle, reports) = notifier.open(None).expect("free");

        notifier.apply_levels(0b100);
        notifier.flush();
        assert_eq!(levels(&reports), [0; 0]);

        assert!(notifier.watch(handle, 0b100));
        // An output that is connected to the watched input changes first.
        notifier.apply_levels(0b110);
        notifier.apply_levels(0b010);
        notifier.flush();
        assert_eq!(levels(&reports), [0b010]);
    }

    #[test]
    fn reports_no_level_while_the_board_is_offline() {
        let notifier = Notifier::new();
        notifier.apply_levels(0b100);
        notifier.set_offline(true);

        let (handle, reports) = notifier.open(Some(0b000)).expect("free");
        assert!(notifier.watch(handle, 0b100));
        assert_eq!(levels(&reports), [0; 0]);

        let watchdog = Watchdog { timeout: Duration::ZERO, last_change: Instant::now() };
        notifier.state.borrow_mut().watchdogs.insert(2, watchdog);
        notifier.send_due();
        assert_eq!(levels(&reports), [0b000]);

        notifier.set_offline(false);
        assert_eq!(levels(&reports), [0b100]);
    }

    #[test]
    fn a_slow_client_gets_the_newest_levels() {
        let notifier = Notifier::new();
        let (handle, reports) = notifier.open(None).expect("free");
        assert!(notifier.watch(handle, LevelMask::MAX));

        let newest = REPORTS_MAX as LevelMask + 1;
        for levels in 1..=newest {
            notifier.apply_levels(levels);
        }

        assert_eq!(levels(&reports).last(), Some(&newest));
    }
}
