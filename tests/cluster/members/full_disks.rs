//! Members without disk space: the others go on without them, and an alarm names those that are
//! needed.

use std::net::TcpStream;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;
use std::time::Duration;
use std::{fs, thread};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use test_support::cluster::{Cluster, id};
use test_support::fault::SmallDisk;
use test_support::http::Connection;
use test_support::program::skip_on_etcd;
use test_support::server::free_address;
use test_support::wait::TIMEOUT;

use super::{get, post, refusal, until};

const MIB: u64 = 1 << 20;

/// Less than a database allocates ahead.
const SPARE: u64 = MIB;

/// Moves the data of a stopped member to another disk.
pub(super) fn move_to(cluster: &Cluster, place: usize, disk: &Path) {
    let (data, there) = (cluster.data_dir(place), disk.join("data"));
    let copied = Command::new("cp").arg("-a").args([&data, &there]).status().expect("cp runs");
    assert!(copied.success(), "{copied}");
    fs::remove_dir_all(&data).expect("it is there");
    symlink(there, data).expect("nothing is there");
}

/// Frees the space that its database has allocated ahead: a copy only has the content of the file.
fn take_headroom(cluster: &Cluster, place: usize) {
    let file = cluster.data_dir(place).join("db/data.mdb");
    let copy = file.with_extension("new");
    fs::copy(&file, &copy).expect("room for a copy");
    fs::rename(copy, file).expect("the same directory");
}

/// The kinds and members of the alarms.
fn alarms(cluster: &Cluster, place: usize) -> Vec<(String, u64)> {
    let (status, answer) = post(cluster.address(place), "/v3/maintenance/alarm", "{}");
    assert_eq!(status, 200, "{answer}");
    let alarm = |alarm: &Value| {
        (alarm["alarm"].as_str().expect("a kind").to_owned(), id(&alarm["memberID"]))
    };
    answer["alarms"].as_array().into_iter().flatten().map(alarm).collect()
}

/// Whether `member` reports that the disk of another member is full. The cluster then continues
/// without that member.
fn reports_full_disk(cluster: &Cluster, member: usize, full: usize) -> bool {
    let name = format!("m{full}");
    cluster
        .server(member)
        .conditions("disk-full")
        .iter()
        .any(|condition| condition["subject"] == name)
}

fn put(cluster: &Cluster, place: usize) -> (u16, Value) {
    post(cluster.address(place), "/v3/kv/put", r#"{"key":"YQ==","value":"MQ=="}"#)
}

/// Restarts a member on a disk that has no room for more than its database has now.
pub(super) fn fill(cluster: &mut Cluster, place: usize, disk: &SmallDisk) {
    cluster.kill(place);
    take_headroom(cluster, place);
    disk.fill(SPARE);
    start(cluster, place);
}

fn start(cluster: &mut Cluster, place: usize) {
    cluster.spawn(place);
    until("it listens", || TcpStream::connect(cluster.address(place)).is_ok());
}

/// The refusal of a put, and its explanation.
fn refused(cluster: &Cluster, place: usize) -> String {
    let answer = put(cluster, place);
    let explanation = answer.1["explanation"].as_str().unwrap_or_default().to_owned();
    assert_eq!(refusal(answer), (429, 8, "etcdserver: mvcc: database space exceeded".to_owned()));
    explanation
}

#[test]
fn the_others_go_on_without_a_member_whose_disk_is_full() {
    if skip_on_etcd() {
        return;
    }
    let Some(disk) = SmallDisk::mount(64 * MIB) else { return };
    let mut cluster = Cluster::with_voters(3);
    let full = cluster.follower();
    let (other, third) = ((full + 1) % 3, (full + 2) % 3);
    let full_id = cluster.id(full);
    let who = format!("member {full_id:x} (m{full})");
    assert_eq!(put(&cluster, other).0, 200);
    cluster.stop(full);
    move_to(&cluster, full, disk.path());
    fill(&mut cluster, full, &disk);
    let is_spared = |cluster: &Cluster| {
        [other, third].iter().any(|member| reports_full_disk(cluster, *member, full))
    };
    until("it is spared", || is_spared(&cluster));
    for _ in 0..100 {
        assert_eq!(put(&cluster, other).0, 200);
    }
    assert_eq!(alarms(&cluster, other), []);
    let why = refused(&cluster, full);
    assert!(
        why.contains(&format!("(m{full}) is full")) && why.contains("use another member"),
        "{why}"
    );

    // Without the third one it is needed.
    let raised = [("NOSPACE".to_owned(), full_id)];
    cluster.stop(third);
    until("the alarm is raised", || alarms(&cluster, other) == raised);
    let why = refused(&cluster, other);
    assert!(
        why.contains(&format!("alarm NOSPACE on {who}")) && why.contains("clears automatically"),
        "{why}"
    );
    let (_, status) = post(cluster.address(other), "/v3/maintenance/status", "{}");
    assert_eq!(status["errors"][0], format!("memberID:{full_id} alarm:NOSPACE "));
    assert_eq!(
        post(cluster.address(full), "/v3/kv/deleterange", r#"{"key":"YQ=="}"#).1["deleted"],
        "1"
    );
    cluster.spawn(third);
    until("it is lifted", || alarms(&cluster, other).is_empty());
    assert_eq!(put(&cluster, other).0, 200);

    disk.free();
    let here = r#"{"key":"YQ==","serializable":true,"count_only":true}"#;
    until("it has what it lacked", || {
        post(cluster.address(full), "/v3/kv/range", here).1["count"] == "1"
    });
    until("it takes puts", || put(&cluster, full).0 == 200);
    until("it is no longer spared", || !is_spared(&cluster));
}

#[test]
fn the_alarm_of_a_full_disk_ends_when_there_is_space() {
    if skip_on_etcd() {
        return;
    }
    let Some(disk) = SmallDisk::mount(64 * MIB) else { return };
    let mut cluster = Cluster::with_voters(1);
    assert_eq!(put(&cluster, 0).0, 200);
    let raised = [("NOSPACE".to_owned(), cluster.id(0))];
    cluster.stop(0);
    move_to(&cluster, 0, disk.path());
    fill(&mut cluster, 0, &disk);
    until("the alarm is raised", || alarms(&cluster, 0) == raised);
    let why = refused(&cluster, 0);
    assert!(why.contains("(m0)") && why.contains("free some space"), "{why}");
    disk.free();
    until("it is lifted", || alarms(&cluster, 0).is_empty());
    assert_eq!(put(&cluster, 0).0, 200);

    // A restarted member knows its own alarm.
    fill(&mut cluster, 0, &disk);
    until("the alarm is raised again", || alarms(&cluster, 0) == raised);
    cluster.kill(0);
    disk.free();
    start(&mut cluster, 0);
    until("it is lifted after a restart", || alarms(&cluster, 0).is_empty());
}

/// Each delete takes a block of the log, so these take more than it has reserved.
#[test]
fn deletes_and_compactions_always_have_room() {
    const SMALL: usize = 2500;
    if skip_on_etcd() {
        return;
    }
    let Some(disk) = SmallDisk::mount(48 * MIB) else { return };
    let mut cluster = Cluster::with_voters(1);
    cluster.stop(0);
    move_to(&cluster, 0, disk.path());
    start(&mut cluster, 0);
    until("it serves", || put(&cluster, 0).0 == 200);
    let mut client = cluster.client(0);
    let small = |number: usize| format!("small{number:04}");
    (0..SMALL).for_each(|number| {
        client.put(small(number).as_bytes(), b"value").expect("a put");
    });
    let large = vec![b'v'; 500_000];
    let mut fits = |number: &i32| client.put(format!("large{number}").as_bytes(), &large).is_ok();
    assert!((0..).take_while(|number| fits(number)).count() > 5);
    let delete = |key: &str, end: &str| {
        let body =
            json!({"key": STANDARD.encode(key), "range_end": STANDARD.encode(end)}).to_string();
        let (status, answer) = post(cluster.address(0), "/v3/kv/deleterange", &body);
        assert_eq!(status, 200, "{key}: {answer}");
    };
    (0..SMALL).for_each(|number| delete(&small(number), ""));
    delete("large", "largf");
    let (_, status) = post(cluster.address(0), "/v3/maintenance/status", "{}");
    let compaction = json!({"revision": status["header"]["revision"], "physical": true});
    // A low-priority thread removes the history, so this is slow on a busy machine.
    let mut client = cluster.client(0).with_timeout(2 * TIMEOUT);
    client.call("/v3/kv/compaction", &compaction).expect("a compaction");
    until("what was deleted is room", || put(&cluster, 0).0 == 200);
}

#[test]
fn a_member_without_space_for_the_store_reports_it_and_continues_later() {
    if skip_on_etcd() {
        return;
    }
    let Some(disk) = SmallDisk::mount(96 * MIB) else { return };
    let mut cluster = Cluster::with_voters(1);
    let value = vec![b'v'; 200_000];
    for number in 0..200 {
        cluster.client(0).put(format!("k{number}").as_bytes(), &value).expect("a put");
    }
    disk.fill(28 * MIB);
    let (learner, _) = cluster.spawn_learner_on(Some(disk.path()));
    // Only the condition of a blocked transfer suggests this flag.
    let flag = "--db-map-bytes";
    let is_blocked = || {
        let conditions = cluster.server(learner).conditions("disk-full");
        conditions.iter().any(|condition| condition["fix"].to_string().contains(flag))
    };
    until("the transfer is blocked", is_blocked);
    let log = cluster.log_tail(learner);
    assert!(log.contains("is full") && log.contains("free some space"), "{log}");
    assert_eq!(log.matches(flag).count(), 1, "{log}");
    thread::sleep(Duration::from_millis(2500));
    assert_eq!(cluster.log_tail(learner).matches(flag).count(), 1, "once is enough");
    assert!(is_blocked());
    assert_eq!(put(&cluster, 0).0, 200, "a learner without space does not affect the others");
    disk.free();
    let last = r#"{"key":"azE5OQ==","serializable":true,"count_only":true}"#;
    until("it is filled", || {
        post(cluster.address(learner), "/v3/kv/range", last).1["count"] == "1"
    });
    until("the condition clears", || !is_blocked());
}

/// Three members. Member 0 leads, and member 2 has its data on `disk`.
fn with_small_disk(disk: &SmallDisk, flags: &[&str]) -> Cluster {
    let mut cluster = Cluster::with_voters(3);
    cluster.move_leader_to(0);
    cluster.stop(2);
    move_to(&cluster, 2, disk.path());
    cluster.configure(2, &[0, 1, 2], flags);
    start(&mut cluster, 2);
    cluster.wait_until_serving(2);
    cluster
}

/// Fills the disk while the member runs.
fn fill_while_running(cluster: &Cluster, disk: &SmallDisk) {
    disk.fill(0);
    let value = "v".repeat(200_000);
    until("it is spared", || {
        cluster.put(0, "large", &value);
        reports_full_disk(cluster, 0, 2)
    });
}

#[test]
fn a_spared_member_acts_like_one_that_is_cut_off() {
    if skip_on_etcd() {
        return;
    }
    let Some(disk) = SmallDisk::mount(64 * MIB) else { return };
    let config = tempfile::NamedTempFile::new().expect("a temporary file");
    let heater = "gpio = 'simulated'\n[devices.heater]\nline = 'GPIO17'\ndirection = 'output'\nfailsafe = 'off'\nfailsafe-after = '2s'\n";
    fs::write(config.path(), heater).expect("space");
    let cluster = with_small_disk(&disk, &[&format!("--config-file={}", config.path().display())]);
    let heater = || get(cluster.address(2), "/devices/m2/heater").1["state"].clone();
    until("the heater is on", || {
        cluster.put(0, "devices/m2/heater/set", "on");
        heater() == "on"
    });
    cluster.put(0, "services/web/old", &free_address().to_string());
    let mut watch = Connection::open(cluster.address(2)).expect("it serves");
    watch.request(
        "POST",
        "/v3/watch",
        &["Grpc-Metadata-hasleader: true"],
        br#"{"create_request":{"key":"YQ=="}}"#,
    );
    assert_eq!(watch.head().0, 200);
    assert_eq!(watch.message()["result"]["created"], true);

    fill_while_running(&cluster, &disk);
    until("the failsafe has acted", || heater() == "off");
    assert!(watch.message().to_string().contains("no leader"));
    let (status, ready) = get(cluster.address(2), "/readyz");
    assert!(status == 503 && ready.to_string().contains("is full"), "{ready}");
    assert_eq!(get(cluster.address(2), "/services/web").1["old"]["healthy"], false);

    disk.free();
    until("it is current again", || get(cluster.address(2), "/readyz").0 == 200);
}

/// The spared member misses this much, and is then needed for the quorum.
fn delete_when_needed(missed_mb: usize) {
    if skip_on_etcd() {
        return;
    }
    let Some(disk) = SmallDisk::mount(64 * MIB) else { return };
    let mut cluster = with_small_disk(&disk, &[]);
    // No writes are needed to fill it, so the member misses only those below.
    fill(&mut cluster, 2, &disk);
    until("it is spared", || reports_full_disk(&cluster, 0, 2));
    (0..2 * missed_mb)
        .for_each(|number| cluster.put(0, &format!("k{number}"), &"v".repeat(500_000)));
    cluster.kill(1);
    until("the alarm is reported", || {
        alarms(&cluster, 0) == [("NOSPACE".to_owned(), cluster.id(2))]
    });
    assert!(refused(&cluster, 0).contains("(m2)"));
    let deleted = post(cluster.address(0), "/v3/kv/deleterange", r#"{"key":"azA="}"#);
    assert_eq!(deleted.0, if missed_mb < 8 { 200 } else { 429 }, "{}", deleted.1);
    disk.free();
    until("writes resume", || put(&cluster, 0).0 == 200);
}

#[test]
fn deletes_continue_when_a_spared_member_is_needed() {
    delete_when_needed(2);
}

#[test]
fn writes_fail_with_the_cause_when_a_needed_member_has_no_space_for_the_store() {
    delete_when_needed(30);
}
