//! Detects that this board or its devices were renamed, by comparing the config with the store.
//!
//! A [`BoardList`] records the member that wrote it, and the line of each device. So a list of this
//! member under another name reveals a renamed board, and a line that has another name in the
//! config reveals a renamed device. The notes of `gpio rename` overrule such conclusions.
//!
//! That covers a free line such as `GPIO17` that the config now names. Devices without a line of
//! their own are recognized in these cases:
//!
//! - A device that shares its program with others gets an unused name, and keeps its arguments.
//! - The board's only virtual switch is renamed, or its only virtual number with the same settings.
//! - A device with a `topic` is renamed, and keeps its other settings.

use std::collections::{BTreeMap, BTreeSet};

use solder_device_logic::{
    BoardList, DEVICES, DeviceName, KeyPart, KeyRow, ListedDevice, ListedLine, OldUnits, inputs_of,
    is_unit_replaced,
};

use super::{
    BoardIdentity, NameMapping, RenamePlan, Renames, StoredList, has_number, list_devices,
};
use crate::locations::{DeviceLocation, line_address, locate_all};
use crate::program_file::{Checksums, argument_checksums};
use crate::settings::DeviceConfig;

/// The location of each device, by name.
type Locations = BTreeMap<String, DeviceLocation>;

/// Finds the board names under which this member has keys, and the renamed devices under each. A
/// former name that another member has taken is skipped. Fills in the names, messages and
/// warnings of `plan`.
pub(super) fn find_renames<'a>(
    identity: &'a BoardIdentity<'a>,
    rows: &'a [KeyRow],
    plan: &mut RenamePlan,
) -> NameMapping<'a> {
    let mut lists = parse_lists(rows);
    let names = BTreeMap::from([(identity.board, Renames::new())]);
    let mut mapping =
        NameMapping { identity, names, lists: BTreeMap::new(), old_units: OldUnits::new() };

    for board in own_board_names(identity, &lists) {
        let with_keys = devices_with_keys(board, rows);
        let is_former = board != identity.board;
        if is_former && !with_keys.is_empty() {
            report_former_name(identity, board, plan);
        }
        if is_former && identity.others.contains(board) {
            continue;
        }

        let mut renames = Renames::new();
        if let Some(mut stored) = lists.remove(board) {
            stored.list.complete_names(&with_keys);
            renames = renames_in_list(identity, board, &stored.list, &with_keys, plan);
            mapping.lists.insert(board, stored);
        }
        mapping.names.insert(board, renames);
    }

    // A note needs no list, so it also moves this board's files if the store was replaced.
    for renames in mapping.names.values_mut() {
        renames.extend(identity.noted.clone());
    }
    plan.names.extend(identity.noted.clone());
    plan.all_names.extend(identity.noted.clone());

    // After a restore or with a new card, this board's list is that of another member.
    let inherited = lists.get_key_value(identity.board);
    let own_lists = mapping.lists.iter().chain(inherited);
    plan.old_units =
        own_lists.flat_map(|(board, it)| old_units(&mapping, board, &it.list)).collect();
    mapping.old_units.clone_from(&plan.old_units);
    mapping
}

/// Returns the units in the list of `board` that their devices no longer have.
fn old_units(mapping: &NameMapping<'_>, board: &str, list: &BoardList) -> OldUnits {
    let identity = mapping.identity;
    let mut units = OldUnits::new();
    if identity.others.contains(board) {
        return units;
    }

    for (old_name, listed) in &list.devices {
        let renamed = mapping.names.get(board).and_then(|renames| renames.get(old_name));
        let name = renamed.unwrap_or(old_name);
        if is_unit_replaced(&listed.unit, identity.devices.get(name).map(DeviceConfig::unit)) {
            units.insert(DeviceName::new(identity.board, name), listed.unit.clone());
        }
    }
    units
}

/// Returns the lists of all boards. An invalid list counts as empty.
fn parse_lists(rows: &[KeyRow]) -> BTreeMap<&str, StoredList<'_>> {
    let mut lists = BTreeMap::new();
    for row in rows {
        if let Some(board) = BoardList::board_from_key(&row.key) {
            let list = BoardList::parse(&row.value).unwrap_or_default();
            lists.insert(board, StoredList { row, list });
        }
    }
    lists
}

/// Returns the board names whose keys belong to this member.
fn own_board_names<'a>(
    identity: &BoardIdentity<'a>,
    lists: &BTreeMap<&'a str, StoredList<'a>>,
) -> BTreeSet<&'a str> {
    let mut boards: BTreeSet<&str> = lists.keys().copied().collect();
    boards.insert(identity.board);
    if let Some(former_name) = identity.former_name {
        boards.insert(former_name);
    }

    let member = identity.member.to_string();
    boards.retain(|&board| match lists.get(board) {
        Some(stored) if !stored.list.member.is_empty() => stored.list.member == member,
        _ => board == identity.board || identity.former_name == Some(board),
    });
    boards
}

fn report_former_name(identity: &BoardIdentity<'_>, board: &str, plan: &mut RenamePlan) {
    let own_board = identity.board;
    if identity.others.contains(board) {
        plan.warnings.push(format!(
            "this board was named {board}, but another member has that name now. The commands and \
             wires under {DEVICES}{board}/ are not moved. Create them again for {own_board}"
        ));
    } else {
        plan.messages.push(format!(
            "this board was named {board}. Moving the commands and wires of its devices to \
             {own_board}"
        ));
    }
}

/// Returns the devices of a board that have keys worth moving: a command, a label, a schedule, a
/// limit, a saved number, either end of a wire, or a condition that names them.
fn devices_with_keys(board: &str, rows: &[KeyRow]) -> BTreeSet<String> {
    let mut devices = Vec::new();
    for row in rows {
        let Some((device, part)) = DeviceName::from_key(&row.key) else { continue };
        devices.extend(inputs_of(&part, &String::from_utf8_lossy(&row.value)));

        match part {
            KeyPart::Set
            | KeyPart::Label
            | KeyPart::Rule(_)
            | KeyPart::Schedule
            | KeyPart::Limit
            | KeyPart::Combine => devices.push(device),
            KeyPart::Saved if has_number(row) => devices.push(device),
            KeyPart::Wire(input) => devices.extend([device, input]),
            _ => {}
        }
    }

    devices.into_iter().filter(|device| device.board == board).map(|device| device.name).collect()
}

/// Returns the unambiguous renames of the devices in a list. Only the devices in `with_keys` get a
/// message or a warning.
fn renames_in_list(
    identity: &BoardIdentity<'_>,
    board: &str,
    list: &BoardList,
    with_keys: &BTreeSet<String>,
    plan: &mut RenamePlan,
) -> Renames {
    let stored = locate_all(list);
    let configured = configured_locations(identity.devices, list);
    let checksums = argument_checksums(identity.devices);
    let mut renames = match_devices(&stored, identity.programs, &configured, &checksums);
    let noted = noted_among(&stored, identity.noted);
    retain_plausible(&mut renames, list, identity.devices, &noted);

    for old in ambiguous_names(&renames, &stored, &configured) {
        let Some(new) = renames.remove(&old) else { continue };
        if with_keys.contains(&old) {
            let line = &stored[&old].address;
            plan.warnings.push(format!(
                "{line} was renamed from {board}/{old} to {new}, but another line has or had one \
                 of these names. The commands and wires of {old} are not moved to {new}. Check \
                 {new} with `solder gpio list`"
            ));
        }
    }

    renames.extend(noted);
    for (old, new) in &renames {
        if with_keys.contains(old) {
            plan.messages.push(format!(
                "device {old} was renamed to {new}, and keeps its rules and its limit"
            ));
        }
        // `all_names` has every rename. `names` omits old names that another device has taken.
        plan.all_names.insert(old.clone(), new.clone());
        if !configured.contains_key(old) {
            plan.names.insert(old.clone(), new.clone());
        }
    }
    renames
}

/// Returns the unambiguous renames between two configs of a board that has these lines.
pub(crate) fn renames_between(
    old: &BTreeMap<String, DeviceConfig>,
    new: &BTreeMap<String, DeviceConfig>,
    lines: Vec<ListedLine>,
    noted: &Renames,
) -> Renames {
    let list = BoardList { lines, devices: list_devices(old), ..BoardList::default() };
    let before = configured_locations(old, &list);
    let after = configured_locations(new, &list);

    let mut renames =
        match_devices(&before, &argument_checksums(old), &after, &argument_checksums(new));
    let noted = noted_among(&before, noted);
    retain_plausible(&mut renames, &list, new, &noted);

    for name in ambiguous_names(&renames, &before, &after) {
        renames.remove(&name);
    }
    renames.extend(noted);
    renames
}

/// Returns the noted renames of these devices.
fn noted_among(devices: &Locations, noted: &Renames) -> Renames {
    let mut renames = noted.clone();
    renames.retain(|old, _| devices.contains_key(old));
    renames
}

/// Drops the matches that a note overrules, and those between virtual numbers that differ.
fn retain_plausible(
    matches: &mut Renames,
    before: &BoardList,
    after: &BTreeMap<String, DeviceConfig>,
    noted: &Renames,
) {
    matches.retain(|old, new| !noted.contains_key(old) && !noted.values().any(|name| name == new));

    let before = &before.devices;
    let after = list_devices(after);
    let number = |device: &ListedDevice| device.number.map(|range| (range, device.unit.clone()));
    matches.retain(|old, new| before.get(old).and_then(number) == after.get(new).and_then(number));
}

/// Maps old names to the new names of the same hardware, including ambiguous renames.
fn match_devices(
    old: &Locations,
    old_checksums: &Checksums,
    new: &Locations,
    new_checksums: &Checksums,
) -> Renames {
    let mut renames = match_by_location(old, new);

    // Devices that share a program differ in its arguments. A name that stays in use keeps its
    // keys, because arguments are also edited for other reasons.
    let removed = programs_missing_from(new, old, old_checksums);
    let added = programs_missing_from(old, new, new_checksums);
    renames.extend(match_by_location(&removed, &added));
    renames
}

fn configured_locations(devices: &BTreeMap<String, DeviceConfig>, list: &BoardList) -> Locations {
    let mut locations = Locations::new();
    for (name, device) in devices {
        let address = line_address(list, &device.line);
        locations.insert(name.clone(), DeviceLocation { address, is_output: device.is_output() });
    }
    locations
}

/// Returns the programs in `locations` whose names `other` lacks. Each address includes the
/// checksum of the program's arguments.
fn programs_missing_from(
    other: &Locations,
    locations: &Locations,
    checksums: &Checksums,
) -> Locations {
    let mut programs = Locations::new();
    for (name, location) in locations {
        if !other.contains_key(name)
            && let Some(checksum) = checksums.get(name)
        {
            let address = format!("{} {checksum}", location.address);
            programs.insert(name.clone(), DeviceLocation { address, ..*location });
        }
    }
    programs
}

/// Maps each stored name to the name that its line has now, if that is a different name.
fn match_by_location(stored: &Locations, configured: &Locations) -> Renames {
    let new_names = names_by_location(configured);

    let mut renames = Renames::new();
    for (location, old) in names_by_location(stored) {
        if let Some(&new) = new_names.get(location)
            && new != old
        {
            renames.insert(old.to_owned(), new.to_owned());
        }
    }
    renames
}

/// Indexes devices by line. Omits lines that several devices share, because they identify no
/// device.
fn names_by_location(locations: &Locations) -> BTreeMap<&DeviceLocation, &str> {
    let mut names = BTreeMap::new();
    for (name, location) in locations {
        let users = locations.values().filter(|&other| other == location).count();
        if users == 1 {
            names.insert(location, name.as_str());
        }
    }
    names
}

/// Returns the old names in all ambiguous chains of renames.
///
/// A chain, such as a -> b -> c, is unambiguous if its first name is no longer in use and its last
/// name was not in use before. A swap has no first name, so it is never ambiguous.
fn ambiguous_names(renames: &Renames, stored: &Locations, configured: &Locations) -> Vec<String> {
    let new_names: BTreeSet<&String> = renames.values().collect();
    let chain_starts = renames.keys().filter(|name| !new_names.contains(name));

    let mut ambiguous = Vec::new();
    for first in chain_starts {
        let mut old_names = Vec::new();
        let mut last = first;
        while let Some(next) = renames.get(last) {
            old_names.push(last.clone());
            last = next;
        }

        if configured.contains_key(first) || stored.contains_key(last) {
            ambiguous.extend(old_names);
        }
    }
    ambiguous
}
