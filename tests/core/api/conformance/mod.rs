//! Replays requests that were recorded from etcd 3.6.14's HTTP/JSON gateway, and compares Solder's
//! responses with the recorded ones.
//!
//! Each file in `cases/` is a case: a list of steps, which `replay::step` describes. The first word
//! of its name is its group, such as `kv` or `lease`. Each group is one test against a single
//! server. Two more tests run the cases against the leader and against a follower of three members.
//!
//! `CASE=kv_put_basic` runs only that case.

mod replay;

use std::collections::BTreeSet;
use std::thread;

use serde_json::json;
use test_support::client::b64;
use test_support::http::{Connection, Request, Stream};
use test_support::program::is_etcd;
use test_support::{Cluster, Server};

use self::replay::{Case, Role, SINGLE_MEMBER_ONLY, assert_no_failures, load_cases};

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
        failures.extend(case.run(server.address()));
    }
    assert_no_failures(&failures);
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

        failures.extend(case.run_in_cluster(|| {
            let member = if role == Role::Leader { cluster.leader() } else { cluster.follower() };
            (cluster.address(member), role)
        }));
    }
    assert_no_failures(&failures);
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
