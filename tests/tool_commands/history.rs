//! `solder history KEY` lists a key's earlier values, and the command that restores one.

use serde_json::{Value, json};
use test_support::{Server, assert_contains};

/// Returns the value of each change, or null for a deletion.
fn values(history: &Value) -> Value {
    history["changes"].as_array().unwrap().iter().map(|change| change["value"].clone()).collect()
}

#[test]
fn lists_values_across_deletions_back_to_the_compaction() {
    let server = Server::new().started();
    let cli = server.cli();
    for command in ["put k 1", "put k 2", "put k2 x", "del k", "put k 3", "del k"] {
        cli.ok(command);
    }

    let history = cli.json("history k");
    assert_eq!(values(&history), json!([null, "3", null, "2", "1"]));
    assert_eq!(history["restore"], "solder put k 3");
    assert_eq!(history["end"], "The key did not exist before this.");
    assert!(history["changes"][0]["time"].is_string(), "{history}");

    let revision = &history["changes"][3]["revision"];
    cli.ok(format!("compaction {revision}"));
    assert_eq!(values(&cli.json("history k")), json!([null, "3", null, "2"]));
    assert_contains(&cli.ok("history k"), &format!("goes back to revision {revision}"));
    assert_eq!(cli.error_code("history never"), "not-found");
}

#[test]
fn finds_every_deletion_however_far_apart_they_are() {
    let server = Server::new().started();
    let mut client = server.client();
    let mut expected = Vec::new();

    for (round, gap) in [0, 0, 70, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 62, 63, 0].into_iter().enumerate()
    {
        client.put(b"k", round.to_string().as_bytes()).unwrap();
        server.cli().ok("del k");
        expected.extend([json!(round.to_string()), Value::Null]);
        for _ in 0..gap {
            client.put(b"other", b"").unwrap();
        }
    }

    expected.reverse();
    assert_eq!(values(&server.cli().json("history k --limit 0")), json!(expected));
}

#[test]
fn shows_the_newest_changes_up_to_the_limit() {
    let server = Server::new().started();
    let cli = server.cli();
    for value in 0..25 {
        server.client().put(b"k", value.to_string().as_bytes()).unwrap();
    }

    assert_eq!(values(&cli.json("history k --limit 2")), json!(["24", "23"]));
    assert_contains(&cli.ok("history k"), "There are older changes");
    assert_eq!(values(&cli.json("history k --limit 0"))[24], "0");
}

#[test]
fn the_printed_command_restores_exactly_the_previous_value() {
    let server = Server::new().started();
    let cli = server.cli();
    let long = "x".repeat(100_000);
    let key = b"it's a key";

    for value in [b"it's $HOME", &b""[..], b"-5", b"--help", b"a\nb\n", b"\xff\0", long.as_bytes()]
    {
        server.client().put(key, value).unwrap();
        server.client().put(key, b"mistake").unwrap();

        let text = cli.ok(["history", "it's a key"]);
        let (_, command) = text.split_once("run: ").unwrap();
        cli.clone().shell().ok([command]);
        assert_eq!(server.client().get(key).unwrap().kvs[0].value, value, "{command}");
    }
}

#[test]
fn the_printed_command_works_for_odd_keys_and_after_a_compaction() {
    let server = Server::new().started();
    let shell = server.cli().env("SOLDER_WRITE_OUT", "json").shell();
    let mut client = server.client();

    for (key, word) in [(&b"-k"[..], "-k"), (b"a\n%s\xff", r#""$(printf 'a\n%%s\377')""#)] {
        client.put(key, b"two\nlines\n").unwrap();
        let revision = &shell.json(["solder put other 1"])["header"]["revision"];
        server.cli().ok(format!("compaction {revision}"));
        client.put(key, b"mistake").unwrap();

        let history = shell.json([format!("solder history -- {word}").as_str()]);
        shell.ok([history["restore"].as_str().unwrap()]);
        assert_eq!(client.get(key).unwrap().kvs[0].value, b"two\nlines\n"[..], "{history}");
    }
}

#[test]
fn a_value_that_cannot_be_read_is_not_restored() {
    let server = Server::new().started();
    let cli = server.cli();
    cli.ok("put other 1");
    let revision = &cli.json("put k kept")["header"]["revision"];

    assert_eq!(cli.error_code("put k --from-rev 1"), "not-found");
    cli.ok(format!("compaction {revision}"));
    assert_contains(&cli.fails("put k --from-rev 1"), "compacted");
    assert_eq!(cli.ok("get k --print-value-only").trim(), "kept");
}
