//! The queue behind locks and elections. Each contender creates a key that is attached to its
//! lease, and the contender with the oldest key holds the lock.
//!
//! `try_acquire` does not wait. It returns a revision if the contender holds the lock, and `None`
//! if another contender is ahead of it.

use solder_base::types::{Bytes, Command, LeaseId};
use solder_member::RunningMember;
use solder_member::recipes::{AcquireError, Contender};

use super::fixture::with_new_member;

/// Long enough that no lease expires during the test.
const TTL_S: i64 = 1000;

async fn enqueue(member: &RunningMember, lease: LeaseId) -> Contender {
    member.leases().grant(lease, TTL_S).await.unwrap();
    // Only elections give the key a value.
    let value = Bytes::new();
    let write = async |txn| member.propose(Command::Txn(txn)).await;
    Contender::enqueue(member, b"lock", lease, value, write).await.unwrap()
}

/// A lease can end after its key was created, and before the contender checks the queue. There is
/// no older key then, but the contender must not get the lock.
#[test]
fn contender_with_a_revoked_lease_cannot_acquire_the_lock() {
    with_new_member(async |member| {
        let first = enqueue(&member, LeaseId(1)).await;
        assert_eq!(first.try_acquire().await, Ok(Some(member.header().revision)));
        let second = enqueue(&member, LeaseId(2)).await;
        assert_eq!(second.try_acquire().await, Ok(None));

        member.leases().revoke(LeaseId(1)).await.unwrap();
        member.leases().revoke(LeaseId(2)).await.unwrap();

        // The queue is empty.
        assert_eq!(first.try_acquire().await, Err(AcquireError::KeyDeleted));

        // The queue has only a newer key.
        let third = enqueue(&member, LeaseId(3)).await;
        assert_eq!(second.try_acquire().await, Err(AcquireError::KeyDeleted));
        assert!(third.try_acquire().await.unwrap().is_some());
    });
}
