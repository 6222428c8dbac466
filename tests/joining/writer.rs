//! A client that writes all the time to any board that accepts it, and measures the longest pause.

use std::net::SocketAddr;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use test_support::client::Client;

use super::judge::Book;
use super::site::Site;

/// After this time without an answer, the client tries another board.
const HASTE: Duration = Duration::from_secs(1);

/// Makes a board serve clients on all its addresses, so that other machines can reach it.
pub(crate) const FOR_ALL: &str = "--listen-client-urls=http://0.0.0.0:2379";

#[derive(Default)]
struct Record {
    book: Book,
    answered: Vec<Instant>,
}

/// Stops the client even if the test panics.
struct Ending<'a>(&'a AtomicBool);

impl Drop for Ending<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// How long no write was acknowledged, at most and usually.
#[derive(Debug)]
pub(crate) struct Pause {
    longest: Duration,
    usual: Duration,
}

impl Pause {
    /// Other programs may make all writes slow. What counts is how much the longest pause adds to
    /// that.
    pub(crate) fn is_within(&self, most: Duration) -> bool {
        self.longest < most + 20 * self.usual
    }
}

/// Runs `happenings` while a client writes to these boards. Gives the acknowledged writes, and the
/// pauses between them.
pub(crate) fn meanwhile(
    site: &mut Site,
    who: &[usize],
    happenings: impl FnOnce(&mut Site),
) -> (Book, Pause) {
    let addresses: Vec<SocketAddr> =
        who.iter().map(|place| site.net().address(*place, 2379)).collect();
    let (stop, record) = (AtomicBool::new(false), Mutex::new(Record::default()));
    thread::scope(|scope| {
        let _ending = Ending(&stop);
        scope.spawn(|| write(&addresses, &stop, &record));
        happenings(site);
    });
    let Record { book, mut answered } = record.into_inner().expect("no thread panicked");
    answered.push(Instant::now());
    let mut pauses: Vec<Duration> = answered.windows(2).map(|pair| pair[1] - pair[0]).collect();
    pauses.sort_unstable();
    let longest = *pauses.last().expect("something was acknowledged");
    (book, Pause { longest, usual: pauses[pauses.len() / 2] })
}

fn write(addresses: &[SocketAddr], stop: &AtomicBool, record: &Mutex<Record>) {
    let mut number = 0;
    for address in addresses.iter().cycle() {
        let mut client = Client::new(*address).with_timeout(HASTE);
        loop {
            if stop.load(Ordering::Relaxed) {
                return;
            }
            number += 1;
            let (key, value) = (format!("book/{number:06}"), number.to_string());
            if client.put(key.as_bytes(), value.as_bytes()).is_err() {
                break;
            }
            let mut record = record.lock().expect("no thread panics with the lock");
            record.book.insert(key, value);
            record.answered.push(Instant::now());
            drop(record);
            thread::sleep(Duration::from_millis(5));
        }
        thread::sleep(Duration::from_millis(5));
    }
}
