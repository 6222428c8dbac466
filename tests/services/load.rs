//! A board under load from many instances, many waiting clients, or one client that never pauses.
//!
//! An *instance* is one address of a named service, which a board publishes as a key with a lease.
//! Clients wait for changes of the instances through Consul's API under `/v1`.

use std::io::{self, Write as _};
use std::net::TcpStream;
use std::thread;
use std::time::{Duration, Instant};

use serde_json::Value;
use test_support::http::{Connection, Response, shut_down};
use test_support::require;
use test_support::server::Server;
use test_support::wait::{TIMEOUT, until};

const SERVICES: usize = 50;
const INSTANCES: usize = 1000;
const WAITERS: usize = 200;

/// The limit of 10 MB, less the 1.5 MB that an idle release build may use. An unoptimized build
/// starts with more, so the test measures the growth.
const GROWTH_BYTES_MAX: u64 = 8_500_000;

/// Long enough for two renewals of the board's lease.
const IDLE_PERIOD: Duration = Duration::from_secs(6);

/// Opens a connection whose responses the harness does not check against the OpenAPI description.
fn connect(server: &Server) -> Connection {
    Connection::open_with_timeout(server.address(), TIMEOUT).unwrap().without_openapi_check()
}

fn send(server: &Server, method: &str, path: &str) -> Response {
    let response = connect(server).send(method, path, &[], b"");
    assert_eq!(response.status, 200, "{method} {path}: {}", response.text());
    response
}

/// Registers all services concurrently, so that their requests share a disk write.
fn register_instances(server: &Server) {
    let mut clients: Vec<Connection> = (0..SERVICES).map(|_| connect(server)).collect();
    for port in 1..=INSTANCES / SERVICES {
        for (service, client) in clients.iter_mut().enumerate() {
            let path = format!("/services/s{service}?id=s{service}-{port}&port={port}&check=off");
            client.request("PUT", &path, &[], b"");
        }
        for client in &mut clients {
            assert_eq!(client.receive().status, 200);
        }
    }

    until("all instances are published", || {
        let published: Value =
            serde_json::from_slice(&send(server, "GET", "/self/services").body).unwrap();
        published.as_object().is_some_and(|instances| instances.len() == INSTANCES)
    });
}

/// Sends a Consul blocking query, whose response arrives when the service changes.
fn start_blocking_query(server: &Server, service: usize) -> Connection {
    let path = format!("/v1/health/service/s{service}");
    let current = send(server, "GET", &path);
    let index = current.header("x-consul-index").unwrap();

    let mut waiter = connect(server);
    waiter.request("GET", &format!("{path}?index={index}"), &[], b"");
    waiter
}

fn anonymous_bytes(server: &Server) -> u64 {
    server.usage().anonymous_bytes().unwrap()
}

#[track_caller]
fn assert_memory_is_bounded(server: &Server, idle_bytes: u64) {
    let bytes = anonymous_bytes(server);
    println!("anonymous memory grew from {idle_bytes} to {bytes} bytes");
    assert!(bytes < idle_bytes + GROWTH_BYTES_MAX);
}

#[test]
#[ignore = "slow"]
fn many_instances_and_blocking_queries_need_little_memory_and_no_writes() {
    require::solder();
    // The long election timeout gives a lease that does not expire on a busy machine.
    let flags = ["--no-mdns", "--name=hall", "--heartbeat-interval=500", "--election-timeout=5000"];
    let mut server = Server::new().args(flags);
    server.use_real_time();
    server.start();
    let idle_bytes = anonymous_bytes(&server);

    register_instances(&server);
    let mut waiters: Vec<Connection> =
        (0..WAITERS).map(|number| start_blocking_query(&server, number % SERVICES)).collect();

    // Neither the waiting clients nor the renewals of the lease may write to the disk.
    until("the WAL is no longer written", || {
        let before = server.usage().wal_bytes();
        thread::sleep(IDLE_PERIOD);
        server.usage().wal_bytes() == before
    });
    assert_memory_is_bounded(&server, idle_bytes);

    // Draining the board changes all instances, so every query returns at the same time.
    send(&server, "PUT", "/drains/hall");
    for waiter in &mut waiters {
        assert!(waiter.receive().text().contains("maintenance"));
    }
    assert_memory_is_bounded(&server, idle_bytes);
}

#[test]
fn continuous_pipelining_does_not_block_other_clients() {
    require::solder();
    let server = Server::new().started();
    let socket = TcpStream::connect(server.address()).unwrap();
    socket.set_read_timeout(Some(TIMEOUT)).unwrap();
    let requests = "OPTIONS / HTTP/1.1\r\nHost: localhost\r\n\r\n".repeat(1000);
    let deadline = Instant::now() + TIMEOUT;

    thread::scope(|scope| {
        // One thread sends requests until the socket is closed, and another discards the responses.
        scope.spawn(|| {
            while Instant::now() < deadline && (&socket).write_all(requests.as_bytes()).is_ok() {}
        });
        // Wait for the first response, so that the put competes with the flood.
        socket.peek(&mut [0]).unwrap();
        scope.spawn(|| io::copy(&mut &socket, &mut io::sink()));

        let result = server.client().put(b"lamp", b"on");
        // Shutting the socket down ends both threads.
        shut_down(&socket);
        result.unwrap();
    });
}
