//! Keeps a comparison from being read in another unit than the one that it was written in. After a
//! thermometer has changed from °C to °F, `above 2` would let a pump run in a hard frost.
//!
//! A comparison without a unit is in the current unit of its devices, regardless of its author. So
//! before a board publishes another unit for a device, or removes the device, it adds the old unit
//! to all comparisons that read the device. An export adds the current unit:
//!
//! ```text
//!   while yard/temp above 2 until 1, in °C
//! ```
//!
//! Such a comparison is unknown unless all of its devices have that unit. The comma cannot be part
//! of a device's name.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hasher as _};

use super::{Automation, Comparison, DeviceName, Form, KeyPart, Limit, RuleCondition, Test};

pub(super) const UNIT_SEPARATOR: &str = ", in ";

/// The units that devices had before their config was edited, by their current names.
pub type OldUnits = BTreeMap<DeviceName, String>;

/// Identifies a unit in any spelling, so that `°C`, `℃` and `c` are equal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UnitId(Option<u64>);

impl UnitId {
    pub(crate) const NONE: UnitId = UnitId(None);

    pub fn of(unit: &str) -> UnitId {
        let mut hasher = None;
        for char in unit.chars().filter(|&char| !is_ignored(char) && !"°º".contains(char)) {
            let letter = match char {
                '℃' => 'c',
                '℉' => 'f',
                char => char,
            };
            for lowercase in letter.to_lowercase() {
                hasher.get_or_insert_with(DefaultHasher::new).write_u32(lowercase.into());
            }
        }
        UnitId(hasher.map(|hasher| hasher.finish()))
    }
}

/// These characters would end a condition, or let a unit contain a word such as `while`.
fn is_ignored(char: char) -> bool {
    char.is_whitespace() || char == ';'
}

/// Splits `above 2, in °C`.
pub(super) fn split_unit(text: &str) -> (&str, Option<String>) {
    match text.split_once(UNIT_SEPARATOR) {
        Some((rest, unit)) if !unit.trim().contains(is_ignored) => {
            (rest, Some(unit.trim().to_owned()))
        }
        _ => (text, None),
    }
}

/// Tells whether comparisons must remember the `old` unit of a device. `new` is `None` if the device
/// was removed, because it may return with any unit. Naming a unit for the first time changes no
/// meaning.
pub fn is_unit_replaced(old: &str, new: Option<&str>) -> bool {
    !old.trim().is_empty() && new.is_none_or(|new| UnitId::of(old) != UnitId::of(new))
}

/// Adds the old unit to each comparison that reads one of these devices, unless it has a unit.
/// Returns `None` if that changes nothing.
pub fn remember_units(part: &KeyPart, value: &str, old_units: &OldUnits) -> Option<String> {
    if old_units.is_empty() {
        return None;
    }

    replace_units(part, value, |comparison| {
        let old_unit = || comparison.devices().find_map(|device| old_units.get(device));
        comparison.unit.as_ref().or_else(old_unit).cloned()
    })
}

/// Gives each comparison in the value of a key the unit that `unit_of` returns. Returns `None` if
/// that changes nothing, or if the value is invalid.
pub fn replace_units(
    part: &KeyPart,
    value: &str,
    unit_of: impl Fn(&Comparison) -> Option<String>,
) -> Option<String> {
    let unit_of = |comparison: &Comparison| Some(unit_of(comparison)?.replace(is_ignored, ""));
    let replace = |conditions: &[RuleCondition]| {
        let mut replaced = conditions.to_vec();
        for condition in &mut replaced {
            if let Test::Value(comparison) = &mut condition.test {
                comparison.unit = unit_of(comparison);
            }
        }
        replaced
    };

    if *part == KeyPart::Limit {
        let old = Limit::parse(value).ok()?;
        let new = Limit { conditions: replace(&old.conditions) };
        return (new != old).then(|| new.to_string());
    }
    if !part.is_automation() {
        return None;
    }

    let old = Automation::parse(part, value).ok()?;
    let mut new = Automation { conditions: replace(&old.conditions), ..old.clone() };
    if let (Form::Threshold(threshold), Some(sensor)) = (&mut new.form, part.input()) {
        threshold.unit = unit_of(&threshold.comparison(sensor));
    }
    (new != old).then(|| new.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_form_of_comparison_remembers_its_first_unit() {
        let temp = DeviceName::new("a", "temp");
        let rule = KeyPart::Rule("warm".to_owned());
        let wire = KeyPart::Wire(temp.clone());

        // `@` marks where the unit belongs.
        for (part, template) in [
            (&KeyPart::Limit, "while a/temp above 2@ while a/door off while a/soil below 9"),
            (&rule, "paused on while a/temp below 20 until 21@ for 5m"),
            (&rule, "on while b/roof above a/temp + 5 until a/temp + 2@ within 1m"),
            (&wire, "below 20 until 21 min-on 5m if-unknown on@ while a/temp above 5@"),
            (&KeyPart::Schedule, "06:00 to 07:00 while a/temp above 1@"),
        ] {
            for (unit, stored) in [("°C", "°C"), ("m/s", "m/s"), ("in while; on", "inwhileon")] {
                let old_units = OldUnits::from([(temp.clone(), unit.to_owned())]);
                let value = remember_units(part, &template.replace('@', ""), &old_units).unwrap();
                assert_eq!(value, template.replace('@', &format!(", in {stored}")));
                assert_eq!(UnitId::of(unit), UnitId::of(stored));

                let later_units = OldUnits::from([(temp.clone(), "K".to_owned())]);
                assert_eq!(remember_units(part, &value, &later_units), None);
                assert!(replace_units(part, &value, |_| None).is_some(), "{value} is invalid");
            }
        }
    }

    #[test]
    fn only_another_unit_replaces_a_unit() {
        assert!(is_unit_replaced("°C", Some("°F")));
        assert!(is_unit_replaced("°C", Some("")));
        assert!(is_unit_replaced("°C", None));
        assert!(!is_unit_replaced("°C", Some("℃")));
        assert!(!is_unit_replaced("", Some("°C")));
    }
}
