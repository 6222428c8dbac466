//! Compares two limits of an output. If in doubt, a limit counts as weaker.

use solder_device_logic::{Limit, RuleCondition, Test, TimeOfDay, Window};

/// Whether `limit` keeps the output off whenever `other` does. `None` is no limit.
pub(super) fn is_as_strict(limit: Option<&[u8]>, other: Option<&[u8]>) -> bool {
    let Some(other) = other else { return true };
    let Some(limit) = limit else { return false };

    // An unreadable limit always keeps its output off.
    let parse = |value| Limit::parse(&String::from_utf8_lossy(value));
    let Ok(limit) = parse(limit) else { return true };
    let Ok(other) = parse(other) else { return false };

    other
        .conditions
        .iter()
        .all(|required| limit.conditions.iter().any(|condition| implies(condition, required)))
}

/// Whether `other` is true whenever `condition` is.
fn implies(condition: &RuleCondition, other: &RuleCondition) -> bool {
    match (&condition.test, &other.test) {
        _ if condition == other => true,
        _ if !condition.same_subject(other) || condition.timer != other.timer => false,
        (Test::Value(comparison), Test::Value(other)) if comparison.unit == other.unit => {
            let Some((start, end)) = comparison.fixed_bounds() else { return false };
            let Some((other_start, other_end)) = other.fixed_bounds() else { return false };
            if comparison.is_below {
                start <= other_start && end <= other_end
            } else {
                start >= other_start && end >= other_end
            }
        }
        (Test::Windows(windows), Test::Windows(others)) => {
            windows.iter().all(|window| others.iter().any(|other| is_within(window, other)))
        }
        _ => false,
    }
}

/// Compares only windows with the same days and with clock times, because the sun's times vary.
fn is_within(inner: &Window, outer: &Window) -> bool {
    match (clock_span(inner), clock_span(outer)) {
        (Some((from, to)), Some((outer_from, outer_to))) => {
            inner.days == outer.days && from >= outer_from && to <= outer_to
        }
        _ => false,
    }
}

/// Returns the start and the end in seconds after the midnight before the start.
fn clock_span(window: &Window) -> Option<(i64, i64)> {
    const DAY_S: i64 = 86_400;

    let (TimeOfDay::Clock(from), TimeOfDay::Clock(to)) = (window.from, window.to) else {
        return None;
    };
    Some((from, if to > from { to } else { to + DAY_S }))
}
