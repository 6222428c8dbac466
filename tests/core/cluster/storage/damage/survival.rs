//! The same faults on one board, on a voter with a learner, and on three voters. The faulty board
//! is `m0`, a voter.

use std::fs;

use test_support::files::file_names;
use test_support::{Cluster, require, wait};

use super::fixture::{
    DAMAGED, REPAIRED, assert_never_damaged, assert_writable, card_of, check_store, store_settings,
    wait_until_repaired,
};

const UNFLUSHED: &str = "only-in-the-wal";

fn start_boards(count: usize) -> Cluster {
    require::solder();
    if count != 2 {
        return Cluster::with_voters(count);
    }

    let mut cluster = Cluster::single_member(&["--voters=3"]);
    cluster.join_learner();
    cluster
}

/// Acknowledges a write that only the WALs have, and a later write. Then kills all boards.
fn write_and_cut_power(cluster: &mut Cluster) {
    // A quorum of two includes the faulty board.
    if cluster.size() == 3 {
        cluster.move_leader_to(0);
        cluster.kill(2);
    }
    cluster.put(0, "alarm", UNFLUSHED);
    cluster.put(0, "later", "1");

    for member in cluster.all() {
        cluster.kill(member);
    }
}

#[track_caller]
fn assert_nothing_is_lost(cluster: &Cluster) {
    for member in cluster.all() {
        for (key, value) in [("alarm", UNFLUSHED), ("later", "1")] {
            let get = ["get", key, "--consistency=s", "--print-value-only"];
            cluster.cli(member).wait_for(get, |stdout| stdout.trim() == value);
        }
    }
    assert_writable(cluster, 0);
}

#[test]
#[ignore = "slow"]
fn a_power_cut_of_all_boards_loses_nothing() {
    for count in 1..=3 {
        let mut cluster = start_boards(count);
        write_and_cut_power(&mut cluster);

        cluster.spawn_or_resume_all();
        assert_nothing_is_lost(&cluster);
        assert_never_damaged(cluster.address(0));
    }
}

#[test]
#[ignore = "slow"]
fn a_flipped_bit_in_the_wal_is_corrected_and_reported() {
    for count in 1..=3 {
        let mut cluster = start_boards(count);
        write_and_cut_power(&mut cluster);
        let card = card_of(&cluster, 0);
        card.flip_in_wal(UNFLUSHED);

        cluster.spawn(0);
        cluster.server(0).wait_for_condition(REPAIRED);
        cluster.spawn_or_resume_all();
        wait::until_ok(wait::TIMEOUT, || check_store(cluster.address(0)));

        assert_nothing_is_lost(&cluster);
        assert!(file_names(&card.wal_dir()).iter().any(|name| name.ends_with(".damaged")));
    }
}

#[test]
#[ignore = "slow"]
fn a_flipped_bit_stays_until_auto_repair_is_on() {
    let mut cluster = start_boards(1);
    write_and_cut_power(&mut cluster);
    let card = card_of(&cluster, 0);
    card.flip_in_wal(UNFLUSHED);
    let damaged = card.image();

    cluster.set_env(0, "SOLDER_AUTO_REPAIR", "false");
    cluster.spawn(0);
    cluster.server(0).wait_for_condition(DAMAGED);
    cluster.kill(0);
    assert!(card.image() == damaged, "the files have changed");

    cluster.set_env(0, "SOLDER_AUTO_REPAIR", "true");
    cluster.spawn(0);
    assert_nothing_is_lost(&cluster);
}

#[test]
#[ignore = "slow"]
fn a_single_board_cannot_notice_that_its_last_writes_are_lost() {
    let mut cluster = start_boards(1);
    cluster.put(0, "alarm", "earlier");
    let earlier = card_of(&cluster, 0).image();
    write_and_cut_power(&mut cluster);
    for (file, bytes) in earlier {
        fs::write(file, bytes).unwrap();
    }

    cluster.start_all();
    assert_eq!(cluster.value(0, "alarm").as_deref(), Some("earlier"));
    assert_writable(&cluster, 0);
    assert_never_damaged(cluster.address(0));
}

#[test]
#[ignore = "slow"]
fn damaged_history_is_copied_from_another_board() {
    const OUTDATED: &str = "an-outdated-value";

    for count in 2..=3 {
        let cluster = start_boards(count);
        let revision = cluster
            .client(0)
            .retry(wait::TIMEOUT, |client| client.put(b"alarm", OUTDATED.as_bytes()));
        cluster.put(0, "alarm", "armed");
        store_settings(&cluster);

        card_of(&cluster, 0).flip_in_database(OUTDATED);
        // This succeeds only if the check after the start has already led to a repair.
        let _ = check_store(cluster.address(0));

        wait_until_repaired(&cluster, 0);
        let value = cluster.cli(0).retry(format!("get alarm --rev={revision} --print-value-only"));
        assert_eq!(value.trim(), OUTDATED);
    }
}
