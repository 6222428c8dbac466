//! `solder render @FILE` and `solder mirror @FILE`: reads a command's arguments from a file. The
//! packaged systemd units pass their arguments this way.
//!
//! People write these files in any editor, and often paste a whole command that they have tried in
//! a shell. So for `render`, these three files mean the same:
//!
//! ```text
//!   site.j2 site.conf --check 'nginx -t'
//!   render site.j2 site.conf --check 'nginx -t'
//!   sudo /usr/bin/solder render site.j2 site.conf --check 'nginx -t'
//! ```

use std::ffi::OsString;
use std::io;

use solder_base::input::{self, TextError};
use solder_cli_base::{CliError, CliResult, go};

#[derive(Debug, thiserror::Error)]
enum ArgumentFileError {
    #[error("{}", go::reason(.0))]
    Read(#[from] io::Error),
    #[error(transparent)]
    Encoding(#[from] TextError),
    #[error("line {line}: a quotation mark is not closed")]
    UnclosedQuote { line: usize },
    #[error(
        "line {line}: {word:?} before `solder` is not supported. Remove it, and use flags such as \
         --endpoints instead of variables"
    )]
    WordBeforeProgram { line: usize, word: String },
}

/// Replaces an `@FILE` that follows the command name with the words in that file. `args[0]` is the
/// program name.
pub(crate) fn expand(mut args: Vec<OsString>) -> CliResult<Vec<OsString>> {
    let [_, command, file, ..] = &args[..] else { return Ok(args) };
    let Some(command @ ("render" | "mirror")) = command.to_str() else { return Ok(args) };
    let Some(path) = file.to_str().and_then(|file| file.strip_prefix('@')) else {
        return Ok(args);
    };

    let words = read(path, command).map_err(|error| {
        CliError::usage(format!("cannot read the arguments in {path}: {error}"))
    })?;
    let is_program_flag =
        |word: &String| matches!(word.split('=').next(), Some("--check" | "--reload"));
    if words.iter().any(is_program_flag)
        && let Some(warning) = solder_config::writable_program_warning(path.as_ref())
    {
        errln!("Warning: {warning}");
    }

    args.splice(2..3, words.into_iter().map(OsString::from));
    Ok(args)
}

fn read(path: &str, command: &str) -> Result<Vec<String>, ArgumentFileError> {
    parse(&input::read_settings_file(path.as_ref())?, command)
}

/// Quotes, comments and continued lines work as in a shell. Nothing is expanded, and a line break
/// separates words.
fn parse(bytes: &[u8], command: &str) -> Result<Vec<String>, ArgumentFileError> {
    let lines = normalize_lines(&input::decode_text(bytes)?);
    let Some(mut words) = split_words(&lines) else {
        return Err(ArgumentFileError::UnclosedQuote { line: line_of_unclosed_quote(&lines) });
    };

    // Remove `sudo solder`. Any other word there, such as `VARIABLE=value`, is an error, because
    // dropping it would silently change what the command does.
    let program = program_index(&words, command);
    if let Some(program) = program {
        if let Some(index) = words[..program].iter().position(|word| word != "sudo") {
            let line = line_of_word(&lines, index);
            // A variable's value may be a password.
            let word = words[index].split('=').next().unwrap_or_default().to_owned();
            return Err(ArgumentFileError::WordBeforeProgram { line, word });
        }
        words.drain(..=program);
    }

    // Remove the command's name, which the real command line already has.
    if let Some(index) = command_index(&words, command, program.is_some()) {
        words.remove(index);
    }
    Ok(words)
}

/// Returns `None` if the lines end inside a quotation.
fn split_words(lines: &[String]) -> Option<Vec<String>> {
    shlex::split(&(lines.join("\n") + "\n"))
}

/// shlex reports no positions, so this finds the most leading lines that it can split. The quote
/// opens on the next line.
fn line_of_unclosed_quote(lines: &[String]) -> usize {
    let valid_lines = (0..lines.len()).rfind(|&count| split_words(&lines[..count]).is_some());
    valid_lines.unwrap_or(0) + 1
}

/// Returns the line number of the word with this index: the fewest leading lines that contain it.
fn line_of_word(lines: &[String], index: usize) -> usize {
    let has_word = |count| split_words(&lines[..count]).is_some_and(|words| words.len() > index);
    (1..=lines.len()).find(|&count| has_word(count)).unwrap_or(1)
}

/// Finds the word `solder`, or a path to it. It is the program only if `command` follows, unlike in
/// `--prefix solder`.
fn program_index(words: &[String], command: &str) -> Option<usize> {
    let index = words.iter().position(|word| word.rsplit('/').next() == Some("solder"))?;
    let follows_program = true;
    command_index(&words[index + 1..], command, follows_program).map(|_| index)
}

/// Splits the text into lines, with quotes and continuations in the form that shlex expects.
fn normalize_lines(text: &str) -> Vec<String> {
    let mut lines = Vec::new();
    for line in text.lines().map(input::straighten_quotes) {
        // Editors leave spaces after the backslash of a continued line.
        let Some(start) = line.trim_end().strip_suffix('\\') else {
            lines.push(line.to_string());
            continue;
        };
        lines.push(start.to_owned());

        // Put the backslash back only if the line ends inside a word or a quotation. Between words
        // the line break is enough, and shlex would make an empty word of the backslash.
        let ends_word = start.is_empty() || start.ends_with([' ', '\t']);
        let is_quoted = shlex::split(&lines.join("\n")).is_none();
        if !ends_word || is_quoted {
            lines.last_mut().expect("a line was just pushed").push('\\');
        }
    }
    lines
}

/// Finds the name of the command after the leading flags.
///
/// This does not know which flags take a value, so `--prefix mirror` is ambiguous. The word counts
/// as the command only if `follows_program`, because a whole command line must contain a command.
fn command_index(words: &[String], command: &str, follows_program: bool) -> Option<usize> {
    let mut may_be_value = false;
    for (index, word) in words.iter().enumerate() {
        if word == command && (follows_program || !may_be_value) {
            return Some(index);
        }

        let is_flag = word.starts_with('-');
        if !is_flag && !may_be_value {
            return None;
        }
        may_be_value = is_flag && !word.contains('=');
    }
    None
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
            "a.j2 a \\  \r\n  --check \"nginx \\\n-t\" \\\n",
            "sudo /usr/bin/solder render a.j2 a --check 'nginx -t'",
            "render a.j2 a --check 'nginx -t'",
        ] {
            assert_eq!(
                parse(text.as_bytes(), "render").expect(text),
                ["a.j2", "a", "--check", "nginx -t"],
                "{text}"
            );
        }
    }

    #[test]
    fn no_word_is_dropped() {
        for (text, words) in [
            ("solder --endpoints=a mirror b", "--endpoints=a b"),
            ("solder --endpoints a --debug mirror b", "--endpoints a --debug b"),
            ("--endpoints a mirror b", "--endpoints a b"),
            ("--prefix mirror b", "--prefix mirror b"),
            ("b --prefix mirror", "b --prefix mirror"),
            ("b --prefix solder", "b --prefix solder"),
        ] {
            assert_eq!(parse(text.as_bytes(), "mirror").expect(text).join(" "), words);
        }
    }

    #[test]
    fn errors_name_the_line() {
        for (text, error) in [
            ("a\n--check 'nginx\n--once", "line 2: a quotation mark is not closed"),
            (
                "# comment\nSOLDER_ENDPOINTS=a solder render b c",
                "line 2: \"SOLDER_ENDPOINTS\" before `solder`",
            ),
        ] {
            let message = parse(text.as_bytes(), "render").expect_err(text).to_string();
            assert!(message.starts_with(error), "{text}");
        }
    }
}
