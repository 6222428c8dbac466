//! What `solder export` writes to its TOML or JSON file, and that `solder import` reproduces it
//! exactly. With `--prune`, an import also deletes the keys below the file's prefix that the file
//! lacks.

use std::fs;

use fastrand::Rng;
use serde_json::json;
use test_support::{Server, assert_contains, repo_path};

use super::{
    Changes, Keys, NO_CHANGES, export_file, numbered_entries, run_import, run_import_with_flags,
    stored_keys, stored_value,
};
use crate::cli::inspect::current_revision;

/// Pieces of keys and values that quoting, line endings or encodings could damage.
const AWKWARD_PIECES: [&[u8]; 20] = [
    b"\n",
    b"\r",
    b"\r\n",
    b"\0",
    b" ",
    b"\t",
    b"\"",
    b"\"\"\"",
    b"'",
    b"\\",
    b"\\n",
    b"#",
    b"\n[end]\n",
    b"\x7f",
    b"word",
    "\u{feff}".as_bytes(),
    "\u{2028}".as_bytes(),
    "\u{85}".as_bytes(),
    "ü😀".as_bytes(),
    b"\xff",
];

fn random_pieces(rng: &mut Rng, count_max: usize) -> Vec<u8> {
    let mut text = Vec::new();
    for _ in 0..rng.usize(0..=count_max) {
        text.extend(AWKWARD_PIECES[rng.usize(..AWKWARD_PIECES.len())]);
    }
    text
}

/// Returns keys below `k/` that are made of [`AWKWARD_PIECES`], and some that are random bytes.
fn awkward_keys() -> Keys {
    let mut rng = Rng::with_seed(1);
    let mut keys = Keys::new();

    for _ in 0..300 {
        let name = random_pieces(&mut rng, 3);
        let value = random_pieces(&mut rng, 6);
        keys.insert([b"k/", &name[..]].concat(), value);
    }
    for length in 1..30 {
        let bytes: Vec<u8> = (0..length * 3).map(|_| rng.u8(..)).collect();
        keys.insert([b"k/", &bytes[..]].concat(), bytes);
    }
    keys
}

#[test]
#[ignore = "slow"]
fn any_bytes_survive_git_editors_and_json() {
    let source = Server::new().started();
    let keys = awkward_keys();
    let mut client = source.client();
    for (key, value) in &keys {
        client.put(key, value).unwrap();
    }

    // Editors and Git may change trailing spaces, carriage returns and tabs.
    let toml = source.cli().ok("export k/");
    for line in toml.lines() {
        assert_eq!(line, line.trim_end());
        assert!(!line.contains(['\r', '\t']), "{line:?}");
    }

    // A Windows editor may add a byte order mark and CRLF, and may save the file as UTF-16.
    let windows = format!("\u{feff}{}", toml.replace('\n', "\r\n"));
    let utf16: Vec<u8> = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
    let json = source.cli().ok("export k/ -w json");

    let target = Server::new().started();
    for file in [toml.as_bytes(), windows.as_bytes(), &utf16, json.as_bytes()] {
        target.cli().ok("del k/ --prefix");
        let result = run_import(&target.cli(), file);
        result.assert_changes(Changes { created: keys.len(), ..NO_CHANGES });
        assert_eq!(stored_keys(&target, "k/"), keys);
    }
    assert_eq!(target.cli().ok("export k/"), toml);
}

#[test]
fn an_earlier_revision_undoes_a_delete_until_it_is_compacted() {
    let server = Server::new().started();
    let cli = server.cli();
    run_import(&cli, export_file("k/", &numbered_entries("k/", 1500))).assert_ok();
    let before_delete = server.client().put(b"k/last", b"1").unwrap();
    let keys = stored_keys(&server, "k/");
    cli.ok("del k/ --prefix");

    let export = format!("export k/ --rev {before_delete}");
    run_import(&cli, cli.ok(&export)).assert_ok();
    assert_eq!(stored_keys(&server, "k/"), keys);

    cli.ok(format!("compact {}", before_delete + 1));
    assert_contains(&cli.fails(&export), "compacted");
    assert_contains(&cli.fails("export k/ --rev 999999"), "future");
}

#[test]
fn the_file_is_readable_and_stable() {
    let server = Server::new().started();
    let mut client = server.client();
    client.put(b"site/motd", b"Say \"hi\" \nand go\n").unwrap();
    client.put(b"site/label", br#"{"name":"Lamp"}"#).unwrap();
    client.put(b"site/\xff", b"").unwrap();
    client.put(b"site/logo", b"\x89PNG").unwrap();
    client.put(b"other", b"1").unwrap();

    let expected = r#"# Keys of a Solder cluster. Apply them with `solder import FILE`.
format = 1
prefix = "site/"

[keys]
"site/label" = '{"name":"Lamp"}'
"site/logo" = { base64 = "iVBORw==" }
"site/motd" = """
Say "hi"\u0020
and go
"""

[base64-keys]
"c2l0ZS//" = ""

# The next line shows that the file is complete. Add keys above it.
[end]
"#;
    assert_eq!(server.cli().ok("export site/"), expected);
}

/// Keys in Solder's own namespaces that users configure.
const CONFIGURATION_KEYS: [&str; 5] = [
    "devices/hall/lamp/label",
    "mqtt/broker",
    "queues/photos/config",
    "services/printer/office",
    "settings/all/interval",
];

/// Keys in Solder's own namespaces that hold live state, commands or secrets.
const UNEXPORTED_KEYS: [&str; 22] = [
    "/_etcd/registry/1f/_config/size",
    "/_etcd/tokens/1f",
    "demo/cut-off",
    "devices/hall",
    "devices/hall/button/press",
    "devices/hall/lamp",
    "devices/hall/lamp/asked",
    "devices/hall/lamp/info",
    "devices/hall/lamp/reason",
    "devices/hall/lamp/saved",
    "devices/hall/lamp/set",
    "devices/hall/lamp/unknown",
    "mqtt/cluster",
    "mqtt/origin/1f",
    "queues/photos/failed/1",
    "queues/photos/jobs/2",
    "queues/photos/taken/1",
    "queues/photos/tries/1",
    "singleton/.boards/web.service/hall",
    "solder/alerts/sent",
    "solder/mirror/site/",
    "solder/trouble/hall/render",
];

#[test]
#[ignore = "slow"]
fn state_commands_and_secrets_are_not_exported_imported_or_pruned() {
    let server = Server::new().started();
    let cli = server.cli();
    for key in CONFIGURATION_KEYS.iter().chain(&UNEXPORTED_KEYS) {
        server.client().put(key.as_bytes(), b"on").unwrap();
    }
    // A key with a lease is live state too.
    cli.ok("put leased yes --ttl 1h");

    let exported = cli.json("export");
    let exported_keys: Vec<&String> = exported["keys"].as_object().unwrap().keys().collect();
    assert_eq!(exported_keys, CONFIGURATION_KEYS);

    // A file may not list any of those keys, nor a key that is leased in the store or that holds an
    // access token.
    for key in UNEXPORTED_KEYS.iter().chain(&["leased", "/_solder/access/phone"]) {
        let result = run_import(&cli, export_file("", &[(key, "off")]));
        assert_contains(result.assert_error("invalid-input"), key);
    }

    let pruned = run_import_with_flags(&cli, export_file("", &[("new", "1")]), "--prune");
    pruned.assert_changes(Changes { created: 1, updated: 0, deleted: CONFIGURATION_KEYS.len() });
    for key in UNEXPORTED_KEYS.iter().chain(&["leased"]) {
        assert!(stored_value(&server, key).is_some(), "{key}");
    }
}

#[test]
fn imports_only_differences_within_the_prefix() {
    let server = Server::new().started();
    let cli = server.cli();
    // `a` and `a0` sort just before and after the prefix `a/`.
    for key in ["a", "a/changed", "a/extra", "a/same", "a0"] {
        cli.ok(["put", key, "old"]);
    }
    let file = export_file("a/", &[("a/added", "new"), ("a/changed", "new"), ("a/same", "old")]);
    let revision_before = current_revision(&cli);

    let dry_run = run_import_with_flags(&cli, &file, "--prune --dry-run");
    // `weakens_limit` is about the safety limits of devices, so it is false for ordinary keys.
    let expected = json!([
        { "action": "create", "key": "a/added", "weakens_limit": false },
        { "action": "update", "key": "a/changed", "weakens_limit": false },
        { "action": "delete", "key": "a/extra", "weakens_limit": false },
    ]);
    assert_eq!(dry_run.report["changes"], expected);
    assert_eq!(current_revision(&cli), revision_before);

    // The first import is one transaction, and the second writes nothing.
    run_import(&cli, &file).assert_changes(Changes { created: 1, updated: 1, deleted: 0 });
    run_import(&cli, &file).assert_changes(NO_CHANGES);
    assert_eq!(current_revision(&cli), revision_before + 1);

    run_import_with_flags(&cli, &file, "--prune")
        .assert_changes(Changes { deleted: 1, ..NO_CHANGES });
    let remaining: Vec<Vec<u8>> = stored_keys(&server, "a").into_keys().collect();
    assert_eq!(remaining, ["a", "a/added", "a/changed", "a/same", "a0"].map(str::as_bytes));
}

#[test]
#[ignore = "slow"]
fn a_large_backup_exports_the_same_file_as_its_server() {
    let mut server = Server::new().started();
    let cli = server.cli().current_dir(server.dir());
    let large = "x".repeat(700 << 10);
    let mut entries: Vec<(String, &str)> = numbered_entries("many/", 3000);
    for index in 0..3 {
        entries.push((format!("large/{index}"), &large));
    }
    let result = run_import(&cli, export_file("", &entries));
    result.assert_changes(Changes { created: 3003, ..NO_CHANGES });

    // The backup also holds a deleted key, a leased key and an old value. None is exported.
    cli.ok("del many/0001");
    cli.ok("put many/0002 leased --ttl 1h");
    cli.ok("put many/0003 changed");
    cli.ok("backup backup.db");
    let all = cli.ok("export");
    let many = cli.ok("export many/");
    assert_eq!(many.lines().filter(|line| line.starts_with("\"many/")).count(), 2998);

    // `assert_eq!` would print megabytes.
    server.kill();
    assert!(cli.ok("export --backup backup.db") == all);
    assert!(cli.ok("export many/ --backup backup.db") == many);

    // A truncated backup must not produce a partial export.
    let bytes = fs::read(server.path("backup.db")).unwrap();
    fs::write(server.path("backup.db"), &bytes[..bytes.len() - 40]).unwrap();
    cli.fails("export --backup backup.db");
}

#[test]
fn exports_a_snapshot_of_etcd() {
    let snapshot = repo_path("tests/data/etcd/3.5.db");
    let server = Server::new().started();
    let cli = server.cli();

    let exported = cli.ok(["export", "--backup", snapshot.to_str().unwrap()]);
    let result = run_import(&cli, &exported);

    result.assert_ok();
    assert_ne!(result.report["created"], 0);
    assert_eq!(cli.ok("export"), exported);
}

/// Solder imitates etcdctl when it is invoked by that name.
#[test]
fn etcdctl_has_neither_export_nor_import() {
    let stopped = Server::new();
    let etcdctl = stopped.cli().invoked_as(&stopped.path("etcdctl"));

    assert!(etcdctl.run("get --help").is_success());
    assert!(!etcdctl.run("export --help").is_success());
    assert!(!etcdctl.run("import --help").is_success());
}
