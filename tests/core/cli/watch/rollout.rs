//! The manual's rollout, `systemd/app-update`, updates one board at a time and stops at the first
//! failure.
//!
//! Each board is a directory with a watch of its own. A program is a file that contains its version,
//! and is healthy unless that is `bad`. A fake `systemctl` appends each restart to a shared file.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use test_support::{Process, Server, repo_path, wait};

use crate::cli::helpers::solder_path;
use crate::cli::inspect::{wait_for_end_of_condition, wait_for_status_condition};

const BOARDS: [&str; 3] = ["b0", "b1", "b2"];

const TOOLS: [(&str, &str); 3] = [
    ("systemctl", r#"[ "$1" != restart ] || cat app >>../restarts"#),
    ("dpkg", "echo arm64"),
    // The real command would wait for the writes of all other tests.
    ("sync", "true"),
];

/// While the file `hold` exists, the program is still starting.
const CHECK: &str = "while [ -e ../hold ]; do sleep 0.1; done; ! grep -q bad app";

struct Fleet {
    server: Server,
}

impl Fleet {
    /// All boards have version 1.
    fn new() -> Fleet {
        let server = Server::new().started();
        for (name, script) in TOOLS {
            fs::write(server.path(name), format!("#!/bin/sh\n{script}\n")).unwrap();
            fs::set_permissions(server.path(name), Permissions::from_mode(0o755)).unwrap();
        }
        for version in ["2", "bad"] {
            fs::write(server.path(&format!("app-{version}-arm64")), format!("{version} ")).unwrap();
        }
        for board in BOARDS {
            fs::create_dir(server.path(board)).unwrap();
            fs::write(server.path(board).join("app"), "1 ").unwrap();
        }
        Fleet { server }
    }

    fn boot(&self, board: &str) -> Process {
        let script = repo_path("systemd/app-update");
        let cli = self.server.cli().current_dir(self.server.path(board));
        cli.prepend_path(Path::new(&solder_path()).parent().unwrap())
            .prepend_path(self.server.dir())
            .env("NAME", "app")
            .env("URL", format!("file://{}", self.server.dir().display()))
            .env("CHECK", CHECK)
            .env("HEALTHY_S", "1")
            .env("TIMEOUT_S", "3")
            .spawn(["watch", "rollout/app/version", "--now", "--", script.to_str().unwrap()])
    }

    fn request(&self, version: &str) {
        self.server.cli().ok(["put", "rollout/app/version", version]);
    }

    fn read(&self, path: &str) -> String {
        fs::read_to_string(self.server.path(path)).unwrap_or_default()
    }

    fn wait_for_restarts(&self, versions: &str) {
        wait::until(&format!("the restarts are {versions}"), || self.read("restarts") == versions);
    }
}

const SKIPPED: &str = "skipping app";

#[test]
#[ignore = "slow"]
fn a_bad_version_runs_once_on_one_board_and_a_good_one_reaches_all() {
    let fleet = Fleet::new();
    let watches = BOARDS.map(|board| fleet.boot(board));

    fleet.request("bad");
    for watch in &watches {
        watch.wait_for_stderr(|log| log.contains(SKIPPED) || log.contains("failed on this board"));
    }
    assert_eq!(fleet.read("restarts"), "bad 1 ");
    wait_for_status_condition(&fleet.server.cli(), "task-failed");

    fleet.request("2");
    wait::until("all boards have confirmed version 2", || {
        BOARDS.iter().all(|board| fleet.read(&format!("{board}/version")) == "2\n")
    });
    assert_eq!(fleet.read("restarts"), "bad 1 2 2 2 ");
    wait_for_end_of_condition(&fleet.server.cli(), "task-failed");
}

#[test]
#[ignore = "slow"]
fn a_power_cut_during_an_update_stops_the_rollout() {
    let fleet = Fleet::new();
    fs::write(fleet.server.path("hold"), "").unwrap();
    let first = fleet.boot("b0");
    fleet.request("2");
    fleet.wait_for_restarts("2 ");

    // Dropping a process kills it. The deletion stands for the expiry of its lock.
    drop(first);
    fleet.server.cli().ok("del --prefix rollout/app/lock");
    let second = fleet.boot("b1");
    second.wait_for_stderr(|log| log.contains(SKIPPED));

    let first = fleet.boot("b0");
    first.wait_for_stderr(|log| log.contains("failed on this board"));
    assert_eq!(fleet.read("b0/app"), "1 ");
    assert_eq!(fleet.read("b1/app"), "1 ");
}
