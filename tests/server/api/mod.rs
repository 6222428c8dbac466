//! The API over real sockets, with a server in this process: tests that the recorded cases in
//! `tests/api/conformance` do not cover.

mod calls;
mod discovery;
#[cfg(feature = "grpc")]
mod grpc;
mod headers;
mod large;
mod large_revisions;
mod page;
mod permissions;
mod private;
mod raw_values;
mod server;
mod service_instances;
mod services;
mod sockets;
mod stream_memory;
mod stream_permissions;
mod streams;
mod turns;
mod users;
mod watch_limit;
mod wear;
