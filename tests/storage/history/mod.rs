//! Checks that clients of the running binary see a consistent history, although it is killed again
//! and again.
//!
//! ```text
//!   6 clients: put, delete, get, get in the past, compare-and-put, compact  --> History --+
//!   kill -9, restart                                                                     +--> linearizable::judge
//!   a watch from the first revision on                                     --> Truth ----+
//! ```
//!
//! The judge is the simulator's. A call without an answer may have taken effect, once, at any later
//! time. `ROUNDS=50` is for the long run, and `SEED=..` repeats the clients' calls (not their
//! results).

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use solder_base::types::{KeyRev, Revision};
use tempfile::TempDir;
use test_support::checkers::linearizable::judge;
use test_support::checkers::truth::{EMPTY, Event, Truth};
use test_support::random::{env_number, seed};
use test_support::server::Server;
use test_support::watch::{Change, ResumingWatch};

use super::history::clerk::{Book, Clerk, KEYS};

pub(crate) mod clerk;

const CLIENTS: u64 = 6;

/// The prefix of all keys.
const PREFIX: &[u8] = b"h/";

#[test]
fn clients_see_a_consistent_history() {
    let (rounds, seed) = (env_number("ROUNDS").unwrap_or(5_u64), seed());
    println!("SEED={seed}");
    let home = TempDir::new().expect("a temporary directory");
    let mut server = Server::in_dir(home.path());
    server.start();
    let address = server.address();
    let first = EMPTY.next().0;
    let mut watch = ResumingWatch::new(address, PREFIX, first);
    let (book, stop) = (Mutex::new(Book::default()), AtomicBool::new(false));
    thread::scope(|scope| {
        let (watch, book, stop) = (&watch, &book, &stop);
        for client in 0..CLIENTS {
            scope.spawn(move || {
                let mut clerk = Clerk::new(client, &[address], seed);
                while !stop.load(Ordering::Relaxed) {
                    clerk.call(book, watch.last_revision());
                }
            });
        }
        let mut rng = fastrand::Rng::with_seed(seed);
        for _ in 0..rounds {
            thread::sleep(Duration::from_millis(rng.u64(100..1000)));
            server.kill();
            thread::sleep(Duration::from_millis(rng.u64(0..200)));
            server.start();
        }
        thread::sleep(Duration::from_millis(300));
        stop.store(true, Ordering::Relaxed);
    });
    Clerk::new(CLIENTS, &[address], seed).look_at_all(&book);

    let last = server.client().get(KEYS[0]).expect("it serves").revision;
    let history = book.into_inner().expect("no thread panicked").history;
    let truth = truth(&watch.wait_for_revision(last));
    assert_eq!(truth.last(), Revision(last), "the watch ends elsewhere than the store");
    let answered = history.calls().iter().filter(|call| call.answered.is_some()).count();
    println!(
        "{} calls, {} without an answer, {last} revisions, watch resumed {} times",
        history.calls().len(),
        history.calls().len() - answered,
        watch.connection_count() - 1
    );
    judge(&history, Some(&truth)).unwrap_or_else(|why| panic!("SEED={seed}: {why}"));
}

/// The events of a watch, if they are possible.
fn truth(changes: &[Change]) -> Truth {
    let event = |change: &Change| Event {
        at: KeyRev::new(change.revision, 0),
        key: change.key.as_slice().into(),
        value: change.value.as_ref().map(|value| value.as_slice().into()),
    };
    let events: Vec<Event> = changes.iter().map(event).collect();
    let mut truth = Truth::default();
    truth.learn(&events).unwrap_or_else(|why| panic!("the watch: {why}"));
    truth
}
