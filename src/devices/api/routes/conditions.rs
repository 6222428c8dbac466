//! Builds a [`DeviceStatus`]. [`DeviceRegistry`] finds each [`ControlProblem`] of an output, and
//! this module gives the problem its code and its fix.

use solder_api::codec::text::shell_word;
use solder_client::rpc::{Condition, conditions};
use solder_device_logic::{
    Blocked, BrokenAutomation, Control, ControlProblem, DeviceName, DeviceRegistry, DeviceState,
    KeyPart, Level, Limit, Priority, RuleCondition, WiringError,
};
use solder_engine::remedy::{self, Card, Responders};

use super::alert_switches::{StateLookup, alert_condition, held_off_condition};
use crate::api::status::{DeviceStatus, with_readings};

/// The conditions include the readings of those devices for which `shows_reading` is true.
pub fn device_status(
    name: &DeviceName,
    registry: &DeviceRegistry,
    shows_reading: &dyn Fn(&DeviceName) -> bool,
) -> DeviceStatus {
    let state = registry.state(name);
    let state_of = |input: &DeviceName| registry.state(input).filter(|_| shows_reading(input));

    let mut found =
        Vec::from_iter(state.as_ref().and_then(|state| alert_condition(name, state, &state_of)));
    for problem in registry.control_problems_of(name) {
        found.push(problem_condition(name, &problem, state.as_ref()));
    }
    found.extend(state.as_ref().and_then(|state| override_condition(name, state, &state_of)));
    for condition in &mut found {
        condition.subject = name.to_string();
    }

    DeviceStatus { board: name.board.clone(), name: name.name.clone(), state, conditions: found }
}

fn problem_condition(
    name: &DeviceName,
    problem: &ControlProblem,
    state: Option<&DeviceState>,
) -> Condition {
    let output = shell_word(&name.to_string());
    let details = problem.to_string();

    match problem {
        ControlProblem::LimitBroken(_) | ControlProblem::Blocked(Blocked::UnreadableLimit) => {
            let limit = state.and_then(|state| state.limit.as_deref());
            let repair = limit_repair(&output, problem, limit);
            let fix = format!("{repair}. Until then, the output stays off");
            conditions::LIMIT_BROKEN.with(details, fix)
        }
        ControlProblem::LimitUnknown(_) => {
            let fix = format!(
                "check the device or the clock that the condition needs. See `solder gpio why \
                 {output}`"
            );
            conditions::LIMIT_UNKNOWN.with(details, fix)
        }
        ControlProblem::Broken(broken) => {
            conditions::AUTOMATION_BROKEN.with(details, broken_fix(&output, broken))
        }
        ControlProblem::RuleBroken(rule, broken) => {
            conditions::AUTOMATION_BROKEN.with(details, rule_fix(&output, rule, broken))
        }
        ControlProblem::Suspect(part, suspicion) => {
            let command = match part {
                KeyPart::Rule(rule) => format!("solder gpio rule {output} {}", shell_word(rule)),
                KeyPart::Limit => format!("solder gpio limit {output}"),
                _ => "solder gpio automations".to_owned(),
            };
            let fix = format!("{}. See `{command}`", suspicion.advice(part));
            conditions::RULE_SUSPECT.with(details, fix)
        }
        ControlProblem::Blocked(blocked) => {
            conditions::OUTPUT_BLOCKED.with(details, blocked_fix(&output, *blocked))
        }
        ControlProblem::Uncombined => {
            let fix = format!(
                "remove them (see `solder gpio automations`), and add rules with `solder gpio rule \
                 {output} NAME --while CONDITION`. For a safety cutoff, first add `solder gpio \
                 limit {output} --while CONDITION`"
            );
            conditions::RULES_NOT_COMBINED.with(details, fix)
        }
    }
}

/// The advice must keep the limit's working conditions, because they protect the output.
fn limit_repair(output: &str, problem: &ControlProblem, limit: Option<&str>) -> String {
    use BrokenAutomation::{MissingBoard, MissingInput, Miswired};

    let condition = match problem {
        ControlProblem::LimitBroken(MissingInput(input) | MissingBoard(input)) => {
            limit.and_then(|limit| quoted_condition_on(input, limit))
        }
        ControlProblem::LimitBroken(Miswired(WiringError::OutlivesSender(switch))) => {
            return format!(
                "on {}, run `sudo solder gpio edit {}` with `--availability TOPIC` or `--max-age \
                 DURATION`",
                switch.board,
                shell_word(&switch.name)
            );
        }
        ControlProblem::LimitBroken(Miswired(error))
            if !matches!(error, WiringError::OtherUnit { .. }) =>
        {
            None
        }
        _ => {
            return format!(
                "write the limit again with `solder gpio limit {output} --replace`, and a --while \
                 for each of its conditions"
            );
        }
    };
    let removal = format!(
        "remove only that condition with `solder gpio limit {output} --remove --while {}`",
        condition.as_deref().unwrap_or("CONDITION")
    );
    match problem {
        ControlProblem::LimitBroken(MissingBoard(input)) => rejoin_fix(&input.board, &removal),
        _ => format!("restore what the limit needs, or {removal}"),
    }
}

/// After a restore, rules and limits work again as soon as their boards have joined.
fn rejoin_fix(board: &str, removal: &str) -> String {
    let rejoin = remedy::choose(Card::Unknown, None, Responders::Quorum("a member"));
    format!("let {board} join again: {rejoin}. If {board} will never return, {removal}")
}

fn quoted_condition_on(device: &DeviceName, limit: &str) -> Option<String> {
    let limit = Limit::parse(limit).ok()?;
    let condition = limit.conditions.iter().find(|condition| condition.reads(device))?;
    Some(shell_word(&condition.to_string()))
}

fn rule_fix(output: &str, rule: &str, broken: &BrokenAutomation) -> String {
    use BrokenAutomation::{
        MissingBoard, MissingInput, MissingOutput, MissingOutputBoard, Miswired,
    };

    let command = format!("solder gpio rule {output} {}", shell_word(rule));
    let removal = format!("remove the rule with `{command} --remove`");
    let repair = match broken {
        MissingOutput | MissingInput(_) => "add the device again".to_owned(),
        MissingOutputBoard(board) | MissingBoard(DeviceName { board, .. }) => {
            return rejoin_fix(board, &removal);
        }
        Miswired(WiringError::NoLocation { board }) => format!("set `location` on {board}"),
        Miswired(WiringError::NotAnOutput(_)) => "make the device an output".to_owned(),
        _ => format!("write the rule again with `{command} --while CONDITION`"),
    };
    format!("{repair}, or {removal}")
}

fn broken_fix(output: &str, broken: &BrokenAutomation) -> String {
    let repair = match broken {
        BrokenAutomation::InvalidCombine(_) => {
            &format!("remove the mode with `solder gpio automations remove combine {output}`")
        }
        BrokenAutomation::MissingOutput | BrokenAutomation::MissingInput(_) => {
            "add the device again, or remove the automation"
        }
        BrokenAutomation::MissingOutputBoard(board)
        | BrokenAutomation::MissingBoard(DeviceName { board, .. }) => {
            &rejoin_fix(board, "remove the automation")
        }
        BrokenAutomation::Invalid(_) | BrokenAutomation::Leased | BrokenAutomation::Miswired(_) => {
            "correct the automation, or remove it"
        }
    };
    format!("{repair}. See `solder gpio automations`")
}

/// Returns the fix for an output that needs a person before it can come on. `CatchUp` means that
/// its settings keep it off after a restart, an outage or a failed input.
fn blocked_fix(output: &str, blocked: Blocked) -> String {
    let resume = format!("if it is safe to switch on, run `solder gpio set {output} auto`");
    let setting = match blocked {
        Blocked::CatchUp => "`restore = \"rules\"` (or `rest`, with `longest-on`)",
        Blocked::Interlock => "`restore = \"rules\"`",
        Blocked::LongestOn => {
            return format!(
                "{resume}. To let a pump or a heater run again automatically, set `rest` with \
                 `longest-on` in the board's config file. A motor needs a limit with its end switch"
            );
        }
        Blocked::RestartLoop => {
            return format!(
                "check the board's power supply and its log: `journalctl -u solder`. The output \
                 resumes once the board is stable, or after `solder gpio set {output} auto`"
            );
        }
        Blocked::Rewind => {
            return format!("check its rules with `solder gpio why {output}`, and {resume}");
        }
        Blocked::UnreadableLimit | Blocked::Other => return resume,
    };
    format!("{resume}. To let it resume automatically, set {setting} in the board's config file")
}

/// Reports a [`Priority::Override`] that the owner should know about.
fn override_condition(
    name: &DeviceName,
    state: &DeviceState,
    state_of: StateLookup<'_>,
) -> Option<Condition> {
    if state.alert {
        return held_off_condition(name, state, state_of);
    }
    kept_on_condition(name, state, state_of)
        .or_else(|| kept_off_condition(name, state.control.as_ref()?))
}

/// Reports an output that `keep` holds above off, although a rule should regulate it by a value.
fn kept_on_condition(
    name: &DeviceName,
    state: &DeviceState,
    state_of: StateLookup<'_>,
) -> Option<Condition> {
    let manual = state.control.as_ref()?.row(Priority::Override)?;
    let level = Level::parse(&manual.level)?;
    if !manual.keep || !level.is_on() {
        return None;
    }

    let conditions = state.active_rules().flat_map(|(_, rule)| rule.conditions);
    let comparisons: Vec<RuleCondition> =
        conditions.filter(|condition| condition.comparison().is_some()).collect();
    if comparisons.is_empty() {
        return None;
    }

    let held = if level == Level::ON { "on".to_owned() } else { format!("at {level}") };
    let details = format!("a command keeps it {held} {}, whatever its rules measure", manual.end());
    let details = with_readings(details, &comparisons, state_of);
    Some(conditions::THERMOSTAT_OVERRIDDEN.with(details, follow_rules_fix(name)))
}

/// Reports an output that a command keeps off while its rules want it on.
fn kept_off_condition(name: &DeviceName, control: &Control) -> Option<Condition> {
    if control.decided_by != Priority::Override {
        return None;
    }

    let manual = control.row(Priority::Override)?;
    let manual_level = Level::parse(&manual.level)?;
    let rules_level = Level::parse(&control.row(Priority::Rules)?.level)?;
    if manual_level.is_on() || !rules_level.is_on() {
        return None;
    }

    let details = format!("its rules want it on, but a command keeps it off {}", manual.end());
    Some(conditions::OUTPUT_OVERRIDDEN.with(details.trim_end(), follow_rules_fix(name)))
}

fn follow_rules_fix(name: &DeviceName) -> String {
    format!("to follow the rules now, run `solder gpio set {} auto`", shell_word(&name.to_string()))
}
