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
//! It also tells the systemd unit which outputs had a running deadline.
//!
//! `candidate` explains the version in each output's state. A *decision* is a change of what the
//! output should do, such as a command. State is *unreplicated* while the key `saved` has a lower
//! version. `timer.is_due` also schedules a wakeup if its time is still ahead.

use std::collections::BTreeMap;
use std::time::Duration;

use super::cause::Cause;
use super::device::{Device, Urgency};
use super::output::Output;
use super::saved::{SavedOutputs, SavedState};
use super::timer::Deadlines;
use super::{Config, Controller, Effect};
use crate::EffectError;

/// The upper half of a version is an epoch. See [`Persistence::next_epoch`].
const EPOCH_BITS: u32 = 32;

/// Keeps versions within the signed integers of TOML.
const EPOCH_MAX: u64 = 1 << 30;

/// Changes that no client waits for are written to the durable file once the cluster has lacked
/// them for this long.
const UNREPLICATED_TIMEOUT: Duration = Duration::from_secs(2);

/// Changes within this time share one write of the file that is never synced.
const SAVE_INTERVAL: Duration = Duration::from_millis(50);

/// The pause after a failed write of the durable file.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

type Versions = BTreeMap<String, u64>;

/// An [`Effect::Save`] that has not finished.
enum RunningSave {
    /// It writes only the file that is never synced.
    Volatile,
    /// It also writes these versions to the durable file.
    Durable(Versions),
}

/// Decides when the state files are written.
#[derive(Default)]
pub(super) struct Persistence {
    start_number: u64,
    incarnation: String,
    /// What the durable file holds.
    durable: Versions,
    /// The counts of counters that are not in the config at present.
    pub(super) absent_counters: SavedOutputs,
    running: Option<RunningSave>,
    /// The file that is never synced is out of date.
    pub(super) is_dirty: bool,
    /// A client waits for the durable file.
    is_required: bool,
    /// When an output's state last changed while the cluster and the durable file had all earlier
    /// changes.
    changed_at: Option<Duration>,
    not_before: Duration,
    pub(super) failed_at: Option<Duration>,
}

impl Persistence {
    pub(super) fn new(config: &Config, durable: &SavedOutputs) -> Persistence {
        Persistence {
            start_number: config.start_number,
            incarnation: config.list.incarnation.clone(),
            durable: versions(durable),
            is_dirty: true,
            ..Persistence::default()
        }
    }

    /// Returns the first version of a later epoch than that of `version`. The epoch is at least the
    /// number of times that the board has started.
    ///
    /// A decision made before the board has reached the cluster must outrank all versions of
    /// earlier starts, even those that this board's store lacks.
    pub(super) fn next_epoch(&self, version: u64) -> u64 {
        let epoch = version >> EPOCH_BITS;
        let next = (epoch + 1).max(self.start_number).min(EPOCH_MAX);
        next << EPOCH_BITS
    }

    pub(super) fn is_busy(&self) -> bool {
        self.running.is_some()
    }

    /// Gives the state of an output a new version if it has changed. `has_synced`: the board has
    /// read its keys from the cluster since it started.
    pub(super) fn update(&mut self, now: Duration, device: &mut Device, has_synced: bool) {
        let Some(output) = &device.output else { return };
        let is_first_decision = device.saved_decisions == 0 && output.decisions > 0;
        let is_decision = device.saved_decisions != output.decisions;
        device.saved_decisions = output.decisions;

        let mut saved = SavedState {
            seen: device.mailbox.completed.0,
            version: device.saved.version,
            incarnation: self.incarnation.clone(),
            ..output.to_saved(now)
        };
        if !has_synced {
            // A reload is no command, so it does not overrule what the rules wanted.
            let is_reloaded = output.is_retired() || output.manual.base.cause == Cause::Reload;
            let is_only_reloaded =
                is_reloaded && !output.manual.is_commanded && saved.level() == device.saved.level();
            saved.keep_unloaded_rules(&device.saved, output.decisions == 0 || is_only_reloaded);
        }
        if !is_decision && saved.is_same_as(&device.saved) {
            return;
        }

        // Without a decision, the state only follows from what was restored. A newer version in the
        // cluster should then win.
        if has_synced || is_decision {
            saved.version = saved.version.saturating_add(1);
        }
        if is_first_decision && !has_synced {
            saved.version = self.next_epoch(saved.version);
        }

        // `solder fail-safe` must know of a new deadline or limit, even if the process dies right
        // now.
        if (saved.timed && !device.saved.timed) || (saved.limited && !device.saved.limited) {
            self.not_before = now;
        }

        device.saved = saved;
        device.mark_changed(Urgency::Control);
        self.mark_dirty(now);
    }

    pub(super) fn mark_dirty(&mut self, now: Duration) {
        self.is_dirty = true;
        self.changed_at.get_or_insert(now);
    }

    /// Lets the next poll start a save, which need not include the durable file.
    pub(super) fn save_promptly(&mut self, now: Duration) {
        self.is_dirty = true;
        self.not_before = now;
    }

    /// Lets the next poll bring both files up to date.
    pub(super) fn save_now(&mut self, now: Duration) {
        self.mark_dirty(now);
        self.not_before = now;
        self.is_required = true;
    }

    /// Gives a set point's state a new version, and writes it to both files. `starts_epoch`: this
    /// is its first change, and the board has not reached the cluster yet.
    pub(super) fn save_set_point(
        &mut self,
        now: Duration,
        saved: &mut SavedState,
        starts_epoch: bool,
    ) {
        saved.version = if starts_epoch {
            self.next_epoch(saved.version)
        } else {
            saved.version.saturating_add(1)
        };
        saved.incarnation.clone_from(&self.incarnation);
        self.save_now(now);
    }

    pub(super) fn durable_version(&self, name: &str) -> u64 {
        self.durable.get(name).copied().unwrap_or(0)
    }

    /// Tells whether the durable file has this version, and requests it otherwise.
    pub(super) fn require_durable(&mut self, name: &str, version: u64) -> bool {
        let has_version =
            |versions: &Versions| versions.get(name).is_some_and(|&saved| saved >= version);
        if has_version(&self.durable) {
            return true;
        }

        let is_being_written = match &self.running {
            Some(RunningSave::Durable(versions)) => has_version(versions),
            Some(RunningSave::Volatile) | None => false,
        };
        if !is_being_written {
            self.is_required = true;
        }
        false
    }
}

fn versions(outputs: &SavedOutputs) -> Versions {
    outputs.iter().map(|(name, saved)| (name.clone(), saved.version)).collect()
}

impl Controller {
    /// Starts to write the state files, if either is due.
    pub(super) fn poll_persistence(&mut self, timer: &mut Deadlines) {
        if self.persistence.is_busy() {
            return;
        }

        let durable = self.next_durable(timer);
        let persistence = &mut self.persistence;
        let is_due =
            persistence.is_dirty && (self.is_stopping || timer.is_due(persistence.not_before));
        if durable.is_none() && !is_due {
            return;
        }

        persistence.running = match &durable {
            Some(outputs) => Some(RunningSave::Durable(versions(outputs))),
            None => Some(RunningSave::Volatile),
        };
        persistence.is_dirty = false;
        persistence.not_before = timer.now + SAVE_INTERVAL;

        let all = self.current_states();
        self.effects.push(Effect::Save { all, durable, left_on: self.left_on_outputs() });
    }

    /// The state of all outputs and counters, including pulses that have not been published.
    fn current_states(&self) -> SavedOutputs {
        let mut states = self.persistence.absent_counters.clone();
        for (name, device) in self.devices.iter().filter(|(_, device)| device.is_persistent()) {
            let state = match &device.counter {
                Some(counter) => counter.to_saved(),
                None => device.saved.clone(),
            };
            states.insert(name.clone(), state);
        }
        states
    }

    /// The unreplicated state of counters and of outputs that resume their level, and all set
    /// points.
    fn unreplicated_states(&self) -> SavedOutputs {
        let mut states = self.persistence.absent_counters.clone();
        states.retain(|name, saved| saved.version > self.keys.device(name).saved_version());

        for (name, device) in &self.devices {
            let is_restored = self.resumes_level(name) || device.counter.is_some();
            let is_unreplicated = device.saved.version > self.keys.device(name).saved_version();
            // Until the cluster has been read, an entry of the file must stay in it.
            let must_stay = !self.link.has_synced && self.persistence.durable.contains_key(name);

            // The next definition of a retired output may resume its level, and this board's store
            // may lack the latest writes after a power cut.
            let is_retired = device.output.as_ref().is_some_and(Output::is_retired);

            let has_set_point = device.saved.value.is_some();
            if is_retired || has_set_point || (is_restored && (is_unreplicated || must_stay)) {
                states.insert(name.clone(), device.saved.clone());
            }
        }
        states
    }

    /// Returns the new content of the durable file, if it must be written now. The file holds only
    /// unreplicated state. If that has changed, it is written:
    ///
    /// - immediately, if a client waits, the process is stopping, or the file can be emptied;
    /// - otherwise only without a quorum or during an alarm, after `UNREPLICATED_TIMEOUT` and
    ///   within the write budget.
    ///
    /// After a failed write, only a waiting client skips `RETRY_INTERVAL`.
    fn next_durable(&mut self, timer: &mut Deadlines) -> Option<SavedOutputs> {
        if self.persistence.changed_at.is_none() && self.persistence.durable.is_empty() {
            return None;
        }

        let unreplicated = self.unreplicated_states();
        // All of these devices are holding back their reports, as an output does while a pigpio
        // client blinks it.
        let mut others = unreplicated.iter().filter(|(_, saved)| saved.value.is_none());
        let is_all_replicated = others.clone().next().is_none();
        let is_blinking = others.all(|(name, _)| {
            self.devices.get(name).is_some_and(|it| !timer.is_due(it.outbox.quiet_until))
        });

        let persistence = &mut self.persistence;
        let is_required = std::mem::take(&mut persistence.is_required);
        if versions(&unreplicated) == persistence.durable {
            persistence.changed_at = None;
            return None;
        }
        if !is_required
            && persistence.failed_at.is_some_and(|at| !timer.is_due(at + RETRY_INTERVAL))
        {
            return None;
        }

        // With a quorum, only the write budget holds changes back. Writing them to the file instead
        // would defeat the budget.
        let since = *persistence.changed_at.get_or_insert(timer.now);
        let can_publish = self.link.has_quorum && !self.link.has_alarm;
        let is_overdue = !can_publish && !is_blinking && timer.is_due(since + UNREPLICATED_TIMEOUT);
        let is_urgent = is_required || self.is_stopping || is_all_replicated;
        let may_write = is_urgent || (is_overdue && self.publisher.throttle.may_write_file(timer));
        if !may_write {
            return None;
        }

        persistence.changed_at = None;
        Some(unreplicated)
    }

    /// [`Effect::Save`] has finished. An error refers to the durable file.
    pub fn saved(&mut self, now: Duration, result: Result<(), EffectError>) {
        let persistence = &mut self.persistence;
        let Some(RunningSave::Durable(written)) = persistence.running.take() else { return };

        match result {
            Ok(()) => {
                persistence.durable = written;
                persistence.failed_at = None;
            }
            Err(error) => {
                if persistence.failed_at.is_none() {
                    log::error!("{error}. Local changes of outputs may be lost in a power cut");
                }
                persistence.failed_at = Some(now);
                persistence.changed_at.get_or_insert(now);
            }
        }
    }
}
