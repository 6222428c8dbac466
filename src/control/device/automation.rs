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
//! spaces.
//!
//! A *wire* switches the output by an on/off input, a *threshold* by a sensor's value, and a
//! *schedule* by the time of day. A *gate* is the condition after `while`.

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use solder_base::input;

use super::action::excerpt;
use super::{AutomationError, DeviceName, IfUnknown, KeyPart, Level, Window, Wire, parse_level};

/// Limits the work of finding the next change.
pub(super) const WINDOWS_MAX: usize = 24;

/// Up to this magnitude, an `f64` holds every whole number exactly.
const LIMIT_MAX: f64 = 1e15;

const GATE_SEPARATOR: &str = " while ";
const THRESHOLD_OPTIONS: [&str; 6] = ["below", "above", "until", "min-on", "min-off", "if-unknown"];

/// A rule that switches an output, with its optional condition.
#[derive(Clone, Debug, PartialEq)]
pub struct Automation {
    pub rule: Rule,
    pub gate: Option<Gate>,
    pub is_paused: bool,
}

#[derive(Clone, Debug, PartialEq)]
pub enum Rule {
    Wire(Wire),
    Threshold(Threshold),
    Schedule(Vec<Window>),
}

/// Switches the output on when a sensor's value passes `start`, and off again when the value
/// returns to `end`.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Threshold {
    pub is_below: bool,
    pub start: f64,
    pub end: f64,
    pub min_on: Duration,
    pub min_off: Duration,
    pub if_unknown: IfUnknown,
}

/// The condition of `--while`. The automation wants "off" unless the device has this state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Gate {
    pub device: DeviceName,
    pub is_on: bool,
}

/// What a threshold or a schedule is doing.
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
        let lowercase = text.to_ascii_lowercase();
        let mut rule_text = lowercase.as_str();

        let mut gate = None;
        if let Some(index) = lowercase.find(GATE_SEPARATOR) {
            // The gate comes from the original text, because device names are case-sensitive.
            gate = Some(Gate::parse(&text[index + GATE_SEPARATOR.len()..])?);
            rule_text = &lowercase[..index];
        }

        let mut is_paused = false;
        if let Some(rest) = rule_text.strip_prefix("paused") {
            is_paused = true;
            rule_text = rest.trim();
        }

        match Rule::parse(part, rule_text)? {
            Rule::Wire(_) if gate.is_some() => Err(AutomationError::WireWithGate),
            Rule::Schedule(windows) if windows.len() > WINDOWS_MAX => {
                Err(AutomationError::TooManyWindows)
            }
            rule => Ok(Automation { rule, gate, is_paused }),
        }
    }

    /// The devices that the automation in this key reads.
    pub fn inputs<'a>(&'a self, part: &'a KeyPart) -> impl Iterator<Item = &'a DeviceName> {
        let gate_device = self.gate.as_ref().map(|gate| &gate.device);
        [part.input(), gate_device].into_iter().flatten()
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

        if let Some(Gate { device, is_on }) = &self.gate {
            write!(f, "{GATE_SEPARATOR}{device} {}", Level::from(*is_on))?;
        }
        Ok(())
    }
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

impl Gate {
    /// Parses `attic/window off`.
    pub fn parse(raw: &str) -> Result<Gate, AutomationError> {
        let invalid = || AutomationError::InvalidGate { excerpt: excerpt(raw) };
        let (name, level) = input::unquote(raw).rsplit_once([' ', '=']).ok_or_else(invalid)?;

        let is_on = match parse_level(level) {
            Ok(Level::ON) => true,
            Ok(Level::OFF) => false,
            _ => return Err(invalid()),
        };
        let device = DeviceName::parse(name.trim_end_matches([' ', '='])).ok_or_else(invalid)?;
        Ok(Gate { device, is_on })
    }
}

impl Threshold {
    /// Parses a limit such as `20`, `-18.5` or `20,5`.
    pub fn parse_limit(raw: &str) -> Result<f64, AutomationError> {
        let digits = input::unquote(raw).replace('−', "-");
        // "1,000" may mean a thousand.
        let is_ambiguous = digits.split_once(',').is_some_and(|(_, fraction)| fraction.len() == 3);

        match digits.replace(',', ".").parse::<f64>() {
            Ok(limit) if limit.abs() < LIMIT_MAX && !is_ambiguous => Ok(limit),
            _ => Err(AutomationError::InvalidLimit { excerpt: excerpt(raw) }),
        }
    }

    /// Checks that there is a hysteresis, and that it points the right way.
    pub fn new(is_below: bool, start: f64, end: Option<f64>) -> Result<Threshold, AutomationError> {
        let end = end.ok_or(AutomationError::MissingHysteresis { is_below, start })?;
        let is_ordered = if is_below { end > start } else { end < start };
        if !is_ordered {
            return Err(AutomationError::ReversedHysteresis { is_below, start, end });
        }

        Ok(Threshold {
            is_below,
            start,
            end,
            min_on: Duration::ZERO,
            min_off: Duration::ZERO,
            if_unknown: IfUnknown::Off,
        })
    }

    /// Parses pairs of an option and its value. The text must start with `below` or `above`.
    fn parse(text: &str) -> Result<Threshold, AutomationError> {
        let words: Vec<&str> = text.split_whitespace().collect();
        for pair in words.chunks(2) {
            if pair.len() < 2 || !THRESHOLD_OPTIONS.contains(&pair[0]) {
                return Err(AutomationError::InvalidThresholdOption { excerpt: excerpt(pair[0]) });
            }
        }

        let value_of =
            |name| words.chunks(2).find(|pair| pair[0] == name).map(|pair| excerpt(pair[1]));
        let duration_of = |name| match value_of(name) {
            Some(text) => input::parse_duration(&text, input::SECOND),
            None => Ok(Duration::ZERO),
        };

        let end = value_of("until").map(|text| Threshold::parse_limit(&text)).transpose()?;
        let min_on = duration_of("min-on")?;
        let min_off = duration_of("min-off")?;
        let if_unknown = match value_of("if-unknown") {
            Some(text) => IfUnknown::parse(&text)?,
            None => IfUnknown::Off,
        };

        let is_below = words[0] == "below";
        let start = Threshold::parse_limit(words[1])?;
        let threshold = Threshold::new(is_below, start, end)?;
        Ok(Threshold { min_on, min_off, if_unknown, ..threshold })
    }

    /// Applies the hysteresis.
    pub(super) fn wants_on(&self, value: f64, was_on: bool) -> bool {
        let limit = if was_on { self.end } else { self.start };
        if self.is_below { value < limit } else { value > limit }
    }
}

impl fmt::Display for Threshold {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let side = if self.is_below { "below" } else { "above" };
        write!(f, "{side} {} until {}", self.start, self.end)?;

        for (name, time) in [("min-on", self.min_on), ("min-off", self.min_off)] {
            if !time.is_zero() {
                write!(f, " {name} {}", input::write_duration(time))?;
            }
        }

        if self.if_unknown != IfUnknown::Off {
            write!(f, " if-unknown {}", self.if_unknown)?;
        }
        Ok(())
    }
}
