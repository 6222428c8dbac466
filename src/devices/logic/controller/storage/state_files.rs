//! Decides when the `SavedState` of outputs and counters is written. It is kept in up to three
//! places, and the highest version wins:
//!
//! | place | written | survives |
//! |---|---|---|
//! | the key `saved` | with each report | everything |
//! | a durable file | when the cluster does not store the state in time | a power cut |
//! | a file that is never synced | after each change | a crash |
//!
//! The last file exists because a board's own store may lack its latest writes just after a crash.
//! It also tells the systemd unit which outputs had a running deadline. Its writes never wait for
//! a sync, because outputs keep switching while a sync has stalled.
//!
//! `device::saving` explains versions. State is *unreplicated* while the key `saved` has a lower
//! version.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::EffectError;
use crate::controller::common::{Changes, Cursor, Deadlines};
use crate::controller::device::{Device, Devices};
use crate::controller::driver::LeftOnOutputs;
use crate::controller::interface::{BoardView, Effect};
use crate::controller::output::Output;
use crate::controller::saved::{SavedOutputs, SavedState, Stamp};

/// Changes that no client waits for are written to the durable file once the cluster has lacked
/// them for this long.
const UNREPLICATED_TIMEOUT: Duration = Duration::from_secs(2);

/// Changes within this time share one write of the file that is never synced.
const SAVE_INTERVAL: Duration = Duration::from_millis(50);

/// The pause after a failed write of the durable file.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

type Versions = BTreeMap<String, u64>;

/// An [`Effect::SaveDurable`] that has not finished.
enum RunningSync {
    /// It writes only markers.
    Markers,
    /// It also writes these versions to the durable file.
    File(Versions),
}

/// Decides when the state files are written.
#[derive(Default)]
pub(crate) struct StateFiles {
    stamp: Stamp,
    /// What the durable file holds.
    durable: Versions,
    /// What it should hold. See `belongs_in_durable_file`.
    wanted: SavedOutputs,
    /// The durable file is damaged. It must be replaced, or each reboot would discard the levels.
    is_lost: bool,
    /// The counts of counters that are not in the config at present.
    absent_counters: SavedOutputs,
    /// An [`Effect::Save`] has not finished.
    is_saving: bool,
    /// A save has queued markers since the last sync started.
    has_queued_markers: bool,
    sync: Option<RunningSync>,
    /// The file that is never synced is out of date.
    is_dirty: bool,
    /// The changes that it has.
    cursor: Cursor,
    /// A client waits for the durable file.
    is_required: bool,
    /// When an output's state last changed while the cluster and the durable file had all earlier
    /// changes.
    changed_at: Option<Duration>,
    not_before: Duration,
    failed_at: Option<Duration>,
    /// No write will finish soon, so waiting for it is as useless as after a failure.
    pub(crate) is_disk_hung: bool,
}

impl StateFiles {
    pub(crate) fn new(stamp: Stamp, durable: &SavedOutputs, is_lost: bool) -> StateFiles {
        let durable = versions(durable);
        StateFiles { stamp, durable, is_lost, is_dirty: true, ..StateFiles::default() }
    }

    pub(crate) fn is_busy(&self) -> bool {
        self.is_saving || self.has_queued_markers || self.sync.is_some()
    }

    /// Schedules a save if the state of an output has changed.
    pub(crate) fn update(&mut self, now: Duration, device: &mut Device, has_synced: bool) {
        let &SavedState { timed, limited, .. } = device.saved();
        if !device.update_saved(now, &self.stamp, has_synced) {
            return;
        }

        // `solder fail-safe` must know of a new deadline or limit, even if the process dies right
        // now.
        let saved = device.saved();
        if (saved.timed && !timed) || (saved.limited && !limited) {
            self.not_before = now;
        }
        self.mark_dirty(now);
    }

    pub(crate) fn mark_dirty(&mut self, now: Duration) {
        self.is_dirty = true;
        self.changed_at.get_or_insert(now);
    }

    /// Lets the next poll start a save, which need not include the durable file.
    fn save_promptly(&mut self, now: Duration) {
        self.is_dirty = true;
        self.not_before = now;
    }

    /// Lets the next poll bring both files up to date.
    pub(crate) fn save_now(&mut self, now: Duration) {
        self.mark_dirty(now);
        self.not_before = now;
        self.is_required = true;
    }

    pub(crate) fn durable_names(&self) -> impl Iterator<Item = &String> {
        self.durable.keys()
    }

    pub(crate) fn durable_version(&self, name: &str) -> u64 {
        self.durable.get(name).copied().unwrap_or(0)
    }

    /// Tells whether the durable file has this version, and requests it otherwise.
    pub(crate) fn require_durable(&mut self, name: &str, version: u64) -> bool {
        let has_version =
            |versions: &Versions| versions.get(name).is_some_and(|&saved| saved >= version);
        if has_version(&self.durable) {
            return true;
        }

        let is_being_written = match &self.sync {
            Some(RunningSync::File(versions)) => has_version(versions),
            Some(RunningSync::Markers) | None => false,
        };
        if !is_being_written {
            self.is_required = true;
        }
        false
    }

    /// Requests a save if a program has left its output on, or no longer has.
    pub(crate) fn poll_left_on(&mut self, devices: &mut Devices) {
        for (_, device, timer) in devices.visit() {
            if device.output_mut().is_some_and(|output| output.update_left_on(timer)) {
                self.save_promptly(timer.now());
            }
        }
    }

    /// A counter has new pulses, which only the file that is never synced needs.
    pub(crate) fn mark_counted(&mut self) {
        self.is_dirty = true;
    }

    /// Keeps a count for the next counter that has this name.
    pub(crate) fn keep_count(&mut self, name: &str, saved: &SavedState) {
        if saved.count > 0 {
            self.absent_counters.insert(name.to_owned(), saved.clone());
        }
    }

    pub(crate) fn take_count(&mut self, name: &str) -> Option<SavedState> {
        self.absent_counters.remove(name)
    }

    /// Tells whether the last write of the durable file has failed, at or after this time.
    pub(crate) fn has_failed_since(&self, since: Duration) -> bool {
        self.is_disk_hung || self.failed_at.is_some_and(|at| at >= since)
    }

    /// Starts to write the state files, if either is due. `spend_budget` pays for a write that is
    /// not urgent, and returns false if it cannot.
    pub(crate) fn poll(
        &mut self,
        devices: &Devices,
        board: BoardView,
        timer: &mut Deadlines,
        spend_budget: impl FnOnce(&mut Deadlines) -> bool,
    ) -> Vec<Effect> {
        self.update_wanted(devices, board);
        let mut effects = Vec::new();
        if self.is_saving {
            return effects;
        }

        let durable = match self.sync {
            None => self.next_durable(devices, board, timer, spend_budget),
            Some(_) => None,
        };
        let is_due = self.is_dirty && (board.is_stopping || timer.is_due(self.not_before));
        if is_due || durable.is_some() {
            effects.push(self.start_save(devices, timer.now()));
        }
        if self.has_queued_markers && self.sync.is_none() {
            effects.push(self.start_sync(durable));
        }
        effects
    }

    fn start_save(&mut self, devices: &Devices, now: Duration) -> Effect {
        self.is_saving = true;
        self.has_queued_markers = true;
        self.is_dirty = false;
        self.not_before = now + SAVE_INTERVAL;

        let changes = self.take_changes(devices);
        let left_on = left_on_outputs(devices, changes.entries.keys());
        Effect::Save { changes, left_on }
    }

    fn start_sync(&mut self, durable: Option<SavedOutputs>) -> Effect {
        self.has_queued_markers = false;
        self.sync = match &durable {
            Some(outputs) => Some(RunningSync::File(versions(outputs))),
            None => Some(RunningSync::Markers),
        };
        Effect::SaveDurable(durable)
    }

    /// The new states of outputs and counters, including pulses that have not been published.
    fn take_changes(&mut self, devices: &Devices) -> Changes<SavedState> {
        let mut changes = devices.changes(&mut self.cursor, |device| {
            let state = || device.current_count().unwrap_or_else(|| device.saved().clone());
            device.is_persistent().then(state)
        });

        if changes.is_complete {
            for (name, count) in &self.absent_counters {
                changes.entries.entry(name.clone()).or_insert_with(|| count.clone());
            }
        }
        changes
    }

    fn update_wanted(&mut self, devices: &Devices, board: BoardView) {
        if devices.are_all_awake() {
            self.wanted.clear();
        }
        for (name, device) in devices.awake() {
            if self.belongs_in_durable_file(device, board) {
                self.wanted.insert(name.clone(), device.saved().clone());
            } else {
                self.wanted.remove(name);
            }
        }

        for (name, count) in &self.absent_counters {
            if count.version > board.keys.device(name).saved_version() {
                self.wanted.entry(name.clone()).or_insert_with(|| count.clone());
            }
        }
    }

    /// The file has the unreplicated state of counters and of outputs that resume their command,
    /// and all set points.
    fn belongs_in_durable_file(&self, device: &Device, board: BoardView) -> bool {
        let name = &device.name().name;
        let is_restored = device.resumes_command() || device.is_counter();
        let is_unreplicated = device.saved().version > board.keys.device(name).saved_version();
        // Until the cluster has been read, an entry of the file must stay in it.
        let must_stay = !board.link.has_synced() && self.durable.contains_key(name);

        // The next definition of a retired output may resume its level, and this board's store
        // may lack the latest writes after a power cut.
        let is_retired = device.output().is_some_and(Output::is_retired);

        let has_set_point = device.saved().value.is_some();
        is_retired || has_set_point || (is_restored && (is_unreplicated || must_stay))
    }

    /// Returns the new content of the durable file, if it must be written now. The file holds only
    /// unreplicated state. If that has changed, it is written:
    ///
    /// - immediately, if a client waits, the process is stopping, or the file can be emptied;
    /// - otherwise only while cut off or during an alarm, after `UNREPLICATED_TIMEOUT` and
    ///   within the write budget.
    ///
    /// After a failed write, only a waiting client skips `RETRY_INTERVAL`.
    fn next_durable(
        &mut self,
        devices: &Devices,
        board: BoardView,
        timer: &mut Deadlines,
        spend_budget: impl FnOnce(&mut Deadlines) -> bool,
    ) -> Option<SavedOutputs> {
        if self.changed_at.is_none() && self.durable.is_empty() && !self.is_lost {
            return None;
        }

        let is_required = std::mem::take(&mut self.is_required);
        let wanted_versions = self.wanted.iter().map(|(name, saved)| (name, &saved.version));
        if wanted_versions.eq(&self.durable) && !self.is_lost {
            self.changed_at = None;
            return None;
        }
        if !is_required && self.failed_at.is_some_and(|at| !timer.is_due(at + RETRY_INTERVAL)) {
            return None;
        }

        // All of these devices are holding back their reports, as an output does while a pigpio
        // client blinks it.
        let mut others = self.wanted.iter().filter(|(_, saved)| saved.value.is_none());
        let is_all_replicated = others.clone().next().is_none();
        let is_blinking =
            others.all(|(name, _)| devices.get(name).is_some_and(|it| it.outbox().is_held(timer)));

        // On a current board, only the write budget holds changes back. Writing them to the file
        // instead would defeat the budget.
        let since = *self.changed_at.get_or_insert(timer.now());
        let can_publish = board.link.is_current() && !board.link.has_alarm();
        let is_overdue = !can_publish && !is_blinking && timer.is_due(since + UNREPLICATED_TIMEOUT);
        let is_urgent = is_required || board.is_stopping || is_all_replicated;
        let may_write = is_urgent || (is_overdue && spend_budget(timer));
        if !may_write {
            return None;
        }

        self.changed_at = None;
        Some(self.wanted.clone())
    }

    /// [`Effect::Save`] has finished.
    pub(crate) fn saved(&mut self) {
        self.is_saving = false;
    }

    /// [`Effect::SaveDurable`] has finished. An error refers to the durable file.
    pub(crate) fn durable_saved(&mut self, now: Duration, result: Result<(), EffectError>) {
        let Some(RunningSync::File(written)) = self.sync.take() else { return };

        match result {
            Ok(()) => {
                self.durable = written;
                self.is_lost = false;
                self.failed_at = None;
            }
            Err(error) => {
                if self.failed_at.is_none() {
                    log::error!("{error}. Local changes of outputs may be lost in a restart");
                }
                self.failed_at = Some(now);
                self.changed_at.get_or_insert(now);
            }
        }
    }
}

fn versions(outputs: &SavedOutputs) -> Versions {
    outputs.iter().map(|(name, saved)| (name.clone(), saved.version)).collect()
}

fn left_on_outputs<'a>(
    devices: &Devices,
    names: impl Iterator<Item = &'a String>,
) -> LeftOnOutputs {
    names
        .filter_map(|name| Some((name.clone(), devices.output(name)?.driver().left_on()?)))
        .collect()
}
