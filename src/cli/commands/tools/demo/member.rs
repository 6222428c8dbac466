//! Starts and stops one member process of the demo cluster, and forwards its output line by line.

use std::{
    io::{BufRead as _, BufReader, Read},
    process::{Child, ExitStatus},
    thread,
};

use rustix::process::{Pid, Signal, kill_process};
use smol::channel::Sender;

use super::place::Place;

/// The longest output line of a member. Longer lines are split.
const LINE_BYTES_MAX: u64 = 16 << 10;

pub(super) struct Line {
    pub(super) number: usize,
    pub(super) text: String,
}

/// The process is killed when this is dropped.
pub(super) struct Member {
    child: Option<Child>,
}

impl Member {
    pub(super) fn start(place: &Place, number: usize, says: &Sender<Line>) -> Result<Member, String> {
        let mut command = place.command(number);
        let mut child = command.spawn().map_err(|error| format!("cannot start a member: {error}"))?;
        let (out, errors) = (child.stdout.take(), child.stderr.take());
        let member = Member { child: Some(child) };
        out.into_iter().try_for_each(|out| listen(number, out, says.clone()))?;
        errors.into_iter().try_for_each(|errors| listen(number, errors, says.clone()))?;
        Ok(member)
    }

    pub(super) fn runs(&self) -> bool {
        self.child.is_some()
    }

    pub(super) fn pid(&self) -> Option<u32> {
        self.child.as_ref().map(Child::id)
    }

    /// Returns the exit status if the process has exited. Only the first such call returns it.
    pub(super) fn ended(&mut self) -> Option<ExitStatus> {
        // A process that cannot be waited for does not exist.
        let status = self.child.as_mut()?.try_wait().unwrap_or_default()?;
        self.child = None;
        Some(status)
    }

    pub(super) fn ask_to_end(&self) {
        if let Some(child) = &self.child {
            // The process has not been reaped, so its PID cannot have been reused. It may already have exited.
            let _ = kill_process(Pid::from_child(child), Signal::TERM);
        }
    }

    /// Kills the process to simulate a power failure. `ended` does not report this exit.
    pub(super) fn cut_off(&mut self) {
        if let Some(mut child) = self.child.take() {
            // The process may already have exited.
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        self.cut_off();
    }
}

/// Starts a thread that forwards the lines of `stream` until the stream ends or the receiver is dropped.
fn listen(number: usize, stream: impl Read + Send + 'static, says: Sender<Line>) -> Result<(), String> {
    let mut stream = BufReader::new(stream);
    let listening = move || {
        loop {
            let mut line = Vec::new();
            let Ok(1..) = (&mut stream).take(LINE_BYTES_MAX).read_until(b'\n', &mut line) else { return };
            let text = String::from_utf8_lossy(&line).trim_end().to_owned();
            if says.send_blocking(Line { number, text }).is_err() {
                return;
            }
        }
    };
    let thread = thread::Builder::new().name(format!("n{}", number + 1)).spawn(listening);
    thread.map(drop).map_err(|error| format!("no thread can be had: {error}"))
}
