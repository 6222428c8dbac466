//! Watches deliver every event once and in order, however fast their stream is read.
//!
//! A watch that is up to date gets its events from a small window in memory. A watch that is behind
//! reads them from the store's history.
//!
//! An empty store is at revision 1, so the Nth put creates revision N + 1. `synced` returns the
//! revision that a stream has caught up to, or `None` while it is behind. The member's main loop
//! (the engine) shares the test's thread, so `thread::sleep` blocks the member too.

use std::thread;
use std::time::{Duration, Instant};

use async_io::Timer;
use futures_lite::future;
use solder_base::types::{Command, KeyRange, KeyRev, Revision, TxnOp, TxnRequest};
use solder_engine::WatchUpdate;
use solder_event_loop::WatchStream;
use solder_mvcc::watch::{WatchId, WatchRequest};
use tempfile::tempdir;
use test_support::runtime::{spawn, within};

use super::fixture::{compact, options, put, put_request, with_member, with_new_member};
use super::watch_fixture::{
    Event, MESSAGE_TIMEOUT, WATCH_ID, assert_no_message, events_in, events_up_to_revision,
    from_now, from_revision, next_message, revisions, start_watch,
};

#[test]
fn delivers_changes_in_the_watched_range() {
    with_new_member(async |member| {
        let request = WatchRequest { prev_kv: true, ..from_now(KeyRange::prefix(b"a")) };
        let mut stream = start_watch(&member, request);
        assert_eq!(stream.synced(), Some(Revision(1)));

        put(&member, "a", "1").await.unwrap();
        put(&member, "b", "1").await.unwrap();
        put(&member, "a", "2").await.unwrap();
        let events = events_up_to_revision(&mut stream, 4).await;
        assert_eq!(events, [Event::put(2, "a", "1"), Event::put(4, "a", "2")]);

        // The watch is up to date, so the next event arrives in a separate message.
        put(&member, "a", "3").await.unwrap();
        let message = next_message(&mut stream).await;
        assert_eq!(message.watch, WATCH_ID);
        assert_eq!(message.revision, Revision(5));
        let WatchUpdate::Events(events) = &message.payload else { panic!("expected events") };
        assert_eq!(&events[0].prev.as_ref().unwrap().value[..], b"2");
        assert_eq!(stream.synced(), Some(Revision(5)));

        assert!(stream.cancel(WATCH_ID));
        assert!(!stream.cancel(WATCH_ID), "the watch was already cancelled");
    });
}

#[test]
fn a_hundred_watchers_each_get_every_event() {
    with_new_member(async |member| {
        let mut watchers = Vec::new();
        for _ in 0..100 {
            let mut stream = start_watch(&member, from_now(KeyRange::prefix(b"k")));
            watchers.push(spawn(async move { events_up_to_revision(&mut stream, 201).await }));
        }

        let mut expected = Vec::new();
        for number in 0..200 {
            let key = format!("k{}", number % 7);
            let value = number.to_string();
            let revision = put(&member, &key, &value).await.unwrap();
            expected.push(Event::put(revision.0, &key, &value));
        }

        for watcher in watchers {
            assert_eq!(watcher.await, expected);
        }
    });
}

#[test]
fn slow_watcher_misses_nothing_and_does_not_delay_others() {
    with_new_member(async |member| {
        let mut slow = start_watch(&member, from_now(KeyRange::prefix(b"k")));
        let mut fast = start_watch(&member, from_now(KeyRange::prefix(b"k")));
        let fast_watcher = spawn(async move { events_up_to_revision(&mut fast, 301).await });

        // These events do not fit into the window.
        let value = "x".repeat(20_000);
        let mut expected = Vec::new();
        for number in 0..300 {
            let key = format!("k{number:03}");
            put(&member, &key, &value).await.unwrap();
            expected.push(Event::put(number + 2, &key, &value));
        }
        let events = within(MESSAGE_TIMEOUT, "the fast watcher finishes", fast_watcher).await;
        assert_eq!(events.len(), 300);

        // The slow watcher only starts to read now.
        assert_eq!(slow.synced(), None);
        assert!(
            events_up_to_revision(&mut slow, 301).await == expected,
            "the slow watcher's events differ"
        );
        put(&member, "k", "live").await.unwrap();
        assert_eq!(events_in(&next_message(&mut slow).await).len(), 1);
    });
}

#[test]
fn watch_resumes_without_a_gap_after_a_crash() {
    let dir = tempdir().unwrap();
    // When the closure returns, `with_member` drops the member without a shutdown, as in a crash.
    let last_seen = with_member(options(&dir), async |member| {
        let mut stream = start_watch(&member, from_now(KeyRange::all()));
        for number in 0..10 {
            put(&member, "a", &number.to_string()).await.unwrap();
        }
        let events = events_up_to_revision(&mut stream, 5).await;
        events.last().unwrap().rev.main.0
    });

    with_member(options(&dir), async |member| {
        let mut stream = start_watch(&member, from_revision(KeyRange::all(), last_seen + 1));
        put(&member, "a", "after").await.unwrap();

        // The ten puts before the crash created revisions 2 to 11.
        let events = events_up_to_revision(&mut stream, 12).await;
        assert_eq!(revisions(&events), Vec::from_iter(last_seen + 1..=12));
    });
}

#[test]
fn history_is_delivered_in_whole_revisions_unless_compacted() {
    with_new_member(async |member| {
        // Revisions 2 to 4 have 200 KB each, which is too much to share a message.
        let mut txn = TxnRequest::default();
        for number in 0..100 {
            txn.success.push(TxnOp::Put(put_request(&format!("k{number:02}"), &"x".repeat(2000))));
        }
        for _ in 0..3 {
            member.propose(Command::Txn(txn.clone())).await.unwrap();
        }

        let mut stream = start_watch(&member, from_revision(KeyRange::all(), 2));
        for revision in 2..=4 {
            let expected: Vec<_> = (0..100).map(|sub| KeyRev::new(revision, sub)).collect();
            assert_eq!(next_reassembled_message(&mut stream).await, expected);
        }

        // After a compaction, a watch can start at the compacted revision, but not before it.
        compact(&member, Revision(3)).await.unwrap();
        stream.create(WatchId(2), from_revision(KeyRange::all(), 2)).unwrap();
        let message = next_message(&mut stream).await;
        assert_eq!(message.watch, WatchId(2));
        assert!(matches!(message.payload, WatchUpdate::Compacted(Revision(3))));

        stream.create(WatchId(3), from_revision(KeyRange::single(b"k00"), 3)).unwrap();
        // `k00` was written once in revision 3, and once in revision 4.
        assert_eq!(events_up_to_revision(&mut stream, 4).await.len(), 2);
    });
}

/// Reads all fragments of the next message, and returns the revisions of its events.
async fn next_reassembled_message(stream: &mut WatchStream) -> Vec<KeyRev> {
    let mut key_revs = Vec::new();
    loop {
        let message = next_message(stream).await;
        key_revs.extend(events_in(&message).iter().map(|event| event.rev));
        if !matches!(message.payload, WatchUpdate::Fragment(_)) {
            return key_revs;
        }
    }
}

#[test]
fn watch_can_start_at_a_future_revision() {
    with_new_member(async |member| {
        let mut stream = start_watch(&member, from_revision(KeyRange::all(), 4));
        // This second watch must never deliver anything, or its events would appear below.
        stream.create(WatchId(2), from_revision(KeyRange::all(), i64::MAX)).unwrap();
        assert_no_message(&mut stream).await;

        for value in ["1", "2", "3"] {
            put(&member, "a", value).await.unwrap();
        }

        assert_eq!(revisions(&events_up_to_revision(&mut stream, 4).await), [4]);
    });
}

#[test]
fn cancelling_a_read_loses_no_event() {
    with_new_member(async |member| {
        let mut stream = start_watch(&member, from_revision(KeyRange::single(b"a"), 2));
        let writer = spawn(async move {
            for number in 0..300 {
                put(&member, "a", &number.to_string()).await.unwrap();
            }
        });

        // Each read races against a very short timer, which drops the read if it wins.
        let mut received = Vec::new();
        while received.last() != Some(&301) {
            let timer = Timer::after(Duration::from_micros(fastrand::u64(..300)));
            let read = async { stream.next().await.ok() };
            let cancel = async {
                timer.await;
                None
            };
            if let Some(message) = future::or(read, cancel).await {
                received.extend(revisions(&events_in(&message)));
            }
        }
        writer.await;

        assert_eq!(received, Vec::from_iter(2..=301));
    });
}

#[test]
fn idle_watch_gets_a_progress_notification_after_its_interval() {
    const INTERVAL: Duration = Duration::from_millis(150);
    with_new_member(async |member| {
        put(&member, "unwatched", "1").await.unwrap();
        // Block the engine's thread. This time must not count towards the first interval.
        thread::sleep(Duration::from_millis(80));

        let created_at = Instant::now();
        let request =
            WatchRequest { progress_notify: Some(INTERVAL), ..from_now(KeyRange::single(b"a")) };
        let message = next_message(&mut start_watch(&member, request)).await;

        assert!(matches!(message.payload, WatchUpdate::Progress));
        assert_eq!(message.revision, Revision(2));
        assert!(created_at.elapsed() >= INTERVAL);
    });
}

/// The member discards a batch of history that no watcher reads within 100 ms. The time that it
/// took to scan the batch must not count.
#[test]
fn history_is_delivered_even_if_every_scan_is_slow() {
    with_new_member(async |member| {
        put(&member, "a", "1").await.unwrap();

        // Repeat, because the store sometimes responds before the engine is blocked.
        for _ in 0..3 {
            let mut stream = start_watch(&member, from_revision(KeyRange::single(b"a"), 2));
            let block_engine = async {
                for _ in 0..20 {
                    thread::sleep(Duration::from_millis(150));
                    future::yield_now().await;
                }
                panic!("the history was not delivered")
            };

            let message = future::or(next_message(&mut stream), block_engine).await;
            assert_eq!(events_in(&message)[0].key, "a");
        }
    });
}
