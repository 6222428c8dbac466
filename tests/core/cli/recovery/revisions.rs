//! The revision and the history after `solder restore`.

use test_support::server::free_address;
use test_support::{Service, assert_contains};

use super::{restore_backup, restore_backup_with_flags, save_backup, stop_and_erase_data};
use crate::cli::inspect::current_revision;

#[test]
#[ignore = "slow"]
fn the_revision_rises_each_time_a_backup_is_restored_on_a_new_sd_card() {
    let board = Service::start();
    let backup = save_backup(&board, "backup");

    for _ in 0..2 {
        board.cli().ok("put k v");
        let seen = current_revision(&board.cli());

        stop_and_erase_data(&board);
        restore_backup(&board, &backup);

        assert!((seen + 1..1 << 53).contains(&current_revision(&board.cli())));
    }
}

#[test]
fn keeps_the_history_on_request() {
    let board = Service::start();
    let cli = board.cli();
    cli.ok("put k first");
    let first = current_revision(&cli);
    cli.ok("put k second");
    let backup = save_backup(&board, "backup");
    cli.ok("put k third");
    let seen = current_revision(&cli);

    restore_backup_with_flags(&board, &backup, "--keep-history");

    assert!(current_revision(&cli) > seen);
    assert_eq!(cli.ok(format!("get k --rev={first}")), "k\nfirst\n");
    assert_eq!(cli.ok("get k"), "k\nsecond\n");
}

#[test]
fn warns_that_compaction_by_revision_discards_the_history() {
    let board = Service::with_config(
        "auto-compaction-mode = 'revision'\nauto-compaction-retention = '100'\n",
    );
    let backup = save_backup(&board, "backup");

    for flags in ["--keep-history --dry-run", "--keep-history"] {
        assert_contains(&restore_backup_with_flags(&board, &backup, flags), "last 100 revisions");
    }
}

#[test]
fn a_new_static_member_warns_that_revisions_can_repeat() {
    let source = Service::start();
    let backup = save_backup(&source, "backup");
    let [own, other] = [free_address(), free_address()];
    let config = format!(
        "name = 'a'\n\
         listen-peer-urls = 'http://{own}'\n\
         initial-advertise-peer-urls = 'http://{own}'\n\
         initial-cluster = 'a=http://{own},b=http://{other}'\n"
    );
    let board = Service::stopped(free_address(), &config);

    assert_contains(&restore_backup_with_flags(&board, &backup, "--dry-run"), "--bump-revision");
}
