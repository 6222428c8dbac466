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
