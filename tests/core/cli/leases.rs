//! Tests that renewing a lease writes nothing to the SD card, and that a restart resets a lease to
//! its full TTL.
//!
//! Both follow from the server keeping the remaining time in memory. It saves that time only for a
//! lease that has gone five minutes or more without a renewal, which never happens here.
//!
//! A write goes to the write-ahead log (WAL) immediately. It is *pending* in memory until the next
//! *flush* moves it to the database file.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime};
use std::{fs, thread};

use serde_json::json;
use test_support::client::number;
use test_support::{Client, Server, wait};

/// Longer than `--flush-interval=1s`, so any pending change reaches the disk within this time.
const FLUSH_TIME: Duration = Duration::from_millis(1500);

#[derive(Clone, Copy)]
struct Lease {
    id: i64,
    ttl_s: i64,
}

impl Lease {
    fn grant(client: &mut Client, id: i64, ttl_s: i64) -> Lease {
        client.call("/v3/lease/grant", &json!({"ID": id, "TTL": ttl_s})).unwrap();
        Lease { id, ttl_s }
    }

    fn renew(self, client: &mut Client) {
        let response = client.call("/v3/lease/keepalive", &json!({"ID": self.id})).unwrap();
        assert_eq!(number(&response["result"]["TTL"]).unwrap(), self.ttl_s);
    }

    fn remaining_s(self, server: &Server) -> i64 {
        let result = server.cli().json(format!("lease timetolive {:x}", self.id));
        result["ttl"].as_i64().unwrap_or_else(|| panic!("{result}"))
    }
}

#[derive(Debug, PartialEq)]
struct FileState {
    bytes: u64,
    modified: SystemTime,
}

/// Returns the state of every file below `dir`.
fn file_states(dir: &Path) -> BTreeMap<PathBuf, FileState> {
    let mut states = BTreeMap::new();
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        let metadata = fs::metadata(&path).unwrap();
        if metadata.is_dir() {
            states.extend(file_states(&path));
        } else {
            let state = FileState { bytes: metadata.len(), modified: metadata.modified().unwrap() };
            states.insert(path, state);
        }
    }
    states
}

/// Waits for a whole flush interval without a write. A new server can need several flushes.
fn wait_until_disk_is_idle(server: &Server) {
    wait::until("nothing is pending", || {
        server.metric("solder_store_pending_bytes").unwrap() == 0.0
    });
    wait::until("the server has stopped writing", || {
        let before = file_states(&server.data_dir());
        thread::sleep(FLUSH_TIME);
        file_states(&server.data_dir()) == before
    });
}

#[test]
#[ignore = "slow"]
fn renewals_write_nothing_to_disk() {
    let server = Server::new().args("--flush-interval=1s").started();
    let mut client = server.client();
    let long = Lease::grant(&mut client, 1, 400);
    let short = Lease::grant(&mut client, 2, 100);
    wait_until_disk_is_idle(&server);
    let before = file_states(&server.data_dir());

    for _ in 0..100 {
        long.renew(&mut client);
        short.renew(&mut client);
    }
    thread::sleep(FLUSH_TIME);
    assert_eq!(file_states(&server.data_dir()), before);

    // The comparison does detect a real write.
    client.put(b"k", b"v").unwrap();
    assert_ne!(file_states(&server.data_dir()), before);
}

#[test]
#[ignore = "slow"]
fn a_lease_has_its_full_ttl_after_a_crash() {
    let mut server = Server::new().started();
    let cli = server.cli();
    let long = Lease::grant(&mut server.client(), 1, 400);
    let short = Lease::grant(&mut server.client(), 2, 8);
    // Attach the key to `short`, whose ID is 2 and whose TTL is 8 s.
    cli.ok("put k v --lease 2");

    // Neither the time before the crash nor the downtime may count. Each is longer than the one
    // second that the check below allows for rounding.
    thread::sleep(Duration::from_millis(1500));
    server.kill();
    thread::sleep(Duration::from_secs(2));
    let restart = Instant::now();
    server.start();

    for lease in [long, short] {
        let remaining_s = lease.remaining_s(&server);
        // The extra second allows for rounding.
        let elapsed_s = restart.elapsed().as_secs() as i64 + 1;
        let expected = lease.ttl_s - elapsed_s..=lease.ttl_s;
        assert!(expected.contains(&remaining_s), "{remaining_s} is not in {expected:?}");
    }

    // The short lease keeps its key for another 8 seconds. Its timer starts after `restart`, so a
    // slow machine can only lengthen `lifetime`. The bound is the TTL less a margin of 100 ms.
    assert_eq!(cli.ok("get k"), "k\nv\n");
    cli.wait_for("get k", str::is_empty);
    let lifetime = restart.elapsed();
    assert!(lifetime > Duration::from_millis(7900), "expired after {lifetime:?}");
}
