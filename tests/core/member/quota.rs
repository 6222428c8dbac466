//! The database's size quota, and freeing space with compaction and defragmentation.
//!
//! A compaction deletes old revisions, and a defragmentation then shrinks the database file.
//! `compact_physically` waits until the revisions are deleted, and `compact` does not. As in etcd,
//! exceeding the quota raises the `NoSpace` alarm, which stays until a client clears it.

use std::pin::pin;

use futures_lite::future;
use solder_base::types::{AlarmAction, AlarmKind, AlarmRequest, Error};
use solder_member::RunningMember;
use tempfile::tempdir;
use test_support::runtime::eventually;

use super::fixture::{
    compact, compact_physically, delete_all, options, put, with_member, with_new_member,
};

#[test]
fn defragment_frees_the_space_of_an_unfinished_compaction() {
    with_new_member(async |member| {
        let value = "v".repeat(10_000);
        for number in 0..300 {
            put(&member, &format!("key{number}"), &value).await.unwrap();
        }
        // This flushes the values to the database.
        compact_physically(&member).await;
        assert!(member.maintenance().status().db_size_bytes > 3_000_000);

        // This compaction returns before the database has deleted anything.
        // A defragmentation copies the database, so it must first wait for the pending deletion.
        member.propose(delete_all()).await.unwrap();
        compact(&member, member.header().revision).await.unwrap();
        member.maintenance().defragment().await.unwrap();

        let size = member.maintenance().status().db_size_bytes;
        assert!(size < 500_000, "{size} bytes are left");
    });
}

#[test]
fn exceeded_quota_rejects_puts_until_the_alarm_is_cleared() {
    let dir = tempdir().unwrap();
    let mut options = options(&dir);
    options.storage.quota_bytes = 1 << 20;
    let value = "v".repeat(10_000);
    with_member(options, async |member| {
        // About 100 values fit.
        let mut accepted = 0;
        while put(&member, &format!("key{accepted}"), &value).await.is_ok() {
            accepted += 1;
            assert!(accepted < 200, "the quota is not enforced");
        }
        assert!(accepted > 50, "only {accepted} puts were accepted");

        // As in etcd, the quota is checked before the key is validated.
        assert_eq!(put(&member, "", &value).await, Err(Error::NoSpace));

        // With the alarm raised, even a small put is rejected.
        let id = member.header().member;
        eventually("the alarm is raised", async || {
            member.maintenance().alarms().await.unwrap() == [(id, AlarmKind::NoSpace)]
        })
        .await;
        assert_eq!(put(&member, "small", "1").await, Err(Error::NoSpace));

        free_all_space(&member).await;
        let clear =
            AlarmRequest { action: AlarmAction::Deactivate, member: id, kind: AlarmKind::NoSpace };
        assert_eq!(member.maintenance().change_alarm(clear).await, Ok(Some(clear)));
        put(&member, "small", "1").await.unwrap();
    });
}

async fn free_all_space(member: &RunningMember) {
    member.propose(delete_all()).await.unwrap();
    compact_physically(member).await;
    // The store thread sends the reply and the new size separately. The reply must stay invisible
    // until the member has processed the size, or the status below would be stale. An ordinary
    // `.await` sleeps until it is woken, and would not notice a reply that is visible too early.
    busy_poll(member.maintenance().defragment()).await.unwrap();

    let size = member.maintenance().status().db_size_bytes;
    assert!(size < 1 << 20, "the status reports {size} bytes after defragmenting");
}

/// Polls `work` without waiting to be woken, so the caller continues at the earliest possible
/// moment. A real task can be polled early too, for example when its connection wakes it.
async fn busy_poll<T>(work: impl Future<Output = T>) -> T {
    let mut work = pin!(work);
    loop {
        // The member's main loop shares this thread, so it cannot run during these polls, while the
        // store thread can. The yield then lets it run.
        for _ in 0..10_000 {
            if let Some(output) = future::poll_once(&mut work).await {
                return output;
            }
        }
        future::yield_now().await;
    }
}
