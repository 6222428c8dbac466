//! Tests of Solder's API that the recorded cases in `tests/api/conformance` do not cover.
//!
//! Each test starts a single-member cluster in this process with [`fixture::ApiFixture`], and
//! connects to it over TCP.

mod auth;
mod client;
mod discovery;
mod elections;
mod fixture;
mod grpc;
mod headers;
mod https_client;
mod json_gateway;
mod large_responses;
mod large_revisions;
mod locks;
mod private_keys;
mod raw_values;
mod service_instances;
mod services;
mod stream_memory;
mod streams;
mod watch_limit;
mod wear;
mod web_ui;
mod websocket_client;
mod websockets;
