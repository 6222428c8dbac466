//! The logger. It writes one line per event to standard error.
//!
//! ```text
//! console    2026-05-01T06:07:08.009Z info  serving clients on http://127.0.0.1:2379
//! journal    <6>info  serving clients on http://127.0.0.1:2379
//! json       {"level":"info","ts":"2026-05-01T06:07:08.009Z","msg":"serving clients on http://127.0.0.1:2379"}
//! ```
//!
//! - Under systemd's journal (`JOURNAL_STREAM` refers to standard error), console lines have no
//!   timestamp, because the journal adds its own. The journal takes the priority from `<N>`.
//! - A message always stays on one line. Control characters are escaped, and messages are truncated
//!   at `LINE_BYTES_MAX`, so that no key or value can flood the log or move a terminal's cursor.
//! - Each line is a single write from a thread-local buffer, so logging allocates once per thread.
//! - Member IDs get their names: `member shed (8e9e05c52164694d)`. See `names`.
//! - Other crates log only warnings and errors.
//! - `RateLimit` limits messages that could come by the thousand, or repeat during a long wait.
//!
//! Log files and rotation are left to the service manager.

mod line;
mod names;
mod rate_limit;
mod secrets;
mod time;

use std::cell::RefCell;
use std::env;
use std::io::{self, Write as _};
use std::time::SystemTime;

use log::{LevelFilter, Log, Metadata, Record};

pub use self::names::{set_member_names, with_member_names};
pub use self::rate_limit::{RateLimit, Suppressed};
pub use self::secrets::hide_secrets;
pub use self::time::{format_utc, now_s, now_utc};

/// The longest line. The journal's default limit is 48 KiB, far more than anyone reads.
const LINE_BYTES_MAX: usize = 4096;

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
    let stat = rustix::fs::fstat(io::stderr());
    stat.is_ok_and(|stat| stream == format!("{}:{}", stat.st_dev, stat.st_ino))
}

struct Logger {
    format: Format,
    journal: bool,
}

thread_local! {
    static LINE: RefCell<String> = RefCell::new(String::with_capacity(256));
}

impl Log for Logger {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.level() <= log::max_level()
            && (is_solder_target(metadata.target()) || metadata.level() <= log::Level::Warn)
    }

    fn log(&self, record: &Record<'_>) {
        if !self.enabled(record.metadata()) {
            return;
        }
        let write = |line: &mut String| {
            line.clear();
            line::write(line, self, record.level(), SystemTime::now(), record.args());
            // If standard error is closed, there is nothing to do.
            let _ = io::stderr().lock().write_all(line.as_bytes());
        };
        // The buffer is already borrowed if formatting a message logs another message.
        LINE.with(|line| match line.try_borrow_mut() {
            Ok(mut line) => write(&mut line),
            Err(_) => write(&mut String::new()),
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
    use super::{io, is_journal, is_solder_target};

    #[test]
    fn all_crates_are_ours() {
        assert!(
            is_solder_target(module_path!())
                && is_solder_target("solder")
                && is_solder_target("solder_node::member::engine")
        );
        assert!(!is_solder_target("solders::a") && !is_solder_target("rustls::client"));
    }

    #[test]
    fn the_journal_is_where_standard_error_goes() {
        let here = rustix::fs::fstat(io::stderr()).expect("it is open");
        assert!(is_journal(&format!("{}:{}", here.st_dev, here.st_ino)));
        for foreign in ["", "8:1", &format!("{}:{}", here.st_dev, here.st_ino + 1)] {
            assert!(!is_journal(foreign), "{foreign}");
        }
    }
}
