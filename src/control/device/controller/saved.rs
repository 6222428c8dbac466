//! The state of outputs that survives a restart. It is kept in up to three places, and the highest
//! version wins:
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
//! A *version* is a counter in each output's state. A *decision* is a change of what the output
//! should do, such as a command. State is *unreplicated* while the key `saved` has a lower version.
//! `timer.is_due` also schedules a wakeup if its time is still ahead.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::device::{Device, Urgency};
use super::input::Counter;
use super::timer::Deadlines;
use super::{Config, Controller, Effect};
use crate::device::report::is_zero;
use crate::device::{EffectError, Level};

/// The upper half of a version is an epoch. See [`Persistence::next_epoch`].
const EPOCH_BITS: u32 = 32;

/// Changes that no client waits for are written to the durable file once the cluster has lacked
/// them for this long.
const UNREPLICATED_TIMEOUT: Duration = Duration::from_secs(2);

const SAVE_INTERVAL: Duration = Duration::from_millis(50);
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// The state of one output or counter that survives a restart.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default)]
pub struct SavedState {
    /// The level to restore. It is "off" while a deadline is running.
    pub millionths: u32,
    /// A deadline is running, or the output is on until an automation switches it off.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub timed: bool,
    /// The last revision of the command key `set` that has a result.
    pub seen: i64,
    /// Increases with each change. It is 0 in files written by early 0.2.0, which lack this field.
    pub version: u64,
    /// The data directory from which an output's state was saved. See `inherited`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub incarnation: String,
    /// The revision of `set` that this write has claimed: the board has taken that command, and
    /// will execute it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub claimed: Option<i64>,
    /// The Unix time of the schedule's next change.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub until: Option<i64>,
    /// The pulses of a counter.
    #[serde(skip_serializing_if = "is_zero")]
    pub count: u64,
    /// What each automation wanted last, by `KeyPart::automation_id`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub wires: BTreeMap<String, bool>,
}

/// By device name.
pub type SavedOutputs = BTreeMap<String, SavedState>;

impl SavedState {
    pub fn level(&self) -> Level {
        Level::from_millionths(self.millionths)
    }
}

type Versions = BTreeMap<String, u64>;

/// Decides when the state files are written.
#[derive(Default)]
pub(super) struct Persistence {
    start_number: u64,
    incarnation: String,
    /// What the durable file holds.
    durable: Versions,
    /// A save is running. It writes these versions to the durable file, if any.
    running: Option<Option<Versions>>,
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
    /// earlier starts, even those that this board's store lacks. The epoch is capped, because TOML
    /// has only signed integers.
    pub(super) fn next_epoch(&self, version: u64) -> u64 {
        ((version >> EPOCH_BITS) + 1).max(self.start_number).min(1 << 30) << EPOCH_BITS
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
        let (seen, version) = (device.mailbox.completed.0, device.saved.version);
        let incarnation = self.incarnation.clone();
        let mut saved = SavedState { seen, version, incarnation, ..output.to_saved() };
        if !has_synced {
            // This board's own store may lack a wire.
            saved.wires = device.saved.wires.clone().into_iter().chain(saved.wires).collect();
        }
        if is_decision || saved != device.saved {
            // Without a decision, the state only follows from what was restored. A newer version in
            // the cluster should then win.
            saved.version = saved.version.saturating_add(u64::from(has_synced || is_decision));
            if is_first_decision && !has_synced {
                saved.version = self.next_epoch(saved.version);
            }
            // `solder fail-safe` must know of a new deadline, even if the process dies right now.
            if saved.timed && !device.saved.timed {
                self.not_before = now;
            }
            device.saved = saved;
            device.mark_changed(Urgency::Control);
            self.mark_dirty(now);
        }
    }

    pub(super) fn mark_dirty(&mut self, now: Duration) {
        self.is_dirty = true;
        self.changed_at.get_or_insert(now);
    }

    /// Tells whether the durable file has this version, and requests it otherwise.
    pub(super) fn require_durable(&mut self, name: &str, version: u64) -> bool {
        let has_version = |versions: &Versions| versions.get(name) >= Some(&version);
        self.is_required |=
            !has_version(&self.durable) && !self.running.iter().flatten().any(has_version);
        has_version(&self.durable)
    }
}

fn versions(outputs: &SavedOutputs) -> Versions {
    outputs.iter().map(|(name, saved)| (name.clone(), saved.version)).collect()
}

impl Controller {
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
        let current = |device: &Device| {
            device.counter.as_ref().map_or_else(|| device.saved.clone(), Counter::to_saved)
        };
        let devices = self.devices.iter().filter(|(_, device)| device.is_persistent());
        let all = devices.map(|(name, device)| (name.clone(), current(device))).collect();
        persistence.running = Some(durable.as_ref().map(versions));
        (persistence.is_dirty, persistence.not_before) = (false, timer.now + SAVE_INTERVAL);
        self.effects.push(Effect::Save { all, durable });
    }

    /// Returns the new content of the durable file, if it must be written now. The file holds only
    /// the unreplicated state of counters and of outputs that resume their level. If that content
    /// has changed, it is written:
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
        let is_unreplicated = |(name, device): &(&String, &Device)| {
            // Until the cluster has been read, an entry of the file must stay in it.
            let was_unreplicated =
                !self.link.has_synced && self.persistence.durable.contains_key(*name);
            (self.resumes_level(name) || device.counter.is_some())
                && (device.saved.version > self.keys.device(name).saved_version()
                    || was_unreplicated)
        };
        let unreplicated = self.devices.iter().filter(is_unreplicated);
        // All of these devices are holding back their reports, as an output does while a pigpio
        // client blinks it.
        let is_blinking =
            unreplicated.clone().all(|(_, device)| !timer.is_due(device.outbox.quiet_until));
        let unreplicated: SavedOutputs =
            unreplicated.map(|(name, entry)| (name.clone(), entry.saved.clone())).collect();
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
        let is_awaited = is_required || self.is_stopping || unreplicated.is_empty();
        let since = *persistence.changed_at.get_or_insert(timer.now);
        let can_publish = self.link.has_quorum && !self.link.has_alarm;
        let is_overdue = !can_publish && !is_blinking && timer.is_due(since + UNREPLICATED_TIMEOUT);
        if !(is_awaited || is_overdue && self.publisher.may_write_file(timer)) {
            return None;
        }
        persistence.changed_at = None;
        Some(unreplicated)
    }

    /// [`Effect::Save`] has finished. An error refers to the durable file.
    pub fn saved(&mut self, now: Duration, result: Result<(), EffectError>) {
        let persistence = &mut self.persistence;
        let Some(written) = persistence.running.take().flatten() else { return };
        match result {
            Ok(()) => (persistence.durable, persistence.failed_at) = (written, None),
            Err(error) => {
                if persistence.failed_at.replace(now).is_none() {
                    log::error!("{error}. Local changes of outputs may be lost in a power cut");
                }
                persistence.changed_at.get_or_insert(now);
            }
        }
    }
}
