//! Commands at a board that stops answering at any step, but still accepts connections and does
//! what it is asked.

use std::io::{self, Read, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use serde_json::json;
use test_support::client::{Client, b64};
use test_support::wait::until;

use super::board::Board;
use super::locks::Running;
use super::moves::solder;

/// Passes connections on to a server. From the first request for `path` on, no answer comes back,
/// but for that of one renewal of the lease.
fn hanging_at(path: &'static str, server: SocketAddr) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = listener.local_addr().expect("an address");
    let [does_hang, is_renewed] = [(); 2].map(|()| Arc::new(AtomicBool::new(false)));
    thread::spawn(move || {
        for client in listener.incoming() {
            let (client, server) =
                (client.expect("a client"), TcpStream::connect(server).expect("the server"));
            let [answered, asked] =
                [&client, &server].map(|stream| stream.try_clone().expect("a descriptor"));
            let [begins, hangs, is_renewed] = [&does_hang, &does_hang, &is_renewed].map(Arc::clone);
            let renews = Arc::new(AtomicBool::new(false));
            let is_exempt = renews.clone();
            thread::spawn(move || {
                pass(client, asked, |request| {
                    let is_for = |path: &str| {
                        request.windows(path.len()).any(|part| part == path.as_bytes())
                    };
                    if is_for("/v3/lease/keepalive") && !is_renewed.swap(true, Ordering::SeqCst) {
                        renews.store(true, Ordering::SeqCst);
                    }
                    if is_for(path) {
                        begins.store(true, Ordering::SeqCst);
                    }
                    true
                })
            });
            thread::spawn(move || {
                pass(server, answered, |_| {
                    is_exempt.load(Ordering::SeqCst) || !hangs.load(Ordering::SeqCst)
                })
            });
        }
    });
    address
}

/// Copies what may pass, until one side ends.
fn pass(
    mut from: TcpStream,
    mut to: TcpStream,
    mut may_pass: impl FnMut(&[u8]) -> bool,
) -> io::Result<()> {
    let mut room = [0; 16 * 1024];
    loop {
        match from.read(&mut room)? {
            0 => return to.shutdown(Shutdown::Write),
            bytes if may_pass(&room[..bytes]) => to.write_all(&room[..bytes])?,
            _ => {}
        }
    }
}

#[test]
fn a_lock_at_a_board_that_hangs_at_any_step() {
    let board = Board::new();
    let server = board.0.address();
    let mut client = Client::new(server);
    client.call("/v3/lease/grant", &json!({"ID": "7", "TTL": "1000"})).expect("a lease");
    let steps = ["/v3/kv/txn", "/v3/kv/range", "/v3/watch"];
    let mut waiting = Vec::new();
    for path in steps {
        client
            .call("/v3/lock/lock", &json!({"name": b64(path.as_bytes()), "lease": "7"}))
            .expect("the lock");
        let endpoints = [hanging_at(path, server), server].map(|address| address.to_string());
        waiting.push(Running::start(solder(&endpoints, &["lock", "--ttl", "6s", path])));
    }
    for (path, waiting) in steps.into_iter().zip(&mut waiting) {
        let below = format!("{path}/");
        until("it waits", || {
            client.prefix(below.as_bytes()).is_ok_and(|found| found.kvs.len() == 2)
        });
        client
            .call("/v3/lock/unlock", &json!({"key": b64(format!("{path}/7").as_bytes())}))
            .expect("an answer");
        let begun = Instant::now();
        assert!(waiting.line().starts_with(&below), "{path}: {:?}", waiting.end());
        assert!(begun.elapsed() < Duration::from_secs(30), "{path}: after {:?}", begun.elapsed());
    }
}

#[test]
fn put_with_a_ttl_keeps_the_key_after_a_timeout() {
    let board = Board::new();
    let endpoints = [hanging_at("/v3/kv/put", board.0.address()).to_string()];

    let put = solder(&endpoints, &["put", "key", "value", "--ttl=1h"]).output().expect("run put");

    assert!(!put.status.success(), "{put:?}");
    assert_eq!(board.ok(&["get", "key", "--print-value-only"]), "value\n");
}
