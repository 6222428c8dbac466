//! Long operations show a progress line on a terminal, and can be interrupted.
//!
//! A progress line begins with `\r`, so that each update overwrites the previous one.
//!
//! `join` and `restore` restart the board's systemd service, and wait for it. Here a `Service`
//! simulates systemd, and `start_count` counts the restarts that a command has requested.

use rustix::process::Signal;
use test_support::{Cli, Server, Service, assert_contains, golden, wait};

/// The control sequence that erases the progress line.
const ERASE_LINE: &str = "\r\x1b[K";

/// The progress line of `join` and `restore` while the service starts. The elapsed time follows.
const WAITING: &str = "\rwaiting for the server: ";

/// Runs a command on a terminal. It must show a line that begins with `progress`, erase that line,
/// and then print a result that begins with `result`.
#[track_caller]
fn assert_shows_progress(cli: &Cli, command: &str, progress: &str, result: &str) {
    let output = cli.spawn_on_terminal(command).wait();
    assert!(output.is_success(), "{output:?}");

    let (before_result, last_line) = output.stdout.rsplit_once(ERASE_LINE).unwrap();
    assert_contains(before_result, &format!("\r{progress}"));
    assert!(last_line.starts_with(result), "{last_line:?}");
}

/// Creates a service that stays in the state "activating" after a restart. Its data directory has
/// only the file `marker`. `server` responds at its address.
///
/// A restore replaces the data directory, so `marker` exists only while the old data is in place.
fn stuck_service(server: &Server) -> Service {
    let service = Service::stopped(server.address(), "");
    service.fake_state("ActiveState=activating\nStatusText=still starting\n");
    service.write("data/marker", "");
    service
}

/// Saves a backup, and returns its path.
fn save_backup(server: &Server) -> String {
    let file = server.path("backup.db").display().to_string();
    server.cli().ok(["backup", &file]);
    file
}

#[test]
#[ignore = "slow"]
fn storage_commands_show_progress_on_a_terminal() {
    let mut server = Server::new().started();
    let cli = server.cli().current_dir(server.dir());

    assert_shows_progress(&cli, "backup backup.db", "snapshot: ", "Full backup of");
    assert_shows_progress(&cli, "defrag", "defragmenting ", "Finished defragmenting");

    server.terminate();
    for (command, progress, result) in [
        ("snapshot restore backup.db --data-dir restored", "restoring: 0 s", "restored the"),
        ("snapshot save offline.db --data-dir data", "snapshot: 0 s", "Snapshot saved at"),
        ("defrag --data-dir data", "defragmenting: 0 s", "Finished defragmenting"),
    ] {
        assert_shows_progress(&cli, command, progress, result);
    }
}

#[test]
fn storage_commands_print_only_their_result_to_a_pipe() {
    let server = Server::new().started();
    let cli = server.cli().current_dir(server.dir());

    for command in
        ["snapshot save backup.db", "defrag", "snapshot restore backup.db --data-dir restored"]
    {
        let output = cli.run(command);
        assert!(output.is_success(), "{output:?}");
        assert_eq!(output.stdout.lines().count(), 1, "{output:?}");
        assert_eq!(output.stderr, "");
    }
}

#[test]
#[ignore = "slow"]
fn mirror_counts_the_keys_of_its_first_copy_only_on_a_terminal() {
    let source = Server::new().started();
    let target = Server::new().started();
    // The mirror's first page has at most 8 keys, so "of 20" is the total, not the page's size.
    // The first count is drawn immediately, and later counts only every 100 ms. So "1 of 20" is the
    // only count that is sure to appear.
    for index in 0..20 {
        source.client().put(format!("k/{index}").as_bytes(), b"v").unwrap();
    }
    let command = format!("mirror {} --prefix k/ --once", source.address());

    assert_shows_progress(&target.cli(), &command, "copying keys: 1 of 20 ", "copied ");
    assert_eq!(target.cli().run(&command).stderr, "");
}

/// Returns whether a progress line after the service's status shows at least one second.
///
/// `screen` is everything written to the terminal, so it still has the overwritten lines. The
/// command prints the service's `StatusText`, "still starting", as an ordinary message.
fn counts_seconds_after_status(screen: &str) -> bool {
    let Some((_, after_status)) = screen.split_once("still starting\n") else {
        return false;
    };
    let mut elapsed_times = after_status.split(WAITING).skip(1);
    elapsed_times.any(|time| time.contains(" s") && !time.starts_with('0'))
}

#[test]
#[ignore = "slow"]
fn join_shows_the_elapsed_time_below_its_messages() {
    let server = Server::new().started();
    let service = stuck_service(&server);
    // This invite URL only has to be well-formed, because the service never starts.
    let secret = "0".repeat(32);
    let pin = "0".repeat(64);
    let url = format!("https://{}/join/0123456789abcdef#{secret}.{pin}", server.address());

    let join = service.cli().spawn_on_terminal(["join", &url]);
    let screen = join.wait_for_stdout(counts_seconds_after_status);

    // A message erases the progress line first, and does not continue it.
    assert_contains(&screen, &format!("{ERASE_LINE}If you stop"));
}

#[test]
fn restore_shows_each_step() {
    let server = Server::new().started();
    let service = stuck_service(&server);

    let restore = service.cli().spawn_on_terminal(["restore", &save_backup(&server)]);
    let screen = restore.wait_for_stdout(|screen| screen.contains(WAITING));

    for step in ["verifying the snapshot", "stopping the service", "preparing the data directory"] {
        assert_contains(&screen, &format!("\r{step}: 0 s"));
    }
}

#[test]
#[ignore = "slow"]
fn a_waiting_restore_survives_a_hangup_and_rolls_back_on_ctrl_c() {
    let server = Server::new().started();
    let service = stuck_service(&server);
    let restore = service.cli().spawn(["restore", &save_backup(&server)]);
    wait::until("the restore has started the service", || service.start_count() == 1);

    // A dropped SSH connection sends SIGHUP, after which the restore must keep waiting. One poll
    // may already be under way, so only several more show that the command has survived the signal.
    restore.signal(Signal::HUP);
    let polls = service.poll_count();
    wait::until("the restore keeps polling systemd", || service.poll_count() >= polls + 3);
    assert!(!service.path("data/marker").exists(), "the restored data stays");

    restore.signal(Signal::INT);
    let stderr = restore.wait().stderr;

    let error_start = stderr.find("Error: ").unwrap();
    golden::assert_message("interrupted", &stderr[error_start..]);
    assert!(service.path("data/marker").exists(), "the old data is back");
    // The second start is the one with the old data.
    assert_eq!(service.start_count(), 2);
}
