//! The values of one device's keys.

use std::collections::BTreeMap;

use solder_base::types::Revision;

use crate::number::SavedValue;
use crate::state::set_entry;
use crate::{KeyPart, Label, Report, StoredCommand};

#[derive(Clone, Debug, Default)]
pub(super) struct DeviceEntry {
    pub report: Option<Report>,
    /// The newest report. It is kept after its key has been deleted.
    pub last_report: Option<Report>,
    /// The revision of the key `set`, and its command if that is valid.
    pub set: Option<(Revision, Option<StoredCommand>)>,
    pub is_set_leased: bool,
    /// The revision of the key `asked`, and the client that wrote `set` in that revision.
    pub asked: Option<(Revision, String)>,
    /// The revision in which the key `reason` was last written or deleted.
    pub reason: Revision,
    pub has_reason_key: bool,
    pub label: Option<Label>,
    /// The value of a set point in the key `saved`.
    pub saved_value: Option<SavedValue>,
    /// By the name of the rule.
    pub rules: BTreeMap<String, String>,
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
                self.set = text.map(|text| (revision, StoredCommand::parse(&text).ok()));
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
                set_entry(&mut self.wires, input.to_string(), text.map(String::from))
            }
            KeyPart::Rule(name) => set_entry(&mut self.rules, name, text.map(String::from)),
            KeyPart::Saved => self.saved_value = value.and_then(SavedValue::parse),
            KeyPart::State | KeyPart::Press => {}
        }
    }

    /// Tells whether the entry holds anything from a key that still exists.
    pub(super) fn has_keys(&self) -> bool {
        self.report.is_some()
            || self.set.is_some()
            || self.asked.is_some()
            || self.has_reason_key
            || self.label.is_some()
            || self.saved_value.is_some()
            || self.combine.is_some()
            || self.rules_and_limit().next().is_some()
    }

    /// Returns pairs of a source and a value. See `Orphan::source`.
    pub(super) fn rules_and_limit(&self) -> impl Iterator<Item = (String, &String)> {
        let rule_id = |name: &String| KeyPart::Rule(name.clone()).automation_id();
        let rules = self.rules.iter().map(move |(name, value)| (rule_id(name), value));
        let wires = self.wires.iter().map(|(input, value)| (input.clone(), value));
        let schedule = self.schedule.iter().map(|value| ("schedule".to_owned(), value));
        let limit = self.limit.iter().map(|value| ("limit".to_owned(), value));
        rules.chain(wires).chain(schedule).chain(limit)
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
}
