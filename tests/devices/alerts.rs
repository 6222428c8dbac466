//! Tests the `on-alert` program in a cluster of three boards.
//!
//! One board is elected as the *sender*, and runs its program when a condition starts ("firing")
//! and when it ends ("resolved"). Here, the programs of all boards append to one shared file.
//!
//! A *condition* is a problem that `solder status` reports. The boards are `m0` to `m2`, and each
//! line of the shared file reads like `firing board-offline m1 from m2`: the state, the condition's
//! code, its subject, and the sender.

use std::fs;
use std::time::Duration;

use serde_json::json;
use test_support::program::write_script;
use test_support::{Cluster, assert_contains, require, wait};

use super::fixture::{read_key, read_lines, restart_with_config, wait_for_state};

/// Holds the name of the board that is the sender.
const SENDER_KEY: &str = "solder/alerts/sender";

/// The server logs this when its alert program fails.
const SEND_FAILED_MARKER: &str = "cannot send an alert";

/// With real durations, electing a new sender and sending an alert take two minutes.
const ALERT_TIMEOUT: Duration = Duration::from_secs(240);

/// Records an alert, or fails if the board's directory has a file named `broken`.
const NOTIFY_SCRIPT: &str = r#"#!/bin/sh
cd "$(dirname "$0")" && test ! -e broken || exit 1
echo "$SOLDER_ALERT_STATE $SOLDER_ALERT_CODE $SOLDER_ALERT_SUBJECT from $SOLDER_ALERT_BOARD" >>../alerts
echo "$SOLDER_ALERT_SEVERITY $SOLDER_ALERT_MESSAGE" >>../messages
"#;

/// Starts three boards that each have `NOTIFY_SCRIPT` as their `on-alert` program.
fn start_cluster() -> Cluster {
    require::solder();
    let mut cluster = Cluster::named(&["m0", "m1", "m2"]);
    for member in cluster.all() {
        let program = cluster.dir(member).join("notify");
        write_script(&program, NOTIFY_SCRIPT);
        cluster.set_env(member, "SOLDER_ON_ALERT", program.to_str().unwrap());
        // These tests mostly wait for the delays of alerts.
        cluster.set_env(member, "SOLDER_TEST_SPEEDUP", "6");
    }
    cluster.bootstrap()
}

/// Waits until there is a sender, and returns its index.
fn wait_for_sender(cluster: &Cluster) -> usize {
    wait::until_ok(ALERT_TIMEOUT, || {
        let value = read_key(cluster, SENDER_KEY);
        let sender = (0..cluster.size()).find(|member| value.starts_with(&format!("m{member}")));
        sender.ok_or("there is no sender")
    })
}

/// Returns the alerts that contain `filter`. A busy machine may cause others, such as a slow disk.
fn alerts(cluster: &Cluster, filter: &str) -> Vec<String> {
    let mut alerts = read_lines(&cluster.scratch.path().join("alerts"));
    alerts.retain(|alert| alert.contains(filter));
    alerts
}

struct AtLeast(usize);

/// Waits until enough alerts contain `filter`, and returns them.
#[track_caller]
fn wait_for_alerts(cluster: &Cluster, filter: &str, AtLeast(count): AtLeast) -> Vec<String> {
    wait::until_ok(ALERT_TIMEOUT, || {
        let found = alerts(cluster, filter);
        if found.len() >= count { Ok(found) } else { Err(alerts(cluster, "")) }
    })
}

#[test]
#[ignore = "slow"]
fn sends_each_alert_once_when_senders_fail() {
    let mut cluster = start_cluster();
    let first_sender = wait_for_sender(&cluster);
    let offline = format!("board-offline m{first_sender} ");

    // Another board takes over, and reports that the first sender is offline.
    cluster.kill(first_sender);
    let sent = wait_for_alerts(&cluster, &offline, AtLeast(1));
    let second_sender = wait_for_sender(&cluster);
    assert_eq!(sent, [format!("firing {offline}from m{second_sender}")]);

    // The second sender's program fails, so a third sender has to resolve the alert.
    fs::write(cluster.dir(second_sender).join("broken"), "").unwrap();
    cluster.spawn(first_sender);

    let sent = wait_for_alerts(&cluster, &offline, AtLeast(2));
    assert_eq!(sent.len(), 2, "{sent:?}");
    assert!(sent[1].starts_with("resolved"), "{sent:?}");
    assert!(!sent[1].ends_with(&format!("m{second_sender}")), "{sent:?}");
    assert_contains(&cluster.log(second_sender), SEND_FAILED_MARKER);
}

#[test]
fn a_board_without_a_quorum_sends_its_own_alert() {
    let mut cluster = start_cluster();
    let survivor = (wait_for_sender(&cluster) + 1) % 3;
    let firing = format!("firing no-quorum cluster from m{survivor}");
    let resolved = format!("resolved no-quorum cluster from m{survivor}");

    for member in cluster.all_but(survivor) {
        cluster.kill(member);
    }
    // The survivor was not the sender, and cannot be elected without a quorum. So it sends this
    // alert without being elected.
    assert_eq!(wait_for_alerts(&cluster, "no-quorum", AtLeast(1)), [firing.as_str()]);

    // This starts the killed boards again.
    cluster.spawn_or_resume_all();
    assert_eq!(wait_for_alerts(&cluster, "no-quorum", AtLeast(2)), [firing, resolved]);
}

#[test]
#[ignore = "slow"]
fn a_device_alert_stays_open_while_its_board_is_offline() {
    let mut cluster = start_cluster();
    let board = (wait_for_sender(&cluster) + 1) % 3;

    // The sensor fails because its file does not exist.
    let config = "[devices.temp]\nsensor = '$DIR/temperature'\ninterval = '1s'\n";
    restart_with_config(&mut cluster, board, config);
    let device_alerts = wait_for_alerts(&cluster, "device-failed", AtLeast(1));

    // Kill the sensor's board, which must not resolve the sensor's alert. Solder sends a new alert
    // after a minute, but a resolution after 20 seconds. So a false resolution would arrive before
    // the alert about the offline board.
    let offline = format!("firing board-offline m{board}");
    let offline_count = alerts(&cluster, &offline).len();
    cluster.kill(board);
    wait_for_alerts(&cluster, &offline, AtLeast(offline_count + 1));
    assert_eq!(alerts(&cluster, "device-failed"), device_alerts);

    fs::write(cluster.dir(board).join("temperature"), "20").unwrap();
    cluster.spawn(board);
    wait_for_alerts(&cluster, "resolved device-failed", AtLeast(1));
}

/// Returns the severity and the text of the last message that contains `filter`.
#[track_caller]
fn wait_for_message(cluster: &Cluster, filter: &str) -> String {
    wait::until_ok(ALERT_TIMEOUT, || {
        let messages = read_lines(&cluster.scratch.path().join("messages"));
        messages.iter().rfind(|message| message.contains(filter)).cloned().ok_or(messages)
    })
}

/// Returns the alerts about devices and services, without their senders.
fn alerts_about_devices_and_services(cluster: &Cluster) -> Vec<String> {
    let codes = ["device-failed", "limit-unknown", "service-down", "singleton-down"];
    let mut found = alerts(cluster, "");
    found.retain(|alert| codes.iter().any(|code| alert.contains(code)));
    found.iter().map(|alert| alert.rsplit_once(" from ").unwrap().0.to_owned()).collect()
}

#[test]
#[ignore = "slow"]
fn a_dead_board_sends_one_alert_and_only_what_remains_is_sent_later() {
    let mut cluster = start_cluster();
    let sensor = "[devices.temp]\nsensor = '$DIR/temperature'\ninterval = '1s'\n";
    fs::write(cluster.dir(1).join("temperature"), "15").unwrap();
    restart_with_config(&mut cluster, 1, sensor);
    let outputs = ["frost", "heater", "fan"].map(|name| format!("{name} = {{ virtual = true }}"));
    restart_with_config(&mut cluster, 0, &format!("[devices]\n{}", outputs.join("\n")));

    cluster.put(0, "devices/m0/frost/rule/cold", "on while m1/temp below 20");
    cluster.put(0, "devices/m0/fan/rule/cold", "on while m0/frost on");
    cluster.put(0, "devices/m0/heater/limit", "while m1/temp below 30");
    for (board, service) in [(0, "web"), (1, "web"), (1, "db")] {
        cluster.cli(board).retry(format!("service add {service} --check off"));
    }
    wait_for_state(&cluster, "m0/fan", "on");
    cluster.cli(0).wait_for("status", |status| status.contains("3 service instances: good"));

    cluster.kill(1);
    let message = wait_for_message(&cluster, "No healthy instance left: db.");
    assert!(message.starts_with("error m1: offline"), "{message}");
    assert_contains(&message, "lack an input: m0/fan, m0/frost, m0/heater.");
    assert_contains(&message, "other instances: web.");

    // The sensor stays broken. Its alert comes after any that the outage could have caused.
    fs::remove_file(cluster.dir(1).join("temperature")).unwrap();
    cluster.spawn(1);
    let message = wait_for_message(&cluster, "error m1/temp: ");
    assert_contains(&message, "lack an input: m0/fan, m0/frost, m0/heater");
    wait_for_alerts(&cluster, "resolved board-offline m1", AtLeast(1));

    fs::write(cluster.dir(1).join("temperature"), "15").unwrap();
    wait_for_alerts(&cluster, "resolved device-failed m1/temp", AtLeast(1));
    assert_eq!(
        alerts_about_devices_and_services(&cluster),
        ["firing device-failed m1/temp", "resolved device-failed m1/temp"]
    );
}

#[test]
#[ignore = "slow"]
fn losing_the_last_instance_of_a_service_sends_another_alert() {
    let cluster = start_cluster();
    let instance =
        |healthy| json!({"port": 80, "healthy": healthy, "error": "refused"}).to_string();
    cluster.put(0, "services/web/nas", &instance(true));
    cluster.put(0, "services/web/laptop", &instance(false));

    let warning = wait_for_message(&cluster, "web on laptop");
    assert_eq!(warning, "warning web on laptop: refused. 1 healthy instance is left");

    cluster.cli(0).retry("del services/web/nas");
    let error = wait_for_message(&cluster, "error web on laptop");
    assert_eq!(error, "error web on laptop: refused. No healthy instance is left");
}

#[test]
#[ignore = "slow"]
fn only_one_of_the_boards_that_see_an_alarm_sends_its_alert() {
    let cluster = start_cluster();
    let member =
        cluster.call(0, "/v3/maintenance/status", &json!({}))["header"]["member_id"].take();
    let request = json!({"action": "ACTIVATE", "alarm": "NOSPACE", "memberID": member});

    cluster.call(0, "/v3/maintenance/alarm", &request);
    wait_for_alerts(&cluster, "firing alarm-nospace", AtLeast(1));
    cluster.disarm_alarms();

    // The other boards' alerts were due before this all-clear.
    wait_for_alerts(&cluster, "resolved alarm-nospace", AtLeast(1));
    assert_eq!(alerts(&cluster, "firing alarm-nospace").len(), 1);
}
