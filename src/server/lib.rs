//! The HTTP and gRPC APIs. This crate is internal, and its API may change at any time.

pub mod api;
pub mod http;

pub use solder_config as config;
