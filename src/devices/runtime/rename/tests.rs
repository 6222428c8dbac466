//! Applies rename plans to a model of the store, and checks where the keys end up.

use std::time::Duration;

use serde_json::json;
use solder_base::types::{Command, Compare, CompareResult, CompareValue, KeyRev, LeaseId, TxnOp};
use solder_device_logic::controller::NumberSpec;
use solder_device_logic::{DEVICES, DeviceName, KeyPart};
use solder_mvcc::store::check;

use super::*;
use crate::settings::{Drive, HardwareKind};

const ME: NodeId = NodeId(0xab);

/// The keys below `devices/`, as a cluster has them.
#[derive(Clone, Default)]
struct Cluster {
    rows: BTreeMap<String, KeyRow>,
    revision: i64,
}

impl Cluster {
    fn of(rows: &[(&str, &str)]) -> Cluster {
        let mut cluster = Cluster { revision: 10, ..Cluster::default() };
        for (key, value) in rows {
            cluster.put(key, value);
        }
        cluster
    }

    fn put(&mut self, key: &str, value: &str) {
        self.revision += 1;
        self.insert(format!("devices/{key}"), value.as_bytes().into());
    }

    fn insert(&mut self, key: String, value: Bytes) {
        let row = KeyRow {
            rev: KeyRev::new(self.revision, 0),
            key: key.as_bytes().into(),
            value,
            lease: LeaseId::NONE,
            tombstone: false,
        };
        self.rows.insert(key, row);
    }

    fn rows(&self) -> Vec<KeyRow> {
        self.rows.values().cloned().collect()
    }

    fn revision_of(&self, key: &str) -> Option<Revision> {
        self.rows.get(&format!("devices/{key}")).map(|row| row.rev.main)
    }

    fn summary(&self) -> String {
        summarize(&self.rows())
    }

    fn holds(&self, compare: &Compare) -> bool {
        let CompareValue::Mod(expected) = compare.value else { panic!("{compare:?}") };

        let rows = self.rows.values().filter(|row| compare.range.contains(&row.key));
        let mut revisions: Vec<Revision> = rows.map(|row| row.rev.main).collect();
        if revisions.is_empty() {
            revisions.push(Revision(0));
        }

        revisions.into_iter().all(|revision| match compare.result {
            CompareResult::Equal => revision == expected,
            CompareResult::Less => revision < expected,
            _ => panic!("{compare:?}"),
        })
    }

    /// Applies a transaction. Returns false if one of its conditions fails.
    fn commit(&mut self, request: &TxnRequest) -> bool {
        assert_eq!(check(&Command::Txn(request.clone())), Ok(()));
        assert!(request.op_count() <= solder_base::types::limits::TXN_OPS_MAX);
        if !request.compare.iter().all(|compare| self.holds(compare)) {
            return false;
        }

        self.revision += 1;
        self.apply(&request.success);
        true
    }

    fn apply(&mut self, ops: &[TxnOp]) {
        for op in ops {
            match op {
                TxnOp::Put(put) => self.insert(text(&put.key).to_owned(), put.value.clone()),
                TxnOp::DeleteRange(delete) => {
                    self.rows.retain(|key, _| !delete.range.contains(key.as_bytes()))
                }
                TxnOp::Txn(txn) => self.apply(&txn.success),
                TxnOp::Range(_) => panic!("{op:?}"),
            }
        }
    }
}

fn text(bytes: &[u8]) -> &str {
    str::from_utf8(bytes).expect("text")
}

/// Formats the commands, labels, rules and limits as sorted `key=value` pairs.
fn summarize(rows: &[KeyRow]) -> String {
    let mut pairs = Vec::new();
    for row in rows {
        let Some((_, part)) = DeviceName::from_key(&row.key) else { continue };
        if matches!(part, KeyPart::Set | KeyPart::Label | KeyPart::Limit) || part.is_automation() {
            pairs.push(format!("{}={}", text(&row.key[DEVICES.len()..]), text(&row.value)));
        }
    }

    pairs.sort();
    pairs.join(" ")
}

/// Parses a list of devices. `lamp@17` is an output, and `button<27` is an input. Other words
/// are virtual devices, such as `away:switch`.
fn devices(text: &str) -> BTreeMap<String, DeviceConfig> {
    let mut devices = BTreeMap::new();
    for word in text.split_whitespace() {
        if let Some((name, kind)) = word.split_once(':') {
            devices.insert(name.to_owned(), virtual_device(kind));
            continue;
        }

        let (name, line) = word.split_once(['@', '<']).expect("a device");
        let kind = if word.contains('@') {
            HardwareKind::Output(Drive::default())
        } else {
            HardwareKind::Input(Duration::ZERO)
        };
        devices.insert(name.to_owned(), DeviceConfig::new(&format!("GPIO{line}"), kind));
    }
    devices
}

fn virtual_device(kind: &str) -> DeviceConfig {
    let max_age_ms = match kind {
        "set-point" => None,
        "reading" => Some(60_000),
        _ => return DeviceConfig::new("virtual", HardwareKind::Virtual),
    };
    let range = NumberRange { max_age_ms, ..NumberRange::default() };
    let spec = NumberSpec { range, unit: String::new(), initial: None };
    DeviceConfig::new("virtual", HardwareKind::Number(spec))
}

/// Returns the list of a board with these devices. Without `member`, it has only lines, from
/// which the devices are inferred.
fn list(text: &str, member: Option<NodeId>) -> String {
    let mut lines = Vec::new();
    let mut listed_devices = json!({});
    for (name, device) in devices(text) {
        let direction = if device.is_output() { "output" } else { "input" };
        lines.push(json!({
            "name": device.line,
            "place": device.line.replace("GPIO", "pinctrl-bcm2711:"),
            "direction": direction,
            "user": format!("solder {name}"),
        }));
        listed_devices[name] =
            json!({ "line": device.line, "direction": direction, "number": number_range(&device) });
    }

    let mut list = json!({ "lines": lines });
    if let Some(member) = member {
        list["devices"] = listed_devices;
        list["member"] = member.to_string().into();
    }
    list.to_string()
}

/// The settings with which a board starts.
struct Case<'a> {
    board: &'a str,
    former_name: Option<&'a str>,
    others: &'a [&'a str],
    devices: &'a str,
    noted: &'a [(&'a str, &'a str)],
}

const HALL: Case<'static> = Case {
    board: "hall",
    former_name: None,
    others: &["attic"],
    devices: "lamp@17 button<27",
    noted: &[],
};

fn plan_at(case: &Case<'_>, rows: &[KeyRow], start_revision: i64) -> RenamePlan {
    let others = case.others.iter().map(|name| (*name).to_owned()).collect();
    let identity = BoardIdentity {
        board: case.board,
        member: ME,
        former_name: case.former_name,
        others: &others,
        devices: &devices(case.devices),
        programs: &Checksums::new(),
        noted: &case.noted.iter().map(|&(old, new)| (old.to_owned(), new.to_owned())).collect(),
        revision: Revision(start_revision),
        read_at: rows.iter().map(|row| row.rev.main).max().unwrap_or_default(),
    };
    plan_renames(&identity, rows)
}

/// Simulates a board's startup and its transaction, without concurrent writes. Checks that the
/// board starts with the same rows that the cluster gets, and that a second startup changes
/// nothing.
fn start_board(case: &Case<'_>, cluster: &mut Cluster) -> RenamePlan {
    let start_revision = cluster.revision;
    let plan = plan_at(case, &cluster.rows(), start_revision);
    let Some(request) = &plan.request else { return plan };

    assert!(cluster.commit(request));
    assert_eq!(summarize(&plan.rows), cluster.summary());

    assert!(!cluster.commit(request), "the transaction applies only once");
    for revision in [start_revision, cluster.revision] {
        assert_eq!(plan_at(case, &cluster.rows(), revision).request, None);
    }
    plan
}

#[test]
fn a_renamed_board_keeps_its_commands_and_wires() {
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
        let old_rows = cluster.rows();

        let plan = start_board(&Case { former_name: Some("kitchen"), ..HALL }, &mut cluster);

        assert_eq!(
            cluster.summary(),
            "attic/fan/set=off attic/fan/wire/hall/button=hold 30s hall/button/label=Wall button \
             hall/lamp/set=on hall/lamp/wire/attic/button=follow hall/lamp/wire/hall/button=toggle"
        );
        assert_eq!(plan.messages.len(), 1, "{plan:?}");
        assert!(plan.warnings.is_empty(), "{plan:?}");
        assert!(!cluster.rows.contains_key("devices/kitchen"));

        // The revision of `reason` shows that the board has already executed the command.
        assert_eq!(cluster.revision_of("hall/lamp/reason"), cluster.revision_of("hall/lamp/set"));

        // If the list has the member ID, the former name is not needed.
        assert_eq!(plan_at(&HALL, &old_rows, 99).request.is_some(), member.is_some());
    }
}

#[test]
fn moves_nothing_from_or_to_the_name_of_another_member() {
    let rows = [
        ("kitchen", &*list("lamp@17", Some(ME))),
        ("kitchen/lamp/set", "on"),
        ("hall/lamp/set", "off"),
        ("shed", &list("lamp@17", Some(NodeId(7)))),
        ("shed/lamp/set", "on"),
    ];
    let mut cluster = Cluster::of(&rows);
    let before = cluster.summary();

    let plan = start_board(&Case { others: &["kitchen"], ..HALL }, &mut cluster);
    assert_eq!(plan.request, None);
    assert!(plan.warnings[0].contains("another member has that name"), "{plan:?}");

    let plan = start_board(&Case { others: &["hall"], ..HALL }, &mut cluster);
    assert_eq!(plan.request, None);
    assert!(plan.warnings[0].contains("a different --name"), "{plan:?}");

    assert_eq!(cluster.summary(), before);
}

#[test]
fn ignores_a_list_that_another_member_wrote() {
    let list = list("lamp@17", Some(NodeId(7)));
    let mut cluster = Cluster::of(&[("shed", &list), ("shed/lamp/set", "on")]);

    let case = Case { former_name: Some("shed"), board: "cellar", ..HALL };
    let plan = start_board(&case, &mut cluster);

    assert_eq!(plan.request, None);
    assert!(plan.warnings.is_empty(), "{plan:?}");
}

#[test]
fn commands_follow_the_line_unless_the_rename_is_ambiguous() {
    let before = "hall/fan/set=2 hall/lamp/set=1";
    for (old, new, expected, warnings) in [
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

            let plan = start_board(&Case { devices: new, ..HALL }, &mut cluster);

            assert_eq!(cluster.summary(), expected, "{old} -> {new}: {plan:?}");
            assert_eq!(plan.warnings.len(), warnings, "{old} -> {new}: {plan:?}");
        }
    }
}

#[test]
fn renames_a_board_and_its_devices_together() {
    let list = list("GPIO17@17 button<27", Some(ME));
    let rows = [
        ("kitchen", &*list),
        ("kitchen/GPIO17/set", "on"),
        ("kitchen/GPIO17/wire/kitchen/button", "toggle"),
    ];
    let mut cluster = Cluster::of(&rows);

    let plan = start_board(&Case { devices: "lamp@17 bell<27", ..HALL }, &mut cluster);

    assert_eq!(cluster.summary(), "hall/lamp/set=on hall/lamp/wire/hall/bell=toggle");
    assert_eq!(plan.names["GPIO17"], "lamp");
}

fn cluster_with_lamp_and_fan() -> Cluster {
    let list = list("lamp@17 fan@22", Some(ME));
    Cluster::of(&[("hall", &list), ("hall/lamp/set", "1"), ("hall/fan/set", "2")])
}

#[test]
fn a_command_sent_after_planning_wins() {
    for (devices, key, expected) in [
        ("light@17 fan@22", "hall/light/set", "hall/fan/set=2 hall/light/set=new"),
        ("light@17 fan@22", "hall/lamp/set", "hall/fan/set=2 hall/light/set=new"),
        // Commands written after startup use the new names.
        ("fan@17 lamp@22", "hall/fan/set", "hall/fan/set=new"),
    ] {
        let case = Case { devices, ..HALL };
        let mut cluster = cluster_with_lamp_and_fan();
        let start_revision = cluster.revision;
        let outdated = plan_at(&case, &cluster.rows(), start_revision).request.expect("a rename");

        cluster.put(key, "new");
        assert!(!cluster.commit(&outdated), "{key} has changed since");

        let current = plan_at(&case, &cluster.rows(), start_revision).request.expect("a rename");
        assert!(cluster.commit(&current));
        assert_eq!(cluster.summary(), expected, "{devices}, {key}");

        // The board has not executed the command yet, so `set` must not look acknowledged.
        if let Some(set_revision) = cluster.revision_of("hall/light/set") {
            assert_ne!(cluster.revision_of("hall/light/reason"), Some(set_revision), "{key}");
        }
    }
}

#[test]
fn does_not_recreate_a_wire_deleted_after_planning() {
    let mut cluster = cluster_with_lamp_and_fan();
    let start_revision = cluster.revision;
    cluster.put("attic/bell/wire/hall/lamp", "follow");
    let case = Case { devices: "light@17 fan@22", ..HALL };
    let request = plan_at(&case, &cluster.rows(), start_revision).request.expect("a rename");

    cluster.rows.remove("devices/attic/bell/wire/hall/lamp");

    assert!(!cluster.commit(&request));
}

#[test]
fn moves_a_hundred_devices_in_one_transaction() {
    let names: Vec<String> = (0..100).map(|line| format!("d{line}@{line}")).collect();
    let devices = names.join(" ");
    let mut cluster = Cluster::of(&[("kitchen", &list(&devices, Some(ME)))]);
    for line in 0..100 {
        cluster.put(&format!("kitchen/d{line}/set"), "on");
    }

    start_board(&Case { devices: &devices, ..HALL }, &mut cluster);

    assert_eq!(cluster.summary().matches("hall/d").count(), 100);
}

#[test]
fn moves_thousands_of_rules_in_one_transaction() {
    let mut cluster = Cluster::of(&[("kitchen", &list(HALL.devices, Some(ME)))]);
    for index in 0..5000 {
        let key = format!("kitchen/d{}/rule/r{index}", index / 100);
        cluster.put(&key, "on while kitchen/button on");
    }

    start_board(&HALL, &mut cluster);

    assert_eq!(cluster.summary().matches("on while hall/button on").count(), 5000);
}

#[test]
fn a_virtual_device_needs_a_note_unless_it_is_the_only_one_of_its_kind() {
    let note = &[("a", "b")][..];
    for (old, new, noted, expected) in [
        ("a:switch", "b:switch", &[][..], "b"),
        ("a:switch x:reading", "b:switch x:reading", &[], "b"),
        ("a:set-point x:switch", "b:set-point x:switch", &[], "b"),
        ("a:switch", "b:set-point", &[], "a"),
        ("a:set-point", "b:reading", &[], "a"),
        ("a:switch x:switch", "b:switch x:switch", &[], "a"),
        ("a:switch x:switch", "b:switch x:switch", note, "b"),
        ("a:reading x:reading", "b:reading x:reading", note, "b"),
        // A note does not make the remaining switches a match.
        ("a:switch x:switch", "b:switch y:switch", &[("x", "y")], "a"),
        ("a@17", "b@18 x@17", note, "b"),
        ("a@17 b@18", "b@17", note, "b"),
    ] {
        let mut cluster = Cluster::of(&[("hall", &list(old, Some(ME))), ("hall/a/label", "A")]);

        let plan = start_board(&Case { devices: new, noted, ..HALL }, &mut cluster);

        assert_eq!(cluster.summary(), format!("hall/{expected}/label=A"), "{old} -> {new}");
        assert!(plan.warnings.is_empty(), "{plan:?}");
    }
}

#[test]
fn a_noted_device_takes_no_command_or_label_from_a_removed_device() {
    let mut cluster = cluster_with_lamp_and_fan();
    cluster.put("hall/fan/label", "Fan");

    start_board(&Case { devices: "fan@17", noted: &[("lamp", "fan")], ..HALL }, &mut cluster);

    assert_eq!(cluster.summary(), "hall/fan/set=1");
}

#[test]
fn a_waiting_command_reaches_a_set_point_but_not_a_reading() {
    for (kind, still_waits) in [("set-point", true), ("reading", false)] {
        let list = list(&format!("a:{kind}"), Some(ME));
        let mut cluster =
            Cluster::of(&[("hall", &list), ("hall/a/reason", "client"), ("hall/a/set", "21")]);

        start_board(&Case { devices: &format!("b:{kind}"), ..HALL }, &mut cluster);

        let waits = cluster.revision_of("hall/b/set") > cluster.revision_of("hall/b/reason");
        assert_eq!(waits, still_waits, "{kind}");
    }
}
