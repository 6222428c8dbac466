//! The values of one device's keys.
//!
//! Clients write commands to `set`, and the board acknowledges them in `reason`. A command is
//! pending until a report or `reason` has caught up with the revision of `set`.

use std::collections::BTreeMap;

use solder_base::types::Revision;

use crate::device::{Action, KeyPart, Label, Report};

#[derive(Clone, Debug, Default)]
pub(super) struct DeviceEntry {
    pub report: Option<Report>,
    /// The newest report. It is kept after its key has been deleted.
    pub last_report: Option<Report>,
    /// The revision and the value of the key `set`, if it holds a valid action.
    pub set: Option<(Revision, Action)>,
    /// The revision of the key `asked`, and the client that wrote `set` in that revision.
    pub asked: Option<(Revision, String)>,
    /// The revision in which the key `reason` was last written or deleted.
    pub reason: Revision,
    pub has_reason_key: bool,
    pub label: Option<Label>,
    /// By the name of the input.
    pub wires: BTreeMap<String, String>,
    pub schedule: Option<String>,
    pub combine: Option<String>,
    pub limit: Option<String>,
    pub is_limit_leased: bool,
}

impl DeviceEntry {
    /// Applies the value of one key. `None`: the key was deleted.
    pub(super) fn apply(&mut self, revision: Revision, part: KeyPart, value: Option<&[u8]>) {
        let text = value.map(String::from_utf8_lossy);
        match part {
            KeyPart::Info => self.set_report(value.and_then(Report::parse)),
            KeyPart::Set => {
                let action = text.and_then(|text| Action::parse(&text).ok());
                self.set = action.map(|action| (revision, action));
            }
            KeyPart::Asked => self.asked = text.map(|text| (revision, text.into())),
            KeyPart::Reason => {
                self.reason = revision;
                self.has_reason_key = value.is_some();
            }
            KeyPart::Label => self.label = text.as_deref().and_then(Label::parse),
            KeyPart::Schedule => self.schedule = text.map(String::from),
            KeyPart::Combine => self.combine = text.map(String::from),
            KeyPart::Limit => self.limit = text.map(String::from),
            KeyPart::Wire(input) => {
                if let Some(text) = text {
                    self.wires.insert(input.to_string(), text.into());
                } else {
                    self.wires.remove(&input.to_string());
                }
            }
            KeyPart::State | KeyPart::Press | KeyPart::Saved => {}
        }
    }

    /// Tells whether the entry holds anything from a key that still exists.
    pub(super) fn has_keys(&self) -> bool {
        self.report.is_some()
            || self.set.is_some()
            || self.asked.is_some()
            || self.has_reason_key
            || self.label.is_some()
            || self.combine.is_some()
            || self.rules_and_limit().next().is_some()
    }

    /// Returns pairs of a source and a value. The source is a wire's input, `schedule` or `limit`.
    pub(super) fn rules_and_limit(&self) -> impl Iterator<Item = (&str, &String)> {
        let wires = self.wires.iter().map(|(input, value)| (input.as_str(), value));
        let schedule = self.schedule.iter().map(|value| ("schedule", value));
        let limit = self.limit.iter().map(|value| ("limit", value));
        wires.chain(schedule).chain(limit)
    }

    /// Returns the report, unless it only carries the error about an unknown device name.
    pub(super) fn current_report(&self) -> Option<&Report> {
        self.report.as_ref().filter(|report| report.device.exists())
    }

    /// Like `current_report`, but the report may have expired.
    pub(super) fn last_seen_report(&self) -> Option<&Report> {
        self.last_report.as_ref().filter(|report| report.device.exists())
    }

    pub(super) fn set_report(&mut self, report: Option<Report>) {
        if report.is_some() {
            self.last_report.clone_from(&report);
        }
        self.report = report;
    }

    /// Returns the command that the board has not processed yet, and its client. `acknowledges`
    /// says whether the board writes `reason` for each command.
    pub(super) fn pending_command(&self, acknowledges: bool) -> Option<(Action, String)> {
        let (revision, action) = self.set?;
        if self.reason >= revision {
            return None;
        }

        let is_pending = match &self.last_report {
            Some(report) => Revision(i64::try_from(report.set).unwrap_or(i64::MAX)) < revision,
            // Without reports or acknowledgements, nothing shows that the command is still waiting.
            None => acknowledges,
        };
        if !is_pending {
            return None;
        }

        let client = match &self.asked {
            Some((asked_revision, client)) if *asked_revision == revision => client.clone(),
            _ => String::new(),
        };
        Some((action, client))
    }
}
