//! Tests of Solder's API that the recorded cases in `tests/core/api/conformance` do not cover.
//!
//! Each test starts a single-member cluster in this process with [`fixture::ApiFixture`], and
//! connects to it over TCP.

pub(crate) mod auth;
pub(crate) mod client;
mod discovery;
mod elections;
pub(crate) mod fixture;
mod grpc;
mod headers;
pub(crate) mod https_client;
mod json_gateway;
mod large_responses;
mod large_revisions;
mod locks;
mod private_keys;
mod raw_values;
mod resuming_watches;
mod stream_memory;
mod streams;
mod watch_limit;
mod wear;
pub(crate) mod websocket_client;
mod websockets;
mod withdrawn_access;
