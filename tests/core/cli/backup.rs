//! `solder backup` and `solder snapshot`: saving a snapshot to a file or to standard output, and
//! reading it back. Also the JSON results of the other maintenance commands.

use std::fs::{self, File, Permissions};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::os::unix::fs::PermissionsExt as _;
use std::{io, thread};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::{Value, json};
use solder_replica::snapshot::envelope;
use tempfile::TempDir;
use test_support::golden::assert_message;
use test_support::process::open_terminal;
use test_support::server::free_address;
use test_support::{Cli, Cluster, Server, assert_contains, require, wait};

use super::helpers::{EXIT_BAD_ARGUMENTS, EXIT_INTERRUPTED, EXIT_PARSE_ERROR};
use super::mock_server::{MockServer, Reply};

/// Starts a server with one key, so that its revision is 2.
fn server_with_one_key() -> Server {
    let server = Server::new().started();
    server.cli().ok("put key value");
    server
}

/// Checks that a command prints a valid snapshot of [`server_with_one_key`], and creates no file.
#[track_caller]
fn assert_prints_snapshot(server: &Server, command: &str) {
    let dir = TempDir::new().unwrap();
    let cli = server.cli().current_dir(&dir);

    // `Cli::run` would convert the binary output to text.
    let output = cli.command(command).output().unwrap();
    assert!(output.status.success(), "{command}: {output:?}");
    assert_eq!(fs::read_dir(&dir).unwrap().count(), 0, "{command}");

    fs::write(dir.path().join("saved"), output.stdout).unwrap();
    assert_eq!(cli.json("snapshot status saved")["revision"], 2, "{command}");
}

/// Forwards the connections to a new port for as long as the test program runs.
fn tunnel_to(server: SocketAddr) -> SocketAddr {
    let listener = TcpListener::bind(free_address()).unwrap();
    let address = listener.local_addr().unwrap();
    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let server = TcpStream::connect(server).unwrap();
            let copies = (server.try_clone().unwrap(), client.try_clone().unwrap());
            for (mut from, mut to) in [(client, server), copies] {
                thread::spawn(move || io::copy(&mut from, &mut to));
            }
        }
    });
    address
}

#[test]
fn a_backup_is_full_on_the_board_and_says_what_is_missing_elsewhere() {
    let server = server_with_one_key();
    let cli = server.cli().current_dir(server.dir());
    let is_full = |file| fs::read(server.path(file)).unwrap().starts_with(envelope::MAGIC);

    cli.ok("backup full");
    assert_eq!(cli.run("backup store --store-only").stderr, "");
    // Through a tunnel, the server looks like one on another machine.
    let remote = cli.run(format!("backup remote --endpoints {}", tunnel_to(server.address())));

    assert_eq!(["full", "store", "remote"].map(is_full), [true, false, false]);
    assert_eq!(remote.stdout, "Snapshot saved at remote\n");
    assert_contains(&remote.stderr, "It leaves out access tokens");
    assert_eq!(cli.json("snapshot status full")["revision"], 2);
}

#[test]
fn a_snapshot_is_private_even_if_its_temporary_file_was_public() {
    let mut server = server_with_one_key();
    let cli = server.cli().current_dir(server.dir());
    for name in ["online.part", "offline.partial"] {
        fs::write(server.path(name), "left behind").unwrap();
        fs::set_permissions(server.path(name), Permissions::from_mode(0o644)).unwrap();
    }

    cli.ok("snapshot save online");
    server.terminate();
    cli.ok("snapshot save offline --data-dir data");

    let mode = |name| fs::metadata(server.path(name)).unwrap().permissions().mode() & 0o777;
    assert_eq!([mode("online"), mode("offline")], [0o600, 0o600]);
}

#[test]
#[ignore = "slow"]
fn overlapping_backups_always_leave_a_valid_file() {
    let server = server_with_one_key();
    let cli = server.cli().current_dir(server.dir());
    // An interrupted backup has left a longer temporary file behind.
    fs::write(server.path("backup.db.part"), vec![1; 100_000]).unwrap();
    cli.ok("backup backup.db");

    thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| {
                for _ in 0..5 {
                    assert_eq!(cli.json("snapshot status backup.db")["revision"], 2);
                    cli.ok("backup backup.db");
                }
            });
        }
    });

    assert!(!server.path("backup.db.part").exists());
}

#[test]
#[ignore = "needs root and strace"]
fn a_large_backup_is_synced_in_pieces_unless_it_goes_to_a_pipe() {
    require::root("to trace a backup");
    require::programs(&["strace"]);
    let server = Server::new().started();
    for key in 0..40 {
        server.client().put(&[b'k', key], &vec![key; 100_000]).unwrap();
    }

    let cli = server.cli().current_dir(server.dir()).wrapper("strace -f -e trace=fdatasync");
    let count_syncs = |command| {
        let output = cli.command(command).output().unwrap();
        let trace = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{command}: {trace}");
        trace.matches("fdatasync(").count()
    };

    // The snapshot has three whole pieces of 1 MiB.
    assert_eq!(count_syncs("backup backup.db"), 3);
    assert_eq!(count_syncs("backup -"), 0);
}

#[test]
fn backup_requires_a_file_in_an_existing_directory() {
    let server = Server::new().started();
    let cli = server.cli().current_dir(server.dir());

    cli.fails_with(EXIT_PARSE_ERROR, "backup");

    // The error names the user's file, and not the temporary file next to it.
    let stderr = cli.fails_with(EXIT_INTERRUPTED, "backup missing/x.db --store-only");
    // The error reads "could not open PATH (REASON)", so " (" shows that the path has no suffix.
    assert_contains(&stderr, "/x.db (");
}

#[test]
fn backup_skips_an_unreachable_endpoint() {
    let server = Server::new().started();
    let endpoints = format!("{},{}", free_address(), server.address());
    let cli = server.cli().current_dir(server.dir());

    cli.ok(format!("backup backup.db --endpoints={endpoints}"));

    // As in etcdctl, `snapshot save` accepts only one endpoint.
    let save = format!("snapshot save backup.db --endpoints={endpoints}");
    cli.fails_with(EXIT_BAD_ARGUMENTS, save);
}

#[test]
fn a_saved_snapshot_can_be_restored() {
    let server = server_with_one_key();
    let dir = TempDir::new().unwrap();
    let cli = server.cli().current_dir(&dir);

    assert_eq!(cli.ok("snapshot save saved"), "Snapshot saved at saved\n");
    assert_eq!(fs::read_dir(&dir).unwrap().count(), 1, "a temporary file remains");
    assert_contains(&cli.ok("snapshot status saved -w fields"), "\"Revision\" : 2\n");

    // The second restore fails because the data directory exists.
    let mut restored = Server::new();
    let data_dir = format!("--data-dir={}", restored.data_dir().display());
    cli.ok(["snapshot", "restore", "saved", &data_dir]);
    cli.fails(["snapshot", "restore", "saved", &data_dir]);

    // The restored directory is valid both for an offline snapshot and for a server.
    cli.ok(["snapshot", "save", "offline", &data_dir]);
    restored.start();
    assert_eq!(cli.ok(format!("get key --endpoints {}", restored.address())), "key\nvalue\n");
}

#[test]
fn snapshot_status_detects_a_flipped_bit() {
    let server = server_with_one_key();
    let cli = server.cli().current_dir(server.dir());
    cli.ok("snapshot save saved");

    let mut bytes = fs::read(server.path("saved")).unwrap();
    // The offset is arbitrary, because a hash covers the whole file.
    bytes[20] ^= 1;
    fs::write(server.path("saved"), bytes).unwrap();

    assert_message("error", &cli.fails("snapshot status saved"));
}

#[test]
fn a_dash_writes_only_the_snapshot_to_standard_output() {
    let mut server = server_with_one_key();

    assert_prints_snapshot(&server, "backup -");
    assert_prints_snapshot(&server, "backup - -w json");
    assert_prints_snapshot(&server, "snapshot save -");

    server.terminate();
    let offline_backup = format!("backup - --data-dir={}", server.data_dir().display());
    assert_prints_snapshot(&server, &offline_backup);
}

#[test]
fn backup_to_standard_output_rejects_a_terminal_a_full_disk_and_the_ca() {
    let server = Server::new().started();
    let cli = server.cli();

    let (_test_end, terminal) = open_terminal();
    // A snapshot is binary, so it must not go to a terminal.
    let output = cli.command("backup -").stdout(terminal).output().unwrap();
    assert_eq!(output.status.code(), Some(EXIT_BAD_ARGUMENTS));

    let full_disk = File::create("/dev/full").unwrap();
    let output = cli.command("backup -").stdout(full_disk).output().unwrap();
    assert_eq!(output.status.code(), Some(1));

    // This flag saves the cluster's certificate authority (CA) next to the backup file.
    cli.fails_with(EXIT_BAD_ARGUMENTS, "snapshot save - --with-authority");
}

#[test]
fn a_truncated_transfer_fails() {
    // A mock server announces 100 more bytes of the snapshot, and then ends its response.
    let first_chunk = json!({ "result": { "remaining_bytes": "100", "blob": "AAAA" } });
    let truncated = Reply::Response { status: 200, body: format!("{first_chunk}\n") };
    let server = MockServer::with_replies(vec![truncated]);

    let output = server.cli().run("backup -");

    assert_eq!(output.code, Some(1), "{output:?}");
}

/// Otherwise a server could choose the files that a later restore installs as root.
#[test]
fn rejects_a_transfer_that_poses_as_a_full_backup() {
    let chunk = json!({ "result": { "blob": BASE64_STANDARD.encode(envelope::MAGIC) } });
    let reply = Reply::Response { status: 200, body: format!("{chunk}\n") };
    let server = MockServer::with_replies(vec![reply]);

    let output = server.cli().run("backup -");

    assert_contains(&output.stderr, "did not send a snapshot");
    assert!(!output.is_success() && output.stdout.is_empty(), "{output:?}");
}

#[test]
fn commands_that_read_a_snapshot_reject_standard_input() {
    let cli = Cli::new().endpoint(free_address());

    for command in ["restore -", "snapshot status -", "snapshot restore -", "export --backup -"] {
        let output = cli.run(command);

        assert!(!output.is_success(), "{output:?}");
        assert_message(command, &output.stderr);
    }
}

#[test]
#[ignore = "slow"]
fn maintenance_commands_print_json() {
    let server = server_with_one_key();
    let cli = server.cli().current_dir(server.dir());

    assert_eq!(cli.json("version")["version"], env!("CARGO_PKG_VERSION"));
    assert_eq!(cli.json("compact 2"), json!({ "revision": 2 }));
    assert_eq!(cli.json("defrag")[0].get("error"), Some(&Value::Null));

    let backup = cli.json("backup saved");
    assert_eq!(backup["sizeBytes"], fs::metadata(server.path("saved")).unwrap().len());

    let data_dir = server.path("restored").display().to_string();
    let restore = cli.json(["snapshot", "restore", "saved", "--data-dir", &data_dir]);
    assert_eq!(restore, json!({ "dataDir": data_dir, "revision": 2 }));
    assert!(cli.json(["defrag", "--data-dir", &data_dir])["afterBytes"].is_number());
}

#[test]
#[ignore = "slow"]
fn a_backup_without_a_leader_succeeds_with_a_warning() {
    let mut cluster = Cluster::with_voters(2);
    let cli = cluster.cli(0).current_dir(cluster.dir(0));
    wait::until("a backup with a leader prints no warning", || {
        let output = cli.run("backup saved");
        assert!(output.is_success(), "{output:?}");
        !output.stderr.contains("Warning")
    });

    // One of two voters is not a quorum.
    cluster.kill(1);
    wait::until("the member has no leader", || {
        cluster.status(0).is_some_and(|status| status.leader == 0)
    });

    for command in ["backup saved", "backup -"] {
        let output = cli.run(command);
        assert!(output.is_success(), "{command}: {}", output.stderr);
        assert_message(command, output.stderr.lines().next().unwrap());
    }
}
