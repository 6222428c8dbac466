//! Saves the counts of restarts, which `output::restart_loop` defines.

use crate::EffectError;
use crate::controller::common::Deadlines;
use crate::controller::device::Devices;
use crate::controller::interface::Effect;
use crate::controller::output::{RestartCounts, Restarts};

/// Tracks the writes of the counts, of which one runs at a time.
pub(crate) struct RestartRecord {
    /// The counts of the latest write. A failed write is not repeated.
    written: RestartCounts,
    is_busy: bool,
}

impl RestartRecord {
    pub(crate) fn new(restarts: &Restarts) -> RestartRecord {
        RestartRecord { written: restarts.counts.clone(), is_busy: false }
    }

    /// Ends holds, counts the outputs that are leaving their safe level, and saves the counts.
    pub(crate) fn poll(
        &mut self,
        devices: &mut Devices,
        is_stopping: bool,
        timer: &mut Deadlines,
    ) -> Option<Effect> {
        let mut counts = RestartCounts::new();
        for (name, device) in devices.iter_mut() {
            let is_virtual = device.spec().is_virtual();
            let Some(output) = device.output_mut() else { continue };
            if !is_stopping {
                output.poll_restarts(is_virtual, timer);
            }
            if output.restart_count() > 0 {
                counts.insert(name.clone(), output.restart_count());
            }
        }

        if self.is_busy || counts == self.written {
            return None;
        }
        *self = RestartRecord { written: counts.clone(), is_busy: true };
        Some(Effect::SaveRestarts(counts))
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
