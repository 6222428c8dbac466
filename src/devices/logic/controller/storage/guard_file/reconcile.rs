//! Reconciles the *guards* in this board's `guard_file` with the cluster's keys. A guard is what
//! must hold an output off from the first moment after a power cut, without a quorum: its limit,
//! and `off for` or `off keep`. `withdrawn_rules` has the rest of a guard.
//!
//! The cluster has both as well, in the keys `limit` and `saved`, but this board's own store may be
//! out of date. So the newer copy applies at startup, and the result is corrected once the board
//! has *synced*: read its keys from the cluster. `bugs` enables deliberate faults for tests.

use super::GuardFile;
use crate::controller::cluster::KeyCache;
use crate::controller::device::{Device, Devices};
use crate::controller::interface::BoardView;
use crate::controller::saved::{Guard, NO_VERSION, OffOverride, SavedState, UNREADABLE_LIMIT};
use crate::{DeviceBug, KeyPart};

impl GuardFile {
    /// Restores `off for` or `off keep` from the guard or from `saved`.
    pub(crate) fn restore_off(&self, device: &mut Device, saved: &SavedState) {
        let name = &device.name().name;
        let guard = self.wanted.get(name).cloned().unwrap_or_default();
        let saved = &self.without_inherited_return(saved);
        let off =
            if self.outlasts(name, saved) { guard.off.as_ref() } else { newest_off(&guard, saved) };

        device.restore_off(off, &guard, saved.version);
    }

    /// Corrects an output's override after the first sync. `stored` is its state in the cluster.
    pub(crate) fn sync_off(&self, device: &mut Device, stored: &SavedState) {
        let name = &device.name().name;
        if !self.outlasts(name, stored) {
            device.sync_off(&self.without_inherited_return(stored), self.version(name));
        }
    }

    /// An `off for` from before a rewind must not switch the output on.
    fn without_inherited_return(&self, saved: &SavedState) -> SavedState {
        let mut saved = saved.clone();
        if !self.stamp.is_own(&saved.incarnation) {
            saved.off = saved.off.map(OffOverride::without_return);
        }
        saved
    }

    /// Tells whether the guard has an override that `saved` cannot end, whatever its version,
    /// because it is from before a rewind.
    fn outlasts(&self, name: &str, saved: &SavedState) -> bool {
        self.has_off(name) && !self.stamp.is_own(&saved.incarnation)
    }

    /// Restores an output's override. Returns whether its newest guard may be lost, in which case
    /// the guard has an unreadable limit that only the cluster can clear.
    pub(crate) fn restore(&mut self, device: &mut Device, saved: &SavedState) -> bool {
        self.restore_off(device, saved);

        let Some(output) = device.output() else { return false };
        let is_lost = self.is_damaged() || (saved.limited && !output.has_limit());
        if is_lost {
            self.set_limit(&device.name().name, Some(UNREADABLE_LIMIT.into()), i64::MAX);
        }
        is_lost
    }

    /// Gives an output its limit from its key. Its guard applies instead if that has a carried
    /// limit, or before the sync if it is newer.
    pub(crate) fn load_limit(&mut self, name: &str, devices: &mut Devices, board: BoardView) {
        let Some(output) = devices.output_mut(name) else {
            return;
        };
        if !board.link.has_synced() && board.config.bugs.has(DeviceBug::LimitForgottenAtStart) {
            return;
        }

        let keys = board.keys.device(name);
        if let Some(guard) = self.wanted.get_mut(name) {
            guard.reconcile_carried_limit(keys, board.link.has_synced());
        }

        let revision = keys.revision(KeyPart::Limit).0;
        let does_key_apply = self.wanted.get(name).is_none_or(|guard| {
            !guard.is_limit_carried && (board.link.has_synced() || revision > guard.limit_revision)
        });
        if does_key_apply {
            // A limit on a lease would disappear with its client.
            let is_leased = keys.row(KeyPart::Limit).is_some_and(|row| !row.lease.is_none());
            let limit =
                if is_leased { Some(UNREADABLE_LIMIT.into()) } else { keys.text(KeyPart::Limit) };
            self.set_limit(name, limit, revision);
        }

        let limit = self.wanted.get(name).and_then(|guard| guard.limit.clone());
        if limit.is_none() && output.has_limit() {
            log::warn!("device {name}: its limit has been removed");
        }
        output.load_limit(limit, board.link.is_watching());
    }

    /// Drops the guards that are no longer needed. An empty guard records the end of an override.
    /// It stays even when the cluster has that too, because a power cut can return this board's own
    /// store to a state that still has the override. The board must have synced.
    pub(crate) fn prune(&mut self, devices: &Devices, keys: &KeyCache) {
        if !self.may_differ && !devices.are_all_awake() {
            return;
        }

        self.wanted.retain(|name, guard| {
            if devices.get(name).is_some_and(|device| device.output().is_some()) {
                let has_override = guard.off.is_some() || guard.version != NO_VERSION;
                return guard.limit.is_some() || has_override || !guard.withdrawn.is_empty();
            }

            guard.reconcile_carried_limit(keys.device(name), true);
            if guard.is_limit_carried {
                return true;
            }

            // If the output returns to the config, its limit returns from its key.
            guard.limit = None;
            guard.limit_revision = 0;
            guard.off.is_some() && keys.device(name).rows().keys().any(KeyPart::is_automation)
        });
    }
}

/// Returns the override of the copy with the higher version. If the versions cannot be compared, an
/// override in either copy applies.
fn newest_off<'a>(guard: &'a Guard, saved: &'a SavedState) -> Option<&'a OffOverride> {
    if guard.version == NO_VERSION {
        guard.off.as_ref().or(saved.off.as_ref())
    } else if guard.version >= saved.version {
        guard.off.as_ref()
    } else {
        saved.off.as_ref()
    }
}
