//! A member on simulated storage that counts syncs, fills up or fails.
//!
//! A write goes to the WAL first, and is flushed to the database later. After the flush, the WAL
//! can reuse the write's segment.
//!
//! The WAL and the database have separate simulated storage, so each can fail alone.
//! `with_opened_member` runs a single-member cluster on that storage. An empty store is at revision
//! 1, and each put adds one revision.

use std::time::Duration;

use solder_base::types::{Error, Revision};
use solder_member::RunningMember;
use test_support::golden;
use test_support::runtime::eventually;
use test_support::sim_disk::Faults;
use test_support::store::{Fault, SimBackend};

use super::fixture::{
    SimStorage, get, put, spawn_put, wait_for_startup_writes, with_opened_member,
};

async fn wait_until_writable(member: &RunningMember) {
    eventually("a put succeeds", async || put(member, "probe", "1").await.is_ok()).await;
}

/// One iteration of the member's main loop (the engine) takes all requests that have arrived, and
/// sends them to the WAL as one batch. The writers share the engine's thread, so their puts queue
/// up until the executor polls the engine again.
#[test]
fn concurrent_writes_share_a_sync() {
    const WRITERS: i64 = 64;
    let storage = SimStorage::new();
    with_opened_member(storage.open(), async |member| {
        wait_for_startup_writes(&member).await;
        put(&member, "a", "before").await.unwrap();
        let syncs_before = storage.wal_disk.counts().syncs;

        let mut puts = Vec::new();
        for number in 0..WRITERS {
            puts.push(spawn_put(&member, &format!("key{number}"), "value"));
        }
        let mut revisions = Vec::new();
        for task in puts {
            revisions.push(task.await.unwrap());
        }

        revisions.sort();
        // The put of `a` has created revision 2.
        assert_eq!(revisions, (3..3 + WRITERS).map(Revision).collect::<Vec<_>>());
        // The executor polls the engine after every 200 tasks, which can split the batch once.
        let syncs = storage.wal_disk.counts().syncs - syncs_before;
        assert!(syncs <= 2, "{WRITERS} writers needed {syncs} syncs");
    });
}

#[test]
fn full_database_rejects_writes_until_there_is_space() {
    let mut storage = SimStorage::new();
    storage.options.storage.store.pending_bytes_max = 64 << 10;
    storage.options.timing.request_timeout = Duration::from_secs(2);
    let value = "v".repeat(4000);
    with_opened_member(storage.open(), async |member| {
        put(&member, "first", "1").await.unwrap();

        // The member accepts writes until its unflushed data reaches `pending_bytes_max`.
        storage.database.set_fault(Some(Fault::Full));
        let mut accepted = 0;
        let error = loop {
            match put(&member, &format!("key{accepted}"), &value).await {
                Ok(_) => accepted += 1,
                Err(error) => break error,
            }
            assert!(accepted < 100, "unflushed data is not limited");
        };
        assert!(accepted >= 5, "only {accepted} writes were accepted");
        // Which of these errors comes first depends on timing.
        assert!(
            matches!(error, Error::NoSpace | Error::TooManyRequests | Error::Timeout),
            "{error:?}"
        );
        assert_eq!(get(&member, "first").await.as_deref(), Some("1"));

        storage.database.set_fault(None);
        wait_until_writable(&member).await;
        assert_eq!(get(&member, "key0").await, Some(value));
        // Unlike the alarm for an exceeded quota, the alarm for a full disk clears automatically.
        eventually("the alarm is cleared", async || {
            member.maintenance().alarms().await.unwrap().is_empty()
        })
        .await;
    });
}

#[test]
fn full_wal_rejects_writes_until_there_is_space() {
    let storage = SimStorage::new();
    let value = "v".repeat(100_000);
    with_opened_member(storage.open(), async |member| {
        put(&member, "first", "1").await.unwrap();

        // The WAL cannot grow, but it can reuse segments as long as flushes succeed.
        storage.wal_disk.set_faults(Faults { capacity_bytes: Some(0), ..Faults::default() });
        // These 20 MB are many times the size of a WAL segment, which the fixture sets to 2 MiB.
        for number in 0..200 {
            // On a busy machine, the WAL can be full until a slow flush has finished.
            if put(&member, &format!("reuse{number}"), &value).await.is_err() {
                wait_until_writable(&member).await;
            }
        }

        // Without flushes, the WAL fills up.
        put_while_database_is_full(&member, &storage.database, "key0", &value).await;
        let mut accepted = 1;
        while put(&member, &format!("key{accepted}"), &value).await.is_ok() {
            accepted += 1;
            assert!(accepted < 200, "the WAL does not fill up");
        }
        assert_eq!(get(&member, "first").await.as_deref(), Some("1"));

        storage.wal_disk.set_faults(Faults::default());
        storage.database.set_fault(None);
        wait_until_writable(&member).await;
        assert_eq!(get(&member, "key0").await, Some(value));
    });
}

/// Makes the database full, and then writes one key, which therefore stays in the WAL.
async fn put_while_database_is_full(
    member: &RunningMember,
    database: &SimBackend,
    key: &str,
    value: &str,
) {
    for _ in 0..20 {
        database.set_fault(Some(Fault::Full));
        if put(member, key, value).await.is_ok() {
            return;
        }

        // The last flush was behind, so the WAL is already full. Let the flush finish.
        database.set_fault(None);
        wait_until_writable(member).await;
    }
    panic!("the WAL accepts nothing while the database is full");
}

#[test]
fn a_failed_sync_ends_all_writing() {
    let storage = SimStorage::new();
    with_opened_member(storage.open(), async |member| {
        wait_for_startup_writes(&member).await;
        storage.wal_disk.set_faults(Faults { sync_fails: true, ..Faults::default() });
        assert_eq!(put(&member, "a", "1").await, Err(Error::Timeout), "the outcome is unknown");

        storage.wal_disk.set_faults(Faults::default());
        let syncs = storage.wal_disk.counts().syncs;
        assert_eq!(put(&member, "a", "2").await, Err(Error::NotReady));
        assert_eq!(member.read_barrier().await, Err(Error::NotReady));
        assert!(!member.health().has_leader() && !member.health().is_current());
        assert_eq!(storage.wal_disk.counts().syncs, syncs);

        let condition = member.health().damage_condition().unwrap();
        golden::assert_message("condition", &condition.details);
        for step in ["restart solder", "another disk", "recover --save", "solder restore"] {
            assert!(condition.fix.contains(step), "{condition}");
        }
    });
}

#[test]
fn a_failed_flush_ends_all_writing() {
    let mut storage = SimStorage::new();
    storage.options.storage.flush_interval = Duration::from_millis(10);
    with_opened_member(storage.open(), async |member| {
        storage.database.set_fault(Some(Fault::Io));
        eventually("a put fails", async || put(&member, "a", "1").await.is_err()).await;

        storage.database.set_fault(None);
        assert!(member.health().has_storage_failed());
        assert_eq!(put(&member, "a", "2").await, Err(Error::NotReady));
    });
}
