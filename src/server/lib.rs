//! The server process: its configuration, its startup, and the HTTP and gRPC APIs. This crate is
//! internal, and its API may change at any time.

pub mod api;
pub mod config;
pub mod http;
pub mod run;
