//! Reads the board lists of older versions, and decides what those versions support.
//!
//! A board's *list* is the key `devices/<board>`. Its field `protocol` grows with the features of
//! the board's version. *Early 0.2.0* is the first of the two releases with that version number.

use super::{BoardList, BoardOverview, ListedLine};

/// A feature of automations that older versions lack. It is displayed as the CLI names it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, derive_more::Display)]
pub enum Feature {
    #[display("--if-unknown")]
    IfUnknown,
    #[display("--on")]
    Gestures,
    #[display("--pause")]
    Pausing,
    #[display("thresholds")]
    Thresholds,
    #[display("schedules")]
    Schedules,
}

impl BoardOverview {
    pub(super) fn supports(&self, feature: Feature) -> bool {
        let first_protocol = match feature {
            Feature::IfUnknown => 1,
            Feature::Gestures | Feature::Pausing | Feature::Thresholds | Feature::Schedules => 2,
        };
        self.protocol >= first_protocol
    }
}

impl ListedLine {
    /// The kernel keeps 31 bytes of a consumer name, so it truncates longer device names.
    pub const DEVICE_BYTES_MAX: usize = 24;
}

impl BoardList {
    /// Returns the devices in a list of version 0.1, each with its line. That version names a
    /// device only as the consumer of a line, so a name may be truncated. Returns nothing for the
    /// list of a later version.
    pub fn v0_1_devices(&self) -> impl Iterator<Item = (&str, &ListedLine)> {
        let is_v0_1 = self.devices.is_none();
        let lines = if is_v0_1 { self.lines.as_slice() } else { &[] };

        lines.iter().filter_map(|line| match line.consumer.strip_prefix("solder ") {
            None | Some("") => None,
            Some(name) => Some((name, line)),
        })
    }

    /// Boards of early 0.2.0 and older execute commands without claiming them.
    pub fn claims_commands(&self) -> bool {
        self.protocol >= 1
    }

    /// Boards before version 0.3.0 publish nothing while the store is full.
    pub fn reports_when_full(&self) -> bool {
        self.protocol >= 3
    }
}
