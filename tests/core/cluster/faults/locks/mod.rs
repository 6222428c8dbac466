//! Tests that a lock has one holder at a time, while the leader is repeatedly killed and paused.
//!
//! Each client that wants the lock creates a key under the lock's name, and the oldest key holds
//! the lock. That key's create revision is the holder's *fencing token*, so tokens increase from
//! one holder to the next. Holders tag their work with their token. If the tokens ever decrease,
//! two holders overlapped.
//!
//! The first test uses `Contender` clients, which take the lock in a loop and write while they hold
//! it. The second uses `solder lock`, which runs a command while it holds a lock.

mod contender;

use std::net::SocketAddr;
use std::{fs, thread};

use serde_json::json;
use tempfile::NamedTempFile;
use test_support::client::{b64, prefix_end};
use test_support::wait::TIMEOUT;
use test_support::{Cli, Client, Cluster, StopFlag, print_uncaptured, random};

use self::contender::{Contender, Grant, LOCK_NAME, Observations, WRITE_PREFIX};
use super::nemesis::{Fault, Nemesis};
use super::{FAST_ELECTIONS, start_cluster};

const CLIENTS: u64 = 5;
const ROUNDS: u64 = 6;
const THOROUGH_ROUNDS: u64 = 12;

#[test]
#[ignore = "needs root"]
fn lock_has_one_holder_at_a_time() {
    let mut cluster = start_cluster(3, &FAST_ELECTIONS);
    let addresses = cluster.addresses();
    let observations = Observations::default();

    run_clients_while_leaders_fail(&mut cluster, |seed, stop| {
        Contender::new(&addresses, seed, &observations, stop).run();
    });

    let mut client = cluster.client(cluster.newest_leader());
    let grants = observations.grants.into_inner().unwrap();
    // Overlapping holders show in the writes only with unlucky timing, so also check each grant.
    for grant in &grants {
        assert_was_oldest_key(&mut client, grant);
    }
    let tokens = tokens_in_write_order(&mut client);
    assert_never_decrease(&tokens);

    print_uncaptured(&format!(
        "{} lock grants, {} writes, {} writes fenced off, {} leases expired while waiting",
        grants.len(),
        tokens.len(),
        observations.fenced_writes.into_inner(),
        observations.expired_waiters.into_inner(),
    ));
    assert!(grants.len() > 5 && tokens.len() > 5, "too few clients acquired the lock");
}

#[test]
#[ignore = "needs root"]
fn commands_run_by_solder_lock_do_not_overlap() {
    let mut cluster = start_cluster(3, &FAST_ELECTIONS);
    let endpoints: Vec<String> = cluster.addresses().iter().map(SocketAddr::to_string).collect();
    let endpoints = endpoints.join(",");

    // Each command appends its fencing token to one file when it starts, and again when it ends.
    // Overlapping commands would write 12, 15, 12, 15. `sh -c` assigns the argument after the
    // script to `$0`, so `$0` is the file's path.
    let file = NamedTempFile::new().unwrap();
    let script =
        r#"echo $SOLDER_LOCK_REVISION >>"$0"; sleep 0.1; echo $SOLDER_LOCK_REVISION >>"$0""#;
    let path = file.path().to_str().unwrap();
    let args = ["lock", "--ttl=3s", "--wait=10s", LOCK_NAME, "--", "sh", "-c", script, path];

    run_clients_while_leaders_fail(&mut cluster, |_, stop| {
        let cli = Cli::new().endpoint(&endpoints);
        while !stop.is_set() {
            // While there is no leader, the command may fail to get the lock, or lose it.
            cli.run(args);
        }
    });

    let text = fs::read_to_string(path).unwrap();
    let tokens: Vec<i64> = text.lines().map(|line| line.parse().unwrap()).collect();
    assert_never_decrease(&tokens);

    print_uncaptured(&format!("commands wrote {} tokens", tokens.len()));
    assert!(tokens.len() > 10, "too few commands acquired the lock");
}

/// Runs `client` on several threads, each with its own seed, while the nemesis alternately kills
/// and pauses the leader.
fn run_clients_while_leaders_fail(cluster: &mut Cluster, client: impl Fn(u64, &StopFlag) + Sync) {
    let seed = random::seed();
    let client = &client;
    let stop = &StopFlag::default();

    thread::scope(|scope| {
        let _stop_clients = stop.set_on_drop();
        for id in 0..CLIENTS {
            scope.spawn(move || client(seed ^ id, stop));
        }

        let mut nemesis = Nemesis::new(cluster, fastrand::Rng::with_seed(seed));
        for round in 0..random::rounds(ROUNDS, THOROUGH_ROUNDS) {
            let fault = if round % 2 == 0 { Fault::KillLeader } else { Fault::PauseLeader };
            nemesis.inject(fault);
            nemesis.sleep_randomly();
            nemesis.heal();
            nemesis.sleep_randomly();
        }
    });
}

/// Asserts that the granted key was first in the lock's queue at the revision of the grant. This
/// reads the queue as it was at that past revision, which works because the test never compacts.
fn assert_was_oldest_key(client: &mut Client, grant: &Grant) {
    let queue = format!("{LOCK_NAME}/").into_bytes();
    let request = json!({
        "key": b64(&queue),
        "range_end": b64(&prefix_end(&queue)),
        "revision": grant.revision.to_string(),
        "sort_target": "CREATE",
        "sort_order": "ASCEND",
        "limit": 1,
    });
    let kvs = client.retry(TIMEOUT, |client| client.range(&request)).kvs;

    let oldest = kvs.first().map(|kv| str::from_utf8(&kv.key).unwrap());
    assert_eq!(oldest, Some(grant.key.as_str()), "at revision {}", grant.revision);
}

/// Returns the fencing token of each write by a lock holder, in the order of the commits.
fn tokens_in_write_order(client: &mut Client) -> Vec<i64> {
    let mut writes = client.retry(TIMEOUT, |client| client.get_prefix(WRITE_PREFIX.as_bytes())).kvs;
    writes.sort_by_key(|kv| kv.mod_revision);

    let mut tokens = Vec::new();
    for write in writes {
        // The key is `written/TOKEN/SEQUENCE`.
        let key = String::from_utf8(write.key).unwrap();
        tokens.push(key.split('/').nth(1).unwrap().parse().unwrap());
    }
    tokens
}

#[track_caller]
fn assert_never_decrease(tokens: &[i64]) {
    for pair in tokens.windows(2) {
        assert!(pair[0] <= pair[1], "two holders overlapped: {pair:?} in {tokens:?}");
    }
}
