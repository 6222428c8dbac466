//! A watch that is up to date loses no events to a concurrent compaction.
//!
//! A compaction deletes the history before a revision. The tests compact events that an existing
//! watch has not read yet. Each test runs a new single-member cluster, whose first put creates
//! revision 2.
//!
//! The store *pins* history to make this work. Before it applies a compaction, it marks all
//! readable history as still needed. It releases that history when the watches report that they are
//! past it. Only watches that were up to date may read pinned history.

use futures_lite::future::zip;
use solder_base::types::{KeyRange, Revision};
use solder_engine::WatchUpdate;
use solder_event_loop::WatchStream;
use solder_member::RunningMember;
use solder_mvcc::watch::WatchRequest;
use test_support::runtime::spawn;

use super::fixture::{compact, put, spawn_put, with_new_member};
use super::watch_fixture::{
    assert_no_message, events_in, events_up_to_revision, from_now, from_revision, next_message,
    revisions, start_watch,
};

/// The store passes at most about 1 MiB of events to the watches at a time, and they buffer about
/// as much. A burst has 4 MB, so a watch that reads only afterwards has to use history. Larger
/// values would be bulk writes, which a compaction can overtake.
const BURST_PUTS: i64 = 200;
const BURST_VALUE_BYTES: usize = 20 << 10;

/// The last revision of a burst that follows [`start_up_to_date_watch`].
const BURST_END: i64 = 2 + BURST_PUTS;

/// Starts a watch, writes revision 2, and reads its event.
async fn start_up_to_date_watch(member: &RunningMember, request: WatchRequest) -> WatchStream {
    let mut stream = start_watch(member, request);
    assert_no_message(&mut stream).await;

    put(member, "a", "0").await.unwrap();
    assert_eq!(events_in(&next_message(&mut stream).await).len(), 1);
    assert_no_message(&mut stream).await;
    stream
}

/// Writes one more revision, and checks that the watch delivers the burst and that revision.
async fn assert_burst_is_delivered(member: &RunningMember, stream: &mut WatchStream) {
    put(member, "a", "1").await.unwrap();
    let events = events_up_to_revision(stream, BURST_END + 1).await;
    assert_eq!(revisions(&events), Vec::from_iter(3..=BURST_END + 1));
}

#[test]
fn delivers_events_that_are_compacted_immediately() {
    with_new_member(async |member| {
        let mut stream = start_up_to_date_watch(&member, from_now(KeyRange::all())).await;

        for _ in 0..20 {
            // Propose two puts and their compaction together. `zip` polls its futures in order, so
            // the compaction follows the puts, and can name a revision that does not exist yet. It
            // removes the first put's event from history.
            let second_revision = member.header().revision.0 + 2;
            let puts = zip(put(&member, "a", "1"), put(&member, "a", "2"));
            let compaction = compact(&member, Revision(second_revision));
            let ((first, second), compacted) = zip(puts, compaction).await;
            first.unwrap();
            second.unwrap();
            compacted.unwrap();

            let events = events_up_to_revision(&mut stream, second_revision).await;
            assert_eq!(events.len(), 2, "{events:?}");
        }
    });
}

#[test]
fn delivers_a_burst_with_a_compaction_in_the_middle() {
    with_new_member(async |member| {
        let mut stream = start_up_to_date_watch(&member, from_now(KeyRange::all())).await;

        let mut writers = Vec::new();
        for number in 0..BURST_PUTS {
            let member = member.clone();
            writers.push(spawn(async move {
                if number == BURST_PUTS / 2 {
                    // This removes none of the burst. But every compaction makes the store collect
                    // the events so far, so it splits the collection of the burst.
                    compact(&member, Revision(2)).await.unwrap();
                }
                put(&member, "a", &"v".repeat(BURST_VALUE_BYTES)).await.unwrap();
            }));
        }
        for writer in writers {
            writer.await;
        }

        assert_burst_is_delivered(&member, &mut stream).await;
    });
}

#[test]
fn delivers_a_burst_that_is_compacted_before_it_is_read() {
    with_new_member(async |member| {
        let request = WatchRequest { prev_kv: true, ..from_now(KeyRange::all()) };
        let mut stream = start_up_to_date_watch(&member, request).await;

        let mut puts = Vec::new();
        for _ in 0..BURST_PUTS {
            puts.push(spawn_put(&member, "a", &"v".repeat(BURST_VALUE_BYTES)));
        }
        let compactor = member.clone();
        let compaction = spawn(async move { compact(&compactor, Revision(BURST_END)).await });
        for task in puts {
            task.await.unwrap();
        }
        compaction.await.unwrap();

        // A new watch cannot read the burst any more, but the existing watch can.
        let mut new_stream = start_watch(&member, from_revision(KeyRange::all(), 3));
        let message = next_message(&mut new_stream).await;
        assert!(matches!(message.payload, WatchUpdate::Compacted(Revision(BURST_END))));
        assert_burst_is_delivered(&member, &mut stream).await;
    });
}
