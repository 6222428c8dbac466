//! Server settings whose effects a client can observe: automatic compaction, the slow request log,
//! and the hardware profiles of `--board`.
//!
//! A hardware profile is a set of defaults for one model of board. `rpi-zero-w` is for the
//! Raspberry Pi Zero W, and has lower limits.

use std::time::{Duration, Instant};

use test_support::{Server, assert_contains, golden, wait};

use super::inspect::line_containing;

/// Identifies the log line about a slow request.
const SLOW_REQUEST_MARKER: &str = "slow request: ";

#[test]
#[ignore = "slow"]
fn history_is_compacted_after_the_retention_period() {
    let flags = "--auto-compaction-mode=periodic --auto-compaction-retention=1s";
    let server = Server::new().args(flags).started();
    let cli = server.cli();

    // Write revisions 2 and 3. Revision 2 becomes history with the second put.
    cli.ok("put k 1");
    let start = Instant::now();
    cli.ok("put k 2");

    wait::until("revision 2 is compacted", || !cli.run("get k --rev 2").is_success());
    let retention = start.elapsed();

    assert!(retention > Duration::from_millis(900), "compacted after {retention:?}");
    assert_eq!(
        cli.fails("get k --rev 2"),
        "Error: etcdserver: mvcc: required revision has been compacted\n"
    );
    assert_eq!(cli.ok("get k --rev 3"), "k\n2\n");
}

/// A line for each request would slow down an overloaded SD card even more.
#[test]
fn slow_requests_are_all_counted_but_logged_at_most_every_ten_seconds() {
    // With this threshold, every request is slow.
    let server = Server::new().args("--warning-unary-request-duration=1us").started();
    let mut client = server.client();

    let start = Instant::now();
    for value in 0..100 {
        client.put(b"k", value.to_string().as_bytes()).unwrap();
        client.get(b"k").unwrap();
    }

    let lines = server.log().matches(SLOW_REQUEST_MARKER).count() as u64;
    let lines_max = 1 + start.elapsed().as_secs().div_ceil(10);
    assert!((1..=lines_max).contains(&lines), "{lines} lines");
    assert!(server.metric("solder_slow_requests_total").unwrap() >= 200.0);
}

#[test]
fn a_hardware_profile_changes_the_defaults() {
    const QUOTA_BYTES: u32 = 128 << 20;
    let server = Server::new().args("--board=rpi-zero-w").started();

    server.cli().ok("put k 1");
    assert_eq!(server.metric("etcd_server_quota_backend_bytes").unwrap(), f64::from(QUOTA_BYTES));

    // `check-config` names the profile as the origin of each value.
    let config = server.cli().ok("check-config --board=rpi-zero-w");
    for setting in [
        &format!("quota-backend-bytes = {QUOTA_BYTES} "),
        "auto-compaction-retention = \"1h\" ",
        "max-connections = 256 ",
    ] {
        assert_contains(line_containing(&config, setting), "# board rpi-zero-w");
    }
}

#[test]
fn a_misspelled_hardware_profile_gets_a_suggestion() {
    let stderr = Server::new().cli().fails("serve --board=rpi-zero2w");

    golden::assert_message("error", &stderr);
}
