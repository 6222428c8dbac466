//! An HTTP client of the v3 API, for everything that talks to a cluster from outside: the commands, and agents on other boards.
//!
//! ```text
//!   Client --call--> Connection (one kept alive) --> the endpoint that answered last, else the next in turn
//!     |                                                           |
//!     +--stream--> Stream --line by line--> Watch, snapshot <-----+
//! ```
//!
//! - A connection is tried at all endpoints in turn. A write that was sent is never sent again: if its connection breaks, the error
//!   says that the outcome is unknown. A read is repeated at another endpoint.
//! - Only streams wait without a limit; everything that is held in memory as a whole has a size limit.
//! - By https, an endpoint needs `Endpoint::secured`. Secrets are sent only to servers that it trusts.
//! - A `Watch` continues where it was, at any endpoint: no event is lost or repeated. It fails if the cluster was restored or replaced.
//!
//! Not here: the meaning of messages, output, exit codes.

mod body;
mod calls;
mod connection;
mod core;
mod endpoint;
mod error;
mod keepalive;
mod leaders;
mod plain;
mod stream;
mod turn;
mod watch;
mod why;
mod wire;

pub use self::{
    connection::Keepalive,
    core::{Client, Options},
    endpoint::Endpoint,
    error::ClientError,
    keepalive::KeepAlive,
    leaders::Leaders,
    plain::{PlainAnswer, PlainRequest, ask_plain, ask_status},
    stream::Stream,
    turn::Turn,
    watch::Watch,
    wire::Security,
};
pub(crate) use self::{
    core::{reason, within},
    turn::equal,
    watch::Seen,
};
