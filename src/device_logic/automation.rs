//! Automations: everything that switches an output without a command. Each is one key below its
//! output.
//!
//! | key | value |
//! |---|---|
//! | `wire/hall/button` | `toggle on long-press` |
//! | `wire/attic/temp` | `above 28 until 26 min-on 5m if-unknown on while attic/window off` |
//! | `schedule` | `06:00 to 07:30 on mon-fri; sunset-30m to 23:00` |
//!
//! `paused` comes before all of these. `while` comes last, because a device's name may contain
//! spaces. Each [`Gate`] follows its own `while`.

use std::fmt;

use serde::{Deserialize, Serialize};
use solder_base::input;

use super::gate::{parse_gates, parse_level_gate, split_at_while};
use super::{AutomationError, DeviceName, Gate, KeyPart, Threshold, Window, Wire};

/// Limits the work of finding the next change.
pub(super) const WINDOWS_MAX: usize = 24;

/// A rule that switches an output, with its conditions.
#[derive(Clone, Debug, PartialEq)]
pub struct Automation {
    pub rule: Rule,
    /// The rule wants "off" unless all of these are true.
    pub gates: Vec<Gate>,
    pub is_paused: bool,
}

#[derive(Clone, Debug, PartialEq)]
pub enum Rule {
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
}

impl Automation {
    /// Parses the value of a key `wire/...` or `schedule`.
    pub fn parse(part: &KeyPart, raw: &str) -> Result<Automation, AutomationError> {
        let text = input::unquote(raw);
        let (rule_text, gates) = match split_at_while(text) {
            Some((rule_text, conditions)) => (rule_text, parse_conditions(conditions)?),
            None => (text, Vec::new()),
        };

        let lowercase = rule_text.to_ascii_lowercase();
        let mut rule_text = lowercase.as_str();
        let mut is_paused = false;
        if let Some(rest) = rule_text.strip_prefix("paused") {
            is_paused = true;
            rule_text = rest.trim();
        }

        match Rule::parse(part, rule_text)? {
            Rule::Schedule(windows) if windows.len() > WINDOWS_MAX => {
                Err(AutomationError::TooManyWindows)
            }
            rule => Ok(Automation { rule, gates, is_paused }),
        }
    }

    /// The devices that the automation in this key reads.
    pub fn inputs<'a>(&'a self, part: &'a KeyPart) -> impl Iterator<Item = &'a DeviceName> {
        part.input().into_iter().chain(self.gates.iter().filter_map(Gate::device))
    }
}

impl fmt::Display for Automation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_paused {
            f.write_str("paused ")?;
        }

        match &self.rule {
            Rule::Wire(wire) => wire.fmt(f)?,
            Rule::Threshold(threshold) => threshold.fmt(f)?,
            Rule::Schedule(windows) => {
                let windows: Vec<String> = windows.iter().map(Window::to_string).collect();
                f.write_str(&windows.join("; "))?;
            }
        }

        write_conditions(f, &self.gates)
    }
}

/// Parses the text after a rule's first `while`.
fn parse_conditions(text: &str) -> Result<Vec<Gate>, AutomationError> {
    parse_gates(text).or_else(|error| {
        // Version 0.2 has only one condition, so it allows the word "while" in the device's name.
        let is_v0_2_form = text.ends_with(" on") || text.ends_with(" off");
        match parse_level_gate(text) {
            Some(gate) if is_v0_2_form => Ok(vec![gate]),
            _ => Err(error),
        }
    })
}

/// Writes conditions so that version 0.2 either understands them or rejects the rule.
///
/// That version takes any text with one `/` and a level at its end for a device and its state. Such
/// a device would be unknown, and `if-unknown on` would then switch the output on.
fn write_conditions(f: &mut fmt::Formatter<'_>, gates: &[Gate]) -> fmt::Result {
    // A window never ends in a level, so windows come last.
    let mut ordered: Vec<&Gate> = gates.iter().collect();
    ordered.sort_by_key(|gate| gate.device().is_none());
    for gate in ordered {
        write!(f, " while {gate}")?;
    }

    // `0` and `1` are levels, but `0.0` and `1.0` are not.
    if let [Gate::Value { end: 0.0 | 1.0, .. }] = gates {
        f.write_str(".0")?;
    }
    Ok(())
}

impl Rule {
    /// Parses the lowercase text between `paused` and `while`.
    fn parse(part: &KeyPart, text: &str) -> Result<Rule, AutomationError> {
        if *part == KeyPart::Schedule {
            let windows = input::unquote(text).split(';').map(Window::parse);
            Ok(Rule::Schedule(windows.collect::<Result<_, _>>()?))
        } else if text.starts_with("below") || text.starts_with("above") {
            Ok(Rule::Threshold(Threshold::parse(text)?))
        } else {
            Ok(Rule::Wire(Wire::parse(text)?))
        }
    }
}
