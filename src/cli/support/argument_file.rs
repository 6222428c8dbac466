//! `solder render @FILE` and `solder mirror @FILE`: reads a command's arguments from a file. The
//! packaged systemd units pass their arguments this way.

use std::ffi::OsString;
use std::{fs, io};

use solder_base::input::{self, TextError};

use crate::{CliError, CliResult, go};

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
    args.splice(2..3, words.into_iter().map(OsString::from));
    Ok(args)
}

fn read(path: &str, command: &str) -> Result<Vec<String>, ArgumentFileError> {
    parse(&fs::read(path)?, command)
}

/// Quotes, comments and continued lines work as in a shell. Nothing is expanded, and a line break
/// separates words.
fn parse(bytes: &[u8], command: &str) -> Result<Vec<String>, ArgumentFileError> {
    let lines = normalize_lines(&input::decode_text(bytes)?);
    let words_until = |line: usize| shlex::split(&(lines[..line].join("\n") + "\n"));
    let Some(mut words) = words_until(lines.len()) else {
        let complete = (0..lines.len()).rfind(|line| words_until(*line).is_some()).unwrap_or(0);
        return Err(ArgumentFileError::UnclosedQuote { line: complete + 1 });
    };

    // People paste a whole command that they have tried in a shell.
    let is_program = |word: &String| word.rsplit('/').next() == Some("solder");
    let is_command_line =
        |program: &usize| command_index(&words[program + 1..], command, true).is_some();
    let program = words.iter().position(is_program).filter(is_command_line);
    if let Some(program) = program {
        if let Some(index) = words[..program].iter().position(|word| word != "sudo") {
            let has_word =
                |line: &usize| words_until(*line).is_some_and(|words| words.len() > index);
            let line = (1..=lines.len()).find(has_word).unwrap_or(1);
            return Err(ArgumentFileError::WordBeforeProgram { line, word: words.remove(index) });
        }
        words.drain(..=program);
    }

    if let Some(index) = command_index(&words, command, program.is_some()) {
        words.remove(index);
    }
    Ok(words)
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

        // Between words, the line break alone is enough. shlex would make an empty word of the
        // backslash.
        let ends_word = start.is_empty() || start.ends_with([' ', '\t']);
        let is_quoted = shlex::split(&lines.join("\n")).is_none();
        if !ends_word || is_quoted {
            lines.last_mut().expect("a line was just pushed").push('\\');
        }
    }
    lines
}

/// Finds the name of the command after the leading flags. Unless `is_expected`, a word that may be
/// a flag's value does not count.
fn command_index(words: &[String], command: &str, is_expected: bool) -> Option<usize> {
    let mut may_be_value = false;
    for (index, word) in words.iter().enumerate() {
        if word == command && (is_expected || !may_be_value) {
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
                "line 2: \"SOLDER_ENDPOINTS=a\" before `solder`",
            ),
        ] {
            let message = parse(text.as_bytes(), "render").expect_err(text).to_string();
            assert!(message.starts_with(error), "{text}");
        }
    }
}
