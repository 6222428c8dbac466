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

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use solder_base::input;

use super::action::excerpt;
use super::{AutomationError, DeviceName, IfUnknown, KeyPart, Window, Wire, parse_level};

/// Limits the work of finding the next change.
pub(super) const WINDOWS_MAX: usize = 24;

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
        let (text, lower) = (input::unquote(raw), input::unquote(raw).to_ascii_lowercase());
        let (rule, gate) = match lower.find(" while ") {
            Some(at) => (&lower[..at], Some(Gate::parse(&text[at + " while ".len()..])?)),
            None => (&*lower, None),
        };
        let (is_paused, rule) =
            rule.strip_prefix("paused").map_or((false, rule), |rest| (true, rest.trim()));
        let rule = if *part == KeyPart::Schedule {
            Rule::Schedule(
                input::unquote(rule).split(';').map(Window::parse).collect::<Result<_, _>>()?,
            )
        } else if rule.starts_with("below") || rule.starts_with("above") {
            Rule::Threshold(Threshold::parse(rule)?)
        } else {
            Rule::Wire(Wire::parse(rule)?)
        };
        match rule {
            Rule::Wire(_) if gate.is_some() => Err(AutomationError::WireWithGate),
            Rule::Schedule(windows) if windows.len() > WINDOWS_MAX => {
                Err(AutomationError::TooManyWindows)
            }
            rule => Ok(Automation { rule, gate, is_paused }),
        }
    }

    /// The devices that the automation in this key reads.
    pub fn inputs<'a>(&'a self, part: &'a KeyPart) -> impl Iterator<Item = &'a DeviceName> {
        part.input().into_iter().chain(self.gate.iter().map(|gate| &gate.device))
    }
}

impl fmt::Display for Automation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.is_paused { "paused " } else { "" })?;
        match &self.rule {
            Rule::Wire(wire) => wire.fmt(f)?,
            Rule::Threshold(threshold) => threshold.fmt(f)?,
            Rule::Schedule(windows) => {
                f.write_str(&Vec::from_iter(windows.iter().map(Window::to_string)).join("; "))?
            }
        }
        let Some(Gate { device, is_on }) = &self.gate else { return Ok(()) };
        write!(f, " while {device} {}", if *is_on { "on" } else { "off" })
    }
}

impl Gate {
    /// Parses `attic/window off`.
    pub fn parse(raw: &str) -> Result<Gate, AutomationError> {
        let gate = input::unquote(raw).rsplit_once([' ', '=']).and_then(|(name, level)| {
            let level = parse_level(level).ok().filter(|level| *level == level.is_on().into())?;
            Some(Gate {
                device: DeviceName::parse(name.trim_end_matches([' ', '=']))?,
                is_on: level.is_on(),
            })
        });
        gate.ok_or_else(|| AutomationError::InvalidGate { excerpt: excerpt(raw) })
    }
}

impl Threshold {
    /// Parses a limit such as `20`, `-18.5` or `20,5`.
    pub fn parse_limit(raw: &str) -> Result<f64, AutomationError> {
        let digits = input::unquote(raw).replace('−', "-");
        // "1,000" may mean a thousand.
        let is_ambiguous = digits.split_once(',').is_some_and(|(_, fraction)| fraction.len() == 3);
        let number =
            digits.replace(',', ".").parse().ok().filter(|number: &f64| number.abs() < 1e15);
        let invalid = || AutomationError::InvalidLimit { excerpt: excerpt(raw) };
        number.filter(|_| !is_ambiguous).ok_or_else(invalid)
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

    fn parse(text: &str) -> Result<Threshold, AutomationError> {
        let words: Vec<&str> = text.split_whitespace().collect();
        let is_known =
            |name| ["below", "above", "until", "min-on", "min-off", "if-unknown"].contains(&name);
        if let Some(invalid) = words.chunks(2).find(|pair| pair.len() < 2 || !is_known(pair[0])) {
            return Err(AutomationError::InvalidThresholdOption { excerpt: excerpt(invalid[0]) });
        }
        let value =
            |name| words.chunks(2).find(|pair| pair[0] == name).map(|pair| excerpt(pair[1]));
        let time = |name| {
            value(name)
                .map_or(Ok(Duration::ZERO), |text| input::parse_duration(&text, input::SECOND))
        };
        let end = value("until").map(|text| Threshold::parse_limit(&text)).transpose()?;
        Ok(Threshold {
            min_on: time("min-on")?,
            min_off: time("min-off")?,
            if_unknown: value("if-unknown")
                .map_or(Ok(IfUnknown::Off), |text| IfUnknown::parse(&text))?,
            ..Threshold::new(words[0] == "below", Threshold::parse_limit(words[1])?, end)?
        })
    }

    /// Applies the hysteresis.
    pub(super) fn wants_on(&self, value: f64, was_on: bool) -> bool {
        let limit = if was_on { self.end } else { self.start };
        if self.is_below { value < limit } else { value > limit }
    }
}

impl fmt::Display for Threshold {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} {} until {}",
            if self.is_below { "below" } else { "above" },
            self.start,
            self.end
        )?;
        for (name, time) in [("min-on", self.min_on), ("min-off", self.min_off)] {
            if !time.is_zero() {
                write!(f, " {name} {}", input::write_duration(time))?;
            }
        }
        if self.if_unknown == IfUnknown::Off {
            Ok(())
        } else {
            write!(f, " if-unknown {}", self.if_unknown)
        }
    }
}
