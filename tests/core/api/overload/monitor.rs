//! Measures a server's memory, and the latency of a normal client, while a test overloads it.

use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use test_support::program::{is_emulated, is_etcd};
use test_support::usage::Usage;
use test_support::{Client, Server, StopFlag};

/// This is not a performance target. It only shows that the client is served at all, however busy
/// the machine is.
const P99_LATENCY_MAX: Duration = Duration::from_secs(20);

/// Two background threads: one samples the server's memory, and one writes and reads a key.
///
/// The memory is the process's anonymous memory (`RssAnon`), which the kernel cannot reclaim.
pub(super) struct Monitor {
    should_stop: Arc<StopFlag>,
    /// Returns one latency for each pair of requests.
    client_thread: JoinHandle<Vec<Duration>>,
    /// Returns the peak memory in bytes.
    memory_thread: JoinHandle<u64>,
    /// The memory before the load. It is only printed.
    initial_bytes: u64,
}

impl Monitor {
    pub(super) fn start(server: &Server) -> Monitor {
        let should_stop = Arc::new(StopFlag::default());
        let usage = server.usage();
        let initial_bytes = usage.anonymous_bytes().unwrap();

        let client = server.client();
        let stop = should_stop.clone();
        let client_thread = thread::spawn(move || measure_latencies(client, &stop));

        let stop = should_stop.clone();
        let memory_thread = thread::spawn(move || measure_peak_memory(&usage, &stop));

        Monitor { should_stop, client_thread, memory_thread, initial_bytes }
    }

    /// Stops measuring, and checks the memory and the latency. Returns the peak memory in bytes.
    pub(super) fn assert_memory_and_latency(self, workload: &str, limit_bytes: u64) -> u64 {
        self.should_stop.set();
        let peak_bytes = self.memory_thread.join().expect("the server has exited");
        let mut latencies = self.client_thread.join().expect("the normal client has failed");

        latencies.sort();
        let count = latencies.len();
        let p99 = latencies[count * 99 / 100];
        println!(
            "{workload}: memory {} KB before, {} KB at most, limit {} KB; \
             {} requests of a normal client: p50 {:?}, p99 {p99:?}, max {:?}",
            self.initial_bytes / 1024,
            peak_bytes / 1024,
            limit_bytes / 1024,
            2 * count,
            latencies[count / 2],
            latencies[count - 1],
        );

        if limits_apply() {
            assert!(peak_bytes <= limit_bytes, "{workload}: {peak_bytes} > {limit_bytes} bytes");
            assert!(p99 <= P99_LATENCY_MAX, "{workload}: the p99 latency is {p99:?}");
        }
        peak_bytes
    }
}

/// The limits do not apply to etcd, or under an emulator, whose memory and speed would be measured.
fn limits_apply() -> bool {
    !is_etcd() && !is_emulated()
}

/// Repeats a put and a get, at least once. Returns the average latency of each such pair.
fn measure_latencies(mut client: Client, should_stop: &StopFlag) -> Vec<Duration> {
    let mut latencies = Vec::new();
    while latencies.is_empty() || !should_stop.is_set() {
        let value = latencies.len().to_string().into_bytes();

        let start = Instant::now();
        client.put(b"monitor", &value).unwrap();
        assert_eq!(client.get(b"monitor").unwrap().kvs[0].value, value);
        latencies.push(start.elapsed() / 2);

        thread::sleep(Duration::from_millis(10));
    }
    latencies
}

fn measure_peak_memory(usage: &Usage, should_stop: &StopFlag) -> u64 {
    let mut peak_bytes = 0;
    while !should_stop.is_set() {
        peak_bytes = peak_bytes.max(usage.anonymous_bytes().expect("the server has exited"));
        thread::sleep(Duration::from_millis(5));
    }
    peak_bytes
}
