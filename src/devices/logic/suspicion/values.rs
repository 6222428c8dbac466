//! Decides whether states and comparisons can be true together.
//!
//! Each test is an inequality between two values. A state counts as a value that is above zero for
//! "on", and below zero for "off". The devices are taken to be independent of each other.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::wiring::Inventory;
use crate::{Bound, Comparison, ConditionTimer, DeviceName, RuleCondition, Test};

/// Numbers are whole multiples of a billionth here, so that sums of offsets are exact.
const STEPS_PER_UNIT: f64 = 1e9;
/// A strict inequality is tighter by one part of a step. No cycle has this many inequalities, so
/// those parts never add up to a step.
const PARTS_PER_STEP: i128 = 1024;

/// `left - right <= max`. A missing device stands for zero.
struct Inequality<'a> {
    left: Option<&'a DeviceName>,
    right: Option<&'a DeviceName>,
    max: i128,
}

/// What a test needs of its devices.
struct Needs<'a> {
    /// Holds at the moment when the test becomes true.
    start: Inequality<'a>,
    /// Hold as long as the test is true.
    lasting: Vec<Inequality<'a>>,
    timer: Option<ConditionTimer>,
}

/// Ignores windows.
pub(super) fn can_be_true(conditions: &[&RuleCondition], inventory: &dyn Inventory) -> bool {
    let tests: Vec<Needs> =
        conditions.iter().filter_map(|condition| Needs::of(condition, inventory)).collect();

    let current = tests.iter().filter(|test| test.within().is_none());
    if !can_hold_together(current.collect()) {
        return false;
    }

    // A test with `within` was true a while ago. Only tests with a long enough `for` were true then.
    tests.iter().all(|past| {
        let Some(age) = past.within() else { return true };
        let older =
            |test: &&Needs| matches!(test.timer, Some(ConditionTimer::For(time)) if time >= age);
        can_hold_together(tests.iter().filter(older).chain([past]).collect())
    })
}

/// One test must become true last, while all others are true already. The same holds for the rest.
fn can_hold_together(mut tests: Vec<&Needs>) -> bool {
    while !tests.is_empty() {
        let lasting = tests.iter().flat_map(|test| &test.lasting);
        let last = tests.iter().position(|test| has_solution(lasting.clone().chain([&test.start])));
        let Some(last) = last else { return false };
        tests.swap_remove(last);
    }
    true
}

/// The Bellman-Ford algorithm: lowering each value as far as necessary ends if there is a solution.
fn has_solution<'a>(inequalities: impl Iterator<Item = &'a Inequality<'a>> + Clone) -> bool {
    let mut values = BTreeMap::new();
    for _ in 0..=inequalities.clone().count() {
        let mut is_solved = true;
        for Inequality { left, right, max } in inequalities.clone() {
            let ceiling = values.get(right).unwrap_or(&0) + max;
            let value = values.entry(*left).or_insert(0);
            if *value > ceiling {
                *value = ceiling;
                is_solved = false;
            }
        }
        if is_solved {
            return true;
        }
    }
    false
}

impl<'a> Needs<'a> {
    fn of(condition: &'a RuleCondition, inventory: &dyn Inventory) -> Option<Needs<'a>> {
        let (start, lasting) = match &condition.test {
            Test::Level { device, is_on } => {
                let state = || Inequality::passes(device, !is_on, None, 0);
                (state(), vec![state()])
            }
            Test::Value(comparison) => {
                let Comparison { device, is_below, start, end, .. } = &**comparison;
                let passes = |bound: &'a Bound, gap: i128| {
                    let offset = parts(bound.number) + if *is_below { gap } else { -gap };
                    Inequality::passes(device, *is_below, bound.device.as_ref(), offset)
                };

                let mut lasting = ranges(condition, inventory);
                lasting.extend(gap(comparison, inventory).map(|gap| passes(end, parts(gap))));
                (passes(start, 0), lasting)
            }
            Test::Windows(_) => return None,
        };
        Some(Needs { start, lasting, timer: condition.timer })
    }

    fn within(&self) -> Option<Duration> {
        if let Some(ConditionTimer::Within(time)) = self.timer { Some(time) } else { None }
    }
}

impl<'a> Inequality<'a> {
    /// The device is strictly below or above `other + offset`.
    fn passes(
        device: &'a DeviceName,
        is_below: bool,
        other: Option<&'a DeviceName>,
        offset: i128,
    ) -> Inequality<'a> {
        if is_below {
            Inequality { left: Some(device), right: other, max: offset - 1 }
        } else {
            Inequality { left: other, right: Some(device), max: -offset - 1 }
        }
    }
}

/// Keeps each virtual number of the condition inside its range.
fn ranges<'a>(condition: &'a RuleCondition, inventory: &dyn Inventory) -> Vec<Inequality<'a>> {
    let mut inequalities = Vec::new();
    for device in condition.devices() {
        let Some(range) = inventory.range(device) else { continue };
        inequalities.push(Inequality { left: Some(device), right: None, max: parts(range.max.0) });
        inequalities.push(Inequality { left: None, right: Some(device), max: -parts(range.min.0) });
    }
    inequalities
}

/// The hysteresis that a virtual number adds. `None`: it depends on a device that is not known.
fn gap(comparison: &Comparison, inventory: &dyn Inventory) -> Option<f64> {
    for device in comparison.gap_devices() {
        inventory.kind(device)?;
        if let Some(range) = inventory.range(device) {
            return Some(range.gap.0.max(0.0));
        }
    }
    Some(0.0)
}

/// The clamp keeps sums from overflowing, whatever range a board reports.
fn parts(number: f64) -> i128 {
    (number.clamp(-1e18, 1e18) * STEPS_PER_UNIT).round() as i128 * PARTS_PER_STEP
}
