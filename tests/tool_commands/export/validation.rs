//! `solder import` checks the whole file, the server's limits and the user's permissions before it
//! writes anything.
//!
//! The file is TOML: a `format` line, a `prefix` line, the table `[keys]`, and the last line
//! `[end]`. With `--prune`, an import also deletes the keys below the prefix that the file lacks.

use test_support::{Server, assert_contains, golden};

use super::{
    Changes, NO_CHANGES, empty_export_file, export_file, numbered_entries, run_import,
    run_import_with_flags, stored_keys,
};
use crate::cli::access::{create_token_for_prefix, start_kitchen_board};
use crate::cli::inspect::current_revision;

#[test]
#[ignore = "slow"]
fn a_truncated_file_prunes_nothing() {
    let server = Server::new().started();
    let cli = server.cli();
    // This value looks like the line that ends a complete file.
    cli.ok(["put", "a", "1\n[end]\n"]);
    cli.ok("put b 2");
    let revision_before = current_revision(&cli);

    for format in ["simple", "json"] {
        let exported = cli.ok(["export", "-w", format]);
        let complete = exported.trim_end();

        // Cut the file after each line, and at three other places.
        let mut lengths: Vec<usize> = complete.match_indices('\n').map(|(at, _)| at + 1).collect();
        lengths.extend([0, complete.len() / 2, complete.len() - 1]);
        for length in lengths {
            run_import_with_flags(&cli, &complete[..length], "--prune")
                .assert_error("invalid-input");
        }
    }
    assert_eq!(current_revision(&cli), revision_before);
}

#[test]
fn an_empty_file_cannot_prune_the_whole_store() {
    let server = Server::new().started();
    server.cli().ok("put a 1");

    run_import_with_flags(&server.cli(), empty_export_file(""), "--prune")
        .assert_error("invalid-input");

    assert_eq!(stored_keys(&server, "a").len(), 1);
}

#[test]
#[ignore = "slow"]
fn one_invalid_entry_rejects_the_file_and_names_its_line() {
    let server = Server::new().started();
    let cli = server.cli();
    let revision_before = current_revision(&cli);
    // The valid entries are on lines 4 to 203, and need more than one transaction.
    let valid = export_file("d", &numbered_entries("data/", 200));
    // By default, a key may have 1024 bytes, and a request 1.5 MiB.
    // The file's prefix is just `d`, so that it covers this key, `data/` and `devices/`.
    let long_key = format!("{:?} = '1'", "d".repeat(1025));
    let large_value = format!("'data/x' = '{}'", "x".repeat(1600 << 10));

    for entry in [
        r#""data/0000" = "twice""#,
        r#""data/x" = "unterminated"#,
        r#""data/x" = 30"#,
        r#""data/x" = { base64 = "?" }"#,
        r#"data.x = "dotted""#,
        r#""outside-the-prefix" = "1""#,
        r#""" = "1""#,
        // These four keys configure a device, and their values are invalid for that purpose.
        r#""devices/hall/lamp/schedule" = "soon""#,
        r#""devices/hall/lamp/limit" = """#,
        r#""devices/hall/lamp/combine" = "most""#,
        r#""devices/hall/lamp/wire/hall/button" = "flip""#,
        &long_key,
        &large_value,
    ] {
        let file = valid.replace("[end]", &format!("{entry}\n[end]"));
        // The device `hall/lamp` does not exist. The flag allows that, so that only the invalid
        // value can cause the error.
        let result = run_import_with_flags(&cli, file, "--allow-missing-devices");
        assert_contains(result.assert_error("invalid-input"), "line 204: ");
    }
    assert_eq!(current_revision(&cli), revision_before);
}

#[test]
#[ignore = "slow"]
fn rejects_a_file_with_an_invalid_structure() {
    let server = Server::new().started();
    let cli = server.cli();
    let revision_before = current_revision(&cli);
    let valid = export_file("d", &numbered_entries("data/", 200));

    let unknown_format = valid.replace("format = 1", "format = 2");
    let no_prefix = valid.replace("prefix = \"d\"", "");
    // This is `data/0000` in base64.
    let duplicate_in_base64 = valid.replace("[end]", "[base64-keys]\n'ZGF0YS8wMDAw' = 'x'\n[end]");
    let unknown_table = valid.replace("[end]", "[typo]\n[end]");
    let keys_after_end = valid.replace("[end]", "").replace("[keys]", "[end]\n[keys]");
    let appended_entry = format!("{valid}'data/x' = 'appended'\n");
    let duplicate_in_json = r#"{"format":1,"prefix":"","keys":{"a":"1","a":"2"}}"#.to_owned();

    for file in [
        unknown_format,
        no_prefix,
        duplicate_in_base64,
        unknown_table,
        keys_after_end,
        appended_entry,
        duplicate_in_json,
    ] {
        run_import(&cli, file).assert_error("invalid-input");
    }
    assert_eq!(current_revision(&cli), revision_before);
}

#[test]
#[ignore = "slow"]
fn adapts_to_a_server_with_lower_limits() {
    let server = Server::new().args("--max-txn-ops=10 --max-request-bytes=20000").started();
    let large = "x".repeat(9000);
    let too_large = "x".repeat(21_000);

    // Together, the small entries exceed the first limit, and the large entries the second.
    let mut entries: Vec<(String, &str)> = numbered_entries("a/", 30);
    for index in 0..5 {
        entries.push((format!("b/{index}"), &large));
    }
    let splittable = export_file("", &entries);
    entries.push(("c".to_owned(), &too_large));
    let with_too_large_entry = export_file("", &entries);

    run_import(&server.cli(), with_too_large_entry).assert_error("invalid-input");
    run_import(&server.cli(), splittable).assert_changes(Changes { created: 35, ..NO_CHANGES });
}

#[test]
#[ignore = "slow"]
fn an_access_token_works_within_its_prefix() {
    let server = start_kitchen_board();
    server.cli().ok("put hall/old 1");
    // The URL of an access token serves as the endpoint, and restricts the client to `hall/`.
    let guest = server.cli().endpoint(create_token_for_prefix(&server, "hall/"));

    let hall = export_file("hall/", &numbered_entries("hall/", 200));
    run_import_with_flags(&guest, hall, "--prune").assert_changes(Changes {
        created: 200,
        updated: 0,
        deleted: 1,
    });
    assert_eq!(guest.ok("export hall/"), server.cli().ok("export hall/"));

    let attic = export_file("attic/", &[("attic/a", "1")]);
    run_import_with_flags(&guest, attic, "--prune").assert_error("permission-denied");
    guest.fails("export");
}

#[test]
#[ignore = "slow"]
fn a_missing_permission_for_the_last_key_prevents_all_writes() {
    let server = Server::new().args("--bcrypt-cost=4").started();
    let cli = server.cli();
    cli.ok("user add root:secret");
    cli.ok("user grant-role root root");
    cli.ok("role add editor");
    cli.ok("role grant-permission editor read site/ --prefix");
    cli.ok("role grant-permission editor readwrite site/a/ --prefix");
    cli.ok("user add ada:secret");
    cli.ok("user grant-role ada editor");
    cli.ok("auth enable");

    // The permitted keys fill more than the first transaction.
    let entries = [numbered_entries("site/a/", 200), numbered_entries("site/b/", 1)].concat();
    let result = run_import_with_flags(&cli, export_file("site/", &entries), "--user ada:secret");

    result.assert_error("permission-denied");
    cli.ok("auth disable --user root:secret");
    assert!(stored_keys(&server, "site/").is_empty());
}

/// Below `devices/BOARD/DEVICE/`, only known configuration keys can be imported. The first five
/// keys are misspelled, incomplete or unknown. Only the board itself writes the last two.
#[test]
#[ignore = "slow"]
fn explains_why_a_device_key_cannot_be_imported() {
    let server = Server::new().started();

    for key in [
        "devices/hall/lamp/limt",
        "devices/hall/lamp/Lable",
        "devices/hall/lamp/wire/button",
        "devices/hall/lamp/colour",
        "devices/hall/lamp/info",
        "devices/hall",
    ] {
        let result = run_import(&server.cli(), export_file("", &[(key, "on")]));
        golden::assert_message(key, result.assert_error("invalid-input"));
    }
}

#[test]
#[ignore = "slow"]
fn rejects_too_many_keys_or_rules_before_it_writes() {
    let server = Server::new().started();
    let cli = server.cli();
    let schedule = |number| (format!("devices/hall/{number}/schedule"), "1 to 2");
    let file = export_file("", &Vec::from_iter((0..30_010).map(schedule)));

    let too_large = run_import(&cli, &file);
    assert!(too_large.assert_error("invalid-input").contains("--allow-large-file"));

    let too_many = run_import_with_flags(&cli, &file, "--allow-large-file");
    assert!(too_many.assert_error("limit-reached").contains("hall would have 30010 rules"));
}
