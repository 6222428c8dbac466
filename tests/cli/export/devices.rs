//! Rules, limits and labels on a board with simulated devices.

use std::fs;

use serde_json::json;
use tempfile::TempDir;
use test_support::server::Server;
use test_support::wait::until;

use super::{Import, file, numbered, value};
use crate::cli::access::new_access;
use crate::cli::board::Board;

const LIMIT: &str = "devices/house/heater/limit";
const WIRE: &str = "devices/house/heater/wire/house/switch";
const ALLOW_MISSING: &str = "--allow-missing-devices";

/// A board with the virtual outputs `heater`, `lamp`, `switch` and `window`.
fn house() -> (Board, TempDir) {
    let dir = TempDir::new().expect("a directory");
    let config = dir.path().join("solder.toml").display().to_string();
    let names = ["heater", "lamp", "switch", "window"];
    let sections = names.map(|name| format!("[devices.{name}]\nvirtual = true\n"));
    fs::write(&config, sections.concat()).expect("free space");

    let board = Board(
        Server::new()
            .args([
                "--name=house",
                "--gpio=simulated",
                "--listen-peer-urls=http://127.0.0.1:0",
                "--config-file",
                &config,
            ])
            .started(),
    );
    for name in names {
        wait_for(&board, name, "off");
    }
    (board, dir)
}

fn wait_for(board: &Board, device: &str, state: &str) {
    let key = format!("devices/house/{device}");
    until(&format!("{device} is {state}"), || value(board, &key).as_deref() == Some(state));
}

fn mod_revision(board: &Board, key: &str) -> i64 {
    board.0.client().get(key.as_bytes()).expect("a range").kvs[0].mod_revision
}

#[test]
fn automations_work_on_a_new_cluster_and_no_command_is_replayed() {
    let (old, _old_dir) = house();
    old.ok(&["gpio", "wire", "house/switch", "house/heater"]);
    old.ok(&["gpio", "limit", "house/heater", "--while", "house/window off"]);
    old.ok(&["gpio", "combine", "house/heater", "any"]);
    old.ok(&["put", "devices/house/lamp/label", r#"{"name":"Reading lamp"}"#]);
    let exported = old.ok(&["export"]);

    old.ok(&["gpio", "set", "house/lamp", "on"]);
    old.ok(&["gpio", "set", "house/switch", "on"]);
    wait_for(&old, "heater", "on");
    assert_eq!(old.ok(&["export"]), exported);

    let (new, _new_dir) = house();
    assert_eq!(Import::run(&new, &exported, &["--prune"]).counts(), [4, 0, 0]);
    assert!(new.ok(&["gpio", "get", "house/lamp", "-w", "json"]).contains("Reading lamp"));

    new.ok(&["gpio", "set", "house/switch", "on"]);
    wait_for(&new, "heater", "on");
    new.ok(&["gpio", "set", "house/window", "on"]);
    wait_for(&new, "heater", "off");
    assert_eq!(new.ok(&["gpio", "get", "house/lamp"]), "off\n");
}

#[test]
fn removing_or_weakening_a_limit_needs_the_flag() {
    const STORED: &str = "house/window off; bath/floor below 28 until 30; 22:00 to 06:00";
    let (board, _dir) = house();
    let import = |limit: &str, flags: &[&str]| {
        let entries = [(LIMIT, limit), ("devices/house/heater/label", limit)];
        Import::run(&board, file("devices/", &entries), &[flags, &[ALLOW_MISSING]].concat())
    };
    import(STORED, &[]).counts();

    for (old, new, is_weaker) in [
        ("house/window off; ", "", true),
        ("window off", "window on", true),
        ("below 28", "below 29", true),
        ("until 30", "until 31", true),
        ("below 28 until 30", "above 28 until 26", true),
        ("06:00", "07:00", true),
        ("22:00 to 06:00", "23:00 to 22:30", true),
        ("below 28 until 30", "below 27 until 29", false),
        ("22:00 to 06:00", "23:00 to 05:00", false),
        ("window off", "window closed; house/lamp on", false),
    ] {
        let dry_run = import(&STORED.replace(old, new), &["--dry-run"]);
        assert_eq!(dry_run.report["changes"][0]["weakens_limit"], is_weaker, "{new}");
        assert_eq!(dry_run.error["code"] == "rejected", is_weaker, "{new}");
    }

    let without_limit = file("devices/", &[(WIRE, "follow")]);
    import("house/window off", &[]).failed("rejected");
    Import::run(&board, &without_limit, &["--prune"]).failed("rejected");
    assert_eq!(value(&board, "devices/house/heater/label").as_deref(), Some(STORED));
    assert_eq!(value(&board, WIRE), None);

    let flags = ["--prune", "--remove-limits"];
    assert_eq!(Import::run(&board, &without_limit, &flags).counts(), [1, 0, 2]);
}

#[test]
fn checks_automations_against_the_result_of_the_import() {
    const REVERSE: &str = "devices/house/switch/wire/house/heater";
    let (board, _dir) = house();
    let import = |entries: &[(&str, &str)], flags: &[&str]| {
        Import::run(&board, file("devices/", entries), flags)
    };

    for entries in [
        &[(WIRE, "follow"), (REVERSE, "follow")][..],
        &[(REVERSE, "follow"), (LIMIT, "house/switch off")],
        &[(WIRE, "below 20 until 21")],
        &[("devices/house/lamp/schedule", "sunset to 23:00")],
        &[("devices/house/haeter/limit", "house/window off")],
    ] {
        import(entries, &[]).failed("invalid-input");
    }

    import(&[(WIRE, "follow")], &[]).counts();
    import(&[(REVERSE, "follow")], &[]).failed("invalid-input");
    assert_eq!(import(&[(REVERSE, "follow")], &["--prune"]).counts(), [1, 0, 1]);
}

#[test]
fn rejects_a_limit_for_a_board_that_would_ignore_it() {
    let (board, _dir) = house();
    let mut list: serde_json::Value =
        serde_json::from_str(&value(&board, "devices/house").expect("a list")).expect("JSON");
    list["protocol"] = json!(3);
    board.ok(&["put", "devices/shed", &list.to_string()]);

    let file = file("devices/", &[("devices/shed/heater/limit", "house/window off")]);
    let import = Import::run(&board, file, &[ALLOW_MISSING]);
    assert!(import.failed("invalid-input").contains("older version"));
}

#[test]
fn a_limited_token_imports_rules_but_no_limits() {
    let (board, _dir) = house();
    let url = new_access(&board, &["--prefix", "devices/house/"]);
    let import = |entries: &[(&str, &str)]| {
        Import::run(&board, file("devices/house/", entries), &["--endpoints", &url])
    };

    import(&[(WIRE, "follow"), (LIMIT, "house/window off")]).failed("permission-denied");
    board.ok(&["put", LIMIT, "house/window off"]);
    assert_eq!(import(&[(WIRE, "follow"), (LIMIT, "house/window off")]).counts(), [1, 0, 0]);
}

#[test]
fn linked_outputs_change_in_one_transaction() {
    let board = Board::new();
    let mut entries = numbered("a/", 200);
    for index in 0..50 {
        entries.push((format!("devices/a/{index}/wire/b/{index}"), "follow"));
        entries.push((format!("devices/b/{index}/schedule"), "06:00 to 07:00"));
        entries.push((format!("devices/b/{index}/limit"), "c/window off"));
    }
    assert_eq!(Import::run(&board, file("", &entries), &[ALLOW_MISSING]).counts(), [350, 0, 0]);

    for group in entries[200..].chunks(3) {
        let revisions: Vec<i64> = group.iter().map(|(key, _)| mod_revision(&board, key)).collect();
        assert_eq!(revisions, [revisions[0]; 3], "{group:?}");
    }
}

#[test]
fn a_limit_guards_rules_that_need_several_transactions() {
    let board = Board::new();
    let flags = [ALLOW_MISSING, "--prune", "--remove-limits"];
    let wire = |index| (format!("devices/house/heater/wire/hall/{index:03}"), "follow");
    let mut entries: Vec<(String, &str)> = (0..200).map(wire).collect();
    entries.push((LIMIT.to_owned(), "house/window off"));

    // With `all`, the first 128 wires could switch on what all 200 would not.
    let all = [&entries[..], &[("devices/house/heater/combine".to_owned(), "all")]].concat();
    Import::run(&board, file("devices/", &all), &flags).failed("limit-reached");

    let added = Import::run(&board, file("devices/", &entries), &flags);
    assert_eq!(added.counts(), [201, 0, 0]);
    assert!(mod_revision(&board, LIMIT) <= mod_revision(&board, &entries[0].0));
    assert_eq!(added.report["changes"][0]["key"], LIMIT);

    let removed = Import::run(&board, file::<&str>("devices/", &[]), &flags);
    assert_eq!(removed.counts(), [0, 0, 201]);
    assert_eq!(removed.report["changes"][200]["key"], LIMIT);
}

#[test]
fn rejects_a_label_with_broken_json() {
    const LABEL: &str = "devices/house/lamp/label";
    const STORED: &str = r#"{"name":"Lamp","room":"Hall"}"#;
    let (board, _dir) = house();
    let import = |label: &str| Import::run(&board, file("devices/", &[(LABEL, label)]), &[]);
    import(STORED).counts();

    let unclosed = STORED.trim_end_matches('}');
    for broken in [unclosed, r#" {"name":7}"#, r#"{"name":"Lamp"},"#] {
        import(broken).failed("invalid-input");
    }
    assert_eq!(value(&board, LABEL).as_deref(), Some(STORED));
    assert_eq!(import("Lamp {old}").counts(), [0, 1, 0]);

    // A broken label that is already stored does not block an import.
    board.ok(&["put", LABEL, unclosed]);
    assert_eq!(import(unclosed).counts(), [0, 0, 0]);
}

#[test]
fn a_label_for_a_missing_device_needs_the_flag() {
    let (board, _dir) = house();
    board.ok(&["put", "devices/house/lamp/label", "Lamp"]);
    let import = |label: &str, flags: &[&str]| {
        Import::run(&board, file("devices/", &[("devices/house/lmap/label", label)]), flags)
    };

    assert!(import("Lamp", &["--prune"]).failed("invalid-input").contains(ALLOW_MISSING));
    assert_eq!(import("Lamp", &["--prune", ALLOW_MISSING]).counts(), [1, 0, 1]);

    assert_eq!(import("Lamp", &[]).counts(), [0, 0, 0]);
    import("Changed", &[]).failed("invalid-input");
    let pruned = Import::run(&board, file::<&str>("devices/", &[]), &["--prune"]);
    assert_eq!(pruned.counts(), [0, 0, 1]);
}
