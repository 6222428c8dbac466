//! Writes to one member as fast as possible. The clients share the machine with the members, so
//! they use raw sockets, which cost less CPU time than the harness's client.
//!
//! This is the load phase of the scale benchmark, which divides each member's CPU time and traffic
//! by the number of puts. The requests use etcd's JSON API, in which keys and values are base64.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::thread;
use std::time::{Duration, Instant};

use test_support::client::b64;

const CLIENTS: usize = 16;
const KEYS_PER_CLIENT: u64 = 1000;
const VALUE_BYTES: usize = 128;

/// Returns the number of puts of all clients.
pub(super) fn put_for(address: SocketAddr, duration: Duration) -> u64 {
    let deadline = Instant::now() + duration;
    let mut threads = Vec::new();
    for client in 0..CLIENTS {
        threads.push(thread::spawn(move || put_until(address, client, deadline)));
    }
    threads.into_iter().map(|thread| thread.join().unwrap()).sum()
}

/// Sends one put at a time on one connection, and returns their number.
fn put_until(address: SocketAddr, client: usize, deadline: Instant) -> u64 {
    let mut socket = TcpStream::connect(address).unwrap();
    socket.set_nodelay(true).unwrap();
    let value = b64(&[b'v'; VALUE_BYTES]);
    let mut buffer = [0; 4096];

    let mut puts = 0;
    while Instant::now() < deadline {
        let key = b64(format!("{client}/{}", puts % KEYS_PER_CLIENT).as_bytes());
        let body = format!(r#"{{"key":"{key}","value":"{value}"}}"#);
        let request = format!(
            "POST /v3/kv/put HTTP/1.1\r\nHost: {address}\r\nContent-Type: application/json\r\n\
             Content-Length: {}\r\n\r\n{body}",
            body.len()
        );
        socket.write_all(request.as_bytes()).unwrap();

        // The response is short enough to arrive in one piece.
        let length = socket.read(&mut buffer).unwrap();
        let response = &buffer[..length];
        let is_success = response.starts_with(b"HTTP/1.1 200 ") && response.ends_with(b"}");
        assert!(is_success, "{}", String::from_utf8_lossy(response));
        puts += 1;
    }
    puts
}
