//! The messages of etcd's v3 API as plain structs, and their JSON form as etcd's gateway reads and
//! writes it.
//!
//! ```text
//! {"key":"Zm9v","limit":"10"}  --decode-->  RangeRequest { key: b"foo", limit: 10, .. }
//! KeyValue { key: b"foo", mod_revision: 7, .. }  --encode-->  {"key":"Zm9v","mod_revision":"7"}
//! ```
//!
//! - 64-bit numbers are written as decimal strings. They are read from strings or numbers,
//!   including `"1e1"` and `1.0`.
//! - Bytes are written as standard, padded base64. URL-safe and unpadded base64 are also read.
//! - Enums are written as names, and read from names or numbers. An unknown name becomes zero, and
//!   an unknown number is kept.
//! - Fields have their names from etcd's rpc.proto. They are also read in lowerCamelCase.
//! - Zero and empty values are not written, except in a oneof. Like `null`, they are read as if
//!   they were absent.
//!
//! Fields are written in the order of the proto file. Unknown fields are skipped; a field that is
//! given twice is refused. Decoding never recurses deeper than serde_json's limit of 128 levels.
//!
//! Each file of messages starts by declaring its calls, with their routes and their request and
//! response types (see `call`). `proto` implements the protobuf form, for gRPC.
//!
//! A message that is `#[non_exhaustive]` can get more fields. To build it, start from its default
//! and call the setters, which are named after the fields.
//!
//! This module only encodes and decodes. It does no I/O, and does not interpret messages or define
//! the store's errors.

// These two come first, because the other modules use their macros.
#[macro_use]
mod macros;
#[macro_use]
mod call;

mod access;
mod auth;
mod bytes;
mod cluster;
mod condition_codes;
pub mod conditions;
mod enums;
mod failure;
mod health;
mod invite;
pub(crate) mod item_limit;
mod kv;
mod lease;
mod lock;
mod maintenance;
mod message;
mod number;
pub mod proto;
mod read;
mod relay;
mod scalar;
pub(crate) mod schema;
#[cfg(test)]
mod tests;
mod visitor;
mod watch;
mod write;

pub use access::*;
pub use auth::*;
pub use bytes::{base64, base64_pieces};
pub use call::{Call, Kind, StreamCall, Target, service};
pub use cluster::*;
pub use conditions::{Condition, ConditionsRequest, ConditionsResponse};
pub use enums::*;
pub use failure::{Failure, StreamMessage};
pub use health::{HealthCheckRequest, HealthCheckResponse};
pub use invite::*;
pub use kv::*;
pub use lease::*;
pub use lock::*;
pub use maintenance::*;
pub use message::{Form, Message, Value};
pub use read::{Documents, ParseError, decode};
pub use relay::*;
pub use watch::*;
pub use write::{encode, encode_as, encode_into, integer, key, member, text};
