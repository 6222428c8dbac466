//! What an export contains, and that an import reproduces it exactly.

use std::os::unix::fs::symlink;

use serde_json::json;
use test_support::program;
use test_support::program::server_binary;

use super::{Import, Keys, file, numbered, stored, value};
use crate::cli::board::Board;

/// Pieces of keys and values that quoting, line endings or encodings could damage.
const PIECES: [&[u8]; 20] = [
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

fn awkward_keys() -> Keys {
    let mut rng = fastrand::Rng::with_seed(1);
    let mut text = |pieces_max| -> Vec<u8> {
        let count = rng.usize(0..=pieces_max);
        (0..count).flat_map(|_| PIECES[rng.usize(..PIECES.len())]).copied().collect()
    };

    let mut keys: Keys = (0..300).map(|_| ([b"k/", &text(3)[..]].concat(), text(6))).collect();
    for length in 1..30 {
        let bytes: Vec<u8> = (0..length * 3).map(|_| rng.u8(..)).collect();
        keys.insert([b"k/", &bytes[..]].concat(), bytes);
    }
    keys
}

#[test]
fn any_bytes_survive_git_editors_and_json() {
    let source = Board::new();
    let keys = awkward_keys();
    let mut client = source.0.client();
    for (key, value) in &keys {
        client.put(key, value).expect("a put");
    }

    let exported = source.ok(&["export", "k/"]);
    assert!(exported.lines().all(|line| line == line.trim_end() && !line.contains(['\r', '\t'])));
    let windows = format!("\u{feff}{}", exported.replace('\n', "\r\n"));
    let utf16: Vec<u8> = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
    let json = source.ok(&["export", "k/", "-w", "json"]);

    let target = Board::new();
    for variant in [exported.as_bytes(), windows.as_bytes(), &utf16, json.as_bytes()] {
        target.ok(&["del", "k/", "--prefix"]);
        assert_eq!(Import::run(&target, variant, &[]).counts(), [keys.len() as u64, 0, 0]);
        assert_eq!(stored(&target, "k/"), keys);
    }
    assert_eq!(target.ok(&["export", "k/"]), exported);
}

#[test]
fn the_file_is_readable_and_stable() {
    let board = Board::new();
    let mut client = board.0.client();
    client.put(b"site/motd", b"Say \"hi\" \nand go\n").expect("a put");
    client.put(b"site/label", br#"{"name":"Lamp"}"#).expect("a put");
    client.put(b"site/\xff", b"").expect("a put");
    client.put(b"site/logo", b"\x89PNG").expect("a put");
    client.put(b"other", b"1").expect("a put");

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
    assert_eq!(board.ok(&["export", "site/"]), expected);
}

#[test]
fn state_commands_and_secrets_are_neither_exported_nor_pruned() {
    const CONFIGURATION: [&str; 5] = [
        "devices/hall/lamp/label",
        "mqtt/broker",
        "queues/photos/config",
        "services/printer/office",
        "settings/all/interval",
    ];
    const OMITTED: [&str; 22] = [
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

    let board = Board::new();
    for key in CONFIGURATION.iter().chain(&OMITTED) {
        board.0.client().put(key.as_bytes(), b"on").expect("a put");
    }
    board.ok(&["put", "occupied", "yes", "--ttl", "1h"]);

    let exported: serde_json::Value =
        serde_json::from_str(&board.ok(&["export", "-w", "json"])).expect("JSON");
    assert!(exported["keys"].as_object().expect("a table").keys().eq(CONFIGURATION), "{exported}");

    for key in OMITTED.iter().chain(&["occupied", "/_solder/access/phone"]) {
        let import = Import::run(&board, file("", &[(key, "off")]), &[]);
        assert!(import.failed("invalid-input").contains(key));
    }

    let import = Import::run(&board, file("", &[("new", "1")]), &["--prune"]);
    assert_eq!(import.counts(), [1, 0, CONFIGURATION.len() as u64]);
    for key in OMITTED.iter().chain(&["occupied"]) {
        assert!(value(&board, key).is_some(), "{key}");
    }
}

#[test]
fn imports_only_differences_within_the_prefix() {
    let board = Board::new();
    for key in ["a", "a/changed", "a/extra", "a/same", "a0"] {
        board.ok(&["put", key, "old"]);
    }
    let file = file("a/", &[("a/added", "new"), ("a/changed", "new"), ("a/same", "old")]);
    let before = board.revision();

    let dry_run = Import::run(&board, &file, &["--prune", "--dry-run"]);
    assert_eq!(
        dry_run.report["changes"],
        json!([
            { "action": "create", "key": "a/added", "weakens_limit": false },
            { "action": "update", "key": "a/changed", "weakens_limit": false },
            { "action": "delete", "key": "a/extra", "weakens_limit": false },
        ])
    );
    assert_eq!(board.revision(), before);

    assert_eq!(Import::run(&board, &file, &[]).counts(), [1, 1, 0]);
    assert_eq!(Import::run(&board, &file, &[]).counts(), [0, 0, 0]);
    assert_eq!(board.revision(), before + 1);

    assert_eq!(Import::run(&board, &file, &["--prune"]).counts(), [0, 0, 1]);
    let keys = ["a", "a/added", "a/changed", "a/same", "a0"];
    assert!(stored(&board, "a").keys().eq(keys.map(str::as_bytes)));
}

#[test]
fn thousands_of_keys_and_large_values_export_alike_from_a_backup() {
    let mut board = Board::new();
    let large = "x".repeat(700 << 10);
    let mut entries: Vec<(String, &str)> = numbered("many/", 3000);
    entries.extend((0..3).map(|index| (format!("large/{index}"), large.as_str())));
    assert_eq!(Import::run(&board, file("", &entries), &[]).counts(), [3003, 0, 0]);

    board.ok(&["del", "many/0001"]);
    board.ok(&["put", "many/0002", "leased", "--ttl", "1h"]);
    board.ok(&["put", "many/0003", "changed"]);
    let backup = board.0.dir().join("backup.db").display().to_string();
    board.ok(&["backup", &backup]);
    let all = board.ok(&["export"]);
    let many = board.ok(&["export", "many/"]);
    assert_eq!(many.lines().filter(|line| line.starts_with("\"many/")).count(), 2998);

    board.0.kill();
    assert!(board.ok(&["export", "--backup", &backup]) == all);
    assert!(board.ok(&["export", "many/", "--backup", &backup]) == many);

    let bytes = std::fs::read(&backup).expect("the backup");
    std::fs::write(&backup, &bytes[..bytes.len() - 40]).expect("free space");
    board.refused(&["export", "--backup", &backup]);
}

#[test]
fn exports_a_snapshot_of_etcd() {
    let snapshot = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/etcd/3.5.db");
    let board = Board::new();

    let exported = board.ok(&["export", "--backup", snapshot]);
    let [created, ..] = Import::run(&board, &exported, &[]).counts();
    assert!(created > 0);
    assert!(board.ok(&["export"]) == exported);
}

#[test]
fn etcdctl_has_neither_command() {
    let dir = tempfile::tempdir().expect("a directory");
    let etcdctl = dir.path().join("etcdctl");
    symlink(server_binary(), &etcdctl).expect("a link");

    for (command, exists) in [("get", true), ("export", false), ("import", false)] {
        let output =
            program::command(&etcdctl).args([command, "--help"]).output().expect("it runs");
        assert_eq!(output.status.success(), exists, "{command}");
    }
}
