//! `solder render @FILE` and `solder mirror @FILE`: reads a command's arguments from a file. The
//! packaged systemd units pass their arguments this way.

use std::ffi::OsString;
use std::fs;

use solder_base::input;

use crate::{CliError, CliResult, go};

/// Replaces an `@FILE` that follows the command name with the words in that file. `args[0]` is the
/// program name.
pub(crate) fn expand(mut args: Vec<OsString>) -> CliResult<Vec<OsString>> {
    let [_, command, file, ..] = &args[..] else { return Ok(args) };
    let path = file.to_str().and_then(|file| file.strip_prefix('@'));
    let Some(path) = path.filter(|_| command == "render" || command == "mirror") else {
        return Ok(args);
    };
    let words = fs::read(path)
        .map_err(|error| go::reason(&error))
        .and_then(|bytes| parse(&bytes, &command.to_string_lossy()));
    let words = words.map_err(|reason| {
        CliError::usage(format!("cannot read the arguments in {path}: {reason}"))
    })?;
    args.splice(2..3, words.into_iter().map(OsString::from));
    Ok(args)
}

/// Quotes, comments and continued lines work as in a shell. Nothing is expanded, and a line break
/// separates words.
fn parse(bytes: &[u8], command: &str) -> Result<Vec<String>, String> {
    let text = input::decode_text(bytes)?;
    let mut lines: Vec<String> = Vec::new();
    for line in text.lines().map(input::straighten_quotes) {
        // Editors leave spaces after the backslash of a continued line.
        let continued = line.trim_end().strip_suffix('\\');
        lines.push(continued.unwrap_or(&line).to_owned());
        // Between words, the line break alone is enough. shlex would make an empty word of the
        // backslash.
        let ends_word =
            continued.is_some_and(|start| start.is_empty() || start.ends_with([' ', '\t']));
        if continued.is_some() && !(ends_word && shlex::split(&lines.join("\n")).is_some()) {
            lines.last_mut().expect("a line was just pushed").push('\\');
        }
    }
    let words_until = |line: usize| shlex::split(&(lines[..line].join("\n") + "\n"));
    let Some(mut words) = words_until(lines.len()) else {
        let complete = (0..lines.len()).rfind(|line| words_until(*line).is_some()).unwrap_or(0);
        return Err(format!("line {}: a quotation mark is not closed", complete + 1));
    };
    // People paste a whole command that they have tried in a shell.
    let is_program = |word: &String| word.rsplit('/').next() == Some("solder");
    let is_command_line =
        |program: &usize| command_index(&words[program + 1..], command, true).is_some();
    let program = words.iter().position(is_program).filter(is_command_line);
    if let Some(index) = words[..program.unwrap_or(0)].iter().position(|word| word != "sudo") {
        let line = (1..=lines.len())
            .find(|line| words_until(*line).is_some_and(|words| words.len() > index));
        return Err(format!(
            "line {}: {:?} before `solder` is not supported. Remove it, and use flags such as --endpoints instead of variables",
            line.unwrap_or(1),
            words[index]
        ));
    }
    words.drain(..program.map_or(0, |program| program + 1));
    if let Some(index) = command_index(&words, command, program.is_some()) {
        words.remove(index);
    }
    Ok(words)
}

/// Finds the name of the command after the leading flags. Unless `is_expected`, a word that may be
/// a flag's value does not count.
fn command_index(words: &[String], command: &str, is_expected: bool) -> Option<usize> {
    let may_be_value = |index: usize| {
        index > 0 && words[index - 1].starts_with('-') && !words[index - 1].contains('=')
    };
    let is_name = |index: usize| words[index] == command && (is_expected || !may_be_value(index));
    (0..words.len())
        .find(|index| is_name(*index) || !words[*index].starts_with('-') && !may_be_value(*index))
        .filter(|index| is_name(*index))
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
            assert!(parse(text.as_bytes(), "render").expect_err(text).starts_with(error), "{text}");
        }
    }
}
