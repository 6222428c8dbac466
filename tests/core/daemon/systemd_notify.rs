//! What Solder sends to systemd: state changes on `NOTIFY_SOCKET`, and log lines with the journal's
//! priority prefixes.
//!
//! Both depend on the environment of the whole process. So the test plays systemd, and runs
//! [`child_process`] in a second copy of this test binary.

use std::env;
use std::fs::{self, File};
use std::os::unix::fs::MetadataExt as _;
use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::time::Duration;

use solder_base::logging;
use solder_daemon::notify;
use tempfile::TempDir;
use test_support::program;
use test_support::wait::TIMEOUT;

const IS_CHILD: &str = "SOLDER_TEST_IS_SERVICE";

#[test]
fn sends_notifications_and_journal_lines() {
    if env::var_os(IS_CHILD).is_some() {
        return child_process();
    }

    let dir = TempDir::new().unwrap();
    let socket_path = dir.path().join("notify");
    let journal_path = dir.path().join("journal");
    let socket = UnixDatagram::bind(&socket_path).unwrap();
    socket.set_read_timeout(Some(TIMEOUT)).unwrap();

    run_child_process(&socket_path, &journal_path);

    assert_eq!(receive(&socket), "EXTEND_TIMEOUT_USEC=5000000\n");
    assert_eq!(receive(&socket), "READY=1\nSTATUS=serving\n");
    assert_eq!(receive(&socket), "WATCHDOG=1\n");
    assert_eq!(receive(&socket), "STOPPING=1\nSTATUS=stopping\n");

    // The ping interval is half of `WATCHDOG_USEC`. `<6>` and `<4>` are the syslog priorities for
    // information and warnings.
    let journal = fs::read_to_string(journal_path).unwrap();
    let lines: Vec<&str> = journal.lines().filter(|line| line.starts_with('<')).collect();
    assert_eq!(lines, ["<6>info  ping every 15s", "<4>warn  two\\nlines"]);
}

/// Runs [`child_process`] to its end, with the variables that systemd sets for a service.
fn run_child_process(socket_path: &Path, journal_path: &Path) {
    let journal = File::create(journal_path).unwrap();
    let metadata = journal.metadata().unwrap();

    let mut child = program::current_test();
    child
        .arg("--nocapture")
        .env(IS_CHILD, "1")
        .env("NOTIFY_SOCKET", socket_path)
        // Solder logs for the journal if this is the device and inode of its standard error.
        .env("JOURNAL_STREAM", format!("{}:{}", metadata.dev(), metadata.ino()))
        .env("WATCHDOG_USEC", "30000000")
        .stderr(journal);
    program::assert_test_passes(&mut child);
}

fn receive(socket: &UnixDatagram) -> String {
    let mut buffer = [0; 200];
    let length = socket.recv(&mut buffer).unwrap();
    String::from_utf8_lossy(&buffer[..length]).into_owned()
}

fn child_process() {
    logging::init(logging::Options {
        level: log::LevelFilter::Info,
        format: logging::Format::Console,
    });

    notify::extend_startup(Duration::from_secs(5));
    notify::ready("serving");
    let interval = notify::watchdog_interval().unwrap();
    notify::ping_watchdog();

    log::info!(target: "solder_daemon", "ping every {interval:?}");
    log::warn!(target: "another_crate", "two\nlines");
    log::info!(target: "another_crate", "dropped: other crates log only warnings");
    log::debug!(target: "solder_daemon", "dropped: below the level");

    notify::stopping();
}
