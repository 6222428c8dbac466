//! Plain data that the client and the server share: ids, key ranges, errors and limits.
//!
//! The server stores the serializable types and sends them to peers, so the order of their fields
//! is part of its formats.

mod auth_error;
mod backoff;
mod bytes;
mod error;
mod hex;
mod id;
pub mod limits;
mod private;
mod range;

pub use auth_error::AuthError;
pub use backoff::Backoff;
pub use bytes::Bytes;
pub use error::{Error, UNKNOWN_OUTCOME, append_reason};
pub use hex::{from_hex, hex};
pub use id::{ClusterId, Index, LeaseId, NodeId, Revision, Term};
pub use private::{PRIVATE_PREFIX, VisibleRange, is_private};
pub use range::{KeyRange, RangeEnd};
