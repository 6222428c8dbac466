//! Writes histories to a real etcd, and checks that Solder gives the same responses after an
//! import.

use fastrand::Rng;
use serde_json::{Value, json};
use test_support::client::{Client, b64, number, revision};
use test_support::cluster::Cluster;
use test_support::http::{Connection, Request, Stream};
use test_support::random;
use test_support::server::Server;
use test_support::wait::until;

use super::{Etcd, Target, text};

const STEPS: usize = 60;
const LEASES: [i64; 3] = [-5, 7, i64::MAX];

/// The key `\0` in base64. As both ends of a range, it selects all keys.
const ALL: &str = "AA==";

/// The last key that each history writes.
const LAST_KEY: &[u8] = b"last";

#[test]
fn every_read_of_a_random_history_is_the_same_after_the_import() {
    for seed in random::seed_range(0..6) {
        println!("to repeat: SEED={seed} cargo test --test integration etcd_import::histories");
        let Some(etcd) = Etcd::start(&[]) else { return };
        let mut rng = Rng::with_seed(seed);
        let mut client = etcd.server.client();
        for lease in LEASES {
            grant(&mut client, lease);
        }

        let newest = write_history(&mut client, &mut rng);
        let oldest = if seed % 3 == 0 { 1 } else { rng.i64(2..=newest) };
        if oldest > 1 {
            call(&mut client, "kv/compaction", json!({"revision": oldest, "physical": true}));
        }
        let target = Target::serving(&etcd.save(), &[]);

        // The same further writes must also have the same effects, such as those of revoked leases.
        for server in [&etcd.server, &target.board.0] {
            write_history(&mut server.client(), &mut Rng::with_seed(!seed));
            server.client().put(LAST_KEY, b"").expect("the server responds");
        }
        assert_same_history(&etcd.server, &target.board.0, oldest);
    }
}

/// etcdutl leaves an empty row at the new revision, and a compaction that has deleted nothing yet.
#[test]
fn a_bumped_revision_is_kept_and_its_compaction_is_finished() {
    const VALUE_BYTES: usize = 100_000;
    let Some(etcd) = Etcd::start(&[]) else { return };
    for version in 0..10 {
        etcd.server.client().put(b"a", &[version; VALUE_BYTES]).expect("etcd responds");
    }
    let dir = etcd.server.dir().join("bumped");
    let restore = ["snapshot", "restore", &etcd.save(), "--data-dir", text(&dir)];
    etcd.run_tool(
        "etcdutl",
        &[&restore[..], &["--bump-revision=100", "--mark-compacted"]].concat(),
    );

    let target = Target::serving(text(&dir.join("member/snap/db")), &["--skip-hash-check"]);

    let mut client = target.board.0.client();
    let read = client.get(b"a").expect("Solder responds");
    assert_eq!((read.revision, read.kvs[0].mod_revision), (111, 11));
    assert!(target.board.refused(&["get", "a", "--rev=110"]).contains("compacted"));
    until("the old versions are deleted", || {
        let status = call(&mut client, "maintenance/status", json!({}));
        number(&status["dbSizeInUse"]).expect("a size") < 8 * VALUE_BYTES as i64
    });
}

#[test]
fn imported_members_form_a_cluster_and_pass_the_data_to_a_new_member() {
    let Some(etcd) = Etcd::start(&["--max-request-bytes=3000000"]) else { return };
    let large = vec![7; 2 << 20];
    let revision = etcd.server.client().put(b"large", &large).expect("etcd responds");
    let file = etcd.save();

    let cluster = Cluster::named(&["a", "b"]);
    let members = cluster.initial_cluster(&cluster.all());
    for name in ["a", "b"] {
        let flags = ["--name", name, "--initial-cluster", &members];
        Target::new().import_into(&cluster.data_dir(name), &file, &flags);
    }
    let mut cluster = cluster.bootstrap();
    cluster.assert_equal_at(revision);

    let (learner, _) = cluster.join_learner();
    let request = json!({"key": b64(b"large"), "serializable": true});
    until("the new member has the value", || {
        let read = cluster.client(learner).range(&request);
        read.is_ok_and(|read| read.kvs.iter().any(|row| row.value == large))
    });
}

#[track_caller]
fn call(client: &mut Client, path: &str, request: Value) -> Value {
    client.call(&format!("/v3/{path}"), &request).expect("the server accepts the request")
}

fn grant(client: &mut Client, lease: i64) {
    call(client, "lease/grant", json!({"ID": lease.to_string(), "TTL": 3600}));
}

/// Makes random changes, and returns the last revision.
fn write_history(client: &mut Client, rng: &mut Rng) -> i64 {
    for _ in 0..STEPS {
        let key = random_key(rng);
        match rng.u8(..20) {
            0 => {
                let lease = LEASES[rng.usize(..LEASES.len())];
                call(client, "lease/revoke", json!({"ID": lease.to_string()}));
                grant(client, lease);
            }
            1..4 => {
                let range = json!({"key": b64(&key), "range_end": b64(&random_key(rng))});
                call(client, "kv/deleterange", range);
            }
            4..8 => {
                let operations = json!([
                    {"request_put": random_put(rng, &[&key[..], b"b"].concat())},
                    {"request_delete_range": {"key": b64(&key)}},
                    {"request_put": random_put(rng, &[&key[..], b"a"].concat())},
                ]);
                call(client, "kv/txn", json!({"success": operations}));
            }
            _ => {
                call(client, "kv/put", random_put(rng, &key));
            }
        }
    }
    client.get(LAST_KEY).expect("the server responds").revision
}

fn random_key(rng: &mut Rng) -> Vec<u8> {
    const BYTES: [u8; 4] = [0, b'a', b'b', 0xff];
    (0..rng.usize(1..3)).map(|_| BYTES[rng.usize(..BYTES.len())]).collect()
}

/// A put whose value is sometimes empty, and sometimes longer than one of etcd's pages.
fn random_put(rng: &mut Rng, key: &[u8]) -> Value {
    let bytes_max = if rng.u8(..15) == 0 { 10_000 } else { 20 };
    let mut value = vec![0; rng.usize(..bytes_max)];
    rng.fill(&mut value);

    let lease = if rng.bool() { LEASES[rng.usize(..LEASES.len())] } else { 0 };
    json!({"key": b64(key), "value": b64(&value), "lease": lease.to_string()})
}

/// Compares the reads at each revision from `oldest` on, and the events after that revision.
fn assert_same_history(etcd: &Server, solder: &Server, oldest: i64) {
    let mut clients = [etcd.client(), solder.client()];
    let newest = clients[0].get(LAST_KEY).expect("etcd responds").revision;

    // The first and last reads are outside the history, and must fail in the same way.
    for at in oldest - 1..=newest + 1 {
        let [expected, actual] = clients.each_mut().map(|client| read_all(client, at));
        assert_eq!(actual, expected, "at revision {at}");
    }
    assert_eq!(events_from(solder, oldest + 1), events_from(etcd, oldest + 1));
}

fn read_all(client: &mut Client, at: i64) -> Value {
    match client.call("/v3/kv/range", &json!({"key": ALL, "range_end": ALL, "revision": at})) {
        Ok(read) => json!([revision(&read).expect("a header"), read["count"], read["kvs"]]),
        Err(error) => json!(format!("{error:?}")),
    }
}

/// Watches all keys until `LAST_KEY` is written.
fn events_from(server: &Server, start: i64) -> Vec<Value> {
    let watch = json!({"key": ALL, "range_end": ALL, "start_revision": start, "prev_kv": true});
    let body = json!({"create_request": watch}).to_string();
    let connection = Connection::open(server.address()).expect("the server listens");
    let mut stream = Stream::open(connection, &Request::post("/v3/watch", body.as_bytes()))
        .expect("the watch starts");

    let mut events: Vec<Value> = Vec::new();
    while events.last().is_none_or(|event| event["kv"]["key"] != b64(LAST_KEY)) {
        let line = stream.message().expect("a message").expect("the watch continues");
        let message: Value = serde_json::from_slice(&line).expect("JSON");
        events.extend(message["result"]["events"].as_array().into_iter().flatten().cloned());
    }
    events
}
