//! Why a probe can fail.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use solder_program_runner::ProgramError;

use super::ForbiddenHost;

/// Why a service has failed its check. The text is published with the service.
#[derive(Debug, thiserror::Error)]
pub enum CheckError {
    #[error("no heartbeat for {interval:?}")]
    NoHeartbeat { interval: Duration },
    #[error(transparent)]
    OtherMachine(#[from] ForbiddenHost),
    #[error("{target}: {source}")]
    Resolve { target: String, source: io::Error },
    #[error("{target}: {source}")]
    Connect { target: String, source: ConnectError },
    #[error(
        "the service listens only on {loopback}, not on {address}. Configure it to listen on all \
         addresses"
    )]
    LoopbackOnly { loopback: IpAddr, address: SocketAddr },
    /// The client library cannot set up TLS.
    #[error("{reason}")]
    Tls { reason: String },
    /// The client library has received no HTTP response.
    #[error("{url}: {reason}")]
    Http { url: String, reason: String },
    #[error("{url} returned status {status}")]
    HttpStatus { url: String, status: u16 },
    #[error("{url} redirects to an invalid URL")]
    InvalidRedirect { url: String },
    #[error("{url}: stopped after {max} redirects")]
    TooManyRedirects { url: String, max: usize },
    /// Under Consul's rules, this status is only a warning.
    #[error("{url} returned status 429")]
    Busy { url: String },
    #[error("{unit} is {state}. See `systemctl status {unit}`")]
    UnitInactive { unit: String, state: String },
    /// systemd unloads most stopped units, so they look like units that do not exist.
    #[error("{unit} does not exist, or is not started. See `systemctl status {unit}`")]
    UnitNotLoaded { unit: String },
    #[error("cannot query systemd about {unit}: {source}")]
    SystemdUnreachable { unit: String, source: io::Error },
    #[error("systemd returned an error for {unit}: {text}")]
    SystemdFailed { unit: String, text: String },
    #[error("no response within {0:?}")]
    SystemdTimedOut(Duration),
    #[error(transparent)]
    Program(#[from] ProgramError),
}

#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    #[error("the host name has no address")]
    NoAddress,
    #[error("{0}")]
    Failed(io::ErrorKind),
    #[error("{0}")]
    Dns(io::Error),
    #[error("no response within {0:?}")]
    TimedOut(Duration),
}
