//! Parses the automations in the keys of one device, and sorts out those that cannot run.

use std::collections::BTreeMap;
use std::fmt;

use crate::controller::cluster::DeviceKeys;
use crate::{Automation, AutomationError, Form, KeyPart, Level, RuleOptions, Trigger, Wire};

pub(super) type Definitions = BTreeMap<KeyPart, Automation>;

/// The automations in the keys of one device.
#[derive(Default)]
pub(crate) struct StoredAutomations {
    active: Definitions,
    paused: Definitions,
    ignored: Vec<IgnoredAutomation>,
}

impl StoredAutomations {
    pub(crate) fn new(keys: &DeviceKeys, is_output: bool, may_dim: bool) -> StoredAutomations {
        let mut parsed = StoredAutomations::default();
        for (part, row) in keys.rows().iter().filter(|(part, _)| part.is_automation()) {
            let mut ignore =
                |reason| parsed.ignored.push(IgnoredAutomation { part: part.clone(), reason });
            match Automation::parse(part, &String::from_utf8_lossy(&row.value)) {
                Err(error) => ignore(IgnoreReason::Invalid(error)),
                Ok(_) if !is_output => ignore(IgnoreReason::NotAnOutput),
                Ok(automation) if automation.is_paused => {
                    parsed.paused.insert(part.clone(), automation);
                }
                Ok(automation) if dims(&automation) && !may_dim => {
                    ignore(IgnoreReason::NotDimmable);
                }
                Ok(automation) => {
                    parsed.active.insert(part.clone(), automation);
                }
            }
        }
        parsed
    }

    pub(super) fn has_inactive_rule(&self) -> bool {
        !self.ignored.is_empty() || self.paused.values().any(|paused| !paused.is_button())
    }

    pub(crate) fn active(&self) -> &Definitions {
        &self.active
    }

    pub(crate) fn paused(&self) -> &Definitions {
        &self.paused
    }

    pub(crate) fn into_ignored(self) -> Vec<IgnoredAutomation> {
        self.ignored
    }
}

fn dims(automation: &Automation) -> bool {
    match automation.form {
        Form::Named(RuleOptions { level, .. })
        | Form::Wire(Wire { trigger: Trigger::Set(level), .. }) => {
            level.is_on() && level != Level::ON
        }
        _ => false,
    }
}

/// An automation that does not run.
#[derive(Debug, PartialEq)]
pub(crate) struct IgnoredAutomation {
    part: KeyPart,
    reason: IgnoreReason,
}

impl fmt::Display for IgnoredAutomation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.part {
            KeyPart::Rule(name) => write!(f, "the rule {name} is ignored: {}", self.reason),
            KeyPart::Wire(input) => write!(f, "the wire from {input} is ignored: {}", self.reason),
            _ => write!(f, "the schedule is ignored: {}", self.reason),
        }
    }
}

#[derive(Debug, PartialEq, derive_more::Display)]
enum IgnoreReason {
    Invalid(AutomationError),
    #[display("this is not an output")]
    NotAnOutput,
    #[display("this output can only be on or off")]
    NotDimmable,
}
