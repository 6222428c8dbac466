//! A quorum loses its last writes, which another board still has. No board may serve as if nothing
//! had happened, and the printed advice must keep those writes.

use test_support::{Cluster, assert_contains, require, wait};

use super::devices::wait_for_heater;
use super::fixture::{card_of, read_local};
use crate::cluster::helpers::conflicts::{follow_advice, status_text, wait_for_advice};
use crate::cluster::helpers::wait_for_local_value;
use crate::devices::fixture::{cut_power, install_recording_relay, recorded_levels, set_config};

const VOTER: usize = 0;
const LEARNER: usize = 1;

const LATE_WRITES: usize = 10;
const FIRST_LATE_KEY: &str = "late/0";

const PUMP: &str =
    "devices.pump = { command = '$DIR/relay pump', failsafe = 'off', failsafe-after = '3s' }";
const HEATER: &str =
    "devices.heater = { command = '$DIR/relay heater', failsafe = 'off', failsafe-after = '1h' }";

fn start_two_boards() -> Cluster {
    require::solder();
    let mut cluster = Cluster::with_voters(1);
    cluster.join_learner();
    wait::until("m1 has published its name", || cluster.member_ids(0).contains_key("m1"));
    cluster
}

fn write_late_keys(cluster: &Cluster) {
    for number in 0..LATE_WRITES {
        let key = format!("late/{number}");
        cluster.put(0, &key, "1");
        for member in cluster.all() {
            wait_for_local_value(cluster, member, &key, "1");
        }
    }
}

/// Cuts the power of a board whose SD card has not stored the late keys.
fn lose_late_keys(cluster: &mut Cluster, member: usize) {
    cluster.kill(member);
    card_of(cluster, member).drop_from_wal(FIRST_LATE_KEY);
}

#[track_caller]
fn assert_advice_keeps_late_keys(cluster: &mut Cluster, intact: usize) {
    wait_for_advice(cluster, &[intact]);
    for member in cluster.all() {
        let log = cluster.server(member).log();
        for stale in cluster.all_but(intact) {
            assert!(!log.contains(&format!("all boards except m{stale}")), "{log}");
        }
    }
    assert_eq!(read_local(cluster.address(intact), "late/").unwrap().len(), LATE_WRITES);

    let rejoined = follow_advice(cluster, intact);
    assert_eq!(read_local(cluster.address(rejoined), "late/").unwrap().len(), LATE_WRITES);
}

/// The other copies have the key `door`, so only the operator can choose.
#[track_caller]
fn assert_advice_shows_both_copies(cluster: &mut Cluster, intact: usize) {
    for member in cluster.all() {
        let status = wait::until_ok(wait::TIMEOUT, || {
            let status = status_text(cluster, member);
            if status.contains("no board has all writes") { Ok(status) } else { Err(status) }
        });
        assert_contains(
            &status,
            &format!(r#"m{intact} has 10 writes that another board lacks ("late/9""#),
        );
        assert_contains(&status, r#"m0 has 1 write that another board lacks ("door")"#);
        assert!(!status.contains("recover` on"), "{status}");
    }

    let rejoined = follow_advice(cluster, intact);
    assert_eq!(read_local(cluster.address(rejoined), "late/").unwrap().len(), LATE_WRITES);
}

#[test]
#[ignore = "slow"]
fn learner_keeps_the_writes_that_the_only_voter_has_lost_and_stops_its_pump() {
    let mut cluster = start_two_boards();
    cluster.stop(LEARNER);
    install_recording_relay(cluster.server(LEARNER));
    set_config(cluster.server_mut(LEARNER), PUMP);
    cluster.spawn(LEARNER);
    cluster.cli(VOTER).retry("gpio set m1/pump on");
    write_late_keys(&cluster);

    lose_late_keys(&mut cluster, VOTER);
    cluster.spawn(VOTER);

    wait::until("the failsafe stops the pump", || {
        recorded_levels(cluster.server(LEARNER), "pump").pop().as_deref() == Some("off")
    });
    assert_advice_keeps_late_keys(&mut cluster, LEARNER);
}

#[test]
#[ignore = "slow"]
fn a_conflict_stops_a_heater_immediately_and_outlasts_a_restart() {
    let mut cluster = start_two_boards();
    cluster.stop(VOTER);
    install_recording_relay(cluster.server(VOTER));
    set_config(cluster.server_mut(VOTER), HEATER);
    cluster.spawn(VOTER);
    write_late_keys(&cluster);

    cluster.stop(LEARNER);
    cut_power(cluster.server_mut(VOTER));
    lose_late_keys(&mut cluster, VOTER);
    cluster.spawn(VOTER);
    cluster.cli(VOTER).retry("gpio set m0/heater on");

    cluster.spawn(LEARNER);
    wait_for_heater(cluster.server(VOTER), "off");

    wait::until("the conflict is saved", || {
        cluster.data_dir(VOTER).join("db/conflicts.json").exists()
    });
    cluster.stop(LEARNER);
    cut_power(cluster.server_mut(VOTER));
    cluster.spawn(VOTER);
    cluster.server(VOTER).wait_for_condition("data-conflict");
    assert!(cluster.client(VOTER).put(b"door", b"open").is_err());
    wait_for_heater(cluster.server(VOTER), "off");

    // A person at the board can still take control.
    cluster.cli(VOTER).ok("gpio set m0/heater on");
    wait_for_heater(cluster.server(VOTER), "on");
}

#[test]
#[ignore = "slow"]
fn learner_keeps_the_writes_that_the_voters_wal_has_lost() {
    let mut cluster = start_two_boards();
    write_late_keys(&cluster);
    cluster.kill(VOTER);
    card_of(&cluster, VOTER).destroy_in_wal(FIRST_LATE_KEY);

    let dir = cluster.data_dir(VOTER);
    let recover = ["recover", "--yes", "--data-dir", dir.to_str().unwrap()];
    assert_contains(&cluster.cli(VOTER).fails(recover), "m1 is running and has newer data");

    cluster.spawn(VOTER);
    let rejoined = follow_advice(&mut cluster, LEARNER);
    assert_eq!(read_local(cluster.address(rejoined), "late/").unwrap().len(), LATE_WRITES);
}

#[test]
#[ignore = "slow"]
fn two_voters_that_have_lost_writes_do_not_outvote_a_third_that_boots_late() {
    require::solder();
    let mut cluster = Cluster::with_voters(3);
    write_late_keys(&cluster);
    let late = 2;
    cluster.stop(late);

    lose_late_keys(&mut cluster, 0);
    lose_late_keys(&mut cluster, 1);
    cluster.spawn(0);
    cluster.spawn(1);
    cluster.put(0, "door", "locked");
    cluster.spawn(late);

    cluster.server(late).wait_for_condition("data-conflict");
    assert!(!cluster.can_read(late));
    assert_advice_shows_both_copies(&mut cluster, late);
}
