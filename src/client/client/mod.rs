//! The client and its handles. The [crate's front page](crate) is a guide to them.
//!
//! [`Kv`], [`Follow`], [`Lease`] and [`Lock`] are built on etcd's v3 API:
//!
//! ```text
//!   Client --call----> Connection (a few stay open) --> endpoint
//!     |
//!     +-----stream---> Stream --line by line--> Watch, snapshot, all followers
//! ```
//!
//! - An *endpoint* is the address of one member. The client starts with the endpoint that responded
//!   last, and tries the others in turn until one accepts the connection.
//! - A failed read is retried at another endpoint. A write that may have taken effect is never
//!   retried: if its connection breaks, the error says that the outcome is unknown.
//! - Only streams wait without a timeout. Everything that is buffered in memory has a size limit.
//! - An HTTPS endpoint needs `Endpoint::secured`. Its credentials are sent only to servers that it
//!   trusts.
//! - A `Watch` resumes at any endpoint without losing or repeating events. It fails if the cluster
//!   was restored or replaced.

#![warn(missing_docs)]

mod background;
mod body;
mod builder;
mod connection;
#[expect(missing_docs, reason = "only `internal` exports it")]
pub(crate) mod cursor;
pub(crate) mod devices;
mod endpoint;
mod entry;
mod error;
#[expect(missing_docs, reason = "only `internal` exports it")]
pub(crate) mod error_kind;
mod events;
pub(crate) mod failover;
#[expect(missing_docs, reason = "only `internal` exports it")]
pub(crate) mod fault;
mod follow;
#[expect(missing_docs, reason = "only `internal` exports it")]
pub(crate) mod follower;
mod handle;
mod head;
mod health;
pub(crate) mod history;
pub(crate) mod keepalive;
mod kv;
pub(crate) mod leaders;
mod learning;
mod lease;
mod lock;
mod maintenance;
mod options;
#[expect(missing_docs, reason = "only `internal` exports it")]
pub(crate) mod plain;
mod pool;
mod response;
mod retry;
pub(crate) mod services;
mod shared_watch;
mod stream;
pub(crate) mod trace;
mod transaction;
mod transport;
pub(crate) mod turn;
mod watch;
mod watch_position;

pub use self::builder::{Addresses, ClientBuilder};
pub use self::connection::Keepalive;
pub use self::devices::{
    Device, DeviceEvent, DeviceEvents, DeviceHealth, DeviceKind, DeviceState, DeviceValue,
};
pub use self::endpoint::Endpoint;
pub use self::entry::Entry;
pub use self::error::{ClientError, Error};
pub use self::follow::{Change, Follow};
pub use self::handle::Client;
pub use self::health::Health;
pub use self::kv::Kv;
pub use self::lease::Lease;
pub use self::lock::Lock;
pub use self::options::Options;
pub use self::services::{Registration, Service, ServiceEvents, ServiceInstance, Services};
pub use self::stream::Stream;
pub use self::transaction::Transaction;
pub use self::transport::Security;
pub use self::watch::Watch;
pub(crate) use self::{error::Result, failover::REQUIRE_LEADER, retry::RetryPolicy};
use self::{
    error_kind::ErrorKind,
    failover::{reason, within},
    fault::{ErrorClass, Fault},
    follower::{FollowStep, Follower},
    history::Seen,
    keepalive::KeepAlive,
    plain::{PlainError, PlainRequest},
    trace::TRACE_HEADER,
    turn::{Turn, equal},
};
