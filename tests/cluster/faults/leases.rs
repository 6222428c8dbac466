//! Clients that keep leases alive for a while, and check when they end: not too early, and not
//! never.
//!
//! After the client *sent* a keep-alive that was acknowledged, the lease must live for its whole
//! time, whichever member leads by then. It may live longer, since each new leader grants it its
//! whole time anew.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use serde_json::json;
use test_support::client::{CallError, Client, b64, number};
use test_support::wait::TIMEOUT;

pub(crate) const PREFIX: &[u8] = b"l/";

/// How late a lease may end: the leader must notice the expiry, and propose and apply the
/// revocation.
const LATE: Duration = Duration::from_secs(10);

pub(crate) struct Keeper {
    number: u64,
    clients: Vec<Client>,
    rng: fastrand::Rng,
    leases: u64,
}

/// One lease with two keys.
struct Lease {
    id: i64,
    ttl: Duration,
    /// The lease lives at least for `ttl` from here on.
    renewed: Instant,
    key: String,
}

impl Keeper {
    pub(crate) fn new(number: u64, addresses: &[SocketAddr], seed: u64) -> Keeper {
        let client =
            |address: &SocketAddr| Client::new(*address).with_timeout(Duration::from_secs(1));
        let clients = addresses.iter().map(client).collect();
        Keeper {
            number,
            clients,
            rng: fastrand::Rng::with_seed(seed ^ (number + 101) << 32),
            leases: 0,
        }
    }

    /// Handles one lease after the other. Returns the number of leases that ended in time.
    pub(crate) fn run(&mut self, stop: &AtomicBool) -> u64 {
        let mut ended = 0;
        while !stop.load(Ordering::Relaxed) {
            let Some(lease) = self.grant() else { continue };
            ended += u64::from(self.keep(lease, stop));
        }
        ended
    }

    /// Uses the next client. A failed call leaves nothing behind but a lease that expires by
    /// itself.
    fn grant(&mut self) -> Option<Lease> {
        self.leases += 1;
        let asked = Instant::now();
        let ttl = self.rng.i64(2..5);
        let answer =
            self.ask(|client| client.call("/v3/lease/grant", &json!({"TTL": ttl.to_string()})))?;
        let id = number(&answer["ID"]).expect("an id");
        let ttl = Duration::from_secs(number(&answer["TTL"]).expect("a time").unsigned_abs());
        let key = format!("l/{}/{}", self.number, self.leases);
        let put = |key: &str| json!({"request_put": {"key": b64(key.as_bytes()), "lease": id.to_string()}});
        let both = json!({"success": [put(&format!("{key}/a")), put(&format!("{key}/b"))]});
        self.ask(|client| client.call("/v3/kv/txn", &both))?;
        Some(Lease { id, ttl, renewed: asked, key })
    }

    fn keep(&mut self, mut lease: Lease, stop: &AtomicBool) -> bool {
        for _ in 0..self.rng.u8(..8) {
            thread::sleep(lease.ttl / 3);
            let asked = Instant::now();
            match self.keep_alive(lease.id) {
                Some(0) => lease.must_have_ended("a keep-alive"),
                Some(_) => lease.renewed = asked,
                None => (),
            }
        }
        while !stop.load(Ordering::Relaxed) {
            thread::sleep(Duration::from_millis(50));
            let key = format!("{}/a", lease.key);
            if self.ask(|client| client.get(key.as_bytes())).is_some_and(|rows| rows.kvs.is_empty())
            {
                lease.must_have_ended("a read");
                return true;
            }
        }
        false
    }

    /// The remaining time in seconds. 0: there is no such lease.
    fn keep_alive(&mut self, id: i64) -> Option<i64> {
        let ask = json!({"ID": id.to_string()});
        let answer = self.ask(|client| client.call("/v3/lease/keepalive", &ask))?;
        let result = answer.get("result")?;
        Some(number(&result["TTL"]).expect("a time"))
    }

    fn ask<T>(&mut self, ask: impl Fn(&mut Client) -> Result<T, CallError>) -> Option<T> {
        let answer = ask(&mut self.clients[0]);
        if answer.is_err() {
            self.clients.rotate_left(1);
            thread::sleep(Duration::from_millis(20));
        }
        answer.ok()
    }
}

impl Lease {
    #[track_caller]
    fn must_have_ended(&self, seen_by: &str) {
        let lived = self.renewed.elapsed();
        assert!(
            lived >= self.ttl,
            "lease {} of {:?} has ended, as {seen_by} shows, {lived:?} after a keep-alive that was acknowledged",
            self.id,
            self.ttl
        );
    }
}

/// Checks that all leases end once no client keeps them alive.
pub(crate) fn all_end(client: &mut Client) {
    let deadline = Instant::now() + Duration::from_secs(5) + LATE;
    loop {
        let keys = client.retry(TIMEOUT, |client| client.prefix(PREFIX)).kvs;
        let leases = client.retry(TIMEOUT, |client| client.call("/v3/lease/leases", &json!({})));
        let leases = leases["leases"].as_array().map_or(0, Vec::len);
        if keys.is_empty() && leases == 0 {
            return;
        }
        let late = Instant::now() > deadline;
        assert!(
            !late,
            "{leases} leases are forgotten, with {} keys: {:?}",
            keys.len(),
            keys.first()
        );
        thread::sleep(Duration::from_millis(100));
    }
}
