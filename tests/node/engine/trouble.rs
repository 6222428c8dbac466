//! Disks that are full, failing or slow, and the ways to stop a member.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use async_io::Timer;
use futures_lite::future;
use solder_base::types::{
    AlarmAction, AlarmKind, AlarmRequest, Command, DeleteRangeRequest, Error, KeyRange, Revision,
};
use solder_core::store::{self, Fault};
use solder_node::board::Options;
use solder_node::member::{self, Member};
use solder_node::startup;
use test_support::sim_disk::{Faults, SimDisk};

use super::fixture::{get, introduced, options, put, run_to_end, with, with_opened};

/// A task may be polled at any time, for example because it also waits for its connection.
async fn polled_all_the_time<T>(work: impl Future<Output = T>) -> T {
    let mut work = pin!(work);
    loop {
        for _ in 0..10_000 {
            if let Some(done) = future::poll_once(&mut work).await {
                return done;
            }
        }
        future::yield_now().await;
    }
}

/// Repeats a put until it succeeds, as clients do.
async fn put_in_the_end(member: &Member) {
    let started = std::time::Instant::now();
    while let Err(error) = put(member, "last", "1").await {
        assert!(started.elapsed() < Duration::from_secs(120), "writes do not resume: {error}");
        Timer::after(Duration::from_millis(5)).await;
    }
}

/// A disk and a database that fail on demand.
struct Twins {
    _dir: tempfile::TempDir,
    options: Options,
    disk: SimDisk,
    database: Arc<store::SimBackend>,
}

impl Twins {
    fn new(change: impl FnOnce(&mut Options)) -> Twins {
        let dir = tempfile::tempdir().unwrap();
        let mut options = options(dir.path());
        change(&mut options);
        Twins {
            options,
            _dir: dir,
            disk: SimDisk::new(),
            database: Arc::new(store::SimBackend::new()),
        }
    }

    fn open(&self) -> member::OpenedMember {
        startup::open_on(self.options.clone(), self.database.clone(), self.disk.clone()).unwrap()
    }
}

#[test]
fn many_writers_share_a_sync() {
    const WRITERS: u64 = 64;
    let twins = Twins::new(|_| {});
    let disk = twins.disk.clone();
    with_opened(twins.open(), |member, executor| async move {
        introduced(&member).await;
        put(&member, "a", "before").await.unwrap();
        let before = disk.counts().syncs;
        let tasks: Vec<_> = (0..WRITERS)
            .map(|number| {
                let member = member.clone();
                executor.spawn(async move {
                    put(&member, &format!("key{number}"), "value").await.unwrap()
                })
            })
            .collect();
        let mut revisions = Vec::new();
        for task in tasks {
            revisions.push(task.await);
        }
        revisions.sort();
        let expected: Vec<_> = (3..3 + WRITERS as i64).map(Revision).collect();
        assert_eq!(revisions, expected, "each has its own");
        // The executor polls the engine after every 200 tasks, which can split the writers once.
        let syncs = disk.counts().syncs - before;
        assert!(syncs <= 2, "{WRITERS} writers needed {syncs} syncs");
    });
}

#[test]
fn a_full_database_pushes_back_and_goes_on() {
    let twins = Twins::new(|options| {
        options.storage.store.pending_bytes_max = 64 << 10;
        options.timing.request_timeout = Duration::from_secs(2);
    });
    let database = twins.database.clone();
    with_opened(twins.open(), |member, _| async move {
        put(&member, "first", "1").await.unwrap();
        database.set_fault(Some(Fault::Full));
        let value = "v".repeat(4000);
        let mut kept = 0;
        let refused = loop {
            match put(&member, &format!("key{kept}"), &value).await {
                Ok(_) => kept += 1,
                Err(error) => break error,
            }
            assert!(kept < 100, "more is pending than may be");
        };
        assert!(
            matches!(refused, Error::NoSpace | Error::TooManyRequests | Error::Timeout),
            "{refused:?} after {kept}"
        );
        assert!(kept >= 5, "{kept}");
        assert_eq!(get(&member, "first").await.as_deref(), Some("1"), "reads go on");
        database.set_fault(None);
        put_in_the_end(&member).await;
        assert_eq!(get(&member, "key0").await, Some(value));
        while !member.maintenance().alarms().await.unwrap().is_empty() {
            Timer::after(Duration::from_millis(5)).await;
        }
    });
}

#[test]
fn a_full_log_refuses_and_goes_on() {
    let twins = Twins::new(|_| {});
    let (disk, database) = (twins.disk.clone(), twins.database.clone());
    with_opened(twins.open(), |member, _| async move {
        put(&member, "first", "1").await.unwrap();
        disk.set_faults(Faults { capacity_bytes: Some(0), ..Faults::default() });
        let value = "v".repeat(100_000);
        // While the database takes the entries, the log uses its segments again.
        for number in 0..200 {
            // On a busy machine, the writer can outrun the flush. The WAL is then full until the
            // flush has finished.
            if put(&member, &format!("more{number}"), &value).await.is_err() {
                put_in_the_end(&member).await;
            }
        }
        database.set_fault(Some(Fault::Full));
        // If the last flush is still behind, the WAL is full already. Let the flush finish, and
        // fill the database again.
        let mut attempts = 0;
        while put(&member, "key0", &value).await.is_err() {
            attempts += 1;
            assert!(attempts < 20, "the WAL takes nothing while the database is full");
            database.set_fault(None);
            put_in_the_end(&member).await;
            database.set_fault(Some(Fault::Full));
        }
        let mut kept = 1;
        while put(&member, &format!("key{kept}"), &value).await.is_ok() {
            kept += 1;
            assert!(kept < 200, "a log without end");
        }
        assert_eq!(get(&member, "first").await.as_deref(), Some("1"), "reads go on");
        disk.set_faults(Faults::default());
        database.set_fault(None);
        put_in_the_end(&member).await;
        assert_eq!(get(&member, "key0").await, Some(value));
    });
}

#[test]
fn a_failed_sync_ends_the_member_and_acknowledges_nothing() {
    let twins = Twins::new(|_| {});
    let disk = twins.disk.clone();
    let failure = run_to_end(twins.open(), |member| async move {
        member.ready().await;
        put(&member, "a", "1").await.unwrap();
        disk.set_faults(Faults { sync_fails: true, ..Faults::default() });
        let kept = put(&member, "a", "2").await;
        panic!("answered {kept:?}");
    });
    let failure = failure.unwrap_err().to_string();
    assert!(failure.contains("syncing"), "{failure}");
}

#[test]
fn a_stop_leaves_nothing_pending() {
    let twins = Twins::new(|_| {});
    run_to_end(twins.open(), |member| async move {
        member.ready().await;
        for number in 0..100 {
            put(&member, &format!("key{number}"), "1").await.unwrap();
        }
        member.stop().await;
    })
    .unwrap();
    let store = store::Store::open(twins.database.clone(), twins.options.storage.store).unwrap();
    assert_eq!(store.revision(), Revision(101));
}

#[test]
fn requests_after_the_stop_are_refused() {
    let twins = Twins::new(|_| {});
    run_to_end(twins.open(), |member| async move {
        member.ready().await;
        let stop = member.stop();
        let late = async {
            assert_eq!(put(&member, "a", "1").await, Err(Error::NoLeader));
            assert!(member.range(Default::default(), true).await.is_err());
        };
        futures_lite::future::zip(stop, late).await;
    })
    .unwrap();
}

/// A compaction is usually not physical, and a physical one waits only for the member that was
/// asked.
#[test]
fn defragmenting_right_after_a_compaction_gives_its_room() {
    let dir = tempfile::tempdir().unwrap();
    with(options(dir.path()), |member, _| async move {
        let value = "v".repeat(10_000);
        for number in 0..300 {
            put(&member, &format!("key{number}"), &value).await.unwrap();
        }
        // This flushes the values.
        member.compact(member.header().revision, true).await.unwrap();
        assert!(member.maintenance().status().db_size_bytes > 3_000_000);
        let delete = DeleteRangeRequest { range: KeyRange::all(), prev_kv: false };
        member.propose(Command::DeleteRange(delete)).await.unwrap();
        member.compact(member.header().revision, false).await.unwrap();
        member.maintenance().defragment().await.unwrap();
        let size = member.maintenance().status().db_size_bytes;
        assert!(size < 500_000, "{size} bytes are left");
    });
}

#[test]
fn no_put_exceeds_the_quota() {
    let dir = tempfile::tempdir().unwrap();
    let mut small = options(dir.path());
    small.storage.quota_bytes = 1 << 20;
    with(small, |member, _| async move {
        let value = "v".repeat(10_000);
        let mut kept = 0;
        while put(&member, &format!("key{kept}"), &value).await.is_ok() {
            kept += 1;
            assert!(kept < 200, "a megabyte is a megabyte");
        }
        assert!(kept > 50, "{kept}");
        // This check comes before all others, as in etcd.
        assert_eq!(put(&member, "", &value).await, Err(Error::NoSpace));
        let own = (member.header().member, AlarmKind::NoSpace);
        while member.maintenance().alarms().await.unwrap() != [own] {}
        assert_eq!(put(&member, "small", "1").await, Err(Error::NoSpace));
        let delete = DeleteRangeRequest { range: KeyRange::all(), prev_kv: false };
        assert!(
            member.propose(Command::DeleteRange(delete)).await.is_ok(),
            "what gives room is taken"
        );
        member.compact(member.header().revision, true).await.unwrap();
        polled_all_the_time(member.maintenance().defragment()).await.unwrap();
        let size = member.maintenance().status().db_size_bytes;
        assert!(size < 1 << 20, "the status after defragmenting says {size} bytes");
        let disarm = AlarmRequest { action: AlarmAction::Deactivate, member: own.0, kind: own.1 };
        assert_eq!(member.maintenance().change_alarm(disarm).await, Ok(Some(disarm)));
        assert!(put(&member, "small", "1").await.is_ok());
    });
}
