//! `backup`, `join`, `recover` and `restore` on a plain process, as in a container.
//!
//! Each board has a heater that a limit keeps off against its rule, and a service that was added at
//! runtime. Every way back must keep both, without a file being copied by hand.

use std::fs;
use std::io::Write as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;

use serde_json::{Value, json};
use solder_base::system::create_private;
use solder_datadir::board::record;
use test_support::fault::CRASH_AT;
use test_support::server::free_address;
use test_support::{Cli, Server, assert_contains, repo_path, require, wait};

use super::safe_outputs::Relays;
use crate::cli::helpers::EXIT_BAD_ARGUMENTS;
use crate::cluster::Card;

struct Board {
    name: &'static str,
    server: Server,
    relays: Relays,
}

impl Board {
    fn new(name: &'static str) -> Board {
        require::solder();
        let relays = Relays::new();
        let peer = format!("http://{}", free_address());
        let config = format!(
            "dns = 'off'\ndevices.mains = {{ virtual = true }}\n{}",
            relays.section("heater", "")
        );
        let flags = format!("--listen-peer-urls={peer} --initial-advertise-peer-urls={peer}");
        let server = Server::new().config(&config).args(format!("--name={name} {flags}"));
        Board { name, server, relays }
    }

    fn first(name: &'static str) -> Board {
        let mut board = Board::new(name);
        board.server.start();
        board.set_up();
        board
    }

    fn joined(name: &'static str, member: &Board) -> Board {
        let mut board = Board::new(name);
        board.offline(&format!("join '{}'", member.invite()));
        board.server.start();
        board.set_up();
        board
    }

    fn set_up(&self) {
        let (cli, name) = (self.cli(), self.name);
        cli.retry(format!("gpio set {name}/mains on"));
        cli.ok(format!("gpio limit {name}/heater --while '{name}/mains off'"));
        cli.ok(format!("gpio rule {name}/heater warm --while '{name}/mains on'"));
        cli.ok(format!("service add web-{name} --port 80 --check off"));
    }

    fn cli(&self) -> Cli {
        self.server.cli().current_dir(self.server.dir())
    }

    fn invite(&self) -> String {
        self.cli().retry("invite").trim().to_owned()
    }

    /// Runs a command on the data directory, and returns its standard error.
    #[track_caller]
    fn offline(&self, command: &str) -> String {
        let output = self.cli().run(format!("{command} --data-dir data"));
        assert!(output.is_success(), "{output:?}");
        output.stderr
    }

    fn back_up(&self) -> String {
        let file = self.server.path("board.backup").display().to_string();
        assert_contains(&self.cli().ok(["backup", &file]), "Full backup of");
        file
    }

    fn config_file(&self) -> PathBuf {
        self.server.path("solder.toml")
    }

    fn replace_card(&mut self) {
        self.server.kill();
        fs::remove_dir_all(self.server.data_dir()).unwrap();
        fs::remove_file(self.config_file()).unwrap();
    }

    /// Waits until the status advises a command with `--data-dir`, and returns its arguments.
    fn advised(&self, command: &str) -> String {
        let expected = format!("{command} --data-dir {}", self.server.data_dir().display());
        wait::until_ok(wait::TIMEOUT, || {
            let status = self.cli().run("status -w json").stdout;
            status.contains(&format!("`solder {expected}`")).then_some(()).ok_or(status)
        });
        expected
    }

    /// Starts the server, which must have its limit and its service, and accept writes.
    #[track_caller]
    fn start_and_check(&mut self) {
        self.server.start();
        let (cli, name) = (self.cli(), self.name);
        cli.retry("put check 1");
        cli.wait_for(format!("gpio why {name}/heater"), |why| why.contains("limit"));
        cli.wait_for("service list", |list| list.contains(&format!("web-{name}")));
        assert!(!self.relays.history("heater").contains("on"), "the heater was switched on");
    }

    fn value(&self, key: &str) -> String {
        self.cli().retry(["get", key, "--print-value-only"]).trim().to_owned()
    }
}

#[test]
fn a_backup_brings_a_single_board_back_on_a_new_card() {
    let mut hall = Board::first("hall");
    hall.cli().ok("put door locked");
    hall.cli().ok("access new laptop");
    let backup = hall.back_up();
    hall.replace_card();

    let notes = hall.offline(&format!("restore {backup}"));

    assert_contains(&notes, "--name=hall");
    hall.start_and_check();
    assert_eq!(hall.value("door"), "locked");
    assert_contains(&hall.cli().ok("access list"), "laptop");
}

#[test]
fn the_printed_start_command_has_the_variables_and_the_directory() {
    let mut hall = Board::new("hall");
    hall.server.set_env("SOLDER_MAX_TXN_OPS", "7");
    hall.server.start();
    let backup = hall.back_up();
    hall.replace_card();

    let data_dir = hall.server.data_dir();
    let elsewhere = hall.cli().current_dir("/");
    let output = elsewhere.run(format!("restore {backup} --data-dir {}", data_dir.display()));

    assert_contains(&output.stderr, "  cd /");
    assert_contains(&output.stderr, " && SOLDER_MAX_TXN_OPS=7 ");
}

#[test]
fn restores_the_full_backup_of_a_service_with_version_0_6_0() {
    let mut hall = Board::new("hall");
    let backup = fs::read(repo_path("tests/data/0.6.0/hall.backup")).unwrap();
    let mut file = create_private(&hall.server.path("hall.backup")).unwrap();
    file.write_all(&backup).unwrap();

    hall.offline("restore hall.backup --config-file solder.toml");

    hall.start_and_check();
    assert_eq!(hall.value("door"), "locked");
    assert_eq!(hall.value("devices/hall/heater"), "off");
}

#[test]
fn restores_the_snapshot_of_version_0_1_0() {
    let mut hall = Board::new("hall");

    let snapshot = repo_path("tests/data/0.1.0/snapshot");
    let restore = ["restore", snapshot.to_str().unwrap(), "--data-dir", "data", "--name", "hall"];
    let keys = hall.cli().json(restore)["keys"].clone();

    assert_eq!(keys, 2);
    hall.server.start();
    hall.cli().retry("put check 1");
}

#[test]
fn a_backup_on_standard_output_is_full_and_private() {
    let mut hall = Board::first("hall");
    let file = hall.server.path("pulled");
    let mut command = hall.cli().command("backup -");
    assert!(command.stdout(fs::File::create(&file).unwrap()).status().unwrap().success());
    assert_eq!(fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o600);
    hall.replace_card();

    hall.offline("restore pulled");

    hall.start_and_check();
}

#[test]
fn a_restore_of_the_store_alone_keeps_the_boards_limits_and_services() {
    let mut hall = Board::new("hall");
    hall.server.start();
    hall.cli().ok("backup --store-only before-the-limit");
    hall.set_up();
    hall.server.terminate();

    hall.offline("restore before-the-limit");

    hall.start_and_check();
}

#[test]
fn nothing_replaces_the_data_of_a_running_server_or_a_foreign_directory() {
    let hall = Board::first("hall");
    let backup = hall.back_up();
    fs::create_dir(hall.server.path("photos")).unwrap();
    fs::write(hall.server.path("photos/cat.jpg"), "").unwrap();

    for command in [&format!("restore {backup}"), "recover --yes", "join --fresh --static"] {
        assert_contains(&hall.cli().fails(format!("{command} --data-dir data")), "Stop the server");
        let error = hall.cli().fails(format!("{command} --data-dir photos"));
        assert_contains(&error, "not a Solder data directory");
    }
    assert!(hall.server.path("photos/cat.jpg").exists());
}

#[test]
fn a_command_without_a_data_directory_creates_none() {
    let mut hall = Board::first("hall");
    let backup = hall.back_up();
    hall.server.terminate();

    // The command may find the running server of another test, which it refuses too.
    for command in [&format!("restore {backup}"), "join --fresh --static"] {
        let output = hall.cli().run(command);
        assert!(!output.is_success(), "{output:?}");
        assert_contains(&output.stderr, "--data-dir");
    }
}

#[test]
fn a_trial_restore_does_not_overwrite_the_config_file_of_another_server() {
    let mut hall = Board::first("hall");
    let backup = hall.back_up();
    let edited = fs::read_to_string(hall.config_file()).unwrap() + "# a later edit\n";
    hall.server.write_config(&edited);

    let restore = format!("restore {backup} --new-cluster --data-dir trial");
    hall.server.terminate();
    assert_contains(&hall.cli().fails(restore.as_str()), "--config-file");
    hall.cli().ok(format!("{restore} --config-file trial.conf"));

    assert_eq!(fs::read_to_string(hall.config_file()).unwrap(), edited);
    assert_contains(&fs::read_to_string(hall.server.path("trial.conf")).unwrap(), "heater");
}

/// The server's user controls the data directory, and the restore may run as root.
#[test]
fn the_data_directory_cannot_choose_where_a_restore_writes_the_config_file() {
    let mut hall = Board::first("hall");
    let backup = hall.back_up();
    hall.server.terminate();
    let file = record::SETTINGS.file(&hall.server.data_dir());
    let mut settings: Value = file.load().unwrap().unwrap();
    settings["flags"]["config-file"] = json!(hall.server.path("chosen"));
    file.store(&settings).unwrap();

    let error =
        hall.cli().fails_with(EXIT_BAD_ARGUMENTS, format!("restore {backup} --data-dir data"));

    assert_contains(&error, "--config-file");
    assert!(!hall.server.path("chosen").exists());
}

#[test]
fn an_interrupted_restore_keeps_the_server_from_starting_until_it_is_repeated() {
    let mut hall = Board::first("hall");
    let backup = hall.back_up();
    hall.replace_card();

    let restore = format!("restore {backup} --data-dir data");
    let crashing = hall.cli().env(CRASH_AT, "board-file-written");
    assert_eq!(crashing.run(restore.as_str()).code, None);
    assert_contains(&hall.server.try_start().unwrap_err(), "a restore was interrupted");

    hall.cli().ok(restore);
    hall.start_and_check();
}

#[test]
fn recover_lists_the_keys_that_a_damaged_wal_loses_and_needs_consent() {
    let mut hall = Board::first("hall");
    for (key, value) in [("door", "locked"), ("note", "destroyed-write"), ("later/key", "1")] {
        hall.cli().ok(["put", key, value]);
    }
    hall.server.kill();
    Card(hall.server.data_dir()).destroy_in_wal("destroyed-write");
    hall.server.spawn();
    let recover = hall.advised("recover");

    let preview = hall.cli().json(format!("{recover} --dry-run"));
    let losses = preview["losses"].as_array().unwrap();
    assert!(losses.iter().any(|loss| loss["key"] == "later/key"), "{preview}");
    assert!(losses.iter().any(|loss| loss["kind"] == "unreadable-entries"), "{preview}");
    hall.server.terminate();
    assert_contains(&hall.cli().fails(recover.as_str()), "nothing was changed");

    hall.cli().ok(format!("{recover} --yes"));

    hall.start_and_check();
    assert_eq!([hall.value("door"), hall.value("later/key")], ["locked", ""]);
    assert!(hall.server.conditions("storage-damaged").is_empty());
}

#[test]
fn lost_writes_bring_back_no_access_that_was_withdrawn() {
    let mut hall = Board::first("hall");
    for command in [
        "access new stolen",
        "user add root:old",
        "user grant-role root root",
        "user add former:pw",
    ] {
        hall.cli().ok(command);
    }
    hall.cli().ok("put note destroyed-write");
    for command in ["access revoke stolen", "access new later", "user delete former", "auth enable"]
    {
        hall.cli().ok(command);
    }
    hall.server.kill();
    Card(hall.server.data_dir()).destroy_in_wal("destroyed-write");

    let notes = hall.offline("recover --yes");

    assert_contains(&notes, "still valid: later.");
    hall.server.start();
    hall.cli().fails("get note");
    assert_eq!(hall.cli().retry("--user root:old user list").trim(), "root");
    assert!(!hall.cli().ok("--user root:old access list").contains("stolen"));
}

#[test]
fn recover_leaves_an_intact_single_board_alone() {
    let mut hall = Board::first("hall");
    assert_contains(&hall.cli().fails("recover --dry-run --data-dir data"), "its data is intact");
    hall.server.terminate();
    assert_contains(&hall.cli().fails("recover --yes --data-dir data"), "its data is intact");
}

#[test]
#[ignore = "slow"]
fn the_learner_recovers_the_writes_that_the_voters_wal_has_lost_and_the_voter_rejoins() {
    let mut hall = Board::first("hall");
    let mut shed = Board::joined("shed", &hall);
    hall.cli().ok("put note destroyed-write");
    shed.cli().ok("put later 1");
    hall.server.kill();
    Card(hall.server.data_dir()).destroy_in_wal("destroyed-write");

    assert_contains(&hall.cli().fails("recover --yes --data-dir data"), "on shed");
    shed.server.terminate();
    shed.offline("recover --yes");
    shed.start_and_check();

    let join = format!("join '{}'", shed.invite());
    assert_contains(&hall.cli().fails(format!("{join} --data-dir data")), "--fresh");
    hall.offline(&format!("{join} --fresh"));
    hall.start_and_check();
    assert_eq!(hall.value("note"), "destroyed-write");

    // The second start forgets the URL, and the third must do without it.
    for _ in 0..2 {
        hall.server.terminate();
        hall.start_and_check();
    }
    assert!(!hall.server.path("data/past/join.json").exists());
}

#[test]
#[ignore = "slow"]
fn a_new_card_joins_in_the_place_of_a_lost_board() {
    let hall = Board::first("hall");
    let mut shed = Board::joined("shed", &hall);
    let backup = shed.back_up();
    hall.cli().ok("put door locked");
    shed.replace_card();
    hall.cli().ok("member remove shed");

    shed.offline(&format!("join --from-backup {backup} '{}'", hall.invite()));

    shed.start_and_check();
    assert_eq!(shed.value("door"), "locked");
}
