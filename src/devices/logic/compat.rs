//! Reads the board lists and reports that older versions have left in the store.
//!
//! A board's list stays until the board runs again. The board then has a current version, so an old
//! list does not limit what the board may be given. It only lacks some facts.
//!
//! *Early 0.2.0* is the first of the two releases with that version number.

use super::{BoardList, ListedLine, Priority, Report};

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
    pub(crate) fn claims_commands(&self) -> bool {
        self.protocol >= 1
    }

    /// Boards before version 0.4.0 do not list `active_low`.
    pub(crate) fn has_polarities(&self) -> bool {
        self.protocol >= 6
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
