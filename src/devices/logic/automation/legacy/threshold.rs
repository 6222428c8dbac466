//! A threshold: a sensor's value switches an output. Its text form is the value of a `wire/` key,
//! such as `below 20 until 21 min-off 5m`.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use solder_base::input;

use crate::action::excerpt;
use crate::unit::UNIT_SEPARATOR;
use crate::{
    AutomationError, Bound, Comparison, DeviceName, IfUnknown, Number, Rule, RuleOptions, Test,
};

const OPTIONS: [&str; 6] = ["below", "above", "until", "min-on", "min-off", "if-unknown"];

/// Switches the output on when a sensor's value passes `start`, and off again when the value
/// returns to `end`.
#[derive(Clone, Debug, PartialEq)]
pub struct Threshold {
    pub is_below: bool,
    pub start: f64,
    pub end: f64,
    pub min_on: Duration,
    pub min_off: Duration,
    pub if_unknown: IfUnknown,
    /// See [`Comparison::unit`].
    pub unit: Option<String>,
}

impl Threshold {
    /// Checks that there is a hysteresis, and that it points the right way.
    fn new(is_below: bool, start: f64, end: Option<f64>) -> Result<Threshold, AutomationError> {
        let end = end.ok_or(AutomationError::MissingHysteresis { is_below, start })?;
        let is_ordered = if is_below { end > start } else { end < start };
        if !is_ordered {
            return Err(AutomationError::reversed_hysteresis(
                is_below,
                &Bound::fixed(start),
                &Bound::fixed(end),
            ));
        }

        Ok(Threshold {
            is_below,
            start,
            end,
            min_on: Duration::ZERO,
            min_off: Duration::ZERO,
            if_unknown: IfUnknown::Off,
            unit: None,
        })
    }

    /// Returns the rule that it stands for, without the conditions after `while`.
    pub(crate) fn to_rule(&self, sensor: &DeviceName) -> Rule {
        Rule {
            options: RuleOptions { if_unknown: self.if_unknown, ..RuleOptions::default() },
            conditions: vec![Test::Value(Box::new(self.comparison(sensor))).into()],
            min_on: self.min_on,
            min_off: self.min_off,
        }
    }

    pub(crate) fn comparison(&self, sensor: &DeviceName) -> Comparison {
        Comparison {
            device: sensor.clone(),
            is_below: self.is_below,
            start: Bound::fixed(self.start),
            end: Bound::fixed(self.end),
            unit: self.unit.clone(),
        }
    }

    /// Parses the text form, which must be in lower case, and without its unit.
    pub(super) fn parse(text: &str) -> Result<Threshold, AutomationError> {
        let options = parse_options(text)?;

        let is_below = text.starts_with("below");
        let side = if is_below { "below" } else { "above" };
        let start = options.get(side).ok_or(AutomationError::AmbiguousSide)?;
        let Number(start) = Number::parse(start)?;
        let end = options.get("until").map(|end| Number::parse(end)).transpose()?;
        let mut threshold = Threshold::new(is_below, start, end.map(|Number(end)| end))?;

        if let Some(time) = options.get("min-on") {
            threshold.min_on = input::parse_duration(&excerpt(time), input::SECOND)?;
        }
        if let Some(time) = options.get("min-off") {
            threshold.min_off = input::parse_duration(&excerpt(time), input::SECOND)?;
        }
        if let Some(choice) = options.get("if-unknown") {
            threshold.if_unknown = IfUnknown::parse(choice)?;
        }
        Ok(threshold)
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
        if let Some(unit) = &self.unit {
            write!(f, "{UNIT_SEPARATOR}{unit}")?;
        }
        Ok(())
    }
}

/// Splits a text into pairs of an option and its value.
fn parse_options(text: &str) -> Result<BTreeMap<&str, &str>, AutomationError> {
    let mut options = BTreeMap::new();
    let mut words = text.split_whitespace();

    while let Some(option) = words.next() {
        let value = match words.next() {
            Some(value) if OPTIONS.contains(&option) => value,
            _ => return Err(AutomationError::InvalidThresholdOption { excerpt: excerpt(option) }),
        };
        // Released versions use the first value of a repeated option.
        options.entry(option).or_insert(value);
    }
    Ok(options)
}
