//! Keeps outputs off in the backup of a board whose disk rejects writes.
//!
//! Such a board still accepts commands, but its store lacks them. The backup may go to a new SD
//! card, which knows only from its keys that an output must stay off. So the backup gets the states
//! that the server has in memory. Without a complete record, any output may have been switched off
//! for a reason, so the backup keeps all of them off.

use std::collections::BTreeSet;
use std::path::Path;

use solder_base::types::Bytes;
use solder_cli_base::CliResult;
use solder_cli_base::systemd::RUNTIME_DIR;
use solder_datadir::board;
use solder_device_logic::controller::{OffOverride, SavedOutputs, SavedState};
use solder_device_logic::{BoardList, DeviceName, KeyPart};
use solder_device_runtime::states_in_memory;
use solder_mvcc::store::Store;
use solder_replica::snapshot::read_prefix;

/// Shown as the client that has switched an output off.
const CLIENT: &str = "solder recover";

/// Returns the keys `saved` to write into `store`, which is the salvage of `data_dir`.
pub(super) fn saved_keys(data_dir: &Path, store: &Store) -> CliResult<Vec<(Bytes, Bytes)>> {
    let Some(board) = board::member_name(data_dir) else { return Ok(Vec::new()) };
    let outputs = physical_outputs(&board, store)?;

    let states = match states_in_memory(data_dir, Path::new(RUNTIME_DIR)) {
        Some(mut states) => {
            // A backup is no reason to switch on. But a virtual switch that is on can keep a rule off.
            states.retain(|name, state| !outputs.contains(name) || !state.level().is_on());
            states
        }
        None => keep_off(&board, outputs, store)?,
    };

    let mut keys = Vec::new();
    for (name, state) in states {
        let value = serde_json::to_vec(&state).expect("strings and numbers always serialize");
        keys.push((saved_key(&board, &name), value.into()));
    }
    Ok(keys)
}

fn physical_outputs(board: &str, store: &Store) -> CliResult<BTreeSet<String>> {
    let list = read_key(store, &BoardList::key(board))?.and_then(|list| BoardList::parse(&list));
    let mut devices = list.unwrap_or_default().devices;
    devices.retain(|_, device| device.is_output() && !device.is_virtual);
    Ok(devices.into_keys().collect())
}

/// Returns the states of `outputs` as after `off --keep`, and tells the operator.
fn keep_off(board: &str, outputs: BTreeSet<String>, store: &Store) -> CliResult<SavedOutputs> {
    let mut states = SavedOutputs::new();
    for name in outputs {
        let value = read_key(store, &saved_key(board, &name))?.unwrap_or_default();
        let stored: SavedState = serde_json::from_slice(&value).unwrap_or_default();
        let off = OffOverride { by: CLIENT.to_owned(), ..OffOverride::default() };
        states.insert(name, SavedState { millionths: 0, off: Some(off), ..stored });
    }

    if !states.is_empty() {
        errln!(
            "The board may have lost its last commands, so its outputs will stay off after the \
             restore.\nThen check its virtual switches and set points, and return each output to \
             its rules with `solder gpio set {board}/NAME auto`."
        );
    }
    Ok(states)
}

fn saved_key(board: &str, name: &str) -> Bytes {
    DeviceName::new(board, name).key(&KeyPart::Saved)
}

fn read_key(store: &Store, key: &[u8]) -> CliResult<Option<Bytes>> {
    let rows = read_prefix(store, key)?;
    Ok(rows.into_iter().find(|row| *row.key == *key).map(|row| row.value))
}
