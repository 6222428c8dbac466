//! What a device keeps when a reload replaces its definition. `reload` orders these steps.

use std::time::Duration;

use super::Device;
use super::spec::{DeviceSpec, Role};
use crate::controller::cluster::DeviceKeys;
use crate::controller::common::Urgency;
use crate::controller::saved::Stamp;
use crate::{KeyPart, Report};

impl Device {
    /// Fails its pending commands, and holds an output at its safe level.
    pub(crate) fn retire(&mut self, now: Duration) {
        self.fail_pending_claim();
        if let Some(output) = &mut self.output {
            output.retire(now);
        }
    }

    /// Applies the settings that need no retirement. Returns whether its entry in the list has
    /// changed.
    pub(crate) fn update_in_place(&mut self, spec: &DeviceSpec) -> bool {
        if let Some(output) = &mut self.output {
            let interlock = match &spec.role {
                Role::Output(settings) | Role::Program(settings) => settings.interlock.as_ref(),
                _ => None,
            };
            output.update_in_place(interlock);
            output.set_alert(spec.alert);
        }

        let has_changed = self.spec.class != spec.class || self.spec.alert != spec.alert;
        if has_changed {
            self.spec.alert = spec.alert;
            self.spec.class.clone_from(&spec.class);
            self.mark_changed(Urgency::Immediate);
        }
        has_changed
    }

    /// Like `inherit`, and also keeps a simulated press and a set point.
    pub(crate) fn take_over_from(&mut self, old: Device) {
        self.input.inherit_simulated_press(&old.input);
        self.saved.value = old.saved.value.filter(|_| self.number.is_some());
        if self.saved.value.is_some() {
            self.saved.unit.clone_from(&old.saved.unit);
        }
        self.inherit(old);
    }

    /// Gives a retired output the name and the definition of `new`.
    pub(crate) fn redefine_output(&mut self, now: Duration, new: Device) {
        if let Some((output, new_output)) = self.output.as_mut().zip(new.output) {
            output.redefine(new_output);
            output.end_retirement(now);
        }
        if self.status.fault.take().is_some() {
            self.status.level = None;
        }
        self.status.error = None;
        self.name = new.name;
        self.spec = new.spec;
        self.mark_changed(Urgency::Immediate);

        self.skip_startup_run(now);
    }

    /// Other boards must not compare its presses with those of an earlier device of this name.
    pub(crate) fn start_report_series(&mut self, keys: &DeviceKeys) {
        if let Some(report) = keys.row(KeyPart::Info).and_then(|it| Report::parse(&it.value)) {
            self.input.start_series_after(report.late);
        }
    }

    /// Starts a virtual number. Returns whether it has an inherited value, which must be saved.
    pub(crate) fn start_added_number(
        &mut self,
        now: Duration,
        keys: &DeviceKeys,
        stamp: &Stamp,
    ) -> bool {
        // What its predecessor had outranks what an earlier device has left under this name.
        let has_value = self.saved.value.is_some();
        if has_value {
            self.raise_version(keys.saved_version());
            stamp.renew(&mut self.saved, false);
        }

        self.distrust_snapshot();
        self.restore_number(now, None, keys);
        has_value
    }
}
