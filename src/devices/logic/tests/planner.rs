//! Edits of rules and limits, and their transactions.

use solder_base::types::{LeaseId, Revision, TxnOp};

use super::{device, house};
use crate::{Edit, EditError, KeyPart, OutputKey, Overview, Plan, WiringError};

const NEVER: &str = "while house/door on while house/door off";

/// Stores a key of `house/pump`, and returns it as a client would read it.
fn store(overview: &mut Overview, part: KeyPart, value: Option<&str>) -> OutputKey {
    let value = value.map(str::to_owned);
    overview.devices.get_mut("house/pump").unwrap().set_key(&part, value.clone());

    let mod_revision = Revision(value.is_some().into());
    OutputKey { output: device("house/pump"), part, value, mod_revision, lease: LeaseId::NONE }
}

fn rule() -> KeyPart {
    KeyPart::Rule("r".into())
}

fn plan(part: KeyPart, stored: Option<&str>, value: &str) -> Result<Plan, EditError> {
    let mut overview = house();
    let key = store(&mut overview, part, stored);
    overview.plan(&key, Edit::Put(value))
}

fn is_suspect(result: Result<Plan, EditError>) -> bool {
    matches!(result, Err(EditError::Suspect { .. }))
}

#[test]
fn rejects_every_form_of_a_new_suspect() {
    let wire = |input| KeyPart::Wire(device(input));
    for (part, value) in [
        (rule(), NEVER),
        (KeyPart::Limit, NEVER),
        (KeyPart::Schedule, "1 to 2; 5 to 6 while 3 to 4"),
        (wire("house/door"), "follow while house/door off"),
        (wire("house/door"), "toggle while 1 to 2 while 3 to 4"),
        (wire("house/target"), "above 4 until 3"),
    ] {
        assert!(is_suspect(plan(part, None, value)), "{value}");
    }
}

#[test]
fn a_stored_suspect_can_be_edited_without_making_it_worse() {
    let paused = format!("paused {NEVER}");
    let longer = format!("{NEVER} while house/gone on while 1 to 2");
    let vague = "while house/roof above house/temp + 5 until 2";
    for (part, stored, value) in [
        (rule(), NEVER, paused.as_str()),
        (rule(), &paused, NEVER),
        (KeyPart::Limit, &longer, &format!("{NEVER} while house/gone on")),
        (KeyPart::Limit, vague, &format!("{vague} while house/door off")),
        (KeyPart::Schedule, "1 to 2; 3 to 4 while 3 to 5", "1 to 2 while 3 to 5"),
    ] {
        assert!(plan(part, Some(stored), value).expect(value).suspicion.is_some(), "{value}");
    }

    assert!(is_suspect(plan(rule(), Some(NEVER), &format!("{NEVER} while 1 to 2 while 3 to 4"))));
}

#[test]
fn a_rule_may_be_on_only_while_its_sensor_is_unknown() {
    let alarm = format!("on if-unknown on {NEVER}");
    assert!(plan(rule(), None, &alarm).unwrap().suspicion.is_some());
    assert_eq!(house().suspicion(&rule(), &alarm), None);

    assert!(is_suspect(plan(rule(), None, "on if-unknown on while 1 to 2 while 3 to 4")));
}

#[test]
fn an_edit_fails_if_the_mode_changes_before_its_commit() {
    let txn = plan(rule(), None, "while house/door on").unwrap().txn();

    let guarded: Vec<&[u8]> = txn.compare.iter().map(|compare| &*compare.range.key).collect();
    assert_eq!(guarded, [&b"devices/house/pump/rule/r"[..], b"devices/house/pump/combine"]);
}

#[test]
fn repeating_a_limit_writes_only_to_drop_its_lease() {
    let mut overview = house();
    let value = "while house/door off";
    let mut key = store(&mut overview, KeyPart::Limit, Some(value));
    assert!(!overview.plan(&key, Edit::Put(value)).unwrap().is_change());

    key.lease = LeaseId(7);
    let txn = overview.plan(&key, Edit::Put(value)).unwrap().txn();
    assert!(
        matches!(&txn.success[..], [TxnOp::Put(put)] if put.lease.is_none() && !put.ignore_lease)
    );
}

#[test]
fn a_wire_to_a_momentary_output_has_no_if_unknown() {
    let mut overview = house();
    let key = store(&mut overview, KeyPart::Wire(device("house/door")), None);
    let key = OutputKey { output: device("house/bell"), ..key };

    let error = overview.plan(&key, Edit::Put("follow if-unknown off")).unwrap_err();
    assert_eq!(error, WiringError::MomentaryWithIfUnknown(key.output).into());
}

/// Plans a follow wire from `house/door` to the pump, which has these keys.
fn plan_wire(keys: &[(KeyPart, &str)]) -> Result<Plan, EditError> {
    let mut overview = house();
    for (part, value) in keys {
        store(&mut overview, part.clone(), Some(value));
    }

    let part = KeyPart::Wire(device("house/door"));
    let stored = keys.iter().find(|(stored, _)| *stored == part).map(|(_, value)| *value);
    let key = store(&mut overview, part, stored);
    overview.plan(&key, Edit::Put("follow if-unknown off"))
}

#[test]
fn a_new_wire_combines_with_any_or_is_rejected() {
    let same = |value| (KeyPart::Wire(device("house/door")), value);
    let other = |value| (KeyPart::Wire(device("house/bell")), value);
    let schedule = || (KeyPart::Schedule, "01:00 to 02:00");
    let all = || (KeyPart::Combine, "all");

    // `None` means that the wire is rejected.
    for (keys, stores_any) in [
        (vec![], Some(false)),
        (vec![other("toggle")], Some(false)),
        (vec![other("follow")], Some(true)),
        (vec![other("paused follow")], Some(true)),
        (vec![other("follow"), same("toggle")], Some(true)),
        (vec![all()], Some(true)),
        (vec![other("follow"), same("follow")], Some(false)),
        (vec![all(), same("hold 2m")], Some(false)),
        (vec![all(), other("follow")], None),
        (vec![schedule(), other("follow")], None),
    ] {
        assert_eq!(plan_wire(&keys).ok().map(|plan| plan.stores_any), stores_any, "{keys:?}");
    }
}

#[test]
fn a_first_wire_fails_if_another_is_added_before_its_commit() {
    let txn = plan_wire(&[]).unwrap().txn();

    assert!(txn.compare.iter().any(|compare| &*compare.range.key == b"devices/house/pump/wire/"));
}
