//! Tracks whether the guard file has an output's `off for` or `off keep`. The results of commands
//! wait until it has.

use std::time::Duration;

use super::SAVE_TIMEOUT;
use crate::controller::common::Deadlines;
use crate::controller::device::Device;
use crate::controller::output::Waiter;
use crate::controller::saved::{Guard, NO_VERSION, OffOverride, SavedState};
use crate::{Failure, Outcome};

/// How often the remaining time of `off for` is saved. A power cut can prolong it by this much.
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(600);

#[derive(Default)]
pub(crate) struct OffRecord {
    /// The override in the output's guard. Its time counts from the start, so it does not change.
    recorded: Option<OffOverride>,
    checkpoint_at: Option<Duration>,
    /// The version from which the override was restored at startup.
    restored_version: u64,
    /// Since when the file lacks the start or the end of an override.
    unsaved_since: Option<Duration>,
}

/// What an output's guard must store.
pub(crate) struct OffUpdate {
    pub(crate) off: Option<OffOverride>,
    pub(crate) version: u64,
    /// An override has started or ended. Otherwise this is only a checkpoint.
    pub(crate) has_changed: bool,
}

impl Device {
    /// Takes the results of commands. They wait until the guard file has the start or the end of
    /// `off for` and `off keep`. If that write fails, a success becomes an unknown outcome.
    pub(crate) fn take_results(
        &mut self,
        has_write_failed: bool,
        timer: &mut Deadlines,
    ) -> Vec<(Waiter, Outcome)> {
        let Some(output) = &mut self.output else { return Vec::new() };
        let Some(since) = self.off_record.unsaved_since else { return output.take_results() };

        if !has_write_failed && !timer.is_due(since + SAVE_TIMEOUT) {
            return Vec::new();
        }

        let mut results = output.take_results();
        let state = self.level_text();
        for (_, outcome) in results.iter_mut().filter(|(_, outcome)| *outcome == Outcome::Done) {
            *outcome = Outcome::Unknown(Failure::NotSaved { state: state.clone() });
        }
        results
    }

    /// Returns an update if the override has changed or a checkpoint is due. `is_in_guard`: the
    /// guard has an override.
    pub(crate) fn poll_off(
        &mut self,
        is_in_guard: bool,
        timer: &mut Deadlines,
    ) -> Option<OffUpdate> {
        let output = self.output.as_ref()?;
        let record = &mut self.off_record;

        let off = output.saved_off(Duration::ZERO);
        let has_changed = off != record.recorded;
        let is_stopping = output.is_stopping();
        let checkpoint = record.checkpoint_at.take_if(|at| is_stopping || timer.is_due(*at));
        let mut update = None;
        if has_changed || checkpoint.is_some() {
            // A restored override keeps its version, because the cluster may already have its end.
            let is_restored = !is_in_guard && !output.is_commanded();
            let version = if is_restored { record.restored_version } else { self.saved.version };
            update = Some(OffUpdate { off: output.saved_off(timer.now()), version, has_changed });
            record.checkpoint_at = None;
        }

        if !is_stopping && off.as_ref().is_some_and(|off| off.remaining_ms.is_some()) {
            timer.wake_at(*record.checkpoint_at.get_or_insert(timer.now() + CHECKPOINT_INTERVAL));
        }
        if has_changed {
            record.recorded = off;
            record.unsaved_since.get_or_insert(timer.now());
        }
        update
    }

    pub(crate) fn mark_off_saved(&mut self) {
        self.off_record.unsaved_since = None;
    }

    /// Tells whether the guard file lacks the start or the end of an override.
    pub(crate) fn has_unsaved_off(&self) -> bool {
        self.off_record.unsaved_since.is_some()
    }

    /// Continues with `off`, which comes from `guard` or from a state of `saved_version`.
    pub(crate) fn restore_off(
        &mut self,
        off: Option<&OffOverride>,
        guard: &Guard,
        saved_version: u64,
    ) {
        let Some(output) = &mut self.output else { return };
        output.restore_off(off);
        self.off_record.restored_version = guard.version.max(saved_version);
        self.off_record.recorded.clone_from(&guard.off);
    }

    /// Corrects a restored override with `stored`, the state in the cluster.
    pub(crate) fn sync_off(&mut self, stored: &SavedState, guard_version: u64) {
        let Some(output) = &mut self.output else { return };
        if output.is_commanded() {
            return;
        }

        let is_guard_older = guard_version != NO_VERSION && guard_version < stored.version;
        if is_guard_older && stored.off.is_none() {
            output.restore_off(None);
        }

        if stored.version > self.off_record.restored_version {
            self.off_record.restored_version = stored.version;
            output.restore_off(stored.off.as_ref());

            // An "on" override from an outdated store must end, even if the rules have acted since.
            let has_ended = !stored.level().is_on() && stored.seen >= self.saved.seen;
            if has_ended {
                output.end_restored_on();
            }
        }
    }
}
