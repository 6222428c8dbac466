//! The harness that all of Solder's tests share. In a test, a *board* is one server process with
//! its own data directory.
//!
//! ```text
//! let mut server = Server::new().args("--name kitchen").started();
//! server.cli().ok("put lamp on");
//!
//! server.kill();
//! server.start();
//!
//! assert_eq!(server.cli().ok("get lamp --print-value-only"), "on\n");
//! ```
//!
//! | To | Use |
//! |---|---|
//! | Start one board, or several | [`Server`], [`Cluster`] |
//! | Start a board as a systemd service | [`Service`] |
//! | Run a command | [`Cli`], and [`Process`] for one that keeps running |
//! | Send requests | [`Client`], [`watch::ResumingWatch`], and [`http`] for raw requests |
//! | Wait for a condition | [`wait`] |
//! | Stop background threads | [`StopFlag`] |
//! | List, copy or inspect files | [`files`] |
//! | Inject a fault | [`fault`] |
//! | Check the wording of a message | [`golden`] |
//! | Choose the seeds and the length of a random test | [`random`] |
//! | Check a recorded run | [`checkers`] |
//! | Check a prerequisite, such as root | [`require`] |
//! | Read an example in the manual | [`recipe`] |
//! | Create TLS certificates | `certificates`, `tls_setup` |
//! | Run an async test | `runtime` |
//! | Find the path of a program to run | `program` |
//! | Validate a response, or parse metrics | `openapi`, `prometheus` |
//! | Measure a process's resource usage | `usage` |
//! | Test the write-ahead log on an in-memory disk | `wal`, `sim_disk` |
//! | Test the store on an in-memory database | [`store`] |
//! | Select the deliberate bugs that a simulator must find | `bugs` |
//!
//! A failed test prints the logs of its servers, and the command that repeats it (`failure`).
//!
//! `SOLDER_UNDER_TEST=/usr/bin/etcd` starts etcd instead of Solder. That checks the tests
//! themselves: a test of etcd's API that fails against etcd expects the wrong behaviour. Select
//! such tests by name, because the tests of Solder's own features fail against etcd.

pub mod bugs;
pub mod certificates;
pub mod checkers;
pub mod cli;
pub mod client;
pub mod cluster;
pub mod failure;
pub mod fault;
pub mod files;
pub mod golden;
pub mod http;
mod json_schema;
pub mod openapi;
pub mod process;
pub mod program;
pub mod prometheus;
pub mod random;
pub mod recipe;
pub mod require;
pub mod runtime;
pub mod server;
pub mod service;
mod setup;
pub mod sim_disk;
pub mod stop_flag;
pub mod store;
pub mod tls_setup;
pub mod usage;
pub mod wait;
pub mod wal;
pub mod watch;

use std::io::{self, Write};
use std::path::{Path, PathBuf};

pub use cli::Cli;
pub use client::Client;
pub use cluster::Cluster;
pub use process::Process;
use serde_json::Value;
pub use server::Server;
pub use service::Service;
pub use stop_flag::StopFlag;

/// Returns the absolute path of a file in the repository.
pub fn repo_path(path: impl AsRef<Path>) -> PathBuf {
    let this_crate = Path::new(env!("CARGO_MANIFEST_DIR"));
    let root = this_crate.ancestors().nth(2).expect("this crate is in tests/support");
    root.join(path)
}

/// Asserts that `text` contains `part`. For the wording of a message, use [`golden`] instead.
#[track_caller]
pub fn assert_contains(text: &str, part: &str) {
    assert!(text.contains(part), "{part:?} is not in:\n{text}");
}

/// Asserts that `actual` has each field of the object `expected`, with an equal value.
#[track_caller]
pub fn assert_fields(actual: &Value, expected: &Value) {
    for (name, value) in expected.as_object().expect("an object") {
        assert_eq!(actual.get(name), Some(value), "{name} in {actual}");
    }
}

/// Prints a line even if the test passes.
pub fn print_uncaptured(line: &str) {
    // One write, so that lines of different tests do not mix.
    let _ = io::stderr().write_all(format!("{line}\n").as_bytes());
}
