//! The check of the random device test. A *view* is what one interface shows, such as `gpio list`
//! or MQTT. All views must show the same state for each entry, and the test's model must allow that
//! state.
//!
//! An *entry* is a device, such as `m0/lamp`, or a rule by which a button switches a lamp.

use std::collections::{BTreeMap, BTreeSet};

use super::view::{States, View};

/// The states that the model allows for each device and wire.
pub(super) type AllowedStates = BTreeMap<String, Vec<String>>;

/// Stands for the state of an entry that a view should have, but does not.
const MISSING: &str = "missing";

/// Returns the states on which all views agree. If they disagree, or agree on a state that is not
/// allowed, the error lists the differences:
///
/// ```text
/// m0/lamp must be on
///     off: the broker
///     on: GET /devices at m0, the keys at m0
/// ```
pub(super) fn compare(allowed: &AllowedStates, views: &[View]) -> Result<States, String> {
    let mut differences = String::new();
    let mut entries: BTreeSet<&String> = allowed.keys().collect();
    for view in views {
        match &view.states {
            Ok(states) => entries.extend(states.keys()),
            Err(error) => differences += &format!("cannot read {}: {error}\n", view.name),
        }
    }

    let mut agreed = States::new();
    for entry in entries {
        let allowed = allowed.get(entry).map_or(&[][..], Vec::as_slice);
        let shown = views_by_state(entry, views);
        let states: Vec<&String> = shown.keys().collect();
        match states[..] {
            // No readable view has the entry, and none needs to have it.
            [] => {}
            [state] if allowed.contains(state) => {
                agreed.insert(entry.clone(), state.clone());
            }
            // The model has no such entry, and the views agree that it is missing.
            [state] if allowed.is_empty() && state == MISSING => {}
            _ => differences += &describe_difference(entry, allowed, &shown),
        }
    }

    if differences.is_empty() { Ok(agreed) } else { Err(differences) }
}

/// Groups the names of the views by the state that they show for one entry.
fn views_by_state<'a>(entry: &str, views: &'a [View]) -> BTreeMap<String, Vec<&'a str>> {
    let mut groups: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    for view in views {
        let Ok(states) = &view.states else { continue };
        let state = match states.get(entry) {
            Some(state) => state,
            None if view.must_have(entry) => MISSING,
            None => continue,
        };
        groups.entry(state.to_owned()).or_default().push(&view.name);
    }
    groups
}

fn describe_difference(
    entry: &str,
    allowed: &[String],
    shown: &BTreeMap<String, Vec<&str>>,
) -> String {
    let mut text = if allowed.is_empty() {
        format!("{entry} must not exist\n")
    } else {
        format!("{entry} must be {}\n", allowed.join(" or "))
    };
    for (state, views) in shown {
        text += &format!("    {state}: {}\n", views.join(", "));
    }
    text
}

mod tests {
    use std::io;

    use test_support::assert_contains;

    use super::super::view::Scope;
    use super::*;

    fn lamp(state: &str) -> States {
        States::from([("m0/lamp".to_owned(), state.to_owned())])
    }

    fn view(name: &str, states: States) -> View {
        View::new(name, Scope::Devices, Ok(states))
    }

    fn lamp_may_be(states: &[&str]) -> AllowedStates {
        let states = states.iter().map(|state| state.to_string()).collect();
        AllowedStates::from([("m0/lamp".to_owned(), states)])
    }

    #[test]
    fn accepts_any_allowed_state() {
        let result = compare(&lamp_may_be(&["on", "off"]), &[view("a", lamp("on"))]);
        assert_eq!(result, Ok(lamp("on")));
    }

    #[test]
    fn rejects_views_that_disagree() {
        let views = [view("a", lamp("on")), view("b", lamp("off"))];
        let differences = compare(&lamp_may_be(&["on", "off"]), &views).unwrap_err();
        assert_contains(&differences, "    off: b\n    on: a\n");
    }

    #[test]
    fn rejects_a_state_that_is_not_allowed() {
        let differences = compare(&lamp_may_be(&["on"]), &[view("a", lamp("off"))]).unwrap_err();
        assert_contains(&differences, "m0/lamp must be on\n");
    }

    #[test]
    fn rejects_an_unknown_device() {
        let differences = compare(&AllowedStates::new(), &[view("a", lamp("on"))]).unwrap_err();
        assert_contains(&differences, "m0/lamp must not exist\n");
    }

    #[test]
    fn rejects_a_view_that_lacks_a_device() {
        let views = [view("a", lamp("on")), view("b", States::new())];
        assert_contains(&compare(&lamp_may_be(&["on"]), &views).unwrap_err(), "missing: b");
    }

    #[test]
    fn rejects_a_view_that_cannot_be_read() {
        let views = [View::new("a", Scope::Devices, Err(io::Error::other("timeout")))];
        let differences = compare(&AllowedStates::new(), &views).unwrap_err();
        assert_contains(&differences, "cannot read a: timeout");
    }
}
