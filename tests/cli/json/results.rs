//! The fields of results that are more than a copy of a response.

use std::fs;

use serde_json::{Value, json};
use tempfile::TempDir;

use super::solder;
use crate::cli::board::Board;

fn json_of(text: &str) -> Value {
    serde_json::from_str(text).expect(text)
}

#[test]
fn a_taken_job_keeps_its_exact_content() {
    let board = Board::new();
    for (content, value, base64) in [
        (&b"two\nlines"[..], json!("two\nlines"), "dHdvCmxpbmVz"),
        (b"\xff\0", json!(null), "/wA="),
    ] {
        let (_, added, _) = board.feed(&["queue", "put", "jobs", "-w", "json"], content);
        let id = &json_of(&added)["id"];

        assert_eq!(
            json_of(&board.ok(&["queue", "take", "jobs", "-w", "json"])),
            json!({ "queue": "jobs", "id": id, "value": value, "value_base64": base64 })
        );
    }
}

#[test]
fn check_config_gives_typed_settings_and_their_origins() {
    let dir = TempDir::new().unwrap();
    let config = "name = 'a # b'\nmax-txn-ops = 200\n[service.web]\nport = 80\n";
    fs::write(dir.path().join("a.toml"), config).unwrap();

    let output = solder("check-config a.toml").current_dir(dir.path()).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    let report: Value = serde_json::from_slice(&output.stdout).unwrap();

    assert_eq!(report["settings"]["name"], "a # b");
    assert_eq!(report["settings"]["max-txn-ops"], 200);
    assert_eq!(report["settings"]["service"]["web"]["port"], "80");
    assert!(report["origins"]["name"].as_str().unwrap().ends_with("a.toml line 1"), "{report}");
}

#[test]
fn prompts_stay_out_of_the_result() {
    let (status, stdout, _) = Board::new().feed(&["txn", "-i", "-w", "json"], b"\nget k\n\n\n");
    assert_eq!((status, &json_of(&stdout)["succeeded"]), (0, &json!(true)));
}

#[test]
fn a_change_does_not_fail_over_the_format() {
    let board = Board::new();
    for format in ["table", "fields"] {
        board.ok(&["put", "k", "v", "-w", format]);
        board.ok(&["put", "log/", "v", "--in-order", "-w", format]);
        board.ok(&["del", "k", "-w", format]);
        board.ok(&["lease", "grant", "60", "-w", format]);
        board.ok(&["role", "add", format, "-w", format]);
    }
}
