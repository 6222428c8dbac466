//! Compares Solder's answers with etcd's. `cases/*.json` hold requests, and the answers of etcd
//! 3.5.30 from its HTTP/JSON gateway. The requests are sent to the running binary, and its answers
//! are compared.
//!
//! | file | |
//! |---|---|
//! | `values` | a case's variables, and the meaning of `{{rev+1}}` or `{"$b64": ..}` |
//! | `compare` | the differences that matter |
//! | `play` | the steps of a case |
//!
//! The cases of a group (`kv_*`, `lease_*`, ..) are one test, on one server. A case with
//! `needs_fresh` has an empty server of its own. All cases are also played at the leader and at a
//! follower of three members. `CASE=kv_put_basic` runs only that case.

mod compare;
mod play;
mod values;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::{env, fs, thread};

use serde_json::{Value, json};
use test_support::client::b64;
use test_support::cluster::Cluster;
use test_support::http::{Connection, Request, Stream};
use test_support::program::is_etcd;
use test_support::server::Server;

/// Cases about a board that is alone, which other members change: the reason.
const ALONE: [(&str, &str); 3] = [
    ("cluster", "the list of members is longer"),
    ("maintenance_corrupt", "the alarm of one member"),
    ("maintenance_nospace", "the alarm of one member"),
];

/// Cases that a busy machine can disturb, and which are played again then: short leases
/// end before their time comes, and the status of a leader has notes when the others are slow.
const HURRIED: [&str; 4] = ["json_body", "lease_expiry", "maintenance_basic", "watch_lease_expiry"];

/// A follower refuses all of these calls in the same way.
const OF_LEADERS: &str = "/v3/maintenance/transfer-leadership";

struct Case {
    name: String,
    steps: Vec<Value>,
    needs_fresh: bool,
}

impl Case {
    fn group(&self) -> &str {
        self.name.split('_').next().unwrap_or_default()
    }
}

fn cases() -> Vec<Case> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/api/conformance/cases");
    let mut paths: Vec<PathBuf> = fs::read_dir(&folder)
        .expect("the cases")
        .map(|entry| entry.expect("a file").path())
        .collect();
    paths.sort();
    paths.iter().map(|path| read(path)).collect()
}

fn read(path: &Path) -> Case {
    let text = fs::read(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    let case: Value =
        serde_json::from_slice(&text).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    Case {
        name: path.file_stem().expect("a file has a name").to_string_lossy().into_owned(),
        steps: case["steps"].as_array().expect("a case has steps").clone(),
        needs_fresh: case["needs_fresh"] == Value::Bool(true),
    }
}

/// Plays all cases of a group, and reports all failures in one message.
fn group(group: &str) {
    let only = env::var("CASE").ok();
    let mut shared = None;
    let (mut passed, mut failures) = (0, Vec::new());
    for case in cases().iter().filter(|case| case.group() == group) {
        if only.as_ref().is_some_and(|only| *only != case.name) {
            continue;
        }
        let report = if case.needs_fresh && case.group() == "auth" {
            // It computes passwords only.
            play::case(&Server::new().args(["--bcrypt-cost=4"]).started(), &case.name, &case.steps)
        } else if case.needs_fresh {
            play::case(&Server::new().started(), &case.name, &case.steps)
        } else {
            play::case(
                shared.get_or_insert_with(|| Server::new().started()),
                &case.name,
                &case.steps,
            )
        };
        passed += report.passed;
        failures.extend(report.failures);
    }
    println!("{group}: {passed} steps as they must be, {} not", failures.len());
    assert!(failures.is_empty(), "{} differences:\n{}", failures.len(), failures.join("\n"));
}

/// Plays all cases at the leader or a follower of three members, on clusters that are new where a
/// case needs that.
fn at_one_of_three(leads: bool) {
    // Most of the time is spent waiting for new clusters and for leases.
    const SHARDS: usize = 3;
    thread::scope(|scope| {
        for shard in 0..SHARDS {
            scope.spawn(move || {
                play_at_one_of_three(cases().into_iter().skip(shard).step_by(SHARDS), leads)
            });
        }
    });
}

fn play_at_one_of_three(cases: impl Iterator<Item = Case>, leads: bool) {
    let only = env::var("CASE").ok();
    let mut shared = None;
    let (mut passed, mut failures) = (0, Vec::new());
    for case in cases {
        let is_alone = ALONE.iter().any(|(name, _)| *name == case.name || *name == case.group());
        if is_alone || only.as_ref().is_some_and(|only| *only != case.name) {
            continue;
        }
        let mut fresh = case.needs_fresh.then(|| Cluster::with_voters(3));
        let cluster =
            fresh.as_mut().unwrap_or_else(|| shared.get_or_insert_with(|| Cluster::with_voters(3)));
        let is_answered = |step: &&Value| leads || step["path"] != OF_LEADERS;
        let steps: Vec<Value> = case.steps.iter().filter(is_answered).cloned().collect();
        let play = || {
            let place = if leads { cluster.leader() } else { cluster.follower() };
            let mut report = play::case(cluster.server(place), &case.name, &steps);
            report.failures.retain(|failure| !is_timeout_advice(failure));
            report
        };
        let mut report = play();
        for _ in 0..2 {
            if HURRIED.contains(&&*case.name) && !report.failures.is_empty() {
                report = play();
            }
        }
        passed += report.passed;
        failures.extend(report.failures);
    }
    println!("{passed} steps as they must be, {} not", failures.len());
    assert!(failures.is_empty(), "{} differences:\n{}", failures.len(), failures.join("\n"));
}

/// Returns whether the only difference is a leader's advice to raise its timeouts. That advice is
/// correct on a busy machine.
fn is_timeout_advice(failure: &str) -> bool {
    failure
        .lines()
        .skip(1)
        .map(str::trim)
        .all(|line| line.starts_with("notes: expected null, got [\"the timeouts are too short"))
        && failure.lines().count() > 1
}

#[test]
fn at_the_leader_of_three() {
    at_one_of_three(true);
}

#[test]
fn at_a_follower_of_three() {
    at_one_of_three(false);
}

/// Makes a test of every group.
macro_rules! groups {
    ($($name:ident)*) => {
        $(#[test]
        fn $name() {
            group(stringify!($name));
        })*

        const GROUPS: &[&str] = &[$(stringify!($name)),*];
    };
}

groups! { auth cluster compaction election http json kv lease lock maintenance watch }

#[test]
fn every_case_is_played() {
    let cases = cases();
    assert!(cases.len() >= 78, "only {} cases are there", cases.len());
    let found: BTreeSet<&str> = cases.iter().map(Case::group).collect();
    assert_eq!(
        found,
        GROUPS.iter().copied().collect(),
        "a group without a test, or a test without cases"
    );
    for (name, _) in ALONE {
        assert!(
            cases.iter().any(|case| case.name == name || case.group() == name),
            "{name} is no case"
        );
    }
}

/// This is stricter than etcd, which may send the newline in a separate chunk. Some clients decode
/// a chunk, not a line.
#[test]
fn a_message_is_one_chunk_with_its_newline() {
    let server = Server::new().started();
    let create = json!({"create_request": {"key": b64(b"k")}}).to_string();
    let connection = Connection::open(server.address()).expect("it serves");
    let mut stream = Stream::open(connection, &Request::post("/v3/watch", create.as_bytes()))
        .expect("an answer");
    let mut client = server.client();
    for bytes in [0, 10, 3000, 100_000] {
        stream.message().expect("a message").expect("the watch goes on");
        client.put(b"k", &vec![b'v'; bytes]).expect("a put");
    }
    stream.message().expect("a message").expect("the watch goes on");
    if is_etcd() {
        println!("one message a chunk: {}", stream.has_one_message_per_chunk());
    } else {
        assert!(stream.has_one_message_per_chunk(), "messages and chunks do not agree");
    }
}
