//! Finds the rules of an output that an older version would ignore.
//!
//! The guard file lists them, because a downgrade must be checked without a login, and while the
//! server has the store locked.

use std::collections::BTreeSet;

use super::GuardFile;
use crate::controller::device::Devices;
use crate::controller::interface::BoardView;
use crate::controller::saved::NewerRules;
use crate::{
    Automation, BoardList, Combine, DeviceName, DeviceState, Feature, Gate, KeyPart, KeyRow, Limit,
    Report,
};

/// The `BoardList::PROTOCOL` of 0.2.0, the oldest version that can open this version's data.
const OLDEST_PROTOCOL: u64 = 2;

const V0_3_PROTOCOL: u64 = 4;

/// Returns the rules that version 0.2.0 would ignore. `rows` are the keys of one output.
pub fn newer_rules<'a>(
    rows: impl IntoIterator<Item = &'a KeyRow>,
    outputs: &BTreeSet<DeviceName>,
) -> NewerRules {
    rules_beyond(OLDEST_PROTOCOL, rows, outputs)
}

/// Returns the rules that version 0.3.0 would ignore, and a limit that it could not read.
pub fn v0_4_rules<'a>(rows: impl Iterator<Item = &'a KeyRow> + Clone) -> NewerRules {
    let mut rules = rules_beyond(V0_3_PROTOCOL, rows.clone(), &BTreeSet::new());
    if is_held_off_by_pause(rows) {
        rules.insert("a paused rule under `combine all`, which must be resumed".to_owned());
    }
    rules
}

/// Version 0.3.0 skips a paused rule under `all`, so the other rules would switch the output on.
fn is_held_off_by_pause<'a>(rows: impl Iterator<Item = &'a KeyRow>) -> bool {
    let mut state = DeviceState::default();
    for row in rows {
        if let Some((_, part)) = DeviceName::from_key(&row.key) {
            state.set_key(&part, Some(String::from_utf8_lossy(&row.value).into_owned()));
        }
    }
    if state.mode() != Combine::All {
        return false;
    }

    let automations =
        state.automation_keys().flat_map(|(part, text)| Automation::parse(&part, text));
    let pauses: Vec<bool> =
        automations.filter(|it| !it.is_button()).map(|it| it.is_paused).collect();
    pauses.contains(&true) && pauses.contains(&false)
}

fn rules_beyond<'a>(
    protocol: u64,
    rows: impl IntoIterator<Item = &'a KeyRow>,
    outputs: &BTreeSet<DeviceName>,
) -> NewerRules {
    let mut rules = NewerRules::new();
    for row in rows {
        let Some((_, part)) = DeviceName::from_key(&row.key) else { continue };
        let description = match &part {
            KeyPart::Rule(name) => format!("its rule {name}"),
            KeyPart::Limit => "a condition of its limit".to_owned(),
            KeyPart::Combine => "`gpio combine`".to_owned(),
            KeyPart::Schedule => "its schedule".to_owned(),
            KeyPart::Wire(input) => format!("its wire from {input}"),
            _ => continue,
        };

        let features = features_of(&part, &String::from_utf8_lossy(&row.value), outputs);
        if features.iter().any(|feature| feature.first_protocol() > protocol) {
            rules.insert(description);
        }
    }
    rules
}

fn features_of(part: &KeyPart, text: &str, outputs: &BTreeSet<DeviceName>) -> Vec<Feature> {
    if *part == KeyPart::Combine {
        let is_default = matches!(Combine::parse(text), Ok(Combine::Latest));
        return if is_default { Vec::new() } else { vec![Feature::Combining] };
    }

    if *part == KeyPart::Limit {
        let gates = Limit::parse(text).map(|limit| limit.gates).unwrap_or_default();
        return gates.iter().filter_map(Gate::feature).collect();
    }

    // Older versions can neither list nor resume a named rule, so it counts even if it is paused.
    if part.rule_name().is_some() {
        return vec![Feature::NamedRules];
    }

    // No version runs an invalid or paused rule.
    let Some(automation) = Automation::parse(part, text).ok().filter(|it| !it.is_paused) else {
        return Vec::new();
    };
    let mut features = automation.features();
    if part.input().is_some_and(|input| outputs.contains(input)) {
        features.push(Feature::OutputWires);
    }
    features
}

/// Returns the outputs that the device lists and the reports among these rows describe.
pub fn outputs_in(rows: &[KeyRow]) -> BTreeSet<DeviceName> {
    let mut outputs = BTreeSet::new();
    for row in rows {
        if let Some((device, part)) = DeviceName::from_key(&row.key) {
            if part == KeyPart::Info
                && Report::parse(&row.value).is_some_and(|report| report.device.is_output())
            {
                outputs.insert(device);
            }
        } else if let Some(board) = BoardList::board_from_key(&row.key) {
            let devices = BoardList::parse(&row.value).and_then(|list| list.devices);
            let listed = devices.iter().flatten().filter(|(_, device)| device.is_output());
            outputs.extend(listed.map(|(name, _)| DeviceName::new(board, name)));
        }
    }
    outputs
}

impl GuardFile {
    /// Copies an output's newer rules to its guard.
    pub(super) fn record_newer_rules(&mut self, name: &str, devices: &Devices, board: BoardView) {
        let rows = board.keys.device(name).rows();
        let is_output = |input: &&DeviceName| {
            if input.board == board.config.board {
                devices.output(&input.name).is_some()
            } else {
                self.known_outputs.contains(input)
            }
        };
        let outputs = rows.keys().filter_map(KeyPart::input).filter(is_output).cloned().collect();

        let rules = newer_rules(rows.values(), &outputs);
        if rules.is_empty() && !self.wanted.contains_key(name) {
            return;
        }

        // Until the board has reached the cluster, its own store may lack a rule.
        let guard = self.entry(name);
        if board.link.has_synced() {
            guard.newer_rules.clear();
            guard.v0_4_rules.clear();
        }
        guard.newer_rules.extend(rules);
        guard.v0_4_rules.extend(v0_4_rules(rows.values()));
    }

    /// Remembers which devices in a snapshot of the keys are outputs.
    pub(crate) fn learn_outputs(&mut self, rows: &[KeyRow]) {
        self.known_outputs = outputs_in(rows);
    }
}
