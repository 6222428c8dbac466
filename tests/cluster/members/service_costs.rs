//! Measures what 100 boards with ten services each cost a board that answers DNS. Run by hand,
//! because it prints figures and checks nothing:
//!
//! ```text
//! cargo build --release
//! SOLDER_UNDER_TEST=target/release/solder cargo test --test integration what_services_cost -- --ignored --nocapture
//! ```

use std::net::{SocketAddr, UdpSocket};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use domain::base::{MessageBuilder, Name, Rtype};
use test_support::http::{Connection, Request};
use test_support::server::{Server, free_address};

use super::PATIENCE;

const BOARDS: usize = 100;
const SERVICES: usize = 10;
const QUERIES: usize = 20_000;
/// Puts are counted for this time, in turn with and without other load.
const ROUND: Duration = Duration::from_secs(5);
const ROUNDS: usize = 5;
/// Between two of 1000 queries a second.
const PAUSE: Duration = Duration::from_millis(1);

fn query(service: usize) -> Vec<u8> {
    let mut query = MessageBuilder::new_vec().question();
    let name = Name::vec_from_str(&format!("s{service}.solder.internal")).expect("a name");
    query.push((name, Rtype::A)).expect("room");
    query.finish()
}

fn asker(dns: SocketAddr) -> UdpSocket {
    let socket = UdpSocket::bind("127.0.0.1:0").expect("a free port");
    socket.set_read_timeout(Some(PATIENCE)).expect("it has a length");
    socket.connect(dns).expect("it is here");
    socket
}

/// How many puts one client makes in a round.
fn puts(client: &mut Connection) -> u32 {
    let (begun, mut count) = (Instant::now(), 0);
    while begun.elapsed() < ROUND {
        client
            .write_request(&Request { method: "PUT", ..Request::post("/kv/a", b"1") })
            .expect("it listens");
        assert_eq!(client.receive().status, 200);
        count += 1;
    }
    count
}

#[test]
#[ignore = "prints figures"]
fn what_services_cost() {
    let dns = free_address();
    let server = Server::new().args(["--no-mdns", &format!("--dns={dns}")]).started();
    let mut client = Connection::open(server.address()).expect("it listens");
    client.set_timeout(PATIENCE).expect("a socket");
    for board in 0..BOARDS {
        for service in 0..SERVICES {
            let path = format!("/kv/services/s{service}/b{board}");
            let value =
                format!(r#"{{"addresses":["10.0.{board}.{service}"],"port":8080,"healthy":true}}"#);
            client
                .write_request(&Request { method: "PUT", ..Request::post(&path, value.as_bytes()) })
                .expect("it listens");
            assert_eq!(client.receive().status, 200);
        }
    }
    thread::sleep(Duration::from_secs(10));
    let memory = || server.usage().anonymous_bytes().expect("it runs") / 1024;
    let before = memory();
    let queries: Vec<Vec<u8>> = (0..SERVICES).map(query).collect();
    let (socket, mut answer) = (asker(dns), [0; 1500]);
    let mut times: Vec<Duration> = (0..QUERIES)
        .map(|number| {
            let begun = Instant::now();
            socket.send(&queries[number % SERVICES]).expect("it listens");
            socket.recv(&mut answer).expect("an answer");
            begun.elapsed()
        })
        .collect();
    times.sort_unstable();
    println!(
        "a DNS response takes {:?}, p99 {:?}; the cache of {} instances takes {} KB",
        times[QUERIES / 2],
        times[QUERIES * 99 / 100],
        BOARDS * SERVICES,
        memory().saturating_sub(before)
    );
    let mut ratios: Vec<f64> = (0..ROUNDS)
        .map(|_| {
            let alone = puts(&mut client);
            let ends = AtomicBool::new(false);
            let beside = thread::scope(|scope| {
                scope.spawn(|| {
                    let (begun, socket, mut answer) = (Instant::now(), asker(dns), [0; 1500]);
                    let mut number = 0;
                    while !ends.load(Ordering::Relaxed) {
                        socket.send(&queries[number as usize % SERVICES]).expect("it listens");
                        socket.recv(&mut answer).expect("an answer");
                        number += 1;
                        thread::sleep((PAUSE * number).saturating_sub(begun.elapsed()));
                    }
                });
                let beside = puts(&mut client);
                ends.store(true, Ordering::Relaxed);
                beside
            });
            f64::from(alone) / f64::from(beside)
        })
        .collect();
    ratios.sort_by(f64::total_cmp);
    println!(
        "during 1000 DNS queries per second, a put takes {:.2} times as long (median of {ROUNDS})",
        ratios[ROUNDS / 2]
    );
}
