//! Measures how long a cluster is unable to accept writes.
//!
//! The fault tests kill or partition the members of a real cluster, and time the outage in one of
//! two ways. `wait_for_write` starts after a fault, and times the recovery. `measure_downtime`
//! writes throughout a scenario, and finds the longest interruption.

use std::net::SocketAddr;
use std::sync::Mutex;
use std::thread;
use std::time::{Duration, Instant};

use test_support::wait::TIMEOUT;
use test_support::{Client, Cluster, StopFlag};

use super::starting_at;
use crate::cluster::storage::history::failover::FailoverClient;

const WRITERS: usize = 4;

/// A busy machine delays writes even without a fault. So a measurement is reduced by this many
/// typical intervals between writes. The factor is a margin, not a product limit: if writes are 5
/// ms apart, it forgives 100 ms, and it forgives more on a slower machine.
pub(super) const NOISE_FACTOR: u32 = 20;

/// Tries a write at each address in turn until one succeeds. Returns the elapsed time.
///
/// This does not use `wait::until_ok`, whose growing pauses would distort the measurement.
#[track_caller]
pub(super) fn wait_for_write(addresses: &[SocketAddr]) -> Duration {
    let start = Instant::now();
    // A short timeout quickly skips a member that has no leader. It doubles after each pass,
    // because a busy machine may need longer for a write. The cap is the last doubling below
    // `TIMEOUT`, which is 60 s.
    let mut timeout = Duration::from_millis(500);
    loop {
        for &address in addresses {
            let Err(error) = Client::new(address).with_timeout(timeout).put(b"alive", b"") else {
                return start.elapsed();
            };
            assert!(start.elapsed() <= TIMEOUT, "no write succeeded in {TIMEOUT:?}: {error:?}");
            thread::sleep(Duration::from_millis(5));
        }
        timeout = (2 * timeout).min(Duration::from_secs(32));
    }
}

/// Runs `scenario` while several clients write continuously. Returns the longest time without an
/// acknowledged write, minus an allowance for noise.
pub(super) fn measure_downtime(
    cluster: &mut Cluster,
    scenario: impl FnOnce(&mut Cluster),
) -> Duration {
    let addresses = cluster.addresses();
    // The start and the end count as acknowledgements, so that an outage at either end is a gap.
    let ack_times = Mutex::new(vec![Instant::now()]);

    let stop = StopFlag::default();
    thread::scope(|scope| {
        let _stop_writers = stop.set_on_drop();
        for writer in 0..WRITERS {
            let (addresses, ack_times, stop) = (&addresses, &ack_times, &stop);
            scope.spawn(move || write_continuously(writer, addresses, ack_times, stop));
        }
        scenario(cluster);
    });

    let mut ack_times = ack_times.into_inner().unwrap();
    ack_times.push(Instant::now());
    let gaps: Vec<Duration> = ack_times.windows(2).map(|pair| pair[1] - pair[0]).collect();
    let longest = *gaps.iter().max().unwrap();
    // The gaps are between the acknowledgements of all writers together, so the median shows the
    // machine's pace, not one write's latency. An outage is a single gap, and hardly moves it.
    longest.saturating_sub(NOISE_FACTOR * median(gaps))
}

/// Records the time of each acknowledged put. Each writer starts at a different member, and moves
/// to the next after an error or 5 s without a response.
fn write_continuously(
    writer: usize,
    addresses: &[SocketAddr],
    ack_times: &Mutex<Vec<Instant>>,
    stop: &StopFlag,
) {
    let key = format!("downtime/{writer}");
    let timeout = Duration::from_secs(5);
    let mut client = FailoverClient::new(&starting_at(addresses, writer), timeout);
    // The pause avoids a busy loop, after a success as well as after a failure.
    let pause = Duration::from_millis(1);

    while !stop.is_set() {
        if client.current().put(key.as_bytes(), b"").is_ok() {
            ack_times.lock().unwrap().push(Instant::now());
            thread::sleep(pause);
        } else {
            client.fail_over(pause);
        }
    }
}

pub(super) fn median(mut durations: Vec<Duration>) -> Duration {
    durations.sort_unstable();
    durations[durations.len() / 2]
}
