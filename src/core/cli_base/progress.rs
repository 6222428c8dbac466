//! Shows the progress of a long operation on the last line of a terminal. Prints nothing if
//! standard error is not a terminal.
//!
//! A thread redraws the line, so the elapsed time advances while the command blocks. `errln!` may
//! be used meanwhile. Drop the `Progress` before you prompt, print to standard output, or start
//! another `Progress`.

use std::fmt::Display;
use std::io::{self, IsTerminal as _, Write as _};
use std::sync::{Mutex, MutexGuard, Once, PoisonError};
use std::time::{Duration, Instant};
use std::{env, thread};

const REDRAW_INTERVAL: Duration = Duration::from_millis(100);

/// The width of a progress bar, in characters.
const BAR_WIDTH: usize = 20;

static LINE: Mutex<Option<ProgressLine>> = Mutex::new(None);

pub(super) struct ProgressLine {
    label: String,
    started: Instant,
    amount: Option<Amount>,
    /// The text on the terminal. Empty if the line is erased.
    shown: String,
}

enum Amount {
    Text(String),
    Percent(usize),
}

impl ProgressLine {
    fn draw(&mut self) {
        let amount = match &self.amount {
            Some(Amount::Text(text)) => text.clone(),
            Some(Amount::Percent(percent)) => {
                format!("[{:BAR_WIDTH$}] {percent}%", "#".repeat(percent * BAR_WIDTH / 100))
            }
            None => format!("{} s", self.started.elapsed().as_secs()),
        };
        let text = format!("{}: {amount} ", self.label);
        self.show(text);
    }

    fn show(&mut self, text: String) {
        if text != self.shown {
            // The terminal may be gone, as after a lost SSH connection. The operation must
            // continue.
            let _ = io::stderr().write_all(format!("\r{text}\x1b[K").as_bytes());
            self.shown = text;
        }
    }
}

/// Shows a label and the elapsed time, or an amount once it is known. Dropping this erases the
/// line.
pub struct Progress(());

impl Progress {
    pub fn start(label: impl Display) -> Progress {
        static REDRAW: Once = Once::new();

        if io::stderr().is_terminal() && env::var_os("TERM").is_none_or(|term| term != "dumb") {
            let label = crate::terminal::escape_line(&label.to_string());
            let line =
                ProgressLine { label, started: Instant::now(), amount: None, shown: String::new() };
            lock().insert(line).draw();

            // Without the thread, the line is merely not updated.
            REDRAW.call_once(|| {
                let _ = thread::Builder::new().name("progress".into()).spawn(redraw);
            });
        }
        Progress(())
    }

    /// Shows "`done` of `total`".
    pub fn set_amount(&self, done: impl Display, total: impl Display) {
        show_amount(Amount::Text(format!("{done} of {total}")));
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        *erase() = None;
    }
}

/// Shows `label` and the elapsed time while `work` runs.
pub fn during<T>(label: impl Display, work: impl FnOnce() -> T) -> T {
    let _progress = Progress::start(label);
    work()
}

/// Shows a bar in the current `Progress`, if there is one.
pub fn set_fraction(done: u64, total: u64) {
    let percent = done.saturating_mul(100).checked_div(total).unwrap_or(100).min(100);
    show_amount(Amount::Percent(percent as usize));
}

/// The first amount appears immediately, and later amounts with the next redraw.
fn show_amount(amount: Amount) {
    let mut line = lock();
    let Some(line) = line.as_mut() else { return };

    let is_first = line.amount.replace(amount).is_none();
    if is_first {
        line.draw();
    }
}

/// Erases the line. It is not redrawn until the result is dropped.
pub(super) fn erase() -> MutexGuard<'static, Option<ProgressLine>> {
    let mut line = lock();
    if let Some(line) = line.as_mut() {
        line.show(String::new());
    }
    line
}

fn lock() -> MutexGuard<'static, Option<ProgressLine>> {
    LINE.lock().unwrap_or_else(PoisonError::into_inner)
}

fn redraw() {
    loop {
        thread::sleep(REDRAW_INTERVAL);
        if let Some(line) = lock().as_mut() {
            line.draw();
        }
    }
}
