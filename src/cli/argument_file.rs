//! `solder render @FILE` and `solder mirror @FILE`: arguments from a file, as the package's units give them.

use std::{ffi::OsString, fs};

use super::{Failure, go};
use crate::input;

/// Replaces `@FILE` behind the command's name by the words of that file. `arguments` begin with the program.
pub(super) fn expand(mut arguments: Vec<OsString>) -> Result<Vec<OsString>, Failure> {
    let [_, command, file, ..] = &arguments[..] else { return Ok(arguments) };
    let path = file.to_str().and_then(|file| file.strip_prefix('@'));
    let Some(path) = path.filter(|_| command == "render" || command == "mirror") else {
        return Ok(arguments);
    };
    let words = fs::read(path).map_err(|error| go::reason(&error)).and_then(|bytes| words(&bytes));
    let words = words
        .map_err(|why| Failure::bad_arguments(format_args!("cannot read the arguments in {path}: {why}")))?;
    // A command that was tried in a shell is often pasted whole.
    let name = words.iter().take(3).position(|word| **word == *command);
    arguments.splice(2..3, words.into_iter().skip(name.map_or(0, |place| place + 1)).map(OsString::from));
    Ok(arguments)
}

/// Quotes and comments are those of a shell. Nothing is expanded, and a line end is a blank.
fn words(bytes: &[u8]) -> Result<Vec<String>, String> {
    let text = input::text(bytes)?;
    let lines: Vec<_> =
        text.lines().map(|line| input::straight_quotes(line.trim_end().trim_end_matches('\\'))).collect();
    shlex::split(&lines.join("\n")).ok_or_else(|| "a quotation mark is not closed".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_as_people_save_them() {
        for text in [
            "a.j2 a --check 'nginx -t'",
            "\u{feff}# It's the site.\r\na.j2 a\r\n--check \"nginx -t\"\r\n",
            "a.j2 a \\\n  --check ‘nginx -t’ # first\n",
        ] {
            assert_eq!(words(text.as_bytes()).expect(text), ["a.j2", "a", "--check", "nginx -t"], "{text}");
        }
        assert_eq!(words(b"--check 'nginx"), Err("a quotation mark is not closed".to_owned()));
    }
}
