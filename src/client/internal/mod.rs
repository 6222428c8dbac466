//! What only Solder's own server and commands use. It is no part of the public API, and may change
//! in any release.
//!
//! The modules here also add methods to public types, such as `Client::range`. rustdoc shows an
//! `impl` block wherever it is declared, so each of those blocks is hidden too. No other module
//! hides anything.

mod calls;
mod conditions;
mod diagnose;
mod errors;
pub mod protobuf;
mod requests;

/// The structure of messages, for the OpenAPI document.
pub mod schema {
    pub use crate::rpc::schema::*;
}

pub use self::conditions::FIXES;
// The public API is built on these.
pub use crate::client::{
    cursor::{RangeCursor, is_retryable},
    devices::{TICKET_HEADER, WAITED_HEADER},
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
pub use crate::rpc::item_limit::with_item_limit;
