//! What the package installs: the example of a settings file, units, manual; and what the service
//! tells systemd.

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt as _;
use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::time::Duration;

use solder_base::logging;
use solder_daemon::notify;
use tempfile::TempDir;
use test_support::skip;

use super::{file, program, settings};

#[test]
fn the_example_is_a_valid_configuration_file() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("systemd/solder.toml");
    let settings = settings(&format!("--config-file {}", path.display()));
    assert_eq!(
        (settings.board.profile.as_deref(), &settings.warnings[..]),
        (Some("rpi-4b"), &[][..])
    );
    // The commented settings must be valid, too.
    let text = fs::read_to_string(&path).expect("readable");
    let on: Vec<&str> = text
        .lines()
        .map(|line| line.strip_prefix('#').filter(|line| !line.starts_with(' ')).unwrap_or(line))
        .collect();
    // One of two ways to a cluster, with a URL that is cut short.
    let on = on
        .join("\n")
        .replacen("listen-client-urls", "#listen-client-urls", 1)
        .replace("\ndiscovery", "\n#discovery");
    let directory = TempDir::new().expect("a temporary directory");
    let all = super::settings(&format!("--config-file {}", file(&directory, &on)));
    assert_eq!((all.clients.listen_client.len(), all.store.quota_bytes), (2, Some(256 << 20)));
}

/// Checks the units with systemd's own tool, if it is installed.
#[test]
fn the_units_are_valid() {
    let directory = TempDir::new().expect("a temporary directory");
    let names = [
        "solder.service",
        "lamp.service",
        "solder-command.socket",
        "solder-command@.service",
        "solder-singleton@.service",
    ];
    let paths = names.map(|name| {
        let unit =
            fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("systemd").join(name))
                .expect("readable");
        let waits = |line: &str| line.starts_with("Requires=") || line.starts_with("Wants=");
        assert!(!unit.lines().any(waits), "a board without network serves itself");
        let path = directory.path().join(name);
        fs::write(&path, unit.replace("/usr/bin/solder", "/bin/true")).expect("room");
        path
    });
    let verified = std::process::Command::new("systemd-analyze")
        .args(["verify", "--man=no"])
        .args(paths)
        .output();
    match verified {
        Ok(output) => assert!(output.status.success() && output.stderr.is_empty(), "{output:?}"),
        Err(error) => skip::missing(&format!("the program systemd-analyze: {error}")),
    }
}

#[test]
fn manual_and_completions() {
    let directory = TempDir::new().expect("a temporary directory");
    let run = |words: &[&str]| {
        let output = program::command(env!("CARGO_BIN_EXE_solder"))
            .args(words)
            .output()
            .expect("solder runs");
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).expect("UTF-8")
    };
    assert!(run(&["completions", "bash"]).contains("check-config"));
    run(&["man", &directory.path().join("man").display().to_string()]);
    let page =
        fs::read_to_string(directory.path().join("man/solder-check-config.1")).expect("written");
    assert!(page.contains("heartbeat") && !page.contains("snapshot"), "{page}");
}

/// What the service sends to the journal and to the service manager.
#[test]
fn what_the_service_manager_hears() {
    let directory = TempDir::new().expect("a temporary directory");
    let path = directory.path().join("notify");
    let socket = UnixDatagram::bind(&path).expect("a socket");
    socket.set_read_timeout(Some(Duration::from_secs(10))).expect("a time-out");
    let mut process = program::command(std::env::current_exe().expect("this test"));
    process.args([
        "--ignored",
        "--exact",
        "config::service::speaks_to_the_service_manager",
        "--nocapture",
    ]);
    let journal = directory.path().join("journal");
    let stream = File::create(&journal).expect("a file");
    let is_at = stream.metadata().expect("a file");
    process
        .env("NOTIFY_SOCKET", &path)
        .env("JOURNAL_STREAM", format!("{}:{}", is_at.dev(), is_at.ino()));
    let output = process.env("WATCHDOG_USEC", "30000000").stderr(stream).output().expect("it runs");
    assert!(output.status.success(), "{output:?}");

    let mut heard = Vec::new();
    let mut buffer = [0; 200];
    while heard.last().is_none_or(|last: &String| !last.starts_with("STOPPING")) {
        let length = socket.recv(&mut buffer).expect("a message");
        heard.push(String::from_utf8_lossy(&buffer[..length]).into_owned());
    }
    let expected = [
        "EXTEND_TIMEOUT_USEC=5000000\n",
        "READY=1\nSTATUS=serving\n",
        "WATCHDOG=1\n",
        "STOPPING=1\nSTATUS=stopping\n",
    ];
    assert_eq!(heard, expected);
    let journal = fs::read_to_string(journal).expect("text");
    let lines: Vec<&str> = journal.lines().filter(|line| line.starts_with('<')).collect();
    assert_eq!(lines, ["<6>info  ping every 15s", "<4>warn  two\\nlines"]);
}

#[test]
#[ignore = "what_the_service_manager_hears runs it in a process of its own"]
fn speaks_to_the_service_manager() {
    logging::init(logging::Options {
        level: log::LevelFilter::Info,
        format: logging::Format::Console,
    });
    notify::extend_startup(Duration::from_secs(5));
    notify::ready("serving");
    let interval = notify::watchdog_interval().expect("there is a watchdog");
    notify::ping_watchdog();
    log::info!(target: "solder_daemon", "ping every {interval:?}");
    log::warn!(target: "another_crate", "two\nlines");
    log::info!(target: "another_crate", "nobody asked");
    log::debug!(target: "solder_daemon", "more than was asked");
    notify::stopping();
}
