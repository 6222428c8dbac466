//! Reads what this board's files say about its outputs when the server starts. The files may still
//! have the old names of renamed devices.

use solder_device_logic::controller::Guards;

use super::guard_file::GuardFile;
use super::rename::RenamePlan;
use super::state_files::{RestoredOutputs, StateFiles};

pub(super) struct Restored {
    pub(super) outputs: RestoredOutputs,
    /// `None`: their file cannot be read.
    pub(super) guards: Option<Guards>,
}

/// Returns the state of the outputs of `board` under their current names. Blocks.
pub(super) fn read(
    files: &StateFiles,
    guard_file: &GuardFile,
    board: &str,
    plan: &RenamePlan,
) -> Restored {
    let mut outputs = files.read(&plan.names);
    let guards = match guard_file.restore(board, plan) {
        Ok(guards) => guards,
        Err(error) => {
            log::warn!(
                "{error}. Outputs with a limit stay off until this board reaches its cluster"
            );
            return Restored { outputs, guards: None };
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
    Restored { outputs, guards: Some(guards) }
}
