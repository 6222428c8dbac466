//! Reads from a device's report why it has its state, and what keeps its rules from acting.

use std::collections::BTreeSet;

use solder_device_logic::controller::{MissReason, MissedRule, STARTUP_CAUSE};
use solder_device_logic::{Control, KeyPart, Level, Priority, Report, UNKNOWN};

use super::StateChange;

/// Returns the entry for the state that the device has just entered.
pub(super) fn change(report: &Report) -> StateChange {
    if report.shown_state() == UNKNOWN {
        let reason = if report.error.is_empty() { &report.note } else { &report.error };
        return StateChange::new(UNKNOWN, reason);
    }

    // A restored level has no `cause`, and `by` names what had set it before the restart.
    if report.device.is_output() && report.cause.is_empty() {
        return StateChange::new(&report.state, STARTUP_CAUSE);
    }

    // `control` describes the present, so it explains the change only while the cause lasts.
    let control = report.control.as_ref().filter(|_| report.cause == report.by);
    let detail = match control.map(|control| (control.decided_by, control)) {
        Some((Priority::Limit, control)) => unmet_conditions(control).unwrap_or_default(),
        Some((Priority::Rules, control)) => {
            control.row(Priority::Rules).map(|row| row.note.clone()).unwrap_or_default()
        }
        _ => String::new(),
    };
    StateChange { detail, ..StateChange::new(&report.state, &report.by) }
}

/// Returns the rules that want the output on, named like causes.
pub(super) fn wanting_rules(report: &Report) -> BTreeSet<String> {
    let Some(control) = &report.control else { return BTreeSet::new() };
    // The *leader* is the rule from which the combined level comes.
    let leader = control.row(Priority::Rules).map_or("", |row| &row.by);

    let mut rules = BTreeSet::new();
    for (id, _) in report.progress.iter().filter(|(_, status)| is_on(&status.wants)) {
        // The cause of a wire or a threshold ends with its input.
        let is_leader = leader == id || leader.ends_with(&format!(" {id}"));
        // Other automations may be combined with `all` or `latest`, so only their leader counts.
        let is_named = KeyPart::from_automation_id(id).rule_name().is_some();

        if is_named || report.device.momentary {
            rules.insert(id.clone());
        } else if is_leader {
            rules.insert(leader.to_owned());
        }
    }
    rules
}

/// Returns a hold for each rule that may leave the output off only because it lacks an input.
pub(super) fn unknown_rules(report: &Report) -> Vec<StateChange> {
    if !is_off(report.shown_state()) {
        return Vec::new();
    }

    let mut holds = Vec::new();
    for (rule, status) in report.progress.iter().filter(|(_, status)| status.is_unknown) {
        holds.push(hold_by_rule(rule, status.note.clone()));
    }
    holds
}

/// Returns a hold for each rule that is due now, but is paused or has a false condition.
pub(super) fn idle_rules(report: &Report, missed: &[MissedRule]) -> Vec<StateChange> {
    if !is_off(report.shown_state()) {
        return Vec::new();
    }

    let mut holds = Vec::new();
    for MissedRule { rule, reason } in missed {
        let detail = match reason {
            MissReason::Paused => "paused".to_owned(),
            // An alarm that is not raised has missed nothing.
            MissReason::Condition(_) if report.device.alert => continue,
            MissReason::Condition(condition) => format!("needs {condition}"),
            MissReason::Outage { .. } => continue,
        };
        holds.push(hold_by_rule(rule, detail));
    }
    holds
}

/// Returns a hold for each window that opened in an outage, and its time in milliseconds since the start
/// of the controller.
pub(super) fn outage(missed: &[MissedRule]) -> Vec<(i64, StateChange)> {
    let mut holds = Vec::new();
    for MissedRule { rule, reason } in missed {
        if let MissReason::Outage { opened_at_ms } = reason {
            holds.push((*opened_at_ms, hold_by_rule(rule, "Solder was not running".to_owned())));
        }
    }
    holds
}

fn hold_by_rule(rule: &str, detail: String) -> StateChange {
    let off = StateChange::new(&Level::OFF.to_string(), rule);
    StateChange { detail, wanted_by: Some(rule.to_owned()), ..off }
}

/// What keeps an output off, whether a rule wants it on or not.
pub(super) struct Obstacle {
    pub(super) by: String,
    pub(super) detail: String,
    /// An obstacle of this kind also appears for a moment during a startup, a reload or an edit.
    pub(super) may_be_transient: bool,
}

pub(super) fn obstacle(report: &Report) -> Option<Obstacle> {
    let control = report.control.as_ref()?;
    if !is_off(report.shown_state()) || !is_off(&control.level) {
        return None;
    }

    let row = control.row(control.decided_by)?;
    let (by, detail, may_be_transient) = match control.decided_by {
        Priority::Limit => {
            let is_false = control.limits.iter().any(|status| status.holds == Some(false));
            ("a limit", unmet_conditions(control).unwrap_or_else(|| row.reason.clone()), !is_false)
        }
        Priority::Override => (row.by.as_str(), "manual override".to_owned(), false),
        Priority::Safety => ("a safety setting", row.reason.clone(), control.blocked.is_none()),
        Priority::Rules => ("a delay", row.note.clone(), true),
        Priority::Command => return None,
    };
    Some(Obstacle { by: by.to_owned(), detail, may_be_transient })
}

/// Names the conditions of the limit that are false, or else those that are unknown.
fn unmet_conditions(control: &Control) -> Option<String> {
    let list = |holds| {
        let statuses = control.limits.iter().filter(|status| status.holds == holds);
        let conditions: Vec<&str> = statuses.map(|status| status.condition.as_str()).collect();
        (!conditions.is_empty()).then(|| conditions.join(" and "))
    };

    match list(Some(false)) {
        Some(conditions) => Some(format!("needs {conditions}")),
        None => list(None).map(|conditions| format!("needs {conditions}, which is unknown")),
    }
}

pub(super) fn is_on(state: &str) -> bool {
    Level::parse(state).is_some_and(Level::is_on)
}

fn is_off(state: &str) -> bool {
    Level::parse(state) == Some(Level::OFF)
}
