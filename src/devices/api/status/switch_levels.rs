//! Decides whether the "off" of an alert switch is an all-clear.
//!
//! A switch can be off because the `for` of its rule has begun again, although the door is still
//! open. Such a level is *in doubt*, and so is the level of a switch that follows it.
//!
//! The controller keeps a raised alarm on, but not after an edit of its `for`, nor while `min-off`
//! or a safety setting holds it.
//!
//! A command that keeps a switch off silences its followers, but says nothing about its own cause.

use std::collections::{BTreeMap, BTreeSet};

use solder_device_logic::{
    Bound, Combine, ConditionTimer, Control, DeviceName, DeviceState, Health, Level, Priority,
    RuleCondition, Test,
};

use super::DeviceStatus;

/// The states of all devices, and which of their levels are in doubt.
pub(super) struct SwitchLevels<'a> {
    states: BTreeMap<DeviceName, &'a DeviceState>,
    in_doubt: BTreeSet<DeviceName>,
}

impl<'a> SwitchLevels<'a> {
    pub(super) fn of(devices: &'a [DeviceStatus]) -> SwitchLevels<'a> {
        let states = devices.iter().filter_map(|device| {
            Some((DeviceName::new(&device.board, &device.name), device.state.as_ref()?))
        });
        let mut levels = SwitchLevels { states: states.collect(), in_doubt: BTreeSet::new() };

        // Each round carries the doubt one step along a chain of switches.
        loop {
            let found = levels.find_new_doubts();
            if found.is_empty() {
                return levels;
            }
            levels.in_doubt.extend(found);
        }
    }

    pub(super) fn is_all_clear(&self, device: &DeviceName) -> bool {
        let is_silenced =
            |state: &&DeviceState| has_off_override(state) && self.may_have_cause(state);
        self.certain_level(device) == Some(Level::OFF)
            && !self.states.get(device).is_some_and(is_silenced)
    }

    /// Tells whether the rules want the switch on, or may want off only because an input is unknown
    /// or a `for` has begun again. Under an override, the switch's report shows neither.
    fn may_have_cause(&self, state: &DeviceState) -> bool {
        let is_open = |condition: &RuleCondition| {
            matches!(condition.timer, Some(ConditionTimer::For(_)))
                || condition.devices().any(|device| self.current_state(device).is_none())
        };
        let is_false = |condition: &RuleCondition| {
            self.is_refuted(condition) || self.is_in_normal_range(condition) == Some(true)
        };

        do_rules_want_on(state)
            || state.active_rules().any(|(_, rule)| {
                rule.conditions.iter().any(is_open) && !rule.conditions.iter().any(is_false)
            })
    }

    /// Tells whether a comparison's value has returned to its end. `None` if that is not known.
    fn is_in_normal_range(&self, condition: &RuleCondition) -> Option<bool> {
        let value_of = |device| self.current_state(device)?.parse::<f64>().ok();
        let comparison = condition.comparison()?;

        let Bound { device, number } = &comparison.end;
        let end = number + device.as_ref().map_or(Some(0.0), value_of)?;
        let value = value_of(&comparison.device)?;
        Some(if comparison.is_below { value >= end } else { value <= end })
    }

    fn current_state(&self, device: &DeviceName) -> Option<&str> {
        let state = self.states.get(device).filter(|state| state.health == Health::Healthy)?;
        Some(&state.state)
    }

    fn certain_level(&self, device: &DeviceName) -> Option<Level> {
        self.states.get(device)?.level().filter(|_| !self.in_doubt.contains(device))
    }

    fn find_new_doubts(&self) -> Vec<DeviceName> {
        let others = self.states.iter().filter(|(name, _)| !self.in_doubt.contains(name));
        others.filter(|(_, state)| self.is_in_doubt(state)).map(|(name, _)| name.clone()).collect()
    }

    fn is_in_doubt(&self, state: &DeviceState) -> bool {
        let Some(control) = &state.control else { return false };
        if control.decided_by == Priority::Override || self.is_disarmed(control) {
            return false;
        }
        if control.provisional {
            return true;
        }
        // A pump that a safety setting holds off really is off.
        if !state.is_virtual {
            return false;
        }

        let is_off = state.level() == Some(Level::OFF);
        if is_off && !state.momentary && do_rules_want_on(state) {
            return true;
        }

        state.active_rules().any(|(_, rule)| {
            let is_open = |condition| {
                self.reads_doubt(condition) || (is_off && self.may_be_counting(condition))
            };
            rule.conditions.iter().any(is_open)
                && !rule.conditions.iter().any(|condition| self.is_refuted(condition))
        })
    }

    /// Tells whether a condition of the limit is false, and a restart cannot be the reason.
    fn is_disarmed(&self, control: &Control) -> bool {
        let unmet = control.limits.iter().filter(|status| status.holds == Some(false));
        let mut conditions =
            unmet.filter_map(|status| RuleCondition::parse(&status.condition).ok());
        conditions.any(|condition| match condition.timer {
            Some(ConditionTimer::For(_)) => self.is_refuted(&condition),
            _ => !self.reads_doubt(&condition),
        })
    }

    fn reads_doubt(&self, condition: &RuleCondition) -> bool {
        condition.devices().any(|device| self.in_doubt.contains(device))
    }

    /// Tells whether this is a `for` on an output with rules. A restart switches that output off
    /// and on again, which looks like a real start, so [`Control::provisional`] is not set.
    fn may_be_counting(&self, condition: &RuleCondition) -> bool {
        let input = condition.subject().and_then(|device| self.states.get(device));
        let has_rules = input.is_some_and(|input| !input.progress.is_empty());
        has_rules && matches!(condition.timer, Some(ConditionTimer::For(_)))
    }

    /// Tells whether the condition needs a level that its device certainly does not have.
    fn is_refuted(&self, condition: &RuleCondition) -> bool {
        let Test::Level { device, is_on } = &condition.test else { return false };
        let differs = self.certain_level(device).is_some_and(|level| level.is_on() != *is_on);
        differs && !matches!(condition.timer, Some(ConditionTimer::Within(_)))
    }
}

pub(super) fn has_off_override(state: &DeviceState) -> bool {
    let manual = state.control.as_ref().and_then(|control| control.row(Priority::Override));
    manual.and_then(|manual| Level::parse(&manual.level)) == Some(Level::OFF)
}

/// Unlike the rules' row in [`Control`], this ignores delays such as `min-off`.
fn do_rules_want_on(state: &DeviceState) -> bool {
    let levels = state.progress.values().filter_map(|rule| Level::parse(&rule.wants));
    let level = if state.mode() == Combine::Any { levels.max() } else { levels.min() };
    level.is_some_and(Level::is_on)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// A virtual switch whose only rule has these conditions, and wants the switch's level.
    fn switch(level: &str, conditions: &str) -> Value {
        json!({
            "kind": "output", "virtual": true, "state": level,
            "rules": {"r": format!("on while {conditions}")},
            "progress": {"rule r": {"wants": level}},
            "control": {"decided_by": "rules"},
        })
    }

    fn provisional() -> Value {
        let mut switch = switch("off", "hall/door on for 5m");
        switch["control"]["provisional"] = true.into();
        switch
    }

    /// Tells whether `hall/a` gives an all-clear. The further devices are `hall/b` and `hall/c`.
    fn is_all_clear(states: &[Value]) -> bool {
        let device = |(name, state)| json!({"board": "hall", "name": name, "device": state});
        let devices: Value = ["a", "b", "c"].iter().zip(states).map(device).collect();
        let devices: Vec<DeviceStatus> = serde_json::from_value(devices).unwrap();
        SwitchLevels::of(&devices).is_all_clear(&DeviceName::new("hall", "a"))
    }

    #[test]
    fn an_unknown_or_provisional_switch_gives_no_all_clear() {
        assert!(is_all_clear(&[switch("off", "hall/door on for 5m")]));
        assert!(!is_all_clear(&[switch("unknown", "hall/door on")]));
        assert!(!is_all_clear(&[provisional()]));
    }

    #[test]
    fn doubt_spreads_along_a_chain_of_switches() {
        let off = |conditions| switch("off", conditions);
        assert!(!is_all_clear(&[off("hall/b on"), off("hall/c on"), provisional()]));
        assert!(!is_all_clear(&[off("hall/b off"), switch("on", "hall/c off"), provisional()]));
        assert!(!is_all_clear(&[off("hall/b on for 1m"), switch("on", "hall/door on")]));

        assert!(is_all_clear(&[off("hall/b on for 1m"), off("hall/a on")]));
        let needs_both = off("hall/b on while hall/c on");
        assert!(is_all_clear(&[needs_both, provisional(), off("hall/key on")]));
    }

    #[test]
    fn a_silenced_switch_gives_an_all_clear_only_after_its_cause_has_ended() {
        let silenced = |wants, conditions| {
            let mut held = switch(wants, conditions);
            held["state"] = "off".into();
            held["control"] = json!({"decided_by": "override", "rows": [{"priority": "override", "level": "off"}]});
            held
        };
        let freezer = |value| json!({"kind": "sensor", "state": value});
        let warm = "hall/b above -12 until -16 for 15m";

        assert!(!is_all_clear(&[silenced("on", warm), freezer("-5")]));
        assert!(!is_all_clear(&[silenced("off", warm), freezer("-5")]), "`for` has begun again");
        assert!(!is_all_clear(&[silenced("off", "hall/b above -12"), json!({"health": "failed"})]));
        assert!(is_all_clear(&[silenced("off", warm), freezer("-18")]));

        let follower = switch("off", "hall/b on");
        assert!(is_all_clear(&[follower, silenced("on", "hall/door on")]));
    }

    #[test]
    fn only_a_false_limit_ends_an_alert_against_its_rule() {
        let is_ended_by = |control| {
            let mut held = switch("on", "hall/door on");
            held["state"] = "off".into();
            held["control"] = control;
            is_all_clear(&[held])
        };
        let limit = |condition| json!({"decided_by": "limit", "limits": [{"condition": condition, "holds": false}]});

        assert!(is_ended_by(limit("hall/armed on")));

        assert!(!is_ended_by(limit("hall/armed on for 1m")));
        assert!(!is_ended_by(json!({"decided_by": "safety"})));
        assert!(!is_ended_by(json!({"decided_by": "rules"})), "min-off is running");
    }
}
