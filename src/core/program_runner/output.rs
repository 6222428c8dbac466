//! Reads what a program prints, with a limit on the memory that this takes.

use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::process::CommandExt as _;
use std::process::Stdio;
use std::time::Duration;

use futures_lite::future::yield_now;
use futures_lite::{AsyncRead, AsyncReadExt as _, io};
use rustix::io::ioctl_fionbio;
use smol::process::Command;

/// The number of bytes of a program's output to keep. The rest is read and discarded.
const OUTPUT_BYTES_MAX: usize = 4096;

/// The process group ID that makes a child the leader of a new group.
pub(super) const NEW_GROUP: i32 = 0;

/// A pipe or a socket, and the first bytes that were read from it.
pub(super) struct Output<R> {
    source: R,
    kept: Vec<u8>,
    /// How reading has ended. `None` while more may come.
    end: Option<io::Result<()>>,
}

impl<R: AsyncRead + Unpin> Output<R> {
    pub(super) fn new(source: R) -> Output<R> {
        Output { source, kept: Vec::new(), end: None }
    }

    /// Reads until all writers have closed the source. Cancelling this loses nothing.
    pub(super) async fn read_to_end(&mut self) {
        // With this size, a single read takes all waiting bytes that will be kept.
        let mut buffer = vec![0; OUTPUT_BYTES_MAX];

        while self.end.is_none() {
            match self.source.read(&mut buffer).await {
                Ok(0) => self.end = Some(Ok(())),
                Ok(count) => {
                    let free = OUTPUT_BYTES_MAX - self.kept.len();
                    self.kept.extend_from_slice(&buffer[..count.min(free)]);
                    yield_now().await;
                }
                Err(error) => self.end = Some(Err(error)),
            }
        }
    }

    /// Returns the text that was read so far.
    pub(super) fn into_text(self) -> io::Result<String> {
        self.end.transpose()?;
        Ok(String::from_utf8_lossy(&self.kept).into_owned())
    }
}

impl<R: AsFd> Output<R> {
    /// Hands a pipe that a background process still has open to a shell, because closing the pipe
    /// would kill that process with SIGPIPE. The shell discards the output, and exits with the last
    /// writer. After `time_limit`, it kills the process group, so hanging processes never pile up.
    pub(super) fn discard_rest(&self, group_id: u32, time_limit: Duration) {
        if self.end.is_some() {
            return;
        }

        // The group no longer exists if the background process has left it.
        let start = |group_id| start_discarding(self.source.as_fd(), group_id, time_limit);
        if let Err(error) = start(group_id.cast_signed()).or_else(|_| start(NEW_GROUP)) {
            log::warn!("cannot discard the output of a background process: {error}");
        }
    }
}

fn start_discarding(pipe: BorrowedFd<'_>, group_id: i32, time_limit: Duration) -> io::Result<()> {
    let pipe = pipe.try_clone_to_owned()?;
    ioctl_fionbio(&pipe, false)?;

    let script = format!("timeout {} cat || kill -KILL 0", time_limit.as_secs_f64().ceil());
    let mut shell = std::process::Command::new("/bin/sh");
    shell.args(["-c", &script]).process_group(group_id);

    Command::from(shell).stdin(pipe).stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
    Ok(())
}
