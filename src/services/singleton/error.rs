//! Why an attempt to run a singleton has ended, and when to try again.

use std::io;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

use solder_base::dbus;
use solder_cli_base::CliError;
use solder_client::client::ClientError;

use super::settings::SettingError;

pub(super) type Result<T = (), E = SingletonError> = std::result::Result<T, E>;

#[derive(Debug, thiserror::Error)]
pub(super) enum SingletonError {
    #[error("only systemd can run this command. Run: systemctl start solder-singleton@NAME")]
    NotUnderSystemd,
    #[error("{}: {source}", path.display())]
    Setting { path: PathBuf, source: Box<SettingError> },
    #[error("{0} is missing, masked or invalid. See: systemctl status {0}")]
    UnitMissing(String),
    #[error(
        "{0} can leave processes behind when it stops. Set KillMode=mixed with: systemctl edit {0}"
    )]
    UnsafeKillMode(String),
    #[error("another solder-singleton@ unit on this board already runs {0}. Disable one of them")]
    Duplicate(String),
    #[error("FLOATING_IP needs ip and arping. Run: apt install iproute2 iputils-arping")]
    ToolsMissing,
    #[error("{address} is reserved in {network}. Set FLOATING_IP to another address")]
    AddressReserved { address: Ipv4Addr, network: String },

    #[error("INTERFACE {0} does not exist. See: ip link")]
    NoInterface(String),
    #[error("{0} is not in a network of this board. Check FLOATING_IP and the network connection")]
    NoNetwork(Ipv4Addr),
    #[error("{0} has no link. Check its cable")]
    NoLink(String),
    #[error("this board already has {0}. Set FLOATING_IP to an unused address")]
    OwnAddress(Ipv4Addr),
    #[error("{0}")]
    Client(Box<CliError>),
    #[error("cannot wait for the lock: {0}")]
    Lock(#[from] ClientError),
    #[error("cannot renew the lock: the cluster is unreachable, or the link is down")]
    NotRenewed,
    #[error("the lock's key was deleted")]
    LockDeleted,

    #[error(
        "another machine ({mac}) already has {address}. Set FLOATING_IP to an unused address \
         outside the router's DHCP range"
    )]
    AddressInUse { address: Ipv4Addr, mac: String },
    #[error("the service has stopped or failed to start")]
    UnitStopped,
    #[error("the health check failed: {0}")]
    CheckFailed(String),
    #[error("the health check did not pass within START_TIMEOUT: {0}")]
    StartTimeout(String),
    #[error("a request to systemd failed: {0}")]
    Systemd(String),
    #[error("{program} failed: {reason}")]
    Tool { program: &'static str, reason: String },
    #[error("{}: {source}", path.display())]
    File { path: PathBuf, source: io::Error },
    #[error("cannot {action}: {source}")]
    System { action: &'static str, source: io::Error },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Retry {
    /// The user has to change something first.
    Never,
    /// The network or the cluster may return at any moment, and waiting for it writes nothing.
    Soon,
    /// Each attempt takes the lock, which writes to every board's SD card.
    WithBackoff,
}

impl SingletonError {
    pub(super) fn file(path: &Path, source: io::Error) -> Self {
        Self::File { path: path.to_owned(), source }
    }

    pub(super) fn retry(&self) -> Retry {
        match self {
            Self::NotUnderSystemd
            | Self::Setting { .. }
            | Self::UnitMissing(_)
            | Self::UnsafeKillMode(_)
            | Self::Duplicate(_)
            | Self::ToolsMissing
            | Self::AddressReserved { .. } => Retry::Never,

            Self::Lock(ClientError::Refused { code: ClientError::PERMISSION_DENIED, .. })
            | Self::AddressInUse { .. }
            | Self::UnitStopped
            | Self::CheckFailed(_)
            | Self::StartTimeout(_)
            | Self::Systemd(_)
            | Self::Tool { .. }
            | Self::File { .. }
            | Self::System { .. } => Retry::WithBackoff,

            Self::NoInterface(_)
            | Self::NoNetwork(_)
            | Self::NoLink(_)
            | Self::OwnAddress(_)
            | Self::Client(_)
            | Self::Lock(_)
            | Self::NotRenewed
            | Self::LockDeleted => Retry::Soon,
        }
    }
}

impl From<dbus::Error> for SingletonError {
    fn from(error: dbus::Error) -> Self {
        match error {
            dbus::Error::Connection(source) => Self::Systemd(source.to_string()),
            dbus::Error::Remote { text, .. } => Self::Systemd(text),
        }
    }
}
