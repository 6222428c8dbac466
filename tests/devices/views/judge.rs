//! Compares the views with each other and with the model.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use super::view::{Scope, View};

/// What the views agree on, or an account of what each says of the devices on which they do not.
pub(crate) fn judge(
    expected: &BTreeMap<String, Vec<String>>,
    views: &[View],
) -> Result<BTreeMap<String, String>, String> {
    let (mut truth, mut account) = (BTreeMap::new(), String::new());
    for view in views {
        if let Err(error) = &view.says {
            writeln!(account, "{} does not answer: {error}", view.name).expect("memory");
        }
    }
    let unknown = views.iter().filter_map(|view| view.says.as_ref().ok()).flat_map(BTreeMap::keys);
    let names: BTreeSet<&String> = expected.keys().chain(unknown).collect();
    for name in names {
        let mut says: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        for view in views {
            let Ok(table) = &view.says else { continue };
            let is_wire = name.contains(" from ");
            match table.get(name) {
                Some(state) => says.entry(state).or_default().push(&view.name),
                None if view.scope == Scope::Part || is_wire && view.scope != Scope::Whole => {}
                None => says.entry("missing").or_default().push(&view.name),
            }
        }
        let possible = expected.get(name).cloned().unwrap_or_default();
        match says.keys().next() {
            Some(state) if says.len() == 1 && possible.iter().any(|one| one == state) => {
                truth.insert(name.clone(), (*state).to_owned());
            }
            None => {}
            _ if possible.is_empty() && says.keys().all(|state| *state == "missing") => {}
            _ => {
                let must = if possible.is_empty() {
                    "not be there".to_owned()
                } else {
                    format!("be {}", possible.join(" or "))
                };
                writeln!(account, "{name} must {must}").expect("memory");
                for (state, views) in says {
                    writeln!(account, "    {state}: {}", views.join(", ")).expect("memory");
                }
            }
        }
    }
    if account.is_empty() { Ok(truth) } else { Err(account) }
}

#[test]
fn a_view_that_differs_is_named() {
    let table = |state: &str| Ok(BTreeMap::from([("m0/lamp".to_owned(), state.to_owned())]));
    let view = |name: &str, says| View { name: name.to_owned(), scope: Scope::Devices, says };
    let expected = |states: &[&str]| {
        BTreeMap::from([(
            "m0/lamp".to_owned(),
            states.iter().map(|state| (*state).to_owned()).collect(),
        )])
    };
    let [on, off] = ["on", "off"].map(|state| view(state, table(state)));
    let both = [on.clone(), off.clone()];
    assert_eq!(judge(&expected(&["on", "off"]), &both[..1]), table("on"));
    for (expected, views, words) in [
        (expected(&["on", "off"]), &both[..], "    off: off\n    on: on\n"),
        (expected(&["on"]), &[off][..], "m0/lamp must be on\n"),
        (BTreeMap::new(), &[on.clone()][..], "m0/lamp must not be there\n"),
        (expected(&["on"]), &[on, view("empty", Ok(BTreeMap::new()))][..], "missing: empty"),
        (
            BTreeMap::new(),
            &[view("dead", Err("refused".to_owned()))][..],
            "dead does not answer: refused",
        ),
    ] {
        let account = judge(&expected, views).expect_err("they differ");
        assert!(account.contains(words), "{account}");
    }
}
