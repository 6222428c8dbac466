//! Decides when the guard file is written. `reconcile` applies its contents.
//!
//! Changes go to `wanted`. Whenever that differs from `stored`, the whole file is written, one
//! write at a time. The result of a command waits until the file has its override.

mod carried_limits;
mod reconcile;
mod withdrawn_rules;

use std::collections::BTreeMap;
use std::mem;
use std::time::Duration;

use solder_base::types::{Bytes, Revision, TxnOp};

use crate::controller::cluster::KeyCache;
use crate::controller::common::Deadlines;
use crate::controller::device::{Device, Devices, OffUpdate};
use crate::controller::interface::{Config, Effect};
use crate::controller::saved::{Guard, Guards, Stamp};
use crate::{DeviceName, EffectError, KeyPart, rename_in_conditions};

/// The pause after a failed write.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// The pause between two writes of carried limits and pauses to the cluster.
const WRITE_BACK_INTERVAL: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(crate) struct GuardFile {
    stamp: Stamp,
    board: String,
    wanted: Guards,
    /// The keys and revisions of the revived rules whose pause the cluster may lack.
    pauses: BTreeMap<Bytes, Revision>,
    /// When carried limits and pauses may be written to the cluster again.
    write_back_at: Duration,
    /// The content of the file. `None`: it is damaged.
    stored: Option<Guards>,
    /// `wanted` may differ from `stored`.
    may_differ: bool,
    /// The content that is being written.
    running: Option<Guards>,
    /// Set while the last write has failed.
    retry_at: Option<Duration>,
}

impl GuardFile {
    pub(crate) fn new(config: &Config, stamp: Stamp) -> GuardFile {
        let mut wanted = config.guards.clone().unwrap_or_default();
        for guard in wanted.values_mut() {
            guard.carry_over(stamp.incarnation(), &config.board);
        }

        let board = config.board.clone();
        let stored = config.guards.clone();
        GuardFile { stamp, board, wanted, stored, ..GuardFile::default() }
    }

    pub(crate) fn entry(&mut self, name: &str) -> &mut Guard {
        let guard = self.wanted.entry(name.to_owned()).or_default();
        self.stamp.incarnation().clone_into(&mut guard.incarnation);
        guard.board.clone_from(&self.board);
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

    pub(crate) fn durable_limit(&self, name: &str) -> Option<&str> {
        self.stored(name)?.limit.as_deref()
    }

    pub(crate) fn limit(&self, name: &str) -> Option<&str> {
        self.wanted.get(name)?.limit.as_deref()
    }

    /// Returns an output's limit if it is from before a rewind, and the cluster may lack it.
    pub(crate) fn carried_limit(&self, name: &str) -> Option<&str> {
        self.wanted.get(name).filter(|guard| guard.is_limit_carried)?.limit.as_deref()
    }

    fn has_off(&self, name: &str) -> bool {
        self.wanted.get(name).is_some_and(|guard| guard.off.is_some())
    }

    pub(crate) fn version(&self, name: &str) -> u64 {
        self.wanted.get(name).map_or(0, |guard| guard.version)
    }

    fn is_damaged(&self) -> bool {
        self.stored.is_none()
    }

    pub(crate) fn is_busy(&self) -> bool {
        self.running.is_some()
    }

    pub(crate) fn has_failed(&self) -> bool {
        self.retry_at.is_some()
    }

    /// Copies an output's `off for` or `off keep` to its guard, if it has changed or a checkpoint
    /// is due.
    pub(crate) fn record_off(&mut self, device: &mut Device, timer: &mut Deadlines) {
        let has_off = self.has_off(&device.name().name);
        let update = device.poll_off(has_off, timer);
        let name = &device.name().name;
        if let Some(OffUpdate { off, version, has_changed }) = update {
            let guard = self.entry(name);
            guard.off = off;
            guard.version = guard.version.max(version);
            if has_changed {
                self.retry_at = None;
            }
        }

        let wanted = self.wanted.get(name);
        let is_changing = self.running.as_ref().is_some_and(|guards| guards.get(name) != wanted);
        if self.stored(name) == wanted && !is_changing {
            device.mark_off_saved();
        } else {
            self.may_differ = true;
        }
    }

    /// Starts to write the file if it is out of date.
    pub(crate) fn poll(&mut self, devices: &Devices, timer: &mut Deadlines) -> Option<Effect> {
        self.may_differ |= devices.are_all_awake();
        if self.is_busy() || !self.may_differ {
            return None;
        }
        if self.stored.as_ref() == Some(&self.wanted) {
            self.may_differ = false;
            return None;
        }

        if self.retry_at.is_some_and(|at| !timer.is_due(at)) {
            return None;
        }

        self.running = Some(self.wanted.clone());
        Some(Effect::SaveGuards(self.wanted.clone()))
    }

    /// Returns the writes of the limits and pauses that an older store lacks.
    pub(crate) fn write_back_ops(&mut self, keys: &KeyCache, timer: &mut Deadlines) -> Vec<TxnOp> {
        let mut ops = self.carried_limit_ops(keys);
        ops.extend(self.pause_ops(keys));
        if ops.is_empty() || !timer.is_due(self.write_back_at) {
            return Vec::new();
        }

        self.write_back_at = timer.now() + WRITE_BACK_INTERVAL;
        ops
    }

    /// The result of `Effect::SaveGuards`.
    pub(crate) fn saved(
        &mut self,
        now: Duration,
        result: Result<(), EffectError>,
        devices: &mut Devices,
    ) {
        let Some(written) = self.running.take() else { return };
        devices.wake_if(|it| written.get(&it.name().name) != self.stored(&it.name().name));

        match result {
            Ok(()) => {
                self.stored = Some(written);
                self.retry_at = None;
            }
            Err(error) => {
                if !self.has_failed() {
                    log::error!("{error}. Limits and overrides may be lost in a restart");
                }
                self.retry_at = Some(now + RETRY_INTERVAL);
            }
        }
    }

    /// The key and the mod revision of each limit that the guard file has from this store.
    pub(crate) fn limit_revisions(&self) -> impl Iterator<Item = (Bytes, i64)> {
        let guards = self.wanted.iter();
        guards.filter(|(_, guard)| guard.limit.is_some() && !guard.is_limit_carried).map(
            |(name, guard)| {
                (DeviceName::new(&self.board, name).key(&KeyPart::Limit), guard.limit_revision)
            },
        )
    }

    pub(crate) fn rename(&mut self, rename: &dyn Fn(&DeviceName) -> Option<DeviceName>) {
        for (name, mut guard) in mem::take(&mut self.wanted) {
            if let Some(limit) = &mut guard.limit
                && let Some(new_limit) = rename_in_conditions(&KeyPart::Limit, limit, rename)
            {
                *limit = new_limit;
            }

            if let Some(output) = rename(&DeviceName::new(&self.board, &name)) {
                self.wanted.insert(output.name, guard);
            } else {
                self.wanted.entry(name).or_insert(guard);
            }
        }
    }
}
