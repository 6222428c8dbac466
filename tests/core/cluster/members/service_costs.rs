//! A benchmark of a board that serves DNS for 100 boards with ten services each. It prints figures
//! and checks that every query is answered. To run it at full length:
//!
//! ```text
//! cargo build --release
//! SOLDER_UNDER_TEST=target/release-lto/solder cargo test --test integration what_services_cost -- --ignored --nocapture
//! ```
//!
//! Only one server runs. The other boards exist only as keys `services/SERVICE/BOARD`, each of
//! which describes one instance of a service. The server caches those keys, and serves their
//! addresses as `SERVICE.solder.internal`. The figures are the DNS latency, the cache's memory, and
//! how much DNS load slows down puts.

use std::net::{SocketAddr, UdpSocket};
use std::thread;
use std::time::{Duration, Instant};

use domain::base::{Message, MessageBuilder, Name, Rtype};
use serde_json::json;
use test_support::http::{Connection, RESPONSE_TIMEOUT, Request};
use test_support::program::is_benchmark;
use test_support::server::{Server, free_address};

const BOARDS: usize = 100;
const SERVICES: usize = 10;
const LATENCY_SAMPLES: usize = 20_000;

/// Each round counts puts for this long without DNS load, and then for this long with it.
fn round_duration() -> Duration {
    if is_benchmark() { Duration::from_secs(5) } else { Duration::from_millis(500) }
}

const ROUNDS: usize = 5;

/// The DNS load is 1000 queries per second.
const QUERY_INTERVAL: Duration = Duration::from_millis(1);

/// Queries the addresses of each service in turn.
struct DnsClient {
    socket: UdpSocket,
    queries: Vec<Vec<u8>>,
    sent: usize,
}

impl DnsClient {
    fn connect(server: SocketAddr) -> DnsClient {
        let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
        socket.set_read_timeout(Some(RESPONSE_TIMEOUT)).unwrap();
        socket.connect(server).unwrap();
        DnsClient { socket, queries: (0..SERVICES).map(encode_query).collect(), sent: 0 }
    }

    /// Sends the next query, and returns its latency.
    fn query(&mut self) -> Duration {
        let start = Instant::now();
        self.socket.send(&self.queries[self.sent % SERVICES]).unwrap();
        let mut buffer = [0; 1500];
        let length = self.socket.recv(&mut buffer).unwrap();
        let latency = start.elapsed();

        let response = Message::from_slice(&buffer[..length]).unwrap();
        assert!(response.no_error(), "{:?}", response.header().rcode());
        self.sent += 1;
        latency
    }

    /// Sends queries at a fixed rate for one round.
    fn generate_load(&mut self) {
        let start = Instant::now();
        let mut next_query_at = start;
        while start.elapsed() < round_duration() {
            self.query();
            next_query_at += QUERY_INTERVAL;
            thread::sleep(next_query_at.saturating_duration_since(Instant::now()));
        }
    }
}

fn encode_query(service: usize) -> Vec<u8> {
    let name = Name::vec_from_str(&format!("s{service}.solder.internal")).unwrap();
    let mut query = MessageBuilder::new_vec().question();
    query.push((name, Rtype::A)).unwrap();
    query.finish()
}

fn put(connection: &mut Connection, path: &str, value: &str) {
    let request = Request { method: "PUT", ..Request::post(path, value.as_bytes()) };
    assert_eq!(connection.call(&request).unwrap().status, 200);
}

fn add_instances(connection: &mut Connection) {
    for board in 0..BOARDS {
        for service in 0..SERVICES {
            let address = format!("10.0.{board}.{service}");
            let instance = json!({"addresses": [address], "port": 8080, "healthy": true});
            put(connection, &format!("/kv/services/s{service}/b{board}"), &instance.to_string());
        }
    }
}

fn count_puts_in_one_round(connection: &mut Connection) -> u32 {
    let start = Instant::now();
    let mut count = 0;
    while start.elapsed() < round_duration() {
        put(connection, "/kv/a", "1");
        count += 1;
    }
    count
}

/// Returns the factor by which DNS load slows down puts.
fn measure_put_slowdown(connection: &mut Connection, dns: &mut DnsClient) -> f64 {
    let without_load = count_puts_in_one_round(connection);
    let with_load = thread::scope(|scope| {
        scope.spawn(|| dns.generate_load());
        count_puts_in_one_round(connection)
    });
    f64::from(without_load) / f64::from(with_load)
}

#[test]
#[ignore = "slow"]
fn what_services_cost() {
    let samples = if is_benchmark() { LATENCY_SAMPLES } else { 100 };
    let rounds = if is_benchmark() { ROUNDS } else { 1 };

    let dns_address = free_address();
    let server = Server::new().args(format!("--no-mdns --dns={dns_address}")).started();
    let memory_kb = || server.usage().anonymous_bytes().unwrap() / 1024;
    let mut connection = Connection::open(server.address()).unwrap();
    let mut dns = DnsClient::connect(dns_address);

    // The server loads its cache only at the first query. Let it become idle before that, so that
    // the growth of its memory is due to the cache and not to the puts.
    add_instances(&mut connection);
    if is_benchmark() {
        thread::sleep(Duration::from_secs(10));
    }
    let idle_kb = memory_kb();

    let mut latencies: Vec<Duration> = (0..samples).map(|_| dns.query()).collect();
    latencies.sort_unstable();
    println!(
        "a DNS response takes {:?}, p99 {:?}; the cache of {} instances takes {} KB",
        latencies[samples / 2],
        latencies[samples * 99 / 100],
        BOARDS * SERVICES,
        memory_kb().saturating_sub(idle_kb)
    );

    let mut slowdowns = Vec::new();
    for _ in 0..rounds {
        slowdowns.push(measure_put_slowdown(&mut connection, &mut dns));
    }
    slowdowns.sort_by(f64::total_cmp);
    println!(
        "during 1000 DNS queries per second, a put takes {:.2} times as long (median of {rounds})",
        slowdowns[rounds / 2]
    );
}
