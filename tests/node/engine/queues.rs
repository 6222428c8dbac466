//! Queues of keys, in which locks and elections wait.

use solder_base::types::{Bytes, LeaseId};
use solder_node::member::Member;
use solder_node::recipes::{AcquireError, Contender};

use super::fixture::{options, with};

const TTL_S: i64 = 1000;

async fn place(member: &Member, lease: i64) -> Contender {
    let (lease, _) = member.leases().grant(LeaseId(lease), TTL_S).await.expect("a lease");
    Contender::enqueue(member, b"door", lease, Bytes::new()).await.expect("a place")
}

/// A lease may end between its key's creation and the look at the queue.
#[test]
fn a_lease_that_has_ended_has_no_turn_even_if_no_key_is_older() {
    let dir = tempfile::tempdir().unwrap();
    with(options(dir.path()), |member, _| async move {
        let first = place(&member, 1).await;
        let taken = first.try_acquire().await.expect("it is there");
        assert_eq!(taken, Some(member.header().revision));

        let second = place(&member, 2).await;
        assert_eq!(second.try_acquire().await, Ok(None));
        for lease in [1, 2] {
            member.leases().revoke(LeaseId(lease)).await.expect("it was there");
        }
        assert_eq!(first.try_acquire().await, Err(AcquireError::KeyDeleted), "the queue is empty");
        let third = place(&member, 3).await;
        assert_eq!(
            second.try_acquire().await,
            Err(AcquireError::KeyDeleted),
            "a younger key has its turn"
        );
        assert!(third.try_acquire().await.is_ok_and(|turn| turn.is_some()));
    });
}
