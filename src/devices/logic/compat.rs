//! Reads the board lists and reports that older versions have left in the store.
//!
//! A board's list stays until the board runs again, which can be days after the other boards were
//! upgraded. Until then, nothing shows that the board has been upgraded too. So the field
//! `protocol` of its [`BoardList`] decides what it may be given.
//!
//! *Early 0.2.0* is the first of the two releases with that version number.

use super::{Automation, BoardList, Form, Gesture, ListedLine, Priority, Report, Trigger};

/// What a board with an old list might ignore. It is displayed as the CLI names it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, derive_more::Display)]
pub enum Feature {
    #[display("limits")]
    Limits,
    #[display("--keep or auto")]
    Overrides,
    /// The output's board resolves a toggle.
    #[display("toggle")]
    Toggles,
    /// Combine modes, and every automation but a plain wire from an input.
    #[display("rules")]
    Rules,
}

impl Feature {
    /// Returns the first [`BoardList::PROTOCOL`] with all of this feature.
    pub(super) fn first_protocol(self) -> u64 {
        match self {
            Feature::Limits | Feature::Overrides => 4,
            Feature::Toggles => 5,
            Feature::Rules => 6,
        }
    }
}

impl Automation {
    /// Tells whether this is a wire that even a board without a `protocol` can run.
    pub(super) fn is_plain_wire(&self) -> bool {
        let Form::Wire(wire) = &self.form else { return false };
        !matches!(wire.trigger, Trigger::Set(_))
            && wire.gesture == Gesture::Press
            && wire.if_unknown.is_none()
            && self.gates.is_empty()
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

    /// Version 0.4 has no field `keep`, and reports such an override only in these words.
    pub(super) fn mark_v0_4_keep(&mut self) {
        for row in self.control.iter_mut().flat_map(|control| &mut control.rows) {
            row.keep |=
                row.priority == Priority::Override && row.until.starts_with("the next command");
        }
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

    /// Boards before version 0.4.0 do not list `active_low`.
    pub(crate) fn has_polarities(&self) -> bool {
        self.protocol >= 6
    }

    /// Boards before version 0.3.0 publish nothing while the store is full.
    pub fn reports_when_full(&self) -> bool {
        self.protocol >= 3
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn recognizes_keep_in_a_report_of_version_0_4() {
        let is_kept = |until: &str| {
            let row = json!({"priority": "override", "level": "on", "until": until});
            let report = json!({"control": {"rows": [row]}}).to_string();
            Report::parse(report.as_bytes()).unwrap().control.unwrap().rows[0].keep
        };

        assert!(is_kept("the next command"));
        assert!(is_kept("the next command or it has been on for 1h (longest-on)"));
        assert!(!is_kept("the rules change"));
    }
}
