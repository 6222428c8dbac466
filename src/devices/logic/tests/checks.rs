//! The checks of new rules, and the problems of stored rules.

use serde_json::json;
use solder_base::types::{KeyRev, LeaseId};

use super::device;
use crate::rule::RULES_MAX;
use crate::{
    Automation, Blocked, BrokenAutomation, ControlProblem, DeviceRegistry, KeyPart, KeyRow,
    Overview, WiringError,
};

/// Two offline boards, `new` and `old`. Each has the outputs `a`, `b` and `c`, the input `door` and
/// the sensor `temp`.
fn cluster(keys: &[(&str, &str)]) -> DeviceRegistry {
    let output = json!({"direction": "output", "line": "GPIO17"});
    let input = json!({"direction": "input", "line": "GPIO5"});
    let sensor = json!({"kind": "sensor", "line": "/temp"});
    let devices = json!({"a": output, "b": output, "c": output, "door": input, "temp": sensor});

    let mut registry = DeviceRegistry::new(None);
    for board in ["new", "old"] {
        let list = json!({"devices": devices});
        registry.apply(&row(board, &list.to_string()));
    }
    for (key, value) in keys {
        registry.apply(&row(key, value));
    }
    registry
}

fn row(key: &str, value: &str) -> KeyRow {
    KeyRow {
        rev: KeyRev::default(),
        key: format!("devices/{key}").into_bytes().into(),
        value: value.as_bytes().to_vec().into(),
        lease: LeaseId::NONE,
        tombstone: false,
    }
}

fn check(overview: &Overview, source: &str, output: &str, rule: &str) -> Result<(), WiringError> {
    let part = KeyPart::from_automation_id(source);
    overview.check_automation(&device(output), &part, &Automation::parse(&part, rule).unwrap())
}

fn problems(registry: &DeviceRegistry) -> Vec<ControlProblem> {
    registry.control_problems().into_iter().map(|(_, problem)| problem).collect()
}

#[test]
fn rejects_cycles_of_wires() {
    let wires = [("new/b/wire/new/a", "follow"), ("new/c/wire/new/b", "paused toggle")];
    let overview = cluster(&wires).overview();

    let cycle = ["new/a", "new/b", "new/c", "new/a"].map(device).into();
    assert_eq!(check(&overview, "new/c", "new/a", "follow"), Err(WiringError::Cycle(cycle)));
    assert!(matches!(check(&overview, "new/a", "new/a", "paused"), Err(WiringError::Cycle(_))));

    assert_eq!(check(&overview, "new/a", "new/c", "follow"), Ok(()));
}

#[test]
fn a_broken_rule_can_be_paused() {
    let wires = [("new/a/wire/new/a", "follow"), ("gone/a/wire/new/door", "toggle")];
    let overview = cluster(&wires).overview();

    assert_eq!(check(&overview, "new/a", "new/a", "paused follow"), Ok(()));
    assert_eq!(check(&overview, "new/door", "gone/a", "paused toggle"), Ok(()));
}

#[test]
fn reports_keys_that_cannot_work() {
    for (key, value, expected) in [
        ("new/a/wire/new/gone", "toggle", "an automation needs new/gone, which does not exist"),
        ("new/a/wire/gone/door", "follow", "the board gone does not exist"),
        ("new/a/wire/new/temp", "follow", "cannot be wired"),
        ("new/a/wire/new/b", "toggle on long-press", "no short, long or double presses"),
        ("new/a/wire/new/a", "follow", "cycle (loop): new/a -> new/a"),
        ("new/a/schedule", "sunset to 23:00", "needs its location"),
        ("new/door/schedule", "1 to 2", "not an output"),
        ("new/gone/schedule", "paused 1 to 2", "this output, which does not exist"),
        ("new/a/combine", "most", "`all` applies"),
        ("new/a/limit", "", "its limit is invalid"),
        ("new/a/limit", "new/gone off", "its limit needs new/gone"),
        ("new/a/limit", "new/a off", "its own condition"),
        ("new/a/limit", "new/door below 5", "not a sensor"),
        ("new/a/limit", "new/temp on", "is a sensor"),
        ("new/a/limit", "sunset to sunrise", "needs its location"),
    ] {
        let problems = problems(&cluster(&[(key, value)]));
        assert_eq!(problems.len(), 1, "{key} {value}");
        assert!(problems[0].to_string().contains(expected), "{key} {value}: {}", problems[0]);
    }
}

#[test]
fn offline_boards_and_paused_rules_are_not_problems() {
    let registry = cluster(&[
        ("unlisted", "{}"),
        ("new/a/limit", "old/door off; unlisted/temp below 5"),
        ("new/a/wire/new/gone", "paused follow"),
    ]);
    assert_eq!(problems(&registry), []);
}

#[test]
fn a_leased_limit_is_broken_until_it_is_stored_without_a_lease() {
    let mut registry = cluster(&[]);
    let limit = row("new/a/limit", "new/door off");

    registry.apply(&KeyRow { lease: LeaseId(7), ..limit.clone() });
    assert_eq!(problems(&registry), [ControlProblem::LimitBroken(BrokenAutomation::Leased)]);

    registry.apply(&limit);
    assert_eq!(problems(&registry), []);
}

#[test]
fn lists_the_keys_of_removed_outputs() {
    let overview = cluster(&[("new/gone/limit", "1 to 2"), ("new/a/limit", "3 to 4")]).overview();
    let expected = json!([{"output": "new/gone", "source": "limit", "value": "1 to 2"}]);
    assert_eq!(json!(overview.orphans), expected);
}

#[test]
fn a_threshold_and_another_rule_need_a_combine_mode() {
    let mut registry = cluster(&[
        ("new/a/wire/new/temp", "below 1 until 2"),
        ("new/a/wire/new/door", "toggle"),
        ("new/a/schedule", "paused 1 to 2"),
    ]);
    assert_eq!(problems(&registry), []);

    registry.apply(&row("new/a/schedule", "1 to 2"));
    assert_eq!(problems(&registry), [ControlProblem::Uncombined]);

    registry.apply(&row("new/a/combine", "latest"));
    assert_eq!(problems(&registry), []);
}

#[test]
fn problems_from_a_report_count_only_while_it_is_current() {
    let control = json!({
        "rows": [{"priority": "rules", "level": "on"}],
        "limits": [{"condition": "old/door off"}],
        "blocked": "a-future-reason",
    });
    let report =
        json!({"state": "off", "direction": "output", "line": "GPIO17", "control": control});
    let mut registry = cluster(&[("new/a/info", &report.to_string())]);

    let unknown = ControlProblem::LimitUnknown("old/door off".into());
    assert_eq!(problems(&registry), [unknown, ControlProblem::Blocked(Blocked::Other)]);

    registry.set_cut_off(true);
    assert_eq!(problems(&registry), []);
}

#[test]
fn an_unknown_limit_is_a_problem_for_a_momentary_output_with_rules() {
    let control =
        json!({"rows": [{"priority": "rules"}], "limits": [{"condition": "old/door off"}]});
    let report = json!({
        "state": "off",
        "direction": "output",
        "line": "GPIO17",
        "momentary": true,
        "control": control,
    });

    let registry = cluster(&[("new/a/info", &report.to_string())]);
    assert_eq!(problems(&registry), [ControlProblem::LimitUnknown("old/door off".into())]);
}

#[test]
fn an_output_with_too_many_rules_can_still_edit_them() {
    let keys: Vec<String> = (0..=RULES_MAX).map(|number| format!("new/a/rule/r{number}")).collect();
    let rules: Vec<_> = keys.iter().map(|key| (key.as_str(), "on while new/door on")).collect();
    let overview = cluster(&rules).overview();

    let store = |source| check(&overview, source, "new/a", "on while new/door off");
    assert_eq!(store("rule r0"), Ok(()));
    assert_eq!(store("rule other"), Err(WiringError::TooManyRules(device("new/a"))));
}
