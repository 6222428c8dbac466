//! A restored board starts a new cluster. If the other boards still have a quorum, two clusters
//! accept writes. `solder status` on all boards must report `cluster-split` until one side has
//! joined the other.
//!
//! Each board is a real server under a simulated systemd. A backup includes the cluster's
//! certificate authority (CA) only with `--with-authority`.

use test_support::{Service, assert_contains, golden};

use super::{
    discard_data_and_join, invite, restart_with_new_sd_card, restore_backup,
    restore_backup_with_flags, save_backup, save_backup_with_flags, start_board, start_cluster,
    start_joining_board, value_of, wait_for_condition, wait_for_healthy_status,
    wait_for_learner_count,
};
use crate::cli::inspect::line_containing;

#[track_caller]
fn wait_until_all_report_split(boards: &[Service]) {
    for board in boards {
        wait_for_condition(board, "cluster-split");
    }
}

#[track_caller]
fn wait_until_all_healthy(boards: &[Service]) {
    for board in boards {
        wait_for_healthy_status(board);
    }
}

#[test]
#[ignore = "slow"]
fn both_sides_report_the_split_until_the_restored_board_rejoins() {
    let boards = start_cluster(["a", "b", "c"]);
    let [a, b, _] = &boards;
    let backup = save_backup(b, "backup");

    let notes = restore_backup(b, &backup);
    golden::assert_message("other boards", line_containing(&notes, "a, c"));
    wait_until_all_report_split(&boards);

    a.cli().ok("member remove b");
    discard_data_and_join(b, a);
    wait_until_all_healthy(&boards);
}

#[test]
#[ignore = "slow"]
fn reports_the_split_if_the_restored_board_has_a_new_address() {
    let [a, b] = start_cluster(["a", "b"]);
    let without_ca = save_backup(&a, "plain");
    let with_ca = save_backup_with_flags(&a, "full", "--with-authority");
    b.systemctl("stop");
    let moved = start_board("b");

    restore_backup_with_flags(&moved, &without_ca, "--new-cluster");
    wait_for_condition(&moved, "cluster-split");

    // With the CA key, the board can also prove to the old cluster that it was restored.
    restore_backup(&moved, &with_ca);
    wait_until_all_report_split(&[a, moved]);
}

/// The backup has no CA, so the two sides do not trust each other's certificates.
#[test]
#[ignore = "slow"]
fn a_board_with_a_new_sd_card_reports_the_split_until_the_others_join_it() {
    let boards = start_cluster(["a", "b", "c"]);
    let [a, b, c] = &boards;
    let backup = save_backup(a, "backup");

    restart_with_new_sd_card(a);
    assert_eq!(a.cli().error_code(["restore", &backup]), "rejected");
    restore_backup_with_flags(a, &backup, "--new-cluster");
    wait_until_all_report_split(&boards);

    discard_data_and_join(b, a);
    discard_data_and_join(c, a);
    wait_until_all_healthy(&boards);
}

#[test]
#[ignore = "slow"]
fn restoring_the_same_backup_a_second_time_also_reports_the_split() {
    let boards = start_cluster(["a", "b", "c"]);
    let [a, b, c] = &boards;
    let backup = save_backup_with_flags(a, "backup", "--with-authority");

    // All boards move to a restored cluster, which the backup knows nothing about.
    restore_backup(a, &backup);
    discard_data_and_join(b, a);
    discard_data_and_join(c, a);
    // A new board is a learner at first. Wait until all three are voters again.
    for board in &boards {
        wait_for_learner_count(board, 0);
    }

    restart_with_new_sd_card(a);
    assert_eq!(a.cli().error_code(["restore", &backup]), "rejected");
    restore_backup_with_flags(a, &backup, "--new-cluster");
    wait_until_all_report_split(&boards);
}

#[test]
#[ignore = "slow"]
fn suggests_that_a_new_sd_card_joins_a_cluster_that_runs_or_was_restored() {
    let [a, b] = start_cluster(["a", "b"]);
    let with_ca = save_backup_with_flags(&a, "full", "--full");
    let without_ca = save_backup_with_flags(&b, "full", "--full");
    b.systemctl("stop");
    let b = start_board("b");
    let starts = b.start_count();
    let advice = format!("`sudo solder join --from-backup {without_ca}`");

    for flags in ["", "--yes", "--dry-run", "--data-only"] {
        assert_contains(&b.cli().fails(format!("restore {without_ca} {flags}")), &advice);
    }

    restore_backup(&a, &with_ca);
    assert_contains(&b.cli().fails(["restore", &without_ca]), &advice);
    assert_eq!(b.start_count(), starts);
}

#[test]
#[ignore = "slow"]
fn a_new_sd_card_names_a_survivor_but_restores_with_consent() {
    let [a, b] = start_cluster(["a", "b"]);
    let backup = save_backup(&a, "backup");
    restart_with_new_sd_card(&a);
    wait_for_condition(&b, "no-quorum");

    let notes = super::restore_backup_with_flags(&a, &backup, "--yes");

    assert_contains(&notes, "`sudo solder recover` on b");
    assert!(!notes.contains("\n  a: "), "{notes}");
}

#[test]
#[ignore = "slow"]
fn a_member_that_joined_after_the_backup_can_roll_back() {
    let a = start_board("a");
    invite(&a);
    a.cli().ok("put k old");
    let backup = save_backup(&a, "backup");
    let b = start_joining_board(&a, "b", "");
    b.cli().ok("put k new");

    restore_backup(&b, &backup);

    assert_eq!(value_of(&b, "k"), "old");
}

#[test]
#[ignore = "slow"]
fn a_single_board_gets_no_advice_about_other_boards() {
    let a = start_board("a");
    invite(&a);
    let backup = save_backup_with_flags(&a, "full", "--full");
    restart_with_new_sd_card(&a);

    let output = a.cli().run(["restore", &backup]);

    assert!(output.is_success() && !output.stdout.contains("Board a:"), "{output:?}");
    assert!(!output.stderr.contains("other board"), "{output:?}");
}
