//! `solder backup --full`, and the commands that read its file. `tests/system/full-backup.sh` tests
//! owners, units and the files outside the config directory.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;

use test_support::fault::CRASH_AT;
use test_support::server::free_address;
use test_support::{Service, assert_contains, wait};

use super::{
    discard_data_and_join, invite, restore_backup, save_backup, save_backup_with_flags,
    start_board, start_cluster, start_joining_board, stop_and_erase_data, value_of,
    wait_for_condition, wait_for_healthy_status,
};
use crate::cluster::Card;

const DROP_IN: &str = "conf.d/nas.toml";
const NAS: &str = "[services.nas]\nport = 445\ncheck = 'off'\n";

/// Gives the board a key, a drop-in and a drained service, and backs it up.
fn set_up_and_save(board: &Service) -> String {
    fs::create_dir(board.path("conf.d")).unwrap();
    board.write(DROP_IN, NAS);
    board.cli().ok("put k saved");
    board.cli().ok("service add web --port 80 --check off");
    board.cli().ok("service drain web --reason upgrade");
    save_backup_with_flags(board, "backup", "--full")
}

fn erase_card(board: &Service) {
    stop_and_erase_data(board);
    fs::remove_dir_all(board.path("conf.d")).unwrap();
}

fn wait_for_services(board: &Service) {
    wait::until("the services and the drain are back", || {
        let list = board.cli().retry("service list");
        list.contains("nas") && list.contains("upgrade")
    });
}

#[test]
fn restores_a_new_card_even_after_an_interruption() {
    let hall = start_board("hall");
    hall.cli().ok("access new phone");
    let backup = set_up_and_save(&hall);
    assert_eq!(fs::metadata(&backup).unwrap().permissions().mode() & 0o777, 0o600);
    erase_card(&hall);

    let crashing = hall.cli().current_dir(hall.dir()).env(CRASH_AT, "board-file-written");
    assert_eq!(crashing.run(["restore", &backup]).code, None);
    assert_contains(&hall.cli().fails(["backup", "--full", &backup]), "was interrupted");

    restore_backup(&hall, &backup);
    assert_eq!(value_of(&hall, "k"), "saved");
    assert_contains(&hall.cli().ok("access list"), "phone");
    wait_for_services(&hall);
}

#[test]
fn a_dry_run_and_a_failed_restore_change_nothing() {
    let hall = start_board("hall");
    let backup = set_up_and_save(&hall);
    let plain = save_backup(&hall, "plain");
    hall.cli().ok("put k newer");
    hall.write(DROP_IN, "# edited");
    hall.write("conf.d/new.toml", "# new");

    let preview = hall.cli().json(format!("restore {backup} --dry-run"));
    assert_eq!(preview["changed"], false);
    assert_contains(&preview["board"]["replaced_files"].to_string(), DROP_IN);
    assert_contains(&preview["board"]["removed_files"].to_string(), "new.toml");
    assert_contains(&hall.cli().ok(["restore", &plain, "--dry-run"]), "Nothing was changed");
    assert_contains(&hall.cli().ok(["join", "--from-backup", &backup, "--dry-run"]), DROP_IN);
    assert_eq!(hall.start_count(), 1);

    hall.fail_next_start();
    assert_contains(&hall.cli().fails(["restore", &backup]), "The data is unchanged");
    assert_eq!([hall.read(DROP_IN), hall.read("conf.d/new.toml")], ["# edited", "# new"]);
    assert_eq!(value_of(&hall, "k"), "newer");
}

#[test]
fn rejects_a_damaged_or_writable_file() {
    let hall = start_board("hall");
    let backup = set_up_and_save(&hall);
    let intact = fs::read(&backup).unwrap();

    for offset in [0, 8, 12, 15, 40, intact.len() - 600, intact.len() - 1] {
        let mut flipped = intact.clone();
        flipped[offset] ^= 0x40;
        for damaged in [&flipped[..], &intact[..offset]] {
            fs::write(&backup, damaged).unwrap();
            hall.cli().fails(["restore", &backup]);
        }
    }

    fs::write(&backup, intact).unwrap();
    fs::set_permissions(&backup, Permissions::from_mode(0o666)).unwrap();
    assert_contains(&hall.cli().fails(["restore", &backup]), "other users can change");
    assert_eq!(hall.start_count(), 1);
}

#[test]
fn needs_no_login_and_no_server_and_reads_as_a_snapshot() {
    let hall = start_board("hall");
    for command in [
        "put k saved",
        "access new phone",
        "user add root:secret",
        "user grant-role root root",
        "auth enable",
    ] {
        hall.cli().ok(command);
    }
    let online = save_backup_with_flags(&hall, "online", "--full");
    hall.systemctl("stop");
    let offline = save_backup_with_flags(&hall, "offline", "--full");

    for file in [online, offline] {
        hall.cli().ok(["snapshot", "status", &file]);
        assert_contains(&hall.cli().ok(["export", "--backup", &file]), "saved");

        let restore = format!("snapshot restore {file} --with-authority --data-dir {file}.data");
        assert_contains(&hall.cli().run(restore).stderr, "still valid: phone");
    }
}

#[test]
#[ignore = "slow"]
fn another_board_keeps_its_own_part_and_the_first_joins_once() {
    let [kitchen, shed] = start_cluster(["kitchen", "shed"]);
    let backup = set_up_and_save(&shed);
    erase_card(&shed);

    assert_contains(&restore_backup(&kitchen, &backup), "keeps its own name");
    assert!(!kitchen.path(DROP_IN).exists());

    let join = format!("join --from-backup {backup} '{}'", invite(&kitchen));
    assert_contains(&kitchen.cli().fails(join.clone()), "set up as kitchen");
    assert_eq!(shed.cli().json(join.clone())["changed"], true);
    wait_for_services(&shed);
    assert!(!wait_for_healthy_status(&shed).contains("replace"));

    let starts = shed.start_count();
    assert_eq!(shed.cli().json(join)["changed"], false);
    assert_eq!(shed.start_count(), starts);
}

#[test]
fn does_not_join_in_the_place_of_a_running_voter_or_learner() {
    let boards = start_cluster(["kitchen", "shed"]);
    let url = format!("'{}'", invite(&boards[0]));
    let new = start_board("new");

    for board in &boards {
        let backup = save_backup_with_flags(board, "backup", "--full");
        for args in ["--dry-run", &url] {
            let error = new.cli().fails(format!("join --fresh --from-backup {backup} {args}"));
            assert_contains(&error, "still running. Nothing was changed");
        }
    }
    assert_eq!(new.start_count(), 1);
}

#[test]
fn a_fresh_join_keeps_the_drains() {
    let [kitchen, shed] = ["kitchen", "shed"].map(start_board);
    set_up_and_save(&shed);

    discard_data_and_join(&shed, &kitchen);
    wait_for_services(&shed);
}

#[test]
#[ignore = "slow"]
fn the_printed_steps_replace_a_static_member() {
    let peers = ["a", "b", "c"].map(|name| (name, format!("http://{}", free_address())));
    let list = peers.each_ref().map(|(name, url)| format!("{name}={url}")).join(",");
    let boards = peers.each_ref().map(|(name, url)| {
        let config = format!(
            "name = '{name}'\nlisten-peer-urls = '{url}'\ninitial-cluster = '{list}'\n\
             dns = 'off'\nno-mdns = true\n"
        );
        Service::stopped(free_address(), &config)
    });
    for board in &boards {
        board.systemctl("restart");
    }
    let [member, _, lost] = &boards;
    lost.cli().retry("get k");
    let backup = set_up_and_save(lost);
    erase_card(lost);

    assert_eq!(lost.cli().error_code(["restore", &backup]), "rejected");
    assert_contains(&lost.cli().ok(["join", "--from-backup", &backup]), "solder member add");

    member.cli().retry("member remove c");
    member.cli().retry(format!("member add c --peer-urls {} --learner", peers[2].1));
    lost.write("conf.d/state.toml", "initial-cluster-state = 'existing'");
    lost.systemctl("restart");
    member.cli().retry("member promote c");
    assert_contains(&lost.cli().fails(["join", "--from-backup", &backup]), "--fresh");
    wait_for_services(lost);
    wait_for_healthy_status(member);
}

#[test]
fn a_running_server_keeps_the_services_of_an_unpacked_file() {
    let hall = start_board("hall");
    let unpack = |name: &str| {
        let text = format!("format = 1\n[services.{name}]\nport = '80'\ncheck = 'off'\n");
        hall.write("data/services.toml", &text);
    };
    hall.cli().ok("service add first --port 80 --check off");

    unpack("second");
    hall.cli().ok("service add third --port 80 --check off");
    unpack("fourth");
    hall.systemctl("reload");

    hall.cli().retry("service resolve fourth");
    wait::until("the file has all services", || {
        hall.read("data/services.toml").matches("port = ").count() == 4
    });
}

#[test]
#[ignore = "slow"]
fn a_learners_backup_drops_the_tokens_only_on_request() {
    let [kitchen, shed] = start_cluster(["kitchen", "shed"]);
    shed.cli().ok("access new phone");
    let backup = set_up_and_save(&shed);
    stop_and_erase_data(&kitchen);
    erase_card(&shed);

    for flags in ["--dry-run", "", "--accesses all"] {
        let error = shed.cli().fails(format!("restore {backup} {flags}"));
        assert_contains(&error, "full backup of a voter");
        assert!(!shed.path(DROP_IN).exists());
    }

    shed.cli().ok(format!("restore {backup} --accesses none"));
    assert_eq!(value_of(&shed, "k"), "saved");
}

#[test]
fn data_only_keeps_the_boards_files() {
    let hall = start_board("hall");
    hall.cli().ok("access new phone");
    let backup = set_up_and_save(&hall);
    hall.write(DROP_IN, "# edited");
    stop_and_erase_data(&hall);

    let on_terminal = hall.cli().wrapper("setsid --ctty --wait");
    let mut declined = on_terminal.spawn_on_terminal(["restore", &backup]);
    declined.wait_for_stdout(|screen| screen.contains("Install them?"));
    declined.write("n\n");
    assert_contains(&declined.wait().stdout, "nothing was changed");

    hall.cli().ok(["restore", &backup, "--data-only"]);

    assert_eq!(value_of(&hall, "k"), "saved");
    assert_contains(&hall.cli().ok("access list"), "phone");
    assert_eq!(hall.read(DROP_IN), "# edited");
}

#[test]
fn explains_a_directory_and_a_truncated_file() {
    let hall = start_board("hall");
    let older = save_backup_with_flags(&hall, "hall-20260501T000000Z.backup", "--full");
    let newer = save_backup_with_flags(&hall, "hall-20260502T000000Z.backup", "--full");
    fs::write(&older, &fs::read(&older).unwrap()[..100]).unwrap();

    for command in ["restore", "join --from-backup"] {
        let error = hall.cli().fails(format!("{command} {}", hall.dir().display()));
        assert!(error.contains(&newer) && !error.contains(&older), "{error}");

        let error = hall.cli().fails(format!("{command} {older}"));
        assert_contains(&error, "truncated");
        assert_contains(&error, "use another backup");
    }
}

#[test]
#[ignore = "slow"]
fn a_new_card_asks_before_it_discards_a_learner_or_joins_another_cluster() {
    // The backup does not know the learner, which will create a new CA.
    let hall = start_board("hall");
    let early = save_backup_with_flags(&hall, "early", "--full");
    let shed = start_joining_board(&hall, "shed", "");
    let backup = set_up_and_save(&hall);
    shed.cli().ok("put k newer");
    erase_card(&hall);
    hall.systemctl("restart");
    wait_for_condition(&shed, "no-quorum");

    let refusal = hall.cli().fails(["restore", &backup]);
    assert_contains(&refusal, "`sudo solder recover` on shed");
    assert_contains(&refusal, "--yes");
    shed.cli().ok("recover --yes");

    let stranger = start_board("attic");
    let refusal = hall.cli().fails(["join", "--from-backup", &backup, &invite(&stranger)]);
    assert_contains(&refusal, "hall would lose its rules");

    hall.cli().ok(["join", "--from-backup", &early, &invite(&shed)]);
    assert_eq!(value_of(&hall, "k"), "newer");
}

#[test]
#[ignore = "slow"]
fn a_voter_with_a_damaged_wal_asks_before_it_discards_its_learner() {
    let [hall, shed] = start_cluster(["hall", "shed"]);
    let backup = set_up_and_save(&hall);
    hall.cli().ok("put k the-destroyed-write");
    shed.cli().ok("put later 1");
    hall.kill();
    Card(hall.path("data")).destroy_in_wal("the-destroyed-write");
    wait_for_condition(&shed, "no-quorum");

    assert_contains(&hall.cli().fails(["restore", &backup]), "`sudo solder recover` on shed");
    hall.systemctl("restart");
    wait_for_condition(&hall, "storage-damaged");
    assert_contains(&hall.cli().fails(["restore", &backup]), "`sudo solder recover` on shed");

    hall.cli().ok(["restore", "--yes", &backup]);
    assert_eq!(value_of(&hall, "k"), "saved");
}
