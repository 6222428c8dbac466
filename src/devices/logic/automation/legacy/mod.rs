//! Decodes the forms of automations that no command creates. Their keys stay in the store, and
//! return with any backup or export. Boards run them, and users can pause, resume and remove them.
//!
//! | key | value | is a |
//! |---|---|---|
//! | `wire/attic/temp` | `above 28 until 26 min-on 5m while attic/window off` | [`Threshold`] |
//! | `schedule` | `06:00 to 07:30 on mon-fri; sunset-30m to 23:00` | schedule |
//! | `wire/yard/motion` | `hold 2m` | hold wire |
//! | `combine` | `all` | [`Combine`] mode |
//!
//! They are not converted into named rules, because some have no exact equivalent. A hold wire
//! shares all of its options with the other wires, so it is a [`Trigger`](crate::Trigger).

mod combine;
mod threshold;

use std::fmt;

use solder_base::input;

pub use self::combine::Combine;
pub use self::threshold::Threshold;
use crate::condition::{self, parse_level_test};
use crate::{AutomationError, Form, KeyPart, RuleCondition, Test, Window};

/// The most windows of a schedule. It limits the work of finding the next change.
pub(crate) const WINDOWS_MAX: usize = 24;

/// Parses the lowercase text between `paused` and `while`, if it is a schedule or a threshold.
pub(super) fn parse_form(part: &KeyPart, text: &str) -> Result<Option<Form>, AutomationError> {
    if *part == KeyPart::Schedule {
        let windows = input::unquote(text).split(';').map(Window::parse);
        Ok(Some(Form::Schedule(windows.collect::<Result<_, _>>()?)))
    } else if text.starts_with("below") || text.starts_with("above") {
        Ok(Some(Form::Threshold(Threshold::parse(text)?)))
    } else {
        Ok(None)
    }
}

/// Parses the text after the first `while` in a key `wire/...` or `schedule`.
pub(super) fn parse_conditions(text: &str) -> Result<Vec<RuleCondition>, AutomationError> {
    condition::parse_conditions(text).or_else(|error| {
        // Version 0.2 has only one condition, so it allows the word "while" in the device's name.
        let is_v0_2_form = text.ends_with(" on") || text.ends_with(" off");
        match parse_level_test(text) {
            Some(test) if is_v0_2_form => Ok(vec![test.into()]),
            _ => Err(error),
        }
    })
}

/// Writes the conditions of such a key in their released spelling, so that repeating a command
/// leaves the key unchanged. Windows come last, and a single comparison never ends in a level.
pub(super) fn write_conditions(
    f: &mut fmt::Formatter<'_>,
    conditions: &[RuleCondition],
) -> fmt::Result {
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
