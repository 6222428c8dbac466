//! A clean shutdown with `Member::stop`.
//!
//! The member is a cluster of one on in-memory storage. `run_until_exit` runs a closure when the
//! member is ready, and returns the result with which the member exits.

use futures_lite::future;
use solder_base::types::{Error, RangeRequest, Revision};
use solder_mvcc::store::Store;

use super::fixture::{SimStorage, put, run_until_exit};

#[test]
fn flushes_all_writes_to_the_database() {
    let storage = SimStorage::new();

    let exit = run_until_exit(storage.open(), async |member| {
        for number in 0..100 {
            put(&member, &format!("key{number}"), "1").await.unwrap();
        }
        member.stop().await;
    });
    exit.unwrap();

    // Open the database alone, so that nothing is replayed from the WAL.
    let store = Store::open(storage.database, storage.options.storage.store).unwrap();
    // An empty store is at revision 1, and each of the 100 puts added one revision.
    assert_eq!(store.revision(), Revision(101));
}

#[test]
fn rejects_requests_while_stopping() {
    let storage = SimStorage::new();

    let exit = run_until_exit(storage.open(), async |member| {
        let late_requests = async {
            assert_eq!(put(&member, "a", "1").await, Err(Error::NoLeader));
            let is_serializable = true;
            assert!(member.range(RangeRequest::default(), is_serializable).await.is_err());
        };
        // `zip` polls `stop` first, so the requests arrive after the shutdown has begun.
        future::zip(member.stop(), late_requests).await;
    });

    exit.unwrap();
}
