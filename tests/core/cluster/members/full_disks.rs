//! A member's disk is full.
//!
//! As long as the other members form a quorum, the cluster *excludes* that member and continues
//! without it. If the member is needed for the quorum, the cluster raises the NOSPACE alarm
//! instead. It then rejects puts, but accepts deletes.
//!
//! The disk is a small file system. `fill(n)` leaves `n` bytes free, and `free` undoes that.

use std::time::Duration;
use std::{fs, thread};

use serde_json::{Value, json};
use test_support::client::{b64, prefix_end};
use test_support::fault::SmallDisk;
use test_support::{Cluster, assert_contains, require, wait};

use crate::cluster::helpers::disks::{MIB, restart_with_full_disk, stop_and_move_data};
use crate::cluster::helpers::messages::{assert_golden, log_message};
use crate::cluster::helpers::requests::{
    ApiResponse, elements, get, next_message, open_watch_requiring_leader, post,
};
use crate::cluster::helpers::{closed_address, errors, wait_for_local_value, wait_until_listening};

// The roles in `three_members_with_small_disk`.
const LEADER: usize = 0;
const FOLLOWER: usize = 1;
const FULL: usize = 2;

/// The member of a cluster that has a single voter.
const ONLY_VOTER: usize = 0;

fn mount_disk(size_bytes: u64) -> SmallDisk {
    require::solder();
    SmallDisk::mount(size_bytes)
}

/// Starts three members. `FULL` gets the flags, and has its data on the disk, which is not full
/// yet.
fn three_members_with_small_disk(disk: &SmallDisk, flags: &[&str]) -> Cluster {
    let mut cluster = Cluster::with_voters(3);
    cluster.move_leader_to(LEADER);
    stop_and_move_data(&mut cluster, FULL, disk);
    cluster.spawn_with_members(FULL, &cluster.all(), flags);
    cluster.wait_until_serving(FULL);
    cluster
}

/// Returns whether the leader has excluded `FULL`.
fn is_excluded(cluster: &Cluster) -> bool {
    let conditions = cluster.server(LEADER).conditions("disk-full");
    conditions.iter().any(|condition| condition["subject"] == "m2")
}

fn alarms(cluster: &Cluster) -> Vec<Value> {
    let response = post(cluster.address(LEADER), "/v3/maintenance/alarm", &json!({})).ok();
    elements(&response["alarms"]).to_vec()
}

/// Waits until the only alarm is NOSPACE for this member.
#[track_caller]
fn wait_for_alarm(cluster: &Cluster, member: usize) {
    let alarm = json!({"alarm": "NOSPACE", "memberID": cluster.id(member).to_string()});
    wait::until("the alarm is raised", || alarms(cluster) == [alarm.clone()]);
}

#[track_caller]
fn wait_for_no_alarm(cluster: &Cluster) {
    wait::until("the alarm is cleared", || alarms(cluster).is_empty());
}

/// Sends one put, without retries.
fn put(cluster: &Cluster, member: usize) -> ApiResponse {
    post(cluster.address(member), "/v3/kv/put", &json!({"key": b64(b"key"), "value": b64(b"1")}))
}

fn delete(cluster: &Cluster, member: usize, key: &str) -> ApiResponse {
    post(cluster.address(member), "/v3/kv/deleterange", &json!({"key": b64(key.as_bytes())}))
}

/// Checks that a put fails for lack of space, and returns the explanation.
#[track_caller]
fn rejected_put(cluster: &Cluster, member: usize) -> String {
    let response = put(cluster, member);
    assert_eq!(response.error(), errors::NO_SPACE);
    response.explanation().to_owned()
}

#[test]
#[ignore = "needs root"]
fn cluster_excludes_a_full_member_and_raises_an_alarm_only_when_it_is_needed() {
    let disk = mount_disk(64 * MIB);
    let mut cluster = three_members_with_small_disk(&disk, &[]);
    put(&cluster, LEADER).ok();

    restart_with_full_disk(&mut cluster, FULL, &disk);
    wait::until("the member is excluded", || is_excluded(&cluster));
    for _ in 0..100 {
        put(&cluster, LEADER).ok();
    }
    assert!(alarms(&cluster).is_empty());
    assert_golden("put at the excluded member", &rejected_put(&cluster, FULL));

    // Without the other follower, the full member is needed for the quorum.
    cluster.stop(FOLLOWER);
    wait_for_alarm(&cluster, FULL);
    let explanation = rejected_put(&cluster, LEADER);
    assert_golden("put during the alarm", &explanation);
    assert_contains(&explanation, &format!("{:x}", cluster.id(FULL)));
    let status = cluster.call(LEADER, "/v3/maintenance/status", &json!({}));
    // This is etcd's format, including the trailing space.
    assert_eq!(status["errors"][0], format!("memberID:{} alarm:NOSPACE ", cluster.id(FULL)));
    assert_eq!(delete(&cluster, FULL, "key").ok()["deleted"], "1");

    cluster.spawn(FOLLOWER);
    wait_for_no_alarm(&cluster);
    put(&cluster, LEADER).ok();

    // With free space, the member catches up.
    disk.free();
    wait_for_local_value(&cluster, FULL, "key", "1");
    wait::until("the member accepts puts", || put(&cluster, FULL).status == 200);
    wait::until("the member is no longer excluded", || !is_excluded(&cluster));
}

#[test]
#[ignore = "needs root"]
fn alarm_clears_when_space_is_freed() {
    let disk = mount_disk(64 * MIB);
    let mut cluster = Cluster::with_voters(1);
    put(&cluster, ONLY_VOTER).ok();
    stop_and_move_data(&mut cluster, ONLY_VOTER, &disk);

    restart_with_full_disk(&mut cluster, ONLY_VOTER, &disk);
    wait_for_alarm(&cluster, ONLY_VOTER);
    assert_golden("put", &rejected_put(&cluster, ONLY_VOTER));

    disk.free();
    wait_for_no_alarm(&cluster);
    put(&cluster, ONLY_VOTER).ok();

    // The member also clears an alarm that it raised before a restart.
    restart_with_full_disk(&mut cluster, ONLY_VOTER, &disk);
    wait_for_alarm(&cluster, ONLY_VOTER);
    cluster.kill(ONLY_VOTER);
    disk.free();
    cluster.spawn(ONLY_VOTER);
    wait_until_listening(&cluster, ONLY_VOTER);
    wait_for_no_alarm(&cluster);
}

#[test]
#[ignore = "needs root"]
fn deletes_and_compactions_work_on_a_full_disk() {
    // Each delete takes a block of the WAL, so this many need more than the WAL has reserved.
    const SMALL_KEYS: usize = 2500;
    let disk = mount_disk(48 * MIB);
    let mut cluster = Cluster::with_voters(1);
    stop_and_move_data(&mut cluster, ONLY_VOTER, &disk);
    cluster.start_all();
    let mut client = cluster.client(ONLY_VOTER);

    for number in 0..SMALL_KEYS {
        client.put(format!("small{number}").as_bytes(), b"value").unwrap();
    }
    let mut large_keys = 0;
    while client.put(format!("large{large_keys}").as_bytes(), &vec![b'v'; 500_000]).is_ok() {
        large_keys += 1;
    }
    assert!(large_keys > 5, "the disk was full after {large_keys} large keys");

    for number in 0..SMALL_KEYS {
        delete(&cluster, ONLY_VOTER, &format!("small{number}")).ok();
    }
    let all_large = json!({"key": b64(b"large"), "range_end": b64(&prefix_end(b"large"))});
    let deleted = post(cluster.address(ONLY_VOTER), "/v3/kv/deleterange", &all_large).ok();

    // A low-priority thread removes the history, so this is slow on a busy machine.
    let compaction = json!({"revision": deleted["header"]["revision"], "physical": true});
    let mut client = cluster.client(ONLY_VOTER).with_timeout(2 * wait::TIMEOUT);
    client.call("/v3/kv/compaction", &compaction).unwrap();

    wait::until("puts reuse the freed space", || put(&cluster, ONLY_VOTER).status == 200);
}

#[test]
#[ignore = "needs root"]
fn learner_without_space_for_the_store_reports_it_and_resumes_later() {
    // Only the condition of a blocked transfer has this advice.
    const ADVICE: &str = "use a larger disk";
    let disk = mount_disk(96 * MIB);
    let mut cluster = Cluster::with_voters(1);
    let value = "v".repeat(200_000);
    for number in 0..200 {
        cluster.put(ONLY_VOTER, &format!("k{number}"), &value);
    }

    // The store has 40 MB, so the learner's copy does not fit into the space that this leaves.
    disk.fill(28 * MIB);
    let (learner, _) = cluster.spawn_learner_on_disk(disk.path());
    let is_blocked = || {
        let conditions = cluster.server(learner).conditions("disk-full");
        json!(conditions).to_string().contains(ADVICE)
    };
    wait::until("the transfer is blocked", is_blocked);
    let log = cluster.log(learner);
    assert_contains(&log, "is full");
    assert_golden("warning", log_message(&log, "Fix: free"));

    // The learner keeps retrying, but warns only once and does not affect the voter.
    thread::sleep(Duration::from_millis(2500));
    assert_eq!(cluster.log(learner).matches(ADVICE).count(), 1);
    assert!(is_blocked());
    put(&cluster, ONLY_VOTER).ok();

    disk.free();
    wait_for_local_value(&cluster, learner, "k199", &value);
    wait::until("the condition clears", || !is_blocked());
}

/// An output that turns itself off when its board has no leader for 2 s.
const HEATER_CONFIG: &str = r#"
    gpio = "simulated"
    [devices.heater]
    line = "GPIO17"
    direction = "output"
    failsafe = "off"
    failsafe-after = "2s"
"#;

/// An excluded member receives no writes, so it must not act on its stale data.
#[test]
#[ignore = "needs root"]
fn excluded_member_behaves_as_if_it_had_no_leader() {
    let disk = mount_disk(64 * MIB);
    let config = tempfile::NamedTempFile::new().unwrap();
    fs::write(config.path(), HEATER_CONFIG).unwrap();
    let config_flag = format!("--config-file={}", config.path().display());
    let cluster = three_members_with_small_disk(&disk, &[&config_flag]);
    // The test observes three things that depend on a leader: the heater, a watch that requires a
    // leader, and the health of a service instance. Without a leader, a board checks instances
    // itself, and finds that this instance's port is closed.
    let full = cluster.address(FULL);

    wait::until("the heater is on", || {
        cluster.put(LEADER, "devices/m2/heater/set", "on");
        get(full, "/devices/m2/heater").json["state"] == "on"
    });
    cluster.put(LEADER, "services/web/dead", &closed_address().to_string());
    let mut watch = open_watch_requiring_leader(full, &json!({"key": b64(b"key")}));

    // The member notices the full disk once it has used up its preallocated space.
    disk.fill(0);
    wait::until("the member is excluded", || {
        cluster.put(LEADER, "large", &"v".repeat(200_000));
        is_excluded(&cluster)
    });

    wait::until("the heater is off", || get(full, "/devices/m2/heater").json["state"] == "off");
    assert_eq!(next_message(&mut watch)["error"]["message"], errors::NO_LEADER.message);
    assert_eq!(get(full, "/services/web").json["dead"]["healthy"], false);
    let readiness = get(full, "/readyz");
    assert_eq!(readiness.status, 503);
    assert_golden("readiness", log_message(&readiness.text, "the disk"));

    disk.free();
    wait::until("the member is ready again", || get(full, "/readyz").status == 200);
}

/// Lets the excluded member miss this much data, and then makes it necessary for the quorum.
fn cluster_that_needs_the_full_member(disk: &SmallDisk, missed_mb: usize) -> Cluster {
    let mut cluster = three_members_with_small_disk(disk, &[]);
    restart_with_full_disk(&mut cluster, FULL, disk);
    wait::until("the member is excluded", || is_excluded(&cluster));

    for number in 0..2 * missed_mb {
        cluster.put(LEADER, &format!("k{number}"), &"v".repeat(500_000));
    }
    cluster.kill(FOLLOWER);

    wait_for_alarm(&cluster, FULL);
    assert_contains(&rejected_put(&cluster, LEADER), "(m2)");
    cluster
}

#[test]
#[ignore = "needs root"]
fn deletes_succeed_if_the_needed_member_can_catch_up() {
    let disk = mount_disk(64 * MIB);
    // The full member can still store this little, so it catches up and acknowledges the delete.
    let missed_mb = 2;
    let cluster = cluster_that_needs_the_full_member(&disk, missed_mb);

    delete(&cluster, LEADER, "k0").ok();

    disk.free();
    wait::until("writes resume", || put(&cluster, LEADER).status == 200);
}

#[test]
#[ignore = "needs root"]
fn deletes_fail_if_the_needed_member_has_no_space_to_catch_up() {
    let disk = mount_disk(64 * MIB);
    // The full member cannot store this much, so no quorum can commit even a delete.
    let missed_mb = 30;
    let cluster = cluster_that_needs_the_full_member(&disk, missed_mb);

    assert_eq!(delete(&cluster, LEADER, "k0").error(), errors::NO_SPACE);

    disk.free();
    wait::until("writes resume", || put(&cluster, LEADER).status == 200);
}
