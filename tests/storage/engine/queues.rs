//! Queues of keys, in which locks and elections wait.

use solder_base::types::{Bytes, LeaseId};
use solder_node::{
    member::Member,
    recipes::{Gone, Place},
};

use super::fixture::{options, with};

const TTL_S: i64 = 1000;

async fn place(member: &Member, lease: i64) -> Place {
    let (lease, _) = member.lease_handle().lease_grant(LeaseId(lease), TTL_S).await.expect("a lease");
    Place::take(member, b"door", lease, Bytes::new()).await.expect("a place")
}

/// A lease may end between its key's creation and the look at the queue.
#[test]
fn a_lease_that_has_ended_has_no_turn_even_if_no_key_is_older() {
    let dir = tempfile::tempdir().unwrap();
    with(options(dir.path()), |member, _| async move {
        let first = place(&member, 1).await;
        let taken = first.is_first().await.expect("it is there");
        assert_eq!(taken, Some(member.header().revision));

        let second = place(&member, 2).await;
        assert_eq!(second.is_first().await, Ok(None));
        for lease in [1, 2] {
            member.lease_handle().lease_revoke(LeaseId(lease)).await.expect("it was there");
        }
        assert_eq!(first.is_first().await, Err(Gone::Key), "the queue is empty");
        let third = place(&member, 3).await;
        assert_eq!(second.is_first().await, Err(Gone::Key), "a younger key has its turn");
        assert!(third.is_first().await.is_ok_and(|turn| turn.is_some()));
    });
}
