//! Finds the output format before the command line is parsed, so that a usage error has it too.

use std::ffi::{OsStr, OsString};

use clap::ValueEnum as _;
use solder_base::input;
pub(crate) use solder_cli_base::error_format::is_json;

use crate::Format;

pub(crate) fn set(format: Format) {
    solder_cli_base::error_format::set_json(format == Format::Json);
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
