//! Conditions: what follows `while` in a rule or a limit.
//!
//! ```text
//!   hall/window off        bath/floor below 28 until 30        sunset to 23:00 on mon-fri
//!   hall/door on for 5m    yard/motion on within 2m
//! ```
//!
//! A device's name may contain spaces, so a condition is parsed from the right.

use std::fmt;
use std::time::Duration;

use solder_base::input;

use super::action::excerpt;
use super::{AutomationError, Comparison, Days, DeviceName, Level, TimeOfDay, Window, parse_level};

/// Bounds the devices that one key makes a board watch, and the size of the output's report.
pub(super) const CONDITIONS_MAX: usize = 8;

const SEPARATOR: &str = " while ";

/// A condition of a rule or a limit.
#[derive(Clone, Debug, PartialEq)]
pub struct RuleCondition {
    pub test: Test,
    pub timer: Option<ConditionTimer>,
}

/// What a condition tests.
#[derive(Clone, Debug, PartialEq)]
pub enum Test {
    /// True while an input or an output has this state.
    Level { device: DeviceName, is_on: bool },
    /// Boxed, because it is three times as large as the other tests.
    Value(Box<Comparison>),
    /// True while any of the windows is open. Only a schedule has more than one.
    Windows(Vec<Window>),
}

/// Delays the start or the end of a condition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, derive_more::Display)]
pub enum ConditionTimer {
    /// The condition is true once its test has been true for this long.
    #[display("for {}", input::write_duration(*_0))]
    For(Duration),
    /// The condition is true while its test is, and for this long afterwards.
    #[display("within {}", input::write_duration(*_0))]
    Within(Duration),
}

impl RuleCondition {
    /// Parses one condition, without the word `while`.
    pub fn parse(raw: &str) -> Result<RuleCondition, AutomationError> {
        let text = input::unquote(raw);
        let Some((test, timer)) = split_timer(text) else {
            return Test::parse(text).map(RuleCondition::from);
        };

        if split_timer(test).is_some_and(|(test, _)| Test::parse(test).is_ok()) {
            return Err(AutomationError::TwoTimers);
        }
        match (Test::parse(test), timer) {
            (Ok(Test::Windows(_)), _) => Err(AutomationError::TimerOnWindow),
            (Ok(test), Ok(timer)) => Ok(RuleCondition { test, timer: Some(timer) }),
            (Ok(_), Err(AutomationError::ZeroTimer)) => Err(AutomationError::ZeroTimer),
            // In `yard/pump for pond on`, "for" belongs to the device's name.
            (Err(error), _) | (_, Err(error)) => {
                Test::parse(text).map(RuleCondition::from).map_err(|_| error)
            }
        }
    }

    /// The device that the condition is about. `None` for a window.
    pub fn subject(&self) -> Option<&DeviceName> {
        self.devices().next()
    }

    /// All devices that the condition reads, starting with its subject.
    pub fn devices(&self) -> impl Iterator<Item = &DeviceName> {
        let devices = match &self.test {
            Test::Level { device, .. } => [Some(device), None, None],
            Test::Value(comparison) => {
                let Comparison { device, start, end, .. } = &**comparison;
                [Some(device), start.device.as_ref(), end.device.as_ref()]
            }
            Test::Windows(_) => [None, None, None],
        };
        devices.into_iter().flatten()
    }

    pub fn devices_mut(&mut self) -> impl Iterator<Item = &mut DeviceName> {
        let devices = match &mut self.test {
            Test::Level { device, .. } => [Some(device), None, None],
            Test::Value(comparison) => {
                let Comparison { device, start, end, .. } = &mut **comparison;
                [Some(device), start.device.as_mut(), end.device.as_mut()]
            }
            Test::Windows(_) => [None, None, None],
        };
        devices.into_iter().flatten()
    }

    pub fn reads(&self, device: &DeviceName) -> bool {
        self.devices().any(|read| read == device)
    }

    pub fn comparison(&self) -> Option<&Comparison> {
        if let Test::Value(comparison) = &self.test { Some(comparison) } else { None }
    }

    pub fn without_unit(&self) -> RuleCondition {
        let mut condition = self.clone();
        if let Test::Value(comparison) = &mut condition.test {
            comparison.unit = None;
        }
        condition
    }

    pub fn windows(&self) -> Option<&[Window]> {
        if let Test::Windows(windows) = &self.test { Some(windows) } else { None }
    }

    /// Returns the condition that tests for the opposite, if there is one.
    pub(super) fn opposite(&self) -> Option<RuleCondition> {
        let test = match &self.test {
            _ if matches!(self.timer, Some(ConditionTimer::Within(_))) => return None,
            Test::Level { device, is_on } => Test::Level { device: device.clone(), is_on: !is_on },
            Test::Value(comparison) => {
                let Comparison { device, is_below, start, end, unit } = (**comparison).clone();
                let opposite =
                    Comparison { device, is_below: !is_below, start: end, end: start, unit };
                Test::Value(Box::new(opposite))
            }
            Test::Windows(windows) => {
                let &[Window { from, to, days: Days::ALL }] = windows.as_slice() else {
                    return None;
                };
                Test::Windows(vec![Window::new(to, from, Days::ALL).ok()?])
            }
        };
        Some(RuleCondition { test, timer: self.timer })
    }

    /// Tells whether both conditions test the same device, or both are windows. A sensor's upper
    /// and lower bounds are different subjects, and so are its comparisons with different devices.
    pub fn same_subject(&self, other: &RuleCondition) -> bool {
        let is_same_bound =
            self.comparison().zip(other.comparison()).is_none_or(|(left, right)| {
                left.is_below == right.is_below && left.start.device == right.start.device
            });
        is_same_bound && self.subject() == other.subject()
    }
}

impl From<Test> for RuleCondition {
    fn from(test: Test) -> RuleCondition {
        RuleCondition { test, timer: None }
    }
}

impl Test {
    fn parse(raw: &str) -> Result<Test, AutomationError> {
        let text = input::unquote(raw);
        if !text.contains('/') {
            return Ok(Test::Windows(vec![parse_window(text)?]));
        }

        // A comparison comes first, because `above 0` also ends in a valid level.
        match Comparison::parse(text) {
            Some(Ok(comparison)) => Ok(Test::Value(Box::new(comparison))),
            // In `hall/hatch above door open`, "above" belongs to the device's name.
            Some(Err(AutomationError::InvalidBound { excerpt })) if excerpt.contains(' ') => {
                parse_level_test(text).ok_or(AutomationError::InvalidBound { excerpt })
            }
            Some(Err(error)) => Err(error),
            None => parse_level_test(text).ok_or_else(|| invalid(text)),
        }
    }
}

impl fmt::Display for RuleCondition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.test.fmt(f)?;
        if let Some(timer) = self.timer {
            write!(f, " {timer}")?;
        }
        Ok(())
    }
}

impl fmt::Display for Test {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Test::Level { device, is_on } => write!(f, "{device} {}", Level::from(*is_on)),
            Test::Value(comparison) => comparison.fmt(f),
            Test::Windows(windows) => write_windows(f, windows),
        }
    }
}

pub(super) fn write_windows(f: &mut fmt::Formatter<'_>, windows: &[Window]) -> fmt::Result {
    let windows: Vec<String> = windows.iter().map(Window::to_string).collect();
    f.write_str(&windows.join("; "))
}

/// Splits a text at its last `for` or `within`, and parses the time after that word.
pub(super) fn split_timer(text: &str) -> Option<(&str, Result<ConditionTimer, AutomationError>)> {
    let with_for = split_at_last(text, " for ")
        .map(|(test, time)| (test, parse_time(time).map(ConditionTimer::For)));
    let with_within = split_at_last(text, " within ")
        .map(|(test, time)| (test, parse_time(time).map(ConditionTimer::Within)));
    with_for.into_iter().chain(with_within).max_by_key(|(test, _)| test.len())
}

fn parse_time(text: &str) -> Result<Duration, AutomationError> {
    let time = input::parse_duration(&excerpt(text), input::SECOND)?;
    if time < Duration::from_millis(1) { Err(AutomationError::ZeroTimer) } else { Ok(time) }
}

/// Splits a text around the last occurrence of a lowercase word, in upper or lower case.
pub(super) fn split_at_last<'a>(text: &'a str, word: &str) -> Option<(&'a str, &'a str)> {
    let index = text.to_ascii_lowercase().rfind(word)?;
    Some((&text[..index], &text[index + word.len()..]))
}

/// Splits a text around its first ` while `, in upper or lower case.
pub(super) fn split_at_while(text: &str) -> Option<(&str, &str)> {
    let mut candidates = text.as_bytes().windows(SEPARATOR.len());
    let index = candidates.position(|bytes| bytes.eq_ignore_ascii_case(SEPARATOR.as_bytes()))?;
    Some((&text[..index], &text[index + SEPARATOR.len()..]))
}

/// Parses one or more conditions with `while` between them.
pub(super) fn parse_conditions(text: &str) -> Result<Vec<RuleCondition>, AutomationError> {
    let mut texts = Vec::new();
    let mut rest = text;
    while let Some((first, after)) = split_at_while(rest) {
        texts.push(first);
        rest = after;
    }
    texts.push(rest);

    if texts.len() > CONDITIONS_MAX {
        return Err(AutomationError::TooManyConditions);
    }
    texts.into_iter().map(RuleCondition::parse).collect()
}

/// Parses `hall/window off` or `hall/window=closed`.
pub(super) fn parse_level_test(text: &str) -> Option<Test> {
    let (name, state) = text.rsplit_once([' ', '='])?;
    let device = parse_device(name.trim_end_matches([' ', '=']))?;
    Some(Test::Level { device, is_on: parse_state(state)? })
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

pub(super) fn parse_device(name: &str) -> Option<DeviceName> {
    DeviceName::parse(input::unquote(name))
}

fn parse_window(text: &str) -> Result<Window, AutomationError> {
    let [from, to, days] = split_window(text).ok_or_else(|| invalid(text))?;
    Window::new(TimeOfDay::parse(&from)?, TimeOfDay::parse(&to)?, Days::parse(&days)?)
}

/// Returns the start, the end and the days of a schedule's window, of `from 22:00 to 06:00` or of
/// `22:00-06:00`.
pub(super) fn split_window(raw: &str) -> Option<[String; 3]> {
    let lowercase = raw.to_ascii_lowercase().replace('–', "-");
    let text = lowercase.trim_prefix("from ");
    let (times, days) = text.split_once(" on ").unwrap_or((text, "daily"));

    // The first dash may belong to an offset, as in `sunset-30m-23:00`.
    let dashes = times.match_indices('-').take(2);
    let mut ends = dashes.map(|(index, _)| (&times[..index], &times[index + 1..]));
    let (from, to) = times.split_once(" to ").or_else(|| {
        // `sunset-20` is a single time, 20 minutes before sunset.
        ends.find(|(_, to)| TimeOfDay::parse(to).is_ok() && TimeOfDay::parse(times).is_err())
    })?;
    Some([from, to, days].map(str::to_owned))
}

fn invalid(text: &str) -> AutomationError {
    AutomationError::InvalidCondition { excerpt: excerpt(text) }
}
