//! Prompts on the terminal: confirmations, passwords, and URLs that contain a secret.
//!
//! Scripts have no terminal. There, a confirmation gets no reply, and passwords and URLs come from
//! standard input.

use std::fmt::Display;
use std::fs::File;
use std::io::{self, BufRead as _, BufReader, IsTerminal as _, Read as _, Write as _};
use std::os::fd::AsFd as _;
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::termios::{LocalModes, OptionalActions, tcgetattr, tcsetattr};
use solder_auth::Credential;
use solder_base::input::{self, LineReader};

use crate::{CliError, CliResult, ErrorCode};

/// Longer than any typed reply, and than any URL with its line breaks.
const INPUT_BYTES_MAX: u64 = 64 * 1024;

/// Longer than any usable password.
const PASSWORD_BYTES_MAX: u64 = 4096;

/// The next line of pasted text arrives within this time. A typed line does not.
const PASTE_PAUSE: Duration = Duration::from_millis(200);

/// Prompts and returns the typed line, or `None` if there is no terminal. Reads `/dev/tty`, because
/// standard input may carry other data.
pub fn read_reply(question: &str) -> Option<String> {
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
pub fn confirm(question: &str) -> Option<bool> {
    let reply = read_reply(&format!("{question} [y/N]"))?;
    Some(matches!(reply.to_lowercase().as_str(), "y" | "yes"))
}

/// Asks before a step that loses data. Without a terminal, it fails with `script_advice`.
pub(crate) fn require_consent(question: &str, script_advice: &str) -> CliResult {
    match confirm(question) {
        Some(true) => Ok(()),
        Some(false) => {
            Err(CliError::other("nothing was changed").with_code(ErrorCode::Interrupted))
        }
        None => Err(CliError::other(format!("nothing was changed. {script_advice}"))
            .with_code(ErrorCode::Usage)),
    }
}

/// Returns the URL given as an argument. If it is missing or `-`, reads the URL from standard
/// input. That keeps its secret out of the process list and the shell history.
pub(crate) fn secret_url(
    argument: Option<String>,
    prompt: &str,
    is_complete: fn(&str) -> bool,
) -> CliResult<String> {
    let text = match argument {
        Some(text) if text != "-" => text,
        _ => read_url(prompt, is_complete)?,
    };

    let url = input::clean_url(&text);
    if url.is_empty() {
        let message = format!("the input is empty. Expected: {prompt}");
        return Err(CliError::other(message).with_code(ErrorCode::InvalidInput));
    }
    Ok(url)
}

/// Reads the URL from standard input. At a terminal, stops early once `is_complete` reports a
/// complete URL.
fn read_url(prompt: &str, is_complete: impl Fn(&str) -> bool) -> CliResult<String> {
    let stdin = io::stdin();
    let read_error = |error: io::Error| CliError::other(format!("cannot read the URL: {error}"));

    let mut text = String::new();
    if !stdin.is_terminal() {
        stdin.lock().take(INPUT_BYTES_MAX).read_to_string(&mut text).map_err(read_error)?;
        return Ok(text);
    }

    eprint!("{prompt}: ");
    let mut lines = stdin.lock().take(INPUT_BYTES_MAX);
    loop {
        let bytes_read = lines.read_line(&mut text).map_err(read_error)?;
        if bytes_read == 0 || is_complete(&text) || !has_more_input() {
            return Ok(text);
        }
    }
}

/// Whether more pasted input is waiting. A URL copied from an email or a narrow window can span
/// several lines.
fn has_more_input() -> bool {
    let pause = Timespec::try_from(PASTE_PAUSE).ok();
    let stdin = io::stdin();
    let mut fds = [PollFd::from_borrowed_fd(stdin.as_fd(), PollFlags::IN)];
    poll(&mut fds, pause.as_ref()).is_ok_and(|ready| ready > 0)
}

/// Returns `NAME:PASSWORD` for `--user`, which may also be an access token's `NAME.SECRET`. If
/// `user` is only a name, takes `password` or prompts for it.
pub fn credential(user: &str, password: Option<&str>) -> CliResult<String> {
    match (user.contains(':'), password) {
        (true, None) => Ok(user.to_owned()),
        (false, Some(password)) => Ok(format!("{user}:{password}")),
        (false, None) => match Credential::from_header(input::unquote(user).as_bytes()) {
            Some(token) => Ok(format!("{}:{}", token.name, token.secret.expose_hex())),
            None => Ok(format!("{user}:{}", read_password("Password: ")?)),
        },
        (true, Some(_)) => Err(CliError::usage(
            "the password was given twice. With --password, pass only the name to --user",
        )),
    }
}

/// Prompts twice for a new password. If `is_interactive` is false or standard input is not a
/// terminal, reads one line instead.
pub(crate) fn new_password(name: &str, is_interactive: bool) -> CliResult<String> {
    if !is_interactive || !io::stdin().is_terminal() {
        return first_line(io::stdin().lock()).and_then(require_nonempty);
    }

    let password = require_nonempty(read_password(&format!("Password of {name}: "))?)?;
    let repeated = read_password(&format!("Type password of {name} again for confirmation: "))?;
    if repeated != password {
        return Err(CliError::usage("the passwords do not match. Try again"));
    }
    Ok(password)
}

/// Rejects an empty password, which would let anyone log in as a new user, and lock out an existing
/// user. It nearly always comes from an empty variable or file.
pub(crate) fn require_nonempty(password: String) -> CliResult<String> {
    if solder_auth::password::is_empty(&password) {
        Err(CliError::usage(
            "the password is empty, so nothing was changed. Enter a password, or check the \
             variable or file that should contain it",
        ))
    } else {
        Ok(password)
    }
}

/// Prompts on the terminal even if standard input is redirected, because the command may read its
/// value from there.
fn read_password(prompt: &str) -> CliResult<String> {
    let Ok(terminal) = File::options().read(true).write(true).open("/dev/tty") else {
        return first_line(io::stdin().lock());
    };

    let original = tcgetattr(&terminal).map_err(password_error)?;
    let mut quiet = original.clone();
    quiet.local_modes.remove(LocalModes::ECHO);
    // Turn off echo before prompting, so that input sent right after the prompt is neither echoed
    // nor flushed.
    tcsetattr(&terminal, OptionalActions::Flush, &quiet).map_err(password_error)?;
    let prompted = (&terminal).write_all(prompt.as_bytes()).map_err(password_error);
    let line = prompted.and_then(|()| first_line(BufReader::new(&terminal)));

    // If this fails, `stty echo` shows typed text again.
    let _ = tcsetattr(&terminal, OptionalActions::Now, &original);
    let _ = (&terminal).write_all(b"\n");
    line
}

/// Reads the first line. Decodes UTF-16 and drops a byte order mark, because a password file may be
/// saved that way.
fn first_line(input: impl io::BufRead) -> CliResult<String> {
    let line = LineReader::new(input.take(PASSWORD_BYTES_MAX)).next();
    Ok(line.map_err(password_error)?.map_or_else(String::new, |line| line.content))
}

fn password_error(error: impl Display) -> CliError {
    CliError::other(format!("cannot read the password: {error}"))
}
