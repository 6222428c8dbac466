//! The result of `gpio rename`.

use serde::Serialize;
use solder_cli::{Format, Output, Report};
use solder_device_logic::{DeviceKind, DeviceState, Level};

use crate::commands::gpio::with_unit;

#[derive(Serialize)]
pub(super) struct RenameReport {
    pub(super) device: String,
    pub(super) renamed_from: String,
    /// The file that defines the device now.
    pub(super) path: String,
    /// The service is running, and so has applied the change.
    pub(super) running: bool,
    /// The cluster still has the device's keys under the old name.
    pub(super) pending: bool,
    pub(super) value: Option<f64>,
    /// The fields of `gpio get`, if the server lists the device.
    #[serde(flatten)]
    pub(super) state: Option<DeviceState>,
}

impl RenameReport {
    /// Lists the side effects. `before` is the device's state under its old name.
    pub(super) fn print_notes(&self, before: Option<&DeviceState>) {
        let RenameReport { device, renamed_from, .. } = self;
        if let Some(before) = before
            && before.kind == DeviceKind::Output
            && before.level().is_some_and(Level::is_on)
        {
            errln!(
                "Warning: {renamed_from} was on. The rename put it at its safe level, and ended its \
                 commands and timers."
            );
        }
        errln!(
            "Update the access tokens, programs and MQTT clients that use {renamed_from}. Home \
             Assistant gets a new entity for {device}."
        );
    }
}

impl Report for RenameReport {
    fn write_unchanged(&self, output: &mut Output, format: Format) {
        if self.pending {
            self.write_text(output, format);
        } else {
            output.line(format_args!("{} already has that name. Nothing was changed", self.device));
        }
    }

    fn write_text(&self, output: &mut Output, _: Format) {
        let RenameReport { device, renamed_from, path, .. } = self;
        output.line(format_args!("Wrote {path}"));
        output.line(if !self.running {
            format!(
                "The service is stopped. {renamed_from} becomes {device}, with its rules and its \
                 limit, when you run `sudo systemctl start solder`"
            )
        } else if self.pending {
            format!(
                "The rename is pending, because this board has no quorum. Its own rules and limits \
                 already use {device}.\nThe stored keys and other boards follow when the quorum \
                 returns"
            )
        } else {
            format!("Renamed {renamed_from} to {device}")
        });

        if let Some(state) = &self.state {
            output.line(format_args!("{device} is {}", with_unit(state)));
        }
    }
}
