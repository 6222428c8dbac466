//! Acknowledged writes are kept: the running binary is killed, stopped, and run on a full disk,
//! with 64 writers.
//!
//! After every round the store must have every acknowledged put with its value and revision. Its
//! revision must not have gone back, and a watch that continued through the round must have got
//! every revision once. A put without an answer may have happened or not.
//!
//! `ROUNDS=50` is for the long run. Full disks are file systems in memory, which only root can
//! mount. Without root, those tests print that they are skipped.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use serde_json::json;
use tempfile::TempDir;
use test_support::client::{CallError, Client};
use test_support::fault::SmallDisk;
use test_support::program::is_etcd;
use test_support::server::Server;
use test_support::skip;
use test_support::wait::until_ok;
use test_support::watch::ResumingWatch;

use super::crash::book::{Book, Outcome, PREFIX, Put, Writer};

mod book;

const WRITERS: usize = 64;

/// Changes of the store before its process is killed: more than the writers have under way.
const PUTS: i64 = 200;

/// Much longer than they take anywhere.
const PATIENCE: Duration = Duration::from_secs(60);

/// How long the disk stays full.
const FULL: Duration = Duration::from_secs(2);

/// Longer than 64 writers need for a few megabytes.
const RESERVED: Duration = Duration::from_secs(10);

/// The size of a value.
const SMALL: usize = 100;

/// Large values, which soon use up a server's reserved space.
const LARGE: usize = 4000;

/// The time in which a server must notice that there is space again.
const RESUME_MAX: Duration = Duration::from_secs(20);

/// Enough for a log, a database and their reserved space, but soon full.
const DISK_BYTES: u64 = 384 << 20;

fn rounds() -> u64 {
    test_support::random::rounds(2, 5)
}

/// A server, its writers, and the record of their answers.
struct Scene {
    server: Server,
    writers: Vec<Writer>,
    follower: ResumingWatch,
    book: Book,
    rng: fastrand::Rng,
}

impl Scene {
    fn new(mut server: Server, value_bytes: usize) -> Scene {
        server.start();
        let revision = server.client().get(b"x").expect("it serves").revision;
        Scene {
            writers: Writer::all(WRITERS, value_bytes),
            follower: ResumingWatch::new(server.address(), PREFIX, revision + 1),
            book: Book::new(revision),
            rng: fastrand::Rng::new(),
            server,
        }
    }

    /// Runs all writers while `meanwhile` goes on. They end with it at the latest.
    fn write(
        &mut self,
        meanwhile: impl FnOnce(&mut Server, &mut fastrand::Rng, &AtomicBool),
    ) -> Outcome {
        let (ending, stop) = (AtomicBool::new(false), AtomicBool::new(false));
        let address = self.server.address();
        thread::scope(|scope| {
            let run = |writer| scope.spawn(|| Writer::run(writer, address, &ending, &stop));
            let running: Vec<_> = self.writers.iter_mut().map(run).collect();
            meanwhile(&mut self.server, &mut self.rng, &ending);
            stop.store(true, Ordering::Relaxed);
            let mut outcome = Outcome::default();
            for writer in running {
                outcome.absorb(writer.join().expect("a writer does not panic"));
            }
            outcome
        })
    }

    /// Once the server serves again, checks that its content matches the record.
    fn audit(&mut self, outcome: &Outcome) {
        assert!(
            outcome.odd.is_empty(),
            "without a reason: {:?}",
            &outcome.odd[..outcome.odd.len().min(5)]
        );
        let there = self.server.client().prefix(PREFIX).expect("reads go on");
        assert!(
            there.revision >= self.book.last(),
            "from {} back to {}",
            self.book.last(),
            there.revision
        );
        let changes = self.follower.wait_for_revision(there.revision);
        // An earlier process sent many of these events. The current one must know all of them.
        let anew = ResumingWatch::new(self.server.address(), PREFIX, self.book.last() + 1)
            .wait_for_revision(there.revision);
        assert!(
            anew == changes,
            "{} changes were told, {} are in the history",
            changes.len(),
            anew.len()
        );
        self.book.audit(&outcome.attempts, &changes, &there);
    }
}

impl Scene {
    /// Frees the space of all old values, so that the disk is full only when the test fills it.
    fn compact(&mut self) {
        let request = json!({"revision": self.book.last().to_string(), "physical": true});
        // It rewrites most of the database, which takes long while other tests run.
        self.server
            .client()
            .with_timeout(Duration::from_secs(120))
            .call("/v3/kv/compaction", &request)
            .expect("there is space");
    }
}

/// With frequent flushes, some kills happen during one.
fn flushing_often() -> &'static [&'static str] {
    if is_etcd() { &[] } else { &["--flush-interval=50ms"] }
}

/// Waits until the writers have done something, however slow this machine is, and then for some
/// time.
fn work_on(server: &Server, from: i64, rng: &mut fastrand::Rng) {
    until_ok(PATIENCE, || {
        match server.client().get(b"x").map_or(from, |rows| rows.revision) - from {
            PUTS.. => Ok(()),
            puts => Err(format!("only {puts} of {PUTS} puts")),
        }
    });
    thread::sleep(some_time(rng));
}

fn some_time(rng: &mut fastrand::Rng) -> Duration {
    Duration::from_millis(rng.u64(100..600))
}

#[test]
fn killed_under_64_writers() {
    let home = TempDir::new().expect("a temporary directory");
    let mut scene = Scene::new(Server::in_dir(home.path()).args(flushing_often()), SMALL);
    let mut acknowledged = 0;
    for _ in 0..rounds() {
        let from = scene.book.last();
        let outcome = scene.write(|server, rng, ending| {
            work_on(server, from, rng);
            ending.store(true, Ordering::Relaxed);
            server.kill();
        });
        assert!(outcome.refusals.is_empty(), "{:?}", outcome.refusals);
        acknowledged += outcome.acknowledged();
        scene.server.start();
        scene.audit(&outcome);
    }
    println!(
        "{} kills, {acknowledged} puts acknowledged, watch resumed {} times",
        rounds(),
        scene.follower.connection_count()
    );
    assert!(acknowledged as u64 > 100 * rounds(), "hardly anything was written: {acknowledged}");
}

#[test]
fn stopped_under_64_writers() {
    let home = TempDir::new().expect("a temporary directory");
    let mut scene = Scene::new(Server::in_dir(home.path()), SMALL);
    for _ in 0..rounds().min(3) {
        let (mut status, from) = (None, scene.book.last());
        let outcome = scene.write(|server, rng, ending| {
            work_on(server, from, rng);
            ending.store(true, Ordering::Relaxed);
            status = Some(server.terminate());
        });
        let status = status.expect("it was stopped");
        // etcd ends itself with the same signal.
        assert!(status.success() || is_etcd(), "{status}\n{}", scene.server.log_tail());
        scene.server.start();
        scene.audit(&outcome);
    }
}

/// A disk for the server alone. `None`: this machine cannot provide one.
fn small_disk() -> Option<SmallDisk> {
    if is_etcd() {
        skip::unsupported("etcd exits when its disk is full");
        return None;
    }
    SmallDisk::mount(DISK_BYTES)
}

/// The space that is left on the disk: nothing, less than a page, or a little.
fn some_spare(rng: &mut fastrand::Rng) -> u64 {
    [0, 1000, 4096, 64 << 10, 1 << 20][rng.usize(..5)]
}

/// Checks that all refusals are because of the missing space, and say so.
#[track_caller]
fn assert_clear(outcome: &Outcome) {
    for (status, message) in &outcome.refusals {
        assert!(*status == 429 && message.contains("space"), "{status} {message}");
    }
}

/// Ends the alarms, like an operator once there is space again.
fn disarm(client: &mut Client) {
    let alarms = client.call("/v3/maintenance/alarm", &json!({})).expect("alarms can be asked for");
    for alarm in alarms["alarms"].as_array().into_iter().flatten() {
        let request =
            json!({"action": "DEACTIVATE", "alarm": alarm["alarm"], "memberID": alarm["memberID"]});
        match client.call("/v3/maintenance/alarm", &request) {
            // The server has not noticed the space yet.
            Err(CallError::Rejected { status: 429, .. }) => return,
            disarmed => drop(disarmed.expect("an alarm can be disarmed")),
        }
    }
}

/// Once there is space again, a put must succeed soon. The alarm may come back until the server has
/// noticed the space.
fn resume(scene: &mut Scene) -> Outcome {
    let mut client = scene.server.client();
    let mut outcome = Outcome::default();
    until_ok(RESUME_MAX, || {
        if matches!(scene.writers[0].put(&mut client, &mut outcome), Put::Acknowledged) {
            return Ok(());
        }
        disarm(&mut client);
        Err(format!("still no space: {:?}", outcome.refusals))
    });
    outcome
}

/// Waits until the writers have used up what the server had reserved, which takes a slow machine
/// longer. Some servers find room again and again in what they free.
fn until_refused(server: &Server, timeout: Duration) {
    let deadline = Instant::now() + timeout;
    let has_alarm = || {
        let alarms = server.client().call("/v3/maintenance/alarm", &json!({}));
        alarms.is_ok_and(|alarms| {
            alarms["alarms"].as_array().is_some_and(|alarms| !alarms.is_empty())
        })
    };
    while !has_alarm() && Instant::now() < deadline {
        thread::sleep(Duration::from_millis(20));
    }
}

#[test]
fn writes_resume_when_a_full_disk_has_space_again() {
    let Some(disk) = small_disk() else { return };
    let mut scene = Scene::new(Server::in_dir(disk.path()), LARGE);
    let mut refused = 0;
    for round in 1..=rounds() {
        // At least one round must use up the reserved space, even if the writers are slow.
        let timeout = if round == rounds() && refused == 0 { PATIENCE } else { RESERVED };
        let outcome = scene.write(|server, rng, _| {
            thread::sleep(some_time(rng));
            disk.fill(some_spare(rng));
            until_refused(server, timeout);
            thread::sleep(FULL);
        });
        assert_clear(&outcome);
        refused += usize::from(!outcome.refusals.is_empty());
        // The disk is still full, but everything can be read.
        scene.audit(&outcome);
        disk.free();
        let outcome = resume(&mut scene);
        scene.audit(&outcome);
        // A fast machine would write so much that the disk becomes full by itself.
        scene.compact();
        let after = scene.write(|_, rng, _| thread::sleep(some_time(rng)));
        assert!(after.acknowledged() > 0 && after.refusals.is_empty(), "{:?}", after.refusals);
        scene.audit(&after);
        scene.compact();
    }
    println!("refused in {refused} of {} rounds", rounds());
    assert!(refused > 0, "the disk was never full");
    scene.server.kill();
    scene.server.start();
    scene.audit(&Outcome::default());
}

#[test]
fn killed_under_64_writers_on_a_full_disk() {
    let Some(disk) = small_disk() else { return };
    let mut scene = Scene::new(Server::in_dir(disk.path()), LARGE);
    for _ in 0..rounds() {
        let outcome = scene.write(|server, rng, ending| {
            thread::sleep(some_time(rng));
            disk.fill(some_spare(rng));
            thread::sleep(some_time(rng));
            ending.store(true, Ordering::Relaxed);
            server.kill();
        });
        assert_clear(&outcome);
        // The server restarts on a disk that is still full.
        scene.server.start();
        scene.audit(&outcome);
        disk.free();
        let outcome = resume(&mut scene);
        scene.audit(&outcome);
        scene.compact();
    }
}
