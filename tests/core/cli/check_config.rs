//! How `solder check-config` treats settings that look right but are not written as Solder expects.
//!
//! The command prints the effective settings as TOML, with warnings as comments.

use std::fs;

use tempfile::TempDir;
use test_support::golden::assert_message;
use test_support::{Cli, assert_contains};

/// Checks a config file with this content, and returns the report.
fn check_file(content: &str) -> String {
    let dir = TempDir::new().unwrap();
    fs::write(dir.path().join("solder.toml"), content).unwrap();

    let cli = Cli::new().current_dir(&dir).env("HOME", "/home/ann");
    cli.run("check-config --config-file solder.toml").stdout
}

/// Returns the lines of a report that contain `text`.
fn lines_containing(report: &str, text: &str) -> String {
    report.split_inclusive('\n').filter(|line| line.contains(text)).collect()
}

/// Each case has a config file that is written loosely, as in INI, YAML, JSON or a shell script,
/// and the setting as the report prints it.
#[test]
#[ignore = "slow"]
fn accepts_the_syntax_of_other_config_formats() {
    for (content, setting) in [
        ("data-dir = /srv/x\t# the SD card\n", r#"data-dir = "/srv/x""#),
        ("data-dir = /srv/x;\n", r#"data-dir = "/srv/x""#),
        ("data-dir = \"/srv/x\",\nname = x ; y", r#"name = "x""#),
        ("data-dir: /srv/x\n", r#"data-dir = "/srv/x""#),
        ("data-dir = $HOME/x\n", r#"data-dir = "/home/ann/x""#),
        ("flush-interval = 1.5\n", r#"flush-interval = "1s500ms""#),
        (
            "listen-client-urls = http://LocalHost:1 http://10.0.0.7:1; http://10.0.0.8:1\n",
            r#"["http://LocalHost:1", "http://10.0.0.7:1", "http://10.0.0.8:1"]"#,
        ),
        ("cors = HTTP://Lamp:3000/\n", r#"cors = ["HTTP://Lamp:3000/"]"#),
    ] {
        assert_contains(&check_file(content), setting);
    }
}

#[test]
fn accepts_no_as_a_boolean() {
    let report = Cli::new().ok("check-config --strict-reconfig-check No");

    assert_contains(&report, "strict-reconfig-check = false");
}

#[test]
fn warns_about_a_host_pattern_that_cannot_match() {
    let report = check_file("host-whitelist = *.local\n");

    assert_message("warning", &lines_containing(&report, "# warning: "));
}

#[test]
fn warns_about_a_lowercase_variable() {
    let report = Cli::new().env("solder_name", "x").run("check-config").stdout;

    assert_message("warning", &lines_containing(&report, "SOLDER_NAME"));
}

/// Only `ETCD_NAME` has an equivalent, which is `SOLDER_NAME`.
#[test]
fn warns_only_about_etcd_variables_that_have_a_solder_equivalent() {
    let cli = Cli::new()
        .env("ETCD_NAME", "hall")
        .env("ETCD_UNSUPPORTED_ARCH", "arm64")
        .env("ETCDCTL_ENDPOINTS", "x");

    let report = cli.run("check-config").stdout;

    assert_message("all warnings", &lines_containing(&report, "# warning: "));
}
