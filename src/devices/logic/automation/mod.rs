//! Automations: everything that switches an output without a command, in the form in which it is
//! stored. Each is one key below its output.
//!
//! | key | value | is a |
//! |---|---|---|
//! | `rule/day` | `on while 06:00 to 22:00 while office/temp below 20 until 21` | rule |
//! | `wire/hall/switch` | `follow if-unknown off while hall/window off` | follow wire |
//! | `wire/hall/button` | `toggle on long-press` | button |
//!
//! `paused` comes before all of these. `while` comes last, because a device's name may contain
//! spaces. Each [`RuleCondition`] follows its own `while`.
//!
//! `legacy` has the forms that boards run, but that no command creates.

pub(super) mod legacy;

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};
use solder_base::input;

use self::legacy::Threshold;
use super::action::excerpt;
use super::condition::{parse_conditions, split_at_while, write_windows};
use super::unit::split_unit;
use super::{
    AutomationError, ConditionTimer, DeviceName, IfUnknown, KeyPart, Rule, RuleCondition,
    RuleOptions, Shared, Test, Trigger, Window, Wire,
};

/// A stored rule or button, with the conditions that follow its `while`.
#[derive(Clone, Debug, PartialEq)]
pub struct Automation {
    pub form: Form,
    pub conditions: Vec<RuleCondition>,
    pub is_paused: bool,
}

/// What precedes the conditions.
#[derive(Clone, Debug, PartialEq)]
pub enum Form {
    Named(RuleOptions),
    Wire(Wire),
    /// See `legacy`.
    Threshold(Threshold),
    /// See `legacy`.
    Schedule(Vec<Window>),
}

/// What a rule is doing. Toggle and set wires have no status.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default)]
pub struct AutomationStatus {
    /// `on` or `off`.
    pub wants: String,
    /// The time or the sensor value of its next change. Empty if no change is expected.
    pub until: String,
    /// Why it cannot work, or why the output has another level.
    pub note: String,
    /// It wants "off" only because a condition is unknown. Only the output's own board has this.
    #[serde(skip_serializing)]
    pub is_unknown: bool,
}

/// What the rules of one output are doing, by [`KeyPart::automation_id`].
pub type AutomationStatuses = Shared<BTreeMap<String, AutomationStatus>>;

impl Automation {
    /// Parses the value of a key `rule/...`, `wire/...` or `schedule`.
    pub fn parse(part: &KeyPart, raw: &str) -> Result<Automation, AutomationError> {
        let text = input::unquote(raw);
        // A named rule may start with its first `while`.
        let padded = if part.rule_name().is_some() { format!(" {text}") } else { text.to_owned() };
        let (rule_text, conditions) = match split_at_while(&padded) {
            Some((rule_text, rest)) if part.rule_name().is_some() => {
                (rule_text.trim_start(), parse_conditions(rest)?)
            }
            Some((rule_text, rest)) => (rule_text, legacy::parse_conditions(rest)?),
            None => (text, Vec::new()),
        };

        let (rule_text, unit) = split_unit(rule_text);
        let lowercase = rule_text.to_ascii_lowercase();
        let mut rule_text = lowercase.as_str();
        let mut is_paused = false;
        if let Some(rest) = rule_text.strip_prefix("paused") {
            is_paused = true;
            rule_text = rest.trim();
        }

        match Form::parse(part, rule_text)? {
            Form::Threshold(threshold) => {
                let form = Form::Threshold(Threshold { unit, ..threshold });
                Ok(Automation { form, conditions, is_paused })
            }
            _ if unit.is_some() => Err(AutomationError::InvalidRule { excerpt: excerpt(text) }),
            Form::Schedule(windows) if windows.len() > legacy::WINDOWS_MAX => {
                Err(AutomationError::TooManyWindows)
            }
            Form::Named(_) if conditions.is_empty() => Err(AutomationError::EmptyRule),
            form => Ok(Automation { form, conditions, is_paused }),
        }
    }

    /// The devices that the automation in this key reads.
    pub fn inputs<'a>(&'a self, part: &'a KeyPart) -> impl Iterator<Item = &'a DeviceName> {
        part.input().into_iter().chain(self.conditions.iter().flat_map(RuleCondition::devices))
    }

    /// Tells whether it sends a command for each press, instead of wanting a level.
    pub fn is_button(&self) -> bool {
        matches!(self.form, Form::Wire(wire) if wire.trigger.is_command())
    }

    /// Returns the rule that the automation in this key stands for, or `None` for a button. The
    /// input of a wire or a threshold, or the windows of a schedule, become the first condition.
    ///
    /// A wire can also do things that no rule does: debounce its input, copy a dimmer's level, and
    /// forget a press that came while a condition was false.
    pub fn to_rule(&self, part: &KeyPart) -> Option<Rule> {
        let mut rule = match &self.form {
            Form::Named(options) => Rule { options: *options, ..Rule::default() },
            Form::Wire(wire) => wire_rule(wire, part.input()?)?,
            Form::Threshold(threshold) => threshold.to_rule(part.input()?),
            Form::Schedule(windows) => {
                Rule { conditions: vec![Test::Windows(windows.clone()).into()], ..Rule::default() }
            }
        };
        rule.conditions.reserve_exact(self.conditions.len());
        rule.conditions.extend_from_slice(&self.conditions);
        Some(rule)
    }
}

fn wire_rule(wire: &Wire, input: &DeviceName) -> Option<Rule> {
    let (timer, default) = match wire.trigger {
        Trigger::Follow => (None, IfUnknown::Hold),
        Trigger::Hold(time) => {
            ((!time.is_zero()).then_some(ConditionTimer::Within(time)), IfUnknown::Off)
        }
        Trigger::Toggle | Trigger::Set(_) => return None,
    };

    let test = Test::Level { device: input.clone(), is_on: !wire.inverts };
    let options =
        RuleOptions { if_unknown: wire.if_unknown.unwrap_or(default), ..RuleOptions::default() };
    Some(Rule { options, conditions: vec![RuleCondition { test, timer }], ..Rule::default() })
}

impl fmt::Display for Automation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_paused {
            f.write_str("paused ")?;
        }

        match &self.form {
            Form::Named(options) => {
                options.fmt(f)?;
                return self
                    .conditions
                    .iter()
                    .try_for_each(|condition| write!(f, " while {condition}"));
            }
            Form::Wire(wire) => wire.fmt(f)?,
            Form::Threshold(threshold) => threshold.fmt(f)?,
            Form::Schedule(windows) => write_windows(f, windows)?,
        }

        legacy::write_conditions(f, &self.conditions)
    }
}

impl Form {
    /// Parses the lowercase text between `paused` and `while`.
    fn parse(part: &KeyPart, text: &str) -> Result<Form, AutomationError> {
        if part.rule_name().is_some() {
            Ok(Form::Named(RuleOptions::parse(text)?))
        } else if let Some(form) = legacy::parse_form(part, text)? {
            Ok(form)
        } else {
            Ok(Form::Wire(Wire::parse(text)?))
        }
    }
}
