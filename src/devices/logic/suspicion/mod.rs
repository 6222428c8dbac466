//! Finds the rules and limits that are valid, but hardly what their author meant: they are
//! ambiguous, or their conditions can never be true together.
//!
//! The planner rejects a new rule or limit for this. A stored one keeps its meaning, and `solder
//! status` and `solder import` warn about it. Each check looks at one rule, and reports "never"
//! only if that is certain.

mod am_pm;
mod values;
mod windows;

pub use self::am_pm::AmbiguousWindow;
use super::wiring::Inventory;
use super::{
    Automation, Bound, Comparison, Days, IfUnknown, KeyPart, Limit, Number, Overview, Rule,
    RuleCondition, Test, Window,
};

/// A hysteresis wider than this is unusual, so a number after `until` was not meant as an offset.
const LIKELY_GAP_MAX: f64 = 10.0;

/// Why a rule or a limit is suspect. The messages leave the correction to [`Suspicion::advice`].
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum Suspicion {
    #[error(transparent)]
    AmbiguousWindow(Box<AmbiguousWindow>),
    /// As in `roof/temp above pool/temp + 5 until 2`.
    #[error(
        "'{condition}' is ambiguous, because the number after `until` could be a value or an offset"
    )]
    BareUntil { condition: RuleCondition, likely: RuleCondition },
    /// `ranges` describes the virtual numbers in the condition.
    #[error("'{condition}' can never be true, because {ranges}")]
    OutOfRange { condition: RuleCondition, ranges: String },
    /// Without any one of these conditions, the others can be true.
    #[error("{} can never be true at the same time", quote_all(.0))]
    Contradiction(Vec<RuleCondition>),
}

impl Suspicion {
    /// Checks the value of a key. An invalid value is not suspect.
    pub(super) fn of_value(
        part: &KeyPart,
        value: &str,
        inventory: &dyn Inventory,
    ) -> Option<Suspicion> {
        let rule = as_rule(part, value)?;
        if let Some(window) = AmbiguousWindow::in_value(value) {
            return Some(window.into());
        }
        Suspicion::of_conditions(&rule.conditions, inventory)
            .filter(|it| !it.may_be_intended(&rule))
    }

    pub(super) fn of_conditions(
        conditions: &[RuleCondition],
        inventory: &dyn Inventory,
    ) -> Option<Suspicion> {
        conditions.iter().find_map(bare_until).or_else(|| never_true(conditions, inventory))
    }

    /// Like `of_conditions`, but ignores what was already wrong with the `stored` conditions.
    pub(super) fn of_edit(
        stored: &[RuleCondition],
        conditions: &[RuleCondition],
        inventory: &dyn Inventory,
    ) -> Option<Suspicion> {
        let (kept, added): (Vec<RuleCondition>, Vec<RuleCondition>) = conditions
            .iter()
            .cloned()
            .partition(|condition| stored.iter().any(|old| is_kept(condition, old)));

        let was_never_true = never_true(&kept, inventory).is_some();
        let checked = if was_never_true { &added } else { conditions };
        added.iter().find_map(bare_until).or_else(|| never_true(checked, inventory))
    }

    /// With `if-unknown on`, conditions that are never true make a rule that is on exactly while a
    /// device is unknown. That is the way to write an alarm for a dead sensor.
    pub(super) fn may_be_intended(&self, rule: &Rule) -> bool {
        let needs_device = match self {
            Suspicion::OutOfRange { .. } => true,
            Suspicion::Contradiction(conditions) => {
                conditions.iter().all(|condition| condition.windows().is_none())
            }
            Suspicion::AmbiguousWindow(_) | Suspicion::BareUntil { .. } => false,
        };
        needs_device && rule.options.if_unknown == IfUnknown::On
    }

    /// Says how to correct the value of this key. The text starts in lower case.
    pub fn advice(&self, part: &KeyPart) -> String {
        match self {
            Suspicion::AmbiguousWindow(window) => format!("write {}", window.corrections()),
            Suspicion::BareUntil { likely, .. } => {
                format!("write '{likely}'. For a fixed cutoff, add a second condition")
            }
            Suspicion::OutOfRange { .. } => {
                "compare with a value inside that range, or change `min` or `max`".to_owned()
            }
            Suspicion::Contradiction(_) if *part == KeyPart::Limit => {
                "a limit needs all of its conditions, so change or remove one".to_owned()
            }
            Suspicion::Contradiction(_) => {
                "a rule needs all of its conditions, so give each of these its own rule".to_owned()
            }
        }
    }

    /// Returns the problem and the advice as sentences.
    pub fn explain(&self, part: &KeyPart) -> String {
        let mut advice = self.advice(part);
        if let Some(first) = advice.get_mut(..1) {
            first.make_ascii_uppercase();
        }
        format!("{self}. {advice}")
    }

    /// Returns the conditions that a limit was probably meant to have instead of these.
    pub fn corrected_limit(&self, conditions: &[RuleCondition]) -> Option<Vec<RuleCondition>> {
        let Suspicion::Contradiction(conflicting) = self else { return None };
        let [first, second] = conflicting.as_slice() else { return None };

        let replacements = match (&first.test, &second.test) {
            // The conditions say when the limit should trip, instead of when the output may be on.
            (Test::Value(left), Test::Value(right)) if left.device == right.device => {
                vec![first.opposite()?, second.opposite()?]
            }
            (Test::Windows(left), Test::Windows(right)) => either_window(left, right)?,
            _ => return None,
        };
        let others =
            conditions.iter().filter(|condition| !conflicting.contains(condition)).cloned();
        Some(others.chain(replacements).collect())
    }
}

impl From<AmbiguousWindow> for Suspicion {
    fn from(window: AmbiguousWindow) -> Suspicion {
        Suspicion::AmbiguousWindow(Box::new(window))
    }
}

impl Overview {
    /// Checks the value of a key that holds an automation or a limit.
    pub fn suspicion(&self, part: &KeyPart, value: &str) -> Option<Suspicion> {
        Suspicion::of_value(part, value, self)
    }

    /// Splits contradictory conditions into alternatives, each of which can be true. Returns `None`
    /// if a condition has a problem of its own.
    pub fn alternatives(&self, conditions: &[RuleCondition]) -> Option<Vec<Vec<RuleCondition>>> {
        let conflicting = match Suspicion::of_conditions(conditions, self) {
            None => return Some(vec![conditions.to_vec()]),
            Some(Suspicion::Contradiction(conflicting)) => conflicting,
            Some(_) => return None,
        };

        let mut alternatives = Vec::new();
        for chosen in &conflicting {
            let mut remaining = conditions.to_vec();
            remaining.retain(|condition| condition == chosen || !conflicting.contains(condition));
            for alternative in self.alternatives(&remaining)? {
                if !alternatives.contains(&alternative) {
                    alternatives.push(alternative);
                }
            }
        }
        Some(alternatives)
    }
}

/// Returns everything that must be true for the automation or limit in a key to act.
pub(super) fn as_rule(part: &KeyPart, value: &str) -> Option<Rule> {
    if *part == KeyPart::Limit {
        return Some(Rule { conditions: Limit::parse(value).ok()?.conditions, ..Rule::default() });
    }

    let automation = Automation::parse(part, value).ok().filter(|_| part.is_automation())?;
    automation.to_rule(part).or(Some(Rule { conditions: automation.conditions, ..Rule::default() }))
}

/// A schedule that only loses windows gains no new condition.
fn is_kept(condition: &RuleCondition, stored: &RuleCondition) -> bool {
    match condition.windows().zip(stored.windows()) {
        Some((windows, stored)) => windows.iter().all(|window| stored.contains(window)),
        None => condition == stored,
    }
}

fn bare_until(condition: &RuleCondition) -> Option<Suspicion> {
    let comparison = condition.comparison()?;
    let Comparison { start, end, .. } = comparison;
    if start.device.is_none() || end.device.is_some() {
        return None;
    }

    // The number is either the offset of the end, or the width of the gap.
    let direction = if comparison.is_below { 1.0 } else { -1.0 };
    let gaps = [(end.number - start.number) * direction, end.number.abs()];
    let number = match gaps.map(|gap| gap > 0.0 && gap <= LIKELY_GAP_MAX) {
        [true, _] => end.number,
        [false, true] => (start.number + direction * end.number.abs()).round(),
        [false, false] => (start.number + direction).round(),
    };

    let end = Bound { number, ..start.clone() };
    let test = Test::Value(Box::new(Comparison { end, ..comparison.clone() }));
    Some(Suspicion::BareUntil {
        condition: condition.clone(),
        likely: RuleCondition { test, timer: condition.timer },
    })
}

fn never_true(conditions: &[RuleCondition], inventory: &dyn Inventory) -> Option<Suspicion> {
    let conflicting = smallest_conflict(conditions, windows::can_be_open).or_else(|| {
        smallest_conflict(conditions, |conditions| values::can_be_true(conditions, inventory))
    })?;

    match conflicting.as_slice() {
        [condition] => {
            let ranges = describe_ranges(condition, inventory)?;
            Some(Suspicion::OutOfRange { condition: (*condition).clone(), ranges })
        }
        _ => Some(Suspicion::Contradiction(conflicting.into_iter().cloned().collect())),
    }
}

/// If the conditions cannot be true together, leaves out each that makes no difference to that.
fn smallest_conflict(
    conditions: &[RuleCondition],
    can_be_true: impl Fn(&[&RuleCondition]) -> bool,
) -> Option<Vec<&RuleCondition>> {
    let mut conflicting: Vec<&RuleCondition> = conditions.iter().collect();
    if can_be_true(&conflicting) {
        return None;
    }

    for index in (0..conflicting.len()).rev() {
        let condition = conflicting.remove(index);
        if can_be_true(&conflicting) {
            conflicting.insert(index, condition);
        }
    }
    Some(conflicting)
}

fn describe_ranges(condition: &RuleCondition, inventory: &dyn Inventory) -> Option<String> {
    let mut ranges = Vec::new();
    for device in condition.devices() {
        let Some(range) = inventory.range(device) else { continue };
        let (Number(min), Number(max)) = (range.min, range.max);
        ranges.push(format!("{device} goes from {min} to {max}"));
    }
    ranges.dedup();
    (!ranges.is_empty()).then(|| ranges.join(" and "))
}

/// Returns conditions that are true together while either of two separate windows is open. Each
/// leaves out one of the two pauses between the windows.
fn either_window(first: &[Window], second: &[Window]) -> Option<Vec<RuleCondition>> {
    let ([first], [second]) = (first, second) else { return None };
    if [first, second].iter().any(|window| window.days != Days::ALL || window.needs_location()) {
        return None;
    }

    // Windows that touch have no pause on that side.
    let spans = [(first.from, second.to), (second.from, first.to)];
    let windows = spans.into_iter().filter_map(|(from, to)| Window::new(from, to, Days::ALL).ok());
    let conditions: Vec<RuleCondition> =
        windows.map(|window| Test::Windows(vec![window]).into()).collect();
    (!conditions.is_empty()).then_some(conditions)
}

fn quote_all(conditions: &[RuleCondition]) -> String {
    let quoted: Vec<String> = conditions.iter().map(|condition| format!("'{condition}'")).collect();
    quoted.join(" and ")
}
