//! Reads what a program prints, with a limit on the memory that this takes.

use std::os::fd::OwnedFd;
use std::os::unix::process::CommandExt as _;
use std::process::Stdio;

use futures_lite::future::yield_now;
use futures_lite::{AsyncRead, AsyncReadExt as _, io};
use rustix::io::ioctl_fionbio;
use smol::process::Command;

/// The number of bytes of a program's output to keep. The rest is read and discarded.
const OUTPUT_BYTES_MAX: usize = 4096;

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

    /// Returns the text so far. Anything that is written later is discarded.
    pub(super) fn finish(self) -> io::Result<String>
    where
        R: TryInto<OwnedFd, Error = io::Error>,
    {
        match self.end {
            Some(result) => result?,
            None => {
                if let Err(error) = self.source.try_into().and_then(discard_rest) {
                    log::warn!("cannot discard the output of a background process: {error}");
                }
            }
        }
        Ok(String::from_utf8_lossy(&self.kept).into_owned())
    }
}

/// Closing the pipe would kill a background process with SIGPIPE at its next write. So `cat` takes
/// the pipe over. It exits with the last writer, and holds no resources of this process.
fn discard_rest(pipe: OwnedFd) -> io::Result<()> {
    ioctl_fionbio(&pipe, false)?;

    // A separate process group keeps Ctrl-C away from it.
    let mut cat = std::process::Command::new("/bin/cat");
    cat.process_group(0);

    Command::from(cat).stdin(pipe).stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
    Ok(())
}
