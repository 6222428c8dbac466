//! Reads a URL that contains a secret from a prompt or from standard input. This keeps the secret out of the process
//! list and the shell history.

use std::{
    io::{self, BufRead, IsTerminal as _, Read as _},
    os::fd::AsFd,
    time::Duration,
};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use solder_base::input;

use crate::Failure;

/// More than any URL with its line breaks.
const INPUT_BYTES_MAX: u64 = 64 * 1024;

/// The next line of pasted text arrives within this time. A typed line does not.
const PASTE_PAUSE: Duration = Duration::from_millis(200);

/// Returns the URL given as an argument. If it is missing or `-`, reads the URL from standard input.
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
    let failed = |error: io::Error| Failure::error(format_args!("cannot read the URL: {error}"));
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
