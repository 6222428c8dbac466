//! Writes data to a real etcd, imports a snapshot of it with `solder snapshot restore`, and checks
//! that Solder gives the same responses as etcd. A *history* is a random sequence of writes.
//!
//! These tests need the path of etcd in the variable `ETCD`.

use fastrand::Rng;
use serde_json::{Value, json};
use test_support::client::{b64, number, revision};
use test_support::http::{Connection, Request, Stream};
use test_support::{Client, Cluster, Server, random, wait};

use super::{
    Etcd, cli_without_server, import_into_new_server, import_with_flags, snapshot_restore_args,
};

const WRITES_PER_HISTORY: usize = 60;

/// Lease IDs are signed, so these include a negative ID and the largest one.
const LEASES: [i64; 3] = [-5, 7, i64::MAX];
const NO_LEASE: i64 = 0;

/// The key `\0` in base64. As both ends of a range, it selects all keys.
const ZERO_KEY: &str = "AA==";

/// The test writes this key last, so that a watch knows when it has seen all events.
const LAST_KEY: &[u8] = b"last";

#[test]
#[ignore = "needs etcd"]
fn every_read_of_a_random_history_is_the_same_after_the_import() {
    for seed in random::seeds(0..6) {
        let etcd = Etcd::start();
        let mut rng = Rng::with_seed(seed);
        let mut client = etcd.server.client();
        for lease in LEASES {
            grant(&mut client, lease);
        }

        // Two of three seeds also compact the history at a random revision.
        let newest = write_random_history(&mut client, &mut rng);
        let is_compacted = !seed.is_multiple_of(3);
        let oldest_readable = if is_compacted { rng.i64(2..=newest) } else { 1 };
        if is_compacted {
            call(
                &mut client,
                "kv/compaction",
                json!({"revision": oldest_readable, "physical": true}),
            );
        }

        let solder = import_into_new_server(&etcd.save_snapshot()).started();

        // Later writes must have the same effects too. For example, revoking an imported lease
        // must delete the same keys.
        for server in [&etcd.server, &solder] {
            // Both servers get the same writes, which differ from those of the first history.
            write_random_history(&mut server.client(), &mut Rng::with_seed(!seed));
            server.client().put(LAST_KEY, b"").unwrap();
        }
        assert_same_history(&etcd.server, &solder, oldest_readable);
    }
}

/// `etcdutl snapshot restore --bump-revision` raises the revision by adding an empty row to the
/// database. `--mark-compacted` records a compaction at that revision, but deletes nothing. Solder
/// must keep the revision, and delete the old versions itself.
#[test]
#[ignore = "needs etcd"]
fn a_bumped_revision_is_kept_and_its_compaction_is_finished() {
    const VALUE_BYTES: usize = 100_000;
    let etcd = Etcd::start();
    // Write revisions 2 to 11.
    for version in 0..10 {
        etcd.server.client().put(b"a", &[version; VALUE_BYTES]).unwrap();
    }
    // etcdutl restores into this directory, and raises the revision from 11 to 111.
    let bumped = etcd.server.path("bumped");
    let flags = "--bump-revision=100 --mark-compacted";
    etcd.etcdutl().ok(snapshot_restore_args(&etcd.save_snapshot(), &bumped, flags));

    // Unlike a snapshot, a database file in a data directory does not end with a hash.
    let solder = import_with_flags(&bumped.join("member/snap/db"), "--skip-hash-check").started();

    let mut client = solder.client();
    let read = client.get(b"a").unwrap();
    assert_eq!(read.revision, 111);
    assert_eq!(read.kvs[0].mod_revision, 11);
    assert_eq!(solder.cli().error_code("get a --rev=110"), "out-of-range");
    wait::until("the old versions are deleted", || {
        let status = call(&mut client, "maintenance/status", json!({}));
        // The import has all ten versions of the value, so this size shows that some are gone.
        number(&status["dbSizeInUse"]).unwrap() < 8 * VALUE_BYTES as i64
    });
}

#[test]
#[ignore = "needs etcd"]
fn imported_members_form_a_cluster_and_pass_the_data_to_a_new_member() {
    let etcd = Etcd::start_with_flags("--max-request-bytes=3000000");
    // This value is larger than any request that Solder accepts by default.
    let large = vec![7; 2 << 20];
    let revision = etcd.server.client().put(b"large", &large).unwrap();
    let snapshot = etcd.save_snapshot();

    let cluster = Cluster::named(&["a", "b"]);
    let members = cluster.initial_cluster(&cluster.all());
    for name in ["a", "b"] {
        let flags = format!("--name={name} --initial-cluster={members}");
        // Each member imports the snapshot separately, before its first start.
        cli_without_server().ok(snapshot_restore_args(&snapshot, &cluster.data_dir(name), &flags));
    }
    let mut cluster = cluster.bootstrap();
    cluster.assert_same_data_at(revision);

    let (learner, _) = cluster.join_learner();
    // A serializable read uses the member's own copy of the data, without asking the leader.
    let local_read = json!({"key": b64(b"large"), "serializable": true});
    wait::until("the new member has the value", || {
        match cluster.client(learner).range(&local_read) {
            Ok(read) => read.kvs.first().is_some_and(|kv| kv.value == large),
            Err(_) => false,
        }
    });
}

#[track_caller]
fn call(client: &mut Client, path: &str, request: Value) -> Value {
    client.call(&format!("/v3/{path}"), &request).unwrap()
}

fn grant(client: &mut Client, lease: i64) {
    call(client, "lease/grant", json!({"ID": lease.to_string(), "TTL": 3600}));
}

/// Makes random changes, and returns the last revision.
fn write_random_history(client: &mut Client, rng: &mut Rng) -> i64 {
    for _ in 0..WRITES_PER_HISTORY {
        let key = random_key(rng);
        match rng.u8(..20) {
            0 => revoke_and_grant_again(client, random_lease(rng)),
            1..4 => delete_range(client, &key, &random_key(rng)),
            4..8 => write_transaction(client, rng, &key),
            _ => {
                call(client, "kv/put", random_put(rng, &key));
            }
        }
    }
    // Any read reports the current revision, even if its key does not exist.
    client.get(LAST_KEY).unwrap().revision
}

fn revoke_and_grant_again(client: &mut Client, lease: i64) {
    call(client, "lease/revoke", json!({"ID": lease.to_string()}));
    grant(client, lease);
}

fn delete_range(client: &mut Client, start: &[u8], end: &[u8]) {
    call(client, "kv/deleterange", json!({"key": b64(start), "range_end": b64(end)}));
}

/// Makes three changes at one revision. The puts are not in key order, so a watch shows whether the
/// import has kept the order within a revision.
fn write_transaction(client: &mut Client, rng: &mut Rng, key: &[u8]) {
    let operations = json!([
        {"request_put": random_put(rng, &[key, b"b"].concat())},
        {"request_delete_range": {"key": b64(key)}},
        {"request_put": random_put(rng, &[key, b"a"].concat())},
    ]);
    call(client, "kv/txn", json!({"success": operations}));
}

fn random_lease(rng: &mut Rng) -> i64 {
    LEASES[rng.usize(..LEASES.len())]
}

/// Returns one of only 20 keys (4 of one byte, 16 of two), so that writes often hit the same key.
fn random_key(rng: &mut Rng) -> Vec<u8> {
    const BYTES: [u8; 4] = [0, b'a', b'b', 0xff];
    (0..rng.usize(1..3)).map(|_| BYTES[rng.usize(..BYTES.len())]).collect()
}

/// Returns a put whose value is sometimes empty, and sometimes longer than one of etcd's pages.
fn random_put(rng: &mut Rng, key: &[u8]) -> Value {
    let bytes_max = if rng.u8(..15) == 0 { 10_000 } else { 20 };
    let mut value = vec![0; rng.usize(..bytes_max)];
    rng.fill(&mut value);

    let lease = if rng.bool() { random_lease(rng) } else { NO_LEASE };
    json!({"key": b64(key), "value": b64(&value), "lease": lease.to_string()})
}

/// Compares the reads at each revision from `oldest_readable` on, and the later events.
fn assert_same_history(etcd: &Server, solder: &Server, oldest_readable: i64) {
    let mut etcd_client = etcd.client();
    let mut solder_client = solder.client();
    let newest = etcd_client.get(LAST_KEY).unwrap().revision;

    // The first and last reads are outside the history, and must fail in the same way. The
    // exception is an `oldest_readable` of 1: a read at revision 0 returns the current state.
    for at in oldest_readable - 1..=newest + 1 {
        let expected = read_all(&mut etcd_client, at);
        let actual = read_all(&mut solder_client, at);
        assert_eq!(actual, expected, "at revision {at}");
    }

    // The watch asks for previous values. An event at revision N has its previous value from
    // revision N - 1, so the first event whose previous value is readable is at `oldest + 1`.
    assert_eq!(events_from(solder, oldest_readable + 1), events_from(etcd, oldest_readable + 1));
}

/// Returns the parts of a range response that must be equal on both servers, or the error.
fn read_all(client: &mut Client, at: i64) -> Value {
    match client
        .call("/v3/kv/range", &json!({"key": ZERO_KEY, "range_end": ZERO_KEY, "revision": at}))
    {
        Ok(read) => json!([revision(&read).unwrap(), read["count"], read["kvs"]]),
        Err(error) => json!(format!("{error:?}")),
    }
}

/// Returns all events from revision `start` until `LAST_KEY` is written.
fn events_from(server: &Server, start: i64) -> Vec<Value> {
    let watch =
        json!({"key": ZERO_KEY, "range_end": ZERO_KEY, "start_revision": start, "prev_kv": true});
    let body = json!({"create_request": watch}).to_string();
    let connection = Connection::open(server.address()).unwrap();
    let mut stream =
        Stream::open(connection, &Request::post("/v3/watch", body.as_bytes())).unwrap();

    let mut events: Vec<Value> = Vec::new();
    while events.last().is_none_or(|event| event["kv"]["key"] != b64(LAST_KEY)) {
        let line = stream.message().unwrap().unwrap();
        let message: Value = serde_json::from_slice(&line).unwrap();
        events.extend(message["result"]["events"].as_array().into_iter().flatten().cloned());
    }
    events
}
