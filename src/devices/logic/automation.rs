//! Automations: everything that switches an output without a command, in the form in which it is
//! stored. Each is one key below its output.
//!
//! | key | value | is a |
//! |---|---|---|
//! | `rule/day` | `on while 06:00 to 22:00 while office/temp below 20 until 21` | rule |
//! | `wire/hall/button` | `toggle on long-press` | button |
//! | `wire/yard/motion` | `hold 2m` | rule |
//! | `wire/attic/temp` | `above 28 until 26 min-on 5m if-unknown on while attic/window off` | rule |
//! | `schedule` | `06:00 to 07:30 on mon-fri; sunset-30m to 23:00` | rule |
//!
//! `paused` comes before all of these. `while` comes last, because a device's name may contain
//! spaces. Each [`RuleCondition`] follows its own `while`.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};
use solder_base::input;

use super::action::excerpt;
use super::condition::{parse_conditions, parse_level_test, split_at_while, write_windows};
use super::unit::split_unit;
use super::{
    AutomationError, ConditionTimer, DeviceName, IfUnknown, KeyPart, Rule, RuleCondition,
    RuleOptions, Shared, Test, Threshold, Trigger, Window, Wire,
};

/// Limits the work of finding the next change.
pub(super) const WINDOWS_MAX: usize = 24;

/// A stored rule or button, with the conditions that follow its `while`.
#[derive(Clone, Debug, PartialEq)]
pub struct Automation {
    pub form: Form,
    pub conditions: Vec<RuleCondition>,
    pub is_paused: bool,
}

/// What precedes the conditions. All forms but `Named` date from before version 0.4.0.
#[derive(Clone, Debug, PartialEq)]
pub enum Form {
    Named(RuleOptions),
    Wire(Wire),
    Threshold(Threshold),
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
            Some((rule_text, rest)) => (rule_text, parse_older_conditions(rest)?),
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
            Form::Schedule(windows) if windows.len() > WINDOWS_MAX => {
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
            Form::Threshold(threshold) => threshold_rule(threshold, part.input()?),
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

fn threshold_rule(threshold: &Threshold, sensor: &DeviceName) -> Rule {
    Rule {
        options: RuleOptions { if_unknown: threshold.if_unknown, ..RuleOptions::default() },
        conditions: vec![Test::Value(Box::new(threshold.comparison(sensor))).into()],
        min_on: threshold.min_on,
        min_off: threshold.min_off,
    }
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

        write_conditions(f, &self.conditions)
    }
}

/// Parses the text after the first `while` in an older form of rule.
fn parse_older_conditions(text: &str) -> Result<Vec<RuleCondition>, AutomationError> {
    parse_conditions(text).or_else(|error| {
        // Version 0.2 has only one condition, so it allows the word "while" in the device's name.
        let is_v0_2_form = text.ends_with(" on") || text.ends_with(" off");
        match parse_level_test(text) {
            Some(test) if is_v0_2_form => Ok(vec![test.into()]),
            _ => Err(error),
        }
    })
}

/// Writes conditions in their released spelling, so that repeating a command leaves a stored rule
/// unchanged. Windows come last, and a single comparison never ends in a level.
fn write_conditions(f: &mut fmt::Formatter<'_>, conditions: &[RuleCondition]) -> fmt::Result {
    let mut ordered: Vec<&RuleCondition> = conditions.iter().collect();
    ordered.sort_by_key(|condition| condition.windows().is_some());
    for condition in ordered {
        write!(f, " while {condition}")?;
    }

    // `0` and `1` are levels, but `0.0` and `1.0` are not.
    if let [RuleCondition { test: Test::Value(comparison), timer: None }] = conditions
        && comparison.unit.is_none()
        && let Some((_, 0.0 | 1.0)) = comparison.fixed_bounds()
    {
        f.write_str(".0")?;
    }
    Ok(())
}

impl Form {
    /// Parses the lowercase text between `paused` and `while`.
    fn parse(part: &KeyPart, text: &str) -> Result<Form, AutomationError> {
        if part.rule_name().is_some() {
            Ok(Form::Named(RuleOptions::parse(text)?))
        } else if *part == KeyPart::Schedule {
            let windows = input::unquote(text).split(';').map(Window::parse);
            Ok(Form::Schedule(windows.collect::<Result<_, _>>()?))
        } else if text.starts_with("below") || text.starts_with("above") {
            Ok(Form::Threshold(Threshold::parse(text)?))
        } else {
            Ok(Form::Wire(Wire::parse(text)?))
        }
    }
}
