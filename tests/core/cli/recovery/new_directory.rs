//! `solder snapshot restore` overwrites nothing, and leaves either no data or all of it.

use std::fs;

use test_support::fault::CRASH_AT;
use test_support::files::file_names;
use test_support::{Cli, Server, assert_contains};

const RESTORE: &str = "snapshot restore backup --data-dir data";

/// Returns a stopped server without a data directory. The file `backup` has its key.
fn server_with_backup() -> (Server, Cli) {
    let mut server = Server::new().started();
    let cli = server.cli().current_dir(server.dir());
    cli.ok("put key saved");
    cli.ok("snapshot save backup");
    server.terminate();
    fs::remove_dir_all(server.data_dir()).unwrap();
    (server, cli)
}

#[track_caller]
fn assert_serves_the_backup(server: &mut Server) {
    server.start();
    assert_eq!(server.cli().ok("get key --print-value-only"), "saved\n");
    server.terminate();
}

#[test]
fn fills_only_an_empty_directory_and_leaves_nothing_after_a_failure() {
    let (server, cli) = server_with_backup();
    let data = server.data_dir();
    let failing = format!("{RESTORE} --bump-revision {} --mark-compacted", u64::MAX);

    cli.fails(failing.as_str());
    assert!(!data.exists());

    fs::create_dir_all(data.join("lost+found")).unwrap();
    cli.fails(failing.as_str());
    assert_eq!(file_names(&data), ["lost+found"]);

    fs::write(data.join("notes"), "x").unwrap();
    assert_contains(&cli.fails(RESTORE), "already exists");
    assert_contains(&cli.fails(format!("{RESTORE}/notes")), "already exists");
    fs::remove_file(data.join("notes")).unwrap();

    cli.ok(RESTORE);
    assert_eq!(file_names(&data), ["db", "lost+found", "member.toml", "wal"]);
    assert_contains(&cli.fails(RESTORE), "already exists");
}

#[test]
fn an_interrupted_restore_is_repeated_or_completed() {
    let (mut server, cli) = server_with_backup();
    let crash_at = |step| assert_eq!(cli.clone().env(CRASH_AT, step).run(RESTORE).code, None);

    crash_at("swap-filled");
    server.spawn();
    server.wait_for_log("a restore was interrupted");
    server.kill();

    crash_at("swap-in-db");
    assert_serves_the_backup(&mut server);
}

#[test]
fn completes_a_restore_that_an_older_version_has_half_moved() {
    let (mut server, cli) = server_with_backup();
    cli.ok(RESTORE);
    let staging = server.data_dir().join("restore.partial");

    for unmoved in [&["wal", "member.toml"][..], &[]] {
        fs::create_dir_all(staging.join("made")).unwrap();
        fs::write(staging.join("RESTORING"), "db\nwal\nLOCK\nmember.toml\n").unwrap();
        for name in unmoved {
            fs::rename(server.data_dir().join(name), staging.join("made").join(name)).unwrap();
        }

        assert_serves_the_backup(&mut server);
        assert!(!staging.exists());
    }
}
