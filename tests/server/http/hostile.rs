//! Clients that are very slow, or use everything that they can get.

use std::io::{Read, Write};
use std::time::{Duration, Instant};

use solder_server::http::*;
use test_support::http::Connection;
use test_support::wait::until;

use super::server::*;

const SHORT: Duration = Duration::from_millis(200);

/// A timeout that a well-behaved client must meet, even if a busy machine pauses it.
const GENEROUS: Duration = Duration::from_secs(3);

const GOOD: &[u8] = b"GET /ignore HTTP/1.1\r\nHost: localhost\r\n\r\n";

/// All timeouts are long, except the one that a test sets.
fn limits() -> Limits {
    Limits { head_timeout: LONG, body_timeout: LONG, idle_timeout: LONG, ..Limits::default() }
}

/// Sends `request` on a new connection, and returns what arrives until the server closes it. That
/// must happen neither too early nor long after the timeout `SHORT`.
fn read_until_cut(server: &Server, request: &[u8]) -> String {
    let start = Instant::now();
    let mut client = server.connect();
    client.write(request);
    let received = client.read_to_end();

    let elapsed = start.elapsed();
    let expected = SHORT / 2..LONG / 2;
    assert!(expected.contains(&elapsed), "{}: cut after {elapsed:?}", request.escape_ascii());
    received
}

#[test]
fn a_second_head_must_come_in_time() {
    let server = Server::with_limits(Limits { head_timeout: GENEROUS, ..limits() });
    let mut client = server.connect();
    client.write(GOOD);
    client.read_raw_response();

    let start = Instant::now();
    client.write(b"GET / HT");

    assert_eq!(client.read_to_end(), "");
    let elapsed = start.elapsed();
    assert!((GENEROUS / 2..LONG * 3 / 4).contains(&elapsed), "cut after {elapsed:?}");
}

#[test]
fn a_head_must_come_in_time() {
    let server = Server::with_limits(Limits { head_timeout: SHORT, ..limits() });
    assert_eq!(read_until_cut(&server, b""), "");

    // Sending single bytes does not extend the time.
    let mut client = server.connect();
    client.write(b"GET / HTTP/1.1\r\nHost: localhost\r\nX: ");
    let start = Instant::now();
    while client.socket().write_all(b"x").is_ok() {
        assert!(start.elapsed() < LONG, "a head may take for ever");
        std::thread::sleep(Duration::from_millis(20));
    }
}

#[test]
fn an_idle_connection_ends() {
    let server = Server::with_limits(Limits { idle_timeout: SHORT, ..limits() });
    assert!(read_until_cut(&server, GOOD).ends_with("ignored\n"));

    // A watch that waits for events is not idle.
    let mut watcher = server.connect();
    watcher.write(b"GET /watch HTTP/1.1\r\nHost: localhost\r\n\r\n");
    watcher.read_to("watching\n\r\n");
    assert!(server.gone.recv_timeout(4 * SHORT).is_err(), "a watcher was cut");
}

#[test]
fn a_body_must_come_in_time() {
    let server = Server::with_limits(Limits { body_timeout: SHORT, ..limits() });
    for head in ["Content-Length: 100000\r\n\r\n", "Transfer-Encoding: chunked\r\n\r\n186a0\r\n"] {
        let request = format!("POST /echo HTTP/1.1\r\nHost: localhost\r\n{head}abc");
        assert_eq!(read_until_cut(&server, request.as_bytes()), "");

        // Sending a byte now and then does not extend the time.
        let mut client = server.connect();
        client.write(format!("POST /echo HTTP/1.1\r\nHost: localhost\r\n{head}").as_bytes());
        let start = Instant::now();
        while client.socket().write_all(b"x").is_ok() {
            assert!(start.elapsed() < LONG, "{head}: a body may take for ever");
            std::thread::sleep(Duration::from_millis(20));
        }
    }
    let mut client = server.connect();
    client.write(b"POST /echo HTTP/1.1\r\nHost: localhost\r\nTransfer-Encoding: chunked\r\n\r\n");
    let start = Instant::now();
    while client.socket().write_all(b"1\r\nx\r\n").is_ok() {
        assert!(start.elapsed() < LONG, "small chunks may take for ever");
        std::thread::sleep(Duration::from_millis(20));
    }
}

#[test]
fn a_body_that_makes_progress_may_take_longer_than_the_timeout() {
    let server = Server::with_limits(Limits { body_timeout: GENEROUS, ..limits() });
    let mut client = server.connect();
    client.write(b"POST /echo HTTP/1.1\r\nHost: localhost\r\nContent-Length: 100000\r\n\r\n");
    for _ in 0..20 {
        client.write(&[b'x'; 5000]);
        std::thread::sleep(GENEROUS / 10);
    }
    assert!(client.read_raw_response().starts_with("HTTP/1.1 200 OK"), "a slow body");
}

#[test]
fn an_answer_must_be_taken_in_time() {
    let server = Server::with_limits(Limits { body_timeout: SHORT, ..limits() });
    let mut client = server.connect();
    client.write(b"GET /flood HTTP/1.1\r\nHost: localhost\r\n\r\n");
    server.gone.recv_timeout(LONG / 2).expect("the server gives up the response");

    let mut taken = 0;
    let mut piece = vec![0; 1 << 20];
    while let Ok(bytes @ 1..) = client.socket().read(&mut piece) {
        taken += bytes;
        assert!(taken < 1 << 30, "it was not cut");
    }
}

#[test]
fn five_hundred_half_open_connections_do_not_disturb_others() {
    let server = Server::start(Options::default());
    let mut half_open: Vec<Connection> = (0..500).map(|_| server.connect()).collect();
    for (number, client) in half_open.iter_mut().enumerate() {
        let head = b"POST /echo HTTP/1.1\r\nHost: localhost\r\nContent-Length: 1000000\r\n\r\nabc";
        client.write(&head[..number * head.len() / 500]);
    }
    let mut good = server.connect();
    for _ in 0..100 {
        good.write(GOOD);
        assert!(good.read_raw_response().ends_with("ignored\n"));
    }
}

#[test]
fn the_number_of_connections_is_limited() {
    let server = Server::with_limits(Limits { connections_max: 2, ..limits() });
    let mut clients = [server.connect(), server.connect()];
    for client in &mut clients {
        client.write(GOOD);
        client.read_raw_response();
    }
    let mut third = server.connect();
    let answer = third.read_to_end();
    assert!(answer.starts_with("HTTP/1.1 503 Service Unavailable\r\n"), "{answer}");
    assert!(answer.ends_with("\r\n\r\ntoo many connections\n"), "{answer}");
    drop(clients);
    until("there is room again", || server.ask(GOOD).ends_with("ignored\n"));
}

#[test]
fn large_bodies_wait_for_each_other() {
    let server = Server::with_limits(Limits { bodies_bytes_max: 100_000, ..limits() });
    let head =
        b"POST /echo HTTP/1.1\r\nHost: localhost\r\nExpect: 100-continue\r\nContent-Length: 200000\r\n\r\n";
    // A single body may exceed the limit for all of them.
    let mut first = server.connect();
    first.write(head);
    first.read_to("100 Continue\r\n\r\n");
    let mut second = server.connect();
    second.write(head);
    // Small ones do not wait.
    let mut small = server.connect();
    for _ in 0..10 {
        small.write(b"POST /echo HTTP/1.1\r\nHost: localhost\r\nContent-Length: 5\r\n\r\nhello");
        assert!(small.read_raw_response().ends_with("hello"));
    }
    second.socket().set_read_timeout(Some(SHORT)).expect("a timeout");
    assert!(
        second.socket().peek(&mut [0]).is_err(),
        "the second body was asked for beside the first"
    );
    second.socket().set_read_timeout(Some(LONG)).expect("a timeout");
    for mut client in [first, second] {
        client.write(&vec![b'x'; 200_000]);
        client.read_to("HTTP/1.1 200 OK\r\n");
    }
}

/// While others wait for the memory, it does not help to send a little now and then.
#[test]
fn a_slow_client_does_not_keep_the_memory_of_others() {
    let limits = Limits { bodies_bytes_max: 100_000, body_timeout: GENEROUS, ..limits() };
    let server = Server::with_limits(limits);
    let mut slow = server.connect();
    slow.write(
        b"POST /echo HTTP/1.1\r\nHost: localhost\r\nExpect: 100-continue\r\nContent-Length: 1000000\r\n\r\n",
    );
    // It has the memory now. Otherwise, the other body might come first, and nothing would wait.
    slow.read_to("100 Continue\r\n\r\n");
    slow.write(&[b'x'; 5000]);
    let mut other = server.connect();
    let waiting = std::thread::scope(|scope| {
        let other = scope.spawn(move || {
            other
                .write(b"POST /echo HTTP/1.1\r\nHost: localhost\r\nContent-Length: 200000\r\n\r\n");
            other.write(&vec![b'x'; 200_000]);
            other.read_raw_response()
        });
        let mut sent = 5000;
        while slow.socket().write_all(&[b'x'; 5000]).is_ok() {
            sent += 5000;
            assert!(sent < 1_000_000, "the slow body has arrived");
            std::thread::sleep(GENEROUS / 10);
        }
        other.join().expect("a client")
    });
    assert!(waiting.starts_with("HTTP/1.1 200 OK"), "{waiting:.80}");
}

#[test]
fn requests_with_foreign_names_are_refused() {
    let options = Options { cors: vec!["http://friend:8080".into()], ..Options::default() };
    let server = Server::start(options);
    let ask =
        |headers: &str| server.ask(format!("GET /ignore HTTP/1.1\r\n{headers}\r\n\r\n").as_bytes());
    let rebound = ask("Host: evil.example:2379");
    assert!(rebound.starts_with("HTTP/1.1 403 Forbidden\r\n"), "{rebound}");
    assert!(
        rebound.contains("\"evil.example\"") && rebound.contains("--host-whitelist"),
        "{rebound}"
    );
    let stranger = ask("Host: localhost\r\nOrigin: http://evil.example");
    assert!(
        stranger.starts_with("HTTP/1.1 403 Forbidden\r\n") && stranger.contains("--cors"),
        "{stranger}"
    );
    let preflight =
        server.ask(b"OPTIONS / HTTP/1.1\r\nHost: localhost\r\nOrigin: http://evil.example\r\n\r\n");
    assert!(preflight.starts_with("HTTP/1.1 403 Forbidden\r\n"), "{preflight}");
    for headers in [
        "Host: localhost\r\nOrigin: http://friend:8080",
        "Host: localhost:1\r\nOrigin: http://localhost:1",
    ] {
        assert!(ask(headers).ends_with("ignored\n"), "{headers}");
    }
}

#[test]
fn a_board_answers_to_its_own_names_and_addresses() {
    let server = Server::start(Options::default());
    let host = rustix::system::uname().nodename().to_string_lossy().into_owned();
    let ask = |host: &str, agent: &str| {
        server.ask(
            format!("GET /ignore HTTP/1.1\r\nHost: {host}\r\nUser-Agent: {agent}\r\n\r\n")
                .as_bytes(),
        )
    };
    for name in
        ["kitchen", "Kitchen.local.:2379", "board.example", "127.0.0.1", &host, &format!("{host}.")]
    {
        for agent in ["curl/8", "Mozilla/5.0 (X11; Linux x86_64) Gecko/20100101"] {
            let answer = ask(name, agent);
            assert!(answer.ends_with("ignored\n"), "{name} by {agent}: {answer}");
        }
    }
    // An address for documentation, which no board has.
    assert!(ask("192.0.2.1", "curl/8").ends_with("ignored\n"));
    let refused = ask("192.0.2.1", "Mozilla/5.0");
    assert!(refused.starts_with("HTTP/1.1 403 ") && refused.contains("\"192.0.2.1\""), "{refused}");
}

/// A web page that may use the board reads an ETag and sends it back. The browser first asks
/// whether that is allowed.
#[test]
fn web_pages_may_send_conditional_requests() {
    let server =
        Server::start(Options { cors: vec!["http://friend:8080".into()], ..Options::default() });
    let request = "OPTIONS /kv/a HTTP/1.1\r\nHost: localhost\r\nOrigin: http://friend:8080\r\n\
        Access-Control-Request-Method: PUT\r\nAccess-Control-Request-Headers: if-match\r\n\r\n";
    let answer = server.ask(request.as_bytes());
    assert!(answer.starts_with("HTTP/1.1 200 OK\r\n"), "{answer}");
    let lines =
        answer.lines().filter_map(|line| line.strip_prefix("Access-Control-Allow-Headers: "));
    let allowed: Vec<&str> = lines.flat_map(|line| line.split(", ")).collect();
    for name in ["if-match", "if-none-match", "content-type"] {
        assert!(allowed.contains(&name), "{name} in {allowed:?}");
    }
}
