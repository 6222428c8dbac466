//! Clients that take one lock in turn, while the leader is killed and paused again and again, and
//! while leases expire: before the lock, and with it.
//!
//! The store itself is the witness. A holder writes only in transactions that hold if its lock key
//! still has its create revision, the fencing revision. If two had the lock at a time, their writes
//! would be mixed. And where a member says that a client has the lock, the client's key was the
//! oldest at the revision that the answer names.

use std::net::SocketAddr;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;
use std::{fs, thread};

use serde_json::json;
use test_support::client::{CallError, Client, b64, number, prefix_end, revision, unb64};
use test_support::cluster::Cluster;
use test_support::program;
use test_support::random::{rounds, seed};
use test_support::skip::print_uncaptured;
use test_support::wait::TIMEOUT;

use super::QUICK;
use super::boards::start_cluster;
use super::inject::{Fault, InjectFaults, a_while};
use super::knobs::Knobs;
use super::story::Ending;

const CLIENTS: u64 = 5;
const QUEUE: &[u8] = b"door/";
const WRITES: &[u8] = b"written/";

/// What the clients have seen.
#[derive(Default)]
struct Seen {
    /// Keys that had the lock, each with the revision of the answer.
    granted: Mutex<Vec<(Vec<u8>, i64)>>,
    /// Writes that came too late, and were refused.
    late: AtomicU32,
    /// Leases that ended while they waited.
    expired: AtomicU32,
}

struct Contender<'a> {
    clients: Vec<Client>,
    rng: fastrand::Rng,
    seen: &'a Seen,
    stop: &'a AtomicBool,
}

#[test]
fn a_lock_has_one_holder_at_a_time() {
    let seen = Seen::default();
    let contend = |addresses: &[SocketAddr], seed: u64, stop: &AtomicBool| {
        Contender::new(addresses, seed, &seen, stop).run();
    };
    if let Some(cluster) = while_leaders_fail("a_lock_has_one_holder_at_a_time", contend) {
        seen.judge(&mut cluster.boards[cluster.newest_leader()].client());
    }
}

/// Each command writes its fencing revision into one file when it begins, and when it ends.
#[test]
fn commands_with_a_lock_do_not_overlap() {
    let file = tempfile::NamedTempFile::new().expect("a file");
    let script =
        "echo $SOLDER_LOCK_REVISION >> \"$0\"; sleep 0.1; echo $SOLDER_LOCK_REVISION >> \"$0\"";
    let contend = |addresses: &[SocketAddr], _: u64, stop: &AtomicBool| {
        let endpoints: Vec<String> = addresses.iter().map(SocketAddr::to_string).collect();
        while !stop.load(Ordering::Relaxed) {
            let mut command = program::command(env!("CARGO_BIN_EXE_solder"));
            command.args([
                "--endpoints",
                &endpoints.join(","),
                "lock",
                "--ttl=3s",
                "--wait=10s",
                "door",
                "--",
            ]);
            // The lock may be lost, or never got, while there is no leader.
            let _ =
                command.args(["sh", "-c", script]).arg(file.path()).output().expect("it starts");
        }
    };
    if while_leaders_fail("commands_with_a_lock_do_not_overlap", contend).is_none() {
        return;
    }
    let text = fs::read_to_string(file.path()).expect("text");
    let revisions: Vec<i64> = text.lines().map(|line| line.parse().expect("a revision")).collect();
    let mixed = revisions.windows(2).find(|pair| pair[0] > pair[1]);
    assert!(mixed.is_none(), "two commands had the lock at a time: {mixed:?} in {revisions:?}");
    print_uncaptured(&format!("{} lines of commands", revisions.len()));
    assert!(revisions.len() > 10, "hardly any command got the lock");
}

/// Runs the clients while the leader is killed and paused in turn. `None`: this machine can run no
/// cluster.
fn while_leaders_fail(
    test: &str,
    client: impl Fn(&[SocketAddr], u64, &AtomicBool) + Sync,
) -> Option<Cluster> {
    let mut cluster = start_cluster(3, Knobs::plain(&QUICK))?;
    let seed = seed();
    print_uncaptured(&format!("again with SEED={seed} cargo test --test integration {test}"));
    let (stop, addresses) = (AtomicBool::new(false), cluster.addresses());
    thread::scope(|scope| {
        let _ending = Ending(&stop);
        for number in 0..CLIENTS {
            let (client, stop, addresses) = (&client, &stop, &addresses);
            scope.spawn(move || client(addresses, seed ^ number, stop));
        }
        let mut rng = fastrand::Rng::with_seed(seed);
        for round in 0..rounds(6, 12) {
            let fault = if round % 2 == 0 { Fault::KillLeader } else { Fault::PauseLeader };
            cluster.inflict(fault, &mut rng);
            a_while(&mut rng);
            cluster.heal();
            a_while(&mut rng);
        }
    });
    Some(cluster)
}

impl Contender<'_> {
    fn new<'a>(
        addresses: &[SocketAddr],
        seed: u64,
        seen: &'a Seen,
        stop: &'a AtomicBool,
    ) -> Contender<'a> {
        let client =
            |address: &SocketAddr| Client::new(*address).with_timeout(Duration::from_secs(3));
        let mut rng = fastrand::Rng::with_seed(seed);
        let mut clients: Vec<Client> = addresses.iter().map(client).collect();
        rng.shuffle(&mut clients);
        Contender { clients, rng, seen, stop }
    }

    fn run(&mut self) {
        while !self.stop.load(Ordering::Relaxed) {
            let Some(lease) = self.grant() else { continue };
            if let Some(key) = self.lock(lease) {
                self.hold(&key);
            }
            // Otherwise the others wait until the lease ends: each new leader grants it its whole
            // time anew.
            if self.rng.u8(..8) > 0 {
                let ask = json!({"ID": lease.to_string()});
                let _ = (0..5)
                    .find(|_| self.ask(|client| client.call("/v3/lease/revoke", &ask)).is_ok());
            }
        }
    }

    /// Any member may be dead or paused: the next one is asked then.
    fn ask<T>(
        &mut self,
        ask: impl Fn(&mut Client) -> Result<T, CallError>,
    ) -> Result<T, CallError> {
        let answer = ask(&mut self.clients[0]);
        if matches!(answer, Err(CallError::Unknown(_) | CallError::NotSent(_))) {
            self.clients.rotate_left(1);
            thread::sleep(Duration::from_millis(20));
        }
        answer
    }

    fn grant(&mut self) -> Option<i64> {
        let ttl = self.rng.i64(1..4);
        let answer =
            self.ask(|client| client.call("/v3/lease/grant", &json!({"TTL": ttl}))).ok()?;
        number(&answer["ID"]).ok()
    }

    /// Asks for the lock until there is an answer. Most clients keep their leases alive meanwhile,
    /// the others wait in vain.
    fn lock(&mut self, lease: i64) -> Option<Vec<u8>> {
        let (is_kept, is_answered) = (self.rng.u8(..4) > 0, AtomicBool::new(false));
        let addresses: Vec<SocketAddr> = self.clients.iter().map(Client::address).collect();
        thread::scope(|scope| {
            let _ending = Ending(&is_answered);
            if is_kept {
                scope.spawn(|| keep_alive(&addresses, lease, &is_answered));
            }
            self.wait(lease)
        })
    }

    fn wait(&mut self, lease: i64) -> Option<Vec<u8>> {
        let ask = json!({"name": b64(b"door"), "lease": lease.to_string()});
        while !self.stop.load(Ordering::Relaxed) {
            // The client gives up after a while. Its place in the queue is lost then, unless it has
            // the lock.
            match self.ask(|client| client.call("/v3/lock/lock", &ask)) {
                Ok(answer) => {
                    let key = unb64(&answer["key"]).expect("a key");
                    let at = revision(&answer).expect("a revision");
                    self.seen.granted.lock().expect("no panic").push((key.clone(), at));
                    return Some(key);
                }
                Err(CallError::Rejected { message, .. }) => {
                    let known = ["session is expired", "lease not found"];
                    assert!(known.iter().any(|end| message.ends_with(end)), "{message}");
                    self.seen.expired.fetch_add(1, Ordering::Relaxed);
                    return None;
                }
                Err(_) => {}
            }
        }
        None
    }

    /// Writes a few times. Some holders sleep meanwhile, and go on when their lease has ended long
    /// ago.
    fn hold(&mut self, key: &[u8]) {
        let Ok(rows) = self.ask(|client| client.get(key)) else { return };
        let Some(fence) = rows.kvs.first().map(|row| row.create_revision) else { return };
        let sleeps_at = self.rng.u32(..40);
        for write in 0..self.rng.u32(1..20) {
            thread::sleep(Duration::from_millis(
                self.rng.u64(..if write == sleeps_at { 4000 } else { 50 }),
            ));
            let to = format!("{}{fence:012}/{write}", String::from_utf8_lossy(WRITES));
            let txn = json!({
                "compare": [{"key": b64(key), "target": "CREATE", "create_revision": fence.to_string()}],
                "success": [{"request_put": {"key": b64(to.as_bytes())}}],
            });
            if let Ok(answer) = self.ask(|client| client.call("/v3/kv/txn", &txn))
                && answer["succeeded"] != true
            {
                self.seen.late.fetch_add(1, Ordering::Relaxed);
                return;
            }
        }
        if self.rng.bool() {
            let _ = self.ask(|client| client.call("/v3/lock/unlock", &json!({"key": b64(key)})));
        }
    }
}

fn keep_alive(addresses: &[SocketAddr], lease: i64, is_answered: &AtomicBool) {
    for address in addresses.iter().cycle() {
        let mut client = Client::new(*address).with_timeout(Duration::from_millis(500));
        while client.call("/v3/lease/keepalive", &json!({"ID": lease.to_string()})).is_ok() {
            thread::sleep(Duration::from_millis(100));
            if is_answered.load(Ordering::Relaxed) {
                return;
            }
        }
        if is_answered.load(Ordering::Relaxed) {
            return;
        }
        thread::sleep(Duration::from_millis(10));
    }
}

impl Seen {
    fn judge(self, client: &mut Client) {
        let granted = self.granted.into_inner().expect("no thread panicked");
        for (key, at) in &granted {
            let oldest = json!({
                "key": b64(QUEUE), "range_end": b64(&prefix_end(QUEUE)), "revision": at.to_string(),
                "sort_target": "CREATE", "sort_order": "ASCEND", "limit": 1,
            });
            let rows = client.retry(TIMEOUT, |client| client.range(&oldest)).kvs;
            let holder = rows.first().map(|row| String::from_utf8_lossy(&row.key).into_owned());
            assert_eq!(holder.as_deref(), Some(&*String::from_utf8_lossy(key)), "at revision {at}");
        }
        let mut writes = client.retry(TIMEOUT, |client| client.prefix(WRITES)).kvs;
        writes.sort_by_key(|row| row.mod_revision);
        // `written/000000000017/3`: the first number is the fencing revision.
        let keys: Vec<_> = writes.iter().map(|row| String::from_utf8_lossy(&row.key)).collect();
        let fence = |key: &str| key.split('/').nth(1).map(str::to_owned);
        let mixed = keys.windows(2).find(|pair| fence(&pair[0]) > fence(&pair[1]));
        assert!(mixed.is_none(), "two had the lock at a time: {mixed:?}");
        let (late, expired) = (self.late.into_inner(), self.expired.into_inner());
        print_uncaptured(&format!(
            "{} times the lock, {} writes, {late} came too late, {expired} leases ended while they waited",
            granted.len(),
            writes.len()
        ));
        assert!(granted.len() > 5 && writes.len() > 5, "hardly any client got the lock");
    }
}
