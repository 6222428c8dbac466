//! Tests of `solder-api`. The server runs in this process, and clients use real sockets.

mod api;
mod http;
mod join_simulation;
