//! Imports that must be rejected before they write anything.

use test_support::server::Server;

use super::{Import, file, numbered, stored};
use crate::cli::access::{kitchen, new_access};
use crate::cli::board::Board;

#[test]
fn a_truncated_file_prunes_nothing() {
    let board = Board::new();
    board.ok(&["put", "a", "1\n[end]\n"]);
    board.ok(&["put", "b", "2"]);
    let before = board.revision();

    for format in ["simple", "json"] {
        let exported = board.ok(&["export", "-w", format]);
        let complete = exported.trim_end();
        let line_starts = complete.match_indices('\n').map(|(index, _)| index + 1);
        for length in line_starts.chain([0, complete.len() / 2, complete.len() - 1]) {
            Import::run(&board, &complete[..length], &["--prune"]).failed("invalid-input");
        }
    }

    Import::run(&board, file::<&str>("", &[]), &["--prune"]).failed("invalid-input");
    assert_eq!(board.revision(), before);
}

#[test]
fn one_bad_entry_rejects_the_file_and_names_its_line() {
    let board = Board::new();
    let before = board.revision();
    let good = file("d", &numbered("data/", 200));

    for bad in [
        r#""data/0000" = "twice""#.to_owned(),
        r#""data/x" = "unterminated"#.to_owned(),
        r#""data/x" = 30"#.to_owned(),
        r#""data/x" = { base64 = "?" }"#.to_owned(),
        r#"data.x = "dotted""#.to_owned(),
        r#""elsewhere" = "1""#.to_owned(),
        r#""" = "1""#.to_owned(),
        r#""devices/hall/lamp/schedule" = "soon""#.to_owned(),
        r#""devices/hall/lamp/limit" = """#.to_owned(),
        r#""devices/hall/lamp/combine" = "most""#.to_owned(),
        r#""devices/hall/lamp/wire/hall/button" = "flip""#.to_owned(),
        format!("{:?} = '1'", "d".repeat(1025)),
        format!("'data/x' = '{}'", "x".repeat(1600 << 10)),
    ] {
        let text = good.replace("[end]", &format!("{bad}\n[end]"));
        let import = Import::run(&board, text, &["--allow-missing-devices"]);
        let message = import.failed("invalid-input");
        assert!(message.contains("line 204: "), "{message}");
    }

    for bad in [
        good.replace("format = 1", "format = 2"),
        good.replace("prefix = \"d\"", ""),
        good.replace("[end]", "[base64-keys]\n'ZGF0YS8wMDAw' = 'twice'\n[end]"),
        good.replace("[end]", "[typo]\n[end]"),
        good.replace("[end]", "").replace("[keys]", "[end]\n[keys]"),
        good.clone() + "'data/x' = 'appended'\n",
        r#"{"format":1,"prefix":"","keys":{"a":"1","a":"2"}}"#.to_owned(),
    ] {
        Import::run(&board, bad, &[]).failed("invalid-input");
    }
    assert_eq!(board.revision(), before);
}

#[test]
fn adapts_to_a_server_with_lower_limits() {
    let board =
        Board(Server::new().args(["--max-txn-ops=10", "--max-request-bytes=20000"]).started());
    let large = "x".repeat(9000);
    let mut entries: Vec<(String, &str)> = numbered("a/", 30);
    entries.extend((0..5).map(|index| (format!("b/{index}"), large.as_str())));

    let too_large = "x".repeat(21_000);
    let with_too_large = [&entries[..], &[("c".to_owned(), too_large.as_str())]].concat();
    Import::run(&board, file("", &with_too_large), &[]).failed("invalid-input");

    assert_eq!(Import::run(&board, file("", &entries), &[]).counts(), [35, 0, 0]);
}

#[test]
fn a_token_works_within_its_prefix() {
    let board = kitchen();
    board.ok(&["put", "hall/old", "1"]);
    let url = new_access(&board, &["--prefix", "hall/"]);
    let flags = ["--endpoints", &url, "--prune"];

    let import = Import::run(&board, file("hall/", &numbered("hall/", 200)), &flags);
    assert_eq!(import.counts(), [200, 0, 1]);
    assert_eq!(board.ok(&["export", "hall/", "--endpoints", &url]), board.ok(&["export", "hall/"]));

    Import::run(&board, file("attic/", &[("attic/a", "1")]), &flags).failed("permission-denied");
    board.refused(&["export", "--endpoints", &url]);
}

#[test]
fn a_missing_permission_for_the_last_key_stops_the_first() {
    let board = Board(Server::new().args(["--bcrypt-cost=4"]).started());
    for command in [
        "user add root:secret",
        "user grant-role root root",
        "role add editor",
        "role grant-permission editor read site/ --prefix",
        "role grant-permission editor readwrite site/a/ --prefix",
        "user add ada:secret",
        "user grant-role ada editor",
        "auth enable",
    ] {
        board.ok(&command.split(' ').collect::<Vec<_>>());
    }

    let entries = [numbered("site/a/", 200), numbered("site/b/", 1)].concat();
    let import = Import::run(&board, file("site/", &entries), &["--user", "ada:secret"]);
    import.failed("permission-denied");

    board.ok(&["auth", "disable", "--user", "root:secret"]);
    assert!(stored(&board, "site/").is_empty());
}

#[test]
fn suggests_the_nearest_part_for_a_misspelled_device_key() {
    let board = Board::new();
    for (path, expected) in [
        ("hall/lamp/limt", "unknown. Did you mean `limit`"),
        ("hall/lamp/shedule", "`schedule`"),
        ("hall/lamp/Lable", "`label`"),
        ("hall/lamp/wire/button", "`wire/BOARD/INPUT`"),
        ("hall/lamp/colour", "label, limit, schedule"),
        ("hall/lamp/info", "live state"),
        ("hall", "live state"),
    ] {
        let import = Import::run(&board, file("", &[(format!("devices/{path}"), "on")]), &[]);
        let message = import.failed("invalid-input");
        assert!(message.contains(expected), "{message}");
    }
}
