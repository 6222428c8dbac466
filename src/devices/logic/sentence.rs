//! Describes rules and limits in English. The stored form is for parsers:
//!
//! ```text
//!   on if-unknown on while hall/temp above 30 until 28
//!   on while hall/temp is above 30 (until it falls to 28), and also while that is unknown
//! ```

use std::time::Duration;

use solder_base::input::write_duration;

use super::{
    Automation, Combine, Comparison, ConditionTimer, Form, IfUnknown, KeyPart, Level, Limit, Rule,
    RuleCondition, Test, Trigger, Wire,
};

/// Describes the value of an output's key. A value that is invalid is returned as it is.
pub fn describe_stored(part: &KeyPart, value: &str) -> String {
    let sentence = match part {
        KeyPart::Limit => Limit::parse(value).ok().map(|limit| describe_all(&limit.conditions)),
        KeyPart::Combine => {
            Combine::parse(value).ok().map(|mode| format!("{mode}: {}", mode.meaning()))
        }
        _ => Automation::parse(part, value).ok().map(|automation| describe(part, &automation)),
    };
    sentence.unwrap_or_else(|| value.to_owned())
}

fn describe(part: &KeyPart, automation: &Automation) -> String {
    let sentence = match (&automation.form, automation.to_rule(part)) {
        (Form::Wire(wire @ Wire { trigger: Trigger::Hold(_), .. }), Some(rule)) => {
            describe_hold(wire, &rule)
        }
        (Form::Wire(wire), _) => describe_wire(wire, &automation.conditions),
        (_, Some(rule)) => describe_rule(&rule),
        (_, None) => return automation.to_string(),
    };
    if automation.is_paused { format!("(paused) {sentence}") } else { sentence }
}

fn describe_rule(rule: &Rule) -> String {
    let level = match rule.options.level {
        Level::ON => "on".to_owned(),
        level => format!("at {level}"),
    };
    let mut text = format!("{level} {}", describe_all(&rule.conditions));

    for (state, time) in [("on", rule.min_on), ("off", rule.min_off)] {
        if time > Duration::ZERO {
            text += &format!(", staying {state} for at least {}", write_duration(time));
        }
    }
    text + match rule.options.if_unknown {
        IfUnknown::Off => "",
        IfUnknown::On => ", and also while that is unknown",
        IfUnknown::Hold => ", and unchanged while that is unknown",
    }
}

fn describe_hold(wire: &Wire, rule: &Rule) -> String {
    let sentence = describe_rule(rule);
    if wire.debounce.is_zero() {
        return sentence;
    }
    format!("{sentence}, with a debounce of {}", write_duration(wire.debounce))
}

fn describe_wire(wire: &Wire, conditions: &[RuleCondition]) -> String {
    let text = with_conditions(Wire { if_unknown: None, ..*wire }.to_string(), conditions);
    match wire.if_unknown {
        None => text,
        Some(IfUnknown::Hold) => format!("{text}, and unchanged while the input is unknown"),
        Some(level) => format!("{text}, and {level} while the input is unknown"),
    }
}

fn with_conditions(text: String, conditions: &[RuleCondition]) -> String {
    if conditions.is_empty() { text } else { format!("{text} {}", describe_all(conditions)) }
}

fn describe_all(conditions: &[RuleCondition]) -> String {
    format!("while {}", Vec::from_iter(conditions.iter().map(describe_condition)).join(" and "))
}

fn describe_condition(RuleCondition { test, timer }: &RuleCondition) -> String {
    let (device, state, end) = match test {
        Test::Windows(windows) => {
            let windows = Vec::from_iter(windows.iter().map(ToString::to_string));
            return format!("the time is {}", windows.join(" or "));
        }
        Test::Level { device, is_on } => (device, Level::from(*is_on).to_string(), String::new()),
        Test::Value(comparison) => {
            let Comparison { device, is_below, start, end, unit } = &**comparison;
            let unit = unit.as_ref().map(|unit| format!(" in {unit}")).unwrap_or_default();
            let (side, verb) = if *is_below { ("below", "rises") } else { ("above", "falls") };
            let end =
                if end == start { String::new() } else { format!(" (until it {verb} to {end})") };
            (device, format!("{side} {start}{unit}"), end)
        }
    };

    match timer {
        None => format!("{device} is {state}{end}"),
        Some(timer @ ConditionTimer::For(_)) => format!("{device} has been {state} {timer}{end}"),
        Some(ConditionTimer::Within(time)) => {
            format!("{device} was {state}{end} within the last {}", write_duration(*time))
        }
    }
}
