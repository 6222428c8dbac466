//! A board records the times of events while its clock may still be wrong. When the clock is
//! corrected, the board must correct those times too.
//!
//! Each board is a real server with a fake clock. An offset such as `-3d` is its difference from
//! the real time, and a clock is *confirmed* once NTP reports that it is synchronized. Board 0 is
//! called `n1`.

use std::fs;
use std::time::SystemTime;

use serde_json::{Value, json};
use solder_base::logging::format_utc;
use test_support::cluster::u64_or_zero;
use test_support::wait;

use super::{boards_with_clocks, read_files};
use crate::cluster::joining::fixture::LanFixture;

/// Longer than any test takes, and much shorter than the corrections.
const TOLERANCE_S: u64 = 1800;

fn now_s() -> u64 {
    SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs()
}

fn is_recent(unix_s: u64) -> bool {
    unix_s.abs_diff(now_s()) < TOLERANCE_S
}

/// Returns the Unix times of all entries in board 0's saved device history. A board records the
/// state changes of its GPIO devices in the directory `past`. Each line is a JSON array that begins
/// with the time.
fn history_times(lan: &LanFixture) -> Vec<u64> {
    let mut times = Vec::new();
    for file in read_files(&lan.data_dir(0).join("past")) {
        for line in file.lines() {
            let entry: Value = serde_json::from_str(line).unwrap_or_default();
            times.extend(entry[0].as_u64());
        }
    }
    times
}

#[test]
#[ignore = "needs root and faketime"]
fn a_correction_shifts_only_the_history_of_the_current_boot() {
    let (mut lan, [clock]) = boards_with_clocks(["+0"]);
    let config = lan.dir(0).join("solder.toml");
    let lamp = "gpio = 'simulated'\ndevices.lamp = { line = 'GPIO17', direction = 'output' }\n";
    fs::write(&config, lamp).unwrap();

    // While the clock is unconfirmed, each batch of history entries is saved with the boot ID and
    // the boot time (the clock minus the uptime). If the boot time later differs within the same
    // boot, the clock has been set, and the server shifts the entries by the difference. If the
    // second correction also shifted the first boot's entries, they would be wrong again.
    for offset in ["-3d", "+5d"] {
        clock.reboot(offset);
        lan.start_with(0, &["--config-file", config.to_str().unwrap()]);
        lan.cli(0).retry("gpio set n1/lamp on");
        lan.stop(0);
        let before = history_times(&lan);
        assert!(!before.iter().copied().all(is_recent), "{before:?}");

        clock.jump_to("+0");
        lan.restart(0);
        wait::until("the history is corrected", || history_times(&lan).into_iter().all(is_recent));
        lan.stop(0);
        let after = history_times(&lan);
        assert!(after.len() >= before.len() && after.iter().copied().all(is_recent), "{after:?}");
    }
}

/// Returns the UTC time since which the service `web` has been failing.
fn failing_since(lan: &LanFixture) -> Option<String> {
    let value = lan.cli(0).ok("get services/web/n1 --print-value-only");
    let instance: Value = serde_json::from_str(&value).ok()?;
    instance["since"].as_str().map(str::to_owned)
}

/// Solder reports since when each member has been a voter or a learner, and since when a service
/// has failed its health check. Board 0 records both while its clock is three days behind.
#[test]
#[ignore = "needs root and faketime"]
fn the_times_of_roles_and_failed_services_follow_a_correction() {
    let (mut lan, clocks) = boards_with_clocks(["-3d", "+0"]);
    lan.start_with(0, &[]);
    let url = lan.invite(0, &[]);
    lan.join(1, &url);
    // Nothing listens on this port of the board.
    lan.cli(0).ok("service add web --port 9");
    wait::until("the service fails", || failing_since(&lan).is_some());

    clocks[0].jump_to("+0");

    let recently = format_utc(now_s() - TOLERANCE_S);
    // UTC times in this format sort chronologically as text.
    wait::until("the failure is recent", || failing_since(&lan).as_ref() > Some(&recently));
    wait::until("both roles are recent", || {
        let response = lan.call(1, "/v3/cluster/roles", &json!({}));
        let roles = response["roles"].as_array().into_iter().flatten();
        roles.filter(|role| is_recent(u64_or_zero(&role["since"]))).count() == 2
    });
}
