//! The connection over which root (`solder reload`) leads a reload of the installed service.
//!
//! Root keeps its own copy of the configuration, from which device programs and `solder fail-safe`
//! run. That copy must change after the old outputs are safe, and before the new outputs start.
//! Each message is one line of JSON:
//!
//! ```text
//!   root                                                  server
//!   reads the files      -- Request ------------------->  reads the files, retires outputs
//!                        <- Retired | Changed | Failed --
//!   replaces its copy    -- end of file --------------->  applies or cancels, as the copy says
//!                        <- Applied | Failed ------------
//! ```
//!
//! The end of file also arrives if root is killed, so the copy alone decides the outcome.

use std::os::unix::net::{UnixListener, UnixStream};
use std::time::Duration;
use std::{fs, io};

use async_io::{Async, Timer};
use futures_lite::future::poll_once;
use futures_lite::io::BufReader;
use futures_lite::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _};
use rustix::net::sockopt::socket_peercred;
use serde::{Deserialize, Serialize};
use solder_base::system::if_exists;
use solder_config::Sources;

pub const SOCKET: &str = "/run/solder/reload";

/// When the server creates this file, systemd deletes it and runs `solder reload`.
pub const REQUEST_FILE: &str = "/run/solder/reload-requested";

/// Enough for 4 MiB of config files, whose bytes are encoded as JSON numbers.
pub const REQUEST_BYTES_MAX: u64 = 16 << 20;

/// Accepting fails repeatedly while the process has no free file descriptor.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_secs(1);

#[derive(Serialize, Deserialize)]
pub struct Request {
    /// The configuration as root has read it. `None`: root has found it invalid.
    pub sources: Option<Sources>,
    /// The environment variables that a restart would change.
    pub changed_variables: Vec<String>,
    /// Set if the server has started with the last valid configuration, and a restart would do so
    /// again. Holds the error in the config files or variables.
    #[serde(default)]
    pub fallback_reason: Option<String>,
}

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Response {
    /// The old outputs are safe, so root may replace its copy.
    Retired,
    /// The server has read other content than root. Root should start again.
    Changed,
    Failed {
        message: String,
    },
    Applied {
        summary: String,
        needs_restart: Vec<String>,
    },
}

pub(super) struct RootListener(Async<UnixListener>);

impl RootListener {
    pub(super) fn bind() -> io::Result<RootListener> {
        // The directory outlives the process, so it may have the socket of an earlier server.
        if_exists(fs::remove_file(SOCKET))?;
        Ok(RootListener(Async::<UnixListener>::bind(SOCKET)?))
    }

    /// Waits for a connection from root, and closes those of other users. Cancel-safe.
    pub(super) async fn accept(&self) -> RootConnection {
        loop {
            match self.0.accept().await {
                Ok((stream, _)) if is_root(&stream) => return RootConnection(stream),
                Ok(_) => log::warn!("ignoring a reload request that does not come from root"),
                Err(error) => log::debug!("cannot accept a connection on {SOCKET}: {error}"),
            }
            Timer::after(ACCEPT_RETRY_DELAY).await;
        }
    }
}

fn is_root(stream: &Async<UnixStream>) -> bool {
    socket_peercred(stream).is_ok_and(|peer| peer.uid.is_root())
}

pub(super) struct RootConnection(Async<UnixStream>);

impl RootConnection {
    pub(super) async fn read_request(&self) -> io::Result<Request> {
        let mut line = Vec::new();
        let mut reader = BufReader::new((&self.0).take(REQUEST_BYTES_MAX));
        reader.read_until(b'\n', &mut line).await?;
        Ok(serde_json::from_slice(&line)?)
    }

    /// A failure means that root has exited, which `closed` reports too.
    pub(super) async fn send(&self, response: &Response) {
        let line = serde_json::to_string(response).expect("strings always serialize") + "\n";
        if let Err(error) = (&self.0).write_all(line.as_bytes()).await {
            log::debug!("cannot respond to `solder reload`: {error}");
        }
    }

    /// Waits for the end of file. There is no timeout: until then, root may still change its copy.
    pub(super) async fn closed(&self) {
        // Root sends nothing after its request, and an error also means that it has exited.
        let _ = (&self.0).read(&mut [0]).await;
    }

    pub(super) async fn is_closed(&self) -> bool {
        poll_once(self.closed()).await.is_some()
    }
}
