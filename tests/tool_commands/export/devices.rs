//! `solder import` with the configuration of devices. An output's keys are below
//! `devices/BOARD/NAME/`:
//!
//! | Key | Meaning |
//! |---|---|
//! | `rule/NAME` | A named rule |
//! | `wire/BOARD/INPUT` | A rule that makes the output follow an input |
//! | `schedule` | A rule that switches the output at certain times |
//! | `combine` | How the output merges several rules |
//! | `limit` | Safety conditions, without which the output stays off |
//! | `label` | The display name |
//!
//! With `--prune`, an import also deletes the keys below the file's prefix that the file lacks.

use test_support::{Server, assert_contains, wait};

use super::{
    Changes, ImportResult, NO_CHANGES, empty_export_file, export_file, numbered_entries,
    run_import, run_import_with_flags, stored_value,
};
use crate::cli::access::create_token_for_prefix;

const HEATER_LABEL: &str = "devices/home/heater/label";
const HEATER_LIMIT: &str = "devices/home/heater/limit";
const SWITCH_TO_HEATER: &str = "devices/home/heater/wire/home/switch";
const HEATER_TO_SWITCH: &str = "devices/home/switch/wire/home/heater";

const ALLOW_MISSING: &str = "--allow-missing-devices";

/// A limit with a condition of each kind: a level, a threshold, and a time of day. The threshold
/// holds from when the reading falls below 28 until it reaches 30. No board has `bath/floor`, so
/// importing this limit needs `ALLOW_MISSING`.
const FULL_LIMIT: &str = "home/window off; bath/floor below 28 until 30; 22:00 to 06:00";

/// Starts the board `home`, with four outputs that are virtual, and so need no hardware.
fn start_with_devices() -> Server {
    let names = ["heater", "lamp", "switch", "window"];
    let config = names.map(|name| format!("[devices.{name}]\nvirtual = true\n")).concat();
    let server = Server::new().args("--name=home --gpio=simulated").config(&config).started();

    for name in names {
        wait_for_level(&server, name, "off");
    }
    server
}

#[track_caller]
fn wait_for_level(server: &Server, device: &str, level: &str) {
    let key = format!("devices/home/{device}");
    wait::until(&format!("{device} is {level}"), || {
        stored_value(server, &key).as_deref() == Some(level)
    });
}

/// Imports a file with the prefix `devices/` and these entries.
#[track_caller]
fn import_devices<K: AsRef<str>>(server: &Server, entries: &[(K, &str)]) -> ImportResult {
    import_devices_with_flags(server, entries, "")
}

#[track_caller]
fn import_devices_with_flags<K: AsRef<str>>(
    server: &Server,
    entries: &[(K, &str)],
    flags: &str,
) -> ImportResult {
    run_import_with_flags(&server.cli(), export_file("devices/", entries), flags)
}

fn mod_revision(server: &Server, key: &str) -> i64 {
    server.client().get(key.as_bytes()).unwrap().kvs[0].mod_revision
}

#[test]
#[ignore = "slow"]
fn automations_work_on_a_new_cluster_and_no_command_is_replayed() {
    let old = start_with_devices();
    old.cli().ok("gpio wire home/switch home/heater");
    old.cli().ok("gpio limit home/heater --while 'home/window off'");
    old.cli().ok("put devices/home/heater/combine any");
    old.cli().ok(["put", "devices/home/lamp/label", r#"{"name":"Reading lamp"}"#]);
    let exported = old.cli().ok("export");

    // Switching devices does not change the export.
    old.cli().ok("gpio set home/lamp on");
    old.cli().ok("gpio set home/switch on");
    wait_for_level(&old, "heater", "on");
    assert_eq!(old.cli().ok("export"), exported);

    let new = start_with_devices();
    // The four keys are the wire, the limit, `combine` and the label.
    run_import_with_flags(&new.cli(), &exported, "--prune")
        .assert_changes(Changes { created: 4, ..NO_CHANGES });

    // The label, the wire and the limit all take effect. The lamp stays off.
    assert_contains(&new.cli().ok("gpio get home/lamp -w json"), "Reading lamp");
    new.cli().ok("gpio set home/switch on");
    wait_for_level(&new, "heater", "on");
    new.cli().ok("gpio set home/window on");
    wait_for_level(&new, "heater", "off");
    assert_eq!(new.cli().ok("gpio get home/lamp"), "off\n");
}

#[test]
#[ignore = "slow"]
fn named_rules_get_the_checks_of_gpio_rule() {
    let server = start_with_devices();
    let key = |path: &str| format!("devices/home/{path}");
    let day = (key("heater/rule/day"), "on while home/lamp on");

    for (path, value, reason) in [
        ("heater/rule/night", "on", "needs a condition"),
        ("heater/rule/two words", "while 1 to 2", "not a rule name"),
        ("heater/rule/Day", "while 1 to 2", "letter case"),
        ("heater/rules/night", "while 1 to 2", "`rule/NAME`"),
        ("heater/combine", "all", "named rules need `any`"),
        ("lamp/rule/back", "while home/heater on", "keep each other on"),
    ] {
        let result = import_devices(&server, &[day.clone(), (key(path), value)]);
        assert_contains(result.assert_error("invalid-input"), reason);
    }

    // These two wires depend on `latest`, so the file must choose `any` explicitly.
    server.cli().ok("put devices/home/heater/wire/home/switch follow");
    server.cli().ok("put devices/home/heater/wire/home/window follow");
    let mut entries = vec![day, (key("heater/rule/night"), "on while home/lamp off")];
    assert_contains(import_devices(&server, &entries).assert_error("invalid-input"), "`latest`");

    entries.push((key("heater/combine"), "any"));
    import_devices(&server, &entries).assert_changes(Changes { created: 3, ..NO_CHANGES });
    wait_for_level(&server, "heater", "on");
    assert_contains(&server.cli().ok("export"), "on while home/lamp off");
}

#[test]
fn stores_phrases_in_the_form_that_boards_parse() {
    let server = start_with_devices();
    let entries = [(HEATER_LIMIT, "home/Window is closed and home/lamp is on")];

    import_devices(&server, &entries).assert_changes(Changes { created: 1, ..NO_CHANGES });
    let stored = stored_value(&server, HEATER_LIMIT).unwrap();
    assert_eq!(stored, "while home/window off while home/lamp on");
    import_devices(&server, &entries).assert_changes(NO_CHANGES);
}

#[test]
fn imports_suspect_rules_with_a_warning() {
    let server = start_with_devices();
    let entries =
        [(HEATER_LIMIT, "6:30 to 7pm"), ("devices/home/lamp/rule/r", "while 1 to 2 while 3 to 4")];
    let cli = server.cli().stdin(export_file("devices/", &entries));

    // The last import changes nothing.
    for flags in ["--dry-run", "", ""] {
        let output = cli.run(format!("import - {flags}"));
        assert!(output.is_success(), "{output:?}");
        assert_contains(&output.stderr, "'6:30 to 7pm' is ambiguous");
        assert_contains(&output.stderr, "can never be true");
    }
    assert_eq!(stored_value(&server, HEATER_LIMIT).unwrap(), "6:30 to 7pm");
}

/// A limit is weaker if it allows the output to be on in any new situation.
#[test]
#[ignore = "slow"]
fn detects_whether_a_changed_limit_is_weaker() {
    let server = start_with_devices();
    import_devices_with_flags(&server, &[(HEATER_LIMIT, FULL_LIMIT)], ALLOW_MISSING).assert_ok();
    let dry_run_replacing = |old: &str, new: &str| {
        let limit = FULL_LIMIT.replace(old, new);
        import_devices_with_flags(
            &server,
            &[(HEATER_LIMIT, &limit)],
            &format!("--dry-run {ALLOW_MISSING}"),
        )
    };

    for (old, weaker) in [
        ("home/window off; ", ""),
        ("window off", "window on"),
        ("below 28", "below 29"),
        ("until 30", "until 31"),
        ("below 28 until 30", "above 28 until 26"),
        ("06:00", "07:00"),
        // This window runs past midnight, and lasts almost the whole day.
        ("22:00 to 06:00", "23:00 to 22:30"),
    ] {
        let result = dry_run_replacing(old, weaker);
        assert_eq!(result.report["changes"][0]["weakens_limit"], true, "{weaker}");
        // Without `--remove-limits`, even a dry run fails for a weaker limit.
        result.assert_error("rejected");
    }

    for (old, stricter) in [
        ("below 28 until 30", "below 27 until 29"),
        ("22:00 to 06:00", "23:00 to 05:00"),
        // `closed` is another word for `off`, so this only adds a condition.
        ("window off", "window closed; home/lamp on"),
    ] {
        let result = dry_run_replacing(old, stricter);
        assert_eq!(result.report["changes"][0]["weakens_limit"], false, "{stricter}");
        result.assert_ok();
    }
}

#[test]
#[ignore = "slow"]
fn removing_or_weakening_a_limit_needs_a_flag() {
    let server = start_with_devices();
    let original = [(HEATER_LIMIT, FULL_LIMIT), (HEATER_LABEL, "Old")];
    import_devices_with_flags(&server, &original, ALLOW_MISSING).assert_ok();

    let weaker = [(HEATER_LIMIT, "home/window off"), (HEATER_LABEL, "New")];
    import_devices_with_flags(&server, &weaker, ALLOW_MISSING).assert_error("rejected");
    let without_limit = [(SWITCH_TO_HEATER, "follow")];
    import_devices_with_flags(&server, &without_limit, "--prune").assert_error("rejected");

    // The rejected imports have not written their other keys either.
    assert_eq!(stored_value(&server, HEATER_LABEL).as_deref(), Some("Old"));
    assert_eq!(stored_value(&server, SWITCH_TO_HEATER), None);

    let result = import_devices_with_flags(&server, &without_limit, "--prune --remove-limits");
    result.assert_changes(Changes { created: 1, updated: 0, deleted: 2 });
}

#[test]
fn rejects_automations_that_cannot_work() {
    let server = start_with_devices();

    // An output must not depend on itself, whether through wires or through a limit.
    let cycle_of_wires = [(SWITCH_TO_HEATER, "follow"), (HEATER_TO_SWITCH, "follow")];
    let cycle_through_limit = [(HEATER_TO_SWITCH, "follow"), (HEATER_LIMIT, "home/switch off")];
    // A threshold needs a numeric reading, and `sunset` needs the board's `location` setting.
    let threshold_on_a_switch = [(SWITCH_TO_HEATER, "below 20 until 21")];
    let sunset_without_location = [("devices/home/lamp/schedule", "sunset to 23:00")];
    let misspelled_device = [("devices/home/haeter/limit", "home/window off")];

    for entries in [
        cycle_of_wires.as_slice(),
        &cycle_through_limit,
        &threshold_on_a_switch,
        &sunset_without_location,
        &misspelled_device,
    ] {
        import_devices(&server, entries).assert_error("invalid-input");
    }
}

#[test]
fn checks_for_cycles_with_the_stored_wires_that_remain() {
    let server = start_with_devices();
    import_devices(&server, &[(SWITCH_TO_HEATER, "follow")]).assert_ok();
    let reverse_wire = [(HEATER_TO_SWITCH, "follow")];

    import_devices(&server, &reverse_wire).assert_error("invalid-input");

    // Pruning deletes the stored wire, so no cycle remains.
    let result = import_devices_with_flags(&server, &reverse_wire, "--prune");
    result.assert_changes(Changes { created: 1, updated: 0, deleted: 1 });
}

/// An access token that is restricted to a prefix may change wires and schedules, but not limits.
#[test]
#[ignore = "slow"]
fn a_token_for_a_prefix_imports_rules_but_no_limits() {
    let server = start_with_devices();
    let guest = server.cli().endpoint(create_token_for_prefix(&server, "devices/home/"));
    let entries = [(SWITCH_TO_HEATER, "follow"), (HEATER_LIMIT, "home/window off")];
    let file = export_file("devices/home/", &entries);

    run_import(&guest, &file).assert_error("permission-denied");

    // The file may list a limit that is already stored.
    server.cli().ok(["put", HEATER_LIMIT, "home/window off"]);
    run_import(&guest, &file).assert_changes(Changes { created: 1, ..NO_CHANGES });
}

/// If an import stopped between a wire and the limit of its input, the wire would run unprotected.
#[test]
#[ignore = "slow"]
fn linked_outputs_change_in_one_transaction() {
    let server = Server::new().started();
    let mut groups = Vec::new();
    for index in 0..50 {
        groups.push([
            (format!("devices/a/{index}/wire/b/{index}"), "follow"),
            (format!("devices/b/{index}/schedule"), "06:00 to 07:00"),
            (format!("devices/b/{index}/limit"), "c/window off"),
        ]);
    }
    // With 200 unrelated keys, the import needs at least three transactions.
    let entries = [numbered_entries("a/", 200), groups.concat()].concat();

    let result = run_import_with_flags(&server.cli(), export_file("", &entries), ALLOW_MISSING);

    result.assert_changes(Changes { created: 350, ..NO_CHANGES });
    for group in &groups {
        let revisions = group.each_ref().map(|(key, _)| mod_revision(&server, key));
        assert_eq!(revisions, [revisions[0]; 3], "{group:?}");
    }
}

/// Returns 200 wires to the heater, and its limit. A transaction holds only 128 keys.
fn many_wires_and_a_limit() -> Vec<(String, &'static str)> {
    let mut entries = Vec::new();
    for index in 0..200 {
        entries.push((format!("devices/home/heater/wire/hall/{index:03}"), "follow"));
    }
    entries.push((HEATER_LIMIT.to_owned(), "home/window off"));
    entries
}

#[test]
fn a_limit_is_added_before_its_rules_and_removed_after_them() {
    let server = Server::new().started();
    let flags = format!("{ALLOW_MISSING} --prune --remove-limits");
    let entries = many_wires_and_a_limit();
    let (first_wire, _) = &entries[0];

    let added = import_devices_with_flags(&server, &entries, &flags);
    added.assert_changes(Changes { created: 201, ..NO_CHANGES });
    // The report lists the changes in the order in which they are applied.
    assert_eq!(added.report["changes"][0]["key"], HEATER_LIMIT);
    assert!(mod_revision(&server, HEATER_LIMIT) <= mod_revision(&server, first_wire));

    let removed = run_import_with_flags(&server.cli(), empty_export_file("devices/"), &flags);
    removed.assert_changes(Changes { deleted: 201, ..NO_CHANGES });
    assert_eq!(removed.report["changes"][200]["key"], HEATER_LIMIT);
}

/// With `all`, an output is on only while all of its wires are on. After the first transaction, the
/// first 128 wires could switch the output on when all 200 would not.
#[test]
fn rejects_wires_combined_with_all_that_need_several_transactions() {
    let server = Server::new().started();
    let mut entries = many_wires_and_a_limit();
    entries.push(("devices/home/heater/combine".to_owned(), "all"));

    let flags = format!("{ALLOW_MISSING} --prune --remove-limits");
    // This error code refers to the size of a transaction, and not to the heater's limit.
    import_devices_with_flags(&server, &entries, &flags).assert_error("limit-reached");
}

#[test]
#[ignore = "slow"]
fn rejects_a_label_with_invalid_json() {
    const VALID: &str = r#"{"name":"Heater","room":"Hall"}"#;
    let server = start_with_devices();
    let import_label = |label: &str| import_devices(&server, &[(HEATER_LABEL, label)]);
    import_label(VALID).assert_ok();

    let unclosed = VALID.trim_end_matches('}');
    for invalid in [unclosed, r#" {"name":7}"#, r#"{"name":"Heater"},"#] {
        import_label(invalid).assert_error("invalid-input");
    }
    assert_eq!(stored_value(&server, HEATER_LABEL).as_deref(), Some(VALID));

    // A label that does not begin with a brace is plain text.
    import_label("Heater {old}").assert_changes(Changes { updated: 1, ..NO_CHANGES });

    // An invalid label that is already stored does not block an import.
    server.cli().ok(["put", HEATER_LABEL, unclosed]);
    import_label(unclosed).assert_changes(NO_CHANGES);
}

#[test]
#[ignore = "slow"]
fn a_label_for_a_missing_device_needs_a_flag() {
    const MISSPELLED: &str = "devices/home/lmap/label";
    let server = start_with_devices();
    server.cli().ok("put devices/home/lamp/label Lamp");
    let label = [(MISSPELLED, "Lamp")];

    let result = import_devices_with_flags(&server, &label, "--prune");
    assert_contains(result.assert_error("invalid-input"), ALLOW_MISSING);

    let result = import_devices_with_flags(&server, &label, &format!("--prune {ALLOW_MISSING}"));
    result.assert_changes(Changes { created: 1, updated: 0, deleted: 1 });

    // Without the flag, the stored label can be kept or deleted, but not changed.
    import_devices(&server, &label).assert_changes(NO_CHANGES);
    import_devices(&server, &[(MISSPELLED, "Changed")]).assert_error("invalid-input");
    let result = run_import_with_flags(&server.cli(), empty_export_file("devices/"), "--prune");
    result.assert_changes(Changes { deleted: 1, ..NO_CHANGES });
}
