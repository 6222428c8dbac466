//! Keeps *guards* in a file on this board. A guard is what must hold an output off from the first
//! moment after a power cut, without a quorum: its limit, and `off for` or `off keep`.
//!
//! The cluster has both as well, in the keys `limit` and `saved`, but this board's own store may be
//! out of date. So the newer copy applies at startup, and the result is corrected once the board
//! has *synced*: read its keys from the cluster. `bugs` enables deliberate faults for tests.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use solder_base::types::Bug;

use super::device::Device;
use super::link::SyncState;
use super::saved::SavedState;
use super::timer::Deadlines;
use super::{Config, Controller, Effect};
use crate::device::{EffectError, KeyPart, Level};

/// How often the remaining time of `off for` is saved. A power cut can prolong it by this much.
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(600);

/// The pause after a failed write.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// Stands for a limit that is lost or cannot be relied on. It does not parse, so it is tripped.
const UNREADABLE_LIMIT: &str = "";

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
    #[serde(skip_serializing_if = "Option::is_none")]
    pub off: Option<OffOverride>,
    /// The output's `SavedState::version` when `off` was set or cleared.
    pub version: u64,
    /// The ID of the data directory. Revisions and versions from another are meaningless.
    pub incarnation: String,
}

/// By output name.
pub type Guards = BTreeMap<String, Guard>;

/// Tracks how one output's `off for` or `off keep` relates to the file.
#[derive(Default)]
pub(super) struct OffRecord {
    /// The override in the output's guard. Its time counts from the start, so it does not change.
    recorded: Option<OffOverride>,
    checkpoint_at: Option<Duration>,
    /// The version from which the override was restored at startup.
    restored_version: u64,
    /// Since when the file lacks the start or the end of an override.
    pub(super) unsaved_since: Option<Duration>,
}

#[derive(Default)]
pub(super) struct GuardFile {
    incarnation: String,
    wanted: Guards,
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
        for guard in wanted.values_mut().filter(|guard| guard.incarnation != incarnation) {
            guard.limit_revision = 0;
            guard.version = 0;
        }

        GuardFile { incarnation, wanted, stored: config.guards.clone(), ..GuardFile::default() }
    }

    fn entry(&mut self, name: &str) -> &mut Guard {
        let guard = self.wanted.entry(name.to_owned()).or_default();
        guard.incarnation.clone_from(&self.incarnation);
        guard
    }

    fn set_limit(&mut self, name: &str, limit: Option<String>, revision: i64) {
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

    pub(super) fn version(&self, name: &str) -> u64 {
        self.wanted.get(name).map_or(0, |guard| guard.version)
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
    /// Tells whether this is an output with a limit, `off for` or `off keep`.
    pub fn is_guarded(&self, name: &str) -> bool {
        self.output(name)
            .is_some_and(|output| output.limit.exists() || output.manual.lasting_off().is_some())
    }

    /// Gives an output its limit: from its key, or before the sync from its guard if that is newer.
    pub(super) fn load_limit(&mut self, name: &str) {
        let Some(output) = self.devices.get_mut(name).and_then(|it| it.output.as_mut()) else {
            return;
        };
        if !self.link.has_synced && self.config.bugs.has(Bug::LimitForgottenAtStart) {
            return;
        }

        let keys = self.keys.device(name);
        let revision = keys.revision(KeyPart::Limit).0;
        let guard_revision = self.guards.wanted.get(name).map_or(0, |guard| guard.limit_revision);
        if self.link.has_synced || revision > guard_revision {
            // A limit on a lease would disappear with its client.
            let is_leased = keys.rows.get(&KeyPart::Limit).is_some_and(|row| !row.lease.is_none());
            let limit =
                if is_leased { Some(UNREADABLE_LIMIT.into()) } else { keys.text(KeyPart::Limit) };
            self.guards.set_limit(name, limit, revision);
        }

        let limit = self.guards.wanted.get(name).and_then(|guard| guard.limit.clone());
        if limit != output.limit.text {
            if limit.is_none() {
                log::warn!("device {name}: its limit has been removed");
            }
            output.limit.set(limit, self.link.sync == SyncState::Done);
        }
    }

    /// Restores an output's guard at startup. `saved` is its newest state apart from the guard.
    pub(super) fn restore_guard(&mut self, name: &str, saved: &SavedState) {
        let Some(device) = self.devices.get_mut(name) else { return };
        let Some(output) = &mut device.output else { return };
        let guard = self.guards.wanted.get(name).cloned().unwrap_or_default();

        let off = if guard.version == 0 {
            guard.off.as_ref().or(saved.off.as_ref())
        } else if guard.version >= saved.version {
            guard.off.as_ref()
        } else {
            saved.off.as_ref()
        };
        output.manual.restore_off(off);
        device.off_record.restored_version = guard.version.max(saved.version);
        device.off_record.recorded = guard.off;

        // If the newest limit may be lost, only the cluster can clear the output.
        let is_lost =
            if output.limit.exists() { self.guards.stored.is_none() } else { saved.limited };
        if is_lost {
            self.guards.set_limit(name, Some(UNREADABLE_LIMIT.into()), i64::MAX);
            self.load_limit(name);
        }
    }

    /// Corrects an output's guard after the first sync. `stored` is its state in the cluster.
    pub(super) fn sync_guard(&mut self, name: &str, stored: &SavedState) {
        self.load_limit(name);

        let Some(device) = self.devices.get_mut(name) else { return };
        let Some(output) = &mut device.output else { return };
        if output.manual.is_commanded {
            return;
        }

        let is_guard_older = (1..stored.version).contains(&self.guards.version(name));
        if is_guard_older && stored.off.is_none() {
            output.manual.restore_off(None);
        }

        if stored.version > device.off_record.restored_version {
            device.off_record.restored_version = stored.version;
            output.manual.restore_off(stored.off.as_ref());

            // An "on" override from an outdated store must end, even if the rules have acted since.
            let has_ended = !stored.level().is_on() && stored.seen >= device.saved.seen;
            if has_ended && output.manual.current.take_if(|it| it.action.level().is_on()).is_some()
            {
                output.manual.base.level = Level::OFF;
            }
        }
    }

    /// Drops the guards that are no longer needed. An empty guard records the end of an override
    /// until the cluster has that too.
    pub(super) fn prune_guards(&mut self) {
        if !self.link.has_synced {
            return;
        }

        self.guards.wanted.retain(|name, guard| {
            let keys = self.keys.device(name);
            if self.devices.get(name).is_some_and(|device| device.output.is_some()) {
                let is_unreplicated = guard.version > keys.saved_version();
                return guard.limit.is_some() || guard.off.is_some() || is_unreplicated;
            }

            // If the output returns to the config, its limit and its rules return from their keys.
            guard.limit = None;
            guard.limit_revision = 0;
            guard.off.is_some() && keys.rows.keys().any(KeyPart::is_automation)
        });
    }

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
