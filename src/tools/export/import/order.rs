//! Sorts the changes, and marks where they may be divided into transactions. It has no I/O.
//!
//! Boards act on each transaction, and an import can stop after any of them. A mixture of old and
//! new automations might switch on an output that neither version would. So the changes that belong
//! together are adjacent, and share a transaction if they fit into one:
//!
//! ```text
//!   | boiler: limit, rules | pump: rules || lamp: rules || data || data || deleted data
//!   '--- the pump follows the boiler ----'
//! ```
//!
//! Outputs are *linked* if a rule or limit of one reads the other, before or after the import.
//! Outputs that are not linked, even indirectly, cannot affect each other.

use std::collections::{BTreeMap, BTreeSet};

use solder_base::types::Bytes;
use solder_device_logic::{Combine, DeviceName, KeyPart, inputs_of};

use super::plan::Change;
use crate::export::kinds::KeyKind;
use crate::export::source::StoredKeys;

/// How a change relates to the previous one, from the worst place to start a new transaction to
/// the best.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Boundary {
    /// Both changes control the same output, and no order of them is safe.
    Inseparable,
    SameOutput,
    LinkedOutput,
    Independent,
}

/// The changes of one output, and the devices that its rules and its limit read.
#[derive(Default)]
struct OutputChanges {
    changes: Vec<Change>,
    old_inputs: BTreeSet<DeviceName>,
    new_inputs: BTreeSet<DeviceName>,
}

type Outputs = BTreeMap<DeviceName, OutputChanges>;

/// For each output, a set of other outputs.
type Graph = BTreeMap<DeviceName, BTreeSet<DeviceName>>;

/// `stored` holds all keys under `prefix`.
pub(super) fn sort(changes: Vec<Change>, prefix: &[u8], stored: &StoredKeys) -> Vec<Change> {
    let (mut data, control): (Vec<_>, Vec<_>) =
        changes.into_iter().partition(|change| change.kind == KeyKind::Data);
    let mut outputs = group_by_output(control, stored);

    let mut sorted = Vec::new();
    for group in linked_groups(&outputs) {
        let mut boundary = Boundary::Independent;
        for output in group {
            let mut changes = outputs.remove(&output).unwrap_or_default().changes;
            let is_separable = is_separable(&output, &changes, prefix, stored);
            let inner = if is_separable { Boundary::SameOutput } else { Boundary::Inseparable };

            changes.sort_by_key(step_within_output);
            for (index, change) in changes.into_iter().enumerate() {
                sorted
                    .push(Change { boundary: if index == 0 { boundary } else { inner }, ..change });
                boundary = Boundary::LinkedOutput;
            }
        }
    }

    // Deletions come last, so that an interrupted import cannot lose a renamed key.
    data.sort_by_key(|change| (change.new.is_none(), change.key.clone()));
    sorted.extend(data);
    sorted
}

/// Also includes the outputs whose keys do not change, because they can link other outputs.
fn group_by_output(changes: Vec<Change>, stored: &StoredKeys) -> Outputs {
    let inputs = |part: &KeyPart, value: &Bytes| inputs_of(part, &String::from_utf8_lossy(value));
    let changed: BTreeSet<Bytes> = changes.iter().map(|change| change.key.clone()).collect();

    let mut outputs = Outputs::new();
    for (key, stored) in stored {
        let KeyKind::Control(output, part) = KeyKind::of(key) else { continue };
        let entry = outputs.entry(output).or_default();
        entry.old_inputs.extend(inputs(&part, &stored.value));
        if !changed.contains(key) {
            entry.new_inputs.extend(inputs(&part, &stored.value));
        }
    }

    for change in changes {
        let KeyKind::Control(output, part) = &change.kind else { continue };
        let entry = outputs.entry(output.clone()).or_default();
        entry.new_inputs.extend(change.new.iter().flat_map(|value| inputs(part, value)));
        entry.changes.push(change);
    }
    outputs
}

/// Returns the groups of linked outputs. The order within a group matters if the group needs
/// several transactions: an output stops reading another before that one changes, and starts
/// reading it afterwards.
fn linked_groups(outputs: &Outputs) -> Vec<Vec<DeviceName>> {
    let mut links = Graph::new();
    let mut predecessors = Graph::new();
    let add = |graph: &mut Graph, from: &DeviceName, to: &DeviceName| {
        graph.entry(from.clone()).or_default().insert(to.clone());
    };

    for (output, entry) in outputs {
        let inputs = entry.old_inputs.union(&entry.new_inputs);
        for input in inputs.filter(|input| outputs.contains_key(input)) {
            add(&mut links, output, input);
            add(&mut links, input, output);
            if entry.new_inputs.contains(input) {
                add(&mut predecessors, output, input);
            } else {
                add(&mut predecessors, input, output);
            }
        }
    }

    let mut grouped = BTreeSet::new();
    let mut ordered = BTreeSet::new();
    let mut groups = Vec::new();
    for output in outputs.keys() {
        let mut group = Vec::new();
        for member in post_order(&links, output, &mut grouped) {
            group.extend(post_order(&predecessors, member, &mut ordered).into_iter().cloned());
        }
        groups.push(group);
    }
    groups
}

/// Returns the unvisited outputs that are reachable from `start`. Except in a cycle, each comes
/// after the outputs that it points to.
fn post_order<'a>(
    graph: &'a Graph,
    start: &'a DeviceName,
    visited: &mut BTreeSet<&'a DeviceName>,
) -> Vec<&'a DeviceName> {
    let mut order = Vec::new();
    let mut stack = vec![(start, false)];
    while let Some((output, is_expanded)) = stack.pop() {
        if is_expanded {
            order.push(output);
        } else if visited.insert(output) {
            stack.push((output, true));
            stack.extend(graph.get(output).into_iter().flatten().map(|next| (next, false)));
        }
    }
    order
}

/// The changes of one output, in their order.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Step {
    TightenLimit,
    SetCombine,
    DeleteRule,
    WriteRule,
    WeakenLimit,
}

fn step_within_output(change: &Change) -> Step {
    match change.kind {
        _ if change.tightens_limit() => Step::TightenLimit,
        KeyKind::Control(_, KeyPart::Limit) => Step::WeakenLimit,
        KeyKind::Control(_, KeyPart::Combine) => Step::SetCombine,
        _ if change.new.is_none() => Step::DeleteRule,
        _ => Step::WriteRule,
    }
}

/// Whether the order of `Step` is safe for an output. It is not safe in these cases:
///
/// - Its rules combine with `all`, so that some of them may switch on what all of them would not.
/// - Its old rules or its old limit would apply under a new mode.
/// - Its limit gains one condition and loses another, so neither version guards all rules.
fn is_separable(
    output: &DeviceName,
    changes: &[Change],
    prefix: &[u8],
    stored: &StoredKeys,
) -> bool {
    // The mode is unknown if it is outside the prefix.
    let key = output.key(&KeyPart::Combine);
    if !key.starts_with(prefix) {
        return false;
    }

    let mode_change = changes.iter().find(|change| change.key == key);
    let mode = match mode_change {
        Some(change) => change.new.as_ref(),
        None => stored.get(&key).map(|stored| &stored.value),
    };
    let mode = mode.map(|mode| Combine::parse(&String::from_utf8_lossy(mode)));
    let needs_all_rules = matches!(mode, Some(Ok(Combine::All) | Err(_)));

    let changes_mode = mode_change.is_some()
        || (mode.is_none() && may_change_implied_mode(output, changes, stored));
    let edits_keys = changes.iter().any(|change| change.old.is_some());
    let replaces_limit =
        changes.iter().any(|change| change.tightens_limit() && change.weakens_limit());
    !(needs_all_rules || replaces_limit || (changes_mode && edits_keys))
}

/// Without a key `combine`, an output's wires and schedule have `any` only while it has a named
/// rule.
fn may_change_implied_mode(output: &DeviceName, changes: &[Change], stored: &StoredKeys) -> bool {
    let adds_or_deletes_rule = changes.iter().any(|change| {
        matches!(change.kind, KeyKind::Control(_, KeyPart::Rule(_)))
            && change.old.is_some() != change.new.is_some()
    });

    let start = output.key(&KeyPart::State);
    let nearby = stored.range(start.clone()..).take_while(|(key, _)| key.starts_with(&start));
    let keys = nearby.map(|(key, _)| key).chain(changes.iter().map(|change| &change.key));
    let has_unnamed_rules =
        keys.filter_map(|key| DeviceName::from_key(key)).any(|(device, part)| {
            device == *output && matches!(part, KeyPart::Wire(_) | KeyPart::Schedule)
        });
    adds_or_deletes_rule && has_unnamed_rules
}
