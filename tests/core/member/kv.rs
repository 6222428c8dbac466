//! Puts, ranges and transactions on a single member.
//!
//! An empty store is at revision 1, so the first put creates revision 2. `with_member` runs a
//! member for the length of a closure, and then drops it without a clean shutdown, as in a crash.

use solder_base::types::{
    Command, Error, KeyRange, OpOutcome, Outcome, PutRequest, Revision, TxnOp, TxnRequest,
};
use solder_member::RunningMember;
use solder_mvcc::store::RevRecord;
use tempfile::tempdir;

use super::fixture::{
    compact, delete_all, get, options, put, put_request, range_request, read_range, spawn_put,
    with_member, with_new_member,
};

#[test]
fn get_returns_the_latest_put() {
    with_new_member(async |member| {
        assert_eq!(put(&member, "a", "1").await, Ok(Revision(2)));
        assert_eq!(put(&member, "a", "2").await, Ok(Revision(3)));

        assert_eq!(get(&member, "a").await.as_deref(), Some("2"));
        assert_eq!(get(&member, "b").await, None);
        assert_eq!(member.header().revision, Revision(3));
    });
}

#[test]
fn rejects_an_empty_key() {
    with_new_member(async |member| {
        assert_eq!(put(&member, "", "2").await, Err(Error::EmptyKey));
    });
}

#[test]
fn put_survives_a_crash() {
    let dir = tempdir().unwrap();
    for round in 0..3 {
        with_member(options(&dir), async |member| {
            if round > 0 {
                assert_eq!(get(&member, "round").await, Some((round - 1).to_string()));
            }
            put(&member, "round", &round.to_string()).await.unwrap();
        });
    }
}

#[test]
fn a_small_put_overtakes_waiting_bulk_puts() {
    with_new_member(async |member| {
        let large_value = "v".repeat(600_000);
        let first = spawn_put(&member, "large/1", &large_value);
        let second = spawn_put(&member, "large/2", &large_value);
        let small = spawn_put(&member, "small", "v");

        let first_revision = first.await.unwrap();
        let second_revision = second.await.unwrap();
        assert!(first_revision < second_revision, "bulk puts keep their order");
        assert!(small.await.unwrap() < second_revision);
    });
}

#[test]
fn long_range_is_read_in_slices_at_one_revision() {
    const KEYS: u64 = 10_000;
    with_new_member(async |member| {
        put_keys_concurrently(&member, KEYS).await;

        let request = range_request(KeyRange::prefix(b"key"));
        // The reader returns the rows in slices. Only the last slice has an `end`, with the total.
        let is_serializable = false;
        let mut reader = member.range(request, is_serializable).await.unwrap();
        let mut slice = reader.next().await.unwrap();
        assert!(slice.rows.len() <= 1000, "{} rows in one slice", slice.rows.len());
        assert!(slice.end.is_none());

        // Delete and compact all keys in the middle of the read.
        let applied = member.propose(delete_all()).await.unwrap();
        assert!(matches!(&applied.outcome, Outcome::Delete(delete) if delete.deleted == KEYS));
        compact(&member, member.header().revision).await.unwrap();

        // The open reader keeps the history at its revision readable, so it still gets every key.
        let mut rows_read = slice.rows.len();
        while slice.end.is_none() {
            slice = reader.next().await.unwrap();
            rows_read += slice.rows.len();
        }
        assert_eq!(rows_read as u64, KEYS);
        assert_eq!(slice.end.unwrap().count, KEYS);
        assert_eq!(read_range(&member, KeyRange::all()).await, []);
    });
}

async fn put_keys_concurrently(member: &RunningMember, count: u64) {
    let mut puts = Vec::new();
    for number in 0..count {
        let key = format!("key{number:05}");
        puts.push((spawn_put(member, &key, "value"), key));
    }

    // The member rejects some puts as overload. Retry those when its queue is empty.
    let mut rejected_keys = Vec::new();
    for (task, key) in puts {
        if let Err(error) = task.await {
            assert_eq!(error, Error::TooManyRequests);
            rejected_keys.push(key);
        }
    }
    for key in rejected_keys {
        put(member, &key, "value").await.unwrap();
    }
}

/// The outcome of a transaction holds references into the store's history, not copies of values.
/// While the result `applied` exists, it pins that history, which stays readable after a
/// compaction.
#[test]
fn txn_outcome_stays_readable_after_a_compaction() {
    with_new_member(async |member| {
        put(&member, "a", "before").await.unwrap();
        let read = TxnOp::Range(range_request(KeyRange::all()));
        let write = TxnOp::Put(PutRequest { prev_kv: true, ..put_request("a", "after") });
        let txn = TxnRequest { success: vec![read.clone(), write, read], ..TxnRequest::default() };
        let applied = member.propose(Command::Txn(txn)).await.unwrap();

        put(&member, "a", "later").await.unwrap();
        compact(&member, member.header().revision).await.unwrap();

        let Outcome::Txn(outcome) = &applied.outcome else { panic!("{:?}", applied.outcome) };
        let mut values = Vec::new();
        for part in &outcome.parts {
            values.push(referenced_value(&member, part).await);
        }
        // These are the first read, the previous value of the put, and the second read.
        assert_eq!(values, ["before", "before", "after"]);
    });
}

/// Returns the first value of a range, or the previous value of a put.
async fn referenced_value(member: &RunningMember, part: &OpOutcome) -> String {
    let record = match part {
        OpOutcome::Range { range, .. } => {
            let mut reader = member.range_at(range.clone()).await.unwrap();
            let slice = reader.next().await.unwrap();
            RevRecord::from(slice.rows.iter().next().unwrap())
        }
        OpOutcome::Put(put) => member.record(put.prev.unwrap()).await.unwrap().0,
        part => panic!("unexpected outcome: {part:?}"),
    };
    String::from_utf8_lossy(&record.value).into_owned()
}
