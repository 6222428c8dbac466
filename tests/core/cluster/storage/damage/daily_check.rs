//! The daily check, on a board whose day lasts about four seconds.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use test_support::{Server, wait};

use super::card;
use super::fixture::{NOTE, SETTINGS_PREFIX, card_of, read_local, settings, start_cluster};
use crate::cluster::helpers::metrics::wait_for_metric;
use crate::devices::fixture::restart;

const VICTIM: usize = 0;

/// Waits for two checks to finish, because the first may have begun already.
fn wait_for_whole_check(server: &Server) {
    let checks = || server.metric("solder_storage_checks_total").unwrap();
    let before = checks();
    wait::until("the board has checked its storage", || checks() >= before + 2.0);
}

fn modification_times(dir: &Path) -> BTreeMap<PathBuf, SystemTime> {
    let mut times = BTreeMap::new();
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            times.extend(modification_times(&path));
        } else if let Ok(metadata) = path.metadata() {
            times.insert(path, metadata.modified().unwrap());
        }
    }
    times
}

#[test]
#[ignore = "slow"]
fn the_daily_check_writes_nothing_and_finds_damage_that_nobody_reads() {
    let mut cluster = start_cluster();
    cluster.set_env(VICTIM, "SOLDER_TEST_SPEEDUP", "20000");
    restart(&mut cluster, VICTIM);
    let server = cluster.server(VICTIM);
    let card = card_of(&cluster, VICTIM);

    // The start or an election may still write, so one quiet period is enough.
    wait::until("a check writes nothing", || {
        let before = modification_times(&server.data_dir());
        wait_for_whole_check(server);
        modification_times(&server.data_dir()) == before
    });

    card.flip_in_database(NOTE);
    wait_for_metric(&cluster, VICTIM, "solder_storage_repairs_total", 1.0);
    let keys = wait::until_ok(wait::TIMEOUT, || read_local(server.address(), SETTINGS_PREFIX));
    assert_eq!(keys, settings());

    // No checksum reveals a missing row.
    card.hide_rows_near(NOTE);
    wait_for_metric(&cluster, VICTIM, "solder_storage_repairs_total", 2.0);
    let keys = wait::until_ok(wait::TIMEOUT, || read_local(server.address(), SETTINGS_PREFIX));
    assert_eq!(keys, settings());

    // The flip changes the first letter of the value.
    let wal_has_write =
        || card.wal_segments().iter().any(|file| !card::find(file, "in-the-wal").is_empty());
    cluster.put(VICTIM, "alarm", "only-in-the-wal");
    wait::until("the WAL has the write", wal_has_write);
    card.flip_in_wal("only-in-the-wal");
    wait::until("the damaged segment is deleted", || !wal_has_write());
    assert!(!card::find(&card.database(), "only-in-the-wal").is_empty());
}
