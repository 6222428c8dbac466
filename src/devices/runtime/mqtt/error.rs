//! The errors that end a session with the broker.

use std::io;
use std::time::Duration;

use mqtt_protocol_core::mqtt::result_code::{ConnectReturnCode, MqttError};
use solder_base::secret::SecretUrl;
use solder_base::types;

use super::transport::TransportError;

/// Why a session has ended or could not be opened. The board reconnects after any of these.
#[derive(Debug, thiserror::Error)]
pub(super) enum SessionError {
    #[error("cannot resolve {host}")]
    NoAddress { host: SecretUrl },
    #[error(transparent)]
    Connect(io::Error),
    #[error("no response within {} s", .0.as_secs())]
    ConnectTimeout(Duration),
    #[error(transparent)]
    Transport(#[from] TransportError),
    #[error("the broker rejected the user and password in `mqtt`")]
    LoginRejected,
    #[error("the broker rejected the connection: {0:?}")]
    ConnectionRejected(ConnectReturnCode),
    #[error("the broker has closed the connection")]
    Closed,
    #[error("the broker stopped responding")]
    Unresponsive,
    #[error("the broker has not accepted a message for {} s", .0.as_secs())]
    WriteTimeout(Duration),
    #[error("the broker violated the protocol: {0:?}")]
    Protocol(MqttError),
    /// A packet could not be built, for example because a field is too long.
    #[error("{0}")]
    Encode(MqttError),
    #[error("another cluster has started publishing under {prefix}/")]
    PrefixTaken { prefix: String },
    #[error(transparent)]
    Cluster(#[from] types::Error),
}

impl From<MqttError> for SessionError {
    fn from(error: MqttError) -> SessionError {
        SessionError::Encode(error)
    }
}
