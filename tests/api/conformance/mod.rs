//! Replays requests that were recorded from etcd 3.5.30's HTTP/JSON gateway, and compares Solder's
//! responses with the recorded ones.
//!
//! Each file in `cases/` is a case: a list of steps, which `step` describes. The first word of
//! its name is its group, such as `kv` or `lease`. Each group is one test against a single server.
//! Two more tests run the cases against the leader and against a follower of three members.
//!
//! `CASE=kv_put_basic` runs only that case.

mod compare;
mod expectation;
mod placeholders;
mod request;
mod runner;
mod step;
mod stream;

use std::collections::BTreeSet;
use std::path::Path;
use std::{env, fs, thread};

use serde_json::{Value, json};
use test_support::client::b64;
use test_support::http::{Connection, Request, Stream};
use test_support::program::is_etcd;
use test_support::{Cluster, Server, repo_path};

use self::runner::{Failure, run_steps};
use self::step::Step;

/// The groups and cases whose recorded member list or alarms are those of a single member.
const SINGLE_MEMBER_ONLY: [&str; 3] = ["cluster", "maintenance_corrupt", "maintenance_nospace"];

/// The cases that get up to three attempts in a cluster. On a busy machine, short leases expire too
/// early, and the leader's status has notes about slow members.
const TIMING_SENSITIVE: [&str; 4] =
    ["json_body", "lease_expiry", "maintenance_basic", "watch_lease_expiry"];

/// A follower rejects all requests to this path.
const LEADER_ONLY_PATH: &str = "/v3/maintenance/transfer-leadership";

/// How a status differs if the leader advises longer timeouts, which is right on a busy machine.
const TIMEOUT_ADVICE: &str = "notes: expected null, got [\"the timeouts are too short";

struct Case {
    name: String,
    steps: Vec<Step>,
    /// Whether the case needs a new, empty store. The other cases share one.
    needs_empty_store: bool,
}

impl Case {
    fn load(path: &Path) -> Case {
        let json: Value = serde_json::from_slice(&fs::read(path).unwrap())
            .unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        Case {
            name: path.file_stem().unwrap().to_string_lossy().into_owned(),
            steps: json["steps"].as_array().unwrap().iter().cloned().map(Step::new).collect(),
            needs_empty_store: json["needs_fresh"] == true,
        }
    }

    fn group(&self) -> &str {
        self.name.split('_').next().unwrap()
    }

    fn has_name_or_group(&self, name: &str) -> bool {
        self.name == name || self.group() == name
    }

    /// Returns false if the variable `CASE` names another case.
    fn is_selected(&self) -> bool {
        env::var("CASE").ok().is_none_or(|name| name == self.name)
    }

    fn can_run_in_cluster(&self) -> bool {
        !SINGLE_MEMBER_ONLY.iter().any(|name| self.has_name_or_group(name))
    }
}

fn load_cases() -> Vec<Case> {
    let mut cases = Vec::new();
    for entry in fs::read_dir(repo_path("tests/api/conformance/cases")).unwrap() {
        cases.push(Case::load(&entry.unwrap().path()));
    }
    cases.sort_by(|a, b| a.name.cmp(&b.name));
    cases
}

#[track_caller]
fn assert_no_failures(failures: &[Failure]) {
    let lines: Vec<String> = failures.iter().map(Failure::to_string).collect();
    assert!(failures.is_empty(), "{} steps failed:\n{}", failures.len(), lines.join("\n"));
}

/// Defines one test for each group, and the list `GROUPS`.
macro_rules! group_tests {
    ($($group:ident)*) => {
        $(#[test]
        fn $group() {
            run_group(stringify!($group));
        })*

        const GROUPS: &[&str] = &[$(stringify!($group)),*];
    };
}

group_tests! { auth cluster compaction election http json kv lease lock maintenance watch }

fn run_group(group: &str) {
    // The lowest cost keeps password hashing fast.
    let flags = if group == "auth" { "--bcrypt-cost=4" } else { "" };
    let mut shared_server = None;
    let mut failures = Vec::new();

    for case in load_cases() {
        if case.group() != group || !case.is_selected() {
            continue;
        }
        let server = if case.needs_empty_store {
            &Server::new().args(flags).started()
        } else {
            &*shared_server.get_or_insert_with(|| Server::new().started())
        };
        failures.extend(run_steps(server.address(), &case.name, &case.steps));
    }
    assert_no_failures(&failures);
}

/// The member of a cluster that receives the requests.
#[derive(Clone, Copy, PartialEq)]
enum Role {
    Leader,
    Follower,
}

#[test]
#[ignore = "slow"]
fn at_the_leader_of_three() {
    run_in_clusters(Role::Leader);
}

#[test]
#[ignore = "slow"]
fn at_a_follower_of_three() {
    run_in_clusters(Role::Follower);
}

/// Splits the cases between threads, since they mostly wait for elections and for leases to expire.
fn run_in_clusters(role: Role) {
    const THREADS: usize = 3;

    thread::scope(|scope| {
        for index in 0..THREADS {
            let cases = load_cases().into_iter().skip(index).step_by(THREADS);
            scope.spawn(move || run_cases_in_cluster(cases, role));
        }
    });
}

fn run_cases_in_cluster(cases: impl Iterator<Item = Case>, role: Role) {
    let mut shared_cluster = None;
    let mut failures = Vec::new();

    for case in cases {
        if !case.can_run_in_cluster() || !case.is_selected() {
            continue;
        }
        let cluster = if case.needs_empty_store {
            &Cluster::with_voters(3)
        } else {
            &*shared_cluster.get_or_insert_with(|| Cluster::with_voters(3))
        };

        failures.extend(run_case_with_retries(cluster, role, &case));
    }
    assert_no_failures(&failures);
}

/// Returns the failures of the last attempt.
fn run_case_with_retries(cluster: &Cluster, role: Role, case: &Case) -> Vec<Failure> {
    let attempts_max = if TIMING_SENSITIVE.contains(&case.name.as_str()) { 3 } else { 1 };

    let mut failures = Vec::new();
    for _ in 0..attempts_max {
        failures = run_case_at(cluster, role, case);
        if failures.is_empty() {
            break;
        }
    }
    failures
}

fn run_case_at(cluster: &Cluster, role: Role, case: &Case) -> Vec<Failure> {
    let mut steps = case.steps.clone();
    if role == Role::Follower {
        steps.retain(|step| step.path() != LEADER_ONLY_PATH);
    }
    let member = match role {
        Role::Leader => cluster.leader(),
        Role::Follower => cluster.follower(),
    };

    let mut failures = run_steps(cluster.address(member), &case.name, &steps);
    failures.retain(|failure| !is_only_timeout_advice(failure));
    failures
}

fn is_only_timeout_advice(failure: &Failure) -> bool {
    failure.differences.iter().all(|difference| difference.starts_with(TIMEOUT_ADVICE))
}

#[test]
fn every_case_belongs_to_a_tested_group() {
    let cases = load_cases();
    // This lower bound detects cases that were lost by accident.
    assert!(cases.len() >= 78, "found only {} cases", cases.len());

    let groups: BTreeSet<&str> = cases.iter().map(Case::group).collect();
    assert_eq!(groups, GROUPS.iter().copied().collect());

    for name in SINGLE_MEMBER_ONLY {
        assert!(cases.iter().any(|case| case.has_name_or_group(name)), "no case is called {name}");
    }
}

/// Some clients decode each HTTP chunk instead of each line. etcd is less strict: it may send the
/// newline in a separate chunk.
#[test]
#[ignore = "slow"]
fn a_message_is_one_chunk_with_its_newline() {
    let server = Server::new().started();
    let body = json!({"create_request": {"key": b64(b"k")}}).to_string();
    let connection = Connection::open(server.address()).unwrap();
    let mut stream =
        Stream::open(connection, &Request::post("/v3/watch", body.as_bytes())).unwrap();
    stream.message().unwrap().expect("the confirmation of the watch");

    let mut client = server.client();
    // Small and large events must each arrive as one chunk.
    for value_bytes in [0, 10, 3000, 100_000] {
        client.put(b"k", &vec![b'v'; value_bytes]).unwrap();
        stream.message().unwrap().expect("an event");
    }

    assert!(is_etcd() || stream.has_one_message_per_chunk());
}
