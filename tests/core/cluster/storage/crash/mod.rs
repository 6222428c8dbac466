//! Tests that a real server keeps all acknowledged writes when it is killed, is stopped, or runs
//! out of disk space.
//!
//! In each round, 64 clients write concurrently while the fault happens. Afterwards,
//! [`CrashFixture::check`] compares their puts with the store and with a watch that ran through the
//! fault. Set `ROUNDS=50` for a long run.

mod checker;
mod disk_full;
mod fixture;
mod writers;

use test_support::program::is_etcd;
use test_support::{Server, random};

use self::fixture::CrashFixture;

const VALUE_BYTES: usize = 100;

/// Returns `ROUNDS` if it is set. Otherwise there are 2 rounds, or 5 with `--include-ignored`.
fn rounds() -> u64 {
    random::rounds(2, 5)
}

#[test]
fn acknowledged_writes_survive_sigkill() {
    let mut server = Server::new();
    // The suite can also run against a real etcd, which does not have this flag.
    if !is_etcd() {
        // With frequent flushes to the database, some kills interrupt a flush.
        server = server.args("--flush-interval=50ms");
    }
    let mut fixture = CrashFixture::start(server, VALUE_BYTES);

    let mut acknowledged = 0;
    for _ in 0..rounds() {
        let writers = fixture.start_writers();
        fixture.wait_for_progress();
        fixture.sleep_randomly();

        writers.expect_disconnects();
        fixture.server.kill();
        let results = writers.stop();
        results.assert_none_rejected();
        acknowledged += results.acknowledged_count();

        fixture.server.start();
        fixture.check(&results);
    }

    // Guard against an empty test. `wait_for_progress` waits for 200 puts in each round, of which
    // at most one per client is unacknowledged.
    assert!(acknowledged > 100 * rounds(), "only {acknowledged} puts were acknowledged");
}

#[test]
#[ignore = "slow"]
fn acknowledged_writes_survive_sigterm() {
    let mut fixture = CrashFixture::start(Server::new(), VALUE_BYTES);

    for _ in 0..rounds().min(3) {
        let writers = fixture.start_writers();
        fixture.wait_for_progress();
        fixture.sleep_randomly();

        writers.expect_disconnects();
        let status = fixture.server.terminate();
        let results = writers.stop();
        // etcd raises the signal again instead of exiting with status 0.
        assert!(status.success() || is_etcd(), "{status}");

        fixture.server.start();
        fixture.check(&results);
    }
}
