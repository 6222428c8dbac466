//! The settings of a client that is created without the builder.

use std::fmt;
use std::time::Duration;

use solder_client_base::secret::Secret;

use super::{Endpoint, Keepalive};

/// The endpoints, timeouts and limits of a `Client`.
#[derive(Clone)]
pub struct Options {
    /// Must not be empty.
    pub endpoints: Vec<Endpoint>,
    /// The timeout for connecting to one endpoint.
    pub dial_timeout: Duration,
    /// The timeout for a complete response, once connected. Streams have no timeout.
    pub command_timeout: Duration,
    /// How a dead server is detected while a connection is idle.
    pub keepalive: Keepalive,
    /// An `Authorization` header that overrides the credentials of the endpoints.
    pub authorization: Option<String>,
    /// The size limit for a response, or for one line of a stream.
    pub answer_bytes_max: usize,
}

impl fmt::Debug for Options {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Options")
            .field("endpoints", &self.endpoints)
            .field("dial_timeout", &self.dial_timeout)
            .field("command_timeout", &self.command_timeout)
            .field("keepalive", &self.keepalive)
            .field("authorization", &self.authorization.as_ref().map(Secret::new))
            .field("answer_bytes_max", &self.answer_bytes_max)
            .finish()
    }
}

impl Options {
    /// Uses etcdctl's timeouts. The size limit lets a response fit in a small board's free memory
    /// while it is decoded.
    pub fn new(endpoints: Vec<Endpoint>) -> Options {
        Options {
            endpoints,
            dial_timeout: Duration::from_secs(2),
            command_timeout: Duration::from_secs(5),
            keepalive: Keepalive { time: Duration::from_secs(2), timeout: Duration::from_secs(6) },
            authorization: None,
            answer_bytes_max: 128 * 1024 * 1024,
        }
    }
}
