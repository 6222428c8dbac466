//! Prompts on the terminal: confirmations, passwords, and URLs that contain a secret.
//!
//! Scripts have no terminal. There, a confirmation gets no reply, and passwords and URLs come from standard input.

use std::{
    fmt::Display,
    fs::File,
    io::{self, BufRead as _, BufReader, IsTerminal as _, Read as _, Write as _},
    os::fd::AsFd as _,
    time::Duration,
};

use rustix::{
    event::{PollFd, PollFlags, Timespec, poll},
    termios::{LocalModes, OptionalActions, Termios, tcgetattr, tcsetattr},
};
use solder_base::input::{self, Lines};

use crate::Failure;

/// Longer than any typed reply, and than any URL with its line breaks.
const INPUT_BYTES_MAX: u64 = 64 * 1024;

/// Longer than any usable password.
const PASSWORD_BYTES_MAX: u64 = 4096;

/// The next line of pasted text arrives within this time. A typed line does not.
const PASTE_PAUSE: Duration = Duration::from_millis(200);

/// Prompts and returns the typed line, or `None` if there is no terminal. Reads `/dev/tty`, because standard input may
/// carry other data.
pub(crate) fn answer(question: &str) -> Option<String> {
    if !io::stderr().is_terminal() {
        return None;
    }
    let mut terminal = File::options().read(true).write(true).open("/dev/tty").ok()?;
    terminal.write_all(format!("{question} ").as_bytes()).ok()?;
    let mut line = String::new();
    BufReader::new(&terminal).take(INPUT_BYTES_MAX).read_line(&mut line).ok()?;
    Some(line.trim().to_owned())
}

/// Asks a yes/no question. Only "y" and "yes" confirm. Returns `None` if there is no terminal.
pub(crate) fn confirms(question: &str) -> Option<bool> {
    answer(&format!("{question} [y/N]")).map(|answer| ["y", "yes"].contains(&&*answer.to_lowercase()))
}

/// Returns the URL given as an argument. If it is missing or `-`, reads the URL from standard input. That keeps
/// its secret out of the process list and the shell history.
pub(crate) fn url(
    given: Option<String>,
    prompt: &str,
    is_whole: fn(&str) -> bool,
) -> Result<String, Failure> {
    let url = given.filter(|url| url != "-").map_or_else(|| read_url(prompt, is_whole), Ok)?;
    Ok(input::plain_url(&url))
}

/// Reads the URL from standard input. At a terminal, stops early once `is_whole` reports a complete URL.
fn read_url(prompt: &str, is_whole: impl Fn(&str) -> bool) -> Result<String, Failure> {
    let stdin = io::stdin();
    let failed = |error: io::Error| Failure::error(format!("cannot read the URL: {error}"));
    let mut text = String::new();
    if !stdin.is_terminal() {
        stdin.lock().take(INPUT_BYTES_MAX).read_to_string(&mut text).map_err(failed)?;
        return Ok(text);
    }
    eprint!("{prompt}: ");
    let mut lines = stdin.lock().take(INPUT_BYTES_MAX);
    while lines.read_line(&mut text).map_err(failed)? > 0 && !is_whole(&text) && more_follows() {}
    Ok(text)
}

/// Whether more pasted input is waiting. A URL copied from an email or a narrow window can span several lines.
fn more_follows() -> bool {
    let pause = Timespec::try_from(PASTE_PAUSE).ok();
    poll(&mut [PollFd::from_borrowed_fd(io::stdin().as_fd(), PollFlags::IN)], pause.as_ref())
        .is_ok_and(|ready| ready > 0)
}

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
    let line = Lines::new(input.take(PASSWORD_BYTES_MAX)).next();
    line.map(|line| line.map_or_else(String::new, |line| line.text)).map_err(|error| failed(&error))
}

fn failed(error: &dyn Display) -> Failure {
    Failure::error(format!("cannot read the password: {error}"))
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
