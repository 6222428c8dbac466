//! Translates thresholds and schedules into rules. What sets them apart from a named rule becomes
//! [`RuleSettings`], so their saved state and their reports keep the released format.
//!
//! Until the clock is trusted, a schedule treats its windows as closed instead of unknown. A
//! restart without a trusted clock ends a plain command's override of the schedule.

use std::time::Duration;

use crate::controller::rules::rule_runner::RuleSettings;
use crate::{Automation, Form, KeyPart, RuleCondition};

/// Returns the settings and all conditions of the rule in this key. `None`: it is a wire, which has
/// its own runner.
pub(crate) fn translate(
    part: &KeyPart,
    automation: &Automation,
) -> Option<(RuleSettings, Vec<RuleCondition>)> {
    let rule = automation.to_rule(part)?;
    let named = RuleSettings::of(&rule);

    let settings = match automation.form {
        Form::Named(_) => named,
        Form::Threshold(_) => {
            RuleSettings { has_main_condition: true, saves_hysteresis_as_level: true, ..named }
        }
        Form::Schedule(_) => {
            RuleSettings { has_main_condition: true, follows_windows: true, ..named }
        }
        Form::Wire(_) => return None,
    };
    Some((settings, rule.conditions))
}

/// The `min-off` that an automation has of its own.
pub(super) fn min_off(automation: &Automation) -> Duration {
    match &automation.form {
        Form::Threshold(threshold) => threshold.min_off,
        _ => Duration::ZERO,
    }
}
