//! Plans how to move the keys of this board's devices after the board or a device was renamed.
//!
//! ```text
//!   before                  change in the config           after
//!   kitchen/lamp at GPIO17  --name=hall                    hall/lamp
//!   hall/lamp at GPIO17     [devices.light] has GPIO17     hall/light
//! ```
//!
//! A renamed device keeps its command, its label, its limit and all its rules. Conditions
//! that name it (`while hall/window off`) are rewritten, in the rules and limits of all boards.
//!
//! - The [`BoardList`] records which line each device had. A device with the same line and a new
//!   name is the same device.
//! - `gpio rename` leaves [`RenameNotes`], which identify any device, and beat its line.
//! - Names may be swapped or shifted along a chain, because all keys move atomically.
//! - A rename is ambiguous if the old name is now used for another line, or the new name was, and
//!   that is not part of such a swap or chain. Either the name or the device may have moved, so
//!   each name keeps its keys.
//! - A device's newest command wins, under whichever of its names it was sent.
//! - The transaction has no effect if any of the keys has changed since it was read. The caller
//!   must then read the keys and plan again. In a very large move, not every key can be checked
//!   (see `transaction::COMPARES_MAX`).
//! - The transaction replaces the lists that it was planned from, so it cannot be applied twice.
//!
//! The same transaction adds the old unit to the comparisons that read a device whose unit has
//! changed, or that was removed (see [`solder_device_logic::remember_units`]).
//!
//! A device's key `set` holds its latest command, and the board acknowledges that command by
//! writing `reason`. A wire's key names both of its devices, so renaming either of them moves it.
//!
//! Planning has three steps: `detect` finds the new names, `moves` finds the new key of each row,
//! and `transaction` builds the request. They do no I/O and read no clock.

mod detect;
mod moves;
mod notes;
#[cfg(test)]
mod tests;
mod transaction;

use std::collections::{BTreeMap, BTreeSet};

use solder_base::types::{Bytes, NodeId, Revision, TxnRequest};
use solder_device_logic::controller::{Role, SavedState};
use solder_device_logic::{
    BoardList, DeviceName, KeyPart, KeyRow, ListedDevice, NumberRange, OldUnits, direction,
};

pub(super) use self::detect::renames_between;
pub use self::notes::RenameNotes;
use super::program_file::Checksums;
use super::settings::DeviceConfig;

/// Maps old device names to new names.
pub(super) type Renames = BTreeMap<String, String>;

/// This board's identity and devices at startup.
#[derive(Clone, Copy, Debug)]
pub(super) struct BoardIdentity<'a> {
    pub(super) board: &'a str,
    pub(super) member: NodeId,
    /// The board's previous name, under which its keys may still be stored (`Member::former_name`).
    pub(super) former_name: Option<&'a str>,
    /// The names of the other members.
    pub(super) others: &'a BTreeSet<String>,
    pub(super) devices: &'a BTreeMap<String, DeviceConfig>,
    /// The checksums of the devices' command lines, under their names before any rename.
    pub(super) programs: &'a Checksums,
    /// The renames that `gpio rename` has made. No old name is in `devices`.
    pub(super) noted: &'a Renames,
    /// The newest revision that this board had when it started. Later commands refer to the devices
    /// by their current names.
    pub(super) revision: Revision,
    /// The revision at which the rows were read. The rows may leave out newer keys of no use.
    pub(super) read_at: Revision,
}

/// The renames that were detected, and the changes that they require.
#[derive(Clone, Debug, Default)]
pub(super) struct RenamePlan {
    /// The rows as they will be after the move. Moved rows keep their old revisions. The reports of
    /// the previous run are included.
    pub(super) rows: Vec<KeyRow>,
    /// `None`: there is nothing to move, or another member has this board's name.
    pub(super) request: Option<TxnRequest>,
    /// Maps old device names that are no longer in use to the new names. This is for files outside
    /// the store.
    pub(super) names: BTreeMap<String, String>,
    /// Like `names`, but includes old names that another device has taken, as in a swap.
    pub(super) all_names: BTreeMap<String, String>,
    pub(super) old_units: OldUnits,
    /// An output with a limit gets a new name, or a unit has changed. Skipping the request could
    /// then switch an output on.
    pub(super) is_required: bool,
    /// A log message for each changed name.
    pub(super) messages: Vec<String>,
    /// A warning for each name whose keys are not moved, because it is unclear which device they
    /// belong to.
    pub(super) warnings: Vec<String>,
}

/// Plans the renames. `rows` must all be below `devices/`.
pub(super) fn plan_renames(identity: &BoardIdentity<'_>, rows: &[KeyRow]) -> RenamePlan {
    let mut plan = RenamePlan::default();
    let mapping = detect::find_renames(identity, rows, &mut plan);
    let moved = moves::move_rows(&mapping, rows);

    let is_unchanged = moved.len() == rows.len() && mapping.changed_rows(&moved).next().is_none();
    if is_unchanged {
        return RenamePlan { rows: rows.to_vec(), messages: Vec::new(), ..plan };
    }

    let moves_limit = moved.iter().any(|(key, row)| *key != row.key && is_limit(row));
    plan.is_required = moves_limit || !plan.old_units.is_empty();

    let list_key = BoardList::key(identity.board);
    let list: Bytes =
        serde_json::to_vec(&mapping.interim_list()).expect("a list serializes").into();
    for (key, &row) in &moved {
        if *key != list_key {
            plan.rows.push(KeyRow {
                key: key.clone(),
                value: mapping.new_value(row),
                ..row.clone()
            });
        }
    }
    if let Some(stored) = mapping.base_list() {
        plan.rows.push(KeyRow { key: list_key, value: list.clone(), ..stored.row.clone() });
    }

    if identity.others.contains(identity.board) {
        plan.warnings.push(format!(
            "another member is also named {0}, so the commands and wires of this board's devices \
             are not moved to {0}. Give one of the two boards a different --name",
            identity.board
        ));
    } else {
        plan.request = Some(transaction::build(&mapping, rows, &moved, list));
    }
    plan
}

/// Maps old device names to new names, grouped by the board name under which the keys are stored.
/// The current board name always has an entry.
struct NameMapping<'a> {
    identity: &'a BoardIdentity<'a>,
    names: BTreeMap<&'a str, BTreeMap<String, String>>,
    /// The lists stored under those board names, if they exist.
    lists: BTreeMap<&'a str, StoredList<'a>>,
    old_units: OldUnits,
}

/// A board's list, and the row from which it was parsed.
struct StoredList<'a> {
    row: &'a KeyRow,
    list: BoardList,
}

impl NameMapping<'_> {
    /// Returns the earlier names of this board whose keys are moved.
    fn former_boards(&self) -> impl Iterator<Item = &str> {
        self.names.keys().copied().filter(|board| *board != self.identity.board)
    }

    /// Returns the stored list on which the board's new list is based.
    fn base_list(&self) -> Option<&StoredList<'_>> {
        self.lists.get(self.identity.board).or_else(|| self.lists.values().next())
    }

    /// Returns the value that `devices/<board>` has until the board's first report. It uses the new
    /// device names, so that nothing is moved twice. Removed devices stay listed, because the board
    /// still has to delete their keys.
    fn interim_list(&self) -> BoardList {
        let list = self.base_list().map(|stored| stored.list.clone()).unwrap_or_default();

        let is_renamed = |name: &String| self.names.values().any(|names| names.contains_key(name));
        let mut devices = if list.is_inferred { BTreeMap::new() } else { list.devices };

        // The moved commands were given with the polarity that their devices had before.
        let mut configured = list_devices(self.identity.devices);
        for (name, device) in &mut configured {
            let rename = self.names.values().flatten().find(|(_, new)| *new == name);
            if let Some(before) = devices.get(rename.map_or(name, |(old, _)| old)) {
                device.active_low = before.active_low;
            }
        }

        devices.retain(|name, _| !is_renamed(name));
        devices.extend(configured);

        let member = self.identity.member.to_string();
        BoardList { member, devices, is_inferred: false, ..list }
    }
}

/// Describes devices as far as is needed to recognize them after a rename.
fn list_devices(devices: &BTreeMap<String, DeviceConfig>) -> BTreeMap<String, ListedDevice> {
    let describe = |device: &DeviceConfig| ListedDevice {
        line: device.line.clone(),
        direction: direction(device.is_output()),
        unit: device.unit().to_owned(),
        number: number_range(device),
        active_low: device.is_active_low,
        ..ListedDevice::default()
    };
    devices.iter().map(|(name, device)| (name.clone(), describe(device))).collect()
}

fn number_range(device: &DeviceConfig) -> Option<NumberRange> {
    if let Role::Number(number) = device.spec().role { Some(number.range) } else { None }
}

fn is_limit(row: &KeyRow) -> bool {
    matches!(DeviceName::from_key(&row.key), Some((_, KeyPart::Limit)))
}

/// Returns whether a device's key `saved` holds the total of a pulse counter, or a set point.
fn has_number(row: &KeyRow) -> bool {
    serde_json::from_slice(&row.value)
        .is_ok_and(|saved: SavedState| saved.count > 0 || saved.value.is_some())
}
