//! Voters start with a damaged WAL. The damage is *covered* if the database has the damaged writes.

use std::fs;
use std::time::{Duration, Instant};

use test_support::{Cluster, assert_contains, wait};

use super::fixture::{
    DAMAGED, NOTE, assert_writable, card_of, start_cluster, wait_until_intact, wait_until_repaired,
};

const LEADER: usize = 0;
const VICTIM: usize = 1;
const STALE: usize = 2;

const UNFLUSHED: &str = "only-in-the-wal";

/// Long enough for several elections, after the waits that follow a restart.
const ELECTION_PERIOD: Duration = Duration::from_secs(15);

/// Commits a write without `STALE`. Then kills `VICTIM`, and damages its only copy of the write.
fn lose_an_acknowledged_write(cluster: &mut Cluster) {
    cluster.move_leader_to(LEADER);
    cluster.stop(STALE);
    cluster.put(LEADER, "alarm", UNFLUSHED);
    cluster.put(LEADER, "later", "1");

    cluster.kill(VICTIM);
    card_of(cluster, VICTIM).destroy_in_wal(UNFLUSHED);
}

#[test]
#[ignore = "slow"]
fn two_boards_with_covered_damage_form_a_quorum() {
    let mut cluster = start_cluster();
    for member in [1, 2] {
        cluster.stop(member);
        card_of(&cluster, member).destroy_in_wal(NOTE);
    }
    cluster.kill(0);

    cluster.spawn(1);
    cluster.spawn(2);

    for member in [1, 2] {
        wait_until_repaired(&cluster, member);
        assert_writable(&cluster, member);
    }
}

#[test]
#[ignore = "slow"]
fn a_board_that_lost_a_write_does_not_elect_a_board_that_lacks_it() {
    let mut cluster = start_cluster();
    lose_an_acknowledged_write(&mut cluster);
    cluster.kill(LEADER);

    // No running board remembers the write. A restart must not make the victim forget its loss.
    cluster.spawn(STALE);
    for _ in 0..2 {
        cluster.kill(VICTIM);
        cluster.spawn(VICTIM);
        cluster.server(VICTIM).wait_for_condition(DAMAGED);

        let start = Instant::now();
        wait::until("the boards have had time for elections", || {
            assert!(!cluster.can_read(STALE), "the cluster continues without the write");
            start.elapsed() > ELECTION_PERIOD
        });
    }

    cluster.spawn(LEADER);
    wait_until_repaired(&cluster, VICTIM);
    for member in cluster.all() {
        assert_eq!(cluster.value(member, "alarm").as_deref(), Some(UNFLUSHED));
    }
}

#[test]
#[ignore = "slow"]
fn a_board_without_its_wal_recovers_and_votes_again() {
    let mut cluster = start_cluster();
    cluster.put(0, "alarm", UNFLUSHED);

    // The second board loses its database too. Its repair needs the first board's vote.
    for (member, dirs) in [(0, ["wal"].as_slice()), (1, ["wal", "db"].as_slice())] {
        cluster.move_leader_to(member);
        cluster.kill(member);
        for dir in dirs {
            fs::remove_dir_all(cluster.data_dir(member).join(dir)).unwrap();
        }
        cluster.spawn(member);

        wait_until_repaired(&cluster, member);
        assert_eq!(cluster.value(member, "alarm").as_deref(), Some(UNFLUSHED));
    }

    cluster.kill(2);
    assert_writable(&cluster, 0);
}

#[test]
#[ignore = "slow"]
fn without_auto_repair_a_board_that_lost_a_write_does_not_serve() {
    let mut cluster = start_cluster();
    lose_an_acknowledged_write(&mut cluster);
    let damaged = card_of(&cluster, VICTIM).image();

    cluster.set_env(VICTIM, "SOLDER_AUTO_REPAIR", "false");
    cluster.spawn_or_resume_all();
    let condition = cluster.server(VICTIM).wait_for_condition(DAMAGED);
    assert_contains(condition["fix"].as_str().unwrap(), "auto-repair");
    cluster.stop_and_assert_success(VICTIM);
    assert!(card_of(&cluster, VICTIM).image() == damaged, "the files have changed");

    cluster.set_env(VICTIM, "SOLDER_AUTO_REPAIR", "true");
    cluster.spawn(VICTIM);
    wait_until_intact(&cluster, VICTIM);
}
