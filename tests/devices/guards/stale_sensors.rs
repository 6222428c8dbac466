//! A sensor can read its value from a file. The reading expires when the file is older than the
//! sensor's `max-age`, so that no automation relies on it. The sensors are on the board `m0`.

use std::fs::{self, File};
use std::time::{Duration, SystemTime};

use test_support::{Cluster, require, wait};

use crate::devices::fixture::{read_key, restart_with_config, wait_for_state};

/// Writes the reading 15 to a sensor's file, with this modification time.
fn write_reading(cluster: &Cluster, sensor: &str, modified: SystemTime) {
    let path = cluster.dir(0).join(sensor);
    fs::write(&path, "15").unwrap();
    File::open(path).unwrap().set_modified(modified).unwrap();
}

/// Waits until the sensor reports that its file is older than its setting `max-age` allows.
fn wait_until_expired(cluster: &Cluster, sensor: &str) {
    let key = format!("devices/m0/{sensor}/info");
    wait::until(&format!("{sensor} has expired"), || read_key(cluster, &key).contains("max-age"));
}

#[test]
fn an_old_sensor_file_is_unknown_by_default() {
    require::solder();
    let mut cluster = Cluster::with_voters(1);
    write_reading(&cluster, "old", SystemTime::now() - Duration::from_mins(20));
    write_reading(&cluster, "recent", SystemTime::now() - Duration::from_mins(5));

    let config = "[devices]
        old = { sensor = '$DIR/old', retries = 0 }
        recent = { sensor = '$DIR/recent' }
        constant = { sensor = '$DIR/old', max-age = 'never' }";
    restart_with_config(&mut cluster, 0, config);

    wait_until_expired(&cluster, "old");
    wait_for_state(&cluster, "m0/recent", "15");
    wait_for_state(&cluster, "m0/constant", "15");
}

/// A board without a battery-backed clock can be behind. It then sees modification times in the
/// future.
#[test]
#[ignore = "slow"]
fn a_sensor_file_expires_even_if_the_clock_is_behind() {
    const DAY: Duration = Duration::from_secs(24 * 3600);
    require::solder();
    let mut cluster = Cluster::with_voters(1);
    write_reading(&cluster, "past", SystemTime::now() - DAY);
    write_reading(&cluster, "future", SystemTime::now() + DAY);
    write_reading(&cluster, "aging", SystemTime::now());

    let sensor = |name, max_age| {
        format!(
            "[devices.{name}]\nsensor = '$DIR/{name}'\ninterval = 1\nretries = 0\nmax-age = {max_age}\n"
        )
    };
    let config = [sensor("past", "'1h'"), sensor("future", "'1h'"), sensor("aging", "3")].concat();
    restart_with_config(&mut cluster, 0, &config);
    // `past` is older than its `max-age`, and `aging` is after 3 seconds. The age of `future` is
    // unknown, so it does not count as fresh either.
    for name in ["past", "future", "aging"] {
        wait_until_expired(&cluster, name);
    }

    // A change that the server observes is fresh, whatever its timestamp.
    write_reading(&cluster, "future", SystemTime::now() + DAY);
    wait_for_state(&cluster, "m0/future", "15");

    // Such a reading expires too. A single update could expire before a busy machine reports it.
    wait::until("the sensor recovers", || {
        write_reading(&cluster, "aging", SystemTime::now() + DAY);
        read_key(&cluster, "devices/m0/aging") == "15"
    });
    wait_until_expired(&cluster, "aging");

    write_reading(&cluster, "past", SystemTime::now());
    wait_for_state(&cluster, "m0/past", "15");
}
