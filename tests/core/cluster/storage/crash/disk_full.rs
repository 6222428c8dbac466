//! Fills a server's disk while 64 clients write.
//!
//! The server first uses up the space that it has reserved. Then it raises an alarm and rejects
//! writes. It must keep serving reads, lose no acknowledged write, and accept writes again once
//! there is space. The disk is a tmpfs, so these tests need root.
//!
//! Each writer puts unique values as fast as it can. `fixture.check` compares the puts since the
//! last check with the store and with a watch that runs throughout. It fails if an acknowledged put
//! is lost, or a rejected put took effect. `sleep_randomly` waits 100 to 600 ms. The suite can also
//! run against a real etcd (`is_etcd`).

use std::thread;
use std::time::{Duration, Instant};

use fastrand::Rng;
use serde_json::{Value, json};
use test_support::client::{CallError, Client};
use test_support::fault::SmallDisk;
use test_support::{Server, require, wait};

use super::fixture::CrashFixture;
use super::rounds;
use super::writers::PutResults;

/// Enough for the WAL, the database and their reserved space.
const DISK_BYTES: u64 = 384 << 20;

/// Large values use up the reserved space quickly.
const VALUE_BYTES: usize = 4000;

/// The writers usually use up the reserved space in less time than this.
const USUAL_ALARM_DELAY: Duration = Duration::from_secs(10);

/// How long the writers keep trying after the alarm.
const TIME_ON_FULL_DISK: Duration = Duration::from_secs(2);

/// The server must notice free space within this time.
const RESUME_TIMEOUT: Duration = Duration::from_secs(20);

/// The HTTP status for gRPC's `RESOURCE_EXHAUSTED`.
const RESOURCE_EXHAUSTED: u16 = 429;

const ALARM_PATH: &str = "/v3/maintenance/alarm";

#[test]
#[ignore = "needs root"]
fn writes_resume_when_a_full_disk_has_space_again() {
    let disk = mount_disk();
    let mut fixture = CrashFixture::start(Server::in_dir(disk.path()), VALUE_BYTES);

    let mut saw_rejection = false;
    for round in 1..=rounds() {
        // At least one round must use up the reserved space, even if the writers are slow.
        let is_last_chance = round == rounds() && !saw_rejection;
        let alarm_delay = if is_last_chance { wait::TIMEOUT } else { USUAL_ALARM_DELAY };

        let writers = fixture.start_writers();
        fixture.sleep_randomly();
        fill_disk(&disk, &mut fixture.rng);
        wait_for_alarm_at_most(&fixture.server, alarm_delay);
        thread::sleep(TIME_ON_FULL_DISK);
        let results = writers.stop();
        assert_rejected_only_for_space(&results);
        saw_rejection |= !results.rejections.is_empty();

        // Reads and watches work while the disk is full.
        fixture.check(&results);

        free_disk_and_resume(&disk, &mut fixture);
        check_all_writes_succeed(&mut fixture);
    }
    assert!(saw_rejection, "the server never ran out of space");

    // A restart must change nothing. There are no new puts to check.
    fixture.server.kill();
    fixture.server.start();
    fixture.check(&PutResults::default());
}

#[test]
#[ignore = "needs root"]
fn acknowledged_writes_survive_sigkill_on_a_full_disk() {
    let disk = mount_disk();
    let mut fixture = CrashFixture::start(Server::in_dir(disk.path()), VALUE_BYTES);

    for _ in 0..rounds() {
        let writers = fixture.start_writers();
        fixture.sleep_randomly();
        fill_disk(&disk, &mut fixture.rng);
        fixture.sleep_randomly();

        writers.expect_disconnects();
        fixture.server.kill();
        let results = writers.stop();
        assert_rejected_only_for_space(&results);

        // The disk is still full when the server restarts.
        fixture.server.start();
        fixture.check(&results);

        free_disk_and_resume(&disk, &mut fixture);
    }
}

fn mount_disk() -> SmallDisk {
    // etcd exits when its disk is full.
    require::solder();
    SmallDisk::mount(DISK_BYTES)
}

/// Fills the disk, and leaves between 0 bytes and 1 MiB free.
fn fill_disk(disk: &SmallDisk, rng: &mut Rng) {
    let free_bytes = rng.choice([0, 1000, 4096, 64 << 10, 1 << 20]).unwrap();
    disk.fill(free_bytes);
}

/// Returns after `limit` even without an alarm, because the server may keep reusing its free pages.
fn wait_for_alarm_at_most(server: &Server, limit: Duration) {
    let start = Instant::now();
    wait::until_ok(limit + wait::TIMEOUT, || match list_alarms(&mut server.client()) {
        Ok(alarms) if !alarms.is_empty() => Ok(()),
        _ if start.elapsed() >= limit => Ok(()),
        no_alarm => Err(no_alarm),
    });
}

#[track_caller]
fn assert_rejected_only_for_space(results: &PutResults) {
    for rejection in &results.rejections {
        assert_eq!(rejection.http_status, RESOURCE_EXHAUSTED, "{rejection:?}");
        // An overloaded server returns the same status, so only the message tells them apart.
        assert!(rejection.message.contains("space"), "{rejection:?}");
    }
}

/// Frees the disk, and disarms the alarms as an operator would, until a put succeeds. The alarm can
/// return until the server has noticed the free space.
fn free_disk_and_resume(disk: &SmallDisk, fixture: &mut CrashFixture) {
    disk.free();

    let mut client = fixture.server.client();
    let mut results = PutResults::default();
    wait::until_ok(RESUME_TIMEOUT, || {
        let result = fixture.writers[0].put(&mut client, &mut results);
        if result.is_err() {
            disarm_alarms(&mut client);
        }
        result
    });
    fixture.check(&results);

    // Without compactions, old values would fill the disk on a fast machine.
    fixture.compact();
}

fn check_all_writes_succeed(fixture: &mut CrashFixture) {
    let writers = fixture.start_writers();
    fixture.sleep_randomly();
    let results = writers.stop();

    results.assert_none_rejected();
    assert!(results.acknowledged_count() > 0);
    fixture.check(&results);
    fixture.compact();
}

fn list_alarms(client: &mut Client) -> Result<Vec<Value>, CallError> {
    let response = client.call(ALARM_PATH, &json!({}))?;
    Ok(response["alarms"].as_array().cloned().unwrap_or_default())
}

fn disarm_alarms(client: &mut Client) {
    for alarm in list_alarms(client).unwrap() {
        let request =
            json!({"action": "DEACTIVATE", "alarm": alarm["alarm"], "memberID": alarm["memberID"]});
        match client.call(ALARM_PATH, &request) {
            Ok(_) => {}
            // The server has not noticed the free space yet.
            Err(CallError::Rejected { status: RESOURCE_EXHAUSTED, .. }) => return,
            Err(error) => panic!("cannot disarm {alarm}: {error:?}"),
        }
    }
}
