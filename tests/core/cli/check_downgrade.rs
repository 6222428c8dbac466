//! `solder check-downgrade` answers from the format of the data directory.

use std::fs;
use std::path::Path;

use serde_json::json;
use tempfile::TempDir;
use test_support::{Cli, Server, assert_contains};

const FORMAT_1_IDENTITY: &str = "format = 1\ncluster_id = 'c1'\nmember_id = 'a2'\nname = 'hall'\n";

fn check(version: &str, data_dir: &Path) -> String {
    format!("check-downgrade {version} --data-dir {}", data_dir.display())
}

fn data_dir_with_identity(text: &str) -> TempDir {
    let dir = TempDir::new().unwrap();
    fs::write(dir.path().join("member.toml"), text).unwrap();
    dir
}

#[test]
fn current_data_needs_a_restore_to_go_back() {
    let mut server = Server::new().started();
    let dir = server.data_dir();
    let cli = Cli::new();

    assert_contains(&cli.fails(check("0.4.0-1", &dir)), "sudo solder restore FILE");
    assert_eq!(
        cli.json(check("0.5.0~git1-1", &dir)),
        json!({"needs": "0.5.0", "requirements": []})
    );

    server.terminate();
    assert_eq!(cli.error_code(check("0.4.9", &dir)), "rejected");
    assert_eq!(cli.json(check("", &dir))["requirements"][0]["items"], json!([dir]));
}

#[test]
fn unconverted_data_allows_version_0_4_and_stays_unchanged() {
    let dir = data_dir_with_identity(FORMAT_1_IDENTITY);

    assert_eq!(Cli::new().json(check("0.4.0", dir.path()))["needs"], "0.4.0");
    assert_contains(&Cli::new().fails(check("0.3.0", dir.path())), "limits");
    assert_eq!(fs::read_to_string(dir.path().join("member.toml")).unwrap(), FORMAT_1_IDENTITY);
}

#[test]
fn an_empty_directory_passes_with_a_warning() {
    let dir = TempDir::new().unwrap();

    let output = Cli::new().run(check("0.4.0", dir.path()));

    assert!(output.is_success(), "{output:?}");
    assert_contains(&output.stderr, "found no data");
}

#[test]
fn a_missing_directory_or_an_unknown_format_fails() {
    for identity in ["format = 99\n", "garbage"] {
        let dir = data_dir_with_identity(identity);

        Cli::new().fails(check("0.4.0", dir.path()));
        Cli::new().fails(check("0.4.0", &dir.path().join("typo")));
    }
}
