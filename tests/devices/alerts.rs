//! `on-alert` on three boards. The program appends each alert to a file that all of them share.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use test_support::cluster::Cluster;
use test_support::program::{skip_on_etcd, write_script};
use test_support::wait::until_ok;

const SENDER: &str = "solder/alerts/sender";

/// With real durations, a takeover and an alert take two minutes.
const TIMEOUT: Duration = Duration::from_secs(240);

struct Site {
    cluster: Cluster,
    log: PathBuf,
}

impl Site {
    /// The program fails on a board that has a file `broken`.
    fn start() -> Site {
        let mut cluster = Cluster::with_voters(3);
        let log = cluster.dir(0).join("alerts");
        for at in cluster.all() {
            let (program, broken) =
                (cluster.dir(at).join("notify"), cluster.dir(at).join("broken"));
            let line = "$SOLDER_ALERT_STATE $SOLDER_ALERT_CODE $SOLDER_ALERT_SUBJECT from $SOLDER_ALERT_BOARD";
            write_script(
                &program,
                &format!(
                    "#!/bin/sh\ntest ! -e {} && echo \"{line}\" >> {}\n",
                    broken.display(),
                    log.display()
                ),
            );
            cluster.set_env(at, "SOLDER_ON_ALERT", &program.display().to_string());
            cluster.stop(at);
            cluster.spawn(at);
            cluster.wait_until_serving(at);
        }
        Site { cluster, log }
    }

    fn sender(&self, ask: usize) -> usize {
        until_ok(TIMEOUT, || {
            let rows = self
                .cluster
                .client(ask)
                .get(SENDER.as_bytes())
                .map_err(|error| format!("{error:?}"))?
                .kvs;
            rows.first()
                .map(|row| usize::from(row.value[1] - b'0'))
                .ok_or("there is no sender".to_owned())
        })
    }

    /// Waits for this many alerts that contain the text. A busy machine may add others, such as a
    /// slow disk.
    fn alerts(&self, text: &str, count: usize) -> Vec<String> {
        until_ok(TIMEOUT, || {
            let all = fs::read_to_string(&self.log).unwrap_or_default();
            let found =
                Vec::from_iter(all.lines().filter(|line| line.contains(text)).map(str::to_owned));
            if found.len() >= count { Ok(found) } else { Err(all) }
        })
    }
}

#[test]
fn each_alert_is_sent_once_although_its_sender_fails() {
    if skip_on_etcd() {
        return;
    }
    let mut site = Site::start();
    let first = site.sender(0);
    site.cluster.kill(first);
    let about = format!("board-offline m{first} ");
    let fired = site.alerts(&about, 1);
    let second = site.sender((first + 1) % 3);
    assert_eq!(fired, [format!("firing {about}from m{second}")]);

    // The board that has sent the alert cannot send its end.
    fs::write(site.cluster.dir(second).join("broken"), "").expect("free space");
    site.cluster.spawn(first);
    let both = site.alerts(&about, 2);
    assert!(
        both.len() == 2
            && both[1].starts_with("resolved")
            && !both[1].ends_with(&format!("m{second}")),
        "{both:?}"
    );
    assert!(site.cluster.log(second).contains("cannot send an alert"));
}

#[test]
fn a_board_without_a_quorum_reports_that_itself() {
    if skip_on_etcd() {
        return;
    }
    let mut site = Site::start();
    let alone = (site.sender(0) + 1) % 3;
    site.cluster.all_but(alone).into_iter().for_each(|at| site.cluster.kill(at));
    assert_eq!(site.alerts("no-quorum", 1), [format!("firing no-quorum cluster from m{alone}")]);
    site.cluster.all_but(alone).into_iter().for_each(|at| site.cluster.spawn(at));
    assert_eq!(
        site.alerts("no-quorum", 2)[1..],
        [format!("resolved no-quorum cluster from m{alone}")]
    );
}

#[test]
fn an_alert_stays_open_while_the_board_of_its_device_is_offline() {
    if skip_on_etcd() {
        return;
    }
    let mut site = Site::start();
    let board = (site.sender(0) + 1) % 3;
    let sensor = site.cluster.dir(board).join("temperature");
    let config_file = site.cluster.dir(board).join("solder.toml");
    let config = format!("[devices.temp]\nsensor = '{}'\ninterval = '1s'\n", sensor.display());
    fs::write(&config_file, config).expect("free space");
    site.cluster.set_env(board, "SOLDER_CONFIG_FILE", &config_file.display().to_string());
    site.cluster.stop(board);
    site.cluster.spawn(board);
    let fired = site.alerts("device-failed", 1);

    // A new alert takes longer than a resolution, so a false resolution would arrive first.
    let offline = format!("firing board-offline m{board}");
    let offline_count = site.alerts(&offline, 0).len();
    site.cluster.kill(board);
    site.alerts(&offline, offline_count + 1);
    assert_eq!(site.alerts("device-failed", 1), fired);

    fs::write(&sensor, "20").expect("free space");
    site.cluster.spawn(board);
    site.alerts("resolved device-failed", 1);
}
