//! A client for the lock test. It repeatedly acquires a lock through etcd's lock API, and writes
//! while it holds the lock.
//!
//! A lock request creates the key `door/LEASE`, attached to the client's lease, and returns once
//! that key is the oldest. The end of the lease deletes the key, so a client can lose the lock
//! without noticing. Each write therefore succeeds only if the key still has its create revision,
//! the *fencing token*.
//!
//! The client misbehaves at random, so that leases expire at every stage: it may not renew its
//! lease while it waits, stall while it holds the lock, or never unlock.

use std::net::SocketAddr;
use std::ops::Range;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU32, Ordering};
use std::thread;
use std::time::Duration;

use serde_json::{Value, json};
use test_support::StopFlag;
use test_support::client::{CallError, Client, b64, number, revision, unb64};

use crate::cluster::storage::history::failover::FailoverClient;

pub(super) const LOCK_NAME: &str = "door";

/// A holder writes the keys `written/TOKEN/SEQUENCE`.
pub(super) const WRITE_PREFIX: &str = "written/";

const LEASE_TTL_SECS: Range<i64> = 1..4;
const WRITES_PER_HOLDER: Range<u32> = 1..20;

const PAUSE_MS_MAX: u64 = 50;
/// A stall often outlasts the lease.
const STALL_MS_MAX: u64 = 4000;

/// The endings of etcd's error messages for a lock request whose lease has expired.
const LEASE_EXPIRED_ERRORS: [&str; 2] = ["session is expired", "lease not found"];

/// The results of all contenders. The lock test checks the grants, and only prints the counters.
#[derive(Default)]
pub(super) struct Observations {
    pub(super) grants: Mutex<Vec<Grant>>,
    /// Writes that failed because the client no longer held the lock.
    pub(super) fenced_writes: AtomicU32,
    /// Lock requests whose lease expired before they got the lock.
    pub(super) expired_waiters: AtomicU32,
}

/// A successful response to a lock request.
pub(super) struct Grant {
    pub(super) key: String,
    /// The revision in the response header. The lock test checks that `key` was the oldest key in
    /// the lock's queue at this revision.
    pub(super) revision: i64,
}

pub(super) struct Contender<'a> {
    members: FailoverClient,
    rng: fastrand::Rng,
    observations: &'a Observations,
    stop: &'a StopFlag,
}

impl<'a> Contender<'a> {
    pub(super) fn new(
        addresses: &[SocketAddr],
        seed: u64,
        observations: &'a Observations,
        stop: &'a StopFlag,
    ) -> Contender<'a> {
        let mut rng = fastrand::Rng::with_seed(seed);
        let mut addresses = addresses.to_vec();
        rng.shuffle(&mut addresses);
        let members = FailoverClient::new(&addresses, Duration::from_secs(3));
        Contender { members, rng, observations, stop }
    }

    pub(super) fn run(&mut self) {
        while !self.stop.is_set() {
            let Some(lease) = self.grant_lease() else { continue };
            if let Some(key) = self.acquire(lease) {
                self.hold(&key);
            }
            // An abandoned lease blocks the others until it expires, and each new leader restarts
            // its TTL. So revoke most leases.
            let abandons_lease = self.one_in(8);
            if !abandons_lease {
                self.revoke_lease(lease);
            }
        }
    }

    fn grant_lease(&mut self) -> Option<i64> {
        let request = json!({"TTL": self.rng.i64(LEASE_TTL_SECS)});
        let response = self.call("/v3/lease/grant", &request).ok()?;
        number(&response["ID"]).ok()
    }

    fn revoke_lease(&mut self, lease: i64) {
        for _attempt in 0..5 {
            if self.call("/v3/lease/revoke", &json!({"ID": lease.to_string()})).is_ok() {
                return;
            }
        }
    }

    /// Waits for the lock, and returns the lock key. Usually, another thread renews the lease.
    fn acquire(&mut self, lease: i64) -> Option<String> {
        let neglects_lease = self.one_in(4);
        let addresses = self.members.addresses();

        let done_waiting = StopFlag::default();
        thread::scope(|scope| {
            let _stop_renewing = done_waiting.set_on_drop();
            if !neglects_lease {
                scope.spawn(|| keep_alive(&addresses, lease, &done_waiting));
            }
            self.request_lock(lease)
        })
    }

    /// Returns `None` if the lease expires or the test stops first.
    fn request_lock(&mut self, lease: i64) -> Option<String> {
        let request = json!({"name": b64(LOCK_NAME.as_bytes()), "lease": lease.to_string()});
        while !self.stop.is_set() {
            match self.call("/v3/lock/lock", &request) {
                Ok(response) => {
                    let key = String::from_utf8(unb64(&response["key"]).unwrap()).unwrap();
                    let grant = Grant { key: key.clone(), revision: revision(&response).unwrap() };
                    self.observations.grants.lock().unwrap().push(grant);
                    return Some(key);
                }
                Err(CallError::Rejected { message, .. }) => {
                    let is_expired = LEASE_EXPIRED_ERRORS.iter().any(|end| message.ends_with(end));
                    assert!(is_expired, "{message}");
                    self.observations.expired_waiters.fetch_add(1, Ordering::Relaxed);
                    return None;
                }
                // After a timeout, the client loses its position in the queue, unless it already
                // has the lock. Either way, it can send the request again.
                Err(CallError::Unknown(_) | CallError::NotSent(_)) => {}
            }
        }
        None
    }

    /// Makes several fenced writes without renewing the lease, and unlocks half of the time.
    fn hold(&mut self, key: &str) {
        // The lock response has no create revision, so read it from the key. If the key is missing,
        // the lease has already expired.
        let Ok(range) = self.send(|client| client.get(key.as_bytes())) else { return };
        let Some(token) = range.kvs.first().map(|kv| kv.create_revision) else { return };

        // A holder makes 10 writes on average, so one holder in four reaches its stall.
        let stalled_write = self.rng.u32(..40);
        for sequence in 0..self.rng.u32(WRITES_PER_HOLDER) {
            let pause_ms_max = if sequence == stalled_write { STALL_MS_MAX } else { PAUSE_MS_MAX };
            thread::sleep(Duration::from_millis(self.rng.u64(..pause_ms_max)));

            let result = self.call("/v3/kv/txn", &fenced_write(key, token, sequence));
            // The comparison failed, so the lock key no longer exists. After an error, the client
            // continues instead: each write has its own key, and is safe whether or not it was
            // applied.
            if result.is_ok_and(|response| response["succeeded"] != true) {
                self.observations.fenced_writes.fetch_add(1, Ordering::Relaxed);
                return;
            }
        }

        if self.rng.bool() {
            let _ = self.call("/v3/lock/unlock", &json!({"key": b64(key.as_bytes())}));
        }
    }

    fn one_in(&mut self, chances: u8) -> bool {
        self.rng.u8(..chances) == 0
    }

    fn call(&mut self, path: &str, request: &Value) -> Result<Value, CallError> {
        self.send(|client| client.call(path, request))
    }

    /// Makes one attempt. If the member does not respond, the next request goes to another member.
    fn send<T>(
        &mut self,
        request: impl Fn(&mut Client) -> Result<T, CallError>,
    ) -> Result<T, CallError> {
        let result = request(self.members.current());
        if matches!(result, Err(CallError::Unknown(_) | CallError::NotSent(_))) {
            self.members.fail_over(Duration::from_millis(20));
        }
        result
    }
}

/// Returns a transaction that writes a key only if `lock_key` still has this fencing token.
fn fenced_write(lock_key: &str, token: i64, sequence: u32) -> Value {
    let key = format!("{WRITE_PREFIX}{token}/{sequence}");
    json!({
        "compare": [{
            "key": b64(lock_key.as_bytes()),
            "target": "CREATE",
            "create_revision": token.to_string(),
        }],
        "success": [{"request_put": {"key": b64(key.as_bytes())}}],
    })
}

fn keep_alive(addresses: &[SocketAddr], lease: i64, stop: &StopFlag) {
    let mut members = FailoverClient::new(addresses, Duration::from_millis(500));
    let request = json!({"ID": lease.to_string()});
    while !stop.is_set() {
        match members.current().call("/v3/lease/keepalive", &request) {
            Ok(_) => thread::sleep(Duration::from_millis(100)),
            Err(_) => members.fail_over(Duration::from_millis(10)),
        }
    }
}
