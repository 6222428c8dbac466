//! Records the history of this board's devices: a week of sensor values, and of the changes of all
//! other devices with their causes.
//!
//! ```text
//!   the agent's reports --> buffer in memory --once an hour--> files, one per day
//!                                   \--------- queries ---------/--> the web UI of any board
//! ```
//!
//! The history is not worth wearing out an SD card. Its files are not synced, so a power cut may
//! lose the last hour. One hour of twenty sensors takes 4 KB, which is one or two blocks on the
//! card.
//!
//! The system clock may step until it is [confirmed](solder_datadir::clock), and saved entries are
//! moved along with it. Entries from earlier boots keep their times.

mod buffer;
mod changes;
mod files;
mod observer;
mod on_time;
mod reasons;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::pending;
use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use async_io::Timer;
use futures_lite::future::or;
use smol::channel::Receiver;
use solder_base::blocking::unblock;
use solder_base::logging;
use solder_base::signal::within;
use solder_datadir::clock;
use solder_device_logic::controller::Cursor;

pub use self::buffer::Sample;
use self::buffer::{HistoryBuffer, HistoryEntry, HistoryEvent, MissedRules};
pub use self::changes::StateChange;
use self::changes::{EntryLimits, REPETITION_WINDOW_S};
use self::files::ClockHeader;
use self::observer::Phase;
pub use self::on_time::OnTime;
use self::on_time::Period;
use super::agent::DeviceAgent;
use super::clock::unix_time_of_zero;
use super::handle::AgentHandle;

/// The name of the history directory inside the data directory.
pub(super) const HISTORY_DIR: &str = solder_datadir::board::record::DIR;

/// The history has one entry per sensor for each interval of this length.
const SAMPLE_INTERVAL: Duration = Duration::from_mins(15);

/// The number of 15-minute intervals between writes.
const SAMPLES_PER_FLUSH: u32 = 4;

/// The changes that follow another change within this time are processed as one batch.
const BATCH_DELAY: Duration = Duration::from_millis(200);

/// How often to look for a correction of the clock, until the clock is confirmed.
const CLOCK_CHECK_INTERVAL: Duration = Duration::from_secs(30);

/// The entries that a query returns: more than a day of a thermostat with a cycle of ten minutes.
const RETURNED_MAX: EntryLimits =
    EntryLimits { changes: 600, holds: 200, window: REPETITION_WINDOW_S };

/// The files always cover this period.
const KEPT_S: i64 = 7 * 24 * 60 * 60;

/// The history of one device, oldest entry first. Times are in Unix seconds.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct DeviceHistory {
    pub samples: Vec<(i64, Sample)>,
    pub changes: Vec<(i64, StateChange)>,
}

impl DeviceHistory {
    fn add(&mut self, at_s: i64, event: HistoryEvent) {
        match event {
            HistoryEvent::Sample(sample) => self.samples.push((at_s, sample)),
            HistoryEvent::Change(change) => self.changes.push((at_s, change)),
        }
    }

    /// Converts the history to the entries of a file. `to_unix_s` converts their times.
    fn into_entries(self, device: &str, to_unix_s: impl Fn(i64) -> i64) -> Vec<HistoryEntry> {
        let entry =
            |at, event| HistoryEntry { at_s: to_unix_s(at), device: device.to_owned(), event };

        let mut entries = Vec::new();
        for (at, sample) in self.samples {
            entries.push(entry(at, HistoryEvent::Sample(sample)));
        }
        for (at, change) in self.changes {
            entries.push(entry(at, HistoryEvent::Change(change)));
        }
        entries
    }
}

/// Records and reads the history of this board's devices.
#[derive(Clone)]
pub struct HistoryRecorder(Rc<RecorderState>);

struct RecorderState {
    files: Arc<Mutex<HistoryFiles>>,
    started: Instant,
    buffer: RefCell<HistoryBuffer>,
    /// The changes of devices that the buffer has.
    cursor: Cell<Cursor>,
}

enum RecorderEvent {
    DeviceChanged,
    IntervalEnded,
    AgentStopped,
}

/// The history directory. All its methods block.
struct HistoryFiles {
    dir: PathBuf,
    /// The Unix time of the boot when the files were last corrected.
    booted_at_s: Option<u64>,
}

impl HistoryFiles {
    fn rename(&self, names: &BTreeMap<String, String>) {
        if let Err(error) = files::rename(&self.dir, names) {
            log::warn!("cannot move the history of renamed devices to their new names: {error}");
        }
    }

    /// Moves the saved entries if the clock has been corrected.
    fn follow_clock(&mut self) {
        let booted_at_s = clock::booted_at_s();
        if self.booted_at_s.is_some_and(|before_s| !clock::is_step(before_s, booted_at_s)) {
            return;
        }

        match files::correct_times(&self.dir, &ClockHeader::current()) {
            Ok(()) => self.booted_at_s = Some(booted_at_s),
            Err(error) => {
                log::debug!("cannot correct the times in {} yet: {error}", self.dir.display())
            }
        }
    }
}

impl RecorderState {
    /// Takes the buffered entries, and returns the blocking work that saves them. They stay in
    /// memory until the system clock shows a plausible date, which need not be confirmed.
    fn prepare_flush(&self) -> Option<impl FnOnce(&mut HistoryFiles) + Send + use<>> {
        let header = if clock::is_confirmed() { None } else { Some(ClockHeader::current()) };
        let started_at = unix_time_of_zero(self.started.elapsed())?;
        let entries = self.buffer.borrow_mut().take(started_at);

        Some(move |history: &mut HistoryFiles| {
            if let Err(error) = files::append_with_header(&history.dir, &entries, header.as_ref()) {
                log::warn!("cannot save the device history in {}: {error}", history.dir.display());
            }
            history.follow_clock();
        })
    }
}

impl HistoryRecorder {
    pub fn new(data_dir: &Path) -> HistoryRecorder {
        let files = HistoryFiles { dir: data_dir.join(HISTORY_DIR), booted_at_s: None };
        HistoryRecorder(Rc::new(RecorderState {
            files: Arc::new(Mutex::new(files)),
            started: Instant::now(),
            buffer: RefCell::default(),
            cursor: Cell::default(),
        }))
    }

    /// Records this board's devices until the agent stops.
    pub async fn run(self, agent: AgentHandle) {
        or(self.record(agent), self.watch_clock()).await;
    }

    /// Corrects the files soon after the clock steps, because entries can be corrected only during
    /// the boot in which they were dated. Never returns.
    async fn watch_clock(&self) {
        loop {
            // Not worth starting systemd-timedated: an unconfirmed clock only costs a header per
            // write.
            unblock(clock::confirm_locally).await;
            let is_confirmed = clock::is_confirmed();
            self.with_files(HistoryFiles::follow_clock).await;
            if is_confirmed {
                return pending().await;
            }

            // Check again after a step of the clock, or else after `SAMPLE_INTERVAL`.
            let booted_at_s = clock::booted_at_s();
            let stepped = async {
                while !clock::is_step(booted_at_s, clock::booted_at_s()) {
                    Timer::after(CLOCK_CHECK_INTERVAL).await;
                }
            };
            within(SAMPLE_INTERVAL, stepped).await;
        }
    }

    /// Runs `work` on a thread that may block.
    async fn with_files<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut HistoryFiles) -> T + Send + 'static,
    ) -> T {
        let files = self.0.files.clone();
        unblock(move || work(&mut files.lock().unwrap_or_else(PoisonError::into_inner))).await
    }

    async fn record(&self, agent: AgentHandle) {
        let changes = agent.subscribe().await;
        let mut intervals = 0;
        let mut interval_end = SAMPLE_INTERVAL;
        self.catch_up(&agent).await;

        loop {
            match self.next_event(&changes, interval_end).await {
                RecorderEvent::AgentStopped => return,
                RecorderEvent::DeviceChanged => {
                    let recorder = self.clone();
                    agent.call(move |agent, now| recorder.observe_changes(agent, now)).await;
                    Timer::after(BATCH_DELAY).await;
                }
                RecorderEvent::IntervalEnded => {
                    self.catch_up(&agent).await;
                    self.0.buffer.borrow_mut().end_interval(self.now());
                    // Count from now, because a board that was suspended has no values for the
                    // missed intervals.
                    interval_end = self.now() + SAMPLE_INTERVAL;

                    intervals += 1;
                    if intervals % SAMPLES_PER_FLUSH == 0 {
                        self.flush().await;
                    }
                }
            }
        }
    }

    /// Records the current state of the devices, without waiting for the next batch.
    pub async fn catch_up(&self, agent: &AgentHandle) {
        let recorder = self.clone();
        agent.call(move |agent, now| recorder.observe(agent, now)).await;
    }

    /// Records all devices. One that has not changed may have entries that have settled since.
    pub(super) fn observe(&self, agent: &DeviceAgent, now: Duration) {
        self.0.cursor.take();
        self.observe_changes(agent, now);
    }

    /// This runs on the agent, so that concurrent callers cannot record reports out of order.
    pub(super) fn observe_changes(&self, agent: &DeviceAgent, now: Duration) {
        let phase = if agent.is_stopping() { Phase::Stopping } else { Phase::Running };
        let mut cursor = self.0.cursor.get();
        let reports = agent.controller.changed_reports(now, &mut cursor);
        self.0.cursor.set(cursor);

        let names = reports.entries.keys();
        let rules = names.map(|name| (name.clone(), agent.controller.missed_rules(name))).collect();
        let missed = MissedRules { rules, uptime: now };
        self.0.buffer.borrow_mut().record(self.now(), &reports, &missed, phase);
    }

    async fn next_event(&self, changes: &Receiver<()>, interval_end: Duration) -> RecorderEvent {
        let Some(remaining) = interval_end.checked_sub(self.now()) else {
            return RecorderEvent::IntervalEnded;
        };

        match within(remaining, changes.recv()).await {
            Some(Ok(())) => RecorderEvent::DeviceChanged,
            Some(Err(_)) => RecorderEvent::AgentStopped,
            None => RecorderEvent::IntervalEnded,
        }
    }

    fn now(&self) -> Duration {
        self.0.started.elapsed()
    }

    /// Appends the buffered entries to the files. They stay in memory until the system clock shows
    /// a plausible date.
    pub async fn flush(&self) {
        if let Some(save) = self.0.prepare_flush() {
            self.with_files(save).await;
        }
    }

    /// Moves the buffered history of renamed devices now. The returned future moves their files.
    pub(super) fn rename(
        &self,
        names: &BTreeMap<String, String>,
    ) -> impl Future<Output = ()> + use<> {
        self.0.buffer.borrow_mut().rename(names);

        let recorder = self.clone();
        let names = names.clone();
        async move {
            if !names.is_empty() {
                recorder.with_files(move |files| files.rename(&names)).await;
            }
        }
    }

    /// Returns the current Unix time, and a sensor's values in the interval that has not ended yet.
    pub fn running_sample(&self, device: &str) -> Option<(u64, Sample)> {
        logging::now_s().zip(self.0.buffer.borrow().running_sample(device))
    }

    /// Returns the history of one of this board's devices. Sensor values are limited to the last
    /// `max_age_s` seconds.
    pub async fn query(&self, device: &str, max_age_s: i64) -> DeviceHistory {
        let mut history = self.read(device).await;
        if let Some(now_s) = self.unix_now_s() {
            history.samples.retain(|(at_s, _)| *at_s >= now_s - max_age_s);
        }

        changes::remove_duplicates(&mut history.changes);
        RETURNED_MAX.apply(&mut history.changes);
        history
    }

    /// Returns the history since a Unix time, and how long the device was on. That is `None` if the
    /// clock is not set.
    pub async fn query_since(&self, device: &str, since_s: i64) -> (DeviceHistory, Option<OnTime>) {
        let mut history = self.read(device).await;
        let on_time = self.unix_now_s().map(|now_s| {
            let buffer = self.0.buffer.borrow();
            let current_state = buffer.current_state(device);
            let period = Period { since_s, now_s, kept_since_s: now_s - KEPT_S, current_state };
            OnTime::of(&history.changes, &period)
        });

        changes::remove_duplicates(&mut history.changes);
        history.samples.retain(|(at_s, _)| *at_s >= since_s);
        history.changes.retain(|(at_s, _)| *at_s >= since_s);
        RETURNED_MAX.apply(&mut history.changes);
        (history, on_time)
    }

    fn unix_now_s(&self) -> Option<i64> {
        unix_time_of_zero(self.now()).map(|started_at| (started_at + self.now()).as_secs() as i64)
    }

    /// Returns all saved and buffered entries of a device.
    async fn read(&self, device: &str) -> DeviceHistory {
        let name = device.to_owned();
        let read = move |history: &mut HistoryFiles| {
            history.follow_clock();
            files::read(&history.dir, &name)
        };
        let mut history = self.with_files(read).await;

        if let Some(started_at) = unix_time_of_zero(self.now()) {
            self.0.buffer.borrow().copy_into(device, started_at, &mut history);
        }

        // The entries about an outage are older than the start of this process.
        history.changes.sort_by_key(|(at_s, _)| *at_s);
        history
    }
}

/// Writes the buffered entries if the server stops because of an error. A cancelled task may keep
/// the recorder alive until the process exits, so an orderly stop calls `flush`.
impl Drop for RecorderState {
    fn drop(&mut self) {
        if let Some(save) = self.prepare_flush() {
            save(&mut self.files.lock().unwrap_or_else(PoisonError::into_inner));
        }
    }
}

/// Imports history for a device. The board that owns `data_dir` must not be running. This function
/// blocks.
pub fn import_history(data_dir: &Path, device: &str, history: DeviceHistory) -> io::Result<()> {
    files::append(&data_dir.join(HISTORY_DIR), &history.into_entries(device, |at_s| at_s))
}
