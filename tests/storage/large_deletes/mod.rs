//! Commands that delete very many keys, with the running binary: no client ever sees a part of one,
//! whenever the power fails, and none needs more memory than may be pending.

use std::collections::BTreeSet;
use std::env;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use serde_json::{Value, json};
use solder_base::types::Index;
use solder_core::store::{Lmdb, LmdbOptions, Options, Store};
use tempfile::TempDir;
use test_support::client::{CallError, Client, b64, prefix_end};
use test_support::fault::Hold;
use test_support::program::is_etcd;
use test_support::server::{Server, free_address};
use test_support::skip;
use test_support::watch::ResumingWatch;

const PREFIX: &[u8] = b"big/";

const KEYS: usize = 100_000;

/// Enough for thirty parts.
const SOME: usize = 30_000;

const LEASE: i64 = 7;

/// The memory of a server at work with a few clients, including what the allocator keeps. Pending
/// changes are part of it. (All of these keys would need 30 MB.)
const MEMORY_BYTES: u64 = 12 << 20;

/// So little that a delete has a hundred parts.
const SMALL: [&str; 2] = ["--pending-bytes-max=256KiB", "--flush-pages-max=64"];

/// Longer than a request's timeout, because a delete continues after it.
const PATIENCE: Duration = Duration::from_secs(120);

fn all() -> Value {
    json!({"key": b64(PREFIX), "range_end": b64(&prefix_end(PREFIX))})
}

fn put_all(client: &mut Client, keys: usize, lease: i64) {
    let put = |number: usize| {
        let key = b64(format!("big/{number:08}").as_bytes());
        json!({"request_put": {"key": key, "value": b64(b"value"), "lease": lease.to_string()}})
    };
    for from in (0..keys).step_by(100) {
        let puts: Vec<Value> = (from..keys.min(from + 100)).map(put).collect();
        client.call("/v3/kv/txn", &json!({"success": puts})).expect("a transaction");
    }
}

fn count(client: &mut Client) -> Result<i64, CallError> {
    let request = json!({"key": all()["key"], "range_end": all()["range_end"], "count_only": true});
    Ok(client.range(&request)?.count)
}

/// Counts the keys again and again, over changing connections. The count must be that of all keys,
/// and then 0.
struct Reader {
    stop: Arc<AtomicBool>,
    reads: Arc<AtomicU64>,
    thread: JoinHandle<()>,
}

impl Reader {
    fn new(server: &Server, keys: usize) -> Reader {
        let (mut client, stop, reads) =
            (server.client(), Arc::<AtomicBool>::default(), Arc::default());
        let (told, counted) = (stop.clone(), Arc::<AtomicU64>::clone(&reads));
        let thread = thread::spawn(move || {
            let mut gone = false;
            while !told.load(Ordering::Relaxed) {
                if let Ok(count) = count(&mut client) {
                    assert!(
                        count == 0 || (count == keys as i64 && !gone),
                        "{count} of {keys} keys, gone: {gone}"
                    );
                    gone = count == 0;
                    counted.fetch_add(1, Ordering::Relaxed);
                }
                thread::sleep(Duration::from_millis(5));
            }
        });
        Reader { stop, reads, thread }
    }

    /// Returns how often it got an answer.
    fn finish(self) -> u64 {
        self.stop.store(true, Ordering::Relaxed);
        self.thread.join().expect("it saw all or nothing");
        self.reads.load(Ordering::Relaxed)
    }
}

/// After a stop in order the database has all that was acknowledged, so the next command that is
/// half done in it is a new one.
fn flush(server: &mut Server) {
    server.terminate();
    server.start();
}

/// The command that is half done in a data directory that no process has open, and how many keys it
/// has changed.
fn half_done(server: &Server) -> Option<(Index, u32)> {
    let db = server.data_dir().join("db");
    let lmdb =
        Lmdb::open(&db, &LmdbOptions::default()).expect("the database of a server that was killed");
    let store = Store::open(Arc::new(lmdb), Options::default())
        .expect("the store of a server that was killed");
    store.partly_applied().map(|(entry, changes)| (entry.index, changes))
}

#[test]
fn a_delete_that_is_interrupted_often_is_one_delete() {
    if is_etcd() {
        return skip::unsupported("this test reads Solder's database");
    }
    let home = TempDir::new().expect("a temporary directory");
    let mut server = Server::in_dir(home.path()).args(&SMALL);
    let hold = Hold::new(&mut server, "within a command");
    server.start();
    let mut client = server.client();
    put_all(&mut client, SOME, 0);
    flush(&mut server);
    let before = client.retry(PATIENCE, |client| client.get(b"x")).revision;
    let mut follower = ResumingWatch::new(server.address(), PREFIX, before + 1);
    let reader = Reader::new(&server, SOME);

    let mut deleting = server.client();
    hold.begin();
    let delete = thread::spawn(move || deleting.call("/v3/kv/deleterange", &all()));
    let mut done = Vec::new();
    for _ in 0..8 {
        hold.wait();
        server.kill();
        done.push(half_done(&server).expect("it was killed within the delete"));
        server.spawn();
    }
    drop(hold);
    server.kill();
    server.start();
    println!("changes that were done at each kill: {done:?}");
    assert!(
        done.iter().collect::<BTreeSet<_>>().len() > 1,
        "no progress between the kills: {done:?}"
    );
    assert!(done.is_sorted(), "finished changes were repeated: {done:?}");
    // Its connection was cut.
    delete.join().expect("no panic").expect_err("the server was killed before it answered");

    assert_eq!(client.retry(PATIENCE, count), 0);
    reader.finish();
    let told = follower.wait_for_revision(before + 1);
    assert!(told.iter().all(|change| change.revision == before + 1 && change.value.is_none()));
    let keys: BTreeSet<_> = told.iter().map(|change| &change.key).collect();
    assert_eq!((keys.len(), told.len()), (SOME, SOME), "each once");
    assert!(told.is_sorted_by(|a, b| a.key < b.key), "in the order of the keys");
    assert_eq!(client.put(b"x", b"1").expect("writes go on"), before + 2);
}

/// Two boards of one cluster. One is lost for good while the other is in the middle of a delete.
#[test]
fn a_half_done_delete_is_finished_after_force_new_cluster() {
    if is_etcd() {
        return skip::unsupported("this test reads Solder's database");
    }
    let home = TempDir::new().expect("a temporary directory");
    let urls = [0, 1].map(|_| format!("http://{}", free_address()));
    let cluster = format!("--initial-cluster=n0={},n1={}", urls[0], urls[1]);
    let board = |number: usize, more: &[&str]| {
        let dir = home.path().join(format!("n{number}"));
        std::fs::create_dir_all(&dir).expect("a directory");
        let (name, url) = (format!("--name=n{number}"), &urls[number]);
        let peers = ["listen-peer-urls", "initial-advertise-peer-urls"]
            .map(|flag| format!("--{flag}={url}"));
        let flags = [&name, &cluster, &peers[0], &peers[1]].map(String::as_str);
        Server::in_dir(&dir).args([&flags[..], &SMALL, more].concat())
    };
    let mut boards = [board(0, &[]), board(1, &[])];
    let hold = Hold::new(&mut boards[0], "within a command");
    boards.iter_mut().for_each(Server::spawn);
    boards.iter_mut().for_each(|board| board.wait_until_ready().expect("it serves"));
    let mut client = boards[0].client().with_timeout(PATIENCE);
    put_all(&mut client, SOME, 0);
    flush(&mut boards[0]);
    let before = client.retry(PATIENCE, |client| client.get(b"x")).revision;

    let mut deleting = boards[0].client();
    hold.begin();
    let delete = thread::spawn(move || deleting.call("/v3/kv/deleterange", &all()));
    hold.wait();
    boards[0].kill();
    drop(hold);
    let (index, changes) = half_done(&boards[0]).expect("it was killed within the delete");
    println!("{changes} of {SOME} keys were deleted, by entry {index}");
    drop(boards);
    // Its connection was cut, unless it was done before.
    drop(delete.join().expect("no panic"));

    let mut left = board(0, &["--force-new-cluster"]);
    left.start();
    let mut client = left.client().with_timeout(PATIENCE);
    assert_eq!(count(&mut client).expect("it serves"), 0, "the delete must be complete");
    assert_eq!(
        client.put(b"x", b"1").expect("it writes"),
        before + 2,
        "the delete must take one revision"
    );
    let told = ResumingWatch::new(left.address(), PREFIX, before + 1).wait_for_revision(before + 1);
    assert_eq!(
        told.iter().filter(|change| change.revision == before + 1).count(),
        SOME,
        "each once"
    );
    left.terminate();
    assert_eq!(half_done(&left), None);
}

/// Ends a thread also if the test fails before it would.
struct StopsWhenDropped<'a>(&'a AtomicBool);

impl Drop for StopsWhenDropped<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// The highest memory use while `work` runs.
fn most_anonymous_bytes(server: &Server, work: impl FnOnce()) -> u64 {
    let (memory, stop) = (server.usage(), AtomicBool::new(false));
    thread::scope(|scope| {
        let sampler = scope.spawn(|| {
            let mut most = 0;
            while !stop.load(Ordering::Relaxed) {
                most = most.max(memory.anonymous_bytes().expect("it runs"));
                thread::sleep(Duration::from_millis(2));
            }
            most
        });
        let stops = StopsWhenDropped(&stop);
        work();
        drop(stops);
        sampler.join().expect("memory can be read")
    })
}

fn check_memory(what: &str, path: &str, body: &Value, lease: i64) {
    let server = Server::new().args(["--pending-bytes-max=1MiB"]).started();
    let mut client = server.client().with_timeout(PATIENCE);
    if lease != 0 {
        client
            .call("/v3/lease/grant", &json!({"ID": lease.to_string(), "TTL": "10000"}))
            .expect("a lease");
    }
    put_all(&mut client, KEYS, lease);
    let reader = Reader::new(&server, KEYS);
    let most = most_anonymous_bytes(&server, || {
        match client.call(path, body) {
            Ok(_) | Err(CallError::Unknown(_)) => {}
            Err(trouble) => panic!("{what}: {trouble:?}"),
        }
        // On a slow machine the request ends before the command does.
        client.retry(PATIENCE, |client| match count(client)? {
            0 => Ok(()),
            left => Err(CallError::Unknown(format!("{left} keys are left"))),
        });
    });
    let reads = reader.finish();
    println!(
        "{what}: {} KB at most, bound {} KB; {reads} reads meanwhile",
        most / 1024,
        MEMORY_BYTES / 1024
    );
    assert!(reads > 0, "no read was answered");
    // With an emulated processor, the memory is the emulator's.
    let is_judged =
        !is_etcd() && env::var_os("SOLDER_RUNNER").is_none_or(|runner| runner.is_empty());
    assert!(
        !is_judged || most <= MEMORY_BYTES,
        "{what}: {most} bytes of memory, {MEMORY_BYTES} are its bound"
    );
}

#[test]
fn a_delete_of_100_000_keys_does_not_fill_the_memory() {
    check_memory("a delete of 100 000 keys", "/v3/kv/deleterange", &all(), 0);
}

#[test]
fn the_end_of_a_lease_of_100_000_keys_does_not_fill_the_memory() {
    let revoke = json!({"ID": LEASE.to_string()});
    check_memory("the end of a lease of 100 000 keys", "/v3/lease/revoke", &revoke, LEASE);
}
