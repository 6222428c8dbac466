//! Prompts for passwords with echo turned off. Without a terminal, reads them from standard input.

use std::{
    fmt::Display,
    fs::File,
    io::{self, BufReader, IsTerminal as _, Write as _},
};

use rustix::termios::{LocalModes, OptionalActions, Termios, tcgetattr, tcsetattr};
use solder_base::input::Lines;

use crate::Failure;

/// Longer than any usable password.
const INPUT_BYTES_MAX: u64 = 4096;

/// Prompts twice for a new password. If `asks` is false or standard input is not a terminal, reads one line instead.
pub(crate) fn new_password(name: &str, asks: bool) -> Result<String, Failure> {
    if !asks || !io::stdin().is_terminal() {
        return first_line(io::stdin().lock()).and_then(not_empty);
    }
    let password = not_empty(ask(&format!("Password of {name}: "))?)?;
    if ask(&format!("Type password of {name} again for confirmation: "))? == password {
        Ok(password)
    } else {
        Err(Failure::bad_arguments("the two passwords differ: try again"))
    }
}

/// Rejects an empty password, which would let anyone log in. It nearly always comes from an empty variable or file.
pub(crate) fn not_empty(password: String) -> Result<String, Failure> {
    if password.is_empty() {
        Err(Failure::bad_arguments("the password is empty, so nothing was changed"))
    } else {
        Ok(password)
    }
}

/// Prompts on the terminal even if standard input is redirected, because the command may read its value from there.
pub(crate) fn ask(prompt: &str) -> Result<String, Failure> {
    let Ok(terminal) = File::options().read(true).write(true).open("/dev/tty") else {
        return first_line(io::stdin().lock());
    };
    // Turn off echo before prompting, so that input sent right after the prompt is neither echoed nor flushed.
    let quiet = Quiet::begin(&terminal).map_err(|error| failed(&error))?;
    (&terminal).write_all(prompt.as_bytes()).map_err(|error| failed(&error))?;
    let line = first_line(BufReader::new(&terminal));
    drop(quiet);
    let _ = (&terminal).write_all(b"\n");
    line
}

/// Reads the first line. Decodes UTF-16 and drops a byte order mark, because a password file may be saved that way.
fn first_line(input: impl io::BufRead) -> Result<String, Failure> {
    let line = Lines::new(input.take(INPUT_BYTES_MAX)).next();
    line.map(|line| line.map_or_else(String::new, |line| line.text)).map_err(|error| failed(&error))
}

fn failed(error: &dyn Display) -> Failure {
    Failure::error(format_args!("cannot read the password: {error}"))
}

/// Turns off the terminal's echo until dropped.
struct Quiet<'a> {
    terminal: &'a File,
    before: Termios,
}

impl Quiet<'_> {
    fn begin(terminal: &File) -> io::Result<Quiet<'_>> {
        let before = tcgetattr(terminal)?;
        let mut quiet = before.clone();
        quiet.local_modes.remove(LocalModes::ECHO);
        tcsetattr(terminal, OptionalActions::Flush, &quiet)?;
        Ok(Quiet { terminal, before })
    }
}

impl Drop for Quiet<'_> {
    fn drop(&mut self) {
        // If this fails, `stty echo` shows typed text again.
        let _ = tcsetattr(self.terminal, OptionalActions::Now, &self.before);
    }
}
