//! What can be wrong with the definition of a service.

use std::time::Duration;

use solder_base::input::{self, DurationError, IntegerError};
use solder_base::secret::SecretUrl;
use solder_program_runner::ParseProgramError;

use super::KEYS;
use crate::NameError;

/// An error in a service definition.
#[derive(Debug, thiserror::Error)]
pub enum DefinitionError {
    #[error("{key}: unknown key. Valid keys are {}", KEYS.join(", "))]
    UnknownKey { key: String },
    #[error("{key}: {source}")]
    InvalidValue { key: &'static str, source: ServiceValueError },
    #[error("`check` and `check-command` cannot be used together")]
    TwoChecks,
    #[error(transparent)]
    Name(#[from] NameError),
    #[error("{key} is given twice")]
    Repeated { key: &'static str },
    #[error("the definition is not a JSON object")]
    NotAnObject,
    #[error("an instance can have at most {max} checks")]
    TooManyChecks { max: usize },
    #[error("two checks have the ID {id:?}. Give each check its own ID")]
    DuplicateCheck { id: String },
    #[error(
        "the instance is too large: it needs {bytes} bytes, and the maximum is {max}. Shorten its \
         tags or metadata"
    )]
    TooLarge { bytes: usize, max: usize },
}

impl DefinitionError {
    /// Returns the invalid key, or `None` if the error is not about a single key.
    pub fn key(&self) -> Option<&str> {
        match self {
            DefinitionError::UnknownKey { key } => Some(key),
            DefinitionError::InvalidValue { key, .. } => Some(key),
            DefinitionError::Name(_) => Some("name"),
            _ => None,
        }
    }
}

/// What is wrong with one value of a service definition.
#[derive(Debug, thiserror::Error)]
pub enum ServiceValueError {
    #[error(transparent)]
    Integer(#[from] IntegerError),
    #[error(transparent)]
    Duration(#[from] DurationError),
    #[error(transparent)]
    Id(NameError),
    #[error(transparent)]
    Program(#[from] ParseProgramError),
    #[error("{text:?} is neither true nor false")]
    NotBool { text: String },
    #[error("{text:?} is too short. The minimum is {}", input::write_duration(*min))]
    TooShort { text: String, min: Duration },
    #[error("a check program can only be set in the board's config file, under [service.NAME]")]
    UntrustedProgram,
    #[error(
        "{text:?} is not a valid check. Examples: http://localhost:8080/health, /health, tcp, \
         dns, unit:nginx.service, heartbeat or off"
    )]
    InvalidCheck { text: SecretUrl },
    #[error(
        "{url:?} contains a user name or password, which a check cannot send. Put a token in the \
         URL's query, or set `check-command` in the config file"
    )]
    CheckWithLogin { url: SecretUrl },
    #[error("the service has no port. Specify a port")]
    NoPort,
    #[error(
        "{path:?} is an HTTP path, but the service has no port. Specify a port. To run a program, \
         set `check-command` in the config file"
    )]
    PathWithoutPort { path: SecretUrl },
    #[error(
        "{path:?} is not a valid URL path. Percent-encode spaces and special characters, as in %20"
    )]
    InvalidPath { path: SecretUrl },
    /// The client library has rejected the host or port of a URL.
    #[error("{reason}")]
    InvalidEndpoint { reason: String },
    #[error("{text:?} is not a valid systemd unit. Example: unit:nginx.service")]
    InvalidUnit { text: SecretUrl },
    #[error("{text:?} is not a valid IP address or host name. Example: 192.168.1.20")]
    InvalidAddress { text: SecretUrl },
    #[error("other machines cannot reach {address}. Omit the address to use this board's address")]
    UnreachableAddress { address: String },
    #[error("{text:?} is not a KEY=VALUE pair. Example: path=/shop")]
    InvalidPair { text: String },
    #[error("the value of {key:?} is too long. The maximum is {max} bytes")]
    MetaTooLong { key: String, max: usize },
    #[error("invalid value {json}. Use a string, a number, true or false")]
    NotScalar { json: SecretUrl },
    #[error("the URL or the headers are too long. The maximum is {max} bytes")]
    TooLong { max: usize },
    #[error("the body is too long. The maximum is {max} bytes")]
    BodyTooLong { max: usize },
    #[error("a duration is too long. The maximum is 292 years")]
    DurationTooLong,
    #[error("{method:?} is not a valid HTTP method. Example: POST")]
    InvalidMethod { method: String },
    #[error("the header {name:?} has an invalid name, or a control character in its value")]
    InvalidHeader { name: String },
}

impl ServiceValueError {
    pub(crate) fn at(self, key: &'static str) -> DefinitionError {
        DefinitionError::InvalidValue { key, source: self }
    }
}
