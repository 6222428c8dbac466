//! Reads what this board's files say about its outputs when the server starts. The files may still
//! have the old names of renamed devices.

use std::path::Path;

use solder_base::types::scaled_timeout;
use solder_datadir::board::record::RULES;
use solder_device_logic::controller::{FIRST_HOLD, Guards, Restarts, SavedOutputs, SavedState};
use solder_device_logic::{DeviceName, KeyPart, KeyRow};

use super::guard_file::GuardFile;
use super::rename::RenamePlan;
use super::restart_counts;
use super::rule_copy::RuleCopy;
use super::settings::{DeviceConfig, DeviceSettings};
use super::state_files::{RestoredOutputs, StateFiles};

pub(super) struct Restored {
    pub(super) outputs: RestoredOutputs,
    /// `None`: their file cannot be read.
    pub(super) guards: Option<Guards>,
    pub(super) restarts: Restarts,
    pub(super) rules: RuleCopy,
}

/// Returns the state of the outputs of `board` under their current names. Blocks.
pub(super) fn read(
    files: &StateFiles,
    guard_file: &GuardFile,
    board: &str,
    plan: &RenamePlan,
) -> Restored {
    let mut outputs = files.read(&plan.names);
    let restarts = read_restarts(files.data_dir(), outputs.has_rebooted);
    let rules = RULES.file(files.data_dir()).load_if_intact().unwrap_or_default();

    let guards = match guard_file.restore(board, plan) {
        Ok(guards) => guards,
        Err(error) => {
            log::warn!("{error}. Outputs stay off until this board reaches its cluster");
            return Restored { outputs, guards: None, restarts, rules };
        }
    };

    // Unlike the guards, the state files do not follow outputs that have swapped their names. So
    // their copy of each renamed output's guard is replaced with the guard file's version.
    for name in plan.all_names.values() {
        if let Some(saved) = outputs.newest.get_mut(name) {
            let guard = guards.get(name).cloned().unwrap_or_default();
            saved.limited = guard.limit.is_some();
            saved.off = guard.off;
        }
    }
    Restored { outputs, guards: Some(guards), restarts, rules }
}

fn read_restarts(data_dir: &Path, has_rebooted: bool) -> Restarts {
    // If this fails, so does the next write, which the controller handles.
    let counts = restart_counts::read(data_dir).unwrap_or_default();
    Restarts { counts, has_rebooted, first_hold: scaled_timeout(FIRST_HOLD) }
}

/// What a server has decided without its store is newer than the keys and the guards on its disk,
/// even if their versions are higher.
pub(super) fn outrank_disk(
    outputs: &mut SavedOutputs,
    settings: &DeviceSettings,
    board: &str,
    rows: &[KeyRow],
    mut guards: Option<&mut Guards>,
) {
    for (name, saved) in outputs {
        // A device that is not in the config is a free line.
        let is_output = settings.devices.get(name).is_none_or(DeviceConfig::is_output);
        if !is_output || !saved.has_epoch() {
            continue;
        }

        let key = DeviceName::new(board, name).key(&KeyPart::Saved);
        let row = rows.iter().find(|row| row.key == key);
        let stored: SavedState =
            row.and_then(|row| serde_json::from_slice(&row.value).ok()).unwrap_or_default();
        let guard = guards.as_mut().and_then(|guards| guards.get_mut(name));
        saved.outrank(stored.version.max(guard.as_ref().map_or(0, |guard| guard.version)));

        // If only the WAL had failed, the guard is as new as the state.
        if let Some(guard) = guard.filter(|guard| guard.off == saved.off) {
            guard.version = saved.version;
        }
    }
}

/// An output without a saved state counts as new, and skips its `rest`. But if the store cannot be
/// read, the output may have been running until a moment ago.
pub(super) fn assume_earlier_runs(
    outputs: &mut SavedOutputs,
    settings: &DeviceSettings,
    incarnation: u64,
) {
    let incarnation = format!("{incarnation:x}");
    let unknown = SavedState { version: 1, incarnation, ..SavedState::default() };
    for (name, device) in &settings.devices {
        if device.rules.rest.is_some() {
            outputs.entry(name.clone()).or_insert_with(|| unknown.clone());
        }
    }
}
