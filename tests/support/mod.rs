//! What the tests of the running binary share: a server in a process of its own, and clients that
//! connect to it over sockets.
//!
//! ```text
//!   test --> Server    spawn, wait until it serves, kill -9, SIGTERM, start again on the same directory
//!        --> Client    etcd's calls in a few words; distinguishes a refused call from one with an unknown result
//!              \--> http::Connection    a request, its answer; keep-alive
//!        --> Follower  a watch that is resumed at its next revision, for as long as the test lasts
//!              \--> http::Stream        an answer that does not end, chunk by chunk
//! ```
//!
//! Except for `sim_disk` and `openapi`, nothing in this module depends on Solder's implementation.
//! `SOLDER_UNDER_TEST=/usr/bin/etcd` runs the same tests against etcd; a failure there is a fault
//! of the test.

pub mod certificates;
pub mod cgroup;
pub mod client;
pub mod cluster;
pub mod disk;
pub mod follower;
pub mod golden;
pub mod hold;
pub mod http;
pub mod net;
pub mod openapi;
pub mod openapi_check;
mod openapi_rest;
pub mod rounds;
pub mod runner;
pub mod seeds;
pub mod server;
pub mod sim_disk;
pub mod skip;
pub mod wait;
