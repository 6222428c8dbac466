//! Kills a server between two parts of a large delete. After a restart, the server must finish the
//! delete, and clients must see a single atomic delete with one revision.
//!
//! The server applies a large delete in parts, and writes its progress to the database, to limit
//! its memory use. A `Hold` stops the server at a named point in its code: `begin` arms it, also
//! for later processes, `wait` blocks until the server is stopped there, and `release` disarms it.
//! `spawn` starts the server without waiting until it is ready. `sample_key_counts` counts the keys
//! repeatedly in the background.

use std::sync::Arc;
use std::thread::{self, JoinHandle};

use serde_json::Value;
use solder_base::types::Index;
use solder_mvcc::store::{Lmdb, LmdbOptions, Options, Store};
use test_support::client::CallError;
use test_support::fault::Hold;
use test_support::watch::ResumingWatch;
use test_support::{Cluster, Server, require};

use super::keys::{
    DELETE_TIMEOUT, NO_LEASE, PREFIX, assert_delete_was_atomic, count_keys, delete_keys, put_keys,
    sample_key_counts,
};

const KEYS: usize = 30_000;

/// These limits make the server split the delete into dozens of parts.
const SMALL_PARTS: [&str; 2] = ["--pending-bytes-max=256KiB", "--flush-pages-max=64"];

/// The point in the server's code between two parts of a command.
const BETWEEN_PARTS: &str = "within a command";

#[test]
#[ignore = "slow"]
fn delete_stays_atomic_across_repeated_kills() {
    require::solder();
    let mut server = Server::new().args(SMALL_PARTS);
    let hold = Hold::new(&mut server, BETWEEN_PARTS);
    server.start();
    let delete_revision = put_and_flush_keys(&mut server) + 1;
    let mut watch = ResumingWatch::new(server.address(), PREFIX, delete_revision);
    let key_counts = sample_key_counts(&server);

    // Each process continues the delete, and is killed before it can finish.
    hold.begin();
    let delete = delete_in_background(&server);
    let mut progress = Vec::new();
    // Eight kills are too few for the delete to finish.
    for _ in 0..8 {
        hold.wait();
        server.kill();
        progress.push(partial_delete(&server).expect("the kill interrupted the delete"));
        server.spawn();
    }
    assert!(progress.is_sorted(), "a restart repeated finished parts: {progress:?}");
    assert!(progress.first() < progress.last(), "no process made progress: {progress:?}");
    delete.join().unwrap().expect_err("the server was killed before it responded");

    // The last process finishes the delete.
    hold.release();
    server.kill();
    server.start();
    let mut client = server.client();
    assert_eq!(client.retry(DELETE_TIMEOUT, count_keys), 0);
    assert_delete_was_atomic(&key_counts.stop(), KEYS);

    // The watch gets one delete event for each key, in key order, all with the same revision.
    let events = watch.wait_for_revision(delete_revision);
    assert_eq!(events.len(), KEYS);
    assert!(events.is_sorted_by(|a, b| a.key < b.key));
    assert!(events.iter().all(|event| event.revision == delete_revision && event.value.is_none()));
    // `put` returns its revision, which shows that the delete took only one.
    assert_eq!(client.put(b"x", b"1").unwrap(), delete_revision + 1);
}

#[test]
#[ignore = "slow"]
fn force_new_cluster_finishes_an_interrupted_delete() {
    require::solder();
    let mut cluster = Cluster::named(&["survivor", "lost"]);
    cluster.flags.extend(SMALL_PARTS.map(String::from));
    cluster.configure_all();
    let hold = Hold::new(cluster.server_mut("survivor"), BETWEEN_PARTS);
    cluster.start_all();
    let delete_revision = put_and_flush_keys(cluster.server_mut("survivor")) + 1;

    // Both members die during the delete.
    hold.begin();
    let delete = delete_in_background(cluster.server("survivor"));
    hold.wait();
    cluster.kill("survivor");
    cluster.kill("lost");
    hold.release();
    assert!(partial_delete(cluster.server("survivor")).is_some());
    let _response_or_error = delete.join().unwrap();

    // The survivor restarts as a single-member cluster.
    cluster.configure("survivor", &["survivor", "lost"], &["--force-new-cluster"]);
    let survivor = cluster.server_mut("survivor");
    survivor.start();

    // The delete is complete, and took one revision.
    let mut client = survivor.client().with_timeout(DELETE_TIMEOUT);
    assert_eq!(count_keys(&mut client).unwrap(), 0);
    assert_eq!(client.put(b"x", b"1").unwrap(), delete_revision + 1);

    let mut watch = ResumingWatch::new(survivor.address(), PREFIX, delete_revision);
    let events = watch.wait_for_revision(delete_revision);
    assert_eq!(events.iter().filter(|event| event.revision == delete_revision).count(), KEYS);

    survivor.terminate();
    assert_eq!(partial_delete(survivor), None);
}

/// Puts the keys, and returns the store's revision.
///
/// A clean restart flushes the puts to the database, so the delete is the only command that a later
/// kill can interrupt.
fn put_and_flush_keys(server: &mut Server) -> i64 {
    let mut client = server.client().with_timeout(DELETE_TIMEOUT);
    put_keys(&mut client, KEYS, NO_LEASE);

    server.terminate();
    server.start();
    client.retry(DELETE_TIMEOUT, |client| client.get(b"x")).revision
}

/// Sends the delete from another thread, because the call blocks while the server is held.
fn delete_in_background(server: &Server) -> JoinHandle<Result<Value, CallError>> {
    let mut client = server.client();
    thread::spawn(move || delete_keys(&mut client))
}

/// How far an interrupted delete has got.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct PartialDelete {
    entry_index: Index,
    deleted_keys: u32,
}

/// Looks for an interrupted delete in the database of a stopped server.
fn partial_delete(server: &Server) -> Option<PartialDelete> {
    let lmdb = Lmdb::open(&server.data_dir().join("db"), &LmdbOptions::default()).unwrap();
    let store = Store::open(Arc::new(lmdb), Options::default()).unwrap();

    let (entry, deleted_keys) = store.partly_applied()?;
    Some(PartialDelete { entry_index: entry.index, deleted_keys })
}
