//! Root's connection to the server's reload socket. Each message is one line of JSON.

use std::io::{self, BufRead as _, BufReader, Cursor, ErrorKind, Read as _, Write as _};
use std::net::Shutdown;
use std::os::unix::fs::MetadataExt as _;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use std::{fs, thread};

use rustix::net::sockopt::socket_peercred;
use solder_config::Sources;
use solder_daemon::reload::{REQUEST_BYTES_MAX, Request, Response, SOCKET};

/// A server that has just started may not listen yet.
const CONNECT_TIME_LIMIT: Duration = Duration::from_secs(10);
const CONNECT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// A response has only an error message, or the names of devices and settings.
const RESPONSE_BYTES_MAX: u64 = 1 << 20;

#[derive(Debug, thiserror::Error)]
pub(super) enum ConnectionError {
    #[error(
        "the server does not accept reloads, for example because it is waiting for its cluster. \
         Run `sudo systemctl restart solder` instead\n{SOCKET}: {0}"
    )]
    NotListening(io::Error),
    #[error("{SOCKET} is not the server's socket. Run `sudo systemctl restart solder` instead")]
    WrongPeer,
    #[error(
        "the config files are too large to reload, so nothing was applied. Reduce their total size \
         to 4 MiB\nThe largest file is {largest}"
    )]
    TooLarge { largest: PathBuf },
    #[error("the server has stopped during the reload. See `systemctl status solder`")]
    Closed,
    #[error("the server did not finish the reload in time. See `solder status`")]
    TimedOut,
    #[error("cannot talk to the server: {0}. Run `sudo systemctl restart solder` instead")]
    Io(io::Error),
}

impl From<io::Error> for ConnectionError {
    fn from(error: io::Error) -> ConnectionError {
        match error.kind() {
            ErrorKind::WouldBlock | ErrorKind::TimedOut => ConnectionError::TimedOut,
            ErrorKind::BrokenPipe | ErrorKind::ConnectionReset => ConnectionError::Closed,
            _ => ConnectionError::Io(error),
        }
    }
}

pub(super) struct Connection {
    stream: BufReader<UnixStream>,
    deadline: Instant,
}

impl Connection {
    /// Connects to the server. Sending and receiving fail after `deadline`.
    pub(super) fn open(deadline: Instant) -> Result<Connection, ConnectionError> {
        let stream = connect_with_retries().map_err(ConnectionError::NotListening)?;

        // The server's user owns the directory, and could link the path to another user's socket.
        let directory = Path::new(SOCKET).parent().expect("the socket's path is absolute");
        let peer = socket_peercred(&stream).map_err(io::Error::from)?;
        if peer.uid.as_raw() != fs::metadata(directory)?.uid() {
            return Err(ConnectionError::WrongPeer);
        }

        Ok(Connection { stream: BufReader::new(stream), deadline })
    }

    pub(super) fn send(&mut self, request: &Request) -> Result<(), ConnectionError> {
        let line = encode(request)?;

        self.stream.get_ref().set_write_timeout(Some(self.remaining_time()?))?;
        Ok(self.stream.get_mut().write_all(&line)?)
    }

    /// Makes the server read the end of the stream. It can still respond.
    pub(super) fn finish_sending(&self) -> Result<(), ConnectionError> {
        Ok(self.stream.get_ref().shutdown(Shutdown::Write)?)
    }

    pub(super) fn receive(&mut self) -> Result<Response, ConnectionError> {
        self.stream.get_ref().set_read_timeout(Some(self.remaining_time()?))?;

        let mut line = Vec::new();
        self.stream.by_ref().take(RESPONSE_BYTES_MAX).read_until(b'\n', &mut line)?;
        if line.is_empty() {
            return Err(ConnectionError::Closed);
        }
        Ok(serde_json::from_slice(&line).map_err(io::Error::from)?)
    }

    fn remaining_time(&self) -> Result<Duration, ConnectionError> {
        let remaining = self.deadline.saturating_duration_since(Instant::now());
        if remaining.is_zero() { Err(ConnectionError::TimedOut) } else { Ok(remaining) }
    }
}

/// Fails if the line would exceed the server's limit, at which the server closes the connection.
fn encode(request: &Request) -> Result<Vec<u8>, ConnectionError> {
    let mut line = vec![0; REQUEST_BYTES_MAX as usize];
    let mut writer = Cursor::new(line.as_mut_slice());
    let written = serde_json::to_writer(&mut writer, request).map_err(io::Error::from);

    match written.and_then(|()| writer.write_all(b"\n")) {
        Ok(()) => {
            let length = writer.position() as usize;
            line.truncate(length);
            Ok(line)
        }
        Err(error) if error.kind() == ErrorKind::WriteZero => {
            let largest = request.sources.as_ref().and_then(Sources::largest_file);
            Err(ConnectionError::TooLarge {
                largest: largest.map(PathBuf::from).unwrap_or_default(),
            })
        }
        Err(error) => Err(error.into()),
    }
}

fn connect_with_retries() -> io::Result<UnixStream> {
    let started_at = Instant::now();
    loop {
        let result = UnixStream::connect(SOCKET);
        if result.is_ok() || started_at.elapsed() >= CONNECT_TIME_LIMIT {
            return result;
        }
        thread::sleep(CONNECT_RETRY_DELAY);
    }
}
