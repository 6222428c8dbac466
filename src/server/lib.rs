//! The server process: its startup, and the HTTP and gRPC APIs. This crate is
//! internal, and its API may change at any time.

pub mod api;
pub mod http;
pub mod run;

pub use solder_config as config;
