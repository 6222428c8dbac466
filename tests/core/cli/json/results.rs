//! JSON results that a command builds itself, instead of copying the server's response.

use std::fs;

use serde_json::json;
use tempfile::TempDir;
use test_support::Server;

use super::json_cli;
use crate::cli::helpers::txn_input;

/// A job is an item in a work queue. `queue put` reads the job's content from standard input.
#[test]
fn a_taken_job_keeps_its_exact_content() {
    let server = Server::new().started();

    // `value` is null if the content is not UTF-8.
    for (content, value, base64) in [
        (&b"two\nlines"[..], json!("two\nlines"), "dHdvCmxpbmVz"),
        (b"\xff\0", json!(null), "/wA="),
    ] {
        let added = server.cli().stdin(content).json("queue put jobs");

        let taken = server.cli().json("queue take jobs");

        let id = &added["id"];
        assert_eq!(
            taken,
            json!({"queue": "jobs", "id": id, "value": value, "value_base64": base64})
        );
    }
}

#[test]
fn check_config_gives_typed_settings_and_their_origins() {
    let dir = TempDir::new().unwrap();
    let config = "name = 'a # b'\nmax-txn-ops = 200\n[service.web]\nport = 80\n";
    fs::write(dir.path().join("a.toml"), config).unwrap();

    // `json_cli` selects JSON output through the environment. This command needs no server.
    let report = json_cli().current_dir(&dir).json("check-config a.toml");

    assert_eq!(report["settings"]["name"], "a # b");
    assert_eq!(report["settings"]["max-txn-ops"], 200);
    assert_eq!(report["settings"]["service"]["web"]["port"], "80");
    assert!(report["origins"]["name"].as_str().unwrap().ends_with("a.toml line 1"), "{report}");
}

#[test]
fn the_prompts_of_an_interactive_transaction_stay_out_of_the_result() {
    let server = Server::new().started();
    let transaction = txn_input("get k");

    let result = server.cli().stdin(transaction).json("txn --interactive");

    assert_eq!(result["succeeded"], true);
}

/// By the time a write prints its result, the change is made. An error would mislead a script.
#[test]
#[ignore = "slow"]
fn a_write_succeeds_with_any_output_format() {
    let server = Server::new().started();
    let cli = server.cli();

    // A command must not fail merely because it has no output in one of these formats.
    for format in ["table", "fields"] {
        cli.ok(format!("put k v -w {format}"));
        cli.ok(format!("put log/ v --in-order -w {format}"));
        cli.ok(format!("del k -w {format}"));
        cli.ok(format!("lease grant 60 -w {format}"));
        cli.ok(format!("role add role-{format} -w {format}"));
    }
}
