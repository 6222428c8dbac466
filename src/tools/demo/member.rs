//! Starts and stops one member process of the demo cluster, and forwards its output line by line.

use std::io::{self, BufRead, BufReader, Read};
use std::process::{Child, ExitStatus};
use std::thread::{self, JoinHandle};

use rustix::process::{Pid, Signal, kill_process};
use smol::channel::Sender;

use super::layout::{DemoLayout, member_name};

/// The longest output line of a member. Longer lines are split.
const LINE_BYTES_MAX: u64 = 16 << 10;

#[derive(Debug, thiserror::Error)]
pub(super) enum StartError {
    #[error("cannot start a member: {0}")]
    Process(io::Error),
    #[error("cannot start a thread: {0}")]
    Thread(io::Error),
}

/// A line that a member has written to its standard output or standard error.
pub(super) struct OutputLine {
    /// The index of the member.
    pub(super) member: usize,
    pub(super) text: String,
}

impl OutputLine {
    /// Whether this is a log line (`TIME LEVEL MESSAGE`) below the level `error`. Warnings count as
    /// routine, because members warn about each other whenever one starts or stops.
    pub(super) fn is_routine(&self) -> bool {
        matches!(self.text.split(' ').nth(1), Some("debug" | "info" | "warn"))
    }
}

/// A member's `solder serve` process, which is killed when this is dropped.
pub(super) struct MemberProcess {
    /// `None` once the process has been reaped.
    child: Option<Child>,
    /// The threads that forward its output.
    forwarders: Vec<JoinHandle<()>>,
}

impl MemberProcess {
    pub(super) fn start(
        layout: &DemoLayout,
        index: usize,
        sender: &Sender<OutputLine>,
    ) -> Result<Self, StartError> {
        let mut child = layout.command(index).spawn().map_err(StartError::Process)?;
        let stdout = child.stdout.take();
        let stderr = child.stderr.take();

        // From here on, an error kills the process.
        let mut member = MemberProcess { child: Some(child), forwarders: Vec::new() };
        if let Some(stdout) = stdout {
            member.forwarders.push(forward_output(index, stdout, sender.clone())?);
        }
        if let Some(stderr) = stderr {
            member.forwarders.push(forward_output(index, stderr, sender.clone())?);
        }
        Ok(member)
    }

    pub(super) fn is_running(&self) -> bool {
        self.child.is_some()
    }

    pub(super) fn pid(&self) -> Option<u32> {
        self.child.as_ref().map(Child::id)
    }

    /// Returns the exit status if the process has exited. Only the first such call returns it.
    pub(super) fn try_wait(&mut self) -> Option<ExitStatus> {
        // The last lines say why the member failed, so they must be queued before the exit is
        // reported.
        if !self.forwarders.iter().all(JoinHandle::is_finished) {
            return None;
        }

        // A process that cannot be waited for does not exist.
        let status = self.child.as_mut()?.try_wait().unwrap_or_default()?;
        self.child = None;
        Some(status)
    }

    /// Asks the process to stop cleanly.
    pub(super) fn terminate(&self) {
        if let Some(child) = &self.child {
            // The process has not been reaped, so its PID cannot have been reused. It may already
            // have exited.
            let _ = kill_process(Pid::from_child(child), Signal::TERM);
        }
    }

    /// Kills the process to simulate a power failure. `try_wait` does not report this exit.
    pub(super) fn kill(&mut self) {
        if let Some(mut child) = self.child.take() {
            // The process may already have exited.
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

impl Drop for MemberProcess {
    fn drop(&mut self) {
        self.kill();
    }
}

/// Starts a thread that forwards the lines of `stream` until the stream ends or the receiver is
/// dropped.
fn forward_output(
    index: usize,
    stream: impl Read + Send + 'static,
    sender: Sender<OutputLine>,
) -> Result<JoinHandle<()>, StartError> {
    let stream = BufReader::new(stream);
    thread::Builder::new()
        .name(member_name(index))
        .spawn(move || forward_lines(index, stream, &sender))
        .map_err(StartError::Thread)
}

fn forward_lines(index: usize, mut stream: impl BufRead, sender: &Sender<OutputLine>) {
    loop {
        let mut line = Vec::new();
        let bytes_read = stream.by_ref().take(LINE_BYTES_MAX).read_until(b'\n', &mut line);
        if matches!(bytes_read, Ok(0) | Err(_)) {
            return;
        }

        let text = String::from_utf8_lossy(&line).trim_end().to_owned();
        if sender.send_blocking(OutputLine { member: index, text }).is_err() {
            return;
        }
    }
}
