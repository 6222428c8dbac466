//! The revision and the history after `solder restore`.

use test_support::Service;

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
