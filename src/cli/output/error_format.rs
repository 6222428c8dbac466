//! Whether errors are printed as text or as JSON.
//!
//! The choice belongs to the whole process, because errors occur before the command line is parsed,
//! and in code that has no `Printer`.

use std::ffi::{OsStr, OsString};
use std::sync::atomic::{AtomicBool, Ordering};

use clap::ValueEnum as _;
use solder_base::input;

use crate::Format;

static IS_JSON: AtomicBool = AtomicBool::new(false);

pub(crate) fn set(format: Format) {
    IS_JSON.store(format == Format::Json, Ordering::Relaxed);
}

pub(crate) fn is_json() -> bool {
    IS_JSON.load(Ordering::Relaxed)
}

/// Finds the format in a command line that may not parse. `default` applies without the flag. An
/// unknown format counts as text.
pub(crate) fn requested(args: &[OsString], default: Option<&OsStr>) -> Format {
    let mut name = default.and_then(OsStr::to_str);

    let mut words = args.iter().map(|word| word.to_str().unwrap_or_default());
    while let Some(word) = words.next() {
        if word == "--" {
            break;
        } else if word == "-w" || word == "--write-out" {
            name = words.next();
        } else if let Some(value) = attached_value(word) {
            name = Some(value);
        }
    }

    name.and_then(parse).unwrap_or(Format::Simple)
}

/// The format in a word such as `--write-out=json` or `-wjson`.
fn attached_value(word: &str) -> Option<&str> {
    let value = word.strip_prefix("--write-out=").or_else(|| word.strip_prefix("-w="));
    // Any other word that starts with `-w` may be a flag in Go's style, such as `-wal-dir`.
    value.or_else(|| word.strip_prefix("-w").filter(|name| parse(name).is_some()))
}

fn parse(name: &str) -> Option<Format> {
    Format::from_str(input::unquote(name), true).ok()
}
