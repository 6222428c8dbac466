//! How `solder status` counts devices.

use std::fs;

use test_support::cluster::Cluster;
use test_support::program::skip_on_etcd;
use test_support::wait::{TIMEOUT, until_ok};

use super::commands::is;
use crate::devices::legacy::run_at;

const CONFIG: &str = "gpio = 'simulated'\n[devices.lamp]\nline = 'GPIO17'\ndirection = 'output'\n";

#[test]
fn without_a_quorum_the_devices_of_online_boards_are_unknown() {
    if skip_on_etcd() {
        return;
    }
    let mut cluster = Cluster::with_voters(4);
    for board in [1, 2] {
        let path = cluster.dir(board).join("solder.toml");
        fs::write(&path, CONFIG).expect("the config file is writable");
        cluster.set_env(board, "SOLDER_CONFIG_FILE", &path.display().to_string());
        cluster.stop(board);
        cluster.spawn(board);
        cluster.wait_until_serving(board);
        is(&cluster, &format!("devices/m{board}/lamp"), "off");
    }
    let wait_for_totals = |cluster: &Cluster, expected: &str| {
        until_ok(TIMEOUT, || {
            let (_, stdout, _) = run_at(cluster, 0..1, &["status"]);
            if stdout.lines().any(|line| line == expected) { Ok(()) } else { Err(stdout) }
        });
    };
    wait_for_totals(&cluster, "2 devices: good");

    cluster.kill("m2");
    cluster.kill("m3");

    wait_for_totals(&cluster, "2 devices: 1 on offline boards, 1 unknown");
}
