//! Writers that note the times of their answers, to find the longest time without an acknowledged
//! write.

use std::net::SocketAddr;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use test_support::client::Client;
use test_support::cluster::Cluster;

use super::story::Ending;

const WRITERS: usize = 4;

/// Clients write meanwhile, and change to another member when one fails. Returns the longest time
/// between two acknowledgements, less what other programs on this machine make of it: 20 times the
/// usual one.
pub(crate) fn longest_pause(
    cluster: &mut Cluster,
    happenings: impl FnOnce(&mut Cluster),
) -> Duration {
    let (stop, answered) = (AtomicBool::new(false), Mutex::new(vec![Instant::now()]));
    let addresses = cluster.addresses();
    thread::scope(|scope| {
        let _ending = Ending(&stop);
        for number in 0..WRITERS {
            let (addresses, stop, answered) = (&addresses, &stop, &answered);
            scope.spawn(move || write(addresses, number, stop, answered));
        }
        happenings(cluster);
    });
    let mut answered = answered.into_inner().expect("no thread panicked");
    answered.push(Instant::now());
    let mut pauses: Vec<Duration> = answered.windows(2).map(|pair| pair[1] - pair[0]).collect();
    pauses.sort_unstable();
    let (usual, longest) = (pauses[pauses.len() / 2], pauses.last().expect("two moments at least"));
    longest.saturating_sub(20 * usual)
}

fn write(
    addresses: &[SocketAddr],
    number: usize,
    stop: &AtomicBool,
    answered: &Mutex<Vec<Instant>>,
) {
    let key = format!("pause/{number}");
    for address in addresses.iter().cycle().skip(number) {
        let mut client = Client::new(*address).with_timeout(Duration::from_secs(5));
        while client.put(key.as_bytes(), b"").is_ok() {
            answered.lock().expect("no thread panics with the lock").push(Instant::now());
            thread::sleep(Duration::from_millis(1));
            if stop.load(Ordering::Relaxed) {
                return;
            }
        }
        if stop.load(Ordering::Relaxed) {
            return;
        }
        thread::sleep(Duration::from_millis(1));
    }
}

pub(crate) fn median(mut all: Vec<Duration>) -> Duration {
    all.sort_unstable();
    all[all.len() / 2]
}
