//! Conditions: what follows `while` in a rule or a limit. The code calls a condition a *gate*,
//! because `solder status` has conditions of another kind.
//!
//! ```text
//!   hall/window off        bath/floor below 28 until 30        sunset to 23:00 on mon-fri
//! ```
//!
//! A device's name may contain spaces, so a condition is parsed from the right.

use std::fmt;

use solder_base::input;

use super::action::excerpt;
use super::{AutomationError, DeviceName, Level, Threshold, TimeOfDay, Window, parse_level};

/// Bounds the devices that one key makes a board watch, and the size of the output's report.
pub(super) const GATES_MAX: usize = 8;

const SEPARATOR: &str = " while ";

/// A condition of a rule or a limit.
#[derive(Clone, Debug, PartialEq)]
pub enum Gate {
    /// True while an input or an output has this state.
    Level { device: DeviceName, is_on: bool },
    /// Becomes true when a sensor's value passes `start`, and false when it returns to `end`.
    Value { device: DeviceName, is_below: bool, start: f64, end: f64 },
    /// True while the window is open.
    Window(Window),
}

impl Gate {
    /// Parses one condition, without the word `while`.
    pub fn parse(raw: &str) -> Result<Gate, AutomationError> {
        let text = input::unquote(raw);
        if !text.contains('/') {
            return parse_window(text).map(Gate::Window);
        }

        // A comparison comes first, because `above 0` also ends in a valid level.
        match Comparison::split(text) {
            Some(comparison) => comparison.parse(),
            None => parse_level_gate(text).ok_or_else(|| invalid(text)),
        }
    }

    pub fn device(&self) -> Option<&DeviceName> {
        match self {
            Gate::Level { device, .. } | Gate::Value { device, .. } => Some(device),
            Gate::Window(_) => None,
        }
    }

    /// Tells whether both conditions test the same device, or both are windows. A sensor's upper
    /// and lower bounds are different subjects.
    pub fn same_subject(&self, other: &Gate) -> bool {
        let is_same_side = match (self, other) {
            (Gate::Value { is_below: left, .. }, Gate::Value { is_below: right, .. }) => {
                left == right
            }
            _ => true,
        };
        is_same_side && self.device() == other.device()
    }
}

impl fmt::Display for Gate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Gate::Level { device, is_on } => write!(f, "{device} {}", Level::from(*is_on)),
            Gate::Value { device, is_below, start, end } => {
                let side = if *is_below { "below" } else { "above" };
                write!(f, "{device} {side} {start}")?;
                if end != start {
                    write!(f, " until {end}")?;
                }
                Ok(())
            }
            Gate::Window(window) => window.fmt(f),
        }
    }
}

/// Splits a text around its first ` while `, in upper or lower case.
pub(super) fn split_at_while(text: &str) -> Option<(&str, &str)> {
    let mut candidates = text.as_bytes().windows(SEPARATOR.len());
    let index = candidates.position(|bytes| bytes.eq_ignore_ascii_case(SEPARATOR.as_bytes()))?;
    Some((&text[..index], &text[index + SEPARATOR.len()..]))
}

/// Parses one or more conditions with `while` between them.
pub(super) fn parse_gates(text: &str) -> Result<Vec<Gate>, AutomationError> {
    let mut conditions = Vec::new();
    let mut rest = text;
    while let Some((condition, after)) = split_at_while(rest) {
        conditions.push(condition);
        rest = after;
    }
    conditions.push(rest);

    if conditions.len() > GATES_MAX {
        return Err(AutomationError::TooManyGates);
    }
    conditions.into_iter().map(Gate::parse).collect()
}

/// Parses `hall/window off` or `hall/window=closed`.
pub(super) fn parse_level_gate(text: &str) -> Option<Gate> {
    let (name, state) = text.rsplit_once([' ', '='])?;
    let device = parse_device(name.trim_end_matches([' ', '=']))?;
    Some(Gate::Level { device, is_on: parse_state(state)? })
}

fn parse_state(word: &str) -> Option<bool> {
    match parse_level(word) {
        Ok(Level::ON) => Some(true),
        Ok(Level::OFF) => Some(false),
        _ if word.eq_ignore_ascii_case("open") => Some(true),
        _ if word.eq_ignore_ascii_case("closed") => Some(false),
        _ => None,
    }
}

fn parse_device(name: &str) -> Option<DeviceName> {
    DeviceName::parse(input::unquote(name))
}

/// The parts of `bath/floor below 28 until 30`.
struct Comparison<'a> {
    device: DeviceName,
    is_below: bool,
    start: &'a str,
    end: &'a str,
}

impl Comparison<'_> {
    /// Returns `None` if the text has another form.
    fn split(text: &str) -> Option<Comparison<'_>> {
        // In `hall/lamp above on`, "above" belongs to the device's name.
        if text.ends_with(" on") || text.ends_with(" off") {
            return None;
        }

        let (rest, end) = match split_last_option(text, "until") {
            Some((rest, end)) => (rest, Some(end)),
            None => (text, None),
        };
        let below = split_last_option(rest, "below");
        let (name, start) = below.or_else(|| split_last_option(rest, "above"))?;

        Some(Comparison {
            device: parse_device(name)?,
            is_below: below.is_some(),
            start,
            end: end.unwrap_or(start),
        })
    }

    fn parse(self) -> Result<Gate, AutomationError> {
        let Comparison { device, is_below, .. } = self;
        let start = Threshold::parse_limit(self.start)?;
        let end = Threshold::parse_limit(self.end)?;

        let is_reversed = if is_below { end < start } else { end > start };
        if is_reversed {
            return Err(AutomationError::ReversedHysteresis { is_below, start, end });
        }
        Ok(Gate::Value { device, is_below, start, end })
    }
}

/// Splits `REST option VALUE` into the rest and the value.
fn split_last_option<'a>(text: &'a str, option: &str) -> Option<(&'a str, &'a str)> {
    let (rest, value) = text.trim_end().rsplit_once(' ')?;
    let (rest, word) = rest.trim_end().rsplit_once(' ')?;
    word.eq_ignore_ascii_case(option).then_some((rest, value))
}

/// Parses a schedule's window, `from 22:00 to 06:00` or `22:00-06:00`.
fn parse_window(raw: &str) -> Result<Window, AutomationError> {
    let lowercase = raw.to_ascii_lowercase().replace('–', "-");
    let text = lowercase.strip_prefix("from ").unwrap_or(&lowercase);
    if text.contains(" to ") {
        return Window::parse(text);
    }

    // The first dash may belong to an offset, as in `sunset-30m-23:00`.
    let (times, days) = text.split_once(" on ").unwrap_or((text, "daily"));
    for (index, _) in times.match_indices('-').take(2) {
        let from = &times[..index];
        let to = &times[index + 1..];

        // `sunset-20` is a single time, 20 minutes before sunset.
        if TimeOfDay::parse(to).is_ok() && TimeOfDay::parse(times).is_err() {
            return Window::parse(&format!("{from} to {to} on {days}"));
        }
    }
    Err(invalid(raw))
}

fn invalid(text: &str) -> AutomationError {
    AutomationError::InvalidGate { excerpt: excerpt(text) }
}
