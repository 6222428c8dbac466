//! Many clients with large values at once, in the memory of a small board: all are served, one
//! after the other.

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::thread;
use std::time::{Duration, Instant};

use serde_json::json;
use tempfile::TempDir;
use test_support::client::{b64, prefix_end};
use test_support::fault::MemoryLimit;
use test_support::http::{Connection, Request};
use test_support::program::is_etcd;
use test_support::server::Server;
use test_support::skip;
use test_support::watch::ResumingWatch;

use super::alone;
use super::witness::Witness;

const CLIENTS: usize = 256;
const VALUE_BYTES: usize = 1_400_000;

/// What the manual promises, for Solder's own memory.
const MEMORY_BYTES: u64 = 64 << 20;

/// The same with the system's buffers for the connections, and pages of the files.
const GROUP_BYTES: u64 = 96 << 20;

/// Hundreds of large answers take their time on a busy machine.
const PATIENCE: Duration = Duration::from_secs(300);

/// How long a large request waits for memory before the server asks the client to send it again.
const MEMORY_TIMEOUT: Duration = Duration::from_secs(60);

/// A server like that of a board with 512 MB.
struct Board {
    // Dropped first: a control group can only be removed once it is empty.
    server: Server,
    group: Option<MemoryLimit>,
    _home: TempDir,
}

impl Board {
    fn start() -> Board {
        let group = MemoryLimit::new(GROUP_BYTES);
        if group.is_none() && skip::require_root("for a control group") {
            skip::unsupported(
                "the kernel provides no control group, so only the server's own memory is measured",
            );
        }
        let home = TempDir::new().expect("a temporary directory");
        let runner = group.as_ref().map(MemoryLimit::wrapper).unwrap_or_default();
        let args: &[&str] =
            if is_etcd() { &[] } else { &["--max-connections=600", "--pending-bytes-max=4MiB"] };
        let mut server = Server::in_dir(home.path()).wrapper(runner).args(args);
        server.start();
        Board { server, group, _home: home }
    }
}

impl Board {
    /// Ends the measurement. The promised memory, and the system's buffers, must fit into the
    /// group.
    fn finish(&self, witness: Witness, what: &str) {
        let own = witness.finish(what, MEMORY_BYTES);
        if let Some(sockets) = self.group.as_ref().and_then(MemoryLimit::peak_socket_bytes) {
            println!("{what}: {} KB in buffers of sockets", sockets / 1024);
            assert!(
                is_etcd() || own + sockets <= GROUP_BYTES,
                "{what}: {own} bytes, and {sockets} in sockets"
            );
        }
    }
}

fn connect(address: SocketAddr) -> TcpStream {
    let socket = TcpStream::connect(address).expect("it accepts");
    socket.set_read_timeout(Some(PATIENCE)).expect("a socket");
    socket.set_write_timeout(Some(PATIENCE)).expect("a socket");
    socket
}

/// Sends a request, and returns the first line of the answer with its number of bytes. The answer
/// is not kept.
fn ask(address: SocketAddr, head: &str, body: &[&[u8]]) -> io::Result<(String, usize)> {
    let mut socket = connect(address);
    let length: usize = body.iter().map(|part| part.len()).sum();
    write!(
        socket,
        "{head} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\nContent-Length: {length}\r\n\r\n"
    )?;
    for part in body {
        socket.write_all(part)?;
    }
    let (mut first, mut bytes) = (Vec::new(), 0);
    let mut piece = [0; 32 << 10];
    loop {
        let read = socket.read(&mut piece)?;
        if read == 0 {
            return Ok((
                String::from_utf8_lossy(&first).lines().next().unwrap_or_default().to_owned(),
                bytes,
            ));
        }
        first.extend_from_slice(&piece[..read.min(80_usize.saturating_sub(first.len()))]);
        bytes += read;
    }
}

/// On a busy machine, the queue can take longer than `MEMORY_TIMEOUT`. Only then is the request
/// sent again, so an earlier rejection still fails the test.
fn put(address: SocketAddr, key: &str, value: &[u8]) -> io::Result<(String, usize)> {
    let start = format!("{{\"key\":\"{}\",\"value\":\"", b64(key.as_bytes()));
    let deadline = Instant::now() + PATIENCE;

    loop {
        let sent_at = Instant::now();
        let (status, bytes) = ask(address, "POST /v3/kv/put", &[start.as_bytes(), value, b"\"}"])?;

        let has_timed_out = status.contains(" 503 ") && sent_at.elapsed() >= MEMORY_TIMEOUT;
        if !has_timed_out || Instant::now() >= deadline {
            return Ok((status, bytes));
        }
    }
}

/// Runs this for each client at the same time, and panics if one of them fails.
fn together(clients: usize, one: impl Fn(usize) -> io::Result<()> + Sync) {
    let failed: Vec<String> = thread::scope(|scope| {
        let one = &one;
        let all: Vec<_> = (0..clients).map(|number| scope.spawn(move || one(number))).collect();
        let ends = all.into_iter().map(|client| client.join().expect("a client"));
        ends.filter_map(|end| end.err().map(|error| error.to_string())).collect()
    });
    assert!(
        failed.is_empty(),
        "{} of {clients} clients failed, such as: {}",
        failed.len(),
        failed[0]
    );
}

fn expect(answer: (String, usize), bytes_min: usize) -> io::Result<()> {
    let (first, bytes) = answer;
    let is_whole = first.contains(" 200 ") && bytes >= bytes_min;
    is_whole.then_some(()).ok_or_else(|| io::Error::other(format!("{first:?} with {bytes} bytes")))
}

#[test]
fn clients_that_read_large_values() {
    let _alone = alone();
    let board = Board::start();
    let address = board.server.address();
    let value = b64(&vec![b'v'; VALUE_BYTES]);
    for number in 0..3 {
        expect(put(address, &format!("r/{number}"), value.as_bytes()).expect("a put"), 1)
            .expect("a put");
    }
    // Several values each would take a build without optimizations minutes.
    let range = json!({"key": b64(b"r/1")}).to_string();
    let witness = Witness::new(&board.server);
    together(CLIENTS, |number| match number % 4 {
        0 => expect(ask(address, "GET /kv/r/1", &[])?, VALUE_BYTES),
        1 => expect(ask(address, "GET /kv/r/2?prefix", &[])?, VALUE_BYTES),
        _ => expect(ask(address, "POST /v3/kv/range", &[range.as_bytes()])?, value.len()),
    });
    board.finish(witness, "256 clients read values of 1.4 MB");
}

#[test]
fn clients_that_write_large_values() {
    let _alone = alone();
    let board = Board::start();
    let address = board.server.address();
    let value = b64(&vec![b'v'; VALUE_BYTES]);
    let witness = Witness::new(&board.server);
    together(CLIENTS, |number| {
        expect(put(address, &format!("w/{}", number % 20), value.as_bytes())?, 1)
    });
    board.finish(witness, "256 clients write values of 1.4 MB");
}

#[test]
fn watchers_that_do_not_read_beside_clients_that_do() {
    let _alone = alone();
    let board = Board::start();
    let address = board.server.address();
    let start = board.server.client().put(b"l/0", b"").expect("a put");
    let create =
        json!({"create_request": {"key": b64(b"l/"), "range_end": b64(&prefix_end(b"l/"))}})
            .to_string();
    let watchers: Vec<Connection> = (0..CLIENTS)
        .map(|_| {
            let mut connection = Connection::open(address).expect("it accepts");
            connection
                .write_request(&Request::post("/v3/watch", create.as_bytes()))
                .expect("room in the socket");
            connection
        })
        .collect();
    let mut reader = ResumingWatch::new(address, b"l/", start + 1);
    let value = b64(&vec![b'v'; VALUE_BYTES]);
    let witness = Witness::new(&board.server);
    for number in 0..5 {
        expect(put(address, &format!("l/{number}"), value.as_bytes()).expect("a put"), 1)
            .expect("a put");
    }
    together(32, |number| match number % 2 {
        0 => expect(ask(address, "GET /kv/l/1", &[])?, VALUE_BYTES),
        _ => expect(put(address, &format!("other/{number}"), value.as_bytes())?, 1),
    });
    // The witness has made revisions, too.
    let last = board.server.client().get(b"l/4").expect("a get").kvs[0].mod_revision;
    let changes = reader.wait_for_revision(last);
    assert_eq!(changes.len(), 5, "a watcher that reads gets all changes");
    board.finish(witness, "256 watchers of values of 1.4 MB do not read");
    drop(watchers);
}
