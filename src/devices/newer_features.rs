//! Finds what older versions would ignore about this board's outputs. The server may be running.

use std::collections::BTreeMap;
use std::path::Path;

use solder_cluster::board;
use solder_device_logic::controller::{NewerRules, newer_rules, outputs_in, v0_4_rules};
use solder_device_logic::{DEVICES, DeviceName, KeyPart, KeyRow};
use solder_raft_store::snapshot;

use super::guard_file::{GuardFile, GuardFileError};
use super::key_reader::key_row;

const LIMIT_DESCRIPTION: &str = "its limit";

/// What controls the outputs, by the versions that lack it. An output's entry may be empty.
#[derive(Default)]
pub struct NewerFeatures {
    /// The limits, overrides and rules that version 0.2.0 would ignore.
    pub beyond_v0_2: BTreeMap<DeviceName, NewerRules>,
    /// The named rules and conditions that version 0.3.0 would ignore or reject.
    pub beyond_v0_3: BTreeMap<DeviceName, NewerRules>,
    /// The last entries of the WAL could not be applied, and they may add a rule or a limit.
    pub has_unchecked_writes: bool,
}

/// Reads the guard file, and also the store if the server is stopped. Blocks.
pub fn newer_features(data_dir: &Path) -> Result<NewerFeatures, GuardFileError> {
    let board = board::record::BoardName::read(data_dir).map(|it| it.name).unwrap_or_default();

    let mut features = NewerFeatures::default();
    for (name, guard) in GuardFile::read(data_dir)? {
        let mut rules = guard.newer_rules;
        if guard.limit.is_some() {
            rules.insert(LIMIT_DESCRIPTION.to_owned());
        }
        if let Some(off) = guard.off {
            let command = if off.remaining_ms.is_some() { "`off --for`" } else { "`off --keep`" };
            rules.insert(command.to_owned());
        }

        let output = DeviceName::new(&board, &name);
        features.beyond_v0_2.insert(output.clone(), rules);
        features.beyond_v0_3.insert(output, guard.v0_4_rules);
    }

    // The guard file is incomplete if this version has not run since an upgrade or a restore.
    if let Some((rows, is_complete)) = read_stopped_store(data_dir) {
        features.add_stored(&board, &rows);
        features.has_unchecked_writes = !is_complete && !features.beyond_v0_2.is_empty();
    }
    Ok(features)
}

impl NewerFeatures {
    fn add_stored(&mut self, board: &str, rows: &[KeyRow]) {
        let outputs = outputs_in(rows);
        for output in outputs.iter().filter(|output| output.board == board) {
            let own_rows = rows.iter().filter(|row| {
                DeviceName::from_key(&row.key).is_some_and(|(device, _)| device == *output)
            });
            self.beyond_v0_3
                .entry(output.clone())
                .or_default()
                .extend(v0_4_rules(own_rows.clone()));

            let rules = self.beyond_v0_2.entry(output.clone()).or_default();
            rules.extend(newer_rules(own_rows, &outputs));
            let limit_key = output.key(&KeyPart::Limit);
            if rows.iter().any(|row| row.key == limit_key) {
                rules.insert(LIMIT_DESCRIPTION.to_owned());
            }
        }
    }
}

/// Returns all device keys, and whether they include the whole WAL. `None`: the store is in use,
/// missing, or too damaged for any version.
fn read_stopped_store(data_dir: &Path) -> Option<(Vec<KeyRow>, bool)> {
    if board::is_in_use(data_dir) {
        return None;
    }

    let mut store = snapshot::open_read_only(data_dir).ok()??;
    let is_complete = snapshot::replay(&mut store, &data_dir.join("wal")).ok()?;
    let records = snapshot::read_prefix(&store, DEVICES.as_bytes()).ok()?;
    Some((records.into_iter().map(key_row).collect(), is_complete))
}
