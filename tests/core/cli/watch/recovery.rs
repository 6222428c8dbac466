//! `solder watch KEY -- COMMAND` can run for years, so it must handle server restarts, compactions,
//! and a cluster that is restored from a backup.
//!
//! With `--now`, it first runs the command for the existing keys. If it cannot replay the changes
//! that it has missed, it reads the keys again and reports the differences. The scripts here begin
//! their lines with `>`. The first put into a new store is revision 2.

use std::fs;

use rustix::process::Signal;
use solder_client::client::{Client, ClientError, Options};
use solder_client::rpc::WatchCreateRequest;
use test_support::Server;

use super::{spawn_watch_with_script, wait_for_script_lines};
use crate::cli::helpers::{first_lines, wait_for_stderr};
use crate::cli::inspect::current_revision;

/// Part of the warning that a watch prints when the cluster's history is no longer the one it knew.
const RESTORE_WARNING: &str = "the cluster was restored or replaced";

#[test]
fn continues_after_a_server_restart() {
    let mut server = Server::new().started();
    let cli = server.cli();
    let watch = cli.spawn("watch k --rev 1");
    cli.ok("put k 1");
    assert_eq!(first_lines(&watch), ["PUT", "k", "1"]);

    server.kill();
    server.start();
    cli.ok("put k 2");
    cli.ok("put k 3");

    assert_eq!(first_lines(&watch), ["PUT", "k", "1", "PUT", "k", "2", "PUT", "k", "3"]);
}

#[test]
#[ignore = "slow"]
fn now_continues_after_a_failed_command_and_a_server_restart() {
    let mut server = Server::new().started();
    let cli = server.cli();
    cli.ok("put lamp on");
    // The script fails for any value other than `on`.
    let script = r#"
        [ "$SOLDER_WATCH_VALUE" = on ] &&
            echo ">$SOLDER_WATCH_EVENT $SOLDER_WATCH_KEY $SOLDER_WATCH_REVISION""#;
    let watch = spawn_watch_with_script(&cli, "lamp --now", script);
    wait_for_script_lines(&watch, &[">PUT lamp 2"]);

    cli.ok("put lamp off");
    server.kill();
    server.start();
    cli.ok("put lamp on");

    // Revision 3 is the value `off`, for which the script prints nothing.
    wait_for_script_lines(&watch, &[">PUT lamp 2", ">PUT lamp 4"]);
}

#[test]
fn now_waits_for_the_server_and_the_key() {
    let mut server = Server::new();
    let script = r#"echo ">$SOLDER_WATCH_EVENT $SOLDER_WATCH_VALUE""#;
    let watch = spawn_watch_with_script(&server.cli(), "lamp --now", script);

    server.start();
    server.cli().ok("put lamp on");
    wait_for_script_lines(&watch, &[">PUT on"]);

    server.cli().ok("del lamp");
    wait_for_script_lines(&watch, &[">PUT on", ">DELETE "]);
}

#[test]
#[ignore = "slow"]
fn now_reports_puts_and_deletes_that_were_compacted() {
    let server = Server::new().started();
    let cli = server.cli().current_dir(server.dir());
    cli.ok("put lamps/1 on");
    cli.ok("put lamps/2 on");

    // The script blocks the watch at the last existing key, until the file `resume` exists.
    let script = r#"
        echo ">$SOLDER_WATCH_EVENT $SOLDER_WATCH_KEY"
        [ $SOLDER_WATCH_KEY != lamps/2 ] || until [ -e resume ]; do sleep 0.02; done"#;
    let watch = spawn_watch_with_script(&cli, "lamps/ --prefix --now", script);
    wait_for_script_lines(&watch, &[">PUT lamps/1", ">PUT lamps/2"]);

    cli.ok("del lamps/1");
    cli.ok("put lamps/3 on");
    cli.ok(format!("compaction {} --physical", current_revision(&cli)));
    fs::write(server.path("resume"), "").unwrap();

    // The watch reads the keys again. It reports new and changed keys first and missing keys last,
    // so the order differs from that of the writes.
    let expected = [">PUT lamps/1", ">PUT lamps/2", ">PUT lamps/3", ">DELETE lamps/1"];
    wait_for_script_lines(&watch, &expected);
}

/// Replaces the server's data with the snapshot in its file `backup`.
fn restore_backup(server: &mut Server) {
    server.kill();
    fs::remove_dir_all(server.data_dir()).unwrap();
    server.cli().current_dir(server.dir()).ok("snapshot restore backup --data-dir data");
    server.start();
}

/// A watch remembers the cluster ID, the highest revision, and the newest put that it has seen. It
/// checks all three when it reconnects. A lower revision reveals a restore directly. If the
/// revision has caught up, the watch reads the key of that put at the put's revision. Here that is
/// `lamp/b` at revision 4, which the restored cluster does not have.
#[test]
#[ignore = "slow"]
fn detects_a_restore_at_any_revision() {
    let mut server = Server::new().started();
    let cli = server.cli().current_dir(server.dir());
    cli.ok("put lamp/a off");
    cli.ok("snapshot save backup");
    let script = "echo $SOLDER_WATCH_EVENT $SOLDER_WATCH_KEY $SOLDER_WATCH_VALUE >&2";

    // The watches see up to revision 4. The backup is at revision 2, and one put follows the
    // restore. So the extra writes leave the cluster at a lower, an equal or a higher revision.
    for extra_writes in [0, 1, 5] {
        let now_watch = spawn_watch_with_script(&cli, "--prefix lamp/ --now", script);
        let plain_watch = spawn_watch_with_script(&cli, "--prefix lamp/ --rev=2", script);
        wait_for_stderr(&now_watch, "PUT lamp/a off");
        wait_for_stderr(&plain_watch, "PUT lamp/a off");

        // The watches see two writes that the restore will undo. Then they are paused, so that they
        // cannot reconnect before the extra writes have raised the revision.
        cli.ok("put lamp/a on");
        cli.ok("put lamp/b on");
        for watch in [&now_watch, &plain_watch] {
            wait_for_stderr(watch, "PUT lamp/b on");
            watch.signal(Signal::STOP);
        }

        restore_backup(&mut server);
        cli.ok("put lamp/a blink");
        for _ in 0..extra_writes {
            cli.ok("put other ''");
        }

        // Both watches warn. With `--now`, the command also gets the difference.
        for watch in [&now_watch, &plain_watch] {
            watch.signal(Signal::CONT);
            wait_for_stderr(watch, RESTORE_WARNING);
        }
        wait_for_stderr(&now_watch, "PUT lamp/a blink\nDELETE lamp/b");

        // Return to revision 2 for the next case.
        drop(now_watch);
        drop(plain_watch);
        restore_backup(&mut server);
    }
}

#[test]
fn the_client_library_reports_a_failover_to_another_cluster() {
    let mut first = Server::new().started();
    // Another token gives this server another cluster ID.
    let other_cluster = Server::new().args("--initial-cluster-token=other").started();
    let endpoints = vec![
        first.address().to_string().parse().unwrap(),
        other_cluster.address().to_string().parse().unwrap(),
    ];
    let client = Client::new(Options::new(endpoints));
    let mut watch = client.watch(WatchCreateRequest { key: b"k".into(), ..Default::default() });
    assert!(smol::block_on(watch.next()).unwrap().created);

    first.kill();

    let error = smol::block_on(watch.next()).unwrap_err();
    assert!(
        matches!(error, ClientError::Refused { code: ClientError::HISTORY_CHANGED, .. }),
        "{error}"
    );
}
