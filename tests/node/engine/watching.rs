//! Watches and leases of a member.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::Path;
use std::rc::Rc;
use std::thread;
use std::time::{Duration, Instant};

use async_io::Timer;
use futures_lite::future;
use solder_base::types::{
    Command, Error, KeyRange, KeyRev, LeaseId, Outcome, PutRequest, Revision, TxnOp, TxnRequest,
};
use solder_node::board::Options;
use solder_node::member::{Member, WatchId, WatchMessage, WatchRequest, WatchStream, WatchUpdate};

use super::fixture::{get, introduced, options, put, put_of, with};

fn watch(range: KeyRange, start: i64) -> WatchRequest {
    WatchRequest {
        range,
        start: Revision(start),
        prev_kv: false,
        no_put: false,
        no_delete: false,
        progress_notify: None,
    }
}

/// Fails after a while instead of waiting for ever.
async fn soon<T>(what: &str, work: impl Future<Output = T>) -> T {
    let late = async {
        Timer::after(Duration::from_secs(20)).await;
        panic!("{what} did not come")
    };
    future::or(work, late).await
}

async fn next(stream: &mut WatchStream) -> WatchMessage {
    soon("a message", stream.next()).await.expect("it answers")
}

/// The events of a message: place, key, value.
fn told(message: &WatchMessage) -> Vec<(KeyRev, String, Option<String>)> {
    let (WatchUpdate::Events(events) | WatchUpdate::Fragment(events)) = &message.payload else {
        panic!("{:?} is no event", message.watch)
    };
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let told = events.iter().map(|event| {
        let record = &event.record;
        (record.rev, text(&record.key), (!record.tombstone).then(|| text(&record.value)))
    });
    told.collect()
}

/// Takes messages up to one with this revision.
async fn until(
    stream: &mut WatchStream,
    revision: Revision,
) -> Vec<(KeyRev, String, Option<String>)> {
    let mut all = Vec::new();
    while all.last().is_none_or(|(rev, ..): &(KeyRev, _, _)| rev.main < revision) {
        all.extend(told(&next(stream).await));
    }
    all
}

#[test]
fn changes_are_sent() {
    let dir = tempfile::tempdir().unwrap();
    with(options(dir.path()), |member, _| async move {
        let mut stream = member.watch_stream();
        let request = WatchRequest { prev_kv: true, ..watch(KeyRange::prefix(b"a"), 0) };
        stream.create(WatchId(7), request).expect("no private keys");
        assert_eq!(stream.synced(), Some(Revision(1)));
        put(&member, "a", "1").await.unwrap();
        put(&member, "b", "1").await.unwrap();
        put(&member, "a", "2").await.unwrap();
        let message = next(&mut stream).await;
        assert_eq!(message.watch, WatchId(7));
        let mut all = told(&message);
        if all.len() < 2 {
            all.extend(told(&next(&mut stream).await));
        }
        assert_eq!(
            all,
            [
                (KeyRev::new(2, 0), "a".into(), Some("1".into())),
                (KeyRev::new(4, 0), "a".into(), Some("2".into()))
            ]
        );
        // The watch is live now, so the next event comes by itself, with the previous value.
        put(&member, "a", "3").await.unwrap();
        let message = next(&mut stream).await;
        assert_eq!(message.revision, Revision(5));
        let WatchUpdate::Events(events) = &message.payload else { panic!("no event") };
        assert_eq!(&events[0].prev.as_ref().unwrap().value[..], b"2");
        assert_eq!(stream.synced(), Some(Revision(5)));
        assert!(stream.cancel(WatchId(7)) && !stream.cancel(WatchId(7)));
    });
}

#[test]
fn a_hundred_watchers_share_each_event() {
    let dir = tempfile::tempdir().unwrap();
    with(options(dir.path()), |member, executor| async move {
        let tasks: Vec<_> = (0..100)
            .map(|_| {
                let mut stream = member.watch_stream();
                stream
                    .create(WatchId(0), watch(KeyRange::prefix(b"k"), 0))
                    .expect("no private keys");
                executor.spawn(async move { until(&mut stream, Revision(201)).await })
            })
            .collect();
        let mut expected = Vec::new();
        for number in 0..200 {
            let revision =
                put(&member, &format!("k{}", number % 7), &number.to_string()).await.unwrap();
            let key = format!("k{}", number % 7);
            expected.push((KeyRev { main: revision, sub: 0 }, key, Some(number.to_string())));
        }
        for task in tasks {
            assert_eq!(task.await, expected);
        }
    });
}

/// Long enough that the window cannot hold the event.
const LONG: usize = 20_000;

#[test]
fn a_slow_watcher_misses_nothing_and_delays_no_other() {
    let dir = tempfile::tempdir().unwrap();
    with(options(dir.path()), |member, executor| async move {
        let (mut slow, mut fast) = (member.watch_stream(), member.watch_stream());
        for stream in [&mut slow, &mut fast] {
            stream.create(WatchId(1), watch(KeyRange::prefix(b"k"), 0)).expect("no private keys");
        }
        let fast = executor.spawn(async move { until(&mut fast, Revision(301)).await.len() });
        for number in 0..300 {
            put(&member, &format!("k{number:03}"), &"x".repeat(LONG)).await.unwrap();
        }
        assert_eq!(soon("the fast one", fast).await, 300, "it did not wait");
        assert_eq!(slow.synced(), None);
        let all = until(&mut slow, Revision(301)).await;
        let keys: Vec<_> = all.iter().map(|(rev, key, _)| (rev.main.0, key.clone())).collect();
        let expected: Vec<_> =
            (0..300).map(|number| (number + 2, format!("k{number:03}"))).collect();
        assert_eq!(keys, expected);
        put(&member, "k", "live").await.unwrap();
        assert_eq!(told(&next(&mut slow).await).len(), 1);
    });
}

#[test]
fn watches_go_on_after_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let last = with(options(dir.path()), |member, _| async move {
        let mut stream = member.watch_stream();
        stream.create(WatchId(1), watch(KeyRange::all(), 0)).expect("no private keys");
        for number in 0..10 {
            put(&member, "a", &number.to_string()).await.unwrap();
        }
        until(&mut stream, Revision(5)).await.last().unwrap().0.main
    });
    // A power cut loses no event that was sent.
    with(options(dir.path()), |member, _| async move {
        let mut stream = member.watch_stream();
        stream.create(WatchId(1), watch(KeyRange::all(), last.next().0)).expect("no private keys");
        put(&member, "a", "after").await.unwrap();
        let all = until(&mut stream, Revision(12)).await;
        let revisions: Vec<i64> = all.iter().map(|(rev, ..)| rev.main.0).collect();
        assert_eq!(revisions, (last.next().0..=12).collect::<Vec<_>>());
    });
}

#[test]
fn revisions_come_whole_and_histories_end_where_they_are_compacted() {
    let dir = tempfile::tempdir().unwrap();
    with(options(dir.path()), |member, _| async move {
        let puts = (0..100).map(|number| {
            let value = "x".repeat(2000);
            TxnOp::Put(PutRequest {
                key: format!("k{number:02}").as_str().into(),
                value: value.as_str().into(),
                ..PutRequest::default()
            })
        });
        let txn = TxnRequest { success: puts.collect(), ..TxnRequest::default() };
        for _ in 0..3 {
            member.propose(Command::Txn(txn.clone())).await.unwrap();
        }
        let mut stream = member.watch_stream();
        stream.create(WatchId(1), watch(KeyRange::all(), 2)).expect("no private keys");
        for revision in 2..5 {
            let message = next(&mut stream).await;
            let mut all = told(&message);
            let mut goes_on = matches!(message.payload, WatchUpdate::Fragment(_));
            while goes_on {
                let message = next(&mut stream).await;
                goes_on = matches!(message.payload, WatchUpdate::Fragment(_));
                all.extend(told(&message));
            }
            let whole: Vec<_> = (0..100).map(|sub| KeyRev::new(revision, sub)).collect();
            assert_eq!(
                all.iter().map(|(rev, ..)| *rev).collect::<Vec<_>>(),
                whole,
                "one revision a message: they are large"
            );
        }
        member.compact(Revision(3), false).await.unwrap();
        stream.create(WatchId(2), watch(KeyRange::all(), 2)).expect("no private keys");
        let message = next(&mut stream).await;
        assert!(
            matches!(message.payload, WatchUpdate::Compacted(Revision(3)))
                && message.watch == WatchId(2)
        );
        stream.create(WatchId(3), watch(KeyRange::single(b"k00"), 3)).expect("no private keys");
        assert_eq!(until(&mut stream, Revision(4)).await.len(), 2);
    });
}

/// If a client puts and compacts at once, watchers still get the put.
#[test]
fn an_event_that_is_compacted_at_once_is_still_sent() {
    let dir = tempfile::tempdir().unwrap();
    with(options(dir.path()), |member, _| async move {
        let mut stream = member.watch_stream();
        stream.create(WatchId(1), watch(KeyRange::all(), 0)).expect("no private keys");
        // The watch is live before the first change.
        assert!(future::poll_once(stream.next()).await.is_none());
        put(&member, "a", "0").await.unwrap();
        assert_eq!(told(&next(&mut stream).await).len(), 1);
        assert!(future::poll_once(stream.next()).await.is_none());
        for round in 0..20 {
            let revision = 3 + 2 * round;
            let both = future::zip(
                future::zip(member.propose(put_of("a", "1")), member.propose(put_of("a", "2"))),
                member.compact(Revision(revision + 1), false),
            );
            let ((first, second), compacted) = both.await;
            assert!(first.is_ok() && second.is_ok() && compacted.is_ok());
            let all = until(&mut stream, Revision(revision + 1)).await;
            assert_eq!(all.len(), 2, "{all:?}");
        }
    });
}

/// More events than the store passes on directly arrive at once, with a compaction between them.
#[test]
fn a_burst_of_events_is_sent_from_history() {
    const PUTS: i64 = 20;
    let dir = tempfile::tempdir().unwrap();
    let value = "v".repeat(200 << 10);
    with(options(dir.path()), |member, executor| async move {
        let mut stream = member.watch_stream();
        stream.create(WatchId(1), watch(KeyRange::all(), 0)).expect("no private keys");
        assert!(future::poll_once(stream.next()).await.is_none());
        put(&member, "a", "0").await.unwrap();
        assert_eq!(told(&next(&mut stream).await).len(), 1);
        assert!(future::poll_once(stream.next()).await.is_none());
        let mut tasks = Vec::new();
        for number in 0..PUTS {
            let (member, value) = (member.clone(), value.clone());
            tasks.push(executor.spawn(async move {
                if number == PUTS / 2 {
                    member.compact(Revision(2), false).await.unwrap();
                }
                put(&member, "a", &value).await.unwrap();
            }));
        }
        for task in tasks {
            task.await;
        }
        put(&member, "a", "1").await.unwrap();
        let all = until(&mut stream, Revision(3 + PUTS)).await;
        let revisions: Vec<i64> = all.iter().map(|(rev, ..)| rev.main.0).collect();
        assert_eq!(revisions, (3..=3 + PUTS).collect::<Vec<_>>());
    });
}

/// The same, but everything is compacted before a watcher that was up to date could read it from
/// history.
#[test]
fn live_watchers_do_not_lose_events_to_compactions() {
    const PUTS: i64 = 20;
    let dir = tempfile::tempdir().unwrap();
    let value = "v".repeat(200 << 10);
    with(options(dir.path()), |member, executor| async move {
        let mut stream = member.watch_stream();
        stream
            .create(WatchId(1), WatchRequest { prev_kv: true, ..watch(KeyRange::all(), 0) })
            .expect("no private keys");
        assert!(future::poll_once(stream.next()).await.is_none());
        put(&member, "a", "0").await.unwrap();
        assert_eq!(told(&next(&mut stream).await).len(), 1);
        assert!(future::poll_once(stream.next()).await.is_none());
        let mut tasks = Vec::new();
        for _ in 0..PUTS {
            let (member, value) = (member.clone(), value.clone());
            tasks.push(executor.spawn(async move {
                put(&member, "a", &value).await.unwrap();
            }));
        }
        let compacts = member.clone();
        tasks.push(executor.spawn(async move {
            compacts.compact(Revision(2 + PUTS), false).await.unwrap();
        }));
        for task in tasks {
            task.await;
        }
        // A watch that is created now is too late.
        let mut late = member.watch_stream();
        late.create(WatchId(1), watch(KeyRange::all(), 3)).expect("no private keys");
        assert!(matches!(next(&mut late).await.payload, WatchUpdate::Compacted(Revision(22))));
        put(&member, "a", "1").await.unwrap();
        let all = until(&mut stream, Revision(3 + PUTS)).await;
        let revisions: Vec<i64> = all.iter().map(|(rev, ..)| rev.main.0).collect();
        assert_eq!(revisions, (3..=3 + PUTS).collect::<Vec<_>>());
    });
}

#[test]
fn a_watch_may_begin_in_the_future() {
    let dir = tempfile::tempdir().unwrap();
    with(options(dir.path()), |member, _| async move {
        let mut stream = member.watch_stream();
        stream.create(WatchId(1), watch(KeyRange::all(), 4)).expect("no private keys");
        stream.create(WatchId(2), watch(KeyRange::all(), i64::MAX)).expect("no private keys");
        assert!(future::poll_once(stream.next()).await.is_none());
        for value in ["1", "2", "3"] {
            put(&member, "a", value).await.unwrap();
        }
        let all = until(&mut stream, Revision(4)).await;
        assert_eq!(all.iter().map(|(rev, ..)| rev.main.0).collect::<Vec<_>>(), [4]);
    });
}

#[test]
fn dropping_a_future_loses_no_event() {
    let dir = tempfile::tempdir().unwrap();
    with(options(dir.path()), |member, executor| async move {
        let writer = member.clone();
        let writes = executor.spawn(async move {
            for number in 0..300 {
                put(&writer, "a", &number.to_string()).await.unwrap();
            }
        });
        let mut stream = member.watch_stream();
        stream.create(WatchId(1), watch(KeyRange::single(b"a"), 2)).expect("no private keys");
        let mut revisions = Vec::new();
        while revisions.last() != Some(&301) {
            let patience = Timer::after(Duration::from_micros(fastrand::u64(..300)));
            let waited = future::or(async { stream.next().await.ok() }, async {
                patience.await;
                None
            });
            if let Some(message) = waited.await {
                revisions.extend(told(&message).iter().map(|(rev, ..)| rev.main.0));
            }
        }
        writes.await;
        assert_eq!(revisions, (2..=301).collect::<Vec<_>>());
    });
}

#[test]
fn progress_is_sent_when_there_are_no_events() {
    let dir = tempfile::tempdir().unwrap();
    with(options(dir.path()), |member, _| async move {
        put(&member, "b", "1").await.unwrap();
        // Time in which the engine did not run must not count towards the first interval.
        thread::sleep(Duration::from_millis(80));
        let started = Instant::now();
        let mut stream = member.watch_stream();
        let progress_notify = Some(Duration::from_millis(150));
        stream
            .create(
                WatchId(1),
                WatchRequest { progress_notify, ..watch(KeyRange::single(b"a"), 0) },
            )
            .expect("no private keys");
        let message = next(&mut stream).await;
        assert!(
            matches!(message.payload, WatchUpdate::Progress) && message.revision == Revision(2)
        );
        assert!(started.elapsed() >= Duration::from_millis(150));
    });
}

/// The hub discards history that no watcher reads within 100 ms. The time that the scan took must
/// not count.
#[test]
fn history_is_delivered_even_if_every_scan_is_slow() {
    let dir = tempfile::tempdir().unwrap();
    with(options(dir.path()), |member, _| async move {
        put(&member, "a", "1").await.unwrap();
        // Several rounds, because the store can sometimes answer before the engine is delayed.
        for _ in 0..3 {
            let mut stream = member.watch_stream();
            stream.create(WatchId(1), watch(KeyRange::single(b"a"), 2)).expect("no private keys");
            let delay_engine = async {
                for _ in 0..20 {
                    thread::sleep(Duration::from_millis(150));
                    future::yield_now().await;
                }
                panic!("the history was not delivered")
            };
            assert_eq!(told(&future::or(next(&mut stream), delay_engine).await)[0].1, "a");
        }
    });
}

async fn grant(member: &Member, ttl_s: i64) -> LeaseId {
    let (id, granted) = member.leases().grant(LeaseId::NONE, ttl_s).await.unwrap();
    assert!(id.0 > 0 && granted == ttl_s.max(1));
    id
}

async fn put_with(member: &Member, key: &str, lease: LeaseId) {
    let put = PutRequest { key: key.into(), value: "v".into(), lease, ..PutRequest::default() };
    member.propose(Command::Put(put)).await.unwrap();
}

/// The shortest lease has one second here: one and a half election timeouts, rounded up.
fn quick(dir: &Path) -> Options {
    let mut options = options(dir);
    options.timing.election = Duration::from_millis(500);
    options
}

#[test]
fn an_expired_lease_deletes_its_keys() {
    let dir = tempfile::tempdir().unwrap();
    with(quick(dir.path()), |member, _| async move {
        let mut stream = member.watch_stream();
        stream.create(WatchId(1), watch(KeyRange::all(), 0)).expect("no private keys");

        // A TTL of 0 is raised to the minimum, which a slow disk would use up during the puts.
        grant(&member, 0).await;

        // The TTL starts before the grant returns.
        let requested_at = Instant::now();
        let lease = grant(&member, 5).await;
        put_with(&member, "b", lease).await;
        put_with(&member, "a", lease).await;
        let time = member.leases().time_to_live(lease, true).await.unwrap().unwrap();
        let elapsed_s = requested_at.elapsed().as_secs() as i64;
        assert!((4 - elapsed_s..=4).contains(&time.ttl_s), "{} s are left", time.ttl_s);
        assert_eq!((time.granted_ttl_s, time.keys), (5, vec!["a".into(), "b".into()]));
        let all = until(&mut stream, Revision(4)).await;
        let took = requested_at.elapsed();
        assert!(all.ends_with(&[
            (KeyRev::new(4, 0), "a".into(), None),
            (KeyRev::new(4, 1), "b".into(), None)
        ]));
        assert!(took >= Duration::from_secs(5), "too early: {took:?}");
        assert!(member.leases().time_to_live(lease, false).await.unwrap().is_none());
        assert_eq!(member.leases().keep_alive(lease).await, Ok(None));
        assert_eq!(member.leases().revoke(lease).await, Err(Error::LeaseNotFound));
    });
}

#[test]
fn a_renewed_lease_stays_and_writes_nothing() {
    let dir = tempfile::tempdir().unwrap();
    with(quick(dir.path()), |member, _| async move {
        introduced(&member).await;
        let long = grant(&member, 1000).await;
        let short = grant(&member, 4).await;
        put_with(&member, "a", short).await;
        let before = member.health().metrics().proposals_committed;
        for _ in 0..24 {
            Timer::after(Duration::from_millis(250)).await;
            assert_eq!(member.leases().keep_alive(short).await, Ok(Some(4)));
            assert_eq!(member.leases().keep_alive(long).await, Ok(Some(1000)));
        }
        assert_eq!(member.health().metrics().proposals_committed, before);
        assert_eq!(member.leases().list().await, Ok(vec![short, long]));
        assert_eq!(get(&member, "a").await.as_deref(), Some("v"));
        member.leases().revoke(short).await.unwrap();
        assert_eq!(member.leases().list().await, Ok(vec![long]));
        assert_eq!(get(&member, "a").await, None);
    });
}

#[test]
fn after_a_restart_leases_have_their_recorded_time() {
    let dir = tempfile::tempdir().unwrap();
    let options = |dir: &Path| {
        let mut options = quick(dir);
        options.limits.lease.checkpoint_interval = Duration::from_secs(5);
        options.limits.lease.checkpoint_window = Duration::ZERO;
        options
    };
    let (short, long, renewed) = with(options(dir.path()), |member, _| async move {
        let (long, renewed) = (grant(&member, 100).await, grant(&member, 100).await);
        // The short lease comes last, so that the syncs of the other grants do not use up its TTL.
        let short = grant(&member, 5).await;
        let granted_at = Instant::now();
        for second in 1..=5 {
            Timer::at(granted_at + Duration::from_secs(second)).await;
            assert_eq!(member.leases().keep_alive(short).await, Ok(Some(5)));
        }

        // This is halfway between the first and the second checkpoint.
        Timer::at(granted_at + Duration::from_millis(7500)).await;
        let before = member.health().metrics().proposals_committed;
        assert_eq!(member.leases().keep_alive(renewed).await, Ok(Some(100)));
        assert_eq!(
            member.health().metrics().proposals_committed,
            before + 1,
            "it had been recorded: back to the full TTL"
        );
        (short, long, renewed)
    });
    // Time without power does not count.
    std::thread::sleep(Duration::from_millis(1000));
    with(options(dir.path()), |member, _| async move {
        let mut left = BTreeMap::new();
        for lease in [short, long, renewed] {
            let time = member
                .leases()
                .time_to_live(lease, false)
                .await
                .unwrap()
                .expect("it has not run out");
            left.insert(lease, time.ttl_s);
        }
        assert!((3..=5).contains(&left[&short]), "counted anew: {left:?}");
        assert!(
            (92..=95).contains(&left[&long]),
            "five seconds had gone by when it was recorded: {left:?}"
        );
        assert!((97..=100).contains(&left[&renewed]), "{left:?}");
        soon("the end of the short one", async {
            while member.leases().time_to_live(short, false).await.unwrap().is_some() {
                Timer::after(Duration::from_millis(50)).await;
            }
        })
        .await;
    });
}

#[test]
fn a_lease_id_can_be_granted_once() {
    let dir = tempfile::tempdir().unwrap();
    with(options(dir.path()), |member, _| async move {
        assert_eq!(member.leases().grant(LeaseId(-5), 60).await, Ok((LeaseId(-5), 60)));
        assert_eq!(member.leases().grant(LeaseId(-5), 60).await, Err(Error::LeaseExists));
        assert_eq!(
            member.leases().grant(LeaseId(6), 9_000_000_001).await,
            Err(Error::LeaseTtlTooLarge)
        );
        assert_eq!(
            member.leases().grant(LeaseId(7), 9_000_000_000).await,
            Ok((LeaseId(7), 9_000_000_000))
        );
        // The shortest lease comes last, so that it cannot expire during another sync.
        assert_eq!(member.leases().grant(LeaseId(6), -1).await, Ok((LeaseId(6), 2)));
        assert_eq!(member.leases().list().await, Ok(vec![LeaseId(6), LeaseId(-5), LeaseId(7)]));
        let revoked =
            member.propose(Command::LeaseRevoke { id: LeaseId(-5), only_in: None }).await.unwrap();
        assert!(matches!(revoked.outcome, Outcome::LeaseRevoked { revision: Revision(1) }));
    });
}

#[test]
fn a_thousand_leases_expire() {
    let dir = tempfile::tempdir().unwrap();
    with(quick(dir.path()), |member, executor| async move {
        let granted = Rc::new(RefCell::new(0));
        let tasks: Vec<_> = (0..1000)
            .map(|_| {
                let (member, granted) = (member.clone(), granted.clone());
                executor.spawn(async move {
                    grant(&member, 1).await;
                    *granted.borrow_mut() += 1;
                })
            })
            .collect();
        for task in tasks {
            task.await;
        }
        assert_eq!(*granted.borrow(), 1000);
        soon("the end of all leases", async {
            while !member.leases().list().await.unwrap().is_empty() {
                Timer::after(Duration::from_millis(20)).await;
            }
        })
        .await;
    });
}
