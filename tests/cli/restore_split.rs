//! Restoring one board while the rest of its cluster is running.

use test_support::wait::until;

use super::recover::{cluster, healthy_status, invite, wait_for};
use super::restore_access::{backup, replace_card, restore};

#[test]
fn both_sides_report_the_split_until_the_restored_board_returns() {
    let [a, b, c] = cluster(["a", "b", "c"]);
    let file = backup(&b, "backup", &[]);

    let stderr = restore(&b, &file, &[]);
    assert!(stderr.contains("must join again: a, c"), "{stderr}");
    for board in [&a, &b, &c] {
        wait_for(board, "cluster-split");
    }

    a.ok(&["member", "remove", "b"]);
    b.ok(&["join", "--fresh", &invite(&a)]);
    for board in [&a, &b, &c] {
        healthy_status(board);
    }
}

#[test]
fn a_new_card_without_the_ca_reports_the_split_until_the_others_join() {
    let [a, b, c] = cluster(["a", "b", "c"]);
    let file = backup(&a, "backup", &[]);

    replace_card(&a);
    restore(&a, &file, &[]);
    for board in [&a, &b, &c] {
        wait_for(board, "cluster-split");
    }

    let url = invite(&a);
    b.ok(&["join", "--fresh", &url]);
    c.ok(&["join", "--fresh", &url]);
    for board in [&a, &b, &c] {
        healthy_status(board);
    }
}

#[test]
fn a_backup_from_before_an_earlier_restore_also_reports_the_split() {
    let [a, b, c] = cluster(["a", "b", "c"]);
    let file = backup(&a, "backup", &["--with-authority"]);
    restore(&a, &file, &[]);
    let url = invite(&a);
    b.ok(&["join", "--fresh", &url]);
    c.ok(&["join", "--fresh", &url]);
    for board in [&a, &b, &c] {
        until("all boards vote", || {
            !board.ok(&["member", "list", "-w", "json"]).contains("isLearner")
        });
    }

    replace_card(&a);
    restore(&a, &file, &[]);
    for board in [&a, &b, &c] {
        wait_for(board, "cluster-split");
    }
}
