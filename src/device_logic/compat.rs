//! Reads the board lists of older versions, and decides what those versions support.
//!
//! The field `protocol` of a [`BoardList`] grows with the features of the board's version. *Early
//! 0.2.0* is the first of the two releases with that version number.

use super::{
    Automation, BoardList, Form, Gate, Gesture, ListedLine, Priority, Report, Test, Trigger,
};

/// A feature that older versions lack. It is displayed as the CLI names it.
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
    #[display("limits")]
    Limits,
    #[display("`gpio combine`")]
    Combining,
    #[display("--keep or auto")]
    Overrides,
    /// Any condition other than a single on/off condition on a threshold or a schedule.
    #[display("--while of this kind")]
    Conditions,
    #[display("wires from outputs")]
    OutputWires,
    #[display("--set")]
    SetWires,
    /// The output's board resolves a toggle.
    #[display("toggle")]
    Toggles,
    #[display("named rules")]
    NamedRules,
    #[display("conditions with `for`, `within` or a second device")]
    RichConditions,
}

impl Feature {
    /// Returns the first [`BoardList::PROTOCOL`] with this feature.
    pub(super) fn first_protocol(self) -> u64 {
        match self {
            Feature::IfUnknown => 1,
            Feature::Gestures | Feature::Pausing | Feature::Thresholds | Feature::Schedules => 2,
            Feature::Limits
            | Feature::Combining
            | Feature::Overrides
            | Feature::Conditions
            | Feature::OutputWires
            | Feature::SetWires => 4,
            Feature::Toggles => 5,
            Feature::NamedRules | Feature::RichConditions => 6,
        }
    }
}

impl Automation {
    /// Returns the features that a board needs in order to parse this automation.
    pub(super) fn features(&self) -> Vec<Feature> {
        let mut features = Vec::new();
        match &self.form {
            Form::Named(_) => features.push(Feature::NamedRules),
            Form::Threshold(_) => features.push(Feature::Thresholds),
            Form::Schedule(_) => features.push(Feature::Schedules),
            Form::Wire(wire) => {
                if matches!(wire.trigger, Trigger::Set(_)) {
                    features.push(Feature::SetWires);
                }
                if wire.gesture != Gesture::Press {
                    features.push(Feature::Gestures);
                }
                if wire.if_unknown.is_some() {
                    features.push(Feature::IfUnknown);
                }
            }
        }

        match (&self.form, self.gates.as_slice()) {
            (_, [])
            | (Form::Threshold(_) | Form::Schedule(_), [Gate { test: Test::Level { .. }, .. }]) => {
            }
            _ => features.push(Feature::Conditions),
        }
        features.extend(self.gates.iter().find_map(Gate::feature));
        if self.is_paused {
            features.push(Feature::Pausing);
        }
        features
    }
}

impl Gate {
    /// Returns the feature that a board needs for this condition, beyond [`Feature::Conditions`].
    pub(super) fn feature(&self) -> Option<Feature> {
        let is_rich = self.timer.is_some() || self.devices().count() > 1;
        is_rich.then_some(Feature::RichConditions)
    }
}

impl Report {
    /// Tells whether a virtual switch of version 0.3 is off only because its rules do not run, or
    /// lack an input. That version has no `trust`, and reports it only in these words.
    pub(super) fn is_v0_3_fallback(&self) -> bool {
        let Some(control) = &self.control else { return false };
        let Some(rules) = control.row(Priority::Rules) else { return false };
        let is_old_switch = self.device.is_virtual && self.clock.is_none();
        if !is_old_switch || self.state != "off" || control.decided_by == Priority::Override {
            return false;
        }

        let lacks_input = self.progress.is_empty()
            || self.progress.values().any(|rule| rule.note.ends_with(" is unknown"));
        lacks_input || rules.level.is_empty() || rules.reason == "shutdown"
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
