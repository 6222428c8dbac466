//! The format of the guard file, and when it is written. `guards` defines and applies its contents.
//!
//! Changes go to `wanted`. Whenever that differs from `stored`, the whole file is written, one
//! write at a time. The result of a command waits while `OffRecord::unsaved_since` is set.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::device::Device;
use super::newer_rules::NewerRules;
use super::timer::Deadlines;
use super::{Config, Controller, Effect};
use crate::{DeviceName, EffectError};

/// How often the remaining time of `off for` is saved. A power cut can prolong it by this much.
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(600);

/// The pause after a failed write.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// A saved `off for` or `off keep`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default)]
pub struct OffOverride {
    /// `None` for `off keep`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub remaining_ms: Option<u64>,
    /// The Unix time of its end, if the clock was trusted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub until_s: Option<i64>,
    pub by: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default)]
pub struct Guard {
    /// The value of the key `limit`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limit: Option<String>,
    pub limit_revision: i64,
    /// The limit comes from another data directory, and the cluster may not have it yet.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_limit_carried: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub off: Option<OffOverride>,
    /// The output's `SavedState::version` when `off` was set or cleared.
    pub version: u64,
    /// The ID of the data directory. Revisions and versions from another are meaningless.
    pub incarnation: String,
    /// The name by which the limit refers to this board. It is empty before version 0.4.0.
    pub board: String,
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub newer_rules: NewerRules,
    /// Those of `newer_rules` that version 0.3.0 lacks too.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub v0_4_rules: NewerRules,
}

/// By output name.
pub type Guards = BTreeMap<String, Guard>;

/// Tracks how one output's `off for` or `off keep` relates to the file.
#[derive(Default)]
pub(super) struct OffRecord {
    /// The override in the output's guard. Its time counts from the start, so it does not change.
    pub(super) recorded: Option<OffOverride>,
    checkpoint_at: Option<Duration>,
    /// The version from which the override was restored at startup.
    pub(super) restored_version: u64,
    /// Since when the file lacks the start or the end of an override.
    pub(super) unsaved_since: Option<Duration>,
}

#[derive(Default)]
pub(super) struct GuardFile {
    incarnation: String,
    board: String,
    pub(super) wanted: Guards,
    /// The outputs in the last snapshot of the keys, including those of other boards.
    pub(super) known_outputs: BTreeSet<DeviceName>,
    /// When carried limits may be written to the cluster again.
    pub(super) write_back_at: Duration,
    /// The content of the file. `None`: it is damaged.
    stored: Option<Guards>,
    /// The content that is being written.
    running: Option<Guards>,
    /// Set while the last write has failed.
    retry_at: Option<Duration>,
}

impl GuardFile {
    pub(super) fn new(config: &Config) -> GuardFile {
        let incarnation = config.list.incarnation.clone();
        let mut wanted = config.guards.clone().unwrap_or_default();
        for guard in wanted.values_mut() {
            guard.carry_over(&incarnation, &config.board);
        }

        let board = config.board.clone();
        let stored = config.guards.clone();
        GuardFile { incarnation, board, wanted, stored, ..GuardFile::default() }
    }

    pub(super) fn entry(&mut self, name: &str) -> &mut Guard {
        let guard = self.wanted.entry(name.to_owned()).or_default();
        guard.incarnation.clone_from(&self.incarnation);
        guard.board.clone_from(&self.board);
        guard
    }

    pub(super) fn set_limit(&mut self, name: &str, limit: Option<String>, revision: i64) {
        if limit.is_some() || self.wanted.contains_key(name) {
            let guard = self.entry(name);
            guard.limit = limit;
            guard.limit_revision = revision;
        }
    }

    fn stored(&self, name: &str) -> Option<&Guard> {
        self.stored.as_ref()?.get(name)
    }

    pub(super) fn durable_limit(&self, name: &str) -> Option<&str> {
        self.stored(name)?.limit.as_deref()
    }

    pub(super) fn has_off(&self, name: &str) -> bool {
        self.wanted.get(name).is_some_and(|guard| guard.off.is_some())
    }

    pub(super) fn version(&self, name: &str) -> u64 {
        self.wanted.get(name).map_or(0, |guard| guard.version)
    }

    pub(super) fn is_damaged(&self) -> bool {
        self.stored.is_none()
    }

    pub(super) fn is_busy(&self) -> bool {
        self.running.is_some()
    }

    pub(super) fn has_failed(&self) -> bool {
        self.retry_at.is_some()
    }

    /// Copies an output's `off for` or `off keep` to its guard, if it has changed or a checkpoint
    /// is due.
    pub(super) fn record_off(&mut self, device: &mut Device, timer: &mut Deadlines) {
        let Some(output) = &device.output else { return };
        let name = &device.name.name;
        let record = &mut device.off_record;

        let off = output.manual.saved_off(Duration::ZERO);
        let has_changed = off != record.recorded;
        let is_stopping = output.safety.is_stopping;
        let checkpoint = record.checkpoint_at.take_if(|at| is_stopping || timer.is_due(*at));
        if has_changed || checkpoint.is_some() {
            let guard = self.entry(name);

            // A restored override keeps its version, because the cluster may already have its end.
            let is_restored = guard.off.is_none() && !output.manual.is_commanded;
            let version = if is_restored { record.restored_version } else { device.saved.version };
            guard.off = output.manual.saved_off(timer.now);
            guard.version = guard.version.max(version);
            record.checkpoint_at = None;
        }

        if !is_stopping && off.as_ref().is_some_and(|off| off.remaining_ms.is_some()) {
            timer.wake_at(*record.checkpoint_at.get_or_insert(timer.now + CHECKPOINT_INTERVAL));
        }
        if has_changed {
            record.recorded = off;
            record.unsaved_since.get_or_insert(timer.now);
            self.retry_at = None;
        }

        let wanted = self.wanted.get(name);
        let is_changing = self.running.as_ref().is_some_and(|guards| guards.get(name) != wanted);
        if self.stored(name) == wanted && !is_changing {
            record.unsaved_since = None;
        }
    }
}

impl Controller {
    /// Starts to write the file if it is out of date.
    pub(super) fn poll_guards(&mut self, timer: &mut Deadlines) {
        let file = &mut self.guards;
        if file.is_busy() || file.stored.as_ref() == Some(&file.wanted) {
            return;
        }

        if file.retry_at.is_none_or(|at| timer.is_due(at)) {
            file.running = Some(file.wanted.clone());
            self.effects.push(Effect::SaveGuards(file.wanted.clone()));
        }
    }

    /// The result of [`Effect::SaveGuards`].
    pub fn guards_saved(&mut self, now: Duration, result: Result<(), EffectError>) {
        let file = &mut self.guards;
        let Some(written) = file.running.take() else { return };

        match result {
            Ok(()) => {
                file.stored = Some(written);
                file.retry_at = None;
            }
            Err(error) => {
                if !file.has_failed() {
                    log::error!("{error}. Limits and overrides may be lost in a power cut");
                }
                file.retry_at = Some(now + RETRY_INTERVAL);
            }
        }
    }
}
