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
#[doc(hidden)]
mod cursor;
mod devices;
mod diagnose;
mod endpoint;
mod entry;
mod error;
#[doc(hidden)]
mod error_kind;
mod events;
mod failover;
#[doc(hidden)]
mod fault;
mod follow;
#[doc(hidden)]
mod follower;
mod handle;
mod head;
mod health;
mod history;
mod keepalive;
mod kv;
mod leaders;
mod learning;
mod lease;
mod lock;
mod options;
#[doc(hidden)]
mod plain;
mod pool;
mod response;
mod retry;
mod services;
mod shared_watch;
mod stream;
mod tls_stream;
mod trace;
mod transaction;
mod transport;
mod turn;
mod watch;
mod watch_position;

// The documentation lists methods in the order of their modules, so etcd's many calls come last.
mod calls;
mod compat;
mod former_names;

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
#[doc(hidden)]
pub use self::{
    cursor::{RangeCursor, is_retryable},
    devices::TICKET_HEADER,
    error_kind::ErrorKind,
    failover::{reason, within},
    fault::{ErrorClass, Fault},
    follower::{FollowStep, Follower},
    history::Seen,
    keepalive::KeepAlive,
    leaders::Leaders,
    plain::{
        PlainAnswer, PlainError, PlainHead, PlainRequest, ask_plain, ask_status, send_for_head,
        send_plain, send_plain_as,
    },
    services::{BoardError, REGISTRANT_HEADER, RawListing, ServiceBoard, TemporaryInstance},
    trace::TRACE_HEADER,
    turn::{Turn, equal},
};
