//! Clients that check, during a fault test, that leases expire eventually but never early.
//!
//! A client grants a lease, attaches keys to it, renews it a few times, and then waits for the keys
//! to disappear. The lease must last for its full TTL from the moment that the client *sent* the
//! last successful renewal. A slow or failed request, or a new leader, only makes the lease seem to
//! last longer, so no fault can fail a correct server.

use std::net::SocketAddr;
use std::thread;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use test_support::StopFlag;
use test_support::client::{CallError, Client, b64, number};
use test_support::wait::{self, TIMEOUT};

use crate::cluster::storage::history::failover::FailoverClient;

const KEY_PREFIX: &str = "l/";

/// Each client of a workload mixes a different offset into the seed. The clients that send puts and
/// gets use the lower offsets.
const FIRST_SEED_OFFSET: u64 = 101;

/// All TTLs are shorter than this.
const TTL_LIMIT_SECS: i64 = 5;

/// The time that the leader may take to notice an expired lease and revoke it.
const REVOKE_DELAY_MAX: Duration = Duration::from_secs(10);

pub(super) struct LeaseClient {
    id: u64,
    members: FailoverClient,
    rng: fastrand::Rng,
    /// Makes each lease's keys unique, even if an attempt took effect although it seemed to fail.
    grant_attempts: u64,
}

struct Lease {
    id: i64,
    ttl: Duration,
    /// When the client sent the grant, or the last successful renewal.
    renewed_at: Instant,
    /// One of the attached keys.
    key: String,
}

impl LeaseClient {
    pub(super) fn new(id: u64, addresses: &[SocketAddr], seed: u64) -> LeaseClient {
        let own_seed = seed ^ ((FIRST_SEED_OFFSET + id) << 32);
        LeaseClient {
            id,
            members: FailoverClient::new(addresses, Duration::from_secs(1)),
            rng: fastrand::Rng::with_seed(own_seed),
            grant_attempts: 0,
        }
    }

    /// Checks one lease after another. Returns the number of leases that it saw expire.
    pub(super) fn run(&mut self, stop: &StopFlag) -> u64 {
        let mut expired = 0;
        while !stop.is_set() {
            let Some(mut lease) = self.grant() else { continue };
            let renewals = self.rng.u8(..8);
            for _ in 0..renewals {
                thread::sleep(lease.ttl / 3);
                self.renew(&mut lease);
            }
            if self.wait_for_expiry(&lease, stop) {
                expired += 1;
            }
        }
        expired
    }

    /// Grants a lease, and attaches two keys. If a request fails, the lease is left to expire.
    fn grant(&mut self) -> Option<Lease> {
        self.grant_attempts += 1;
        let sent_at = Instant::now();
        let request = json!({"TTL": self.rng.i64(2..TTL_LIMIT_SECS).to_string()});
        let response = self.call("/v3/lease/grant", &request)?;
        let id = number(&response["ID"]).unwrap();
        // The TTL in the response is the binding one.
        let ttl = Duration::from_secs(number(&response["TTL"]).unwrap().unsigned_abs());

        let prefix = format!("{KEY_PREFIX}{}/{}", self.id, self.grant_attempts);
        // An expiry deletes both keys in one revision, so the client needs to poll only the first.
        // The workload's watches see that revision as two events.
        let keys = [format!("{prefix}/a"), format!("{prefix}/b")];
        let puts = keys.each_ref().map(
            |key| json!({"request_put": {"key": b64(key.as_bytes()), "lease": id.to_string()}}),
        );
        self.call("/v3/kv/txn", &json!({"success": puts}))?;

        Some(Lease { id, ttl, renewed_at: sent_at, key: keys[0].clone() })
    }

    fn renew(&mut self, lease: &mut Lease) {
        let sent_at = Instant::now();
        let request = json!({"ID": lease.id.to_string()});
        let Some(response) = self.call("/v3/lease/keepalive", &request) else { return };
        // A renewal is a streaming call, whose response has either `result` or `error`.
        let Some(result) = response.get("result") else { return };

        // A TTL of 0 means that the lease no longer exists.
        match number(&result["TTL"]).unwrap() {
            0 => lease.assert_may_have_expired(),
            _ => lease.renewed_at = sent_at,
        }
    }

    /// Returns false if the workload stopped before the lease expired. There is no timeout, because
    /// faults can delay the expiry for any length of time.
    fn wait_for_expiry(&mut self, lease: &Lease, stop: &StopFlag) -> bool {
        while !stop.is_set() {
            thread::sleep(Duration::from_millis(50));
            let range = self.send(|client| client.get(lease.key.as_bytes()));
            if range.is_some_and(|range| range.kvs.is_empty()) {
                lease.assert_may_have_expired();
                return true;
            }
        }
        false
    }

    fn call(&mut self, path: &str, request: &Value) -> Option<Value> {
        self.send(|client| client.call(path, request))
    }

    /// Makes one attempt. After a failure, the next request goes to another member.
    fn send<T>(&mut self, request: impl Fn(&mut Client) -> Result<T, CallError>) -> Option<T> {
        let result = request(self.members.current());
        if result.is_err() {
            self.members.fail_over(Duration::from_millis(20));
        }
        result.ok()
    }
}

impl Lease {
    /// Call this when the lease is found to be gone. Fails if that is too early.
    #[track_caller]
    fn assert_may_have_expired(&self) {
        let Lease { id, ttl, renewed_at, .. } = self;
        let age = renewed_at.elapsed();
        assert!(age >= *ttl, "lease {id} with TTL {ttl:?} expired {age:?} after its renewal");
    }
}

/// Checks that all leases and their keys disappear. Call it after the clients have stopped.
pub(super) fn wait_until_all_expire(client: &mut Client) {
    let timeout = Duration::from_secs(TTL_LIMIT_SECS.unsigned_abs()) + REVOKE_DELAY_MAX;
    wait::until_ok(timeout, || check_no_leases(client));
}

fn check_no_leases(client: &mut Client) -> Result<(), String> {
    let keys = client.retry(TIMEOUT, |client| client.get_prefix(KEY_PREFIX.as_bytes())).kvs;
    let response = client.retry(TIMEOUT, |client| client.call("/v3/lease/leases", &json!({})));
    let leases = response["leases"].as_array().map_or(0, Vec::len);

    if leases > 0 || !keys.is_empty() {
        return Err(format!("{leases} leases and {} keys remain: {:?}", keys.len(), keys.first()));
    }
    Ok(())
}
