//! A client for Solder and for etcd's v3 HTTP API. It builds without LMDB, Raft or the server.
//!
//! [`client`] makes the requests, and [`rpc`] defines their messages.

// Must come first, because `client` uses its macros.
#[macro_use]
pub mod rpc;

pub mod client;

// The types that appear in the signatures of `client` and `rpc`.
pub use solder_base::{tls, types};
