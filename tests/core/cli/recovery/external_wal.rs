//! `wal/` is a mount point or a link, as the manual recommends for another disk. It stays so through
//! every replacement of the data, even an interrupted one.

use std::fs;
use std::os::unix::fs::symlink;

use test_support::Service;
use test_support::fault::CRASH_AT;
use test_support::files::file_names;

use super::bind_mount::BindMount;
use super::{
    discard_data_and_join, restore_backup, save_backup, start_board, start_cluster,
    stop_and_erase_data, value_of, wait_for_condition,
};

/// Runs each command on `hall`, a learner of `kitchen` whose `wal/` has the file `notes.txt`.
fn replace_data_in_every_way(kitchen: &Service, hall: &Service) {
    let assert_serves = |expected: &str| {
        assert_eq!(value_of(hall, "k"), expected);
        let names = file_names(&hall.path("data/wal"));
        assert!(names.contains(&"notes.txt".to_owned()), "{names:?}");
        assert!(names.iter().any(|name| name.ends_with(".seg")), "{names:?}");
    };

    hall.systemctl("restart");
    kitchen.cli().ok("put k saved");
    assert_serves("saved");
    let backup = save_backup(hall, "backup");
    hall.cli().ok("put k newer");

    kitchen.systemctl("stop");
    wait_for_condition(hall, "no-quorum");
    hall.cli().ok("recover --yes");
    assert_serves("newer");

    // Only the WAL has this write.
    hall.cli().ok("put k newest");
    hall.kill();
    for (step, expected) in [("swap-out-wal", "newest"), ("swap-wal-emptied", "saved")] {
        let cli = hall.cli().current_dir(hall.dir()).env(CRASH_AT, step);
        assert_eq!(cli.run(["restore", &backup]).code, None);
        hall.systemctl("restart");
        assert_serves(expected);
    }

    hall.cli().ok("put k newer");
    restore_backup(hall, &backup);
    assert_serves("saved");

    let attic = start_board("attic");
    attic.cli().ok("put k joined");
    discard_data_and_join(hall, &attic);
    assert_serves("joined");

    hall.write("solder.toml", &format!("force-new-cluster = true\n{}", hall.read("solder.toml")));
    attic.systemctl("stop");
    hall.systemctl("restart");
    assert_serves("joined");
}

#[test]
#[ignore = "slow"]
fn the_wal_is_a_link() {
    let [kitchen, hall] = start_cluster(["kitchen", "hall"]);
    hall.systemctl("stop");
    fs::rename(hall.path("data/wal"), hall.path("disk")).unwrap();
    symlink("../disk", hall.path("data/wal")).unwrap();
    hall.write("disk/notes.txt", "mine");

    replace_data_in_every_way(&kitchen, &hall);
}

#[test]
#[ignore = "needs root"]
fn the_wal_is_a_mount_point() {
    let [kitchen, hall] = start_cluster(["kitchen", "hall"]);
    hall.systemctl("stop");
    let _mount = BindMount::partition(&hall.path("data/wal"));

    replace_data_in_every_way(&kitchen, &hall);
}

#[test]
fn a_new_board_starts_with_an_empty_disk_at_wal() {
    let board = start_board("hall");
    stop_and_erase_data(&board);
    fs::create_dir_all(board.path("data/wal/lost+found")).unwrap();

    board.systemctl("restart");

    board.cli().retry("put k v");
}
