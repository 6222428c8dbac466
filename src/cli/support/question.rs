//! Prompts on the terminal before an irreversible action. There is no prompt without a terminal, as in scripts.

use std::{
    fs::File,
    io::{self, BufRead as _, BufReader, IsTerminal as _, Read as _, Write as _},
};

/// Longer than any typed reply.
const ANSWER_BYTES_MAX: u64 = 64 * 1024;

/// Prompts and returns the typed line, or `None` if there is no terminal. Reads `/dev/tty`, because standard input may
/// carry other data.
pub(crate) fn answer(question: &str) -> Option<String> {
    if !io::stderr().is_terminal() {
        return None;
    }
    let mut terminal = File::options().read(true).write(true).open("/dev/tty").ok()?;
    terminal.write_all(format!("{question} ").as_bytes()).ok()?;
    let mut line = String::new();
    BufReader::new(&terminal).take(ANSWER_BYTES_MAX).read_line(&mut line).ok()?;
    Some(line.trim().to_owned())
}

/// Asks a yes/no question. Only "y" and "yes" confirm. Returns `None` if there is no terminal.
pub(crate) fn confirms(question: &str) -> Option<bool> {
    answer(&format!("{question} [y/N]")).map(|answer| ["y", "yes"].contains(&&*answer.to_lowercase()))
}
