//! Saves the counts of restarts, which `output::restart_loop` defines.

use crate::EffectError;
use crate::controller::device::Devices;
use crate::controller::interface::Effect;
use crate::controller::output::{RestartCounts, Restarts};

/// Tracks the writes of the counts, of which one runs at a time.
pub(crate) struct RestartRecord {
    counts: RestartCounts,
    /// The counts of the latest write. A failed write is not repeated.
    written: RestartCounts,
    is_busy: bool,
}

impl RestartRecord {
    pub(crate) fn new(restarts: &Restarts) -> RestartRecord {
        let written = restarts.counts.clone();
        RestartRecord { counts: RestartCounts::new(), written, is_busy: false }
    }

    /// Ends holds, counts the outputs that are leaving their safe level, and saves the counts.
    pub(crate) fn poll(&mut self, devices: &mut Devices, is_stopping: bool) -> Option<Effect> {
        if devices.are_all_awake() {
            self.counts.clear();
        }
        for (name, device, timer) in devices.visit() {
            let is_virtual = device.spec().is_virtual();
            let Some(output) = device.output_mut() else { continue };
            if !is_stopping {
                output.poll_restarts(is_virtual, timer);
            }
            match output.restart_count() {
                0 => self.counts.remove(name),
                count => self.counts.insert(name.clone(), count),
            };
        }

        if self.is_busy || self.counts == self.written {
            return None;
        }
        self.written.clone_from(&self.counts);
        self.is_busy = true;
        Some(Effect::SaveRestarts(self.counts.clone()))
    }

    /// The result of `Effect::SaveRestarts`.
    pub(crate) fn saved(
        &mut self,
        result: Result<(), EffectError>,
        devices: &mut Devices,
        restarts: &Restarts,
    ) {
        self.is_busy = false;
        if let Err(error) = &result {
            log::warn!("cannot count restarts: {error}. Outputs resume late. Check the disk");
        }

        for (name, &count) in &self.written {
            if let Some(output) = devices.output_mut(name) {
                output.restart_count_saved(count, result.is_ok(), restarts);
            }
        }
    }

    pub(crate) fn is_busy(&self) -> bool {
        self.is_busy
    }
}
