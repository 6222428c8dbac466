//! What becomes of the keys of this board's devices when the board, or a device in its settings, has got another name.
//!
//! ```text
//!   kitchen/lamp  at GPIO17  --name=hall----------------> hall/lamp      the command, the label, and wires to and from it
//!   hall/lamp     at GPIO17  [devices.light] has GPIO17-> hall/light
//! ```
//!
//! - `devices/<board>` says which line each device had. A device that has the same line and another name is the same device.
//! - Names may be swapped, or move on in a row: all keys move at once. Where a name is still in use for another line, or was before, it
//!   cannot be told whether the name has moved or the device: then every name keeps its keys.
//! - The newest command for a device counts, under whichever of its names it was given.
//! - The transaction has no effect if any of these keys has changed since they were read: then read them again, and ask again. It
//!   replaces the lists from which it follows, so it cannot be repeated.
//!
//! Not here: I/O, clocks.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    places::{Place, place, places},
    settings::Device,
};
use crate::{
    device::{
        BoardList, DEVICES, DeviceName, Listed, Part,
        controller::Saved,
        txn::{delete, put},
    },
    store::RevRecord,
    types::{
        Bytes, Compare, CompareResult, CompareValue, KeyRange, LeaseId, NodeId, Revision, TxnOp, TxnRequest,
    },
};

/// Nested transactions may have as many operations as their parent leaves over of `limits::TXN_OPS_MAX`. For more keys than this, the
/// conditions notice new values and no deletions.
const COMPARES_MAX: usize = 60;
const OPS_MAX: usize = 60;

/// This board as it starts.
#[derive(Clone, Copy, Debug)]
pub(super) struct Start<'a> {
    pub(super) board: &'a str,
    pub(super) member: NodeId,
    /// The name under which its keys may still be (`Member::former_name`).
    pub(super) former_name: Option<&'a str>,
    /// The names of the other members.
    pub(super) others: &'a BTreeSet<String>,
    pub(super) devices: &'a BTreeMap<String, Device>,
    /// The newest revision that this board had when it started. Later commands mean the devices as they are called now.
    pub(super) revision: Revision,
}

/// What has been renamed, and what follows from it.
#[derive(Clone, Debug, Default)]
pub(super) struct Renaming {
    /// The rows as they will be. The moved ones have their old revisions, and the reports of the last start are among them.
    pub(super) rows: Vec<RevRecord>,
    /// `None`: there is nothing to move.
    pub(super) request: Option<TxnRequest>,
    /// Devices of this board whose old names are not in use any more, with their new names: for what is kept beside the store.
    pub(super) names: BTreeMap<String, String>,
    /// A sentence for each name that has changed.
    pub(super) renamed: Vec<String>,
    /// A sentence for each name that keeps its keys because it cannot be told to which device they belong.
    pub(super) undecided: Vec<String>,
}

/// `rows` are all below `devices/`.
pub(super) fn rename(start: &Start<'_>, rows: &[RevRecord]) -> Renaming {
    let mut renaming = Renaming::default();
    let moves = Moves::find(start, rows, &mut renaming);
    let after = moves.apply(rows);
    if after.len() == rows.len() && after.iter().all(|(key, row)| *key == row.key) {
        return Renaming { rows: rows.to_vec(), renamed: Vec::new(), ..renaming };
    }
    let key = BoardList::key(start.board);
    let value: Bytes = serde_json::to_vec(&moves.own_list()).expect("texts").into();
    let others = after.iter().filter(|(other, _)| **other != key);
    renaming.rows = others.map(|(key, row)| RevRecord { key: key.clone(), ..(*row).clone() }).collect();
    renaming.rows.extend(moves.list().map(|(row, _)| RevRecord { key, value: value.clone(), ..row.clone() }));
    if start.others.contains(start.board) {
        renaming.undecided.push(format!(
            "another member is called {0}, too, so the commands and wires of this board's devices are not moved to {0}: give one of the \
             two another --name",
            start.board
        ));
        return renaming;
    }
    renaming.request = Some(moves.request(rows, &after, value));
    renaming
}

/// Devices that have another name now: by the board below which their keys are. The present board is there in any case.
struct Moves<'a> {
    start: &'a Start<'a>,
    names: BTreeMap<&'a str, BTreeMap<String, String>>,
    /// The lists of these boards, as far as they are there.
    lists: BTreeMap<&'a str, (&'a RevRecord, BoardList)>,
}

/// The rows by the keys that they will have.
type After<'a> = BTreeMap<Bytes, &'a RevRecord>;

impl<'a> Moves<'a> {
    fn find(start: &'a Start<'a>, rows: &'a [RevRecord], renaming: &mut Renaming) -> Moves<'a> {
        let list = |row: &'a RevRecord| (row, BoardList::parse(&row.value).unwrap_or_default());
        let lists = rows.iter().filter_map(|row| Some((BoardList::board_of(&row.key)?, list(row))));
        let mut lists: BTreeMap<&str, (&RevRecord, BoardList)> = lists.collect();
        let member = start.member.to_string();
        let is_ours = |board: &str| match lists.get(board).map_or("", |(_, list)| &list.member) {
            // The list is of a released build, or missing.
            "" => board == start.board || start.former_name == Some(board),
            other => other == member,
        };
        let boards = lists.keys().copied().chain(start.former_name).chain([start.board]);
        let boards: BTreeSet<&str> = boards.filter(|board| is_ours(board)).collect();
        let names = BTreeMap::from([(start.board, BTreeMap::new())]);
        let mut moves = Moves { start, names, lists: BTreeMap::new() };
        for board in boards {
            let known = known_names(board, rows);
            let (own, is_taken) = (start.board, board != start.board && start.others.contains(board));
            if is_taken && !known.is_empty() {
                renaming.undecided.push(format!(
                    "this board was called {board}, and another member has that name now: the commands and wires below \
                     {DEVICES}{board}/ stay there. Give them again for {own}"
                ));
            } else if board != own && !known.is_empty() {
                let text = format!(
                    "this board was called {board}: the commands and wires of its devices move to {own}"
                );
                renaming.renamed.push(text);
            }
            if is_taken {
                continue;
            }
            let list = lists.remove(board);
            let names = list.as_ref().map(|(_, list)| moves.of_board(board, list, &known, renaming));
            moves.lists.extend(list.map(|list| (board, list)));
            moves.names.insert(board, names.unwrap_or_default());
        }
        moves
    }

    /// The devices of this list that have another name now.
    fn of_board(
        &self,
        board: &str,
        list: &BoardList,
        known: &BTreeSet<String>,
        renaming: &mut Renaming,
    ) -> BTreeMap<String, String> {
        let (before, now) = (places(list, known), self.start.devices);
        let places_now =
            now.iter().map(|(name, one)| (name.clone(), (place(list, &one.line), one.is_output())));
        let (old, new) = (by_place(before.clone()), by_place(places_now));
        let next = old.into_iter().filter_map(|(at, old)| Some((old, (new.get(&at)?.clone(), at.0))));
        let mut next = BTreeMap::from_iter(next.filter(|(old, (new, _))| old != new));
        let follows: BTreeSet<String> = next.values().map(|(new, _)| new.clone()).collect();
        let firsts: Vec<String> = next.keys().filter(|name| !follows.contains(*name)).cloned().collect();
        for first in firsts {
            let mut row = vec![first.clone()];
            while let Some((name, _)) = next.get(&row[row.len() - 1]) {
                row.push(name.clone());
            }
            if !now.contains_key(&first) && !before.contains_key(&row[row.len() - 1]) {
                continue;
            }
            for old in row {
                if let Some((new, line)) = next.remove(&old).filter(|_| known.contains(&old)) {
                    renaming.undecided.push(format!(
                        "{line} was {board}/{old} and is {new} now, but one of these names is or was in use for another line: the \
                         commands and wires of {old} do not move to {new}. `solder gpio list` shows what {new} does"
                    ));
                }
            }
        }
        for (old, (new, _)) in &next {
            if known.contains(old) {
                renaming.renamed.push(format!(
                    "the device {old} is called {new} now, and keeps its last command and its wires"
                ));
            }
            if !now.contains_key(old) {
                renaming.names.insert(old.clone(), new.clone());
            }
        }
        next.into_iter().map(|(old, (new, _))| (old, new)).collect()
    }

    fn is_configured(&self, device: &DeviceName) -> bool {
        device.board == self.start.board && self.start.devices.contains_key(&device.name)
    }

    /// The present name of a device, in a key that was written in revision `changed`.
    fn now(&self, device: &DeviceName, changed: Revision) -> DeviceName {
        let Some(names) = self.names.get(&*device.board) else { return device.clone() };
        if changed > self.start.revision && self.is_configured(device) {
            return device.clone();
        }
        DeviceName::new(self.start.board, names.get(&device.name).unwrap_or(&device.name))
    }

    fn apply<'r>(&self, rows: &'r [RevRecord]) -> After<'r> {
        // A device may have commands under several of its names. The newest one is inserted last.
        let commands = rows.iter().filter_map(|row| Some((row.rev.main, DeviceName::of_key(&row.key)?)));
        let commands = BTreeSet::from_iter(commands.filter(|(_, (_, part))| *part == Part::Set));
        let commanded =
            commands.into_iter().map(|(at, (device, _))| (self.now(&device, at), device)).collect();
        let mut after = After::new();
        for row in rows {
            let Some(key) = self.new_key(row, &commanded) else { continue };
            let newest = after.entry(key).or_insert(row);
            if newest.rev < row.rev {
                *newest = row;
            }
        }
        after
    }

    /// `None`: the row goes.
    fn new_key(&self, row: &RevRecord, commanded: &BTreeMap<DeviceName, DeviceName>) -> Option<Bytes> {
        let Some((device, part)) = DeviceName::of_key(&row.key) else {
            let is_former = |board| board != self.start.board && self.names.contains_key(board);
            return (!BoardList::board_of(&row.key).is_some_and(is_former)).then(|| row.key.clone());
        };
        let changed = row.rev.main;
        let now = self.now(&device, changed);
        match part {
            Part::Wire(input) => Some(now.key(&Part::Wire(self.now(&input, changed)))),
            Part::Label | Part::Schedule => Some(now.key(&part)),
            Part::Saved if has_count(row) => Some(now.key(&part)),
            // The board restores a renamed output from `set`, or from its own files.
            Part::Saved => (now == device).then(|| row.key.clone()),
            // The others say what `set` is.
            Part::Set | Part::Reason | Part::Asked | Part::Info => match commanded.get(&now) {
                Some(newest) => (*newest == device).then(|| now.key(&part)),
                None => (now == device).then(|| row.key.clone()),
            },
            Part::State | Part::Press => {
                (now == device || self.is_configured(&device)).then(|| row.key.clone())
            }
        }
    }

    /// The list from which the board's new one is made.
    fn list(&self) -> Option<(&'a RevRecord, &BoardList)> {
        let known = self.lists.get(self.start.board).or_else(|| self.lists.values().next());
        known.map(|(row, list)| (*row, list))
    }

    /// `devices/<board>` until the board's first report: it has the devices as they are called now, so that nothing is moved twice.
    /// Those that were removed stay in it, because the board still has to remove their keys.
    fn own_list(&self) -> BoardList {
        let list = self.list().map(|(_, list)| list.clone()).unwrap_or_default();
        let is_renamed = |name: &String| self.names.values().any(|names| names.contains_key(name));
        let mut devices = list.devices.unwrap_or_default();
        devices.retain(|name, _| !is_renamed(name));
        devices.extend(self.start.devices.iter().map(|(name, device)| {
            let (line, direction) = (device.line.clone(), crate::device::direction(device.is_output()));
            (name.clone(), Listed { line, direction, ..Listed::default() })
        }));
        BoardList { member: self.start.member.to_string(), devices: Some(devices), ..list }
    }

    fn request(&self, rows: &[RevRecord], after: &After<'_>, list: Bytes) -> TxnRequest {
        let own = self.start.board;
        let is_there = |key: &&Bytes| rows.iter().any(|row| row.key == **key);
        // In this order, a reason comes before its `set`, as in reports.
        let mut puts = BTreeMap::from([(BoardList::key(own), list)]);
        let mut gone =
            BTreeSet::from_iter(rows.iter().map(|row| &row.key).filter(|key| !after.contains_key(*key)));
        for (key, row) in after.iter().filter(|(key, row)| **key != row.key) {
            let Some((device, part)) = DeviceName::of_key(key) else { continue };
            match part {
                Part::Wire(_) | Part::Label | Part::Schedule | Part::Saved => {
                    drop(puts.insert(key.clone(), row.value.clone()))
                }
                // A command with a time limit has had its time. The board writes what came of it.
                Part::Set if !row.lease.is_none() => gone.extend(Some(key).filter(is_there)),
                Part::Set => {
                    // With a reason of the same revision, the board takes `set` for its own: it has begun with that command already.
                    // After a crash, its store may have lacked a command that it had executed. That one has been acknowledged.
                    let reason = after.get(&device.key(&Part::Reason));
                    let is_acknowledged = reason.is_some_and(|reason| reason.rev.main >= row.rev.main);
                    if row.rev.main <= self.start.revision || is_acknowledged {
                        let reason = reason.map_or_else(|| b"a client".into(), |row| row.value.clone());
                        puts.insert(device.key(&Part::Reason), reason);
                    }
                    puts.insert(key.clone(), row.value.clone());
                }
                _ => {}
            }
        }
        // What is left of a former board goes as a whole.
        let former =
            Vec::from_iter(self.names.keys().filter(|board| **board != own).map(|board| below(board)));
        gone.retain(|key| !puts.contains_key(*key) && !former.iter().any(|range| range.contains(key)));
        let deletes = gone.into_iter().cloned().map(KeyRange::single).chain(former).map(delete);
        let ops = Vec::from_iter(
            deletes.chain(puts.into_iter().map(|(key, value)| put(key, value, LeaseId::NONE))),
        );
        let nested =
            ops.chunks(OPS_MAX).map(|ops| TxnRequest { success: ops.into(), ..TxnRequest::default() });
        let success = nested.map(Box::new).map(TxnOp::Txn).collect();
        TxnRequest { compare: self.conditions(rows, after), success, failure: Vec::new() }
    }

    /// Everything is as it was read.
    fn conditions(&self, rows: &[RevRecord], after: &After<'_>) -> Vec<Compare> {
        let newest = rows.iter().map(|row| row.rev.main).max().unwrap_or_default();
        let compare = |range, result, revision| Compare { range, result, value: CompareValue::Mod(revision) };
        let unchanged = |key, revision| compare(KeyRange::single(key), CompareResult::Equal, revision);
        let mut conditions = Vec::new();
        for board in self.names.keys() {
            let list = rows.iter().find(|row| row.key == BoardList::key(board)).map(|row| row.rev.main);
            conditions.push(unchanged(BoardList::key(board), list.unwrap_or_default()));
            conditions.push(compare(below(board), CompareResult::Less, Revision(newest.0 + 1)));
        }
        let moved = after.iter().filter(|(key, row)| **key != row.key);
        let mut moved =
            Vec::from_iter(moved.filter_map(|(_, row)| Some((row, DeviceName::of_key(&row.key)?))));
        moved.retain(|(_, (_, part))| matches!(part, Part::Set | Part::Label) || part.is_automation());
        // Wires to outputs of other boards are in none of the ranges above, so they come first.
        moved.sort_by_key(|(_, (device, _))| self.names.contains_key(&*device.board));
        conditions.extend(moved.iter().map(|(row, _)| unchanged(row.key.clone(), row.rev.main)));
        conditions.truncate(COMPARES_MAX);
        conditions
    }
}

/// Places that two devices have tell nothing.
fn by_place(devices: impl IntoIterator<Item = (String, Place)>) -> BTreeMap<Place, String> {
    let devices = Vec::from_iter(devices);
    let is_unique = |place: &Place| devices.iter().filter(|(_, other)| other == place).count() == 1;
    devices.iter().filter(|(_, place)| is_unique(place)).cloned().map(|(name, place)| (place, name)).collect()
}

/// The devices of a board that have a command, a label or a wire, as an output or as an input.
fn known_names(board: &str, rows: &[RevRecord]) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    for row in rows {
        let Some((device, part)) = DeviceName::of_key(&row.key) else { continue };
        let input = match part {
            Part::Set | Part::Label | Part::Schedule => None,
            Part::Saved if has_count(row) => None,
            Part::Wire(input) => Some(input),
            _ => continue,
        };
        names.extend([device].into_iter().chain(input).filter(|one| one.board == board).map(|one| one.name));
    }
    names
}

fn has_count(row: &RevRecord) -> bool {
    serde_json::from_slice(&row.value).is_ok_and(|saved: Saved| saved.count > 0)
}

fn below(board: &str) -> KeyRange {
    KeyRange::prefix(format!("{DEVICES}{board}/").as_bytes())
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::{
        devices::settings::{Drive, Kind},
        store::check,
        types::{Command, KeyRev},
    };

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

        fn rows(&self) -> Vec<RevRecord> {
            let row = |(key, (revision, value)): (&String, &(i64, String))| RevRecord {
                rev: KeyRev::new(*revision, 0),
                key: key.as_bytes().into(),
                value: value.as_bytes().into(),
                create: Revision(*revision),
                version: 1,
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

        /// False: a condition does not hold.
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

    fn shown(rows: &[RevRecord]) -> String {
        let text = |bytes: &Bytes| String::from_utf8_lossy(bytes).into_owned();
        let is_shown = |row: &&RevRecord| {
            matches!(DeviceName::of_key(&row.key), Some((_, Part::Set | Part::Label | Part::Wire(_))))
        };
        let rows = rows.iter().filter(is_shown);
        let mut rows: Vec<String> =
            rows.map(|row| format!("{}={}", &text(&row.key)[DEVICES.len()..], text(&row.value))).collect();
        rows.sort();
        rows.join(" ")
    }

    /// `lamp@17`: an output; `button<27`: an input.
    fn devices(text: &str) -> BTreeMap<String, Device> {
        let device = |text: &str| {
            let (name, line, kind) = match text.split_once('@') {
                Some((name, line)) => (name, line, Kind::Output(Drive::default())),
                None => {
                    let (name, line) = text.split_once('<').expect("a device");
                    (name, line, Kind::Input(Default::default()))
                }
            };
            (name.to_owned(), Device::plain(&format!("GPIO{line}"), kind))
        };
        text.split(' ').filter(|text| !text.is_empty()).map(device).collect()
    }

    /// The list of a board with these devices, as this build writes it, or as 0.1 did.
    fn list(text: &str, member: Option<NodeId>) -> String {
        let devices = devices(text);
        let line = |(name, device): (&String, &Device)| {
            json!({
                "name": device.line, "place": device.line.replace("GPIO", "pinctrl-bcm2711:"),
                "direction": if device.is_output() { "output" } else { "input" }, "user": format!("solder {name}"),
            })
        };
        let mut list = json!({ "lines": devices.iter().map(line).collect::<Vec<_>>() });
        if let Some(member) = member {
            let device = |device: &Device| json!({ "line": device.line, "direction": if device.is_output() { "output" } else { "input" } });
            let devices = devices.iter().map(|(name, one)| (name.clone(), device(one)));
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

    fn renaming(case: &Case<'_>, rows: &[RevRecord], revision: i64) -> Renaming {
        let others = case.others.iter().map(|name| (*name).to_owned()).collect();
        let Case { board, former_name, .. } = *case;
        let (devices, revision) = (devices(case.devices), Revision(revision));
        rename(&Start { board, member: ME, former_name, others: &others, devices: &devices, revision }, rows)
    }

    /// The start of a board and its transaction, which nothing disturbs. The rows that it begins with are those that the cluster gets,
    /// and a second start changes nothing.
    fn settle(case: &Case<'_>, cluster: &mut Cluster) -> Renaming {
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
            assert_eq!((moved.renamed.len(), moved.undecided.len()), (1, 0), "{moved:?}");
            // The board has carried out that command already: the reason tells it so.
            assert_eq!(cluster.rows["devices/hall/lamp/reason"].0, cluster.rows["devices/hall/lamp/set"].0);
            assert!(!cluster.rows.contains_key("devices/kitchen"));
            // A list that names the member needs no other proof.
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
        let gone = settle(&Case { others: &["kitchen"], ..HALL }, &mut cluster);
        assert!(
            gone.request.is_none() && gone.undecided[0].contains("another member has that name"),
            "{gone:?}"
        );
        let twice = settle(&Case { others: &["hall"], ..HALL }, &mut cluster);
        assert!(twice.request.is_none() && twice.undecided[0].contains("another --name"), "{twice:?}");
        assert_eq!(cluster.shown(), before);
        let other = settle(
            &Case { former_name: Some("shed"), board: "cellar", ..HALL },
            &mut Cluster::of(&rows[3..]),
        );
        assert_eq!((other.request, other.undecided.len()), (None, 0), "that list is of another member");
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
            // The name has moved to a free line, or the device has: who knows.
            ("lamp@17 fan@22", "new@17 lamp@18 fan@22", before, 1),
            ("lamp@17 fan@22", "fan@17", before, 1),
            // It is another device.
            ("lamp@17 fan@22", "button<17 fan@22", before, 0),
        ] {
            for member in [Some(ME), None] {
                let rows = [("hall", &*list(old, member)), ("hall/lamp/set", "1"), ("hall/fan/set", "2")];
                let mut cluster = Cluster::of(&rows);
                let settled = settle(&Case { devices: new, ..HALL }, &mut cluster);
                assert_eq!(cluster.shown(), expected, "{old} -> {new}: {settled:?}");
                assert_eq!(settled.undecided.len(), undecided, "{old} -> {new}: {settled:?}");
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
        let cluster = Cluster::of(&[("hall", &list), ("hall/lamp/set", "1"), ("hall/fan/set", "2")]);
        let begun = cluster.revision;
        for (devices, key, expected) in [
            ("light@17 fan@22", "hall/light/set", "hall/fan/set=2 hall/light/set=new"),
            ("light@17 fan@22", "hall/lamp/set", "hall/fan/set=2 hall/light/set=new"),
            // After the start, the names are today's.
            ("fan@17 lamp@22", "hall/fan/set", "hall/fan/set=new"),
        ] {
            let (case, mut cluster) = (Case { devices, ..HALL }, cluster.clone());
            let early = renaming(&case, &cluster.rows(), begun).request.expect("it was renamed");
            cluster.put(key, "new");
            assert!(!cluster.carry_out(&early), "{key} has changed since");
            let late = renaming(&case, &cluster.rows(), begun).request.expect("it was renamed");
            assert!(cluster.carry_out(&late));
            assert_eq!(cluster.shown(), expected, "{devices}, {key}");
            // The board has yet to carry it out, so `set` must not look like its own.
            let revision =
                |part: &str| cluster.rows.get(&format!("devices/hall/light/{part}")).map(|row| row.0);
            assert!(revision("set").is_none() || revision("set") != revision("reason"), "{key}");
        }
        // A wire that was removed meanwhile does not come back.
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
