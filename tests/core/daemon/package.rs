//! The files that the package installs: systemd units, manual pages and shell completions.

use std::fs;

use tempfile::TempDir;
use test_support::{Cli, assert_contains, repo_path, require};

const UNITS: [&str; 5] = [
    "solder.service",
    // An example for users, which makes an LED follow the key `lamp`.
    "lamp.service",
    "solder-command.socket",
    "solder-command@.service",
    "solder-singleton@.service",
];

fn read_unit(name: &str) -> String {
    fs::read_to_string(repo_path("systemd").join(name)).unwrap()
}

/// A board must start even if it has no network.
#[test]
fn units_depend_on_no_other_unit() {
    for name in UNITS {
        for line in read_unit(name).lines() {
            assert!(
                !line.starts_with("Requires=") && !line.starts_with("Wants="),
                "{name}: {line}"
            );
        }
    }
}

/// Standard error goes where standard output goes, unless the unit says otherwise.
#[test]
fn the_examples_log_their_errors() {
    for name in ["lamp.service", "app-update.service"] {
        assert_contains(&read_unit(name), "StandardOutput=null\nStandardError=journal\n");
    }
}

/// That target waits for DHCP. The drop-ins and the units that they name could also wait for it.
#[test]
fn the_server_does_not_wait_for_the_network_to_be_online() {
    for name in [
        "solder.service",
        "gpio.conf",
        "import.conf",
        "solder-import.service",
        "solder-command.socket",
    ] {
        for line in read_unit(name).lines().filter(|line| !line.starts_with('#')) {
            assert!(!line.contains("network-online.target"), "{name}: {line}");
        }
    }
}

#[test]
#[ignore = "needs systemd-analyze"]
fn systemd_accepts_the_units() {
    require::programs(&["systemd-analyze"]);

    // systemd checks that the program exists, and Solder may not be installed.
    let dir = TempDir::new().unwrap();
    let mut args = vec!["verify".to_owned(), "--man=no".to_owned()];
    for name in UNITS {
        let path = dir.path().join(name);
        fs::write(&path, read_unit(name).replace("/usr/bin/solder", "/bin/true")).unwrap();
        args.push(path.display().to_string());
    }

    let output = Cli::new().program("systemd-analyze").run(args);

    assert!(output.is_success() && output.stderr.is_empty(), "{output:?}");
}

#[test]
fn completions_include_subcommands() {
    assert_contains(&Cli::new().ok("completions bash"), "check-config");
}

#[test]
fn manual_pages_list_flags_except_the_ignored_ones() {
    let dir = TempDir::new().unwrap();

    // `solder man DIR` writes the manual pages to a directory, here `pages`.
    Cli::new().current_dir(&dir).ok("man pages");

    let page = fs::read_to_string(dir.path().join("pages/solder-check-config.1")).unwrap();
    assert_contains(&page, "heartbeat");
    // `--snapshot-count` is accepted only for compatibility with etcd.
    assert!(!page.contains("snapshot"), "{page}");
}
