//! Commands whose server stops responding in the middle of a sequence of requests.
//!
//! A proxy between the command and a real server drops the responses. The server still accepts
//! connections and executes the requests, so the command can detect the fault only by a timeout.

use std::io::{self, Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::SeqCst;
use std::thread;
use std::time::{Duration, Instant};

use test_support::{Cli, Server, wait};

use super::helpers::first_lines;
use super::locks::{HeldLock, wait_for_contenders};

/// Forwards everything until it sees a request for `trigger_path`. It drops the response to that
/// request, and all later responses.
///
/// Only the connection of the first lease renewal is exempt. `lock --ttl 6s` renews every 2 s, and
/// a lost renewal makes it fail over 2 s later. With the exemption, that happens at 6 s instead of
/// 4 s, so an ordinary request can reach its own timeout of 5 s first.
struct DroppingProxy {
    address: SocketAddr,
    server: SocketAddr,
    /// The URL path of the first request whose response is dropped.
    trigger_path: &'static str,
    /// Set for all connections once any of them has sent the trigger. It is never cleared.
    is_dropping: AtomicBool,
    /// Set by the first lease renewal, so that only one connection becomes exempt.
    has_seen_renewal: AtomicBool,
}

impl DroppingProxy {
    /// Starts a proxy that runs until the test program exits.
    fn start(server: SocketAddr, trigger_path: &'static str) -> Arc<DroppingProxy> {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let proxy = Arc::new(DroppingProxy {
            address: listener.local_addr().unwrap(),
            server,
            trigger_path,
            is_dropping: AtomicBool::new(false),
            has_seen_renewal: AtomicBool::new(false),
        });

        let acceptor = proxy.clone();
        thread::spawn(move || acceptor.accept_connections(&listener));
        proxy
    }

    fn wait_until_dropping(&self) {
        let what = format!("the proxy has received {}", self.trigger_path);
        wait::until(&what, || self.is_dropping.load(SeqCst));
    }

    fn accept_connections(self: Arc<Self>, listener: &TcpListener) {
        for client in listener.incoming() {
            let proxy = self.clone();
            thread::spawn(move || proxy.serve(&client.unwrap()));
        }
    }

    fn serve(&self, client: &TcpStream) {
        let server = TcpStream::connect(self.server).unwrap();
        let is_exempt = AtomicBool::new(false);

        // An I/O error only means that one side has closed the connection.
        thread::scope(|scope| {
            scope.spawn(|| self.forward_requests(client, &server, &is_exempt));
            scope.spawn(|| self.forward_responses(&server, client, &is_exempt));
        });
    }

    fn forward_requests(
        &self,
        client: &TcpStream,
        mut server: &TcpStream,
        is_exempt: &AtomicBool,
    ) -> io::Result<()> {
        while let Some(bytes) = read_available(client)? {
            let request = String::from_utf8_lossy(&bytes);
            let is_renewal = request.contains("/v3/lease/keepalive");
            let is_first_renewal = is_renewal && !self.has_seen_renewal.swap(true, SeqCst);
            if is_first_renewal {
                is_exempt.store(true, SeqCst);
            }
            if request.contains(self.trigger_path) {
                self.is_dropping.store(true, SeqCst);
            }
            server.write_all(&bytes)?;
        }
        server.shutdown(Shutdown::Write)
    }

    fn forward_responses(
        &self,
        server: &TcpStream,
        mut client: &TcpStream,
        is_exempt: &AtomicBool,
    ) -> io::Result<()> {
        while let Some(bytes) = read_available(server)? {
            if is_exempt.load(SeqCst) || !self.is_dropping.load(SeqCst) {
                client.write_all(&bytes)?;
            }
        }
        client.shutdown(Shutdown::Write)
    }
}

/// Returns the next bytes that arrive, or `None` once the other side has closed the connection.
fn read_available(mut socket: &TcpStream) -> io::Result<Option<Vec<u8>>> {
    let mut buffer = [0; 16 * 1024];
    let count = socket.read(&mut buffer)?;
    Ok((count > 0).then(|| buffer[..count].to_vec()))
}

#[test]
#[ignore = "slow"]
fn lock_fails_over_whichever_response_is_lost() {
    let server = Server::new().started();

    // To wait for the lock NAME, the command creates its key `NAME/LEASE_ID` (txn), reads the key
    // ahead of it in the queue (range), and waits until that key is deleted (watch). The cases run
    // concurrently, because each takes seconds. Each needs its own lock, so the URL path also
    // serves as NAME.
    let mut cases = Vec::new();
    for path in ["/v3/kv/txn", "/v3/kv/range", "/v3/watch"] {
        // The test holds the lock, so the command must wait. Its first endpoint is the proxy, and
        // its second is the server itself.
        let held_lock = HeldLock::acquire(server.client(), path);
        let proxy = DroppingProxy::start(server.address(), path);
        let cli = Cli::new().endpoint(format!("{},{}", proxy.address, server.address()));
        let waiter = cli.spawn(["lock", "--ttl", "6s", path]);
        cases.push((path, proxy, held_lock, waiter));
    }

    for (path, proxy, held_lock, waiter) in &mut cases {
        // The two contenders are the test and the command. The server creates the command's key
        // even if the response to the txn is lost.
        wait_for_contenders(server.client(), path, 2);
        // If the lock became free any earlier, the command might never need a watch.
        proxy.wait_until_dropping();
        held_lock.release();
        let released_at = Instant::now();

        // The command prints its key when it has acquired the lock.
        let [key] = first_lines(waiter);
        assert!(key.starts_with(&format!("{path}/")), "{path}: {key}");
        let delay = released_at.elapsed();
        assert!(delay < Duration::from_secs(30), "{path}: {delay:?}");
    }
}

/// The put may have been applied, so the command must not revoke the lease that it has created.
#[test]
#[ignore = "slow"]
fn put_with_a_ttl_keeps_the_key_after_a_timeout() {
    let server = Server::new().started();
    let proxy = DroppingProxy::start(server.address(), "/v3/kv/put");

    let output = Cli::new().endpoint(proxy.address).run("put key value --ttl=1h");

    assert!(!output.is_success(), "{output:?}");
    assert_eq!(server.cli().ok("get key --print-value-only"), "value\n");
}
