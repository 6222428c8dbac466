//! Finds what version 0.2.0 would ignore about this board's outputs. The server may be running.

use std::collections::BTreeMap;
use std::path::Path;

use solder_cluster::board;
use solder_device_logic::controller::{NewerRules, newer_rules, outputs_in};
use solder_device_logic::{DEVICES, DeviceName, KeyPart, KeyRow};
use solder_raft_store::snapshot;

use super::guard_file::{GuardFile, GuardFileError};
use super::key_reader::key_row;

const LIMIT_DESCRIPTION: &str = "its limit";

/// Returns the limit, the override and the newer rules of each output. Blocks.
pub fn newer_features(data_dir: &Path) -> Result<BTreeMap<DeviceName, NewerRules>, GuardFileError> {
    let board = board::record::BoardName::read(data_dir).map(|it| it.name).unwrap_or_default();

    let mut features = BTreeMap::new();
    for (name, guard) in GuardFile::read(data_dir)? {
        let mut rules = guard.newer_rules;
        if guard.limit.is_some() {
            rules.insert(LIMIT_DESCRIPTION.to_owned());
        }
        if let Some(off) = guard.off {
            let command = if off.remaining_ms.is_some() { "`off --for`" } else { "`off --keep`" };
            rules.insert(command.to_owned());
        }
        features.insert(DeviceName::new(&board, &name), rules);
    }

    // The guard file is incomplete if this version has not run since an upgrade or a restore.
    let rows = read_stopped_store(data_dir).unwrap_or_default();
    let outputs = outputs_in(&rows);
    for output in outputs.iter().filter(|output| output.board == board) {
        let is_own = |row: &&KeyRow| {
            DeviceName::from_key(&row.key).is_some_and(|(device, _)| device == *output)
        };
        let rules = features.entry(output.clone()).or_default();
        rules.extend(newer_rules(rows.iter().filter(is_own), &outputs));

        let limit_key = output.key(&KeyPart::Limit);
        if rows.iter().any(|row| row.key == limit_key) {
            rules.insert(LIMIT_DESCRIPTION.to_owned());
        }
    }
    Ok(features)
}

/// Returns all device keys. `None`: the store is in use, missing, or too damaged for any version.
fn read_stopped_store(data_dir: &Path) -> Option<Vec<KeyRow>> {
    if board::is_in_use(data_dir) {
        return None;
    }

    let mut store = snapshot::open_read_only(data_dir).ok()??;
    snapshot::replay(&mut store, &data_dir.join("wal")).ok()?;
    let records = snapshot::read_prefix(&store, DEVICES.as_bytes()).ok()?;
    Some(records.into_iter().map(key_row).collect())
}
