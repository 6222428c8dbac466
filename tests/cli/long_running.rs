//! Commands that run for years: they survive a logout, and they notice a restore.

use std::fs;
use std::process::Command;

use rustix::process::Signal;
use solder_client::client::{Client, ClientError, Options};
use solder_client::rpc::WatchCreateRequest;
use test_support::server::Server;

use super::board::Board;
use super::running::Running;

#[test]
fn an_ignored_signal_stays_ignored() {
    let (board, other, folder) =
        (Board::new(), Board::new(), tempfile::tempdir().expect("a directory"));
    fs::write(folder.path().join("t.j2"), "x").expect("space");
    let (source, child) =
        (format!("http://{}", other.0.address()), "echo ready >&2; exec sleep 20");
    board.ok(&["queue", "put", "q", "job"]);
    for (arguments, ready) in [
        (&["queue", "take", "q", "--", "sh", "-c", child][..], "ready"),
        (&["lock", "l", "--", "sh", "-c", child], "ready"),
        (&["service", "run", "web", "--port=80", "--", "sh", "-c", child], "ready"),
        (&["render", "t.j2", "out"], "was written"),
        (&["mirror", &source, "--prefix=m/"], "mirroring"),
        (&["elect", "e", "v"], "e/"),
        (&["elect", "--listen", "e2"], "e2/"),
    ] {
        let _leader =
            (ready == "e2/").then(|| Running::start(&mut board.command(&["elect", "e2", "v"])));
        let solder = board.command(arguments);
        let mut command = Command::new("sh");
        command
            .args(["-c", "trap '' HUP INT; exec \"$@\" >&2", "-"])
            .arg(solder.get_program())
            .args(solder.get_args());
        let running = Running::start(
            command
                .env("SOLDER_ENDPOINTS", board.0.address().to_string())
                .current_dir(folder.path()),
        );
        running.says(ready);
        let status = fs::read_to_string(format!("/proc/{}/status", running.id())).expect("it runs");
        let mask = |name| {
            status
                .lines()
                .find_map(|line| u64::from_str_radix(line.strip_prefix(name)?.trim(), 16).ok())
        };
        let bits = 1 << (Signal::HUP.as_raw() - 1) | 1 << (Signal::INT.as_raw() - 1);
        assert_eq!(mask("SigIgn:").map(|ignored| ignored & bits), Some(bits), "{arguments:?}");
        running.stop();
    }
}

fn restore(board: &mut Board, backup: &str) {
    board.0.kill();
    fs::remove_dir_all(board.0.data_dir()).expect("it is ours");
    board.ok(&["snapshot", "restore", backup, "--data-dir", &board.0.data_dir().to_string_lossy()]);
    board.0.start();
}

/// The watchers are paused until the restored cluster has a lower, the same or a higher revision.
#[test]
fn watchers_notice_a_restore() {
    let (mut board, folder) = (Board::new(), tempfile::tempdir().expect("a directory"));
    let backup = folder.path().join("backup").to_string_lossy().into_owned();
    board.ok(&["put", "lamp/a", "off"]);
    board.ok(&["snapshot", "save", &backup]);
    for other_writes in [0, 1, 5] {
        let hook = [
            "--",
            "sh",
            "-c",
            "echo $SOLDER_WATCH_EVENT $SOLDER_WATCH_KEY $SOLDER_WATCH_VALUE >&2",
        ];
        let watch =
            |flag| Running::start(board.command(&["watch", "--prefix", "lamp/", flag]).args(hook));
        let watchers = [watch("--now"), watch("--rev=2")];
        watchers.iter().for_each(|watcher| watcher.says("PUT lamp/a off"));
        board.ok(&["put", "lamp/a", "on"]);
        board.ok(&["put", "lamp/b", "on"]);
        for watcher in &watchers {
            watcher.says("PUT lamp/b on");
            watcher.signal(Signal::STOP);
        }
        restore(&mut board, &backup);
        board.ok(&["put", "lamp/a", "blink"]);
        (0..other_writes).for_each(|_| drop(board.ok(&["put", "other", ""])));
        for watcher in &watchers {
            watcher.signal(Signal::CONT);
            watcher.says("the cluster was restored or replaced");
        }
        watchers[0].says("PUT lamp/a blink\nDELETE lamp/b");
        drop(watchers);
        restore(&mut board, &backup);
    }
}

#[test]
fn the_rust_client_reports_another_cluster() {
    let (mut first, other) =
        (Server::new().started(), Server::new().args(["--initial-cluster-token=other"]).started());
    let endpoints = [first.address().to_string(), other.address().to_string()];
    let client = Client::new(Options::new(
        endpoints.iter().map(|endpoint| endpoint.parse().expect("an address")).collect(),
    ));
    let mut watch =
        client.watch(WatchCreateRequest { key: b"k".into(), ..WatchCreateRequest::default() });
    assert!(smol::block_on(watch.next()).expect("it serves").created);
    first.kill();
    let error = smol::block_on(watch.next()).expect_err("another cluster");
    assert!(
        matches!(error, ClientError::Refused { code: ClientError::HISTORY_CHANGED, .. }),
        "{error}"
    );
}

#[test]
fn a_key_of_the_maximum_length_can_end_a_page() {
    let board = Board::new();
    let (mut client, keys) =
        (board.0.client(), (10..30).map(|number| format!("k/{number}{}", "x".repeat(1020))));
    for key in keys {
        client.put(key.as_bytes(), b"").expect("it fits");
    }
    Running::start(&mut board.command(&[
        "watch",
        "--now",
        "--prefix",
        "k/",
        "--",
        "sh",
        "-c",
        "echo $SOLDER_WATCH_KEY >&2",
    ]))
    .says("k/29");
    let copy = Board::new();
    copy.ok(&["mirror", &format!("http://{}", board.0.address()), "--once"]);
    assert_eq!(copy.ok(&["ls", "k/"]).lines().count(), 20);
}
