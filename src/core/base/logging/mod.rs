//! The logger. It writes one line per event to standard error.
//!
//! ```text
//! console    2026-05-01T06:07:08.009Z info  serving clients
//! journal    <6>info  serving clients
//! json       {"level":"info","ts":"2026-05-01T06:07:08.009Z","msg":"serving clients"}
//! ```
//!
//! - Under systemd's journal (`JOURNAL_STREAM` refers to standard error), console lines have no
//!   timestamp, because the journal adds its own. The journal takes the priority from `<N>`.
//! - A message always stays on one line. Control characters are escaped, and messages are truncated
//!   at `LINE_BYTES_MAX`, so that no key or value can flood the log or move a terminal's cursor.
//! - Each line is a single write from a thread-local buffer.
//! - Messages pass through `hide_secrets`, because they may quote a peer, a client or a program.
//! - Member IDs get their names: `member shed (8e9e05c52164694d)`. See `names`.
//! - Other crates log only warnings and errors.
//! - `RateLimit` limits messages that could come by the thousand, or repeat during a long wait.
//!
//! Log files and rotation are left to the service manager.

mod line;
mod names;
mod rate_limit;
mod time;

use std::cell::RefCell;
use std::env;
use std::io::{self, Write as _};
use std::time::SystemTime;

use log::{Level, LevelFilter, Log, Metadata, Record};
use rustix::fs::fstat;

pub use self::names::{set_member_names, with_member_names};
pub use self::rate_limit::{RateLimit, Suppressed};
pub use self::time::{format_local, format_utc, now_s, now_utc};
pub use crate::secret::{HIDDEN, hide_secrets};

/// The longest line. The journal's default limit is 48 KiB, far more than anyone reads.
const LINE_BYTES_MAX: usize = 4096;

/// The initial size of a thread's buffer, which is enough for most lines.
const BUFFER_BYTES: usize = 256;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Options {
    pub level: LevelFilter,
    pub format: Format,
}

/// etcd's names of the levels. Solder logs nothing at the levels `panic` and `fatal`.
pub const LEVELS: [(&str, LevelFilter); 6] = [
    ("debug", LevelFilter::Debug),
    ("info", LevelFilter::Info),
    ("warn", LevelFilter::Warn),
    ("error", LevelFilter::Error),
    ("panic", LevelFilter::Off),
    ("fatal", LevelFilter::Off),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    Console,
    Json,
}

impl Format {
    pub const NAMES: [(&'static str, Format); 3] =
        [("console", Format::Console), ("text", Format::Console), ("json", Format::Json)];
}

/// Installs the logger. Later calls have no effect.
pub fn init(options: Options) {
    let journal = env::var("JOURNAL_STREAM").is_ok_and(|stream| is_journal(&stream));
    let logger = Box::new(Logger { format: options.format, journal });

    if log::set_boxed_logger(logger).is_ok() {
        log::set_max_level(options.level);
    }
}

/// Returns whether `JOURNAL_STREAM` refers to this process's standard error. A service's children
/// inherit the variable even if their output goes elsewhere.
fn is_journal(stream: &str) -> bool {
    let Ok(stderr) = fstat(io::stderr()) else { return false };
    stream == format!("{}:{}", stderr.st_dev, stderr.st_ino)
}

struct Logger {
    format: Format,
    /// Standard error is connected to systemd's journal.
    journal: bool,
}

thread_local! {
    static BUFFER: RefCell<String> = RefCell::new(String::with_capacity(BUFFER_BYTES));
}

impl Logger {
    fn write_record(&self, record: &Record<'_>, buffer: &mut String) {
        buffer.clear();
        line::write(buffer, self, record.level(), SystemTime::now(), record.args());

        // If standard error is closed, there is nothing to do.
        let _ = io::stderr().lock().write_all(buffer.as_bytes());
    }
}

impl Log for Logger {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        if metadata.level() > log::max_level() {
            return false;
        }
        is_solder_target(metadata.target()) || metadata.level() <= Level::Warn
    }

    fn log(&self, record: &Record<'_>) {
        if !self.enabled(record.metadata()) {
            return;
        }

        // The buffer is already borrowed if formatting a message logs another message.
        BUFFER.with(|buffer| match buffer.try_borrow_mut() {
            Ok(mut buffer) => self.write_record(record, &mut buffer),
            Err(_) => self.write_record(record, &mut String::new()),
        });
    }

    fn flush(&self) {}
}

/// Returns whether the log target is one of Solder's crates, and not a dependency.
fn is_solder_target(target: &str) -> bool {
    target.split([':', '_']).next() == Some("solder")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn distinguishes_solder_crates_from_dependencies() {
        assert!(is_solder_target(module_path!()));
        assert!(is_solder_target("solder"));
        assert!(is_solder_target("solder_event_loop::handle"));

        assert!(!is_solder_target("solders::a"));
        assert!(!is_solder_target("rustls::client"));
    }

    #[test]
    fn the_journal_stream_must_match_standard_error() {
        let stderr = fstat(io::stderr()).expect("standard error is open");

        assert!(is_journal(&format!("{}:{}", stderr.st_dev, stderr.st_ino)));
        for foreign in ["", "8:1", &format!("{}:{}", stderr.st_dev, stderr.st_ino + 1)] {
            assert!(!is_journal(foreign), "{foreign}");
        }
    }
}
