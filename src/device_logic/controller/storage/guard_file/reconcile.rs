//! Reconciles the *guards* in this board's `guard_file` with the cluster's keys. A guard is what
//! must hold an output off from the first moment after a power cut, without a quorum: its limit,
//! and `off for` or `off keep`.
//!
//! The cluster has both as well, in the keys `limit` and `saved`, but this board's own store may be
//! out of date. So the newer copy applies at startup, and the result is corrected once the board
//! has *synced*: read its keys from the cluster. `bugs` enables deliberate faults for tests.

use solder_base::types::Bug;

use super::Controller;
use super::guard_file::{Guard, OffOverride};
use super::link::SyncState;
use super::output::Output;
use super::saved::SavedState;
use crate::{KeyPart, Level};

/// Stands for a limit that is lost or cannot be relied on. It does not parse, so it is tripped.
pub(super) const UNREADABLE_LIMIT: &str = "";

/// The guard is missing, has recorded no version yet, or comes from another data directory.
pub(super) const NO_VERSION: u64 = 0;

impl Controller {
    /// Restores an output's guard at startup. `saved` is its newest state apart from the guard.
    pub(super) fn restore_guard(&mut self, name: &str, saved: &SavedState) {
        self.restore_off(name, saved);
        let Some(output) = self.output(name) else { return };

        // If the newest limit may be lost, only the cluster can clear the output.
        let is_lost = if output.limit.exists() { self.guards.is_damaged() } else { saved.limited };
        if is_lost {
            self.guards.set_limit(name, Some(UNREADABLE_LIMIT.into()), i64::MAX);
            self.load_limit(name);
            self.update_readers(name);
        }
    }

    /// Restores `off for` or `off keep` from the guard or from `saved`.
    pub(super) fn restore_off(&mut self, name: &str, saved: &SavedState) {
        let guard = self.guards.wanted.get(name).cloned().unwrap_or_default();
        let off =
            if self.outlasts(name, saved) { guard.off.as_ref() } else { newest_off(&guard, saved) };

        let Some(device) = self.devices.get_mut(name) else { return };
        let Some(output) = &mut device.output else { return };
        output.manual.restore_off(off);
        device.off_record.restored_version = guard.version.max(saved.version);
        device.off_record.recorded = guard.off;
    }

    /// Tells whether the guard has an override that `saved` cannot end, whatever its version,
    /// because it comes from a backup or an earlier installation.
    fn outlasts(&self, name: &str, saved: &SavedState) -> bool {
        self.guards.has_off(name) && !self.is_own_stamp(&saved.incarnation)
    }

    /// Corrects an output's guard after the first sync. `stored` is its state in the cluster.
    pub(super) fn sync_guard(&mut self, name: &str, stored: &SavedState) {
        self.load_limit(name);
        self.update_readers(name);
        if self.outlasts(name, stored) {
            return;
        }

        let Some(device) = self.devices.get_mut(name) else { return };
        let Some(output) = &mut device.output else { return };
        if output.manual.is_commanded {
            return;
        }

        let guard_version = self.guards.version(name);
        let is_guard_older = guard_version != NO_VERSION && guard_version < stored.version;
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

    /// Gives an output its limit from its key. Its guard applies instead if that has a carried
    /// limit, or before the sync if it is newer.
    pub(super) fn load_limit(&mut self, name: &str) {
        if self.output(name).is_some() {
            self.record_newer_rules(name);
        }
        let Some(output) = self.devices.get_mut(name).and_then(|it| it.output.as_mut()) else {
            return;
        };
        if !self.link.has_synced && self.config.bugs.has(Bug::LimitForgottenAtStart) {
            return;
        }

        let keys = self.keys.device(name);
        if let Some(guard) = self.guards.wanted.get_mut(name) {
            guard.reconcile_carried_limit(keys, self.link.has_synced);
        }

        let revision = keys.revision(KeyPart::Limit).0;
        let does_key_apply = self.guards.wanted.get(name).is_none_or(|guard| {
            !guard.is_limit_carried && (self.link.has_synced || revision > guard.limit_revision)
        });
        if does_key_apply {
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

    /// Drops the guards that are no longer needed. An empty guard records the end of an override.
    /// It stays even when the cluster has that too, because a power cut can return this board's own
    /// store to a state that still has the override.
    pub(super) fn prune_guards(&mut self) {
        if !self.link.has_synced {
            return;
        }

        self.guards.wanted.retain(|name, guard| {
            if self.devices.get(name).is_some_and(|device| device.output.is_some()) {
                return guard.limit.is_some()
                    || guard.off.is_some()
                    || guard.version != NO_VERSION
                    || !guard.newer_rules.is_empty();
            }

            guard.reconcile_carried_limit(self.keys.device(name), self.link.has_synced);
            if guard.is_limit_carried {
                return true;
            }

            // If the output returns to the config, its limit and its rules return from their keys.
            guard.limit = None;
            guard.limit_revision = 0;
            guard.newer_rules.clear();
            guard.v0_4_rules.clear();
            guard.off.is_some() && self.keys.device(name).rows.keys().any(KeyPart::is_automation)
        });
    }

    /// Tells whether this is an output with a limit, `off for` or `off keep`.
    pub fn is_guarded(&self, name: &str) -> bool {
        self.output(name).is_some_and(Output::is_guarded)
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
