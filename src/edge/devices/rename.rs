//! Plans how to move the keys of this board's devices after the board or a device was renamed.
//!
//! ```text
//!   kitchen/lamp  at GPIO17  --name=hall----------------> hall/lamp      moves the command, the label and all wires
//!   hall/lamp     at GPIO17  [devices.light] has GPIO17-> hall/light
//! ```
//!
//! - `devices/<board>` records which line each device had. A device with the same line and a new
//!   name is the same device.
//! - Names may be swapped or shifted along a chain, because all keys move atomically.
//! - A rename is ambiguous if the old name is now used for another line, or the new name was, and
//!   that is not part of such a swap or chain. Either the name or the device may have moved, so
//!   each name keeps its keys.
//! - A device's newest command wins, under whichever of its names it was sent.
//! - The transaction has no effect if any of the keys has changed since it was read. The caller
//!   must then read the keys and plan again.
//! - The transaction replaces the lists that it was planned from, so it cannot be applied twice.
//!
//! A device's key `set` holds its latest command, and the board acknowledges that command by
//! writing `reason`. A *wire* is a rule that lets an input switch an output. Its key names both
//! devices, so renaming either of them moves it.
//!
//! This module does no I/O and reads no clock.

use std::collections::{BTreeMap, BTreeSet};

use solder_base::types::{
    Bytes, Compare, CompareResult, CompareValue, KeyRange, LeaseId, NodeId, Revision, TxnOp,
    TxnRequest,
};
use solder_control::device::controller::{ANONYMOUS_CLIENT, SavedState};
use solder_control::device::txn::{delete, put};
use solder_control::device::{BoardList, DEVICES, DeviceName, KeyPart, KeyRow, ListedDevice};

use super::locations::{DeviceLocation, line_address, locate_all};
use super::settings::DeviceConfig;

/// Nested transactions may use only the part of `limits::TXN_OPS_MAX` that their parent leaves.
/// With more keys than this, the conditions detect new values but not deletions.
const COMPARES_MAX: usize = 60;
const OPS_MAX: usize = 60;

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
    /// The newest revision that this board had when it started. Later commands refer to the devices
    /// by their current names.
    pub(super) revision: Revision,
}

/// The renames that were detected, and the changes that they require.
#[derive(Clone, Debug, Default)]
pub(super) struct RenamePlan {
    /// The rows as they will be after the move. Moved rows keep their old revisions. The reports of
    /// the previous run are included.
    pub(super) rows: Vec<KeyRow>,
    /// `None`: there is nothing to move.
    pub(super) request: Option<TxnRequest>,
    /// Maps old device names that are no longer in use to the new names. This is for files outside
    /// the store.
    pub(super) names: BTreeMap<String, String>,
    /// A log message for each changed name.
    pub(super) messages: Vec<String>,
    /// A warning for each name whose keys are not moved, because it is unclear which device they
    /// belong to.
    pub(super) warnings: Vec<String>,
}

/// Plans the renames. `rows` must all be below `devices/`.
pub(super) fn plan_renames(identity: &BoardIdentity<'_>, rows: &[KeyRow]) -> RenamePlan {
    let mut renaming = RenamePlan::default();
    let mapping = NameMapping::find(identity, rows, &mut renaming);
    let after = mapping.apply(rows);
    if after.len() == rows.len() && after.iter().all(|(key, row)| *key == row.key) {
        return RenamePlan { rows: rows.to_vec(), messages: Vec::new(), ..renaming };
    }
    let key = BoardList::key(identity.board);
    let value: Bytes = serde_json::to_vec(&mapping.interim_list()).expect("texts").into();
    let others = after.iter().filter(|(other, _)| **other != key);
    renaming.rows =
        others.map(|(key, row)| KeyRow { key: key.clone(), ..(*row).clone() }).collect();
    renaming.rows.extend(mapping.list().map(|(row, _)| KeyRow {
        key,
        value: value.clone(),
        ..row.clone()
    }));
    if identity.others.contains(identity.board) {
        renaming.warnings.push(format!(
            "another member is also named {0}, so the commands and wires of this board's devices are not \
             moved to {0}. Give one of the two boards a different --name",
            identity.board
        ));
        return renaming;
    }
    renaming.request = Some(mapping.request(rows, &after, value));
    renaming
}

/// Maps old device names to new names, grouped by the board name under which the keys are stored.
/// The current board name always has an entry.
struct NameMapping<'a> {
    identity: &'a BoardIdentity<'a>,
    names: BTreeMap<&'a str, BTreeMap<String, String>>,
    /// The lists stored under those board names, if they exist.
    lists: BTreeMap<&'a str, (&'a KeyRow, BoardList)>,
}

/// The rows, indexed by their keys after the move.
type MovedRows<'a> = BTreeMap<Bytes, &'a KeyRow>;

impl<'a> NameMapping<'a> {
    /// Finds the board names under which this member has keys, and the renamed devices under each.
    /// A former name that another member has taken is skipped. Adds messages and warnings to
    /// `renaming`.
    fn find(
        identity: &'a BoardIdentity<'a>,
        rows: &'a [KeyRow],
        renaming: &mut RenamePlan,
    ) -> Self {
        let list = |row: &'a KeyRow| (row, BoardList::parse(&row.value).unwrap_or_default());
        let lists =
            rows.iter().filter_map(|row| Some((BoardList::board_from_key(&row.key)?, list(row))));
        let mut lists: BTreeMap<&str, (&KeyRow, BoardList)> = lists.collect();
        let member = identity.member.to_string();
        let is_ours = |board: &str| match lists.get(board).map_or("", |(_, list)| &list.member) {
            // The list was written by version 0.1, or is missing.
            "" => board == identity.board || identity.former_name == Some(board),
            other => other == member,
        };
        let boards = lists.keys().copied().chain(identity.former_name).chain([identity.board]);
        let boards: BTreeSet<&str> = boards.filter(|board| is_ours(board)).collect();
        let names = BTreeMap::from([(identity.board, BTreeMap::new())]);
        let mut mapping = NameMapping { identity, names, lists: BTreeMap::new() };
        for board in boards {
            let known = known_names(board, rows);
            let (own_board, is_taken) =
                (identity.board, board != identity.board && identity.others.contains(board));
            if is_taken && !known.is_empty() {
                renaming.warnings.push(format!(
                    "this board was named {board}, but another member has that name now. The commands and \
                     wires under {DEVICES}{board}/ are not moved. Create them again for {own_board}"
                ));
            } else if board != own_board && !known.is_empty() {
                let text = format!(
                    "this board was named {board}. Moving the commands and wires of its devices to \
                     {own_board}"
                );
                renaming.messages.push(text);
            }
            if is_taken {
                continue;
            }
            let list = lists.remove(board);
            let names = list
                .as_ref()
                .map(|(_, list)| mapping.renames_in_list(board, list, &known, renaming));
            mapping.lists.extend(list.map(|list| (board, list)));
            mapping.names.insert(board, names.unwrap_or_default());
        }
        mapping
    }

    /// Returns the old and new names of the renamed devices in this list. `known` has the names
    /// that have keys worth moving, and only those are logged.
    fn renames_in_list(
        &self,
        board: &str,
        list: &BoardList,
        known: &BTreeSet<String>,
        renaming: &mut RenamePlan,
    ) -> BTreeMap<String, String> {
        let (before, now) = (locate_all(list, known), self.identity.devices);
        let locations_now = now
            .iter()
            .map(|(name, new)| (name.clone(), (line_address(list, &new.line), new.is_output())));
        let (old, new) = (by_location(before.clone()), by_location(locations_now));
        // Maps each old name to the name that its line has now, and to that line.
        let next =
            old.into_iter().filter_map(|(at, old)| Some((old, (new.get(&at)?.clone(), at.0))));
        let mut next = BTreeMap::from_iter(next.filter(|(old, (new, _))| old != new));
        // Follow each chain of renames, such as a -> b -> c. It is unambiguous if its first name is
        // no longer in use and its last name was not in use before. Otherwise the whole chain is
        // dropped. A swap has no first name, so it always stays.
        let targets: BTreeSet<String> = next.values().map(|(new, _)| new.clone()).collect();
        let chain_starts: Vec<_> =
            next.keys().filter(|name| !targets.contains(*name)).cloned().collect();
        for first in chain_starts {
            let mut chain = vec![first.clone()];
            while let Some((name, _)) = next.get(&chain[chain.len() - 1]) {
                chain.push(name.clone());
            }
            if !now.contains_key(&first) && !before.contains_key(&chain[chain.len() - 1]) {
                continue;
            }
            for old in chain {
                if let Some((new, line)) = next.remove(&old).filter(|_| known.contains(&old)) {
                    renaming.warnings.push(format!(
                        "{line} was renamed from {board}/{old} to {new}, but another line has or had one of \
                         these names. The commands and wires of {old} are not moved to {new}. Check {new} \
                         with `solder gpio list`"
                    ));
                }
            }
        }
        for (old, (new, _)) in &next {
            if known.contains(old) {
                renaming.messages.push(format!(
                    "device {old} was renamed to {new}, and keeps its last command and its wires"
                ));
            }
            if !now.contains_key(old) {
                renaming.names.insert(old.clone(), new.clone());
            }
        }
        next.into_iter().map(|(old, (new, _))| (old, new)).collect()
    }

    fn is_configured(&self, device: &DeviceName) -> bool {
        device.board == self.identity.board && self.identity.devices.contains_key(&device.name)
    }

    /// Returns the current name of a device that appears in a key written in revision `changed`.
    fn current_name(&self, device: &DeviceName, changed: Revision) -> DeviceName {
        let Some(names) = self.names.get(&*device.board) else { return device.clone() };
        if changed > self.identity.revision && self.is_configured(device) {
            return device.clone();
        }
        DeviceName::new(self.identity.board, names.get(&device.name).unwrap_or(&device.name))
    }

    /// Returns the rows under their new keys. If several rows get the same key, the newest wins.
    fn apply<'r>(&self, rows: &'r [KeyRow]) -> MovedRows<'r> {
        // A device may have commands under several of its names. The newest one is inserted last.
        let commands =
            rows.iter().filter_map(|row| Some((row.rev.main, DeviceName::from_key(&row.key)?)));
        let mut commands = Vec::from_iter(commands.filter(|(_, (_, part))| *part == KeyPart::Set));
        commands.sort();
        let commanded = commands
            .into_iter()
            .map(|(at, (device, _))| (self.current_name(&device, at), device))
            .collect();
        let mut after = MovedRows::new();
        for row in rows {
            let Some(key) = self.new_key(row, &commanded) else { continue };
            let newest = after.entry(key).or_insert(row);
            if newest.rev < row.rev {
                *newest = row;
            }
        }
        after
    }

    /// Returns the row's key after the move, or `None` if the row is deleted. `commanded` maps a
    /// device's current name to the name under which its newest command is stored.
    fn new_key(&self, row: &KeyRow, commanded: &BTreeMap<DeviceName, DeviceName>) -> Option<Bytes> {
        let Some((device, part)) = DeviceName::from_key(&row.key) else {
            let is_former = |board| board != self.identity.board && self.names.contains_key(board);
            return (!BoardList::board_from_key(&row.key).is_some_and(is_former))
                .then(|| row.key.clone());
        };
        let changed = row.rev.main;
        let now = self.current_name(&device, changed);
        match part {
            KeyPart::Wire(input) => {
                Some(now.key(&KeyPart::Wire(self.current_name(&input, changed))))
            }
            KeyPart::Label | KeyPart::Schedule => Some(now.key(&part)),
            KeyPart::Saved if has_count(row) => Some(now.key(&part)),
            // The board restores a renamed output from `set`, or from its own files.
            KeyPart::Saved => (now == device).then(|| row.key.clone()),
            // `reason`, `asked` and `info` describe `set`, so they follow it.
            KeyPart::Set | KeyPart::Reason | KeyPart::Asked | KeyPart::Info => {
                match commanded.get(&now) {
                    Some(newest) => (*newest == device).then(|| now.key(&part)),
                    None => (now == device).then(|| row.key.clone()),
                }
            }
            KeyPart::State | KeyPart::Press => {
                (now == device || self.is_configured(&device)).then(|| row.key.clone())
            }
        }
    }

    /// Returns the stored list on which the board's new list is based.
    fn list(&self) -> Option<(&'a KeyRow, &BoardList)> {
        let known = self.lists.get(self.identity.board).or_else(|| self.lists.values().next());
        known.map(|(row, list)| (*row, list))
    }

    /// Returns the value that `devices/<board>` has until the board's first report. It uses the new
    /// device names, so that nothing is moved twice. Removed devices stay listed, because the board
    /// still has to delete their keys.
    fn interim_list(&self) -> BoardList {
        let list = self.list().map(|(_, list)| list.clone()).unwrap_or_default();
        let is_renamed = |name: &String| self.names.values().any(|names| names.contains_key(name));
        let mut devices = list.devices.unwrap_or_default();
        devices.retain(|name, _| !is_renamed(name));
        devices.extend(self.identity.devices.iter().map(|(name, device)| {
            let (line, direction) =
                (device.line.clone(), solder_control::device::direction(device.is_output()));
            (name.clone(), ListedDevice { line, direction, ..ListedDevice::default() })
        }));
        BoardList { member: self.identity.member.to_string(), devices: Some(devices), ..list }
    }

    /// Builds the transaction that turns `rows` into `after`, and that writes `list` to
    /// `devices/<board>`.
    fn request(&self, rows: &[KeyRow], after: &MovedRows<'_>, list: Bytes) -> TxnRequest {
        let own_board = self.identity.board;
        let exists = |key: &&Bytes| rows.iter().any(|row| row.key == **key);
        // Sorted by key, `reason` is written before `set`, as in reports.
        let mut puts = BTreeMap::from([(BoardList::key(own_board), list)]);
        let mut deleted = rows
            .iter()
            .map(|row| &row.key)
            .filter(|key| !after.contains_key(*key))
            .collect::<BTreeSet<_>>();
        for (key, row) in after.iter().filter(|(key, row)| **key != row.key) {
            let Some((device, part)) = DeviceName::from_key(key) else { continue };
            match part {
                KeyPart::Wire(_) | KeyPart::Label | KeyPart::Schedule | KeyPart::Saved => {
                    drop(puts.insert(key.clone(), row.value.clone()))
                }
                // A leased command is too old by now, so it is dropped. The board writes the
                // resulting level.
                KeyPart::Set if !row.lease.is_none() => deleted.extend(Some(key).filter(exists)),
                KeyPart::Set => {
                    // Writing `reason` in the same revision marks `set` as acknowledged. That is
                    // right if the board started with this command. It is also right if the command
                    // was acknowledged but missing from the board's store after a crash.
                    let reason = after.get(&device.key(&KeyPart::Reason));
                    let is_acknowledged =
                        reason.is_some_and(|reason| reason.rev.main >= row.rev.main);
                    if row.rev.main <= self.identity.revision || is_acknowledged {
                        let reason =
                            reason.map_or_else(|| ANONYMOUS_CLIENT.into(), |row| row.value.clone());
                        puts.insert(device.key(&KeyPart::Reason), reason);
                    }
                    puts.insert(key.clone(), row.value.clone());
                }
                _ => {}
            }
        }
        // Delete all remaining keys under a former board name with one range.
        let former_boards = self.names.keys().filter(|board| **board != own_board);
        let former = Vec::from_iter(former_boards.map(|board| board_range(board)));
        deleted.retain(|key| {
            !puts.contains_key(*key) && !former.iter().any(|range| range.contains(key))
        });
        let deletes = deleted.into_iter().cloned().map(KeyRange::single).chain(former).map(delete);
        let puts = puts.into_iter().map(|(key, value)| put(key, value, LeaseId::NONE));
        let ops = Vec::from_iter(deletes.chain(puts));
        let nested = ops
            .chunks(OPS_MAX)
            .map(|ops| TxnRequest { success: ops.into(), ..TxnRequest::default() });
        let success = nested.map(Box::new).map(TxnOp::Txn).collect();
        TxnRequest { compare: self.conditions(rows, after), success, failure: Vec::new() }
    }

    /// Returns conditions that hold only if the keys have not changed since they were read.
    fn conditions(&self, rows: &[KeyRow], after: &MovedRows<'_>) -> Vec<Compare> {
        let newest = rows.iter().map(|row| row.rev.main).max().unwrap_or_default();
        let compare =
            |range, result, revision| Compare { range, result, value: CompareValue::Mod(revision) };
        let unchanged =
            |key, revision| compare(KeyRange::single(key), CompareResult::Equal, revision);
        let mut conditions = Vec::new();
        for board in self.names.keys() {
            let list =
                rows.iter().find(|row| row.key == BoardList::key(board)).map(|row| row.rev.main);
            conditions.push(unchanged(BoardList::key(board), list.unwrap_or_default()));
            conditions.push(compare(
                board_range(board),
                CompareResult::Less,
                Revision(newest.0 + 1),
            ));
        }
        let moved = after.iter().filter(|(key, row)| **key != row.key);
        let mut moved = Vec::from_iter(
            moved.filter_map(|(_, row)| Some((row, DeviceName::from_key(&row.key)?))),
        );
        moved.retain(|(_, (_, part))| {
            matches!(part, KeyPart::Set | KeyPart::Label) || part.is_automation()
        });
        // Wires to outputs of other boards are in none of the ranges above, so they come first.
        moved.sort_by_key(|(_, (device, _))| self.names.contains_key(&*device.board));
        conditions.extend(moved.iter().map(|(row, _)| unchanged(row.key.clone(), row.rev.main)));
        conditions.truncate(COMPARES_MAX);
        conditions
    }
}

/// Indexes devices by line. Omits lines that several devices share, because they identify no
/// device.
fn by_location(
    devices: impl IntoIterator<Item = (String, DeviceLocation)>,
) -> BTreeMap<DeviceLocation, String> {
    let devices = Vec::from_iter(devices);
    let is_unique =
        |at: &DeviceLocation| devices.iter().filter(|(_, other)| other == at).count() == 1;
    devices.iter().filter(|(_, at)| is_unique(at)).cloned().map(|(name, at)| (at, name)).collect()
}

/// The devices of a board that have a command, a label or a wire, as an output or as an input.
fn known_names(board: &str, rows: &[KeyRow]) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    for row in rows {
        let Some((device, part)) = DeviceName::from_key(&row.key) else { continue };
        let input = match part {
            KeyPart::Set | KeyPart::Label | KeyPart::Schedule => None,
            KeyPart::Saved if has_count(row) => None,
            KeyPart::Wire(input) => Some(input),
            _ => continue,
        };
        let devices = [device].into_iter().chain(input);
        names.extend(devices.filter(|device| device.board == board).map(|device| device.name));
    }
    names
}

fn has_count(row: &KeyRow) -> bool {
    serde_json::from_slice(&row.value).is_ok_and(|saved: SavedState| saved.count > 0)
}

fn board_range(board: &str) -> KeyRange {
    KeyRange::prefix(format!("{DEVICES}{board}/").as_bytes())
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};
    use solder_base::types::{Command, KeyRev};
    use solder_core::store::check;

    use super::*;
    use crate::devices::settings::{Drive, HardwareKind};

    const ME: NodeId = NodeId(0xab);

    /// The keys below `devices/`, as a cluster has them.
    #[derive(Clone, Default)]
    struct Cluster {
        rows: BTreeMap<String, (i64, String)>,
        revision: i64,
    }

    impl Cluster {
        fn of(rows: &[(&str, &str)]) -> Cluster {
            let mut cluster = Cluster { revision: 10, ..Cluster::default() };
            rows.iter().for_each(|(key, value)| cluster.put(key, value));
            cluster
        }

        fn put(&mut self, key: &str, value: &str) {
            self.revision += 1;
            self.rows.insert(format!("devices/{key}"), (self.revision, value.to_owned()));
        }

        fn rows(&self) -> Vec<KeyRow> {
            let row = |(key, (revision, value)): (&String, &(i64, String))| KeyRow {
                rev: KeyRev::new(*revision, 0),
                key: key.as_bytes().into(),
                value: value.as_bytes().into(),
                lease: LeaseId::NONE,
                tombstone: false,
            };
            self.rows.iter().map(row).collect()
        }

        /// The keys and values, without lists.
        fn shown(&self) -> String {
            shown(&self.rows())
        }

        fn holds(&self, compare: &Compare) -> bool {
            let CompareValue::Mod(wanted) = compare.value else { panic!("{compare:?}") };
            let found = self.rows().into_iter().filter(|row| compare.range.contains(&row.key));
            let mut found: Vec<Revision> = found.map(|row| row.rev.main).collect();
            if found.is_empty() {
                found.push(Revision(0));
            }
            found.into_iter().all(|found| match compare.result {
                CompareResult::Equal => found == wanted,
                CompareResult::Less => found < wanted,
                _ => panic!("{compare:?}"),
            })
        }

        /// Applies a transaction. Returns false if one of its conditions fails.
        fn carry_out(&mut self, request: &TxnRequest) -> bool {
            assert_eq!(check(&Command::Txn(request.clone())), Ok(()));
            let holds = request.compare.iter().all(|compare| self.holds(compare));
            if holds {
                self.revision += 1;
                self.apply(&request.success);
            }
            holds
        }

        fn apply(&mut self, ops: &[TxnOp]) {
            for op in ops {
                match op {
                    TxnOp::Put(put) => {
                        let text = |bytes: &Bytes| String::from_utf8(bytes.to_vec()).expect("text");
                        self.rows.insert(text(&put.key), (self.revision, text(&put.value)));
                    }
                    TxnOp::DeleteRange(delete) => {
                        self.rows.retain(|key, _| !delete.range.contains(key.as_bytes()))
                    }
                    TxnOp::Txn(txn) => self.apply(&txn.success),
                    TxnOp::Range(_) => panic!("{op:?}"),
                }
            }
        }
    }

    fn shown(rows: &[KeyRow]) -> String {
        let text = |bytes: &Bytes| String::from_utf8_lossy(bytes).into_owned();
        let is_shown = |row: &&KeyRow| {
            matches!(
                DeviceName::from_key(&row.key),
                Some((_, KeyPart::Set | KeyPart::Label | KeyPart::Wire(_)))
            )
        };
        let rows = rows.iter().filter(is_shown);
        let mut rows: Vec<String> = rows
            .map(|row| format!("{}={}", &text(&row.key)[DEVICES.len()..], text(&row.value)))
            .collect();
        rows.sort();
        rows.join(" ")
    }

    /// `lamp@17`: an output; `button<27`: an input.
    fn devices(text: &str) -> BTreeMap<String, DeviceConfig> {
        let device = |text: &str| {
            let (name, line, kind) = match text.split_once('@') {
                Some((name, line)) => (name, line, HardwareKind::Output(Drive::default())),
                None => {
                    let (name, line) = text.split_once('<').expect("a device");
                    (name, line, HardwareKind::Input(Default::default()))
                }
            };
            (name.to_owned(), DeviceConfig::new(&format!("GPIO{line}"), kind))
        };
        text.split(' ').filter(|text| !text.is_empty()).map(device).collect()
    }

    /// Returns the list of a board with these devices. Without `member`, it has the format of
    /// version 0.1.
    fn list(text: &str, member: Option<NodeId>) -> String {
        let devices = devices(text);
        let line = |(name, device): (&String, &DeviceConfig)| {
            json!({
                "name": device.line, "place": device.line.replace("GPIO", "pinctrl-bcm2711:"),
                "direction": if device.is_output() { "output" } else { "input" }, "user": format!("solder {name}"),
            })
        };
        let mut list = json!({ "lines": devices.iter().map(line).collect::<Vec<_>>() });
        if let Some(member) = member {
            let device = |device: &DeviceConfig| json!({ "line": device.line, "direction": if device.is_output() { "output" } else { "input" } });
            let devices = devices.iter().map(|(name, item)| (name.clone(), device(item)));
            list["devices"] = Value::Object(devices.collect());
            list["member"] = member.to_string().into();
        }
        list.to_string()
    }

    struct Case<'a> {
        board: &'a str,
        former_name: Option<&'a str>,
        others: &'a [&'a str],
        devices: &'a str,
    }

    const HALL: Case<'static> =
        Case { board: "hall", former_name: None, others: &["attic"], devices: "lamp@17 button<27" };

    fn renaming(case: &Case<'_>, rows: &[KeyRow], revision: i64) -> RenamePlan {
        let others = case.others.iter().map(|name| (*name).to_owned()).collect();
        let Case { board, former_name, .. } = *case;
        let (devices, revision) = (devices(case.devices), Revision(revision));
        plan_renames(
            &BoardIdentity {
                board,
                member: ME,
                former_name,
                others: &others,
                devices: &devices,
                revision,
            },
            rows,
        )
    }

    /// Simulates a board's startup and its transaction, without concurrent writes. Checks that the
    /// board starts with the same rows that the cluster gets, and that a second startup changes
    /// nothing.
    fn settle(case: &Case<'_>, cluster: &mut Cluster) -> RenamePlan {
        let first = renaming(case, &cluster.rows(), cluster.revision);
        let Some(request) = &first.request else { return first };
        let begun = cluster.revision;
        assert!(cluster.carry_out(request));
        assert_eq!(shown(&first.rows), cluster.shown());
        assert!(!cluster.carry_out(request), "it happens once");
        for revision in [begun, cluster.revision] {
            assert_eq!(renaming(case, &cluster.rows(), revision).request, None);
        }
        first
    }

    #[test]
    fn a_board_takes_its_commands_and_wires_along() {
        for member in [Some(ME), None] {
            let mut cluster = Cluster::of(&[
                ("kitchen", &list("lamp@17 button<27", member)),
                ("kitchen/lamp", "on"),
                ("kitchen/lamp/info", "{}"),
                ("kitchen/lamp/reason", "wire"),
                ("kitchen/lamp/set", "on"),
                ("kitchen/lamp/wire/kitchen/button", "toggle"),
                ("kitchen/lamp/wire/attic/button", "follow"),
                ("kitchen/button/press", "on"),
                ("kitchen/button/label", "Wall button"),
                ("attic/fan/wire/kitchen/button", "hold 30s"),
                ("attic/fan/set", "off"),
            ]);
            let unnamed = cluster.clone();
            let moved = settle(&Case { former_name: Some("kitchen"), ..HALL }, &mut cluster);
            assert_eq!(
                cluster.shown(),
                "attic/fan/set=off attic/fan/wire/hall/button=hold 30s hall/button/label=Wall button hall/lamp/set=on \
                 hall/lamp/wire/attic/button=follow hall/lamp/wire/hall/button=toggle"
            );
            assert_eq!((moved.messages.len(), moved.warnings.len()), (1, 0), "{moved:?}");
            // The revision of `reason` shows that the board has already executed the command.
            assert_eq!(
                cluster.rows["devices/hall/lamp/reason"].0,
                cluster.rows["devices/hall/lamp/set"].0
            );
            assert!(!cluster.rows.contains_key("devices/kitchen"));
            // If the list has the member ID, the former name is not needed.
            assert_eq!(renaming(&HALL, &unnamed.rows(), 99).request.is_some(), member.is_some());
        }
    }

    #[test]
    fn names_of_others_are_left_alone() {
        let rows = [
            ("kitchen", &*list("lamp@17", Some(ME))),
            ("kitchen/lamp/set", "on"),
            ("hall/lamp/set", "off"),
            ("shed", &list("lamp@17", Some(NodeId(7)))),
            ("shed/lamp/set", "on"),
        ];
        let mut cluster = Cluster::of(&rows);
        let before = cluster.shown();
        let deleted = settle(&Case { others: &["kitchen"], ..HALL }, &mut cluster);
        assert!(
            deleted.request.is_none()
                && deleted.warnings[0].contains("another member has that name"),
            "{deleted:?}"
        );
        let twice = settle(&Case { others: &["hall"], ..HALL }, &mut cluster);
        assert!(
            twice.request.is_none() && twice.warnings[0].contains("a different --name"),
            "{twice:?}"
        );
        assert_eq!(cluster.shown(), before);
        let other = settle(
            &Case { former_name: Some("shed"), board: "cellar", ..HALL },
            &mut Cluster::of(&rows[3..]),
        );
        assert_eq!(
            (other.request, other.warnings.len()),
            (None, 0),
            "that list is of another member"
        );
    }

    #[test]
    fn a_device_keeps_what_its_line_had() {
        let before = "hall/fan/set=2 hall/lamp/set=1";
        for (old, new, expected, undecided) in [
            ("lamp@17 fan@22", "light@17 fan@22", "hall/fan/set=2 hall/light/set=1", 0),
            ("lamp@17 fan@22", "fan@17 lamp@22", "hall/fan/set=1 hall/lamp/set=2", 0),
            ("lamp@17 fan@22", "fan@17 heater@22", "hall/fan/set=1 hall/heater/set=2", 0),
            ("lamp@17 fan@22", "lamp@17 fan@22 new@5", before, 0),
            ("lamp@17 fan@22", "lamp@18 fan@22", before, 0),
            // It is unclear whether the name or the device has moved to a free line.
            ("lamp@17 fan@22", "new@17 lamp@18 fan@22", before, 1),
            ("lamp@17 fan@22", "fan@17", before, 1),
            // The direction has changed, so this is a different device.
            ("lamp@17 fan@22", "button<17 fan@22", before, 0),
        ] {
            for member in [Some(ME), None] {
                let rows =
                    [("hall", &*list(old, member)), ("hall/lamp/set", "1"), ("hall/fan/set", "2")];
                let mut cluster = Cluster::of(&rows);
                let settled = settle(&Case { devices: new, ..HALL }, &mut cluster);
                assert_eq!(cluster.shown(), expected, "{old} -> {new}: {settled:?}");
                assert_eq!(settled.warnings.len(), undecided, "{old} -> {new}: {settled:?}");
            }
        }
    }

    #[test]
    fn a_line_gets_a_name_and_its_board_another() {
        let list = list("GPIO17@17 button<27", Some(ME));
        let rows = [
            ("kitchen", &*list),
            ("kitchen/GPIO17/set", "on"),
            ("kitchen/GPIO17/wire/kitchen/button", "toggle"),
        ];
        let mut cluster = Cluster::of(&rows);
        let settled = settle(&Case { devices: "lamp@17 bell<27", ..HALL }, &mut cluster);
        assert_eq!(cluster.shown(), "hall/lamp/set=on hall/lamp/wire/hall/bell=toggle");
        assert_eq!(settled.names["GPIO17"], "lamp");
    }

    #[test]
    fn a_newer_command_counts() {
        let list = list("lamp@17 fan@22", Some(ME));
        let cluster =
            Cluster::of(&[("hall", &list), ("hall/lamp/set", "1"), ("hall/fan/set", "2")]);
        let begun = cluster.revision;
        for (devices, key, expected) in [
            ("light@17 fan@22", "hall/light/set", "hall/fan/set=2 hall/light/set=new"),
            ("light@17 fan@22", "hall/lamp/set", "hall/fan/set=2 hall/light/set=new"),
            // Commands written after startup use the new names.
            ("fan@17 lamp@22", "hall/fan/set", "hall/fan/set=new"),
        ] {
            let (case, mut cluster) = (Case { devices, ..HALL }, cluster.clone());
            let early = renaming(&case, &cluster.rows(), begun).request.expect("it was renamed");
            cluster.put(key, "new");
            assert!(!cluster.carry_out(&early), "{key} has changed since");
            let late = renaming(&case, &cluster.rows(), begun).request.expect("it was renamed");
            assert!(cluster.carry_out(&late));
            assert_eq!(cluster.shown(), expected, "{devices}, {key}");
            // The board has not executed the command yet, so `set` must not look acknowledged.
            let revision = |part: &str| {
                cluster.rows.get(&format!("devices/hall/light/{part}")).map(|row| row.0)
            };
            assert!(revision("set").is_none() || revision("set") != revision("reason"), "{key}");
        }
        // A wire that was deleted after planning must not be recreated.
        let mut cluster = cluster;
        cluster.put("attic/bell/wire/hall/lamp", "follow");
        let early = renaming(&Case { devices: "light@17 fan@22", ..HALL }, &cluster.rows(), begun);
        cluster.rows.remove("devices/attic/bell/wire/hall/lamp");
        assert!(!cluster.carry_out(&early.request.expect("it was renamed")));
    }

    #[test]
    fn a_transaction_takes_many_devices() {
        let names: Vec<String> = (0..100).map(|line| format!("d{line}@{line}")).collect();
        let list = list(&names.join(" "), Some(ME));
        let mut cluster = Cluster::of(&[("kitchen", &list)]);
        (0..100).for_each(|line| cluster.put(&format!("kitchen/d{line}/set"), "on"));
        settle(&Case { devices: &names.join(" "), ..HALL }, &mut cluster);
        assert_eq!(cluster.shown().matches("hall/d").count(), 100);
    }
}
