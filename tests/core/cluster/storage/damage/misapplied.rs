//! One bit hides a key from a running board, which then decides a transaction differently. Its
//! revisions are wrong from then on. No test here compacts afterwards.

use serde_json::json;
use test_support::client::b64;
use test_support::{Cluster, require, wait};

use super::card;
use super::fixture::{
    REPAIRED, assert_never_damaged, card_of, put_settings, start_cluster_with, wait_until_repaired,
};
use crate::cluster::helpers::wait_for_local_value;
use crate::devices::fixture::{install_recording_relay, recorded_levels, set_config};

const KEY: &str = "house/settings/159";
const VALUE: &str = "setting-159";
const PUMP_BOARD: usize = 2;
const DEVICES: &str = "
    devices.pump.command = '$DIR/relay pump'
    devices.lamp.command = '$DIR/relay lamp'
";

fn hide_key(cluster: &mut Cluster, member: usize) {
    // A restart empties the caches. The check after it must not find the damage.
    cluster.stop(member);
    cluster.spawn(member);
    wait_for_local_value(cluster, member, "house/settings/000", "setting-000");
    wait::until("the first check has passed", || {
        cluster.server(member).metric("solder_storage_checks_total") >= Some(1.0)
    });

    // In the index, a key ends with two zeros.
    let database = card_of(cluster, member).database();
    let offsets = card::find(&database, &format!("{KEY}\0\0"));
    assert!(!offsets.is_empty());
    for offset in offsets {
        card::overwrite(&database, offset + KEY.len() - 1, &[b'9' ^ 2]);
    }
}

fn create_key_if_missing(cluster: &Cluster, via: usize) {
    let key = b64(KEY.as_bytes());
    let txn = json!({
        "compare": [{"key": key, "target": "CREATE", "create_revision": "0"}],
        "success": [{"request_put": {"key": key, "value": b64(b"default")}}],
    });
    cluster.call(via, "/v3/kv/txn", &txn);
}

fn start_with_pump(diverged: usize) -> Cluster {
    let mut cluster = start_cluster_with(|cluster| {
        install_recording_relay(cluster.server(PUMP_BOARD));
        set_config(cluster.server_mut(PUMP_BOARD), DEVICES);
    });
    hide_key(&mut cluster, diverged);
    cluster.cli(0).retry("gpio set m2/pump off");
    cluster
}

/// Sends a command from `m0` immediately after `diverged` has misapplied the transaction.
fn assert_no_withdrawn_command_runs(diverged: usize) {
    let cluster = start_with_pump(diverged);

    create_key_if_missing(&cluster, 1);
    let output = cluster.cli(0).run("gpio set m2/pump on");

    wait_until_repaired(&cluster, diverged);
    let has_run = recorded_levels(cluster.server(PUMP_BOARD), "pump").contains(&"on".to_owned());
    assert!(!(has_run && output.stderr.contains("was withdrawn")), "{output:?}");
    assert!(has_run || !output.is_success(), "{output:?}");
}

#[test]
#[ignore = "slow"]
fn diverged_board_does_not_run_a_withdrawn_command() {
    assert_no_withdrawn_command_runs(PUMP_BOARD);
}

#[test]
#[ignore = "slow"]
fn diverged_board_does_not_report_a_command_that_ran_as_withdrawn() {
    assert_no_withdrawn_command_runs(0);
}

#[test]
#[ignore = "slow"]
fn command_that_was_withdrawn_does_not_run_after_the_repair() {
    let cluster = start_with_pump(PUMP_BOARD);
    cluster.move_leader_to(0);
    cluster.pause(PUMP_BOARD);
    create_key_if_missing(&cluster, 0);
    cluster.cli(0).fails("gpio set m2/pump on");

    // The board gives the command the revision that the others have given its withdrawal.
    cluster.resume(PUMP_BOARD);
    wait_until_repaired(&cluster, PUMP_BOARD);
    cluster.cli(0).retry("gpio set m2/lamp on");

    assert!(!recorded_levels(cluster.server(PUMP_BOARD), "pump").contains(&"on".to_owned()));
}

#[test]
#[ignore = "slow"]
fn of_two_busy_boards_the_one_that_fails_its_check_is_repaired() {
    require::solder();
    let mut cluster = Cluster::with_voters(1);
    let (learner, _) = cluster.join_learner();
    put_settings(cluster.address(0));
    wait_for_local_value(&cluster, learner, KEY, VALUE);
    hide_key(&mut cluster, learner);

    create_key_if_missing(&cluster, 0);
    wait::until("the learner is repaired", || {
        cluster.put(0, "tick", "1");
        !cluster.server(learner).conditions(REPAIRED).is_empty()
    });

    wait_for_local_value(&cluster, learner, KEY, VALUE);
    assert_never_damaged(cluster.address(0));
}
